//! What goes wrong with hosts, disks, clocks and links, by the seed.
//!
//! Owns: when a fault begins and ends, and that all are over when the run asks. Never: judges.
//!
//! Invariants: power goes off on the disk before the host's tasks are dropped, so that nothing is
//! written by destructors; a disk whose sync failed gets its host restarted, as an operator would.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_protocol::records::Batch;
use ottla_replication::raft::defects::Defect;
use ottla_storage::fs::sim::{DiskError, Fault, FaultRates, Op, OpMatcher};
use ottla_storage::fs::{FileSystem as _, OpenMode};
use turmoil::Sim;

use crate::disk::{HostDisk, Manner, Survival};
use crate::firewall::{Firewall, Rule};
use crate::history::History;
use crate::objects::{Bucket, Lasts};
use crate::random::Random;
use crate::world::WallSkew;

/// How often and how long, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Density {
    /// About one fault in this time.
    pub every: u64,
    /// A crashed host is down for up to this long.
    pub down_max: u64,
    /// A link is cut for up to this long.
    pub cut_max: u64,
}

impl Density {
    /// Most seeds are dense, with restarts faster than an election; some leave time to work.
    #[must_use]
    pub fn of(random: &mut Random) -> Self {
        match random.below(4) {
            0 => Self { every: 2_000, down_max: 2_000, cut_max: 3_000 },
            1 => Self { every: 800, down_max: 1_200, cut_max: 1_500 },
            _ => Self { every: 350, down_max: 500, cut_max: 900 },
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
    /// Set by a broker that cannot go on: it is restarted, as a supervisor would.
    pub halted: Arc<AtomicBool>,
    /// Down until then.
    down_until: Option<u64>,
    /// Something of its disk is to be put right then.
    disk_until: Option<u64>,
    /// It has to be restarted then, because its disk failed.
    restart_at: Option<u64>,
    /// Files of the log that may rot, with their lengths, as they were at the last looks.
    lengths: VecDeque<BTreeMap<String, u64>>,
}

/// Between two looks at the lengths of files, and how many are remembered: what the oldest has is known to
/// be durable, as a broker notes that within two seconds. Rot of what is younger passes for what a power cut
/// took.
const LOOK_EVERY: u64 = 500;
const LOOKS: usize = 6;

impl Node {
    #[must_use]
    pub fn new(id: i32, random: &mut Random, survival: Survival) -> Self {
        Self {
            name: format!("n{id}"),
            disk: HostDisk::new(random, survival),
            skew: WallSkew::default(),
            firewall: Firewall::default(),
            halted: Arc::default(),
            down_until: None,
            disk_until: None,
            restart_at: None,
            lengths: VecDeque::new(),
        }
    }

    /// Remembers how long the files of `topic` are.
    fn look(&mut self, topic: &str) {
        let found = self.disk.list(&folder_of(topic)).unwrap_or_default();
        let logs = found.into_iter().filter(|entry| entry.name.ends_with(".log"));
        self.lengths.push_back(logs.map(|entry| (entry.name, entry.len)).collect());
        if self.lengths.len() > LOOKS {
            self.lengths.pop_front();
        }
    }

    /// How much of each file has been there for long.
    fn settled(&self) -> BTreeMap<String, u64> {
        let oldest = self.lengths.front().filter(|_| self.lengths.len() == LOOKS);
        oldest.cloned().unwrap_or_default()
    }
}

fn folder_of(topic: &str) -> PathBuf {
    PathBuf::from(format!("/data/{topic}-0"))
}

/// Which faults a run has.
#[derive(Clone, Debug)]
pub struct Menu {
    /// Faults of disks that are no crash: slow, full, failing.
    pub disks: bool,
    pub clocks: bool,
    /// Clients are cut off, too.
    pub clients: Vec<String>,
    /// One bit of a log rots while its host is down: the topic whose log it is.
    pub rot: Option<String>,
    pub rhythm: Rhythm,
    /// Links to a host stand still, too, and then bring everything at once, as where a process was asleep.
    pub holds: bool,
    /// What transactions write to: with [`Rhythm::Ends`] hosts lose their power just after a write to it.
    pub written: &'static str,
}

/// What faults are mostly like.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Rhythm {
    #[default]
    Mixed,
    /// The same, and once one host is cut off for so long that the others elect a leader without it.
    Isolation,
    /// Power goes and is back before anyone is suspected, while disks are slow and one node is often cut
    /// off: what a leader sent and had not synced is lost where it matters most.
    Restarts,
    /// Everybody starts anew on slow disks; when a voter has voted, it loses its power before that is on
    /// its disk, is back at once, and reaches only the candidate that it had not voted for, who has not
    /// heard of the other.
    Elections,
    /// One host is away for long, and crashes as soon as it is back.
    Absences,
    /// Whoever has written the end of a transaction, or a part of it, loses its power within milliseconds:
    /// one of the others does not get it.
    Ends,
    /// When a host writes a transaction's state, its outgoing connections are blocked: it still gets the
    /// markers, and cannot replicate them.
    Markers,
}

/// Something that is going to happen to hosts, by their places.
#[derive(Clone, Copy, Debug)]
enum Act {
    Everybody {
        down: u64,
    },
    Power {
        of: usize,
        down: u64,
    },
    Cut {
        between: (usize, usize),
        span: u64,
    },
    Disks(Manner),
    /// The voter crashes after its next vote, and cannot reach one of the candidates then.
    Watch {
        voter: usize,
        candidates: (usize, usize),
    },
}

/// When a host that goes for good does, in milliseconds.
pub const GONE_AT: u64 = 2_000;
const FOR_EVER: u64 = u64::MAX / 2;
const DAY: i64 = 24 * 3_600_000;

/// Makes trouble.
#[derive(Debug)]
pub struct Nemesis {
    /// One that goes for good.
    pub gone: Option<usize>,
    pub nodes: Vec<Node>,
    random: Random,
    density: Density,
    menu: Menu,
    history: History,
    /// The object store, where there is one.
    pub bucket: Option<Bucket>,
    /// Cut links, each with its end.
    cuts: Vec<(u64, String, String)>,
    /// Links that stand still, likewise.
    held: Vec<(u64, String, String)>,
    /// What comes when, the next one last.
    script: Vec<(u64, Act)>,
    /// A voter whose next vote is looked out for, and who may want it.
    watched: Option<(usize, (usize, usize))>,
    /// A host that is to write something, and when it crashes for that.
    stalked: Option<(usize, Option<u64>)>,
    pub crashes: u64,
    pub faults: u64,
}

/// How a host goes down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    /// The machine: what was not synced goes.
    Power,
    /// The process: the page cache stays.
    Process,
}

