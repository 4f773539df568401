//! A loaded share partition at its leader: connects the log, the state machine and the state persister.
//!
//! Reads available records for members, and notifies members when their acknowledgements are persisted. The
//! state machine decides which member gets a record.
//!
//! Invariant: at most one update is being written at a time.

use std::sync::Arc;
use std::time::Duration;

use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{LeaderEpoch, MonoTime, Now, Offset};
use ottla_replication::dir_handle::LogDirHandle;
use ottla_replication::lock::{Mutex, MutexGuard};
use ottla_replication::partition::{Partition, PartitionError, PartitionRead, ReadPlan};
use ottla_replication::wait::Watch;
use ottla_share::partition::{
    AcknowledgeError, AcknowledgementBatch, AcquireOptions, Acquired, Arrivals, Departure, Limits,
    RecordCounts, SharePartition, Update,
};
use ottla_share::state::SharePartitionKey;
use ottla_storage::{LogSlice, MinOneBatch, ReadError};
use tokio::sync::oneshot;

use super::batch_scan::{BatchScanner, trim_slices};
use super::group_config::ShareGroupConfig;
use super::persister::StatePersister;
use super::wait_queue::WaitQueue;

/// While the share coordinator has not stored an update for this long, no records are delivered: their
/// acknowledgements would be lost, and each retry would use up a delivery.
pub(super) const WRITE_OVERDUE: Duration = Duration::from_secs(1);

/// A handle and its cache entry, apart from its in-flight ranges.
const HANDLE_BYTES: usize = 1 << 10;

/// Completes when an update is stored, or has failed.
pub(super) type WriteCompletion = oneshot::Receiver<Result<(), ErrorCode>>;

/// A share partition that is loaded on this broker, shared by all requests that read it.
#[derive(Debug)]
pub struct ShareHandle {
    key: SharePartitionKey,
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    state_epoch: i32,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    records: SharePartition,
    memory: Reservation,
    is_writing: bool,
    /// When the first write since the last successful one began.
    unwritten_since: Option<MonoTime>,
    is_dead_lettering: bool,
    errors: WriteErrors,
    /// The number of dead letters written.
    dead_letters: i64,
    /// The error for all further requests, once the share partition is closed.
    closed: Option<ErrorCode>,
    /// Members that wait until an update is written.
    write_waiters: Vec<(u64, oneshot::Sender<Result<(), ErrorCode>>)>,
    waiters: WaitQueue,
}

/// Why the last attempts of the writes that are being retried have failed.
#[derive(Clone, Debug, Default)]
pub struct WriteErrors {
    pub state: Option<ErrorCode>,
    pub dead_letters: Option<String>,
}

impl State {
    fn is_write_overdue(&self, now: MonoTime) -> bool {
        self.unwritten_since.is_some_and(|since| now.since(since) >= WRITE_OVERDUE)
    }

    fn wait_for(&mut self, update: u64) -> WriteCompletion {
        let (done, written) = oneshot::channel();
        self.write_waiters.push((update, done));
        written
    }
}

/// A record that waits for its dead letter.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingDeadLetter {
    pub(super) offset: i64,
    pub(super) deliveries: i16,
}

/// A member's request for records.
#[derive(Clone, Debug)]
pub struct AcquireRequest {
    pub member: Arc<str>,
    pub options: AcquireOptions,
    pub bytes_max: u32,
    pub now: Now,
    /// If no records are found, fires when some may be available.
    pub watch: Arc<Watch>,
}

/// A member's position in the wait queue. Dropping it passes the wake-up to the next member.
#[derive(Debug)]
pub struct WaitGuard {
    handle: Arc<ShareHandle>,
    position: u64,
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        let mut state = self.handle.state.lock();
        state.waiters.leave(self.position);
        self.handle.wake_waiters(&mut state);
    }
}

/// The result of an attempt to acquire records.
#[derive(Debug, Default)]
pub struct AcquireResult {
    pub acquired: Vec<Acquired>,
    /// Whole batches with these records.
    pub(super) slices: Vec<LogSlice>,
    pub(super) home: Option<LogDirHandle>,
    /// No deliverable records were found yet, and there is more of the log to scan.
    pub has_more: bool,
    /// Held while the member waits.
    pub wait_guard: Option<WaitGuard>,
    /// The longest wait, if the member is blocked by its own locks ([`SharePartition::max_wait`]).
    pub max_wait: Option<Duration>,
    /// The next available offset, if it is in tiered storage.
    pub(super) remote_offset: Option<Offset>,
}

