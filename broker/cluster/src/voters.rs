//! Changing who votes on the metadata.
//!
//! Owns: carrying AddRaftVoter and RemoveRaftVoter out on the metadata log's group, where this node leads it.
//! Never: whether that is allowed (`coordinator::metadata::Quorum`). Invariants: one change at a time; a node
//! votes only once it has all of the log, so that its vote costs no time.

mod replacement;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::{METADATA_TOPIC, MetadataService};
use ottla_config::BrokerConfig;
use ottla_config::listener::ListenerRole;
use ottla_coordinator::metadata::{KRAFT_VERSION, Quorum, VoterError, VoterKey};
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::stop::Stopping;
use ottla_protocol::model::{MonoTime, NodeId, TopicPartition};
use ottla_replication::raft::{Group, GroupError, Removed, ReplicaId};
use ottla_replication::replicas::Replicas;

use self::replacement::Step;
use crate::Cluster;

/// A follower that had everything this recently may vote.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(1_000);
/// Between two looks at a follower that lags.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long one that lags is waited for at most.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// For a majority to commit the change (Kafka's `controller.quorum.request.timeout.ms`).
const COMMIT_WITHIN: Duration = Duration::from_secs(10);

/// Why the voters stay, or may have changed all the same.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Refused(#[from] VoterError),
    /// This node is not, or no longer, the active controller.
    #[error("this node does not lead the metadata")]
    NotLeader,
}

/// A node that is to vote.
#[derive(Clone, Debug)]
pub struct Addition {
    pub key: VoterKey,
    pub cluster_id: Option<String>,
    /// Names with `host:port`. None at all means those that the node registered with.
    pub listeners: Vec<(String, String)>,
    pub within: Duration,
    pub answer: When,
}

/// When a change is answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum When {
    Committed,
    /// As soon as it is under way.
    Begun,
}

fn replica(key: VoterKey) -> ReplicaId {
    ReplicaId { node: key.node, directory: key.directory }
}

/// Changes the voters, for a client that asks this node.
#[derive(Debug)]
pub struct Voters {
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    /// Set where there are other nodes.
    pub cluster: Option<Arc<Cluster>>,
    pub replicas: Arc<Replicas>,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
    pub stopping: Stopping,
}

impl Voters {
    /// Who votes now, alone or not.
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

    /// Lets a node that follows the log vote.
    ///
    /// # Errors
    /// Kafka's reasons; `Lagging` also where the node does not follow the log at all.
    pub async fn add(&self, addition: Addition) -> Result<(), ChangeError> {
        let key = addition.key;
        let listener = self.listener(&addition);
        let Some(cluster) = &self.cluster else {
            self.quorum().with(key, addition.cluster_id.as_deref(), listener.map(|_| ()))?;
            // Nobody follows a log that is kept alone.
            return Err(VoterError::Lagging(key).into());
        };
        let turn = Arc::clone(&cluster.voter_change).try_lock_owned();
        let turn = turn.map_err(|_| VoterError::Pending)?;
        if !cluster.controller().here {
            return Err(ChangeError::NotLeader);
        }
        let address = listener.as_ref().ok().cloned().flatten();
        self.quorum().with(key, addition.cluster_id.as_deref(), listener.map(|_| ()))?;
        if let Some(address) = address {
            cluster.addresses.introduce(key.node, address);
            cluster.peers.addresses_changed();
        }
        let deadline = self.clock.now().mono.plus(addition.within.min(CATCH_UP_MAX));
        if !self.caught_up(cluster, key, deadline).await {
            return Err(VoterError::Lagging(key).into());
        }
        tracing::info!(voter = %key, "a node comes to vote on the metadata");
        let group = Arc::clone(&cluster.metadata);
        let change = async move {
            let changed = group.add_voters(BTreeSet::from([replica(key)])).await;
            drop(turn);
            changed
        };
        match addition.answer {
            When::Committed => committed(change).await,
            When::Begun => {
                tokio::spawn(change);
                Ok(())
            }
        }
    }