impl Nemesis {
    #[must_use]
    pub fn new(nodes: Vec<Node>, mut random: Random, menu: Menu, history: History) -> Self {
        let mut density = Density::of(&mut random);
        if menu.rhythm == Rhythm::Elections {
            // The two candidates must not hear of each other.
            Defect::NoRelay.activate_too();
        }
        let slow = match menu.rhythm {
            Rhythm::Mixed | Rhythm::Isolation | Rhythm::Markers | Rhythm::Elections => None,
            Rhythm::Restarts | Rhythm::Ends => Some(5..60),
            Rhythm::Absences => Some(1..20),
        };
        match menu.rhythm {
            Rhythm::Mixed | Rhythm::Isolation | Rhythm::Markers => {}
            Rhythm::Restarts | Rhythm::Elections => {
                density = Density { every: 250, down_max: 60, cut_max: 700 };
            }
            Rhythm::Absences => density = Density { every: 400, down_max: 150, cut_max: 500 },
            Rhythm::Ends => density = Density { every: 50, down_max: 300, cut_max: 500 },
        }
        for (node, span) in nodes.iter().zip(slow.into_iter().cycle()) {
            node.disk
                .set_manner(Manner { sync_millis_min: 0, sync_millis_max: random.between(span) });
        }
        Self {
            gone: None,
            nodes,
            random,
            density,
            menu,
            history,
            bucket: None,
            cuts: Vec::new(),
            held: Vec::new(),
            script: Vec::new(),
            watched: None,
            stalked: None,
            crashes: 0,
            faults: 0,
        }
    }

