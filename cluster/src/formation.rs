//! Forms or joins a cluster by probing the listed controllers in rounds, and logs the progress.
//!
//! `coordinator::formation` makes the decision.
//! Invariant: a formation is on disk before any other node learns of it.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::formation::{
    Formation, FormationDecision, FormationStatus, FormingNode, ProbeRound, Recovery,
    awaits_minority, decide,
};
use ottla_platform::clock::Clock;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::kafka_uuid_text;
use ottla_replication::peer::{HandshakeRejection, PeerError, Peers};

use super::control::ControlRouter;
use super::identity::{Identity, IdentityError, IdentityFile};

/// The interval between rounds, and so the longest delay in finding a formation.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of one probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The timeout of a probe whose response is optional: nodes may start one after the other.
const VERIFY_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval between log lines while waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Peers forget this node's previous process within this time. A process that they still report afterwards is
/// a duplicate.
const DUPLICATE_GRACE: Duration = Duration::from_secs(3);

/// Why this node cannot form or join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    #[error("{0}")]
    Rejected(String),
    #[error(
        "the cluster was recovered from another node (`ottla cluster recover`): start this node again, and \
         it rejoins with that node's metadata"
    )]
    Recovered,
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// The recovery that separates two nodes of one cluster, if that is the reason for the rejection.
pub(crate) fn recovery_from_rejection(rejection: &HandshakeRejection) -> Option<Recovery> {
    let HandshakeRejection::Cluster { ours, theirs, .. } = rejection else { return None };
    Recovery::between(ours, theirs)
}

/// Logs why no cluster has formed yet.
fn log_waiting(reasons: &[String], awaits_minority: bool) {
    tracing::warn!(
        "no cluster yet: {}; the cluster forms once every listed controller is up: start it, or \
         correct its address in controller.quorum.voters or controller.quorum.bootstrap.servers, \
         which is that of its CONTROLLER listener",
        reasons.join("; ")
    );
    if awaits_minority {
        // Testcontainers waits for the quoted words, and with few threads starts the remaining nodes only
        // then. The last node never gets here, so a wait for all nodes still ends with a working cluster.
        tracing::warn!(
            "most controllers are up, so Kafka would log 'Transitioning from RECOVERY to RUNNING' \
             now; this node is not ready until the others are up too, because they may have the \
             data of an existing cluster"
        );
    }
}

/// Forms a new cluster or finds an existing one.
pub(crate) struct Bootstrapper<'a> {
    pub(crate) peers: &'a Arc<Peers>,
    pub(crate) control: &'a ControlRouter,
    pub(crate) file: &'a IdentityFile,
    pub(crate) clock: &'a Clock,
    pub(crate) random: &'a RandomSource,
    /// Whether a cluster that this node forms requires its brokers to authenticate.
    pub(crate) requires_auth: bool,
    /// The reason why this node must not form a cluster, if any. It may still join one.
    pub(crate) join_only_reason: Option<String>,
    /// The cluster id to use if this node forms the cluster.
    pub(crate) preset_cluster_id: Option<String>,
}

