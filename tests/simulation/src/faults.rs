//! The nemesis of the scripted scenarios: injects crashes and cuts in one pattern, at times chosen by the seed.
//!
//! It decides when each fault starts and ends, and heals all of them on request. It checks nothing.
//!
//! Invariant: a disk loses power before its host's tasks are dropped, so that destructors write nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_protocol::records::Batch;
use ottla_replication::planted_bugs::PlantedReplicationBug;
use ottla_storage::fs::{FileSystem as _, OpenMode};
use turmoil::Sim;

use crate::applications::{OUTPUT_TOPIC, TOPIC};
use crate::clock::WallSkew;
use crate::disk::{HostDisk, SyncLatency, UnsyncedBlocks};
use crate::firewall::{Firewall, Rule};
use crate::history::History;
use crate::random::Random;

/// The frequency and duration of faults, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct FaultTiming {
    /// The average time between two faults.
    pub interval: u64,
    /// A crashed host is down for up to this long.
    pub down_max: u64,
    /// A link is cut for up to this long.
    pub cut_max: u64,
}

impl FaultTiming {
    /// Most seeds get frequent faults, with restarts faster than an election. Some leave time to make
    /// progress.
    #[must_use]
    pub fn random(random: &mut Random) -> Self {
        match random.below(4) {
            0 => Self { interval: 2_000, down_max: 2_000, cut_max: 3_000 },
            1 => Self { interval: 800, down_max: 1_200, cut_max: 1_500 },
            _ => Self { interval: 350, down_max: 500, cut_max: 900 },
        }
    }
}

/// A host that brokers run on.
#[derive(Debug)]
pub struct Node {
    pub name: String,
    pub disk: HostDisk,
    pub skew: WallSkew,
    pub firewall: Firewall,
    /// Set when the broker halts. It is then restarted, as by a supervisor.
    pub halted: Arc<AtomicBool>,
    /// The time until which the host is down.
    down_until: Option<u64>,
}

impl Node {
    #[must_use]
    pub fn new(id: i32, random: &mut Random) -> Self {
        Self {
            name: format!("n{id}"),
            disk: HostDisk::new(random, UnsyncedBlocks::AllOrNothing),
            skew: WallSkew::default(),
            firewall: Firewall::default(),
            halted: Arc::default(),
            down_until: None,
        }
    }
}

/// Which faults a run has.
#[derive(Clone, Debug)]
pub struct FaultConfig {
    /// The client hosts that may be partitioned too.
    pub clients: Vec<String>,
    /// One bit of the main topic is flipped while a host is down.
    pub corrupts: bool,
    pub pattern: FaultPattern,
}

/// The dominant pattern of a run's faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultPattern {
    /// Power cuts and process crashes.
    Crashes,
    /// Power cuts that end before the node is suspected, with slow disks and frequent isolation. A leader
    /// loses entries that it had sent but not synced, at the worst time.
    Restarts,
    /// All nodes restart on slow disks. A voter loses power after voting and before syncing its vote. It
    /// restarts at once and can reach only the other candidate, which does not know of the first.
    Elections,
    /// A host loses power within milliseconds of writing a transaction's marker or records, and one other
    /// host misses that write.
    TransactionEnds,
    /// When a host writes a transaction's state, its outgoing connections are blocked: it still gets the
    /// markers, and cannot replicate them.
    Markers,
}

/// A scripted fault. Hosts are identified by index.
#[derive(Clone, Copy, Debug)]
enum ScheduledFault {
    CrashAll {
        down: u64,
    },
    Power {
        voter: usize,
        down: u64,
    },
    Cut {
        between: (usize, usize),
        span: u64,
    },
    Disks(SyncLatency),
    /// The voter crashes after its next vote, and cannot reach one of the candidates then.
    WatchVote {
        voter: usize,
        candidates: (usize, usize),
    },
}

