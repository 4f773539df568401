//! A randomized test with producers that share transactional ids and partitions, and a coordinator that
//! crashes.
//!
//! Any request may be delayed, duplicated or delivered during a later transaction. A step's records are
//! committed later, or lost in a crash; its replies and actions are released only on commit.
//!
//! Checks that a transaction has the same outcome on all partitions as was reported to its producer, that
//! acknowledged writes exist, that no transaction is open at the end, and that a replay gives the same state.
//!
//! A failure prints its seed; rerun it with `OTTLA_SEED=<seed> cargo test -p ottla-coordinator
//! transaction::`.

mod client;
mod partition;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{MonoTime, Now, ProducerId, Timestamp};

use self::client::Client;
use self::partition::Partition;
use super::fixture::{check_replay, replayed};
use crate::shard::TransactionResult::{Abort, Commit};
use crate::shard::{Effects, Producer, ReplyToken, Shard, ShardRecord, TransactionResult};
use crate::transaction::{
    Action, AddPartitionsRequest, EndRequest, InitRequest, Input, MarkersAction, Reply,
    TransactionError, TransactionSettings, TransactionShard, TransactionState,
};

const PARTITIONS: usize = 3;
const CLIENTS: usize = 5;

#[test]
fn random_lives_of_transactions() {
    let given = std::env::var("OTTLA_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds: Vec<u64> = match given {
        Some(seed) => vec![seed],
        None => (0..150).collect(),
    };
    let mut committed = 0;
    for seed in seeds {
        match World::new(seed).run(1_000) {
            Ok(count) => committed += count,
            Err(what) => panic!("{what}; run it again with OTTLA_SEED={seed}"),
        }
    }
    assert!(committed > 100, "only {committed} transactions were committed");
}

#[test]
fn planted_bugs_are_found() {
    for bug in [PlantedBug::NoNewEpoch, PlantedBug::ForgetPrepared] {
        let _bug = bug.activate();
        let found = (0..200).find(|seed| World::new(*seed).run(1_000).is_err());
        assert!(found.is_some(), "{bug:?} was not found");
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).unwrap()
    }

    fn one_in(&mut self, many: usize) -> bool {
        self.below(many) == 0
    }
}

/// Identifies a transaction by its client and number.
type Transaction = (usize, u32);

/// The origin of a request. The client ignores replies for an earlier `phase_id`.
#[derive(Clone, Copy, Debug)]
struct Sender {
    client: usize,
    phase_id: u32,
}

#[derive(Clone, Debug)]
enum Message {
    Init(Sender, Option<Producer>),
    Write(Sender, Write),
    End(Sender, Producer, TransactionResult),
    /// Delivered to each partition in turn, and then back to the coordinator.
    Markers(MarkersAction, usize),
}

#[derive(Clone, Copy, Debug)]
struct Write {
    producer: Producer,
    transaction: Transaction,
    partition: usize,
}

/// The receiver of a coordinator reply.
#[derive(Clone, Copy, Debug)]
enum Waiting {
    Client(Sender),
    /// The partition's leader, with its marker count at the time of the request.
    Leader(Sender, Write, u32),
}

struct World {
    random: Random,
    settings: TransactionSettings,
    clock: Duration,
    shard: TransactionShard,
    log: Vec<ShardRecord>,
    /// The effects of uncommitted steps.
    steps: VecDeque<Effects<Reply, Action>>,
    next_token: u64,
    next_id: i64,
    wire: Vec<Message>,
    waiting: BTreeMap<ReplyToken, Waiting>,
    partitions: Vec<Partition>,
    clients: Vec<Client>,
}

impl World {
    fn new(seed: u64) -> Self {
        let settings = TransactionSettings::default();
        let mut world = Self {
            random: Random(seed),
            clock: Duration::ZERO,
            shard: TransactionShard::new(settings.clone()),
            settings,
            log: Vec::new(),
            steps: VecDeque::new(),
            next_token: 0,
            next_id: 0,
            wire: Vec::new(),
            waiting: BTreeMap::new(),
            partitions: (0..PARTITIONS).map(|_| Partition::default()).collect(),
            clients: (0..CLIENTS).map(Client::new).collect(),
        };
        let now = world.now();
        let effects = world.shard.finish_load(now);
        world.steps.push_back(effects);
        world
    }

