//! A shard on its own, with a log in memory that everything is checked against.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, ProducerEpoch, ProducerId, Timestamp};

use crate::shard::{
    Effects, Producer, ReplayRecord, ReplyToken, Shard, ShardRecord, TransactionResult,
};
use crate::transaction::record;
use crate::transaction::{
    AddPartitionsRequest, EndRequest, EndVersion, InitRequest, Input, MarkersOrder, Order,
    Partitions, Reply, TransactionError, TransactionSettings, TransactionShard, TransactionState,
};

pub(super) const ID: &str = "copier";
pub(super) const TIMEOUT_MS: i32 = 60_000;
pub(super) const PATIENCE: Duration = Duration::from_millis(100);
const WALL_START: i64 = 1_700_000_000_000;

/// Runs a shard and checks, after each step, its invariants and that its records make the same.
pub(super) struct Bench {
    pub(super) shard: TransactionShard,
    pub(super) settings: TransactionSettings,
    pub(super) log: Vec<ShardRecord>,
    pub(super) orders: Vec<MarkersOrder>,
    /// Replies that came in a later step than their request.
    pub(super) late: Vec<(ReplyToken, Reply)>,
    clock: Duration,
    next: u64,
    fresh: i64,
}

impl Bench {
    pub(super) fn new() -> Self {
        Self::with(TransactionSettings::default())
    }

    pub(super) fn with(settings: TransactionSettings) -> Self {
        let mut bench = Self {
            shard: TransactionShard::new(settings.clone()),
            settings,
            log: Vec::new(),
            orders: Vec::new(),
            late: Vec::new(),
            clock: Duration::ZERO,
            next: 0,
            fresh: 999,
        };
        let now = bench.now();
        assert!(bench.shard.finish_load(now).is_empty());
        bench
    }

    pub(super) fn now(&self) -> Now {
        let wall = WALL_START + i64::try_from(self.clock.as_millis()).unwrap();
        Now { mono: MonoTime::from_start(self.clock), wall: Timestamp(wall) }
    }

    pub(super) fn token(&mut self) -> ReplyToken {
        self.next += 1;
        ReplyToken(self.next)
    }

    pub(super) fn fresh_id(&mut self) -> ProducerId {
        self.fresh += 1;
        ProducerId(self.fresh)
    }

    /// The reply of a step that has one.
    pub(super) fn ask(&mut self, input: impl FnOnce(ReplyToken) -> Input) -> Reply {
        let token = self.token();
        let now = self.now();
        let effects = self.shard.step(now, input(token));
        let mut replies = self.take(effects);
        assert_eq!(replies.len(), 1);
        let (answered, reply) = replies.remove(0);
        assert_eq!(answered, token);
        reply
    }

    /// Lets time pass, firing every deadline on the way at its moment.
    pub(super) fn pass(&mut self, span: Duration) {
        let end = self.clock + span;
        while let Some(at) = self.shard.deadline().filter(|at| at.since_start() <= end) {
            self.clock = self.clock.max(at.since_start());
            let now = self.now();
            let effects = self.shard.tick(now);
            let replies = self.take(effects);
            self.late.extend(replies);
            assert!(self.shard.deadline().is_none_or(|next| next > at), "time stands still");
        }
        self.clock = end;
    }

    /// The shard is lost and replayed from its log.
    pub(super) fn restart(&mut self) {
        self.shard = replayed(&self.settings, &self.log);
        self.orders.clear();
        let now = self.now();
        let effects = self.shard.finish_load(now);
        self.take(effects);
    }

    /// The partitions take their markers.
    pub(super) fn write_markers(&mut self) {
        for order in std::mem::take(&mut self.orders) {
            let MarkersOrder { transactional_id, producer, .. } = order;
            let now = self.now();
            let input = Input::MarkersWritten { transactional_id, producer };
            let effects = self.shard.step(now, input);
            let replies = self.take(effects);
            self.late.extend(replies);
        }
    }

    fn take(&mut self, effects: Effects<Reply, Order>) -> Vec<(ReplyToken, Reply)> {
        self.log.extend(effects.records);
        for Order::WriteMarkers(order) in effects.orders {
            self.orders.push(order);
        }
        self.shard.validate().unwrap();
        check_replay(&self.settings, &self.shard, &self.log);
        effects.replies
    }

