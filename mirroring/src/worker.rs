//! Does what a mirrored partition's phase requires of its leader, and keeps the report for the controller.
//!
//! A new generation cancels the work in progress, so each phase begins by waiting for earlier appends.

mod append;
mod copy;
mod preview;
mod read_ahead;
mod retention;
mod verify;
mod write_back;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::topics::TopicEntry;
use ottla_coordinator::metadata::{MirrorPartition, MirrorTopic};
use ottla_mirroring_model::admin::{Phase, Problem};
use ottla_mirroring_model::batches::{Fetched, RawBatch};
use ottla_mirroring_model::cursor::Stop;
use ottla_mirroring_model::progress::{OpenTransaction, Report};
use ottla_protocol::model::{LeaderEpoch, MonoTime, Offset, ProducerEpoch, ProducerId};
use ottla_replication::partition::Partition;
use ottla_storage::PartitionLog;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::append::InFlight;
use self::copy::CopyState;
use crate::fetch::{self, Limits, Target, local_problem};
use crate::link::{Link, Located};
use crate::parts::MirroringParts;

const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// A problem that passes sooner, like a leader change, is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    pub(crate) entry: Arc<TopicEntry>,
    pub(crate) state: Arc<MirrorTopic>,
}

#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) link: Arc<Link>,
    pub(crate) partition: Arc<Partition>,
    pub(crate) epoch: LeaderEpoch,
    assignment: watch::Sender<Assignment>,
    verification: Notify,
    report: Mutex<Report>,
    failing_since: Mutex<Option<MonoTime>>,
}

impl Worker {
    pub(crate) fn new(
        link: Arc<Link>,
        partition: Arc<Partition>,
        epoch: LeaderEpoch,
        assignment: Assignment,
    ) -> Arc<Self> {
        Arc::new(Self {
            link,
            partition,
            epoch,
            assignment: watch::Sender::new(assignment),
            verification: Notify::new(),
            report: Mutex::default(),
            failing_since: Mutex::default(),
        })
    }

    pub(crate) fn assign(&self, next: Assignment) {
        self.assignment.send_if_modified(|current| {
            let before = std::mem::replace(current, next);
            !Arc::ptr_eq(&before.entry, &current.entry)
        });
    }

    /// The offsets are read last, so that they include what was appended before a stop.
    pub(crate) fn report(&self) -> Option<Report> {
        let report = self.report.lock().clone();
        let now = self.parts().clock.now().wall;
        let report = self.partition.try_inspect(|log, marks| Report {
            epoch: self.epoch.0,
            high_watermark: marks.high_watermark.0,
            log_end: marks.log_end.0,
            log_start: Some(marks.log_start.0),
            oldest_transaction: log.producers().oldest_open().map(|(id, entry)| OpenTransaction {
                producer: id.0,
                first_offset: entry.txn_first.unwrap_or(marks.last_stable).0,
                idle_seconds: now.0.saturating_sub(entry.last_timestamp.0).max(0) / 1_000,
            }),
            open_producers: open_transactions(log).into_iter().map(|(id, _)| id.0).collect(),
            ..report
        });
        report.ok().filter(|_| self.partition.leads_in_epoch(self.epoch))
    }

    pub(crate) async fn run(self: Arc<Self>) {
        futures_util::join!(self.follow_phases(), self.serve_verifications());
    }

    async fn follow_phases(&self) {
        let (mut in_flight, mut copy) = (InFlight::default(), CopyState::default());
        loop {
            let state = self.current().state;
            self.clear_problem();
            {
                let mut report = self.report.lock();
                (report.generation, report.is_stopped, report.is_failed) =
                    (Some(state.generation), false, false);
                (report.skipping, report.unchanged_at) = (None, None);
                report.is_checked &= state.phase == Phase::Stopping;
            }
            let work = async {
                self.run_phase(&state, &mut in_flight, &mut copy).await;
                // A failed partition must not keep its last response in the memory pool.
                drop(in_flight.wait().await);
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = self.wait_for(|next| next.generation != state.generation) => {}
                () = work => {}
            }
        }
    }