    /// Returns the number of committed transactions, or the violation.
    fn run(mut self, steps: usize) -> Result<usize, String> {
        for _ in 0..steps {
            match self.random.below(100) {
                0 => self.crash()?,
                1 => self.advance(Duration::from_secs(30))?,
                2..=9 => self.advance(Duration::from_millis(50))?,
                10..=39 => self.commit(),
                40..=69 => self.deliver()?,
                _ => {
                    let client = self.random.below(CLIENTS);
                    let sent = self.clients[client].act(&mut self.random);
                    self.wire.extend(sent);
                }
            }
        }
        self.quiesce()?;
        self.check()
    }

    fn now(&self) -> Now {
        let wall = 1_700_000_000_000 + i64::try_from(self.clock.as_millis()).unwrap();
        Now { mono: MonoTime::from_start(self.clock), wall: Timestamp(wall) }
    }

    fn advance(&mut self, span: Duration) -> Result<(), String> {
        self.clock += span;
        if self.shard.deadline().is_some_and(|at| at.since_start() <= self.clock) {
            let effects = self.shard.tick(self.now());
            self.push_step(effects)?;
        }
        Ok(())
    }

    fn push_step(&mut self, effects: Effects<Reply, Action>) -> Result<(), String> {
        self.steps.push_back(effects);
        self.shard.validate()
    }

    /// Commits the oldest step and releases its replies and actions.
    fn commit(&mut self) {
        let Some(effects) = self.steps.pop_front() else { return };
        self.log.extend(effects.records);
        let actions =
            effects.actions.into_iter().map(|Action::WriteMarkers(o)| Message::Markers(o, 0));
        self.wire.extend(actions);
        for (token, reply) in effects.replies {
            match self.waiting.remove(&token) {
                Some(Waiting::Client(sender)) if !self.random.one_in(12) => {
                    self.clients[sender.client].on_reply(sender.phase_id, &reply, &mut self.random);
                }
                Some(Waiting::Leader(sender, write, markers))
                    if !self.clients[sender.client].is_lost(sender.phase_id) =>
                {
                    let partition = &mut self.partitions[write.partition];
                    let result = partition.on_verified(write, markers, &reply);
                    self.clients[sender.client].on_written(sender.phase_id, write, result);
                }
                _ => {}
            }
        }
    }

    /// Crashes the coordinator. A prefix of the uncommitted steps survives in the log.
    fn crash(&mut self) -> Result<(), String> {
        let kept = self.random.below(self.steps.len() + 1);
        let lost = std::mem::take(&mut self.steps);
        self.log.extend(lost.into_iter().take(kept).flat_map(|effects| effects.records));
        self.waiting.clear();
        self.wire.retain(|message| !matches!(message, Message::Markers(..)));
        self.shard = replayed(&self.settings, &self.log);
        let effects = self.shard.finish_load(self.now());
        self.push_step(effects)
    }

