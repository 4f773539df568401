//! Queues a group's proposals and passes them to Raft in ordered batches, retrying if only the lease had
//! expired.
//!
//! The task that drains the queue runs only while there are proposals. Raft does the appending.
//!
//! Invariant: proposals reach the log in submission order. Raft accepts or rejects each message as a whole,
//! and the next message is sent only after the previous one was accepted. Proposals queued behind a rejected
//! one are rejected too.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::WriteOption;
use parking_lot::Mutex;

use super::group_log::GroupLog;
use super::lease::{Lease, LeaseError};
use super::{Batch, InFlightProposal, Proposal, Raft, ReplicaId};
use crate::executor::task_group::TaskGroup;
use crate::executor::wait::{Countdown, Waiting};
use crate::model::METADATA_TOPIC_ID;
use crate::partition::{AckLevel, QueuedMemory, Submission};

/// The maximum bytes of batches in one message, unless the first batch is larger.
const MESSAGE_BYTES: usize = 4 << 20;
const MESSAGE_COUNT: usize = 512;
/// Each takes up to one lease, so these outlast the wait for a grant.
const RENEWALS_MAX: usize = 8;

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Arc<Proposal>>,
    /// Of the message that Raft has yet to accept.
    sent: Vec<Arc<Submission>>,
    running: bool,
    closed: bool,
}

/// The proposal queue of a group.
pub(super) struct Proposer {
    raft: Raft,
    log: Arc<GroupLog>,
    queue: Mutex<Queue>,
    pub(super) lease: Lease,
    /// The Raft instance's task group, so that messages to and from it need no thread switch.
    tasks: Arc<TaskGroup>,
}

impl Proposer {
    pub(super) fn new(
        raft: Raft,
        log: Arc<GroupLog>,
        lease: Lease,
        tasks: Arc<TaskGroup>,
    ) -> Arc<Self> {
        Arc::new(Self { raft, log, queue: Mutex::default(), lease, tasks })
    }

    pub(super) fn propose(self: &Arc<Self>, proposal: Arc<Proposal>) {
        if self.log.leadership().leader != Some(self.log.me) {
            proposal.submission.mark_not_leader();
            return;
        }
        let mut queue = self.queue.lock();
        if queue.closed {
            drop(queue);
            proposal.submission.mark_not_leader();
            return;
        }
        queue.waiting.push_back(proposal);
        if !std::mem::replace(&mut queue.running, true) {
            drop(queue);
            drop(self.tasks.spawn(Arc::clone(self).run()));
        }
    }

