//! Changes the voters of the metadata quorum.
//!
//! Executes AddRaftVoter and RemoveRaftVoter on the metadata group while this node leads it.
//! `coordinator::metadata::Quorum` validates the change.
//! Invariants: there is one change at a time. A node becomes a voter only once it has caught up, so that it
//! does not delay commits, and has stored the other voters' addresses.

mod replacement;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::{METADATA_TOPIC, MetadataService};
use ottla_config::BrokerConfig;
use ottla_config::balance::BalanceMode;
use ottla_config::listener::ListenerRole;
use ottla_coordinator::metadata::{KRAFT_VERSION, KeepAsObserver, Quorum, VoterError, VoterKey};
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::preemption::preemptible;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, NodeId, TopicPartition};
use ottla_replication::peer::AddressBook;
use ottla_replication::raft::{Group, GroupError, RemovedVoters, ReplicaId};
use ottla_replication::replicas::Replicas;

use self::replacement::Step;
use crate::{Cluster, voter_addresses};

/// A follower that was caught up this recently may become a voter.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(1_000);
/// The interval between checks of a lagging follower.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for a lagging follower.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for committing the change (Kafka's `controller.quorum.request.timeout.ms`).
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a voter change failed. After some errors it may still take effect.
#[derive(Debug, thiserror::Error)]
pub enum VoterChangeError {
    #[error(transparent)]
    Rejected(#[from] VoterError),
    /// This node is not, or no longer, the active controller.
    #[error("this node is not the active controller")]
    NotLeader,
}

/// A request to add a voter.
#[derive(Clone, Debug)]
pub struct VoterAddition {
    pub key: VoterKey,
    pub cluster_id: Option<String>,
    /// Listener names with `host:port`. If empty, the node's known address is used.
    pub listeners: Vec<(String, String)>,
    pub timeout: Duration,
    pub ack: AckWhen,
}

/// When a voter change is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AckWhen {
    Committed,
    /// As soon as the change has started.
    Started,
}

fn replica(key: VoterKey) -> ReplicaId {
    ReplicaId { node: key.node, directory: key.directory }
}

/// Changes the voters on a client's request.
#[derive(Debug)]
pub struct Voters {
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    /// `None` on a standalone node.
    pub cluster: Option<Arc<Cluster>>,
    pub replicas: Arc<Replicas>,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
    pub stopping: StopSignal,
}

impl Voters {
    /// The current quorum. A standalone node is its only voter.
    fn quorum(&self) -> Quorum {
        let image = self.metadata.image();
        let key =
            |replica: ReplicaId| VoterKey { node: replica.node, directory: replica.directory };
        let voters = match &self.cluster {
            Some(cluster) => cluster.metadata.membership().voter_ids().map(key).collect(),
            None => {
                let log = TopicPartition::new(METADATA_TOPIC, 0);
                let directory = self.replicas.directory_of(&log).unwrap_or_default();
                BTreeSet::from([VoterKey { node: self.me, directory }])
            }
        };
        Quorum {
            cluster_id: image.cluster_id().to_owned(),
            voters,
            kraft_version: image.feature_level(KRAFT_VERSION),
        }
    }

    /// Promotes a learner of the metadata log to a voter.
    ///
    /// # Errors
    /// Kafka's errors; `Lagging` also if the node does not follow the log at all.
    pub async fn add(&self, addition: VoterAddition) -> Result<(), VoterChangeError> {
        let key = addition.key;
        let listener = self.listener(&addition);
        let Some(cluster) = &self.cluster else {
            self.quorum().with_voter(key, addition.cluster_id.as_deref(), listener.map(|_| ()))?;
            // A standalone node's log has no followers.
            return Err(VoterError::Lagging(key).into());
        };
        let guard = Arc::clone(&cluster.voter_change).try_lock_owned();
        let guard = guard.map_err(|_| VoterError::Pending)?;
        if !cluster.controller().is_local {
            return Err(VoterChangeError::NotLeader);
        }
        let address = listener.as_ref().ok().cloned().flatten();
        self.quorum().with_voter(key, addition.cluster_id.as_deref(), listener.map(|_| ()))?;
        // A mistyped address must not replace one that works.
        if let Some(address) = address.filter(|_| !cluster.peers.is_connected(key.node)) {
            cluster.addresses.set_announced(key.node, address);
            cluster.peers.addresses_changed();
        }
        let deadline = self.clock.now().mono.plus(addition.timeout.min(CATCH_UP_TIMEOUT));
        if !self.await_caught_up(cluster, key, deadline).await {
            return Err(VoterError::Lagging(key).into());
        }
        tracing::info!(voter = %key, "adding a voter to the metadata quorum");
        let group = Arc::clone(&cluster.metadata);
        let change = async move {
            let changed = group.add_voters(BTreeSet::from([replica(key)])).await;
            drop(guard);
            changed
        };
        match addition.ack {
            AckWhen::Committed => await_commit(change).await,
            AckWhen::Started => {
                tokio::spawn(preemptible(change));
                Ok(())
            }
        }
    }

