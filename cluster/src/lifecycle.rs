//! The broker's lifecycle in the cluster: it follows the metadata log, registers and sends heartbeats.
//!
//! Registration and heartbeats go to whichever node is the active controller. This module fences no broker.
//! Invariant: a broker serves clients only after its registration has appeared in the metadata, and its log
//! directories were checked against that metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::BrokerRecord;
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Offset};
use ottla_replication::peer::{AddressBook as _, HandshakeRejection, PeerProblem};

use crate::Cluster;
use crate::command::{
    CALL, CommandResponse, ControllerCommand, HeartbeatIntent, HeartbeatRequest, MetadataFollower,
};
use crate::controller_client::ControllerClient;
use crate::disk_epochs::DiskEpochs;
use crate::formation::recovery_from_rejection;

/// The timeout of one command while joining. Without a controller the command is retried.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// A process with the same node id that is still alive after this time is a duplicate, not this node's
/// previous process.
const DUPLICATE_GRACE: Duration = Duration::from_secs(6);
/// The timeout of the heartbeat that announces a controlled shutdown.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout of the final heartbeat.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The timeout of a regular heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The longest interval between heartbeats, so that a restart is noticed soon.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// How long a voter requests the metadata log before it continues without a response.
const VOTER_FOLLOW_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a start on a new disk waits for its vote. A controller of an older release never moves it.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a start repeats the check for old copies. Its replicas can win elections meanwhile, but serve no
/// client.
const DISK_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a start waits for the other brokers to say what they lead.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(1);
const CLAIMS_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The interval between log lines while waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

const NO_MAJORITY: &str = "no majority of the controllers is available: waiting for them (if their disks are \
     permanently lost, see `ottla cluster recover --help`)";
const CONTROLLER_BUSY: &str =
    "waiting for the controller, which may still be opening its partitions";

/// Why a broker cannot join the cluster.
#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    #[error(
        "another process with node.id={node} is part of the cluster and alive: stop it, or give this \
         one another node.id"
    )]
    DuplicateNode { node: i32 },
    #[error("the controller rejected this broker's registration: {0}")]
    Rejected(String),
    #[error("{0}")]
    UncheckedDisks(String),
}

/// Constructor arguments of `BrokerLifecycle`.
#[derive(Debug)]
pub struct LifecycleParts {
    pub cluster: Arc<Cluster>,
    pub controller_client: Arc<ControllerClient>,
    pub metadata: Arc<MetadataService>,
    pub config: Arc<LiveConfig>,
    pub host: Host,
    pub clock: Clock,
    pub disk_failures: TaskReporter,
    pub stopping: StopSignal,
}

/// Registers the broker and keeps its session alive.
#[derive(Debug)]
pub struct BrokerLifecycle {
    parts: LifecycleParts,
    record: BrokerRecord,
    /// Identifies this node's replica of the metadata log.
    follower: MetadataFollower,
    /// Whether the node receives the log as a voter, unless it was removed from the voters while it was down.
    voter: bool,
    epoch: AtomicI64,
    disk_epochs: Arc<DiskEpochs>,
}

impl BrokerLifecycle {
    pub fn new(
        parts: LifecycleParts,
        record: BrokerRecord,
        follower: MetadataFollower,
        voter: bool,
    ) -> Arc<Self> {
        let (cluster, metadata) = (Arc::clone(&parts.cluster), Arc::clone(&parts.metadata));
        let disk_epochs = DiskEpochs::new(
            cluster,
            metadata,
            parts.host.clone(),
            Arc::clone(&parts.clock),
            parts.disk_failures.clone(),
        );
        Arc::new(Self { parts, record, follower, voter, epoch: AtomicI64::new(-1), disk_epochs })
    }