    // Requests.

    pub(super) fn init(&mut self, current: Option<Producer>) -> Result<Producer, TransactionError> {
        let fresh_id = self.fresh_id();
        let request =
            InitRequest { transactional_id: ID.into(), timeout_ms: TIMEOUT_MS, current, fresh_id };
        match self.ask(|token| Input::Init(token, request)) {
            Reply::Init(result) => result,
            other => panic!("answered {other:?}"),
        }
    }

    pub(super) fn add(
        &mut self,
        producer: Producer,
        topic: &str,
        partition: i32,
    ) -> Result<(), TransactionError> {
        let request = AddPartitionsRequest {
            transactional_id: ID.into(),
            producer,
            partitions: partitions(&[(topic, &[partition])]),
            version: EndVersion::NewEpoch,
            patience: Duration::ZERO,
        };
        match self.ask(|token| Input::AddPartitions(token, request)) {
            Reply::AddPartitions(result) => result,
            other => panic!("answered {other:?}"),
        }
    }

    /// Adds a partition of `t` with [`PATIENCE`]; gives the token, and the reply if there is one at once.
    pub(super) fn add_patiently(
        &mut self,
        producer: Producer,
        partition: i32,
    ) -> (ReplyToken, Option<Reply>) {
        let request = AddPartitionsRequest {
            transactional_id: ID.into(),
            producer,
            partitions: partitions(&[("t", &[partition])]),
            version: EndVersion::NewEpoch,
            patience: PATIENCE,
        };
        let (token, now) = (self.token(), self.now());
        let effects = self.shard.step(now, Input::AddPartitions(token, request));
        (token, self.take(effects).pop().map(|(_, reply)| reply))
    }

    /// EndTxn v5.
    pub(super) fn end(
        &mut self,
        producer: Producer,
        result: TransactionResult,
    ) -> Result<Producer, TransactionError> {
        self.end_as(producer, result, EndVersion::NewEpoch)
    }

    pub(super) fn end_as(
        &mut self,
        producer: Producer,
        result: TransactionResult,
        version: EndVersion,
    ) -> Result<Producer, TransactionError> {
        let fresh_id = producer.epochs_are_used_up().then(|| self.fresh_id());
        let transactional_id = ID.into();
        let request = EndRequest { transactional_id, producer, result, version, fresh_id };
        match self.ask(|token| Input::End(token, request)) {
            Reply::End(result) => result,
            other => panic!("answered {other:?}"),
        }
    }

    pub(super) fn state(&self) -> TransactionState {
        self.shard.transactions[ID].state
    }

    /// A producer with an open transaction on partition 0 of `t`.
    pub(super) fn writing(&mut self) -> Producer {
        let producer = self.init(None).unwrap();
        self.add(producer, "t", 0).unwrap();
        producer
    }
}

pub(super) fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

pub(super) fn partitions(named: &[(&str, &[i32])]) -> Partitions {
    let set = |(topic, ps): &(&str, &[i32])| (Arc::from(*topic), ps.iter().copied().collect());
    named.iter().map(set).collect()
}

pub(super) fn replayed(settings: &TransactionSettings, log: &[ShardRecord]) -> TransactionShard {
    let mut shard = TransactionShard::new(settings.clone());
    for record in log {
        let (key, value) = (&record.key[..], record.value.as_deref());
        shard.replay(ReplayRecord { key, value, transaction: None }).unwrap();
    }
    shard
}

/// What the records say is what the shard knows.
pub(super) fn check_replay(
    settings: &TransactionSettings,
    shard: &TransactionShard,
    log: &[ShardRecord],
) {
    let written = |shard: &TransactionShard| -> BTreeMap<Arc<str>, ShardRecord> {
        let encode = |(id, t): (&Arc<str>, &_)| (Arc::clone(id), record::encode(id, t, 1));
        shard.transactions.iter().map(encode).collect()
    };
    assert_eq!(written(&replayed(settings, log)), written(shard));
}