impl AcquireResult {
    #[must_use]
    pub fn records(&self) -> i64 {
        self.acquired.iter().map(|range| range.last - range.first + 1).sum()
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.slices.iter().map(LogSlice::len).sum()
    }
}

impl ShareHandle {
    pub(super) fn new(
        key: SharePartitionKey,
        partition: Arc<Partition>,
        (epoch, state_epoch): (LeaderEpoch, i32),
        records: SharePartition,
        memory: &Pool,
    ) -> Arc<Self> {
        let state = State {
            memory: memory.charge(HANDLE_BYTES + records.heap_bytes()),
            records,
            is_writing: false,
            unwritten_since: None,
            is_dead_lettering: false,
            errors: WriteErrors::default(),
            dead_letters: 0,
            closed: None,
            write_waiters: Vec::new(),
            waiters: WaitQueue::default(),
        };
        Arc::new(Self { key, partition, epoch, state_epoch, state: Mutex::new(state) })
    }

    #[must_use]
    pub const fn key(&self) -> &SharePartitionKey {
        &self.key
    }

    #[must_use]
    pub const fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The leader epoch in which the share partition was loaded.
    pub(super) const fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Whether this handle is still valid for the partition.
    pub(super) fn serves(&self, partition: &Arc<Partition>) -> bool {
        Arc::ptr_eq(&self.partition, partition) && self.check_usable(&self.state.lock()).is_ok()
    }

