//! The balancer's task: while this node is the active controller, it observes, plans and acts in rounds.
//!
//! Rounds come every `ottla.balance.interval.ms`, and with each metadata change while work is under way. With
//! balancing off and no such work, the task has no timer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_balancer::{Blocker, BlockerKind, BrokerId, add_leaderless_names};
use ottla_broker_cluster::Cluster;
use ottla_config::balance::BalanceMode;
use ottla_coordinator::metadata::{AdminState, CompleteRemoval, MetadataImage};
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;

use crate::history::History;
use crate::snapshot::{Purpose, Snapshot};
use crate::{Balancer, planner_time};

/// The shortest pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The interval while work is under way. An ISR can change without any change of the metadata.
const BUSY_INTERVAL: Duration = Duration::from_secs(2);

/// The blockers that were logged and still last.
type LoggedBlockers = BTreeSet<(BlockerKind, Option<BrokerId>)>;

fn leaving(image: &MetadataImage) -> Vec<NodeId> {
    let all = image.brokers().map(|broker| broker.registration.id);
    all.filter(|id| image.admin_state(*id) == AdminState::Leaving).collect()
}

fn has_replicas(image: &MetadataImage, id: NodeId) -> bool {
    image.topics().flat_map(|topic| &topic.partitions).any(|state| state.replicas.contains(&id))
}

fn log_new_blockers(blockers: &[Blocker], logged: &mut LoggedBlockers) {
    let before = std::mem::take(logged);
    for blocker in blockers.iter().filter(|blocker| blocker.kind.needs_operator()) {
        let key = (blocker.kind, blocker.broker);
        if logged.insert(key) && !before.contains(&key) {
            tracing::warn!(reason = %blocker.message, "balancing is blocked");
        }
    }
}

impl Balancer {
    /// Runs until the broker stops. On a standalone broker it ends at once.
    pub fn run(
        self: Arc<Self>,
        failures: TaskReporter,
        mut stopping: StopSignal,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(cluster) = &self.parts.cluster else { return };
            let mut changes = cluster.controller_changes();
            loop {
                failures.clear(&Subject::Broker);
                let term = *changes.borrow_and_update();
                let term_ended = async { changes.wait_for(|now| *now != term).await.is_ok() };
                // A step may be cancelled: commands run to their end, and the groups finish voter changes.
                tokio::select! {
                    biased;
                    () = stopping.stopped() => return,
                    goes_on = term_ended => if !goes_on { return },
                    () = Box::pin(self.run_term(cluster, &failures)), if term.is_local => {}
                }
            }
        })
    }

    async fn run_term(self: &Arc<Self>, cluster: &Cluster, failures: &TaskReporter) {
        let (clock, metadata) = (&self.parts.clock, &self.parts.metadata);
        *self.history.lock().await = History::new(planner_time(clock));
        *self.report.lock() = None;
        let (mut last, mut logged) = (clock.now().mono, LoggedBlockers::new());
        let (mut planned_for, mut was_busy, mut has_acted) = (None, false, false);
        loop {
            let (image, config) = (metadata.image(), self.parts.config.get().broker.balance);
            let has_work = !leaving(&image).is_empty() || !image.balancer_moves().is_empty();
            let is_busy = has_work || was_busy;
            let is_enabled = is_busy || image.balance_mode(&config) != BalanceMode::Off;
            let interval =
                if is_busy { config.interval.min(BUSY_INTERVAL) } else { config.interval };
            let is_due = has_acted || (is_busy && planned_for != Some(image.end()));
            if !is_enabled {
                failures.clear(&Subject::Broker);
            }
            if !is_due {
                tokio::select! {
                    biased;
                    () = clock.sleep_until(last.plus(interval)), if is_enabled => {}
                    () = metadata.await_change_after(image.end()) => continue,
                }
            }
            let began = clock.now().mono;
            let result = self.round(cluster, &mut logged).await;
            failures.record(&Subject::Broker, &result);
            has_acted = result.unwrap_or_else(|code| {
                tracing::debug!(%code, "a round of balancing failed");
                false
            });
            (last, planned_for, was_busy) =
                (clock.now().mono, Some(image.end()), has_work || has_acted);
            // The larger the cluster, the longer a round takes, and the rarer rounds become.
            let pause = (last.since(began) * 2).max(PAUSE_MIN).min(config.interval);
            clock.sleep_until(last.plus(pause)).await;
        }
    }

    /// Returns whether the next round should follow at once.
    async fn round(
        self: &Arc<Self>,
        cluster: &Cluster,
        logged: &mut LoggedBlockers,
    ) -> Result<bool, ErrorCode> {
        let mut has_acted = self.unregister_removed(cluster).await?;
        let plan = |snapshot: Snapshot| {
            let Snapshot { cluster, settings, now, image, .. } = snapshot;
            let mut plan = ottla_balancer::plan(&cluster, &settings, now);
            add_leaderless_names(&mut plan.blockers, &cluster, &settings, &|_| true);
            (plan, image)
        };
        let (plan, image) = self.observe(Purpose::Planning, plan).await?;
        log_new_blockers(&plan.blockers, logged);
        has_acted |= !self.reassign(&image, &plan.steps).await?.is_empty();
        has_acted |= self.transfer_leaders(cluster, &plan.steps).await;
        // Last, because this node may remove its own vote.
        for step in &plan.steps {
            has_acted |= self.change_voter(cluster, step).await;
        }
        Ok(has_acted)
    }

    /// Unregisters the leaving brokers that are empty and have stopped. Returns whether there is one.
    async fn unregister_removed(&self, cluster: &Cluster) -> Result<bool, ErrorCode> {
        let (image, mut found) = (self.parts.metadata.image(), false);
        for id in leaving(&image) {
            let votes = cluster.metadata.membership().voter_ids().any(|voter| voter.node == id);
            if votes
                || image.broker(id).is_none_or(|broker| !broker.fenced)
                || has_replicas(&image, id)
            {
                continue;
            }
            found = true;
            // After a clean stop the links last a moment longer than the session.
            if !cluster.is_alive(id) {
                // In this order, so that the next controller still sees what is left to do.
                self.parts.voters.remove_observer(id).await;
                self.parts.metadata.submit(CompleteRemoval { id }).await?;
            }
        }
        Ok(found)
    }
}