    /// Removes a voter for an operator, and keeps the balancer from adding it again.
    ///
    /// # Errors
    /// As [`Self::remove`].
    pub async fn remove_permanently(
        &self,
        key: VoterKey,
        cluster_id: Option<&str>,
    ) -> Result<(), VoterChangeError> {
        let mode = self.metadata.image().balance_mode(&self.config.get().broker.balance);
        // First, because a controller that has removed itself can write nothing.
        if mode != BalanceMode::Off && self.quorum().without_voter(key, cluster_id).is_ok() {
            match self.metadata.submit(KeepAsObserver { node: key.node }).await {
                Ok(()) => {}
                Err(ErrorCode::NotController) => return Err(VoterChangeError::NotLeader),
                Err(_) => return Err(VoterError::NotCommitted.into()),
            }
        }
        self.remove(key, cluster_id).await
    }

    /// Removes a voter. It remains a learner if its directory is still in use.
    ///
    /// # Errors
    /// Kafka's errors.
    pub async fn remove(
        &self,
        key: VoterKey,
        cluster_id: Option<&str>,
    ) -> Result<(), VoterChangeError> {
        let Some(cluster) = &self.cluster else {
            self.quorum().without_voter(key, cluster_id)?;
            return Ok(());
        };
        let _guard = cluster.voter_change.try_lock().map_err(|_| VoterError::Pending)?;
        if !cluster.controller().is_local {
            return Err(VoterChangeError::NotLeader);
        }
        self.quorum().without_voter(key, cluster_id)?;
        let image = self.metadata.image();
        let in_use = image
            .broker(key.node)
            .is_some_and(|broker| broker.registration.directories.contains(&key.directory));
        // A node that has just joined may not have registered yet.
        let follows = cluster.is_alive(key.node)
            && is_caught_up(&cluster.metadata, key, self.clock.now().mono);
        // A wiped disk: its replica was caught up a moment ago, but no longer exists.
        let emptied = cluster.peers.has_directory(key.node, key.directory) == Some(false);
        let then = if !emptied && (in_use || follows) {
            RemovedVoters::KeepAsLearners
        } else {
            RemovedVoters::Remove
        };
        tracing::info!(voter = %key, ?then, "removing a voter from the metadata quorum");
        let removed = BTreeSet::from([replica(key)]);
        await_commit(cluster.metadata.remove_voters(removed, then)).await
    }

    /// Stops replicating the metadata to a broker that was unregistered. A voter is not affected.
    pub async fn remove_observer(&self, node: NodeId) {
        let Some(cluster) = self.cluster.as_ref().filter(|cluster| !cluster.is_alive(node)) else {
            return;
        };
        let _guard = cluster.voter_change.lock().await;
        let removed: BTreeSet<ReplicaId> = cluster
            .metadata
            .membership()
            .non_write_voter_ids()
            .filter(|learner| learner.node == node)
            .collect();
        if !removed.is_empty()
            && let Err(error) = await_commit(cluster.metadata.remove_learners(removed)).await
        {
            tracing::warn!(%node, %error, "the broker remains an observer; repeat `ottla broker remove`");
        }
    }

    /// The node's controller address from the request, or `None` to use the known one. If there is
    /// neither, the error is the name of the missing listener.
    fn listener(&self, addition: &VoterAddition) -> Result<Option<String>, String> {
        let names = controller_listeners(&self.config.get().broker);
        let given = addition.listeners.iter().find(|(name, _)| names.contains(name));
        if let Some((_, address)) = given {
            return Ok(Some(address.clone()));
        }
        let (image, node) = (self.metadata.image(), addition.key.node);
        let is_known = match image.broker(node) {
            Some(broker) => {
                broker.registration.endpoints.iter().any(|one| names.contains(&one.listener))
            }
            // A dedicated controller does not register. It announces its address when it connects.
            None => self.cluster.as_ref().is_some_and(|one| one.addresses.address(node).is_some()),
        };
        if addition.listeners.is_empty() && is_known {
            return Ok(None);
        }
        Err(names.first().cloned().unwrap_or_default())
    }

    async fn await_caught_up(&self, cluster: &Cluster, key: VoterKey, deadline: MonoTime) -> bool {
        loop {
            let now = self.clock.now().mono;
            if is_caught_up(&cluster.metadata, key, now)
                && voter_addresses::are_stored_by(cluster, key.node).await
            {
                return true;
            }
            if now >= deadline || self.stopping.is_triggered() {
                return false;
            }
            self.clock.sleep_until(now.plus(POLL_INTERVAL)).await;
        }
    }
}

