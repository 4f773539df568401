//! One shard at work: its steps, its appends, its waiting clients.
//!
//! Owns: the lock around a shard, the tokens, what becomes of a failed append. Never: waits.
//! Invariant: a token is answered once. After a failed append the state is ahead of the log, so the
//! shard is given up and whoever waits is told; the next request loads it anew from the log. With a
//! group an append fails later than it is made: the [`Ledger`] knows of it before anything more is
//! answered.

mod batches;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_coordinator::shard::{
    Effects, Producer, ReplyToken, Shard, ShardRecord, TransactionMarker, Unserved,
};
use ottla_protocol::model::{LeaderEpoch, Now, Offset, ProducerId};
use ottla_replication::lock::{Mutex, MutexGuard};
use ottla_replication::partition::{Partition, PartitionError, SubmittedBatch};
use ottla_replication::raft::Group;
use ottla_replication::wait::Countdown;
use ottla_storage::log::{LeaderAppend, LeaderBatch};
use ottla_storage::producer_state::AppendOrigin;
use tokio::sync::oneshot;

use self::batches::{AppendFailure, batch, chunks, marker_batch};
use super::answer::{Answer, Delivered, Delivery, Patience, Pending, Source, Written};
use super::enquiries::{Enquiries, Enquiry};
use super::fences::{Ending, Fences};
use super::ledger::Ledger;
use super::orders::{Orders, Outlet};
use super::timers::Deadlines;
use ottla_platform::metrics::TopicMetrics;

/// What a driver needs beside its shard.
#[derive(Debug)]
pub(super) struct Place {
    /// The partition's index in its topic.
    pub(super) index: i32,
    pub(super) partition: Arc<Partition>,
    /// The leader epoch in which the shard is loaded: it is of no use in another.
    pub(super) epoch: LeaderEpoch,
    pub(super) deadlines: Arc<Deadlines>,
    pub(super) patience: Patience,
    pub(super) metrics: TopicMetrics,
}

#[derive(Debug)]
pub(super) struct Driver<S: Shard> {
    place: Place,
    /// What was given to the partition's group, where it has one.
    ledger: Arc<Ledger>,
    state: Mutex<State<S>>,
    /// Whether there is a shard, for those who must not wait for the lock.
    alive: AtomicBool,
}

#[derive(Debug)]
struct State<S: Shard> {
    /// `None` before [`Driver::begin`] and after a failure.
    shard: Option<S>,
    waiting: HashMap<ReplyToken, oneshot::Sender<Delivery<S::Reply>>>,
    next_token: u64,
    /// Everything that this shard has written.
    written: Written,
    orders: Orders<S::Order>,
    fences: Fences,
    enquiries: Enquiries,
}

impl<S: Shard> Driver<S> {
    pub(super) fn new(place: Place, outlet: &Outlet<S::Order>) -> Self {
        let state = State {
            shard: None,
            waiting: HashMap::new(),
            next_token: 0,
            written: Written::Upto(Offset::ZERO, None),
            orders: Orders::new((place.index, place.epoch), &place.partition, outlet),
            fences: Fences::default(),
            enquiries: Enquiries::default(),
        };
        let ledger = Ledger::new(place.index, Arc::clone(&place.deadlines));
        Self { place, ledger, state: Mutex::new(state), alive: AtomicBool::new(false) }
    }

    /// Takes over a shard that has been replayed.
    pub(super) fn begin(&self, mut shard: S, now: Now) {
        let mut state = self.state.lock();
        let effects = shard.finish_load(now);
        // What was read need not be committed yet: a shard of this very epoch may have written it.
        let epoch = self.place.partition.is_replicated().then_some(self.place.epoch);
        state.written = Written::Upto(self.place.partition.log_end(), epoch);
        state.shard = Some(shard);
        self.alive.store(true, Ordering::Release);
        self.carry_out(&mut state, now, effects, Step::default());
        self.arm(&state);
    }