    /// Joins the cluster. Returns once this broker is registered and unfenced.
    ///
    /// # Errors
    /// Another process has the node id, the broker is permanently rejected, or it cannot check its disks.
    pub async fn join(&self) -> Result<(), RegistrationError> {
        self.follow().await?;
        self.register().await?;
        loop {
            match self.send_heartbeat(HeartbeatIntent::Running).await {
                Some(CommandResponse::Heartbeat { fenced: false }) => break,
                // A new controller does not know a registration that the previous one had not committed.
                Some(CommandResponse::Refused { .. }) => self.register().await?,
                // The missing metadata may never arrive unless it is requested.
                Some(_) => self.follow().await?,
                None => {}
            }
            self.pause().await;
        }
        let deadline = self.parts.clock.now().mono.plus(DISK_CHECK_TIMEOUT);
        while let Err(cause) = self.check_disk_epochs().await {
            if self.parts.clock.now().mono >= deadline {
                return Err(RegistrationError::UncheckedDisks(cause));
            }
            self.pause().await;
        }
        // Outdates the copies from before this start, before any record is appended.
        self.send_heartbeat(HeartbeatIntent::Running).await;
        self.await_voter_status().await;
        self.await_claims().await;
        self.parts.cluster.joined.get_or_init(|| ());
        Ok(())
    }

    async fn check_disk_epochs(&self) -> Result<(), String> {
        let checked = self.disk_epochs.on_unfenced(self.epoch.load(Ordering::Acquire)).await;
        checked.map_err(|error| format!("cannot check the log directories for old copies: {error}"))
    }

    /// Otherwise the first Metadata responses would show the other brokers' partitions without leaders.
    async fn await_claims(&self) {
        let (peers, image) = (&self.parts.cluster.peers, self.parts.metadata.image());
        let active = image.brokers().filter(|broker| broker.is_active());
        let active = Vec::from_iter(active.map(|broker| broker.registration.id));
        let arrived = async {
            while !active.iter().all(|node| peers.knows_claims_of(*node)) {
                tokio::time::sleep(CLAIMS_CHECK_INTERVAL).await;
            }
        };
        let _timed_out = tokio::time::timeout(CLAIMS_TIMEOUT, arrived).await;
    }

    /// Delays readiness while this node's vote is on its former disk: an operator takes "ready" as the signal
    /// to work on the next node.
    async fn await_voter_status(&self) {
        let group = &self.parts.cluster.metadata;
        let (me, deadline) = (group.replica(), self.parts.clock.now().mono.plus(VOTE_TIMEOUT));
        let is_pending =
            || group.membership().voter_ids().any(|voter| voter.node == me.node && voter != me);
        while is_pending() && self.parts.clock.now().mono < deadline {
            if self.epoch.load(Ordering::Acquire) >= 0 {
                self.send_heartbeat(HeartbeatIntent::Running).await;
            }
            self.pause().await;
        }
    }

    /// Joins the cluster as a controller-only node. Returns once there is metadata.
    ///
    /// # Errors
    /// As [`Self::join`].
    pub async fn join_as_controller(&self) -> Result<(), RegistrationError> {
        self.follow().await?;
        let mut last_logged = self.parts.clock.now().mono;
        let mut rejected = ConditionTimer::default();
        while self.parts.metadata.image().cluster_id().is_empty() {
            self.check_rejected(&mut rejected)?;
            self.log_waiting(&mut last_logged, &self.wait_reason());
            self.pause().await;
        }
        self.await_voter_status().await;
        self.parts.cluster.joined.get_or_init(|| ());
        Ok(())
    }

    /// Ensures that the metadata log is replicated to this node. A voter waits only briefly, because electing
    /// a controller may need its vote.
    async fn follow(&self) -> Result<(), RegistrationError> {
        if !self.voter {
            return self.request_follow().await;
        }
        let result = tokio::time::timeout(VOTER_FOLLOW_TIMEOUT, self.request_follow()).await;
        result.unwrap_or(Ok(()))
    }

