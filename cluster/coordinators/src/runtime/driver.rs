//! Drives one shard: runs its steps, appends its records and delivers its replies.
//!
//! The driver holds the shard's lock, issues reply tokens and handles failed appends. It never awaits.
//!
//! Invariant: each token gets exactly one reply. After a failed append the state is ahead of the log, so the
//! shard is unloaded and waiting requests fail; the next request reloads it from the log. In a Raft group an
//! append fails asynchronously, and the [`CommitTracker`] detects this before any further reply is sent.

mod batches;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_coordinator::shard::{
    CoordinatorError, Effects, LoadId, Producer, ReplyToken, Shard, ShardRecord, TransactionMarker,
};
use ottla_protocol::model::{LeaderEpoch, Now, Offset, ProducerId};
use ottla_replication::lock::{Mutex, MutexGuard};
use ottla_replication::partition::{Partition, PartitionError, SubmittedBatch};
use ottla_replication::raft::Group;
use ottla_replication::wait::Countdown;
use ottla_storage::log::{LeaderAppend, LeaderBatch};
use ottla_storage::producer_state::AppendOrigin;
use tokio::sync::oneshot;

use self::batches::{AppendFailure, LargestRecord, batch, chunks, marker_batch};
use super::actions::{ActionQueue, ActionSink};
use super::commit_tracker::CommitTracker;
use super::fencing::{MarkerInfo, ProducerFences};
use super::memory::{CoordinatorMemory, ShardMemory};
use super::reply_handle::{
    CommitTimeout, HeldReply, PendingReply, ReplyHandle, ReplyResult, ReplySource, WritePosition,
};
use super::timers::Deadlines;
use super::verifications::{PendingVerifications, VerificationTicket};
use ottla_platform::metrics::TopicMetrics;

/// A driver's partition, epoch and shared handles.
#[derive(Debug)]
pub(super) struct DriverContext {
    pub(super) load: LoadId,
    pub(super) partition: Arc<Partition>,
    /// The leader epoch in which the shard was loaded. The shard is invalid in any other.
    pub(super) epoch: LeaderEpoch,
    pub(super) deadlines: Arc<Deadlines>,
    pub(super) commit_timeout: CommitTimeout,
    pub(super) memory: Arc<CoordinatorMemory>,
    pub(super) metrics: TopicMetrics,
}

#[derive(Debug)]
pub(super) struct Driver<S: Shard> {
    context: DriverContext,
    /// The batches proposed to the partition's Raft group, if it is replicated.
    tracker: Arc<CommitTracker>,
    state: Mutex<State<S>>,
    /// Whether a shard is loaded, readable without the lock.
    alive: AtomicBool,
    largest_record: Mutex<LargestRecord>,
}

#[derive(Debug)]
struct State<S: Shard> {
    /// `None` before [`Driver::activate`] and after a failure.
    shard: Option<S>,
    memory: ShardMemory,
    waiting: HashMap<ReplyToken, oneshot::Sender<ReplyResult<S::Reply>>>,
    next_token: u64,
    /// The position of the shard's last write.
    written: WritePosition,
    actions: ActionQueue<S::Action>,
    fences: ProducerFences,
    verifications: PendingVerifications,
}

impl<S: Shard> Driver<S> {
    pub(super) fn new(context: DriverContext, sink: &ActionSink<S::Action>) -> Self {
        let state = State {
            shard: None,
            memory: ShardMemory::new(&context.memory),
            waiting: HashMap::new(),
            next_token: 0,
            written: WritePosition::Watermark(Offset::ZERO, None),
            actions: ActionQueue::new((context.load, context.epoch), &context.partition, sink),
            fences: ProducerFences::default(),
            verifications: PendingVerifications::default(),
        };
        let tracker = CommitTracker::new(context.load.partition(), Arc::clone(&context.deadlines));
        Self {
            context,
            tracker,
            state: Mutex::new(state),
            alive: AtomicBool::new(false),
            largest_record: Mutex::default(),
        }
    }

    /// The size of the largest record that was written since the load, and the partition's limit.
    pub(super) fn largest_record(&self) -> Option<(u64, u64)> {
        let bytes = self.largest_record.lock().bytes()?;
        let max = self.context.partition.try_inspect(|log, _| log.settings().max_message_bytes);
        Some((bytes as u64, max.ok()?.into()))
    }