/// The fault injector.
#[derive(Debug)]
pub struct Nemesis {
    pub nodes: Vec<Node>,
    random: Random,
    timing: FaultTiming,
    config: FaultConfig,
    history: History,
    /// Partitioned links, each with the time of its repair.
    cuts: Vec<(u64, String, String)>,
    /// Scheduled faults with their times, the earliest last.
    script: Vec<(u64, ScheduledFault)>,
    /// The voter whose next vote is awaited, and the two candidates.
    watched: Option<(usize, (usize, usize))>,
    /// The host whose next write is awaited, and the time of the resulting fault.
    write_watch: Option<(usize, Option<u64>)>,
    pub crashes: u64,
    pub faults: u64,
}

/// How a host goes down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CrashKind {
    /// A power cut: unsynced data may be lost.
    Power,
    /// A process crash: the page cache survives.
    Process,
}

impl Nemesis {
    #[must_use]
    pub fn new(
        nodes: Vec<Node>,
        mut random: Random,
        config: FaultConfig,
        history: History,
    ) -> Self {
        let mut timing = FaultTiming::random(&mut random);
        if config.pattern == FaultPattern::Elections {
            // The two candidates must not learn of each other.
            PlantedReplicationBug::NoRelay.activate_too();
        }
        let slow = match config.pattern {
            FaultPattern::Crashes | FaultPattern::Markers | FaultPattern::Elections => None,
            FaultPattern::Restarts | FaultPattern::TransactionEnds => Some(5..60),
        };
        match config.pattern {
            FaultPattern::Crashes | FaultPattern::Markers => {}
            FaultPattern::Restarts | FaultPattern::Elections => {
                timing = FaultTiming { interval: 250, down_max: 60, cut_max: 700 };
            }
            FaultPattern::TransactionEnds => {
                timing = FaultTiming { interval: 50, down_max: 300, cut_max: 500 }
            }
        }
        for (node, millis) in nodes.iter().zip(slow.into_iter().cycle()) {
            node.disk.set_latency(SyncLatency {
                sync_millis_min: 0,
                sync_millis_max: random.between(millis),
            });
        }
        Self {
            nodes,
            random,
            timing,
            config,
            history,
            cuts: Vec::new(),
            script: Vec::new(),
            watched: None,
            write_watch: None,
            crashes: 0,
            faults: 0,
        }
    }

    /// Starts and ends the faults of one millisecond.
    pub fn step(&mut self, sim: &mut Sim<'_>, now: u64) {
        self.end_expired_faults(sim, now);
        match self.config.pattern {
            FaultPattern::Elections => self.run_script(sim, now),
            FaultPattern::Markers => self.block_before_markers(now),
            FaultPattern::TransactionEnds => self.crash_after_write(sim, now),
            FaultPattern::Crashes | FaultPattern::Restarts => {
                if now > 500 && self.random.one_in(self.timing.interval) {
                    self.inject_fault(sim, now);
                }
            }
        }
    }

    /// Waits until a host writes, and cuts its power then.
    fn crash_after_write(&mut self, sim: &mut Sim<'_>, now: u64) {
        match self.write_watch {
            None if now > 1_000 && self.random.one_in(self.timing.interval) => {
                let index =
                    usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap_or(0);
                if self.nodes[index].down_until.is_none() {
                    self.nodes[index].disk.watch_for_write(OUTPUT_TOPIC);
                    self.write_watch = Some((index, None));
                }
            }
            Some((index, None)) if self.nodes[index].disk.saw_write() => {
                self.write_watch = Some((index, Some(now + self.random.below(3))));
                // Drops the messages in flight to one peer. With a peer that lacks the write, the host can be
                // re-elected.
                let others = self.nodes.len() - 1;
                let other = (index + 1 + self.random.below(others as u64) as usize) % (others + 1);
                self.cut_for(sim, (index, other), now, 3);
            }
            Some((index, Some(at))) if at <= now => {
                self.write_watch = None;
                self.faults += 1;
                self.crash_node(sim, index, now, CrashKind::Power);
            }
            _ => {}
        }
    }