    async fn request_follow(&self) -> Result<(), RegistrationError> {
        let cluster = &self.parts.cluster;
        let follower = &self.follower;
        let mut last_logged = self.parts.clock.now().mono;
        let mut rejected = ConditionTimer::default();
        // Without the log the controller is unknown, so the request goes to every known node.
        loop {
            // A voter that was added earlier may become the controller itself before it gets a response.
            if cluster.controller().is_local {
                self.parts.metadata.load_at(Offset::ZERO);
                return Ok(());
            }
            let command = ControllerCommand::AddLearner(follower.clone());
            for node in cluster.addresses.nodes() {
                let called = CALL.send_and_wait(&cluster.peers, node, &command, COMMAND_TIMEOUT);
                if let Ok(result) = called.await {
                    self.parts.metadata.load_at(Offset(result.offset));
                    return Ok(());
                }
            }
            // An initial voter that lost its disk knows only its own former replica, so the listed
            // controllers are tried too.
            let listed = self.parts.config.get().broker.node.quorum.addresses();
            for address in listed.iter().filter(|address| **address != follower.address) {
                let called =
                    CALL.send_to_address(&cluster.peers, address, &command, COMMAND_TIMEOUT);
                if let Ok((_, result)) = called.await {
                    self.parts.metadata.load_at(Offset(result.offset));
                    return Ok(());
                }
            }
            self.check_rejected(&mut rejected)?;
            self.log_waiting(
                &mut last_logged,
                "waiting for a controller to replicate the metadata log to this node",
            );
            self.pause().await;
        }
    }

    async fn register(&self) -> Result<(), RegistrationError> {
        let cluster = &self.parts.cluster;
        let mut last_logged = self.parts.clock.now().mono;
        let (mut rejected, mut duplicate) = (ConditionTimer::default(), ConditionTimer::default());
        loop {
            let term = cluster.controller().epoch;
            let command = ControllerCommand::Register(self.record.clone());
            match self.parts.controller_client.submit(&command, COMMAND_TIMEOUT).await {
                Ok(CommandResponse::Registered { epoch }) => {
                    self.epoch.store(epoch, Ordering::Release);
                    return Ok(());
                }
                Ok(CommandResponse::Refused { code, message }) => {
                    let code = ErrorCode::from_code(code);
                    if is_fatal(code) {
                        return Err(RegistrationError::Rejected(message));
                    }
                    // A new controller first gives every broker a grace period.
                    let now = self.parts.clock.now().mono;
                    if code == ErrorCode::DuplicateBrokerRegistration
                        && duplicate.observe_response((term, now), DUPLICATE_GRACE)
                    {
                        return Err(RegistrationError::DuplicateNode { node: self.record.id.0 });
                    }
                }
                Ok(_) | Err(_) => {
                    self.check_rejected(&mut rejected)?;
                    self.log_waiting(&mut last_logged, &self.wait_reason());
                }
            }
            if self.parts.stopping.is_triggered() {
                return Ok(());
            }
            self.pause().await;
        }
    }

    /// Fails if peers reject this node permanently: the rejection has lasted longer than they need to forget
    /// this node's previous process.
    fn check_rejected(&self, seen: &mut ConditionTimer<()>) -> Result<(), RegistrationError> {
        let cluster = &self.parts.cluster;
        let reason = cluster.peers.problems().into_iter().find_map(|problem| match problem {
            PeerProblem::Rejected(HandshakeRejection::DuplicateNode { .. }) => {
                Some(RegistrationError::DuplicateNode { node: self.record.id.0 })
            }
            PeerProblem::Rejected(other @ HandshakeRejection::Cluster { .. })
                if recovery_from_rejection(&other).is_none() =>
            {
                Some(RegistrationError::Rejected(other.to_string()))
            }
            _ => None,
        });
        let now = self.parts.clock.now().mono;
        let lasts = seen.observe(reason.as_ref().map(|_| ((), now)), DUPLICATE_GRACE);
        reason.filter(|_| lasts).map_or(Ok(()), Err)
    }