    /// One millisecond of trouble.
    pub fn step(&mut self, sim: &mut Sim<'_>, now: u64) {
        self.end_what_is_due(sim, now);
        if let Some(index) = self.gone.filter(|_| now == GONE_AT) {
            self.nodes[index].down_until = None;
            self.down_for(sim, index, (now, FOR_EVER), Way::Power);
        }
        if now.is_multiple_of(LOOK_EVERY)
            && let Some(topic) = &self.menu.rot
        {
            self.nodes.iter_mut().for_each(|node| node.look(topic));
        }
        if let Some(bucket) = &self.bucket
            && bucket.step(now, &self.history) == Some(Lasts::ADay)
        {
            self.nodes.iter().for_each(|node| node.skew.jump(DAY));
        }
        match self.menu.rhythm {
            Rhythm::Elections => return self.play(sim, now),
            Rhythm::Markers => return self.block_before_markers(now),
            Rhythm::Ends => return self.stalk(sim, now),
            Rhythm::Isolation if now == 1_500 => {
                let index = self.random.below(self.nodes.len() as u64) as usize;
                for other in (0..self.nodes.len()).filter(|other| *other != index) {
                    self.cut_for(sim, (index, other), now, 2_000);
                }
            }
            Rhythm::Mixed | Rhythm::Isolation | Rhythm::Restarts | Rhythm::Absences => {}
        }
        if now > 500 && self.random.one_in(self.density.every) {
            self.faults += 1;
            match self.menu.rhythm {
                Rhythm::Absences => self.begin_absence(sim, now),
                _ => self.begin(sim, now),
            }
        }
    }

    /// Waits until a host writes, and cuts its power then.
    fn stalk(&mut self, sim: &mut Sim<'_>, now: u64) {
        match self.stalked {
            None if now > 1_000 && self.random.one_in(self.density.every) => {
                let index =
                    usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap_or(0);
                if self.nodes[index].down_until.is_none() {
                    self.nodes[index].disk.notice_write(self.menu.written);
                    self.stalked = Some((index, None));
                }
            }
            Some((index, None)) if self.nodes[index].disk.has_noticed() => {
                self.stalked = Some((index, Some(now + self.random.below(3))));
                // What is on its way would arrive. With one that lacks it, the host can be elected again.
                let others = self.nodes.len() - 1;
                let other = (index + 1 + self.random.below(others as u64) as usize) % (others + 1);
                self.cut_for(sim, (index, other), now, 3);
            }
            Some((index, Some(at))) if at <= now => {
                self.stalked = None;
                self.faults += 1;
                self.down(sim, index, now, Way::Power);
            }
            _ => {}
        }
    }

    fn block_before_markers(&mut self, now: u64) {
        match self.stalked {
            None if now > 2_000 && self.random.one_in(100) => {
                let index = self.random.below(self.nodes.len() as u64) as usize;
                self.nodes[index].disk.notice_write("__transaction_state");
                self.stalked = Some((index, None));
            }
            Some((index, None)) if self.nodes[index].disk.has_noticed() => {
                let node = &self.nodes[index];
                self.history.note(format!("{} cannot connect out", node.name));
                (1..).take(self.nodes.len()).for_each(|to| node.firewall.set(to, Rule::Drop));
                self.stalked = Some((index, Some(now)));
                self.faults += 1;
            }
            _ => {}
        }
    }

    fn cut_for(&mut self, sim: &Sim<'_>, (a, b): (usize, usize), now: u64, span: u64) {
        let (a, b) = (self.nodes[a].name.clone(), self.nodes[b].name.clone());
        self.history.note(format!("{a} and {b} are cut off for {span} ms"));
        sim.partition(a.clone(), b.clone());
        self.cuts.push((now + span, a, b));
    }

    /// Does what the script says, and writes the next one.
    fn play(&mut self, sim: &mut Sim<'_>, now: u64) {
        while let Some((_, act)) = self.script.pop_if(|(at, _)| *at <= now) {
            self.faults += 1;
            match act {
                Act::Everybody { down } => {
                    for index in 0..self.nodes.len() {
                        self.down_for(sim, index, (now, down), Way::Power);
                    }
                }
                Act::Power { of, down } => self.down_for(sim, of, (now, down), Way::Power),
                Act::Watch { voter, candidates } => {
                    self.nodes[voter].disk.notice_write("replica-journal");
                    self.watched = Some((voter, candidates));
                }
                Act::Disks(manner) => {
                    self.nodes.iter().for_each(|node| node.disk.set_manner(manner));
                }
                Act::Cut { between, span } => self.cut_for(sim, between, now, span),
            }
        }
        let voted = self.watched.filter(|(voter, _)| self.nodes[*voter].disk.has_noticed());
        if let Some((voter, (one, other))) = voted {
            self.watched = None;
            // Time for the candidate to be told, and for its first words as the leader.
            let at = now + self.random.between(25..115);
            let candidate = if self.random.one_in(2) { one } else { other };
            let down = self.random.between(5..30);
            let span = self.random.between(1_000..1_800);
            self.script.push((at, Act::Cut { between: (candidate, voter), span }));
            self.script.push((at, Act::Power { of: voter, down }));
            self.script.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        }
        if self.script.is_empty() && now > 1_000 {
            self.script = self.next_script(now);
        }
    }