    fn block_before_markers(&mut self, now: u64) {
        match self.write_watch {
            None if now > 2_000 && self.random.one_in(100) => {
                let index = self.random.below(self.nodes.len() as u64) as usize;
                self.nodes[index].disk.watch_for_write("__transaction_state");
                self.write_watch = Some((index, None));
            }
            Some((index, None)) if self.nodes[index].disk.saw_write() => {
                let node = &self.nodes[index];
                self.history.note(format!("{} cannot connect out", node.name));
                (1..).take(self.nodes.len()).for_each(|to| node.firewall.set(to, Rule::Drop));
                self.write_watch = Some((index, Some(now)));
                self.faults += 1;
            }
            _ => {}
        }
    }

    fn cut_for(&mut self, sim: &Sim<'_>, (a, b): (usize, usize), now: u64, millis: u64) {
        let (a, b) = (self.nodes[a].name.clone(), self.nodes[b].name.clone());
        self.history.note(format!("{a} and {b} are cut off for {millis} ms"));
        sim.partition(a.clone(), b.clone());
        self.cuts.push((now + millis, a, b));
    }

    /// Injects the scripted faults that are due, and generates a new script when none is left.
    fn run_script(&mut self, sim: &mut Sim<'_>, now: u64) {
        while let Some((_, fault)) = self.script.pop_if(|(at, _)| *at <= now) {
            self.faults += 1;
            match fault {
                ScheduledFault::CrashAll { down } => {
                    for index in 0..self.nodes.len() {
                        self.crash_node_for(sim, index, (now, down), CrashKind::Power);
                    }
                }
                ScheduledFault::Power { voter, down } => {
                    self.crash_node_for(sim, voter, (now, down), CrashKind::Power)
                }
                ScheduledFault::WatchVote { voter, candidates } => {
                    self.nodes[voter].disk.watch_for_write("replica-journal");
                    self.watched = Some((voter, candidates));
                }
                ScheduledFault::Disks(latency) => {
                    self.nodes.iter().for_each(|node| node.disk.set_latency(latency));
                }
                ScheduledFault::Cut { between, span: millis } => {
                    self.cut_for(sim, between, now, millis)
                }
            }
        }
        let voted = self.watched.filter(|(voter, _)| self.nodes[*voter].disk.saw_write());
        if let Some((voter, (one, other))) = voted {
            self.watched = None;
            // Leaves time for the candidate to receive the vote and send its first appends as leader.
            let at = now + self.random.between(25..115);
            let candidate = if self.random.one_in(2) { one } else { other };
            let down = self.random.between(5..30);
            let millis = self.random.between(1_000..1_800);
            self.script
                .push((at, ScheduledFault::Cut { between: (candidate, voter), span: millis }));
            self.script.push((at, ScheduledFault::Power { voter, down }));
            self.script.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        }
        if self.script.is_empty() && now > 1_000 {
            self.script = self.next_script(now);
        }
    }

    /// An election in which two candidates request the vote of one voter, which loses power in between.
    fn next_script(&mut self, now: u64) -> Vec<(u64, ScheduledFault)> {
        let count = self.nodes.len();
        let first = usize::try_from(self.random.below(count as u64)).unwrap_or(0);
        let step = 1 + usize::try_from(self.random.below(2)).unwrap_or(0);
        let [one, other, voter] = [0, step, 2 * step].map(|by| (first + by) % count);
        let begin = now + self.random.between(500..1_000);
        let slow =
            SyncLatency { sync_millis_min: 120, sync_millis_max: self.random.between(121..200) };
        let watch = begin + self.random.between(700..1_060);
        let mut script = vec![
            (begin, ScheduledFault::CrashAll { down: self.random.between(10..60) }),
            (begin, ScheduledFault::Cut { between: (one, other), span: 3_200 }),
            (begin + 400, ScheduledFault::Disks(slow)),
            (watch, ScheduledFault::WatchVote { voter, candidates: (one, other) }),
            (begin + 3_000, ScheduledFault::Disks(SyncLatency::default())),
        ];
        script.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        script
    }

