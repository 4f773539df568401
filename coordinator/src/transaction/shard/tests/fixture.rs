//! The test fixture: a shard with an in-memory log, against which its state is checked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, ProducerEpoch, ProducerId, Timestamp};

use crate::shard::{
    Effects, Producer, ReplayRecord, ReplyToken, Shard, ShardRecord, TransactionResult,
};
use crate::transaction::record;
use crate::transaction::{
    Action, AddPartitionsRequest, EndRequest, EndVersion, InitRequest, Input, MarkersAction,
    Partitions, Reply, TransactionError, TransactionSettings, TransactionShard, TransactionState,
};

pub(super) const ID: &str = "copier";
pub(super) const TIMEOUT_MS: i32 = 60_000;
pub(super) const MAX_WAIT: Duration = Duration::from_millis(100);
const WALL_START: i64 = 1_700_000_000_000;

/// Runs a shard. After each step, checks its invariants and that a replay gives the same state.
pub(super) struct Fixture {
    pub(super) shard: TransactionShard,
    pub(super) settings: TransactionSettings,
    pub(super) log: Vec<ShardRecord>,
    pub(super) actions: Vec<MarkersAction>,
    /// Replies that came in a later step than their request.
    pub(super) late: Vec<(ReplyToken, Reply)>,
    clock: Duration,
    next: u64,
    fresh: i64,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with(TransactionSettings::default())
    }

    pub(super) fn with(settings: TransactionSettings) -> Self {
        let mut fixture = Self {
            shard: TransactionShard::new(settings.clone()),
            settings,
            log: Vec::new(),
            actions: Vec::new(),
            late: Vec::new(),
            clock: Duration::ZERO,
            next: 0,
            fresh: 999,
        };
        let now = fixture.now();
        assert!(fixture.shard.finish_load(now).is_empty());
        fixture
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

    /// Runs a request that gets an immediate reply.
    pub(super) fn request(&mut self, input: impl FnOnce(ReplyToken) -> Input) -> Reply {
        let token = self.token();
        let now = self.now();
        let effects = self.shard.step(now, input(token));
        let mut replies = self.apply_effects(effects);
        assert_eq!(replies.len(), 1);
        let (replied, reply) = replies.remove(0);
        assert_eq!(replied, token);
        reply
    }

    /// Advances the clock, firing each timer at its deadline.
    pub(super) fn advance(&mut self, span: Duration) {
        let end = self.clock + span;
        while let Some(at) = self.shard.deadline().filter(|at| at.since_start() <= end) {
            self.clock = self.clock.max(at.since_start());
            let now = self.now();
            let effects = self.shard.tick(now);
            let replies = self.apply_effects(effects);
            self.late.extend(replies);
            assert!(
                self.shard.deadline().is_none_or(|next| next > at),
                "the deadline did not advance"
            );
        }
        self.clock = end;
    }

    /// Drops the shard and replays it from its log.
    pub(super) fn restart(&mut self) {
        self.shard = replayed(&self.settings, &self.log);
        self.actions.clear();
        let now = self.now();
        let effects = self.shard.finish_load(now);
        self.apply_effects(effects);
    }

    /// Passes [`Self::settings`] to the running shard.
    pub(super) fn apply_settings(&mut self) {
        let effects = self.shard.step(self.now(), Input::Settings(self.settings.clone()));
        self.apply_effects(effects);
    }

    /// Reports all requested markers as written.
    pub(super) fn write_markers(&mut self) {
        for action in std::mem::take(&mut self.actions) {
            let MarkersAction { transactional_id, producer, .. } = action;
            let now = self.now();
            let input = Input::MarkersWritten { transactional_id, producer };
            let effects = self.shard.step(now, input);
            let replies = self.apply_effects(effects);
            self.late.extend(replies);
        }
    }

    fn apply_effects(&mut self, effects: Effects<Reply, Action>) -> Vec<(ReplyToken, Reply)> {
        self.log.extend(effects.records);
        for Action::WriteMarkers(action) in effects.actions {
            self.actions.push(action);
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
        match self.request(|token| Input::Init(token, request)) {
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
            max_wait: Duration::ZERO,
        };
        match self.request(|token| Input::AddPartitions(token, request)) {
            Reply::AddPartitions(result) => result,
            other => panic!("answered {other:?}"),
        }
    }

    /// Adds a partition of `t` with [`MAX_WAIT`]. Returns the token, and the reply if it is immediate.
    pub(super) fn add_with_wait(
        &mut self,
        producer: Producer,
        partition: i32,
    ) -> (ReplyToken, Option<Reply>) {
        let request = AddPartitionsRequest {
            transactional_id: ID.into(),
            producer,
            partitions: partitions(&[("t", &[partition])]),
            version: EndVersion::NewEpoch,
            max_wait: MAX_WAIT,
        };
        let (token, now) = (self.token(), self.now());
        let effects = self.shard.step(now, Input::AddPartitions(token, request));
        (token, self.apply_effects(effects).pop().map(|(_, reply)| reply))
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
        let fresh_id = producer.is_epoch_exhausted().then(|| self.fresh_id());
        let transactional_id = ID.into();
        let request = EndRequest { transactional_id, producer, result, version, fresh_id };
        match self.request(|token| Input::End(token, request)) {
            Reply::End(result) => result,
            other => panic!("answered {other:?}"),
        }
    }

    pub(super) fn state(&self) -> TransactionState {
        self.shard.transactions[ID].state
    }

    /// A producer with an open transaction on partition 0 of `t`.
    pub(super) fn open_transaction(&mut self) -> Producer {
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

/// Checks that a replay gives the shard's state.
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