    /// An election in which two candidates ask the same voter, which forgets in between.
    fn next_script(&mut self, now: u64) -> Vec<(u64, Act)> {
        let count = self.nodes.len();
        let first = usize::try_from(self.random.below(count as u64)).unwrap_or(0);
        let step = 1 + usize::try_from(self.random.below(2)).unwrap_or(0);
        let [one, other, voter] = [0, step, 2 * step].map(|by| (first + by) % count);
        let begin = now + self.random.between(500..1_000);
        let slow = Manner { sync_millis_min: 120, sync_millis_max: self.random.between(121..200) };
        let watch = begin + self.random.between(700..1_060);
        let mut script = vec![
            (begin, Act::Everybody { down: self.random.between(10..60) }),
            (begin, Act::Cut { between: (one, other), span: 3_200 }),
            (begin + 400, Act::Disks(slow)),
            (watch, Act::Watch { voter, candidates: (one, other) }),
            (begin + 3_000, Act::Disks(Manner::default())),
        ];
        script.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        script
    }

    /// One of the hosts is away for long; while nobody is, something short happens.
    fn begin_absence(&mut self, sim: &mut Sim<'_>, now: u64) {
        let count = u64::try_from(self.nodes.len()).unwrap_or(1);
        let index = usize::try_from(self.random.below(count)).unwrap_or(0);
        let away = self.nodes.iter().any(|node| node.down_until.is_some());
        match self.random.below(6) {
            0..=2 if !away => {
                let span = self.random.between(1_000..2_500);
                self.down_for(sim, index, (now, span), Way::Power);
            }
            3 | 4 => self.down(sim, index, now, Way::Power),
            5 if self.menu.disks => self.harm_disk(index, now),
            _ => self.isolate(sim, index, now),
        }
    }

    /// Ends everything; hosts come up again.
    pub fn heal(&mut self, sim: &mut Sim<'_>) {
        self.history.note("heal");
        self.script.clear();
        if let Some(bucket) = &self.bucket {
            bucket.heal();
        }
        for (_, a, b) in std::mem::take(&mut self.cuts) {
            sim.repair(a, b);
        }
        for (_, a, b) in std::mem::take(&mut self.held) {
            sim.release(a, b);
        }
        for index in 0..self.nodes.len() {
            self.nodes[index].disk.heal();
            self.nodes[index].firewall.clear();
            let halted = self.nodes[index].halted.swap(false, Ordering::Relaxed);
            let failed = self.nodes[index].restart_at.take().is_some() || halted;
            let off = !self.nodes[index].disk.has_power();
            if failed || off {
                self.down(sim, index, 0, Way::Power);
            }
            let node = &mut self.nodes[index];
            node.disk_until = None;
            if self.gone != Some(index) && node.down_until.take().is_some() {
                self.start(sim, index);
            }
        }
    }

    /// Without faults of its own: starts again what ends by itself.
    pub fn supervise(&mut self, sim: &mut Sim<'_>, now: u64) {
        self.end_what_is_due(sim, now);
    }

