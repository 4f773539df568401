//! Tracks the outcomes of the batches that a shard has proposed to its Raft group.
//!
//! Keeps the batches in order, the committed prefix and the first failure. It has no task of its own.
//!
//! Invariant: no batch after a failed one counts as committed, whatever its outcome, because from the failure
//! on the shard was ahead of its log.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use ottla_coordinator::shard::CoordinatorError;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::MonoTime;
use ottla_replication::partition::{Outcome, Submission};
use ottla_replication::wait::{Countdown, Waiting};
use parking_lot::Mutex;

use super::timers::Deadlines;

/// The batches of one shard.
#[derive(Debug)]
pub(super) struct CommitTracker {
    index: i32,
    deadlines: Arc<Deadlines>,
    state: Mutex<State>,
}

/// Batches are numbered from 1.
#[derive(Debug, Default)]
struct State {
    proposed: u64,
    /// All batches up to this number are committed.
    committed: u64,
    /// In the order of their numbers, without a gap.
    in_flight: VecDeque<Batch>,
    /// The first failed batch, and the error for its client.
    failed: Option<(u64, CoordinatorError)>,
}

#[derive(Debug)]
struct Batch {
    number: u64,
    submission: Arc<Submission>,
    completion: Completion,
}

/// Completes when a batch is committed, or never will be; for any number of waiters.
type Completion = Shared<BoxFuture<'static, ()>>;

impl CommitTracker {
    pub(super) fn new(index: i32, deadlines: Arc<Deadlines>) -> Arc<Self> {
        Arc::new(Self { index, deadlines, state: Mutex::default() })
    }

    /// Adds a batch and returns its number. `countdown` signals the batch's completion.
    pub(super) fn add(&self, submission: Arc<Submission>, countdown: Arc<Countdown>) -> u64 {
        let mut state = self.state.lock();
        state.proposed += 1;
        let (number, completion) = (state.proposed, Waiting(countdown).boxed().shared());
        state.in_flight.push_back(Batch { number, submission, completion });
        number
    }

    /// Whether every batch up to `number` is committed.
    pub(super) fn is_committed(&self, number: u64) -> bool {
        self.refreshed_state().committed >= number
    }

    /// Whether a batch failed to commit, which makes the shard invalid.
    pub(super) fn has_failed(&self) -> bool {
        self.refreshed_state().failed.is_some()
    }

    /// Whether no batch is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.refreshed_state().in_flight.is_empty()
    }

    /// Waits until no batch is in flight, so that the log has every batch that it will get.
    pub(super) async fn wait_until_idle(&self) {
        loop {
            let next =
                self.refreshed_state().in_flight.front().map(|batch| batch.completion.clone());
            match next {
                Some(completion) => completion.await,
                None => return,
            }
        }
    }

    /// Waits until every batch up to `number` is committed.
    ///
    /// # Errors
    /// One of them never will be.
    pub(super) async fn committed(&self, number: u64) -> Result<(), CoordinatorError> {
        loop {
            let next = {
                let state = self.refreshed_state();
                if state.committed >= number {
                    return Ok(());
                }
                match state.failed {
                    Some((failed, error)) if failed == number => return Err(error),
                    Some(_) => return Err(CoordinatorError::NotCoordinator),
                    None => state.next_completion(number),
                }
            };
            match next {
                Some(completion) => completion.await,
                None => return Err(CoordinatorError::NotCoordinator),
            }
        }
    }

    /// Locks the state and applies the outcomes of completed batches.
    fn refreshed_state(&self) -> parking_lot::MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let had_failed = state.failed.is_some();
        state.collect_outcomes();
        if state.failed.is_some() && !had_failed {
            // Tick the shard now, so that deferred requests fail even if no new request arrives.
            self.deadlines.arm(self.index, MonoTime::default());
        }
        state
    }
}

impl State {
    fn collect_outcomes(&mut self) {
        while let Some(front) = self.in_flight.front() {
            let failed = match front.submission.outcome() {
                Outcome::Pending | Outcome::Appended(_) => return,
                Outcome::Committed(_) => None,
                Outcome::Rejected(error) => {
                    tracing::warn!(%error,
                        "a coordinator record was rejected; the partition's state will be \
                         reloaded from the log");
                    Some(to_coordinator_error(error.code()))
                }
                Outcome::NotLeader | Outcome::Unknown(_) => Some(CoordinatorError::NotCoordinator),
            };
            match failed {
                Some(error) => self.failed = self.failed.or(Some((front.number, error))),
                None if self.failed.is_none() => self.committed = front.number,
                None => {}
            }
            self.in_flight.pop_front();
        }
    }

    /// The completion to await next: that of batch `number` or, if it is done, that of the oldest batch in
    /// flight.
    fn next_completion(&self, number: u64) -> Option<Completion> {
        let first = self.in_flight.front()?;
        let position = usize::try_from(number.saturating_sub(first.number)).ok()?;
        let batch = self.in_flight.get(position).filter(|batch| batch.completion.peek().is_none());
        Some(batch.unwrap_or(first).completion.clone())
    }
}

/// Maps an append error to one that clients can handle, like Kafka's `CoordinatorOperationExceptionHelper`.
pub(super) fn to_coordinator_error(code: ErrorCode) -> CoordinatorError {
    match code {
        ErrorCode::MessageTooLarge
        | ErrorCode::RecordListTooLarge
        | ErrorCode::InvalidFetchSize => CoordinatorError::RecordTooLarge,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::RequestTimedOut => CoordinatorError::NotAvailable,
        _ => CoordinatorError::NotCoordinator,
    }
}