    fn check_usable(&self, state: &State) -> Result<(), ErrorCode> {
        if let Some(code) = state.closed {
            return Err(code);
        }
        let leads = self.partition.is_leader() && self.partition.leader_epoch() == self.epoch;
        if leads { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Acquires available records for a member. Does one bounded read per call, because other members wait
    /// meanwhile and an aborted transaction may be very large.
    ///
    /// # Errors
    /// This broker no longer leads the partition, or cannot read it.
    pub fn acquire(
        self: &Arc<Self>,
        request: &AcquireRequest,
        config: &ShareGroupConfig,
    ) -> Result<AcquireResult, ErrorCode> {
        let mut state = self.state.lock();
        self.check_usable(&state)?;
        let limits = &config.limits;
        if state.records.tick(request.now.mono, limits) {
            self.on_release(&mut state);
        }
        // After expiring locks, because released records may have been deleted from the log.
        let marks = self.partition.watermarks();
        state.records.advance_log_start(marks.log_start.get());
        // New records start their delay even while an earlier one blocks the scan.
        state.records.delay_cutoff(request.now, marks.high_watermark.get(), limits);
        let mut seen = Offset::NONE;
        if state.records.must_acknowledge_first(&request.member, limits) {
            // Do not join the wait queue: the available records are for the members in it.
            let max_wait = state.records.max_wait(request.now.mono, &request.member, limits);
            return Ok(AcquireResult { max_wait, ..AcquireResult::default() });
        }
        if state.is_write_overdue(request.now.mono) {
            // The wait queue is woken when the write completes.
            seen = self.partition.watermarks().bound(config.isolation);
        } else if let Some(from) = state.records.next_available(limits) {
            let plan = ReadPlan {
                from: Offset(from),
                bytes_max: request.bytes_max,
                isolation: config.isolation,
                min_one: MinOneBatch::Yes,
            };
            let enough = Offset(from.saturating_add(request.options.records_max));
            match self.partition.read_for_client(plan, Some(enough)) {
                // The log start has just advanced, or the group's offset was set beyond the log end.
                Err(error) if error.code() == ErrorCode::OffsetOutOfRange => {}
                Err(PartitionError::Read(ReadError::Remote { from, .. })) => {
                    return Ok(AcquireResult {
                        remote_offset: Some(from),
                        ..AcquireResult::default()
                    });
                }
                Err(error) => return Err(error.code()),
                Ok(read) => {
                    seen = read.watermarks.bound(config.isolation);
                    let fetched = self.acquire_from(&mut state, request, limits, (from, read))?;
                    if !fetched.acquired.is_empty() || fetched.has_more {
                        return Ok(fetched);
                    }
                }
            }
        }
        let position = state.waiters.join(&request.watch, config, seen);
        self.wake_waiters(&mut state);
        let wait_guard = Some(WaitGuard { handle: Arc::clone(self), position });
        let max_wait = state.records.max_wait(request.now.mono, &request.member, limits);
        Ok(AcquireResult { wait_guard, max_wait, ..AcquireResult::default() })
    }

    /// Acquires records that were read from tiered storage, if they are still available.
    ///
    /// # Errors
    /// As [`Self::acquire`].
    pub(super) fn acquire_remote(
        &self,
        request: &AcquireRequest,
        config: &ShareGroupConfig,
        (from, read): (Offset, PartitionRead),
    ) -> Result<AcquireResult, ErrorCode> {
        let mut state = self.state.lock();
        self.check_usable(&state)?;
        if state.records.next_available(&config.limits) != Some(from.get()) {
            return Ok(AcquireResult { has_more: true, ..AcquireResult::default() });
        }
        self.acquire_from(&mut state, request, &config.limits, (from.get(), read))
    }

    fn acquire_from(
        &self,
        state: &mut MutexGuard<'_, State>,
        request: &AcquireRequest,
        limits: &Limits,
        (from, read): (i64, PartitionRead),
    ) -> Result<AcquireResult, ErrorCode> {
        let cutoff =
            state.records.delay_cutoff(request.now, read.watermarks.high_watermark.get(), limits);
        let mut batches = BatchScanner::new(&read, cutoff);
        let AcquireRequest { member, options, now, .. } = request;
        let acquired =
            state.records.acquire(now.mono, member, *options, (from, &mut batches), limits);
        if let Some(batch) = batches.delayed {
            state.records.wait_for_batch(*now, batch, limits);
        }
        let scanned = batches.finish().map_err(|error| {
            tracing::error!(partition = %self.partition.name(), %error, "a batch cannot be read");
            ErrorCode::KafkaStorageError
        })?;
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else {
            // The read may have contained only markers and aborted records.
            let has_more = state.records.next_available(limits).is_some_and(|next| next > from);
            return Ok(AcquireResult { has_more, ..AcquireResult::default() });
        };
        let slices = trim_slices(read.read.slices, &scanned, (first.first, last.last));
        Ok(AcquireResult { acquired, slices, home: read.dir_handle, ..AcquireResult::default() })
    }

    /// Applies a member's acknowledgements. The returned receiver completes when they are persisted; `None`
    /// if no write is needed.
    ///
    /// # Errors
    /// On error, none of the acknowledgements is applied.
    pub fn acknowledge(
        &self,
        now: MonoTime,
        member: &str,
        batches: &[AcknowledgementBatch],
        limits: &Limits,
    ) -> Result<Option<oneshot::Receiver<Result<(), ErrorCode>>>, ErrorCode> {
        let mut state = self.state.lock();
        self.check_usable(&state)?;
        if state.records.tick(now, limits) {
            self.on_release(&mut state);
        }
        let update = state.records.acknowledge(now, member, batches, limits).map_err(|error| {
            tracing::debug!(partition = %self.partition.name(), %member, %error, "not acknowledged");
            match error {
                AcknowledgeError::Invalid => ErrorCode::InvalidRequest,
                AcknowledgeError::NotLocked(_) => ErrorCode::InvalidRecordState,
            }
        })?;
        Ok(update.map(|number| state.wait_for(number)))
    }

    /// Counts the delivery of acquired records; false if they may not be sent.
    pub(super) fn deliver(
        &self,
        now: MonoTime,
        member: &str,
        acquired: &[Acquired],
        limits: &Limits,
    ) -> bool {
        let mut state = self.state.lock();
        self.check_usable(&state).is_ok()
            && !state.is_write_overdue(now)
            && state.records.deliver(now, member, acquired, limits)
    }

    /// Frees acquired records that are not sent.
    pub(super) fn withdraw(&self, member: &str, acquired: &[Acquired]) {
        let mut state = self.state.lock();
        state.records.withdraw(member, acquired);
        self.on_release(&mut state);
    }

    /// Forces a write, which closes this share partition if its group was reset or deleted since the load.
    /// `None` if there is nothing to wait for, because it delivers no records anyway.
    pub(super) fn revalidate(&self, now: MonoTime) -> Option<WriteCompletion> {
        let mut state = self.state.lock();
        if self.check_usable(&state).is_err() || state.is_write_overdue(now) {
            return None;
        }
        let update = state.records.force_update();
        Some(state.wait_for(update))
    }

    pub(super) fn release_member(
        &self,
        now: MonoTime,
        member: &str,
        departure: Departure,
        limits: &Limits,
    ) {
        let mut state = self.state.lock();
        if state.records.release_member(now, member, departure, limits) {
            self.on_release(&mut state);
        }
    }

    pub(super) fn tick(&self, now: MonoTime, limits: &Limits) {
        let mut state = self.state.lock();
        if state.records.tick(now, limits) {
            self.on_release(&mut state);
        }
    }

    /// When the next waiting record is due.
    pub(super) fn next_due(&self) -> Option<MonoTime> {
        self.state.lock().records.next_due()
    }

    pub(super) fn in_backoff(&self) -> i64 {
        self.state.lock().records.in_backoff()
    }

    pub(super) fn holds_back_new_records(&self, limits: &Limits) -> bool {
        self.state.lock().records.holds_back_new_records(limits)
    }

    /// The time at which the next lock expires or the next wait ends.
    #[must_use]
    pub fn deadline(&self) -> Option<MonoTime> {
        self.state.lock().records.deadline()
    }

    fn on_release(&self, state: &mut State) {
        state.waiters.on_release();
        self.wake_waiters(state);
    }

    /// Wakes the first waiter when records are available, or all waiters if the share partition is unusable.
    fn wake_waiters(&self, state: &mut State) {
        if self.check_usable(state).is_err() {
            state.waiters.wake_all();
        } else {
            state.waiters.wake_first(&state.records, &self.partition);
        }
    }

    #[must_use]
    pub fn counts(&self) -> RecordCounts {
        self.state.lock().records.counts()
    }

    pub(super) fn arrivals(&self) -> Option<Arrivals> {
        self.state.lock().records.arrivals()
    }

    /// Closes the share partition if no record is locked or archiving and all state is persisted. The next
    /// request reloads it.
    pub(super) fn close_if_idle(&self) -> bool {
        let mut state = self.state.lock();
        let counts = state.records.counts();
        let is_idle = state.records.is_written() && counts.locked == 0 && counts.archiving == 0;
        if is_idle {
            state.closed.get_or_insert(ErrorCode::NotLeaderOrFollower);
            self.wake_waiters(&mut state);
        }
        is_idle
    }

    /// Whether the caller must become the [writer](Self::write_next): there are changes and no writer is
    /// running.
    pub(super) fn begin_writing(&self) -> bool {
        let mut state = self.state.lock();
        let bytes = HANDLE_BYTES + state.records.heap_bytes();
        state.memory.resize(bytes);
        let begins = !state.is_writing && state.closed.is_none() && !state.records.is_written();
        state.is_writing |= begins;
        begins
    }

    /// Whether the caller must write dead letters: some are pending and no task is writing them.
    pub(super) fn begin_dead_lettering(&self) -> bool {
        let mut state = self.state.lock();
        let begins = !state.is_dead_lettering
            && state.closed.is_none()
            && !state.records.archiving().is_empty();
        state.is_dead_lettering |= begins;
        begins
    }

    /// The next records for the dead letter topic. On `None` the calling task must stop.
    pub(super) fn next_dead_letters(&self, limit: usize) -> Option<Vec<PendingDeadLetter>> {
        let mut state = self.state.lock();
        let archiving =
            if self.check_usable(&state).is_ok() { state.records.archiving() } else { Vec::new() };
        let letters = archiving.into_iter().flat_map(|Acquired { first, last, deliveries }| {
            (first..=last).map(move |offset| PendingDeadLetter { offset, deliveries })
        });
        let letters: Vec<PendingDeadLetter> = letters.take(limit).collect();
        state.is_dead_lettering = !letters.is_empty();
        state.is_dead_lettering.then_some(letters)
    }

    /// Archives records whose dead letters were written or dropped.
    pub(super) fn complete_dead_letters(&self, letters: &[PendingDeadLetter], with_letters: bool) {
        let mut state = self.state.lock();
        state.errors.dead_letters = None;
        for letter in letters {
            state.records.finish_archiving(letter.offset, letter.offset);
            state.dead_letters += i64::from(with_letters);
        }
    }

    pub(super) fn fail_dead_letters(&self, reason: String) {
        self.state.lock().errors.dead_letters = Some(reason);
    }

    pub(super) fn write_errors(&self) -> WriteErrors {
        let state = self.state.lock();
        if self.check_usable(&state).is_err() {
            return WriteErrors::default();
        }
        WriteErrors {
            state: state.errors.state.filter(|_| state.is_writing),
            dead_letters: state.errors.dead_letters.clone().filter(|_| state.is_dead_lettering),
        }
    }

    pub(super) fn dead_letters(&self) -> i64 {
        self.state.lock().dead_letters
    }

    /// Writes the pending changes and returns whether that succeeded; `None` if there were none.
    pub(super) async fn write_next(&self, persister: &StatePersister) -> Option<bool> {
        let update = self.next_update(persister.clock.now())?;
        let epochs = (self.epoch, self.state_epoch);
        let written = persister.write(&self.key, epochs, &update).await;
        if let Err(code) = written {
            tracing::warn!(partition = %self.partition.name(), group = %self.key.group, %code,
                "cannot persist share partition state; acknowledged records will be redelivered");
        }
        self.complete_write(&update, written);
        Some(written.is_ok())
    }

    pub(super) fn next_update(&self, now: Now) -> Option<Update> {
        let mut state = self.state.lock();
        let update = if state.closed.is_none() { state.records.take_update(now) } else { None };
        state.is_writing = update.is_some();
        if state.is_writing {
            state.unwritten_since.get_or_insert(now.mono);
        }
        update
    }

    pub(super) fn complete_write(&self, update: &Update, written: Result<(), ErrorCode>) {
        let mut state = self.state.lock();
        state.records.complete_write(written.is_ok());
        state.errors.state = written.err();
        if written.is_ok() {
            state.unwritten_since = None;
        }
        if let Err(code) = written
            && is_fenced(code)
        {
            // The next request reloads the persisted state.
            state.closed = Some(acknowledge_error(code));
        }
        let closed = state.closed;
        let waiting = std::mem::take(&mut state.write_waiters);
        for (number, done) in waiting {
            if number <= update.number || closed.is_some() {
                // The receiver may have been dropped.
                let _closed = done.send(written.map_err(acknowledge_error));
            } else {
                state.write_waiters.push((number, done));
            }
        }
        self.on_release(&mut state);
    }
}

/// Whether the error fences this leader. After other errors the locks remain and the write is retried.
const fn is_fenced(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch | ErrorCode::GroupIdNotFound
    )
}

/// Maps a state write error to the error for the acknowledging members.
const fn acknowledge_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::FencedLeaderEpoch => ErrorCode::NotLeaderOrFollower,
        ErrorCode::FencedStateEpoch | ErrorCode::GroupIdNotFound => ErrorCode::InvalidRecordState,
        code => code,
    }
}

/// Maps an error for a ShareFetch response. The Java consumer's `poll` throws on any code that it does not
/// expect there, and handles these.
#[must_use]
pub const fn to_fetch_error(code: ErrorCode) -> ErrorCode {
    match code {
        // The share coordinator is failing over.
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator => ErrorCode::OffsetNotAvailable,
        // The group's state was reset; the next fetch starts from the new state.
        ErrorCode::InvalidRecordState | ErrorCode::GroupIdNotFound => {
            ErrorCode::NotLeaderOrFollower
        }
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::ReplicaNotAvailable
        | ErrorCode::KafkaStorageError
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::InconsistentTopicId
        | ErrorCode::TopicAuthorizationFailed
        | ErrorCode::CorruptMessage => code,
        _ => ErrorCode::UnknownServerError,
    }
}