    /// Starts serving a replayed shard.
    pub(super) fn activate(&self, mut shard: S, now: Now) {
        let mut state = self.state.lock();
        let effects = shard.finish_load(now);
        // The replayed records may be uncommitted: an earlier shard of the same epoch may have written them.
        let epoch = self.context.partition.is_replicated().then_some(self.context.epoch);
        state.written = WritePosition::Watermark(self.context.partition.log_end(), epoch);
        state.shard = Some(shard);
        self.alive.store(true, Ordering::Release);
        self.apply_effects(&mut state, now, effects, StepOrigin::default());
        self.arm_timer(&state);
    }

    /// Whether this driver can serve requests for the partition.
    pub(super) fn serves(&self, partition: &Arc<Partition>) -> bool {
        Arc::ptr_eq(&self.context.partition, partition)
            && self.alive.load(Ordering::Acquire)
            && !self.has_lost_leadership()
            && !self.tracker.has_failed()
    }

    /// Whether a shard is loaded.
    pub(super) fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    /// Whether this broker no longer leads the partition, or leads it in a newer epoch.
    pub(super) fn has_lost_leadership(&self) -> bool {
        self.context.partition.is_replicated()
            && !self.context.partition.leads_in_epoch(self.context.epoch)
    }

    pub(super) fn load_id(&self) -> LoadId {
        self.context.load
    }

