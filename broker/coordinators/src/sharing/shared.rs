//! One share partition at its leader: the log, the state machine, and who writes what it decides.
//!
//! Owns: reading for a member what is free, and telling members once their word is written. Never: decides
//! who gets a record. Invariant: one update is written at a time.

use std::sync::Arc;
use std::time::Duration;

use ottla_platform::error::KafkaError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, MonoTime, Offset};
use ottla_replication::home::Home;
use ottla_replication::lock::{Mutex, MutexGuard};
use ottla_replication::partition::{Partition, PartitionError, PartitionRead, ReadPlan};
use ottla_replication::wait::Watch;
use ottla_share::partition::{
    AcknowledgeError, AcknowledgementBatch, Acquired, Counts, Limits, SharePartition, Update, Want,
};
use ottla_share::state::SharePartitionKey;
use ottla_storage::{LogSlice, MinOneBatch, ReadError};
use tokio::sync::oneshot;

use super::keeper::Keeper;
use super::line::Line;
use super::reading::{Batches, cut};
use super::rules::GroupRules;

/// While the share coordinator has not stored an update for this long, no records are delivered: their
/// acknowledgements would be lost, and each retry would use up a delivery.
pub(super) const WRITE_OVERDUE: Duration = Duration::from_secs(1);

/// Completes when an update is stored, or has failed.
pub(super) type Written = oneshot::Receiver<Result<(), ErrorCode>>;

/// What the head of this file tells of.
#[derive(Debug)]
pub struct Shared {
    key: SharePartitionKey,
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    state_epoch: i32,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    queue: SharePartition,
    is_writing: bool,
    /// When the first write since the last successful one began.
    unwritten_since: Option<MonoTime>,
    is_burying: bool,
    /// How many were written.
    dead_letters: i64,
    /// Set once nothing is to be had here any more.
    ended: Option<ErrorCode>,
    /// Members that wait until an update is written.
    waiting: Vec<(u64, oneshot::Sender<Result<(), ErrorCode>>)>,
    line: Line,
}

impl State {
    fn is_write_overdue(&self, now: MonoTime) -> bool {
        self.unwritten_since.is_some_and(|since| now.since(since) >= WRITE_OVERDUE)
    }

    fn wait_for(&mut self, update: u64) -> Written {
        let (done, written) = oneshot::channel();
        self.waiting.push((update, done));
        written
    }
}

/// A record that waits for its dead letter.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingLetter {
    pub(super) offset: i64,
    pub(super) deliveries: i16,
}

/// What a member wants now.
#[derive(Clone, Debug)]
pub struct Wish {
    pub member: Arc<str>,
    pub want: Want,
    pub bytes_max: u32,
    pub now: MonoTime,
    /// Told when there may be more, if nothing is found.
    pub watch: Arc<Watch>,
}

/// A member's place among those that wait; whoever comes after it is told once it is gone.
#[derive(Debug)]
pub struct Turn {
    shared: Arc<Shared>,
    place: u64,
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.line.leave(self.place);
        self.shared.tell(&mut state);
    }
}

/// What it gets.
#[derive(Debug, Default)]
pub struct Fetched {
    pub acquired: Vec<Acquired>,
    /// Whole batches with these records.
    pub(super) slices: Vec<LogSlice>,
    pub(super) home: Option<Home>,
    /// Nothing was for members so far, and there is more to look at.
    pub goes_on: bool,
    /// While the member waits.
    pub turn: Option<Turn>,
    /// For how long, where it stands in its own way ([`SharePartition::patience`]).
    pub patience: Option<Duration>,
    /// What is free next is here, in the second tier.
    pub(super) older: Option<Offset>,
}

impl Fetched {
    #[must_use]
    pub fn records(&self) -> i64 {
        self.acquired.iter().map(|of| of.last - of.first + 1).sum()
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.slices.iter().map(LogSlice::len).sum()
    }
}