    /// Delivers a random message, and sometimes keeps a duplicate.
    fn deliver(&mut self) -> Result<(), String> {
        if self.wire.is_empty() {
            return Ok(());
        }
        let at = self.random.below(self.wire.len());
        let message = self.wire.swap_remove(at);
        if self.random.one_in(6) && !matches!(message, Message::Markers(..)) {
            self.wire.push(message.clone());
        }
        if let Message::Init(sender, _) | Message::Write(sender, _) | Message::End(sender, ..) =
            &message
            && self.clients[sender.client].is_lost(sender.phase_id)
        {
            return Ok(());
        }
        match message {
            Message::Markers(action, done) => self.deliver_marker(action, done),
            Message::Write(sender, write) => {
                if self.partitions[write.partition].fences(write.producer) {
                    let fenced = Err(TransactionError::ProducerFenced);
                    self.clients[sender.client].on_written(sender.phase_id, write, fenced);
                    return Ok(());
                }
                let markers = self.partitions[write.partition].markers;
                let request = AddPartitionsRequest {
                    transactional_id: self.clients[sender.client].transactional_id(),
                    producer: write.producer,
                    partitions: [(Arc::from("t"), [write.partition as i32].into())].into(),
                    version: self.clients[sender.client].version,
                    max_wait: Duration::from_millis(100 * self.random.below(2) as u64),
                };
                let waiting = Waiting::Leader(sender, write, markers);
                self.submit(waiting, |token| Input::AddPartitions(token, request))
            }
            Message::Init(sender, current) => {
                let request = InitRequest {
                    transactional_id: self.clients[sender.client].transactional_id(),
                    timeout_ms: 60_000,
                    current,
                    fresh_id: self.fresh_id(),
                };
                self.submit(Waiting::Client(sender), |token| Input::Init(token, request))
            }
            Message::End(sender, producer, result) => {
                let request = EndRequest {
                    transactional_id: self.clients[sender.client].transactional_id(),
                    producer,
                    result,
                    version: self.clients[sender.client].version,
                    fresh_id: Some(self.fresh_id()),
                };
                self.submit(Waiting::Client(sender), |token| Input::End(token, request))
            }
        }
    }

    fn deliver_marker(&mut self, action: MarkersAction, done: usize) -> Result<(), String> {
        let next = action.partitions["t"].iter().nth(done).copied();
        if let Some(partition) = next {
            self.partitions[partition as usize].end(action.producer, action.result)?;
            self.wire.push(Message::Markers(action, done + 1));
            return Ok(());
        }
        let MarkersAction { transactional_id, producer, .. } = action;
        let input = Input::MarkersWritten { transactional_id, producer };
        let effects = self.shard.step(self.now(), input);
        self.push_step(effects)
    }

    fn submit(
        &mut self,
        waiting: Waiting,
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<(), String> {
        self.next_token += 1;
        let token = ReplyToken(self.next_token);
        self.waiting.insert(token, waiting);
        let effects = self.shard.step(self.now(), input(token));
        self.push_step(effects)
    }

    fn fresh_id(&mut self) -> ProducerId {
        self.next_id += 1;
        ProducerId(self.next_id)
    }

    /// With the clients stopped, drains the in-flight messages and lets open transactions time out.
    fn quiesce(&mut self) -> Result<(), String> {
        for _ in 0..20 {
            self.advance(Duration::from_secs(20))?;
            for _ in 0..10_000 {
                if self.wire.is_empty() && self.steps.is_empty() {
                    break;
                }
                self.commit();
                self.deliver()?;
            }
        }
        check_replay(&self.settings, &self.shard, &self.log);
        Ok(())
    }

    fn check(&self) -> Result<usize, String> {
        let mut open = [TransactionState::Ongoing, TransactionState::PrepareCommit].to_vec();
        open.push(TransactionState::PrepareAbort);
        if open.iter().any(|state| self.shard.count_in(*state) > 0) {
            return Err("a transaction never ended".to_owned());
        }
        if self.partitions.iter().any(Partition::is_open) {
            return Err("a partition waits for a marker".to_owned());
        }
        let mut committed = 0;
        for client in &self.clients {
            for (transaction, reported) in &client.outcomes {
                committed += usize::from(reported.result == Commit);
                for (index, partition) in self.partitions.iter().enumerate() {
                    let outcome = partition.ended.get(transaction);
                    let missing = outcome.is_none() && reported.written.contains(&index);
                    if outcome.is_some_and(|outcome| *outcome != reported.result) || missing {
                        return Err(format!(
                            "{transaction:?} {reported:?}: {outcome:?} on {index}"
                        ));
                    }
                }
            }
        }
        let all = self.partitions.iter().flat_map(|partition| &partition.ended);
        let mut outcomes: BTreeMap<Transaction, TransactionResult> = BTreeMap::new();
        for (transaction, outcome) in all {
            if *outcomes.entry(*transaction).or_insert(*outcome) != *outcome {
                return Err(format!("{transaction:?} was committed and aborted"));
            }
        }
        Ok(committed)
    }
}