    /// Whether requests for this partition belong here.
    pub(super) fn serves(&self, partition: &Arc<Partition>) -> bool {
        Arc::ptr_eq(&self.place.partition, partition)
            && self.alive.load(Ordering::Acquire)
            && !self.is_deposed()
            && !self.ledger.is_broken()
    }

    /// Whether there is a shard.
    pub(super) fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    /// This broker does not lead the partition any more, or leads it anew.
    pub(super) fn is_deposed(&self) -> bool {
        self.place.partition.is_replicated() && !self.place.partition.leads_in(self.place.epoch)
    }

    /// The leader epoch of the shard.
    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.place.epoch
    }

    /// What this shard has given to the partition's group.
    pub(super) fn ledger(&self) -> &Arc<Ledger> {
        &self.ledger
    }

    /// The partition's directory has failed.
    pub(super) fn is_offline(&self) -> bool {
        self.place.partition.is_offline()
    }

    /// A transaction's coordinator is about to be asked about this partition.
    pub(super) fn enquire(&self, producer: ProducerId) -> Result<Enquiry, Unserved> {
        let mut state = self.state.lock();
        self.give_up_if_useless(&mut state);
        match state.shard {
            Some(_) => Ok(state.enquiries.begin(producer)),
            None => Err(Unserved::NotCoordinator),
        }
    }

    /// As [`Self::submit`], for what belongs to the transaction of `producer`, unless that has ended since
    /// its coordinator was asked.
    pub(super) fn submit_in_transaction(
        &self,
        now: Now,
        (producer, enquiry): (Producer, Option<&Enquiry>),
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<Answer<S::Reply>, Unserved> {
        let mut state = self.state.lock();
        self.give_up_if_useless(&mut state);
        if enquiry.is_some_and(Enquiry::is_overtaken) {
            return Err(Unserved::TransactionEnded);
        }
        self.prepare(&mut state, now, producer)?;
        self.submit_locked(state, now, Some(producer), input)
    }

    /// Gives the shard a request.
    pub(super) fn submit(
        &self,
        now: Now,
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<Answer<S::Reply>, Unserved> {
        let mut state = self.state.lock();
        self.give_up_if_useless(&mut state);
        self.submit_locked(state, now, None, input)
    }

    fn submit_locked(
        &self,
        mut state: MutexGuard<'_, State<S>>,
        now: Now,
        producer: Option<Producer>,
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<Answer<S::Reply>, Unserved> {
        state.next_token += 1;
        let token = ReplyToken(state.next_token);
        let shard = state.shard.as_mut().ok_or(Unserved::NotCoordinator)?;
        let input = input(token);
        // A coordinator that was replaced, and does not know it, must not show state of old.
        let confirm = if S::shows_state(&input) { self.place.partition.group() } else { None };
        let effects = shard.step(now, input);
        let own = self.carry_out(&mut state, now, effects, Step { own: Some(token), producer });
        let source = match own {
            Some(Ok(delivered)) => {
                if confirm.is_none() && delivered.written.is_committed(&self.place.partition) {
                    self.arm(&state);
                    return Ok(Answer::Ready(delivered.reply));
                }
                Source::Uncommitted(delivered)
            }
            Some(Err(error)) => return Err(error),
            None => {
                let (sender, receiver) = oneshot::channel();
                state.waiting.insert(token, sender);
                Source::Deferred(receiver)
            }
        };
        self.arm(&state);
        Ok(Answer::Later(self.pending(source, confirm)))
    }

    /// Ends a transaction on this partition: its marker goes into the log, and the shard is told. One that
    /// `has_own_epoch` ends no transaction of that epoch.
    pub(super) fn end_transaction(
        &self,
        now: Now,
        (marker, has_own_epoch): (TransactionMarker, bool),
    ) -> Result<Answer<()>, Unserved> {
        let mut state = self.state.lock();
        self.give_up_if_useless(&mut state);
        let state = &mut *state;
        let shard = state.shard.as_mut().ok_or(Unserved::NotCoordinator)?;
        let log = &self.place.partition;
        let ending = Ending { coordinator_epoch: marker.coordinator_epoch, has_own_epoch };
        self.settle_fences(&mut state.fences);
        state.fences.check(log, marker.producer, Some(ending))?;
        let appended =
            marker_batch(&marker, now).and_then(|batch| self.append(vec![batch], 1, now));
        match appended {
            Ok(written) => state.written = written,
            Err(error) => {
                let answer = self.failed(&error);
                self.give_up(state, answer);
                return Err(answer);
            }
        }
        state.fences.note(log, marker.producer, Some(ending));
        state.enquiries.overtake(marker.producer.id);
        shard.replay_marker(marker);
        self.arm(state);
        let delivered = Delivered { reply: (), written: state.written.clone() };
        if delivered.written.is_committed(log) {
            return Ok(Answer::Ready(()));
        }
        Ok(Answer::Later(self.pending(Source::Uncommitted(delivered), None)))
    }

    pub(super) fn tick(&self, now: Now) {
        self.run(now, |shard| shard.tick(now));
    }

    /// Gives the shard what nobody waits for.
    pub(super) fn tell(&self, now: Now, input: S::Input) {
        self.run(now, |shard| shard.step(now, input));
    }

    /// Ends service; whoever waits is told `error`.
    pub(super) fn close(&self, error: Unserved) {
        self.give_up(&mut self.state.lock(), error);
    }

    /// Reads the shard, if there is one.
    pub(super) fn inspect<T>(&self, look: impl FnOnce(&S) -> T) -> Option<T> {
        self.state.lock().shard.as_ref().map(look)
    }

    /// The same, unless a hanging disk keeps the shard locked.
    pub(super) fn try_inspect<T>(&self, look: impl FnOnce(&S) -> T) -> Option<T> {
        self.state.lock_unless(|| self.place.partition.is_suspended())?.shard.as_ref().map(look)
    }

    fn run(&self, now: Now, step: impl FnOnce(&mut S) -> Effects<S::Reply, S::Order>) {
        let mut state = self.state.lock();
        self.give_up_if_useless(&mut state);
        let Some(shard) = state.shard.as_mut() else { return };
        let effects = step(shard);
        self.carry_out(&mut state, now, effects, Step::default());
        self.arm(&state);
    }

    /// Makes sure that the next step is the producer's alone, and that the log will take it.
    fn prepare(&self, state: &mut State<S>, now: Now, producer: Producer) -> Result<(), Unserved> {
        self.settle_fences(&mut state.fences);
        state.fences.check(&self.place.partition, producer, None)?;
        if let Some(shard) = state.shard.as_mut() {
            let due = shard.tick(now);
            self.carry_out(state, now, due, Step::default());
        }
        Ok(())
    }

    fn settle_fences(&self, fences: &mut Fences) {
        if self.ledger.is_settled() {
            fences.forget();
        }
    }

    fn pending<R>(&self, source: Source<R>, confirm: Option<Arc<Group>>) -> Pending<R> {
        let (partition, patience) =
            (Arc::clone(&self.place.partition), self.place.patience.clone());
        Pending { partition, source, patience, confirm }
    }

    /// Appends the records and passes replies and orders on; gives the reply to the step's own request, if
    /// it is there.
    fn carry_out(
        &self,
        state: &mut State<S>,
        now: Now,
        effects: Effects<S::Reply, S::Order>,
        step: Step,
    ) -> Option<Delivery<S::Reply>> {
        if !effects.records.is_empty() {
            match self.write(&effects.records, now, step.producer) {
                Ok(written) => state.written = written,
                Err(error) => {
                    let answer = self.failed(&error);
                    for (token, _) in effects.replies {
                        if let Some(sender) = state.waiting.remove(&token) {
                            // The client may be gone, which is its right.
                            let _gone = sender.send(Err(answer));
                        }
                    }
                    self.give_up(state, answer);
                    return step.own.map(|_| Err(answer));
                }
            }
            if let Some(producer) = step.producer {
                state.fences.note(&self.place.partition, producer, None);
            }
        }
        state.orders.add(state.written.clone(), effects.orders);
        let mut mine = None;
        for (token, reply) in effects.replies {
            let written = state.written.clone();
            deliver(state, token, Delivered { reply, written }, step.own, &mut mine);
        }
        mine
    }

    fn failed(&self, error: &AppendFailure) -> Unserved {
        tracing::error!(partition = %self.place.partition.name(), %error,
            "a coordinator's partition could not be written; it is read again from the log");
        error.answer()
    }

    /// Appends the records, all or none. Gives what commits them.
    fn write(
        &self,
        records: &[ShardRecord],
        now: Now,
        producer: Option<Producer>,
    ) -> Result<Written, AppendFailure> {
        let batches = chunks(records)
            .map(|chunk| batch(chunk, now, producer))
            .collect::<Result<Vec<LeaderBatch>, AppendFailure>>()?;
        self.append(batches, records.len() as u64, now)
    }

    fn append(
        &self,
        batches: Vec<LeaderBatch>,
        records: u64,
        now: Now,
    ) -> Result<Written, AppendFailure> {
        let frame_bytes = batches.iter().map(|batch| batch.payload.len()).sum();
        let written = if self.place.partition.is_replicated() {
            self.propose(batches, now)?
        } else {
            let origin = AppendOrigin::Coordinator;
            let append = LeaderAppend { frame_bytes, batches: &batches, origin };
            Written::Upto(self.place.partition.append(&append, now, None)?.committed_at, None)
        };
        self.place.metrics.produce_requests.inc();
        self.place.metrics.count_appended(records, frame_bytes);
        Ok(written)
    }

    /// Gives the batches to the partition's group, which may still refuse them.
    fn propose(&self, batches: Vec<LeaderBatch>, now: Now) -> Result<Written, AppendFailure> {
        let partition = &self.place.partition;
        let deposed = || PartitionError::NotLeader(partition.name().clone());
        if self.is_deposed() {
            return Err(deposed().into());
        }
        let mut last = None;
        for batch in batches {
            let frame_bytes = batch.payload.len();
            let batch = SubmittedBatch { batch, origin: AppendOrigin::Coordinator, frame_bytes };
            let told = Countdown::held();
            let submission = partition.submit_in(self.place.epoch, batch, now, &told);
            told.done();
            last = Some(self.ledger.add(submission, told));
        }
        let number = last.ok_or_else(deposed)?;
        Ok(Written::Batch { ledger: Arc::clone(&self.ledger), number })
    }

    /// A shard whose log is out of use, led by another or behind it must not answer.
    fn give_up_if_useless(&self, state: &mut State<S>) {
        if self.is_offline() || self.is_deposed() || self.ledger.is_broken() {
            self.give_up(state, Unserved::NotCoordinator);
        }
    }

    fn give_up(&self, state: &mut State<S>, error: Unserved) {
        let Some(shard) = state.shard.take() else { return };
        state.enquiries.overtake_all();
        self.alive.store(false, Ordering::Release);
        for (token, reply) in shard.unload().replies {
            let written = Written::Upto(Offset::ZERO, None);
            deliver(state, token, Delivered { reply, written }, None, &mut None);
        }
        for (_, sender) in state.waiting.drain() {
            let _gone = sender.send(Err(error));
        }
    }

    fn arm(&self, state: &State<S>) {
        if let Some(at) = state.shard.as_ref().and_then(S::deadline) {
            self.place.deadlines.arm(self.place.index, at);
        }
    }
}

/// Whose step it is.
#[derive(Clone, Copy, Debug, Default)]
struct Step {
    /// The request that it answers, if it does so at once.
    own: Option<ReplyToken>,
    /// The producer whose transaction the records belong to.
    producer: Option<Producer>,
}

fn deliver<S: Shard>(
    state: &mut State<S>,
    token: ReplyToken,
    delivered: Delivered<S::Reply>,
    own: Option<ReplyToken>,
    mine: &mut Option<Delivery<S::Reply>>,
) {
    if own == Some(token) {
        *mine = Some(Ok(delivered));
    } else if let Some(sender) = state.waiting.remove(&token) {
        let _gone = sender.send(Ok(delivered));
    }
}

#[cfg(test)]
pub(super) mod tests;