    /// Sends a heartbeat. Returns `None` if no controller responded.
    async fn send_heartbeat(&self, intent: HeartbeatIntent) -> Option<CommandResponse> {
        let replicas = self.parts.cluster.groups.replicas();
        let request = HeartbeatRequest {
            node: self.record.id.0,
            epoch: self.epoch.load(Ordering::Acquire),
            applied: self.parts.metadata.image().end().0,
            intent,
            disk_full: replicas.as_ref().is_some_and(|all| all.has_full_disk()),
            replica_memory: replicas.map(|all| all.memory().replicas_allowed() as u64),
            disk_epochs: self.disk_epochs.reported(),
            topic_defaults: Some(self.parts.metadata.topic_defaults()),
            log_dirs: Some(self.parts.metadata.log_dirs().clone()),
        };
        let result = self
            .parts
            .controller_client
            .send(&self.parts.cluster, &ControllerCommand::Heartbeat(request), HEARTBEAT_TIMEOUT)
            .await;
        result.ok().map(|done| done.answer)
    }

    /// Keeps the session alive until the broker stops.
    pub async fn run(self: Arc<Self>, failures: TaskReporter) {
        let mut stopping = self.parts.stopping.clone();
        let configured = self.parts.config.get().broker.node.heartbeat_interval;
        let interval = configured.min(HEARTBEAT_INTERVAL_MAX);
        while stopping.pause(&self.parts.clock, interval).await.is_continue() {
            failures.record(&Subject::Broker, &self.renew_session().await);
        }
    }

    /// Sends a heartbeat and acts on the response. An error says why the broker has no working session.
    async fn renew_session(&self) -> Result<(), String> {
        match self.send_heartbeat(HeartbeatIntent::Running).await {
            Some(CommandResponse::Heartbeat { fenced: false }) => self.check_disk_epochs().await,
            // A broker that was unregistered during a network partition no longer receives the metadata log.
            Some(CommandResponse::Heartbeat { fenced: true }) => {
                let _retried = tokio::time::timeout(HEARTBEAT_TIMEOUT, self.request_follow()).await;
                Err("the controller keeps it fenced".to_owned())
            }
            Some(CommandResponse::Refused { code, message }) => {
                tracing::warn!(
                    code,
                    reason = message,
                    "the controller rejected a heartbeat; registering again"
                );
                if let Err(error) = self.register().await {
                    tracing::error!(%error, "cannot register again: this broker is no longer in the cluster");
                    return Err(error.to_string());
                }
                Err(format!("the controller rejects its heartbeats: {message}"))
            }
            _ => Err("no controller responds to its heartbeats".to_owned()),
        }
    }

    /// Announces a controlled shutdown, so that no more leaderships are transferred to this broker.
    pub async fn announce_shutdown(&self) {
        self.send_intent(HeartbeatIntent::ShuttingDown, ANNOUNCE_TIMEOUT).await;
    }

    /// Sends the final heartbeat: this broker no longer leads anything and stops.
    pub async fn leave(&self) {
        self.disk_epochs.on_shutdown().await;
        self.send_intent(HeartbeatIntent::Stopped, LEAVE_TIMEOUT).await;
    }

    async fn send_intent(&self, intent: HeartbeatIntent, timeout: Duration) {
        // Without a majority the state cannot be committed, and nothing depends on it.
        let response = tokio::time::timeout(timeout, self.send_heartbeat(intent)).await;
        // A shutdown sends two of these heartbeats; one line is enough.
        if !matches!(response, Ok(Some(_))) && matches!(intent, HeartbeatIntent::Stopped) {
            tracing::info!("shutting down without notifying a controller: none is active");
        }
    }

    fn wait_reason(&self) -> String {
        let cluster = &self.parts.cluster;
        if cluster.controller().node.is_some() {
            return CONTROLLER_BUSY.to_owned();
        }
        let mut reached = cluster.addresses.nodes();
        reached.retain(|node| cluster.peers.is_connected(*node));
        // A node learns who the controller is only over the connections that others open to it.
        if reached.is_empty() || reached.iter().any(|node| cluster.peers.has_claims_from(*node)) {
            return NO_MAJORITY.to_owned();
        }
        let reached: Vec<String> = reached.iter().map(ToString::to_string).collect();
        format!(
            "this node reaches node {}, but gets no connection back at {}, the address that it \
             announced: the other nodes must be able to resolve and reach it; check \
             advertised.listeners, controller.quorum.voters and the firewall",
            reached.join(", "),
            self.follower.address
        )
    }