    async fn run_phase(&self, state: &MirrorTopic, in_flight: &mut InFlight, copy: &mut CopyState) {
        let own = self.own(state);
        loop {
            // An append that failed shows in the log end offset, from which each phase continues.
            drop(in_flight.wait().await);
            let never = |never: Infallible| match never {};
            let result = match (state.phase, own.cutover) {
                (Phase::Stopping | Phase::FailingOver, None) => self.stop(in_flight).await,
                _ if own.failure.is_some() => Ok(()),
                (Phase::Mirroring | Phase::Promoting, None) => {
                    Box::pin(self.copy(in_flight, copy)).await.map(never)
                }
                (phase, Some(cutover)) if phase.writes_back() => {
                    Box::pin(self.write_back(cutover, phase)).await.map(never)
                }
                _ => Ok(()),
            };
            match result {
                Ok(()) => return,
                Err(Stop::Retry(problem)) => self.record_problem(problem),
                Err(Stop::Fail(problem)) => {
                    tracing::error!(partition = %self.partition.name(), cause = problem.cause, "mirroring has stopped");
                    let mut report = self.report.lock();
                    (report.problem, report.is_failed, report.is_checked) =
                        (Some(problem), true, false);
                    return;
                }
            }
            self.parts().sleep(RETRY_BACKOFF).await;
        }
    }

    async fn stop(&self, in_flight: &mut InFlight) -> Result<(), Stop> {
        if self.current().state.phase == Phase::Stopping {
            Box::pin(self.check_retention()).await?;
        }
        // A successor that was elected before this generation could still be copying.
        self.confirm_leadership().await?;
        self.report.lock().is_stopped = true;
        self.wait_for(|state| self.own(state).failover.is_some()).await;
        let log = self.partition.try_inspect(|log, _| (log.log_end(), open_transactions(log)));
        let (end, open) = log.map_err(local_problem)?;
        let markers = RawBatch::abort_markers(end, &open, self.parts().clock.now().wall);
        *in_flight = self.append(end, &markers.map_err(local_problem)?, None)?;
        Ok(in_flight.wait().await?)
    }

    async fn confirm_leadership(&self) -> Result<(), Problem> {
        let Some(group) = self.partition.group() else { return Ok(()) };
        Box::pin(group.confirm_leadership()).await.map_err(local_problem)
    }

    fn record_problem(&self, problem: Problem) {
        let now = self.parts().clock.now().mono;
        let is_lasting = now.since(*self.failing_since.lock().get_or_insert(now)) >= REPORT_AFTER;
        let (mut report, partition) = (self.report.lock(), self.partition.name());
        tracing::debug!(%partition, cause = problem.cause, "mirroring is retried");
        if is_lasting && report.problem.is_none() {
            tracing::warn!(%partition, cause = problem.cause, "mirroring is interrupted");
        }
        (report.problem, report.is_checked) = (is_lasting.then_some(problem), false);
    }

    fn clear_problem(&self) {
        *self.failing_since.lock() = None;
        self.report.lock().problem = None;
    }

    async fn wait_for(&self, is_reached: impl Fn(&MirrorTopic) -> bool) {
        drop(self.assignment.subscribe().wait_for(|next| is_reached(&next.state)).await);
    }

    fn parts(&self) -> &MirroringParts {
        &self.link.budget.context.parts
    }

    fn current(&self) -> Assignment {
        self.assignment.borrow().clone()
    }

    fn own(&self, state: &MirrorTopic) -> MirrorPartition {
        state.partition(self.partition.name().partition).cloned().unwrap_or_default()
    }

    async fn locate(&self) -> Result<Located, Stop> {
        self.link.locate(self.partition.name(), self.current().state.source_id).await
    }

    async fn read_local(&self, from: Offset, limits: Limits) -> Result<Fetched, Problem> {
        let name = self.partition.name();
        let target = Target {
            topic: ottla_client::text(&name.topic),
            id: self.partition.topic_id(),
            partition: name.partition.0,
            leader: self.parts().me.0,
            epoch: self.epoch.0,
        };
        Box::pin(fetch::from_self(self.parts(), target, from, limits)).await
    }
}

fn open_transactions(log: &PartitionLog) -> Vec<(ProducerId, ProducerEpoch)> {
    let open = log.producers().open_transactions();
    open.iter().map(|txn| (txn.producer_id, txn.producer_epoch)).collect()
}