impl Bootstrapper<'_> {
    /// Runs rounds until this node belongs to a cluster, and persists the formation.
    ///
    /// # Errors
    /// A problem that the operator has to fix first.
    pub(crate) async fn run(
        &self,
        me: &FormingNode,
        identity: &mut Identity,
    ) -> Result<Formation, FormationError> {
        let mut last_logged = None;
        let began = self.clock.now().mono;
        loop {
            let (round, duplicate) = self.probe_all(me).await;
            if let Some(reason) = duplicate
                && self.clock.now().mono.since(began) > DUPLICATE_GRACE
            {
                return Err(FormationError::Rejected(reason));
            }
            let formation = match self.check_local_data(decide(me, &round))? {
                FormationDecision::Reject(reason) => return Err(FormationError::Rejected(reason)),
                FormationDecision::Form(voters) => {
                    if let Some(reason) = &self.join_only_reason {
                        return Err(FormationError::Rejected(reason.clone()));
                    }
                    let random_id = || kafka_uuid_text(self.random.next_uuid());
                    let cluster_id = self.preset_cluster_id.clone().unwrap_or_else(random_id);
                    tracing::info!(
                        cluster_id,
                        voters = voters.len(),
                        "this node forms the cluster"
                    );
                    let closed = self.requires_auth;
                    Some(Formation { cluster_id, voters, closed, recovery: None })
                }
                FormationDecision::Join(formation) => {
                    tracing::info!(
                        cluster_id = formation.cluster_id,
                        "this node joins the cluster"
                    );
                    Some(formation)
                }
                FormationDecision::Wait(reasons) => {
                    let now = self.clock.now().mono;
                    if last_logged.is_none_or(|at| now.since(at) > LOG_INTERVAL) {
                        if last_logged.is_some() {
                            log_waiting(&reasons, awaits_minority(me, &round));
                        }
                        last_logged = Some(now);
                    }
                    None
                }
            };
            if let Some(formation) = formation {
                identity.formation = Some(formation.clone());
                self.file.write(identity)?;
                if formation.recovery.is_some() {
                    // While it had no cluster, this node also accepted links from before the recovery.
                    return Err(FormationError::Recovered);
                }
                self.control.update_node_info(|info| info.formation = Some(formation.clone()));
                return Ok(formation);
            }
            let next = self.clock.now().mono.plus(ROUND_INTERVAL);
            self.clock.sleep_until(next).await;
        }
    }

    /// A node that kept partitions but lost its metadata may only join the cluster that they belong to.
    fn check_local_data(
        &self,
        verdict: FormationDecision,
    ) -> Result<FormationDecision, IdentityError> {
        let Some(own) = self.file.lost_metadata_disk()? else { return Ok(verdict) };
        let is_foreign = match &verdict {
            FormationDecision::Form(_) => true,
            FormationDecision::Join(formation) => formation.cluster_id != own,
            FormationDecision::Wait(_) | FormationDecision::Reject(_) => false,
        };
        if !is_foreign {
            return Ok(verdict);
        }
        Ok(FormationDecision::Reject(format!(
            "log.dirs holds data of cluster {own}, and no listed controller belongs to it: mount the first \
             log directory, list the right controllers, or empty all log directories"
        )))
    }

    /// For a node that already belongs to a cluster: fails if the listed controllers belong to another one.
    /// One foreign node among this cluster's nodes is no error here; the peer links report it.
    ///
    /// Also stops the startup of a node that missed a recovery, before it acts on its old metadata.
    pub(crate) async fn verify_cluster(
        peers: &Peers,
        list: &[String],
        file: &IdentityFile,
    ) -> Result<(), FormationError> {
        let probes = list.iter().map(|address| peers.probe(address, VERIFY_TIMEOUT));
        let (mut mismatch, mut has_peer) = (None, false);
        for response in futures_util::future::join_all(probes).await {
            match response {
                Ok(info) => has_peer |= info.node != peers.me(),
                Err(PeerError::Rejected(other @ HandshakeRejection::Cluster { .. })) => {
                    let Some(recovery) = recovery_from_rejection(&other) else {
                        mismatch = Some(other);
                        continue;
                    };
                    if file.record_recovery(recovery)? {
                        return Err(FormationError::Recovered);
                    }
                }
                Err(_) => {}
            }
        }
        mismatch
            .filter(|_| !has_peer)
            .map_or(Ok(()), |other| Err(FormationError::Rejected(other.to_string())))
    }

    /// Probes all listed controllers. Returns their responses, and the reason if one reports another process
    /// with this node id.
    async fn probe_all(&self, me: &FormingNode) -> (ProbeRound, Option<String>) {
        let probes = me.list.iter().map(|address| async move {
            let response = self.peers.probe(address, PROBE_TIMEOUT).await;
            let duplicate = match &response {
                Err(PeerError::Rejected(duplicate @ HandshakeRejection::DuplicateNode { .. })) => {
                    Some(duplicate.to_string())
                }
                _ => None,
            };
            let response = match response {
                Ok(info) => serde_json::from_slice::<FormationStatus>(&info.node_info)
                    .map_err(|error| format!("cannot parse its response: {error}")),
                Err(error) => Err(error.to_string()),
            };
            (address.clone(), response, duplicate)
        });
        let (mut round, mut reason) = (ProbeRound::new(), None);
        for (address, response, duplicate) in futures_util::future::join_all(probes).await {
            round.insert(address, response);
            reason = reason.or(duplicate);
        }
        (round, reason)
    }
}