    /// The leader epoch of the shard.
    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.context.epoch
    }

    /// Tracks the batches that this shard has proposed to the Raft group.
    pub(super) fn tracker(&self) -> &Arc<CommitTracker> {
        &self.tracker
    }

    /// The partition's directory has failed.
    pub(super) fn is_offline(&self) -> bool {
        self.context.partition.is_offline()
    }

    /// Issues a ticket before this partition is verified with the transaction coordinator.
    pub(super) fn begin_verification(
        &self,
        producer: ProducerId,
    ) -> Result<VerificationTicket, CoordinatorError> {
        let mut state = self.state.lock();
        self.unload_if_stale(&mut state);
        match state.shard {
            Some(_) => Ok(state.verifications.begin(producer)),
            None => Err(CoordinatorError::NotCoordinator),
        }
    }

    /// Like [`Self::submit`], within the transaction of `producer`. Fails if the transaction has ended since
    /// the ticket was issued.
    pub(super) fn submit_in_transaction(
        &self,
        now: Now,
        (producer, ticket): (Producer, Option<&VerificationTicket>),
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<ReplyHandle<S::Reply>, CoordinatorError> {
        let mut state = self.state.lock();
        self.unload_if_stale(&mut state);
        if ticket.is_some_and(VerificationTicket::is_invalidated) {
            return Err(CoordinatorError::TransactionEnded);
        }
        self.prepare_for_producer(&mut state, now, producer)?;
        self.submit_locked(state, now, Some(producer), input)
    }

    /// Submits a request to the shard.
    pub(super) fn submit(
        &self,
        now: Now,
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<ReplyHandle<S::Reply>, CoordinatorError> {
        let mut state = self.state.lock();
        self.unload_if_stale(&mut state);
        self.submit_locked(state, now, None, input)
    }

    fn submit_locked(
        &self,
        mut state: MutexGuard<'_, State<S>>,
        now: Now,
        producer: Option<Producer>,
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<ReplyHandle<S::Reply>, CoordinatorError> {
        state.next_token += 1;
        let token = ReplyToken(state.next_token);
        let State { shard, memory, .. } = &mut *state;
        let shard = shard.as_mut().ok_or(CoordinatorError::NotCoordinator)?;
        let input = input(token);
        memory.admit(shard.memory_demand(&input), now.mono)?;
        // A coordinator that was replaced without noticing must not return stale state.
        let confirm =
            if S::needs_leader_check(&input) { self.context.partition.group() } else { None };
        let effects = shard.step(now, input);
        let reply = self.apply_effects(
            &mut state,
            now,
            effects,
            StepOrigin { token: Some(token), producer },
        );
        let source = match reply {
            Some(Ok(held)) => {
                if confirm.is_none() && held.written.is_committed(&self.context.partition) {
                    self.arm_timer(&state);
                    return Ok(ReplyHandle::Ready(held.reply));
                }
                ReplySource::Uncommitted(held)
            }
            Some(Err(error)) => return Err(error),
            None => {
                let (sender, receiver) = oneshot::channel();
                state.waiting.insert(token, sender);
                ReplySource::Deferred(receiver)
            }
        };
        self.arm_timer(&state);
        Ok(ReplyHandle::Pending(self.pending(source, confirm)))
    }

    /// Appends a transaction marker and applies it to the shard. With `epoch_bumped`, the marker cannot end a
    /// transaction of its own epoch.
    pub(super) fn end_transaction(
        &self,
        now: Now,
        (marker, epoch_bumped): (TransactionMarker, bool),
    ) -> Result<ReplyHandle<()>, CoordinatorError> {
        let mut state = self.state.lock();
        self.unload_if_stale(&mut state);
        let state = &mut *state;
        let shard = state.shard.as_mut().ok_or(CoordinatorError::NotCoordinator)?;
        let log = &self.context.partition;
        let info = MarkerInfo { coordinator_epoch: marker.coordinator_epoch, epoch_bumped };
        self.prune_fences(&mut state.fences);
        state.fences.check(log, marker.producer, Some(info))?;
        let appended =
            marker_batch(&marker, now).and_then(|batch| self.append(vec![batch], 1, now));
        match appended {
            Ok(written) => state.written = written,
            Err(error) => {
                let reason = self.report_failure(&error);
                self.unload(state, reason);
                return Err(reason);
            }
        }
        state.fences.record(log, marker.producer, Some(info));
        state.verifications.invalidate(marker.producer.id);
        shard.replay_marker(marker);
        state.memory.set(shard.memory_bytes());
        self.arm_timer(state);
        let held = HeldReply { reply: (), written: state.written.clone() };
        if held.written.is_committed(log) {
            return Ok(ReplyHandle::Ready(()));
        }
        Ok(ReplyHandle::Pending(self.pending(ReplySource::Uncommitted(held), None)))
    }

    pub(super) fn tick(&self, now: Now) {
        self.run(now, |shard| shard.tick(now));
    }

    /// Passes the shard an input that has no reply.
    pub(super) fn notify(&self, now: Now, input: S::Input) {
        self.run(now, |shard| shard.step(now, input));
    }

    /// Unloads the shard and fails waiting requests with `error`.
    pub(super) fn close(&self, error: CoordinatorError) {
        self.unload(&mut self.state.lock(), error);
    }

    /// Reads the shard, if there is one.
    pub(super) fn inspect<T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        self.state.lock().shard.as_ref().map(read)
    }

    /// Reads the shard, unless a stalled disk keeps it locked.
    pub(super) fn try_inspect<T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        self.state.lock_unless(|| self.context.partition.is_suspended())?.shard.as_ref().map(read)
    }

    fn run(&self, now: Now, step: impl FnOnce(&mut S) -> Effects<S::Reply, S::Action>) {
        let mut state = self.state.lock();
        self.unload_if_stale(&mut state);
        let Some(shard) = state.shard.as_mut() else { return };
        let effects = step(shard);
        self.apply_effects(&mut state, now, effects, StepOrigin::default());
        self.arm_timer(&state);
    }

    /// Checks that the log will accept the producer, and fires due timers so that the next step has only the
    /// producer's records.
    fn prepare_for_producer(
        &self,
        state: &mut State<S>,
        now: Now,
        producer: Producer,
    ) -> Result<(), CoordinatorError> {
        self.prune_fences(&mut state.fences);
        state.fences.check(&self.context.partition, producer, None)?;
        if let Some(shard) = state.shard.as_mut() {
            let due = shard.tick(now);
            self.apply_effects(state, now, due, StepOrigin::default());
            // The request may be refused before its own step.
            self.arm_timer(state);
        }
        Ok(())
    }

    fn prune_fences(&self, fences: &mut ProducerFences) {
        if self.tracker.is_idle() {
            fences.clear();
        }
    }

    fn pending<R>(&self, source: ReplySource<R>, confirm: Option<Arc<Group>>) -> PendingReply<R> {
        let (partition, commit_timeout) =
            (Arc::clone(&self.context.partition), self.context.commit_timeout.clone());
        PendingReply { partition, source, commit_timeout, confirm }
    }

    /// Appends the records and forwards replies and actions. Returns the reply to the step's own request, if
    /// the step produced it.
    fn apply_effects(
        &self,
        state: &mut State<S>,
        now: Now,
        effects: Effects<S::Reply, S::Action>,
        step: StepOrigin,
    ) -> Option<ReplyResult<S::Reply>> {
        state.memory.set(state.shard.as_ref().map_or(0, S::memory_bytes));
        if !effects.records.is_empty() {
            match self.write(&effects.records, now, step.producer) {
                Ok(written) => state.written = written,
                Err(error) => {
                    let reason = self.report_failure(&error);
                    for (token, _) in effects.replies {
                        if let Some(sender) = state.waiting.remove(&token) {
                            // The client may have disconnected.
                            let _closed = sender.send(Err(reason));
                        }
                    }
                    self.unload(state, reason);
                    return step.token.map(|_| Err(reason));
                }
            }
            if let Some(producer) = step.producer {
                state.fences.record(&self.context.partition, producer, None);
            }
        }
        state.actions.add(state.written.clone(), effects.actions);
        let mut caller_reply = None;
        for (token, reply) in effects.replies {
            let written = state.written.clone();
            deliver(state, token, HeldReply { reply, written }, step.token, &mut caller_reply);
        }
        caller_reply
    }

    fn report_failure(&self, error: &AppendFailure) -> CoordinatorError {
        tracing::error!(partition = %self.context.partition.name(), %error,
            "cannot write to a coordinator partition; its state will be reloaded from the log");
        error.client_error()
    }

    /// Appends the records, all or none. Returns the position whose commit covers them.
    fn write(
        &self,
        records: &[ShardRecord],
        now: Now,
        producer: Option<Producer>,
    ) -> Result<WritePosition, AppendFailure> {
        self.largest_record.lock().observe(records);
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
    ) -> Result<WritePosition, AppendFailure> {
        let frame_bytes = batches.iter().map(|batch| batch.payload.len()).sum();
        let written = if self.context.partition.is_replicated() {
            self.propose(batches, now)?
        } else {
            let origin = AppendOrigin::Coordinator;
            let append = LeaderAppend { frame_bytes, batches: &batches, origin };
            WritePosition::Watermark(
                self.context.partition.append(&append, now)?.last_offset.next(),
                None,
            )
        };
        self.context.metrics.produce_requests.inc();
        self.context.metrics.count_appended(records, frame_bytes);
        Ok(written)
    }

    /// Proposes the batches to the partition's Raft group, which may reject them later.
    fn propose(&self, batches: Vec<LeaderBatch>, now: Now) -> Result<WritePosition, AppendFailure> {
        let partition = &self.context.partition;
        let deposed = || PartitionError::NotLeader(partition.name().clone());
        if self.has_lost_leadership() {
            return Err(deposed().into());
        }
        let mut last = None;
        for batch in batches {
            let frame_bytes = batch.payload.len();
            let batch = SubmittedBatch { batch, origin: AppendOrigin::Coordinator, frame_bytes };
            let completion = Countdown::held();
            let submission = partition.submit_in_epoch(self.context.epoch, batch, now, &completion);
            completion.done();
            last = Some(self.tracker.add(submission, completion));
        }
        let number = last.ok_or_else(deposed)?;
        Ok(WritePosition::Batch { tracker: Arc::clone(&self.tracker), number })
    }

    /// A shard must not reply if its log is offline, has another leader or has lost one of its batches.
    fn unload_if_stale(&self, state: &mut State<S>) {
        if self.is_offline() || self.has_lost_leadership() || self.tracker.has_failed() {
            self.unload(state, CoordinatorError::NotCoordinator);
        }
    }

    fn unload(&self, state: &mut State<S>, error: CoordinatorError) {
        let Some(shard) = state.shard.take() else { return };
        state.verifications.invalidate_all();
        self.alive.store(false, Ordering::Release);
        for (token, reply) in shard.unload().replies {
            let written = WritePosition::Watermark(Offset::ZERO, None);
            deliver(state, token, HeldReply { reply, written }, None, &mut None);
        }
        state.memory.set(0);
        for (_, sender) in state.waiting.drain() {
            let _closed = sender.send(Err(error));
        }
    }

    fn arm_timer(&self, state: &State<S>) {
        if let Some(at) = state.shard.as_ref().and_then(S::deadline) {
            self.context.deadlines.arm(self.context.load.partition(), at);
        }
    }
}

/// The request and producer that caused a step.
#[derive(Clone, Copy, Debug, Default)]
struct StepOrigin {
    /// The token of the request, which the step may reply to directly.
    token: Option<ReplyToken>,
    /// The producer whose transaction the records belong to.
    producer: Option<Producer>,
}

fn deliver<S: Shard>(
    state: &mut State<S>,
    token: ReplyToken,
    held: HeldReply<S::Reply>,
    caller: Option<ReplyToken>,
    caller_reply: &mut Option<ReplyResult<S::Reply>>,
) {
    if caller == Some(token) {
        *caller_reply = Some(Ok(held));
    } else if let Some(sender) = state.waiting.remove(&token) {
        let _closed = sender.send(Ok(held));
    }
}

#[cfg(test)]
pub(super) mod tests;
