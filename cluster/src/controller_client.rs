//! Sends commands to the active controller, on this node or another.
//!
//! Finds the controller, retries, and waits until the local metadata shows the result. [`ControllerService`]
//! executes the commands.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::{MetadataService, RETRY_BACKOFF};
use ottla_coordinator::metadata::{MetadataImage, TableReport};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, Task, TaskFailures, TaskReporter};
use ottla_platform::log_limiter::LogLimiter;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Offset, Uuid};
use ottla_replication::peer::PeerError;

use crate::Cluster;
use crate::command::{CALL, CommandResponse, CommandResult, ControllerCommand, TopicSpec};
use crate::controller::ControllerService;
use crate::json_call::JsonCallError;

/// The timeout of one call to the controller, after which it is retried.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a command that a client waits for.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// Submits commands to the cluster's controller, or to this node's if it is standalone.
#[derive(Debug)]
pub struct ControllerClient {
    controller: Arc<ControllerService>,
    metadata: Arc<MetadataService>,
    /// `None` on a standalone node.
    cluster: Option<Arc<Cluster>>,
    clock: Clock,
    stopping: StopSignal,
    failures: LogLimiter<&'static str>,
    topic_failures: TaskReporter,
}

impl ControllerClient {
    #[must_use]
    pub fn new(
        controller: &Arc<ControllerService>,
        metadata: &Arc<MetadataService>,
        cluster: Option<&Arc<Cluster>>,
        clock: &Clock,
        stopping: &StopSignal,
        tasks: &TaskFailures,
    ) -> Self {
        Self {
            controller: Arc::clone(controller),
            metadata: Arc::clone(metadata),
            cluster: cluster.cloned(),
            clock: Arc::clone(clock),
            stopping: stopping.clone(),
            failures: LogLimiter::default(),
            topic_failures: tasks.of(Task::CoordinatorTopic).clone(),
        }
    }

    /// Submits a command and waits until the local metadata shows its result. The command may be executed
    /// twice if a response is lost.
    ///
    /// # Errors
    /// `NotController` if there is no controller before the deadline.
    pub(crate) async fn submit(
        &self,
        command: &ControllerCommand,
        timeout: Duration,
    ) -> Result<CommandResponse, ErrorCode> {
        let Some(cluster) = &self.cluster else {
            let result = self.controller.execute(self.controller.me(), command.clone()).await?;
            return Ok(result.answer);
        };
        let CommandResult { offset, answer } = self.send(cluster, command, timeout).await?;
        // A rejected command changes nothing, so there is nothing to wait for.
        if !matches!(answer, CommandResponse::Refused { .. }) {
            self.metadata.applied(Offset(offset)).await;
        }
        Ok(answer)
    }

    /// Like [`Self::submit`], and logs a failure: the client's error code does not name the controller.
    async fn submit_for_client(
        &self,
        command: &ControllerCommand,
        purpose: &'static str,
    ) -> Result<CommandResponse, ErrorCode> {
        self.submit(command, COMMAND_TIMEOUT).await.inspect_err(|code| {
            if !self.stopping.is_triggered()
                && let Some(suppressed) = self.failures.record(purpose, self.clock.now().mono)
            {
                tracing::warn!(error = code.name(), suppressed, "no controller could {purpose}");
            }
        })
    }