    /// Logs the reason for waiting and any peer link problems, at a limited rate.
    fn log_waiting(&self, last_logged: &mut MonoTime, text: &str) {
        let now = self.parts.clock.now().mono;
        if now.since(*last_logged) > LOG_INTERVAL {
            *last_logged = now;
            let known = self.parts.cluster.peers.problems();
            let known = known.iter().map(ToString::to_string);
            let all: Vec<String> = std::iter::once(text.to_owned()).chain(known).collect();
            tracing::warn!("{}", all.join("; "));
        }
    }

    async fn pause(&self) {
        let next = self.parts.clock.now().mono.plus(RETRY_INTERVAL);
        self.parts.clock.sleep_until(next).await;
    }
}

/// Whether retrying a registration rejected with this code is useless. The retriable codes mean that the
/// broker's previous process is still registered, or was when the controller decided.
const fn is_fatal(code: ErrorCode) -> bool {
    !matches!(code, ErrorCode::DuplicateBrokerRegistration | ErrorCode::StaleBrokerEpoch)
}

/// Tracks how long a condition has held continuously for the same reason.
#[derive(Debug, Default)]
struct ConditionTimer<K> {
    since: Option<(K, MonoTime)>,
    observed_at: MonoTime,
}

impl<K: PartialEq> ConditionTimer<K> {
    /// Records the current condition, or its absence. Returns whether it has held for longer than `span`.
    fn observe(&mut self, now: Option<(K, MonoTime)>, span: Duration) -> bool {
        let Some((reason, at)) = now else {
            self.since = None;
            return false;
        };
        self.observed_at = at;
        match &self.since {
            Some((before, since)) if *before == reason => at.since(*since) > span,
            _ => {
                self.since = Some((reason, at));
                false
            }
        }
    }

    /// Records a condition reported in a response. A long time without one resets the timer, because the
    /// state meanwhile is unknown: the controller was away, or this process was paused.
    fn observe_response(&mut self, now: (K, MonoTime), span: Duration) -> bool {
        if now.1.since(self.observed_at) > span / 2 {
            self.since = None;
        }
        self.observe(Some(now), span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_counts_only_if_it_persists_for_the_same_reason() {
        let at = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let mut timer = ConditionTimer::default();
        let mut note = |reason: Option<i32>, seconds| {
            timer.observe(reason.map(|reason| (reason, at(seconds))), Duration::from_secs(6))
        };
        assert!(!note(Some(1), 100), "the first attempt starts the timer");
        assert!(!note(Some(1), 106));
        assert!(note(Some(1), 107));
        assert!(!note(Some(2), 108), "a new controller resets the timer");
        assert!(!note(None, 110));
        assert!(!note(Some(2), 115), "a gap resets the timer");
        assert!(note(Some(2), 122));
    }

    #[test]
    fn a_conflict_with_an_earlier_registration_is_retried() {
        assert!(!is_fatal(ErrorCode::StaleBrokerEpoch));
        assert!(!is_fatal(ErrorCode::DuplicateBrokerRegistration));
        assert!(is_fatal(ErrorCode::InvalidRegistration));
    }

    /// The broker is rejected as a duplicate once before a network partition, and once after it.
    #[test]
    fn the_time_without_a_response_does_not_count() {
        let at = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let mut timer = ConditionTimer::default();
        let mut observe = |time| timer.observe_response(((), at(time)), Duration::from_secs(6));
        assert!(!observe(100));
        assert!(!observe(108), "the broker was cut off");
        assert!(!observe(111));
        assert!(!observe(114));
        assert!(observe(115), "the condition persists");
    }
}