    /// Takes a node's vote. It goes on following the log where its directory is still in use.
    ///
    /// # Errors
    /// Kafka's reasons.
    pub async fn remove(&self, key: VoterKey, cluster_id: Option<&str>) -> Result<(), ChangeError> {
        let Some(cluster) = &self.cluster else {
            self.quorum().without(key, cluster_id)?;
            return Ok(());
        };
        let _turn = cluster.voter_change.try_lock().map_err(|_| VoterError::Pending)?;
        if !cluster.controller().here {
            return Err(ChangeError::NotLeader);
        }
        self.quorum().without(key, cluster_id)?;
        let image = self.metadata.image();
        let in_use = image
            .broker(key.node)
            .is_some_and(|broker| broker.registration.directories.contains(&key.directory));
        // One that has just come may not have registered yet.
        let follows =
            cluster.hears(key.node) && has_all(&cluster.metadata, key, self.clock.now().mono);
        // An emptied disk: what voted from there had everything a moment ago, and is no more.
        let emptied = cluster.peers.has_directory(key.node, key.directory) == Some(false);
        let then = if !emptied && (in_use || follows) { Removed::Stay } else { Removed::Go };
        tracing::info!(voter = %key, ?then, "a node leaves the voters on the metadata");
        let gone = BTreeSet::from([replica(key)]);
        committed(cluster.metadata.remove_voters(gone, then)).await
    }

    /// Stops replicating the metadata to a broker that was unregistered. A voter is not affected.
    pub async fn remove_observer(&self, node: NodeId) {
        let Some(cluster) = self.cluster.as_ref().filter(|of| !of.hears(node)) else { return };
        let _turn = cluster.voter_change.lock().await;
        let gone: BTreeSet<ReplicaId> =
            cluster.metadata.membership().learner_ids().filter(|of| of.node == node).collect();
        if !gone.is_empty()
            && let Err(error) = committed(cluster.metadata.remove_learners(gone)).await
        {
            tracing::warn!(%node, %error, "the broker remains an observer; repeat `ottla broker remove`");
        }
    }

    /// Where controllers reach the node: as the request says, or as the node registered. The name of the
    /// listener that is missing where neither does.
    fn listener(&self, addition: &Addition) -> Result<Option<String>, String> {
        let names = controller_listeners(&self.config.get().broker);
        let given = addition.listeners.iter().find(|(name, _)| names.contains(name));
        if let Some((_, address)) = given {
            return Ok(Some(address.clone()));
        }
        let image = self.metadata.image();
        let registered = image.broker(addition.key.node).is_some_and(|broker| {
            broker.registration.endpoints.iter().any(|end| names.contains(&end.listener))
        });
        if addition.listeners.is_empty() && registered {
            return Ok(None);
        }
        Err(names.first().cloned().unwrap_or_default())
    }