    /// Rejects all queued and future proposals.
    pub(super) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        let waiting = std::mem::take(&mut queue.waiting);
        drop(queue);
        waiting.iter().for_each(|proposal| proposal.submission.mark_not_leader());
    }

    pub(super) fn release_memory(&self) {
        let queue = self.queue.lock();
        let waiting = queue.waiting.iter().map(|proposal| &proposal.submission);
        let all: Vec<_> = queue.sent.iter().chain(waiting).cloned().collect();
        drop(queue);
        all.iter().for_each(|submission| submission.hold(QueuedMemory::default()));
    }

    async fn run(self: Arc<Self>) {
        while let Some(mut message) = self.take_message() {
            if self.log.has_rejected.load(Ordering::Relaxed) {
                Box::pin(self.complete_unstored(&mut message)).await;
            }
            if !message.is_empty() {
                self.send(&message).await;
            }
            // Proposals that are still pending were finally rejected. Reject the queued ones too: otherwise a
            // new producer's second batch would be accepted without its first.
            let rejected = message.iter().any(|proposal| proposal.submission.is_pending());
            message.iter().for_each(|proposal| proposal.submission.mark_not_leader());
            if rejected {
                let queued = std::mem::take(&mut self.queue.lock().waiting);
                queued.iter().for_each(|proposal| proposal.submission.mark_not_leader());
            }
        }
    }

    /// Completes duplicates and invalid batches here. In Raft each becomes an entry without records, which
    /// stays in memory and in the journal until retention purges it.
    async fn complete_unstored(&self, message: &mut Vec<Arc<Proposal>>) {
        let (partition, leadership) = (&self.log.partition, self.log.leadership());
        // The outcome of a producer's later batches depends on its first.
        let producer = |proposal: &Proposal| {
            let header = &proposal.batch.header;
            header.has_producer_id().then_some(header.producer_id)
        };
        let mut earlier = BTreeSet::new();
        let mut first =
            message.iter().filter(|next| producer(next).is_none_or(|id| earlier.insert(id)));
        if !leadership.leads_here || first.all(|next| partition.would_store(next)) {
            return;
        }
        // A deposed leader's producer state may be outdated.
        if !self.lease.is_held().await {
            let _permit = self.log.journal.renewals.acquire().await;
            if !self.has_lease(self.lease.renew().await) {
                return;
            }
        }
        earlier.clear();
        message.retain(|next| {
            let stays = producer(next).is_some_and(|id| earlier.contains(&id))
                || !partition.complete_unstored(next, leadership.epoch);
            earlier.extend(producer(next).filter(|_| stays));
            stays
        });
    }

    fn has_lease(&self, renewal: Result<(), LeaseError>) -> bool {
        if let Err(error) = &renewal {
            tracing::debug!(group = %self.log.id, %error, "the lease was not renewed");
        }
        renewal.is_ok()
    }

    /// Whether a producer would get an answer that no majority has seen: an acknowledgement before the
    /// commit, or an error from a producer state that may be outdated. The controller needs one too: a
    /// change that it cannot commit must time out without a trace.
    fn needs_real_lease(&self, message: &[Arc<Proposal>]) -> bool {
        self.log.partition.topic_id() == METADATA_TOPIC_ID
            || message.iter().any(|proposal| {
                proposal.submission.ack_level() != AckLevel::Committed
                    || !self.log.partition.would_store(proposal)
            })
    }

    fn take_message(&self) -> Option<Vec<Arc<Proposal>>> {
        let mut queue = self.queue.lock();
        let mut bytes = 0;
        let mut count = 0;
        for proposal in queue.waiting.iter().take(MESSAGE_COUNT) {
            bytes += proposal.batch.payload.len();
            if count > 0 && bytes > MESSAGE_BYTES {
                break;
            }
            count += 1;
        }
        queue.sent =
            queue.waiting.iter().take(count).map(|next| Arc::clone(&next.submission)).collect();
        if count == 0 {
            queue.running = false;
            return None;
        }
        Some(queue.waiting.drain(..count).collect())
    }

    async fn send(&self, message: &[Arc<Proposal>]) {
        let may_try = !self.lease.is_assumed() || !self.needs_real_lease(message);
        if may_try && !self.write(message).await {
            return;
        }
        Box::pin(self.send_without_lease(message)).await;
    }

    /// The leader of an idle group has no lease, and neither has one that waits for a grant.
    async fn send_without_lease(&self, message: &[Arc<Proposal>]) {
        for _ in 0..RENEWALS_MAX {
            let renewal = self.renew_and_write(message).await;
            let is_unanswered = renewal.as_ref().is_err_and(LeaseError::is_unanswered);
            if self.has_lease(renewal) || !is_unanswered || !self.may_get_grant() {
                return;
            }
        }
    }

    async fn renew_and_write(&self, message: &[Arc<Proposal>]) -> Result<(), LeaseError> {
        // Kept until the batches are appended, so that other renewals cannot use up the new lease.
        let _permit = self.log.journal.renewals.acquire().await;
        if !self.needs_real_lease(message) {
            self.lease.assume().await?;
            if !self.write(message).await {
                return Ok(());
            }
        }
        self.lease.renew().await?;
        self.write(message).await;
        Ok(())
    }

    /// Whether the witness may soon stand in for the replicas that do not respond.
    fn may_get_grant(&self) -> bool {
        let metrics = self.raft.metrics();
        let members = &metrics.borrow_watched().membership_config.clone();
        members.membership().get_node(&ReplicaId::WITNESS).is_some()
            && self.log.leadership().leads_here
    }

    /// Passes a message to Raft. Returns true if it was rejected although this replica leads.
    async fn write(&self, message: &[Arc<Proposal>]) -> bool {
        let countdown = Countdown::held();
        let batches: Vec<Batch> = message
            .iter()
            .map(|proposal| {
                countdown.add();
                let (proposal, countdown) = (Arc::clone(proposal), Arc::clone(&countdown));
                Batch::Proposed(Arc::new(InFlightProposal { proposal, countdown }))
            })
            .collect();
        let sent = self.raft.client_write_many(batches, WriteOption::default()).await;
        countdown.done();
        if sent.is_err() {
            return false;
        }
        Waiting(countdown).await;
        message.iter().any(|proposal| proposal.submission.is_pending())
            && self.log.leadership().leader == Some(self.log.me)
    }
}
