//! Handles log directory failures (Kafka's `LogManager.handleLogDirFailure`, KIP-112, KIP-858).
//!
//! In this order, it takes the partitions offline, closes their groups and notifies the controller. Failures
//! are detected elsewhere.
//! Invariant: the broker halts if it loses the metadata log's directory or all directories, because its
//! responses would be unreliable.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::METADATA_TOPIC;
use ottla_platform::stop::StopSignal;
use ottla_replication::replicas::{FailedDirectory, Replicas};
use tokio::sync::watch;

use crate::Cluster;
use crate::command::{CommandResponse, ControllerCommand};
use crate::controller_client::ControllerClient;
use crate::coordinators::Coordinator;
use crate::formation::FormationError;

/// The timeout for notifying the controller (the default of Kafka's `log.dir.failure.timeout.ms`).
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Halts the broker with a reason.
pub type Halt = watch::Sender<Option<String>>;

/// Directories that failed during startup and are not reported to the controller yet.
#[derive(Debug, Default)]
pub struct StartupFailures(Vec<FailedDirectory>);

/// The task that handles failed log directories.
#[derive(Clone, Debug)]
pub struct DirectoryFailures {
    pub replicas: Arc<Replicas>,
    /// `None` on a standalone node.
    pub cluster: Option<Arc<Cluster>>,
    pub controller_client: Arc<ControllerClient>,
    pub coordinators: Vec<Arc<dyn Coordinator>>,
    pub stopping: StopSignal,
}

impl DirectoryFailures {
    /// Watches for failures during startup. Completes with the reason if one is fatal.
    pub async fn watch_start(&self, early: &mut StartupFailures) -> String {
        loop {
            tokio::select! {
                biased;
                () = self.replicas.wait_for_failure() => {}
                reason = self.metadata_failed() => return reason,
            }
            let failed = self.replicas.handle_failures();
            if let Some(reason) = self.fatal_reason(&failed) {
                return reason;
            }
            early.0.extend(failed);
        }
    }

    /// Collects the failures so far, just before the broker starts serving. Returns the reason if one is
    /// fatal.
    pub fn check(&self, early: &mut StartupFailures) -> Option<String> {
        let failed = self.replicas.handle_failures();
        let reason = self.fatal_reason(&failed);
        early.0.extend(failed);
        reason
    }

    /// Handles failures until the broker stops or has to halt.
    pub async fn run(self, halt: Halt, StartupFailures(early): StartupFailures) {
        let mut stopping = self.stopping.clone();
        if !early.is_empty()
            && let Some(reason) = self.report(early).await
        {
            tracing::error!(reason, "the broker is halting");
            halt.send_replace(Some(reason));
            return;
        }
        loop {
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.replicas.wait_for_failure() => {}
                reason = self.metadata_failed() => {
                    tracing::error!(reason, "the broker is halting");
                    halt.send_replace(Some(reason));
                    return;
                }
            }
            let failed = self.replicas.handle_failures();
            if failed.is_empty() {
                continue;
            }
            let reason = match self.fatal_reason(&failed) {
                Some(reason) => Some(reason),
                None => self.report(failed).await,
            };
            if let Some(reason) = reason {
                tracing::error!(reason, "the broker is halting");
                halt.send_replace(Some(reason));
                return;
            }
        }
    }

    /// Completes when the local metadata replica has stopped by itself, for example on a full disk. The node
    /// would serve stale metadata from then on, so it has to restart, as Kafka's controller does.
    async fn metadata_failed(&self) -> String {
        let Some(cluster) = &self.cluster else { return std::future::pending().await };
        let mut changes = cluster.peers.groups().subscribe();
        let mut superseded = cluster.superseded.subscribe();
        loop {
            if let Some(reason) = cluster.metadata.failure() {
                if cluster.metadata.has_diverged() {
                    return diverged_metadata(cluster.is_metadata_voter());
                }
                return format!(
                    "this node's replica of {METADATA_TOPIC} has stopped ({reason}), and the \
                     broker cannot run without it. Fix the cause, e.g. free space on its disk, \
                     and start the broker again"
                );
            }
            let changed = tokio::select! {
                biased;
                _ = superseded.wait_for(|is| *is) => return FormationError::Recovered.to_string(),
                changed = changes.changed() => changed,
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// The reason to halt, if the broker cannot run without these directories.
    fn fatal_reason(&self, failed: &[FailedDirectory]) -> Option<String> {
        let metadata = failed
            .iter()
            .find(|dir| dir.partitions.iter().any(|partition| *partition.topic == *METADATA_TOPIC));
        if let Some(FailedDirectory { path, reason, .. }) = metadata {
            return Some(format!(
                "log directory {} failed ({reason}), which holds {METADATA_TOPIC}: the broker \
                 cannot run without it. Fix the directory and start the broker again",
                path.display()
            ));
        }
        if self.replicas.any_online() {
            return None;
        }
        let paths = |path: &Path| path.display().to_string();
        let all: Vec<String> = failed.iter().map(|dir| paths(&dir.path)).collect();
        let reason = failed.iter().map(|dir| dir.reason.as_str()).collect::<Vec<_>>().join("; ");
        Some(format!(
            "all log directories have failed, most recently {} ({reason}). Fix them and start \
             the broker again",
            all.join(" and ")
        ))
    }

    /// Notifies the coordinators and the controller. Returns the reason to halt if no controller was reached.
    async fn report(&self, failed: Vec<FailedDirectory>) -> Option<String> {
        for FailedDirectory { path, reason, partitions, .. } in &failed {
            tracing::error!(path = %path.display(), reason, partitions = partitions.len(),
                "log directory failed: its partitions are offline until it is fixed and the \
                 broker is restarted");
        }
        self.coordinators.iter().for_each(|coordinator| coordinator.directories_failed());
        let directories = failed.iter().map(|dir| dir.id.as_u128()).collect();
        let command = ControllerCommand::DirectoriesFailed { directories };
        match self.controller_client.submit(&command, REPORT_TIMEOUT).await {
            Ok(CommandResponse::Refused { code, message }) => {
                tracing::error!(
                    code,
                    reason = message,
                    "the controller rejected the report of a failed log directory"
                );
                None
            }
            Ok(_) => None,
            // Requests for the lost replicas would keep coming to this broker (Kafka halts as well).
            Err(_) if self.stopping.is_triggered() => None,
            Err(code) => Some(format!(
                "a log directory failed, and no controller could be notified within {} s \
                 ({code}): fix the directory or the connection to the controllers, and start the \
                 broker again",
                REPORT_TIMEOUT.as_secs()
            )),
        }
    }
}

fn diverged_metadata(is_voter: bool) -> String {
    let fix = if is_voter {
        "If it is started again, this node sets its own metadata aside and follows them"
    } else {
        "Stop all controllers, start the brokers, and run `ottla cluster recover` on one \
         controller: it takes the newest metadata from the brokers"
    };
    format!(
        "the controllers lack metadata that this node knows as committed, as after they were \
         restored from old copies. {fix}"
    )
}
