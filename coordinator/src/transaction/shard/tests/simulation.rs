//! Producers that share transactional ids, partitions and a coordinator that dies, at random.
//!
//! Every request may be late, come twice, or reach the coordinator in the middle of a later transaction.
//! What a step writes is committed some time after it, or lost with the coordinator; its replies and
//! orders leave only then. Checked: a transaction has one outcome on all partitions, and the one that its
//! producer was told; what was acknowledged is there; at rest nothing is open; the log makes the state.
//!
//! A failure names its seed; `OTTLA_SEED=<seed> cargo test -p ottla-coordinator transaction::` runs that
//! one again.

mod client;
mod partition;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, ProducerId, Timestamp};

use self::client::Client;
use self::partition::Partition;
use super::bench::{check_replay, replayed};
use crate::shard::TransactionResult::{Abort, Commit};
use crate::shard::{Effects, Producer, ReplyToken, Shard, ShardRecord, TransactionResult};
use crate::transaction::{
    AddPartitionsRequest, Defect, EndRequest, InitRequest, Input, MarkersOrder, Order, Reply,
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
fn known_bugs_are_found() {
    for defect in [Defect::NoNewEpoch, Defect::ForgetPrepared] {
        Defect::activate(Some(defect));
        let found = (0..200).find(|seed| World::new(*seed).run(1_000).is_err());
        Defect::activate(None);
        assert!(found.is_some(), "{defect:?} was not found");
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

/// A transaction by who ran it and its number.
type Transaction = (usize, u32);

/// A request of a client: whoever hears of `turn` late ignores it.
#[derive(Clone, Copy, Debug)]
struct Sender {
    client: usize,
    turn: u32,
}

#[derive(Clone, Debug)]
enum Message {
    Init(Sender, Option<Producer>),
    Write(Sender, Write),
    End(Sender, Producer, TransactionResult),
    /// From the coordinator to one partition after the other, then back to it.
    Markers(MarkersOrder, usize),
}

#[derive(Clone, Copy, Debug)]
struct Write {
    producer: Producer,
    transaction: Transaction,
    partition: usize,
}

/// Who waits for a reply of the coordinator.
#[derive(Clone, Copy, Debug)]
enum Waiting {
    Client(Sender),
    /// The partition's leader, with the number of markers when it asked.
    Leader(Sender, Write, u32),
}

struct World {
    random: Random,
    settings: TransactionSettings,
    clock: Duration,
    shard: TransactionShard,
    log: Vec<ShardRecord>,
    /// Not committed yet.
    steps: VecDeque<Effects<Reply, Order>>,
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

    /// Says how many transactions were committed, or what went wrong.
    fn run(mut self, steps: usize) -> Result<usize, String> {
        for _ in 0..steps {
            match self.random.below(100) {
                0 => self.crash()?,
                1 => self.pass(Duration::from_secs(30))?,
                2..=9 => self.pass(Duration::from_millis(50))?,
                10..=39 => self.commit(),
                40..=69 => self.deliver()?,
                _ => {
                    let client = self.random.below(CLIENTS);
                    let sent = self.clients[client].act(&mut self.random);
                    self.wire.extend(sent);
                }
            }
        }
        self.rest()?;
        self.check()
    }

    fn now(&self) -> Now {
        let wall = 1_700_000_000_000 + i64::try_from(self.clock.as_millis()).unwrap();
        Now { mono: MonoTime::from_start(self.clock), wall: Timestamp(wall) }
    }

    fn pass(&mut self, span: Duration) -> Result<(), String> {
        self.clock += span;
        if self.shard.deadline().is_some_and(|at| at.since_start() <= self.clock) {
            let effects = self.shard.tick(self.now());
            self.take(effects)?;
        }
        Ok(())
    }

    fn take(&mut self, effects: Effects<Reply, Order>) -> Result<(), String> {
        self.steps.push_back(effects);
        self.shard.validate()
    }

    /// The oldest step is committed: what it says may be told.
    fn commit(&mut self) {
        let Some(effects) = self.steps.pop_front() else { return };
        self.log.extend(effects.records);
        let orders =
            effects.orders.into_iter().map(|Order::WriteMarkers(o)| Message::Markers(o, 0));
        self.wire.extend(orders);
        for (token, reply) in effects.replies {
            match self.waiting.remove(&token) {
                Some(Waiting::Client(sender)) if !self.random.one_in(12) => {
                    self.clients[sender.client].on_reply(sender.turn, &reply, &mut self.random);
                }
                Some(Waiting::Leader(sender, write, markers))
                    if !self.clients[sender.client].is_lost(sender.turn) =>
                {
                    let partition = &mut self.partitions[write.partition];
                    let result = partition.on_granted(write, markers, &reply);
                    self.clients[sender.client].on_written(sender.turn, write, result);
                }
                _ => {}
            }
        }
    }

    /// The coordinator dies; a part of what was not committed is in the log all the same.
    fn crash(&mut self) -> Result<(), String> {
        let kept = self.random.below(self.steps.len() + 1);
        let lost = std::mem::take(&mut self.steps);
        self.log.extend(lost.into_iter().take(kept).flat_map(|effects| effects.records));
        self.waiting.clear();
        self.wire.retain(|message| !matches!(message, Message::Markers(..)));
        self.shard = replayed(&self.settings, &self.log);
        let effects = self.shard.finish_load(self.now());
        self.take(effects)
    }

    /// Any message may be next, and may come again later.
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
            && self.clients[sender.client].is_lost(sender.turn)
        {
            return Ok(());
        }
        match message {
            Message::Markers(order, done) => self.deliver_marker(order, done),
            Message::Write(sender, write) => {
                if self.partitions[write.partition].fences(write.producer) {
                    let fenced = Err(TransactionError::ProducerFenced);
                    self.clients[sender.client].on_written(sender.turn, write, fenced);
                    return Ok(());
                }
                let markers = self.partitions[write.partition].markers;
                let request = AddPartitionsRequest {
                    transactional_id: self.clients[sender.client].transactional_id(),
                    producer: write.producer,
                    partitions: [(Arc::from("t"), [write.partition as i32].into())].into(),
                    version: self.clients[sender.client].version,
                    patience: Duration::from_millis(100 * self.random.below(2) as u64),
                };
                let waiting = Waiting::Leader(sender, write, markers);
                self.ask(waiting, |token| Input::AddPartitions(token, request))
            }
            Message::Init(sender, current) => {
                let request = InitRequest {
                    transactional_id: self.clients[sender.client].transactional_id(),
                    timeout_ms: 60_000,
                    current,
                    fresh_id: self.fresh_id(),
                };
                self.ask(Waiting::Client(sender), |token| Input::Init(token, request))
            }
            Message::End(sender, producer, result) => {
                let request = EndRequest {
                    transactional_id: self.clients[sender.client].transactional_id(),
                    producer,
                    result,
                    version: self.clients[sender.client].version,
                    fresh_id: Some(self.fresh_id()),
                };
                self.ask(Waiting::Client(sender), |token| Input::End(token, request))
            }
        }
    }

    fn deliver_marker(&mut self, order: MarkersOrder, done: usize) -> Result<(), String> {
        let next = order.partitions["t"].iter().nth(done).copied();
        if let Some(partition) = next {
            self.partitions[partition as usize].end(order.producer, order.result)?;
            self.wire.push(Message::Markers(order, done + 1));
            return Ok(());
        }
        let MarkersOrder { transactional_id, producer, .. } = order;
        let input = Input::MarkersWritten { transactional_id, producer };
        let effects = self.shard.step(self.now(), input);
        self.take(effects)
    }

    fn ask(
        &mut self,
        waiting: Waiting,
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<(), String> {
        self.next_token += 1;
        let token = ReplyToken(self.next_token);
        self.waiting.insert(token, waiting);
        let effects = self.shard.step(self.now(), input(token));
        self.take(effects)
    }

    fn fresh_id(&mut self) -> ProducerId {
        self.next_id += 1;
        ProducerId(self.next_id)
    }

    /// Clients are gone; what is under way ends, and what is open runs into its timeout.
    fn rest(&mut self) -> Result<(), String> {
        for _ in 0..20 {
            self.pass(Duration::from_secs(20))?;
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
            return Err("a transaction has no end".to_owned());
        }
        if self.partitions.iter().any(Partition::is_open) {
            return Err("a partition waits for a marker".to_owned());
        }
        let mut committed = 0;
        for client in &self.clients {
            for (transaction, told) in &client.told {
                committed += usize::from(told.result == Commit);
                for (index, partition) in self.partitions.iter().enumerate() {
                    let outcome = partition.ended.get(transaction);
                    let missing = outcome.is_none() && told.written.contains(&index);
                    if outcome.is_some_and(|outcome| *outcome != told.result) || missing {
                        return Err(format!("{transaction:?} {told:?}: {outcome:?} on {index}"));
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