    /// Like [`Self::submit`], but does not wait for the local metadata: a broker with much to apply must keep
    /// sending heartbeats.
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub(crate) async fn send(
        &self,
        cluster: &Cluster,
        command: &ControllerCommand,
        timeout: Duration,
    ) -> Result<CommandResult, ErrorCode> {
        let deadline = self.clock.now().mono.plus(timeout);
        loop {
            let controller = cluster.controller();
            let result = match controller.node {
                Some(node) if node == cluster.me && controller.is_local => {
                    let result = self.controller.execute(cluster.me, command.clone());
                    // Without a majority nothing is ever committed.
                    let result = tokio::time::timeout(CALL_TIMEOUT, result).await;
                    result.unwrap_or(Err(ErrorCode::NotController))
                }
                Some(node) if node != cluster.me => {
                    let called = CALL.send(&cluster.peers, node, command, CALL_TIMEOUT).await;
                    called.map_err(|error| match error {
                        JsonCallError::Peer(error) => unreachable_error(node, &error),
                        JsonCallError::Malformed(error) => unexpected(&error),
                    })
                }
                _ => Err(ErrorCode::NotController),
            };
            let error = match result {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            let now = self.clock.now().mono;
            if now >= deadline || self.stopping.is_triggered() {
                return Err(error);
            }
            self.clock.sleep_until(now.plus(RETRY_BACKOFF)).await;
        }
    }

    /// Waits until the local metadata has every change that was committed before this call.
    ///
    /// # Errors
    /// As `ControllerClient::submit`, or `RequestTimedOut` if the local metadata still lags.
    pub async fn sync_metadata(&self) -> Result<(), ErrorCode> {
        if self.cluster.is_none() {
            return Ok(());
        }
        // Only a write proves that the controller has not been replaced. Every release knows this one, and
        // unused producer ids do no harm.
        self.catch_up_after(&ControllerCommand::ProducerIds).await
    }

    /// The metadata after [`Self::sync_metadata`].
    pub(crate) async fn current_image(&self) -> Result<Arc<MetadataImage>, ErrorCode> {
        self.sync_metadata().await.map(|()| self.metadata.image())
    }

    async fn catch_up_after(&self, command: &ControllerCommand) -> Result<(), ErrorCode> {
        let Some(cluster) = &self.cluster else {
            return self.submit(command, COMMAND_TIMEOUT).await.map(drop);
        };
        let end = Offset(self.send(cluster, command, COMMAND_TIMEOUT).await?.offset);
        self.metadata.applied(end).await;
        if self.metadata.image().end() < end {
            return Err(ErrorCode::RequestTimedOut);
        }
        Ok(())
    }

    /// Allocates a block of producer ids. Returns the first id and the count.
    ///
    /// # Errors
    /// The controller's error code.
    pub(crate) async fn producer_ids(&self) -> Result<(i64, i64), ErrorCode> {
        match self
            .submit_for_client(&ControllerCommand::ProducerIds, "allocate producer ids")
            .await?
        {
            CommandResponse::ProducerIds { first, count } => Ok((first, count)),
            other => Err(unexpected(&other)),
        }
    }

    /// Creates an application's internal topics. Returns those that failed, with the reason.
    ///
    /// # Errors
    /// As `ControllerClient::submit`.
    pub async fn create_topics(
        &self,
        topics: Vec<TopicSpec>,
    ) -> Result<Vec<(String, String)>, ErrorCode> {
        match self
            .submit_for_client(&ControllerCommand::CreateTopics { topics }, "create topics")
            .await?
        {
            CommandResponse::CreatedTopics { failed } => Ok(failed),
            other => Err(unexpected(&other)),
        }
    }

    /// Reports that the objects of these deleted topics were removed from tiered storage.
    ///
    /// # Errors
    /// As `ControllerClient::submit`.
    pub async fn complete_remote_deletion(&self, topics: &[Uuid]) -> Result<(), ErrorCode> {
        let topics = topics.iter().map(Uuid::as_u128).collect();
        self.submit(&ControllerCommand::CompleteRemoteDeletion { topics }, COMMAND_TIMEOUT)
            .await
            .map(drop)
    }

    /// Reports on tables, and waits until the local metadata has all that the controller had then. An empty
    /// list writes nothing.
    ///
    /// # Errors
    /// As [`Self::sync_metadata`].
    pub async fn report_tables(&self, reports: Vec<TableReport>) -> Result<(), ErrorCode> {
        self.catch_up_after(&ControllerCommand::ReportTables { reports }).await
    }

    /// Proposes the store marker. The metadata then shows which marker is in effect.
    ///
    /// # Errors
    /// As `ControllerClient::submit`; also if the controller's release does not know the command.
    pub async fn set_store_marker(
        &self,
        marker: u64,
        replaces: Option<u64>,
    ) -> Result<(), ErrorCode> {
        // The caller retries, and must renew its lease meanwhile.
        let timeout = Duration::from_millis(500);
        self.submit(&ControllerCommand::SetStoreMarker { marker, replaces }, timeout)
            .await
            .map(drop)
    }

    /// Creates a coordinator's topic, and returns whether it exists. Health shows the cause of a failure.
    pub async fn create_coordinator_topic(&self, topic: &'static str) -> bool {
        let subject = Subject::Other(topic.to_owned());
        let Some((_, code)) = self.create_missing(vec![topic.to_owned()]).await.pop() else {
            self.topic_failures.clear(&subject);
            return true;
        };
        if let Some(suppressed) = self.failures.record(topic, self.clock.now().mono) {
            tracing::error!(%code, topic, suppressed, "a coordinator's topic cannot be created");
        }
        self.topic_failures
            .fail(&subject, &format_args!("{code}: {}", code.message().trim_end_matches('.')));
        false
    }

    /// Auto-creates missing topics that a client named. Returns those that failed.
    pub async fn create_missing(&self, names: Vec<String>) -> Vec<(String, ErrorCode)> {
        let values = self.metadata.auto_creation_values();
        let command = ControllerCommand::CreateMissing { names: names.clone(), values };
        let code = match self.submit_for_client(&command, "create topics").await {
            Ok(CommandResponse::Created { failed }) => {
                let failed = failed.into_iter();
                return failed.map(|(name, code)| (name, ErrorCode::from_code(code))).collect();
            }
            Ok(other) => unexpected(&other),
            Err(code) => code,
        };
        names.into_iter().map(|name| (name, code)).collect()
    }
}

fn unreachable_error(node: NodeId, error: &PeerError) -> ErrorCode {
    tracing::debug!(%node, %error, "the controller did not respond");
    ErrorCode::NotController
}

fn unexpected(response: &dyn std::fmt::Debug) -> ErrorCode {
    tracing::warn!(?response, "cannot use the controller's response");
    ErrorCode::UnknownServerError
}