    /// Ends all faults and restarts the hosts.
    pub fn heal(&mut self, sim: &mut Sim<'_>) {
        self.history.note("heal");
        self.script.clear();
        for (_, a, b) in std::mem::take(&mut self.cuts) {
            sim.repair(a, b);
        }
        for index in 0..self.nodes.len() {
            self.nodes[index].disk.heal();
            self.nodes[index].firewall.clear();
            let halted = self.nodes[index].halted.swap(false, Ordering::Relaxed);
            let off = !self.nodes[index].disk.has_power();
            if halted || off {
                self.crash_node(sim, index, 0, CrashKind::Power);
            }
            if self.nodes[index].down_until.take().is_some() {
                self.start(sim, index);
            }
        }
    }

    /// Restarts halted brokers, without injecting new faults.
    pub fn supervise(&mut self, sim: &mut Sim<'_>, now: u64) {
        self.end_expired_faults(sim, now);
    }

    fn end_expired_faults(&mut self, sim: &mut Sim<'_>, now: u64) {
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.cuts).into_iter().partition(|(end, _, _)| *end <= now);
        self.cuts = later;
        for (_, a, b) in due {
            sim.repair(a, b);
        }
        for index in 0..self.nodes.len() {
            if self.nodes[index].down_until.is_none() && !self.nodes[index].disk.has_power() {
                self.crash(sim, index, now, CrashKind::Power);
            }
            if self.nodes[index].halted.swap(false, Ordering::Relaxed) {
                self.crash_node(sim, index, now, CrashKind::Process);
            }
            if self.nodes[index].down_until.is_some_and(|end| end <= now) {
                self.nodes[index].down_until = None;
                self.start(sim, index);
            }
        }
    }

    fn start(&self, sim: &mut Sim<'_>, index: usize) {
        let node = i32::try_from(index + 1).unwrap_or(i32::MAX);
        self.history.started(node, self.nodes.len());
        sim.bounce(self.nodes[index].name.clone());
    }

    fn inject_fault(&mut self, sim: &mut Sim<'_>, now: u64) {
        let count = u64::try_from(self.nodes.len()).unwrap_or(1);
        let index = usize::try_from(self.random.below(count)).unwrap_or(0);
        self.faults += 1;
        match (self.random.below(5), self.config.pattern) {
            (0, FaultPattern::Restarts) => self.isolate(sim, index, now),
            (0, _) => self.crash(sim, index, now, CrashKind::Process),
            (1, _) => self.nodes[index].disk.cut_power_soon(30),
            _ => self.crash(sim, index, now, CrashKind::Power),
        }
    }

    /// Crashes one host, or now and then all at once.
    fn crash(&mut self, sim: &mut Sim<'_>, index: usize, now: u64, kind: CrashKind) {
        if self.nodes.len() > 1 && self.random.one_in(12) {
            for every in 0..self.nodes.len() {
                self.crash_node(sim, every, now, kind);
            }
        } else {
            self.crash_node(sim, index, now, kind);
        }
    }

    fn crash_node(&mut self, sim: &mut Sim<'_>, index: usize, now: u64, kind: CrashKind) {
        let millis = 20 + self.random.below(self.timing.down_max);
        self.crash_node_for(sim, index, (now, millis), kind);
    }

    fn crash_node_for(
        &mut self,
        sim: &mut Sim<'_>,
        index: usize,
        (now, millis): (u64, u64),
        kind: CrashKind,
    ) {
        let node = &mut self.nodes[index];
        if node.down_until.is_some() {
            return;
        }
        self.history.note(format!("{kind:?} of {} fails for {millis} ms", node.name));
        match kind {
            CrashKind::Power => node.disk.sim().crash(),
            CrashKind::Process => node.disk.sim().kill_process(),
        }
        sim.crash(node.name.clone());
        if now > 2_000
            && self.config.corrupts
            && let Some(location) = corrupt_bit(node, &mut self.random)
        {
            self.history.note(format!("a bit rots on {}: {location}", node.name));
            self.config.corrupts = false;
        }
        node.down_until = Some(now + millis);
        self.crashes += 1;
    }

    /// Cuts a host off from the others, both ways or one.
    fn isolate(&mut self, sim: &mut Sim<'_>, index: usize, now: u64) {
        let name = self.nodes[index].name.clone();
        let mut others: BTreeSet<String> =
            self.nodes.iter().map(|node| node.name.clone()).collect();
        others.remove(&name);
        // Cuts only one link, so that the three nodes have different views of the cluster.
        if self.random.one_in(3) {
            others.pop_first();
        }
        if self.random.one_in(3) {
            others.extend(self.config.clients.iter().cloned());
        }
        let direction = self.random.below(3);
        self.history.note(format!("{name} is cut off from {others:?} ({direction})"));
        for other in others {
            self.cut(sim, (&name, &other), now, direction);
        }
    }

    fn cut(&mut self, sim: &mut Sim<'_>, link: (&str, &str), now: u64, direction: u64) {
        let (a, b) = link;
        match direction {
            0 => sim.partition_oneway(a, b),
            1 => sim.partition_oneway(b, a),
            _ => sim.partition(a, b),
        }
        let end = now + 50 + self.random.below(self.timing.cut_max);
        self.cuts.push((end, a.to_owned(), b.to_owned()));
    }
}