    fn end_what_is_due(&mut self, sim: &mut Sim<'_>, now: u64) {
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.cuts).into_iter().partition(|(end, _, _)| *end <= now);
        self.cuts = later;
        for (_, a, b) in due {
            sim.repair(a, b);
        }
        for (_, a, b) in self.held.extract_if(.., |(end, _, _)| *end <= now) {
            sim.release(a, b);
        }
        for index in 0..self.nodes.len() {
            if self.nodes[index].down_until.is_none() && !self.nodes[index].disk.has_power() {
                self.crash(sim, index, now, Way::Power);
            }
            if self.nodes[index].halted.swap(false, Ordering::Relaxed) {
                self.down(sim, index, now, Way::Process);
            }
            if self.nodes[index].down_until.is_some_and(|end| end <= now) {
                self.nodes[index].down_until = None;
                self.start(sim, index);
                if self.menu.rhythm == Rhythm::Absences && self.random.one_in(2) {
                    self.nodes[index].disk.cut_power_soon(600);
                }
            }
            let node = &mut self.nodes[index];
            if node.disk_until.is_some_and(|end| end <= now) {
                node.disk_until = None;
                node.disk.heal();
            }
            if node.restart_at.is_some_and(|at| at <= now) && node.down_until.is_none() {
                let way = if self.random.one_in(2) { Way::Power } else { Way::Process };
                self.crash(sim, index, now, way);
            }
        }
    }

    fn start(&self, sim: &mut Sim<'_>, index: usize) {
        let node = i32::try_from(index + 1).unwrap_or(i32::MAX);
        self.history.started(node, self.nodes.len());
        sim.bounce(self.nodes[index].name.clone());
    }

    fn begin(&mut self, sim: &mut Sim<'_>, now: u64) {
        let count = u64::try_from(self.nodes.len()).unwrap_or(1);
        let index = usize::try_from(self.random.below(count)).unwrap_or(0);
        if self.menu.rhythm == Rhythm::Restarts {
            match self.random.below(5) {
                0 => self.isolate(sim, index, now),
                1 => self.nodes[index].disk.cut_power_soon(30),
                _ => self.crash(sim, index, now, Way::Power),
            }
            return;
        }
        if self.menu.holds && self.random.one_in(6) {
            return self.hold(sim, index, now);
        }
        match self.random.below(10) {
            0 | 1 => self.crash(sim, index, now, Way::Power),
            2 => self.crash(sim, index, now, Way::Process),
            3 => {
                let node = &self.nodes[index];
                node.disk.cut_power_soon(30);
                self.history.note(format!("power of {} goes soon", node.name));
            }
            4 | 5 if self.nodes.len() > 1 => self.isolate(sim, index, now),
            4..=6 => self.cut_client(sim, index, now),
            7 | 8 if self.menu.disks => self.harm_disk(index, now),
            9 if self.menu.clocks => {
                let node = &self.nodes[index];
                let hours = i64::try_from(self.random.below(5)).unwrap_or(0) - 2;
                node.skew.jump(hours * 3_600_000 + 17);
                self.history.note(format!("clock of {} jumps by {hours} h", node.name));
            }
            _ => {}
        }
    }

    /// Crashes one host, or now and then all at once.
    fn crash(&mut self, sim: &mut Sim<'_>, index: usize, now: u64, way: Way) {
        if self.nodes.len() > 1 && self.random.one_in(12) {
            for every in 0..self.nodes.len() {
                self.down(sim, every, now, way);
            }
        } else {
            self.down(sim, index, now, way);
        }
    }

    fn down(&mut self, sim: &mut Sim<'_>, index: usize, now: u64, way: Way) {
        let span = 20 + self.random.below(self.density.down_max);
        self.down_for(sim, index, (now, span), way);
    }

    fn down_for(&mut self, sim: &mut Sim<'_>, index: usize, (now, span): (u64, u64), way: Way) {
        let copies = self.nodes.len();
        let node = &mut self.nodes[index];
        if node.down_until.is_some() {
            return;
        }
        self.history.note(format!("{way:?} of {} fails for {span} ms", node.name));
        match way {
            Way::Power => node.disk.sim().crash(),
            Way::Process => node.disk.sim().kill_process(),
        }
        sim.crash(node.name.clone());
        if now > 2_000
            && let Some(topic) = &self.menu.rot
            && let Some(place) = rot(node, topic, copies, &mut self.random)
        {
            self.history.note(format!("a bit rots on {}: {place}", node.name));
            self.menu.rot = None;
        }
        node.restart_at = None;
        node.down_until = Some(now + span);
        self.crashes += 1;
    }

    /// Cuts a host off from the others, both ways or one.
    fn isolate(&mut self, sim: &mut Sim<'_>, index: usize, now: u64) {
        let name = self.nodes[index].name.clone();
        let mut others: BTreeSet<String> =
            self.nodes.iter().map(|node| node.name.clone()).collect();
        others.remove(&name);
        // One link only: the three see different clusters.
        if self.random.one_in(3) {
            others.pop_first();
        }
        if self.random.one_in(3) {
            others.extend(self.menu.clients.iter().cloned());
        }
        let direction = self.random.below(3);
        self.history.note(format!("{name} is cut off from {others:?} ({direction})"));
        for other in others {
            self.cut(sim, (&name, &other), now, direction);
        }
    }

    /// Nothing comes from a host or gets there for a while, and then everything does.
    fn hold(&mut self, sim: &Sim<'_>, index: usize, now: u64) {
        let name = self.nodes[index].name.clone();
        let end = now + self.random.between(300..2_500);
        self.history.note(format!("{name} says and hears nothing for {} ms", end - now));
        let nodes = self.nodes.iter().map(|node| &node.name).filter(|other| **other != name);
        for other in nodes.chain(&self.menu.clients) {
            sim.hold(name.clone(), other.clone());
            self.held.push((end, name.clone(), other.clone()));
        }
    }

    fn cut_client(&mut self, sim: &mut Sim<'_>, index: usize, now: u64) {
        let Some(client) = self.random.pick(&self.menu.clients).cloned() else { return };
        let name = self.nodes[index].name.clone();
        let direction = self.random.below(3);
        self.history.note(format!("{client} is cut off from {name} ({direction})"));
        self.cut(sim, (&name, &client), now, direction);
    }

    fn cut(&mut self, sim: &mut Sim<'_>, link: (&str, &str), now: u64, direction: u64) {
        let (a, b) = link;
        match direction {
            0 => sim.partition_oneway(a, b),
            1 => sim.partition_oneway(b, a),
            _ => sim.partition(a, b),
        }
        let end = now + 50 + self.random.below(self.density.cut_max);
        self.cuts.push((end, a.to_owned(), b.to_owned()));
    }

    fn harm_disk(&mut self, index: usize, now: u64) {
        let (kind, span) = (self.random.below(5), self.random.between(100..1_500));
        let node = &mut self.nodes[index];
        let sim = node.disk.sim();
        let what = match kind {
            0 => {
                sim.set_capacity(1);
                "is full"
            }
            1 => {
                sim.fail_next(OpMatcher::op(Op::SyncData), DiskError::Io);
                sim.fail_next(OpMatcher::op(Op::SyncDisk), DiskError::Io);
                node.restart_at = Some(now + span);
                "fails a sync"
            }
            2 => {
                let part = if self.random.one_in(2) { ".log" } else { "" };
                sim.fail_next(OpMatcher::op(Op::Write).on(part), DiskError::Io);
                node.restart_at = Some(now + span);
                "fails a write"
            }
            3 => {
                sim.set_rates(FaultRates { short_read: 200_000, ..FaultRates::default() });
                sim.fault_next(OpMatcher::op(Op::Read), Fault::Slow(Duration::from_millis(1)));
                "reads in pieces"
            }
            _ => {
                node.disk.set_manner(Manner { sync_millis_min: 0, sync_millis_max: 1 + span });
                "is slow"
            }
        };
        node.disk_until = Some(now + span);
        self.history.note(format!("disk of {} {what} for {span} ms", node.name));
    }
}