/// The names of listeners that controllers use among themselves.
pub(crate) fn controller_listeners(config: &BrokerConfig) -> Vec<String> {
    let all = config.listeners.listeners.iter();
    let controllers = all.filter(|listener| listener.role == ListenerRole::Controller);
    let mut names: Vec<String> = controllers.map(|listener| listener.name.clone()).collect();
    if !names.iter().any(|name| name == "CONTROLLER") {
        names.push("CONTROLLER".to_owned());
    }
    names
}

/// The work left after a voter change, if any. It finishes a change that another controller started or whose
/// requester timed out, and transfers leadership if this controller has become a learner.
pub(crate) fn finish_pending_change(
    cluster: &Cluster,
) -> Option<impl Future<Output = Result<(), GroupError>> + Send + 'static> {
    let group = Arc::clone(&cluster.metadata);
    let changing = group.is_joint();
    if !(changing || leads_without_vote(&group)) || !cluster.controller().is_local {
        return None;
    }
    let guard = Arc::clone(&cluster.voter_change).try_lock_owned().ok()?;
    Some(async move {
        let _guard = guard;
        if changing {
            tracing::info!("finishing an interrupted change of the metadata voters");
            // A removed voter may still need the log.
            group.finish_joint_change(RemovedVoters::KeepAsLearners).await?;
        } else if let Some(successor) = group.transfer_target(|_| true) {
            tracing::info!(%successor, "this controller is no longer a voter; transferring leadership");
            group.transfer_leadership(successor).await?;
        }
        Ok(())
    })
}

/// The next membership change that a replaced disk needs, on the active controller.
pub(crate) fn replace_disk(
    cluster: &Cluster,
) -> Option<impl Future<Output = Result<(), GroupError>> + Send + 'static> {
    if !cluster.controller().is_local || cluster.metadata.is_joint() {
        return None;
    }
    let group = Arc::clone(&cluster.metadata);
    let membership = group.membership();
    let mut voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
    let learners: Vec<ReplicaId> = membership.non_write_voter_ids().collect();
    let caught_up = |ReplicaId { node, directory }| {
        is_caught_up(&group, VoterKey { node, directory }, group.now().mono)
    };
    let step =
        replacement::next_step(&voters, &learners, |id| directory_exists(cluster, id), caught_up)?;
    let guard = Arc::clone(&cluster.voter_change).try_lock_owned().ok()?;
    Some(async move {
        // An operator's change may have ended between the decision and the lock.
        if group.membership() != membership {
            return Ok(());
        }
        let changed = match step {
            Step::RemoveLearner(removed) => group.remove_learners(BTreeSet::from([removed])).await,
            Step::Replace { old, new } => {
                voters.remove(&old);
                voters.insert(new);
                group.change_voters(voters).await.inspect(|()| {
                    tracing::info!(%old, %new, "moved a metadata vote to the node's new disk");
                })
            }
        };
        drop(guard);
        changed
    })
}

/// Whether a replica's node still has its directory; `None` while the node is not connected.
fn directory_exists(cluster: &Cluster, replica: ReplicaId) -> Option<bool> {
    if replica.node == cluster.me {
        return Some(replica == cluster.metadata.replica());
    }
    cluster.peers.has_directory(replica.node, replica.directory)
}

/// How many voters are not alive, or are known to have lost their disk.
#[must_use]
pub fn unavailable_count(cluster: &Cluster) -> usize {
    let is_missing = |voter: &ReplicaId| {
        !cluster.is_alive(voter.node) || directory_exists(cluster, *voter) == Some(false)
    };
    cluster.metadata.membership().voter_ids().filter(is_missing).count()
}

/// Openraft makes a leader step down if it leaves the group, but not if it remains as a learner.
fn leads_without_vote(group: &Group) -> bool {
    let (membership, me) = (group.membership(), group.replica());
    let votes = membership.voter_ids().any(|voter| voter == me);
    !votes && membership.get_node(&me).is_some()
}

async fn await_commit(
    change: impl Future<Output = Result<(), GroupError>>,
) -> Result<(), VoterChangeError> {
    match tokio::time::timeout(COMMIT_TIMEOUT, change).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(GroupError::NotLeader(_))) => Err(VoterChangeError::NotLeader),
        Ok(Err(GroupError::VotersUnavailable(_, missing))) => {
            Err(VoterError::Absent(missing.into_iter().map(|voter| voter.node).collect()).into())
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot change the metadata voters");
            Err(VoterError::NotCommitted.into())
        }
        Err(_) => Err(VoterError::NotCommitted.into()),
    }
}

fn is_caught_up(group: &Group, key: VoterKey, now: MonoTime) -> bool {
    let recent = |at: MonoTime| now.since(at) < CAUGHT_UP_WITHIN;
    let mut followers = group.followers().into_iter();
    replica(key) == group.replica()
        || followers.any(|follower| {
            follower.replica == replica(key) && follower.caught_up.is_some_and(recent)
        })
}