/// Flips a bit in a batch that is known to be durable, because corruption elsewhere looks like loss from a
/// power cut. Returns the location, or `None` if there is no such batch yet.
fn corrupt_bit(node: &Node, random: &mut Random) -> Option<String> {
    let dir = PathBuf::from(format!("/data/{TOPIC}-0"));
    let entries = node.disk.list(&dir).ok()?;
    // With one replica, only data below the checkpointed recovery point is known to be durable.
    let below = recovery_point(&node.disk, TOPIC);
    let mut ranges = Vec::new();
    for entry in entries.into_iter().filter(|entry| entry.name.ends_with(".log")) {
        let (path, len) = (dir.join(entry.name), entry.len);
        let found = batch_ranges(&node.disk, &path, (len, below)).unwrap_or_default();
        ranges.extend(found.into_iter().map(|location| (path.clone(), location)));
    }
    // Of the durable data, startup reads only the last batches.
    let newest = random.one_in(2);
    let location = if newest { ranges.iter().max() } else { random.pick(&ranges) };
    let (path, (from, to)) = location?;
    node.disk.sim().flip_bit(path, random.between(*from * 8..*to * 8)).ok()?;
    Some(format!("{} within {from}..{to}, durable below {below}", path.display()))
}

fn recovery_point(disk: &HostDisk, topic: &str) -> i64 {
    let read = || {
        let file =
            disk.open(Path::new("/data/recovery-point-offset-checkpoint"), OpenMode::Read)?;
        file.read_bytes_at(0, usize::try_from(file.len()?).unwrap_or(0))
    };
    let text = read().map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let point = text.lines().find_map(|line| line.strip_prefix(&format!("{topic} 0 ")));
    point.and_then(|point| point.parse().ok()).unwrap_or(0)
}

/// For each batch that ends within the first `len` bytes and below an offset: the byte range of its CRC and
/// the data that the CRC covers.
fn batch_ranges(disk: &HostDisk, path: &Path, (len, below): (u64, i64)) -> Option<Vec<(u64, u64)>> {
    const CRC_AT: u64 = 17;
    let file = disk.open(path, OpenMode::Read).ok()?;
    let bytes = file.read_bytes_at(0, usize::try_from(len).ok()?).ok()?;
    let (mut ranges, mut at) = (Vec::new(), 0);
    while let Ok(batch) = Batch::parse(bytes.get(at..)?)
        && batch.header().next_offset().0 <= below
    {
        let begin = u64::try_from(at).ok()?;
        at += batch.bytes().len();
        ranges.push((begin + CRC_AT, u64::try_from(at).ok()?));
    }
    Some(ranges)
}