/// Inverts a bit of a batch that is known to have been durable: rot elsewhere passes for what a power cut
/// took. Says where; None when there is none yet.
fn rot(node: &Node, topic: &str, copies: usize, random: &mut Random) -> Option<String> {
    let folder = folder_of(topic);
    let entries = node.disk.list(&folder).ok()?;
    // Of the only copy no more is known than the checkpoint says.
    let below = if copies == 1 { recovery_point(&node.disk, topic) } else { i64::MAX };
    let settled = node.settled();
    let logs: Vec<_> = entries
        .into_iter()
        .filter(|entry| entry.name.ends_with(".log"))
        .filter_map(|entry| match copies {
            1 => Some((entry.name, entry.len)),
            _ => settled.get(&entry.name).map(|then| (entry.name, entry.len.min(*then))),
        })
        .collect();
    let mut places = Vec::new();
    for (name, len) in logs {
        let path = folder.join(name);
        let found = batches(&node.disk, &path, (len, below)).unwrap_or_default();
        places.extend(found.into_iter().map(|place| (path.clone(), place)));
    }
    // A start reads little of what is known to be durable: the last batches of it.
    let newest = copies == 1 && random.one_in(2);
    let place = if newest { places.iter().max() } else { random.pick(&places) };
    let (path, (from, to)) = place?;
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

/// Where batches are that end within so many bytes of a file, and below an offset: of each the bytes that
/// the CRC covers, and the CRC.
fn batches(disk: &HostDisk, path: &Path, (len, below): (u64, i64)) -> Option<Vec<(u64, u64)>> {
    const CRC_AT: u64 = 17;
    let file = disk.open(path, OpenMode::Read).ok()?;
    let bytes = file.read_bytes_at(0, usize::try_from(len).ok()?).ok()?;
    let (mut places, mut at) = (Vec::new(), 0);
    while let Ok(batch) = Batch::parse(bytes.get(at..)?)
        && batch.header().next_offset().0 <= below
    {
        let begin = u64::try_from(at).ok()?;
        at += batch.bytes().len();
        places.push((begin + CRC_AT, u64::try_from(at).ok()?));
    }
    Some(places)
}