    async fn caught_up(&self, cluster: &Cluster, key: VoterKey, deadline: MonoTime) -> bool {
        loop {
            let now = self.clock.now().mono;
            if has_all(&cluster.metadata, key, now) {
                return true;
            }
            if now >= deadline || self.stopping.has_begun() {
                return false;
            }
            self.clock.sleep_until(now.plus(LOOK_EVERY)).await;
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

/// What is left to do after a change of voters: its end, where another controller began it or it took longer
/// than whoever asked for it would wait; and another controller, where this one has lost its vote and goes on
/// as a learner. `None` where nothing is left.
pub(crate) fn left_half_done(
    cluster: &Cluster,
) -> Option<impl Future<Output = ()> + Send + 'static> {
    let group = Arc::clone(&cluster.metadata);
    let changing = group.is_changing();
    if !(changing || leads_without_vote(&group)) || !cluster.controller().here {
        return None;
    }
    let turn = Arc::clone(&cluster.voter_change).try_lock_owned().ok()?;
    Some(async move {
        if changing {
            tracing::info!("a change of the voters on the metadata is ended");
            // Whoever loses its vote may still have use for the log.
            if let Err(error) = group.end_change(Removed::Stay).await {
                tracing::debug!(%error, "the voters on the metadata go on changing");
            }
        } else if let Some(heir) = group.heir(|_| true) {
            tracing::info!(%heir, "this controller votes no more, and hands over");
            if let Err(error) = group.transfer(heir).await {
                tracing::debug!(%error, "the controller stays for now");
            }
        }
        drop(turn);
    })
}

/// The next membership change that a replaced disk needs, on the active controller.
pub(crate) fn replace_disk(cluster: &Cluster) -> Option<impl Future<Output = ()> + Send + 'static> {
    if !cluster.controller().here || cluster.metadata.is_changing() {
        return None;
    }
    let group = Arc::clone(&cluster.metadata);
    let membership = group.membership();
    let mut voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
    let learners: Vec<ReplicaId> = membership.learner_ids().collect();
    let caught_up = |ReplicaId { node, directory }| {
        has_all(&group, VoterKey { node, directory }, group.now().mono)
    };
    let step = replacement::next_step(&voters, &learners, |of| exists(cluster, of), caught_up)?;
    let turn = Arc::clone(&cluster.voter_change).try_lock_owned().ok()?;
    Some(async move {
        // An operator's change may have ended between the decision and the lock.
        if group.membership() != membership {
            return;
        }
        let changed = match step {
            Step::RemoveLearner(gone) => group.remove_learners(BTreeSet::from([gone])).await,
            Step::Replace { old, new } => {
                voters.remove(&old);
                voters.insert(new);
                group.change_voters(voters).await.inspect(|()| {
                    tracing::info!(%old, %new, "moved a metadata vote to the node's new disk");
                })
            }
        };
        if let Err(error) = changed {
            tracing::debug!(?step, %error, "the metadata quorum is unchanged; retrying");
        }
        drop(turn);
    })
}

/// Whether a replica's node still has its directory; `None` while the node is not connected.
fn exists(cluster: &Cluster, replica: ReplicaId) -> Option<bool> {
    if replica.node == cluster.me {
        return Some(replica == cluster.metadata.replica());
    }
    cluster.peers.has_directory(replica.node, replica.directory)
}

/// How many voters this node does not hear, or knows to have lost their disk.
#[must_use]
pub fn missing(cluster: &Cluster) -> usize {
    let is_missing =
        |of: &ReplicaId| !cluster.hears(of.node) || exists(cluster, *of) == Some(false);
    cluster.metadata.membership().voter_ids().filter(is_missing).count()
}

/// Openraft lets go of leaders that leave a group, and of none that stays as a learner.
fn leads_without_vote(group: &Group) -> bool {
    let (membership, me) = (group.membership(), group.replica());
    let votes = membership.voter_ids().any(|voter| voter == me);
    !votes && membership.get_node(&me).is_some()
}

async fn committed(
    change: impl Future<Output = Result<(), GroupError>>,
) -> Result<(), ChangeError> {
    match tokio::time::timeout(COMMIT_WITHIN, change).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(GroupError::NotLeader(_))) => Err(ChangeError::NotLeader),
        Ok(Err(GroupError::Absent(_, missing))) => {
            Err(VoterError::Absent(missing.into_iter().map(|of| of.node).collect()).into())
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "the voters are not changed");
            Err(VoterError::NotCommitted.into())
        }
        Err(_) => Err(VoterError::NotCommitted.into()),
    }
}

fn has_all(group: &Group, key: VoterKey, now: MonoTime) -> bool {
    let recent = |at: MonoTime| now.since(at) < CAUGHT_UP_WITHIN;
    let mut followers = group.followers().into_iter();
    replica(key) == group.replica()
        || followers.any(|of| of.replica == replica(key) && of.caught_up.is_some_and(recent))
}