impl Shared {
    pub(super) fn new(
        key: SharePartitionKey,
        partition: Arc<Partition>,
        (epoch, state_epoch): (LeaderEpoch, i32),
        queue: SharePartition,
    ) -> Arc<Self> {
        let state = State {
            queue,
            is_writing: false,
            unwritten_since: None,
            is_burying: false,
            dead_letters: 0,
            ended: None,
            waiting: Vec::new(),
            line: Line::default(),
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

    /// The leader epoch in which it was loaded.
    pub(super) const fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Whether it still stands for that partition.
    pub(super) fn serves(&self, partition: &Arc<Partition>) -> bool {
        Arc::ptr_eq(&self.partition, partition) && self.usable(&self.state.lock()).is_ok()
    }

    fn usable(&self, state: &State) -> Result<(), ErrorCode> {
        if let Some(code) = state.ended {
            return Err(code);
        }
        let leads = self.partition.is_leader() && self.partition.leader_epoch() == self.epoch;
        if leads { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Gives a member what is free. Looks at one piece of the log at a time: others wait meanwhile, and an
    /// aborted transaction may be larger than all that is to be had.
    ///
    /// # Errors
    /// This broker does not lead the partition any more, or cannot read it.
    pub fn acquire(
        self: &Arc<Self>,
        wish: &Wish,
        rules: &GroupRules,
    ) -> Result<Fetched, ErrorCode> {
        let mut state = self.state.lock();
        self.usable(&state)?;
        let limits = &rules.limits;
        if state.queue.tick(wish.now, limits) {
            self.released(&mut state);
        }
        // Afterwards: records that members have let go of may be gone from the log.
        let start = self.partition.watermarks().log_start.get();
        state.queue.log_starts_at(start);
        let mut seen = Offset::NONE;
        if state.queue.must_acknowledge_first(&wish.member, limits) {
            // It does not join the line: the free records are for the members that wait there.
            let patience = state.queue.patience(wish.now, &wish.member, limits);
            return Ok(Fetched { patience, ..Fetched::default() });
        }
        if state.is_write_overdue(wish.now) {
            // The end of the write wakes the line.
            seen = self.partition.watermarks().bound(rules.isolation);
        } else if let Some(from) = state.queue.next_free(limits) {
            let plan = ReadPlan {
                from: Offset(from),
                bytes_max: wish.bytes_max,
                isolation: rules.isolation,
                min_one: MinOneBatch::Yes,
            };
            match self.partition.read_for_client(plan) {
                // The log has just let go of more, or the group was told to begin behind its end.
                Err(error) if error.code() == ErrorCode::OffsetOutOfRange => {}
                Err(PartitionError::Read(ReadError::Remote { from, .. })) => {
                    return Ok(Fetched { older: Some(from), ..Fetched::default() });
                }
                Err(error) => return Err(error.code()),
                Ok(read) => {
                    seen = read.marks.bound(rules.isolation);
                    let fetched = self.give(&mut state, wish, limits, (from, read))?;
                    if !fetched.acquired.is_empty() || fetched.goes_on {
                        return Ok(fetched);
                    }
                }
            }
        }
        let place = state.line.join(&wish.watch, rules, seen);
        self.tell(&mut state);
        let turn = Some(Turn { shared: Arc::clone(self), place });
        let patience = state.queue.patience(wish.now, &wish.member, limits);
        Ok(Fetched { turn, patience, ..Fetched::default() })
    }

    /// Gives a member what was read of the second tier, if it is still free.
    ///
    /// # Errors
    /// As [`Self::acquire`].
    pub(super) fn acquire_older(
        &self,
        wish: &Wish,
        rules: &GroupRules,
        (from, read): (Offset, PartitionRead),
    ) -> Result<Fetched, ErrorCode> {
        let mut state = self.state.lock();
        self.usable(&state)?;
        if state.queue.next_free(&rules.limits) != Some(from.get()) {
            return Ok(Fetched { goes_on: true, ..Fetched::default() });
        }
        self.give(&mut state, wish, &rules.limits, (from.get(), read))
    }

    fn give(
        &self,
        state: &mut MutexGuard<'_, State>,
        wish: &Wish,
        limits: &Limits,
        (from, read): (i64, PartitionRead),
    ) -> Result<Fetched, ErrorCode> {
        let mut batches = Batches::of(&read);
        let Wish { member, want, now, .. } = wish;
        let acquired = state.queue.acquire(*now, member, *want, (from, &mut batches), limits);
        let placed = batches.end().map_err(|error| {
            tracing::error!(partition = %self.partition.name(), %error, "a batch cannot be read");
            ErrorCode::KafkaStorageError
        })?;
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else {
            // What was read may be for nobody: markers, and what was aborted.
            let goes_on = state.queue.next_free(limits).is_some_and(|next| next > from);
            return Ok(Fetched { goes_on, ..Fetched::default() });
        };
        let slices = cut(read.read.slices, &placed, (first.first, last.last));
        Ok(Fetched { acquired, slices, home: read.home, ..Fetched::default() })
    }

    /// Takes a member's word. What is answered completes once it is written; `None` where nothing has to be.
    ///
    /// # Errors
    /// Nothing of it counts.
    pub fn acknowledge(
        &self,
        now: MonoTime,
        member: &str,
        said: &[AcknowledgementBatch],
        limits: &Limits,
    ) -> Result<Option<oneshot::Receiver<Result<(), ErrorCode>>>, ErrorCode> {
        let mut state = self.state.lock();
        self.usable(&state)?;
        if state.queue.tick(now, limits) {
            self.released(&mut state);
        }
        let update = state.queue.acknowledge(now, member, said, limits).map_err(|error| {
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
        self.usable(&state).is_ok()
            && !state.is_write_overdue(now)
            && state.queue.deliver(now, member, acquired, limits)
    }

    /// Frees acquired records that are not sent.
    pub(super) fn withdraw(&self, member: &str, acquired: &[Acquired]) {
        let mut state = self.state.lock();
        state.queue.withdraw(member, acquired);
        self.released(&mut state);
    }

    /// Asks for a write, which ends this share partition if its group was moved or deleted since it was
    /// loaded. `None` if there is nothing to wait for, since it delivers no records anyway.
    pub(super) fn revalidate(&self, now: MonoTime) -> Option<Written> {
        let mut state = self.state.lock();
        if self.usable(&state).is_err() || state.is_write_overdue(now) {
            return None;
        }
        let update = state.queue.force_update();
        Some(state.wait_for(update))
    }

    pub(super) fn part_with(&self, member: &str, limits: &Limits) {
        let mut state = self.state.lock();
        if state.queue.part_with(member, limits) {
            self.released(&mut state);
        }
    }

    pub(super) fn tick(&self, now: MonoTime, limits: &Limits) {
        let mut state = self.state.lock();
        if state.queue.tick(now, limits) {
            self.released(&mut state);
        }
    }

    /// When the next lock ends.
    #[must_use]
    pub fn deadline(&self) -> Option<MonoTime> {
        self.state.lock().queue.deadline()
    }

    fn released(&self, state: &mut State) {
        state.line.released();
        self.tell(state);
    }

    /// Tells whoever waits of what there is.
    fn tell(&self, state: &mut State) {
        if self.usable(state).is_err() {
            state.line.tell_all();
        } else {
            state.line.tell_first(&state.queue, &self.partition);
        }
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        self.state.lock().queue.counts()
    }

    /// Ends it if nobody has anything of it, and all is written. Whoever comes next loads it again.
    pub(super) fn retire(&self) -> bool {
        let mut state = self.state.lock();
        let counts = state.queue.counts();
        let is_idle = state.queue.is_written() && counts.locked == 0 && counts.dying == 0;
        if is_idle {
            state.ended.get_or_insert(ErrorCode::NotLeaderOrFollower);
            self.tell(&mut state);
        }
        is_idle
    }

    /// Whether the caller is to [write](Self::write_next): there is something, and nobody does.
    pub(super) fn begin_writing(&self) -> bool {
        let mut state = self.state.lock();
        let begins = !state.is_writing && state.ended.is_none() && !state.queue.is_written();
        state.is_writing |= begins;
        begins
    }

    /// Whether the caller is to write dead letters: there are some to write, and nobody does.
    pub(super) fn begin_burying(&self) -> bool {
        let mut state = self.state.lock();
        let begins = !state.is_burying && state.ended.is_none() && !state.queue.dying().is_empty();
        state.is_burying |= begins;
        begins
    }

    /// The next records for the dead letter topic; with `None` whoever asks has done its part.
    pub(super) fn next_dying(&self, most: usize) -> Option<Vec<PendingLetter>> {
        let mut state = self.state.lock();
        let dying = if self.usable(&state).is_ok() { state.queue.dying() } else { Vec::new() };
        let letters = dying.into_iter().flat_map(|Acquired { first, last, deliveries }| {
            (first..=last).map(move |offset| PendingLetter { offset, deliveries })
        });
        let letters: Vec<PendingLetter> = letters.take(most).collect();
        state.is_burying = !letters.is_empty();
        state.is_burying.then_some(letters)
    }

    /// These records have their letters, or are let go of without.
    pub(super) fn buried(&self, letters: &[PendingLetter], with_letters: bool) {
        let mut state = self.state.lock();
        for letter in letters {
            state.queue.buried(letter.offset, letter.offset);
            state.dead_letters += i64::from(with_letters);
        }
    }

    pub(super) fn dead_letters(&self) -> i64 {
        self.state.lock().dead_letters
    }

    /// Writes what has changed, and says whether that is kept; `None` if there was nothing to write.
    pub(super) async fn write_next(&self, keeper: &Keeper) -> Option<bool> {
        let update = self.next_update(keeper.clock.now().mono)?;
        let epochs = (self.epoch, self.state_epoch);
        let written = keeper.write(&self.key, epochs, &update).await;
        if let Err(code) = written {
            tracing::warn!(partition = %self.partition.name(), group = %self.key.group, %code,
                "what members did with records could not be kept; they get them again");
        }
        self.wrote(&update, written);
        Some(written.is_ok())
    }

    pub(super) fn next_update(&self, now: MonoTime) -> Option<Update> {
        let mut state = self.state.lock();
        let update = if state.ended.is_none() { state.queue.update() } else { None };
        state.is_writing = update.is_some();
        if state.is_writing {
            state.unwritten_since.get_or_insert(now);
        }
        update
    }

    pub(super) fn wrote(&self, update: &Update, written: Result<(), ErrorCode>) {
        let mut state = self.state.lock();
        state.queue.wrote(written.is_ok());
        if written.is_ok() {
            state.unwritten_since = None;
        }
        if let Err(code) = written
            && is_final(code)
        {
            // Whoever asks next begins with what is kept.
            state.ended = Some(told(code));
        }
        let ended = state.ended;
        let waiting = std::mem::take(&mut state.waiting);
        for (number, done) in waiting {
            if number <= update.number || ended.is_some() {
                // Nobody may wait any more.
                let _gone = done.send(written.map_err(told));
            } else {
                state.waiting.push((number, done));
            }
        }
        self.released(&mut state);
    }
}

/// Whether this leader has no say any more. Otherwise the locks last, and it tries again.
const fn is_final(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch | ErrorCode::GroupIdNotFound
    )
}

/// What members are told where nothing can be kept.
const fn told(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::FencedLeaderEpoch => ErrorCode::NotLeaderOrFollower,
        ErrorCode::FencedStateEpoch | ErrorCode::GroupIdNotFound => ErrorCode::InvalidRecordState,
        code => code,
    }
}

/// What a member is told that fetches. Java's consumer ends its `poll` with an exception at every code that
/// it does not know there, and looks again at these.
#[must_use]
pub const fn told_in_fetch(code: ErrorCode) -> ErrorCode {
    match code {
        // Where the state is kept, somebody is about to take over.
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator => ErrorCode::OffsetNotAvailable,
        // The group has begun anew: the next fetch begins there.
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
