//! Starts and stops the Raft groups of the local replicas according to the metadata.
//!
//! It also reconciles the membership of the groups that this node leads. Elections and appends are elsewhere.
//!
//! The replicas assigned when the partition was created initialize the group's voters. The leader adds any
//! later replica, whether on a new disk or from a reassignment.

pub mod lost_entries;
mod members;
pub mod store_waits;
mod transfers;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use ottla_broker_metadata::service::METADATA_TOPIC_ID;
use ottla_config::BrokerConfig;
use ottla_coordinator::metadata::PartitionImage;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{NodeId, Offset, PartitionId, Uuid};
use ottla_replication::partition::Partition;
use ottla_replication::peer::{GroupNetwork, GroupRegistry, GroupStarter, Peers};
use ottla_replication::raft::{
    BackupCheck, Group, GroupError, GroupId, GroupParts, GroupSettings, LocalLog, NewFormation,
    OnDamage, ReplicaId, SnapshotContent, WitnessLink, notify_driver_of_changes, reidentify,
};
use ottla_replication::replicas::Replicas;
use parking_lot::Mutex;

pub use members::run as run_members;
pub use transfers::{
    LeaderTransfer, TransferResult, leave_while_slow, preferred_transfer, rebalance_leaders,
    request_transfers, transfer_all,
};
pub(crate) use transfers::{serve_transfer, transfer_leadership};
pub use witnesses::Witnesses;

use ottla_platform::clock::Clock;
use ottla_platform::failures::{RoundFailures, Subject};

/// The metadata log's group.
pub const METADATA_GROUP: GroupId = GroupId { topic: METADATA_TOPIC_ID, partition: PartitionId(0) };

/// Describes a group that should run on this node.
#[derive(Clone, Debug)]
pub(crate) struct GroupSpec {
    pub(crate) id: GroupId,
    pub(crate) partition: Arc<Partition>,
    /// Nodes of the replicas, preferred leader first.
    pub(crate) preference: Vec<NodeId>,
    /// The initial voters of a group without members; empty if the leader has to add this replica.
    pub(crate) voters: BTreeSet<ReplicaId>,
    /// Set if the group has a new formation.
    pub(crate) formed: Option<NewFormation>,
    /// A random key, for a replica that needs an id of its own.
    pub(crate) fresh_key: Uuid,
    pub(crate) may_have_backup: bool,
}

/// A replica that an unclean election has chosen, and that starts once it is compared with the backup.
#[derive(Debug)]
pub struct ElectedReplica {
    pub partition: Arc<Partition>,
    id: GroupId,
    formation: u32,
}

/// A group that should run on this node, and its instance if it is running.
///
/// Invariant: `Slot::lifecycle` is held to start or stop the group, so a partition never has two instances,
/// and has none after the group is removed.
#[derive(Debug)]
struct Slot {
    spec: Mutex<GroupSpec>,
    group: Mutex<Option<Arc<Group>>>,
    /// Set once the group is removed.
    removed: AtomicBool,
    /// See [`GroupStarter::awaits_files`].
    awaits_files: AtomicBool,
    /// Why the last start failed, if it did.
    start_error: Mutex<Option<Box<GroupError>>>,
    lifecycle: tokio::sync::Mutex<()>,
}

impl Slot {
    fn new(spec: GroupSpec) -> Arc<Self> {
        Arc::new(Self {
            spec: Mutex::new(spec),
            group: Mutex::default(),
            removed: AtomicBool::new(false),
            awaits_files: AtomicBool::new(false),
            start_error: Mutex::default(),
            lifecycle: tokio::sync::Mutex::default(),
        })
    }

    /// Whether the group has a newer formation than the one it was started with.
    fn has_new_formation(&self, spec: &GroupSpec) -> bool {
        let number = |item: &GroupSpec| item.formed.map_or(0, |formed| formed.number);
        number(spec) > number(&self.spec.lock())
    }

    fn failed_on_damage(&self) -> bool {
        self.start_error.lock().as_deref().is_some_and(GroupError::is_damaged_log)
    }

    fn awaiting_backup(&self) -> Option<ElectedReplica> {
        let is_waiting =
            matches!(self.start_error.lock().as_deref(), Some(GroupError::AwaitsBackup(_)));
        let GroupSpec { id, partition, formed, .. } = &*self.spec.lock();
        let formation = formed.filter(|_| is_waiting)?.number;
        Some(ElectedReplica { partition: Arc::clone(partition), id: *id, formation })
    }

    /// Updates the order of preferred leaders.
    fn set_preference(&self, preference: Vec<NodeId>) {
        self.spec.lock().preference.clone_from(&preference);
        if let Some(group) = &*self.group.lock() {
            group.set_preference(preference);
        }
    }

    /// Stops the instance, if there is one.
    async fn stop(&self) {
        let group = self.group.lock().take();
        if let Some(group) = group {
            group.stop().await;
        }
    }
}

/// The Raft groups of this broker's replicas.
pub struct LocalGroups {
    me: Weak<Self>,
    registry: Arc<GroupRegistry>,
    settings: GroupSettings,
    parts: OnceLock<(Arc<Peers>, Arc<Replicas>)>,
    slots: Mutex<BTreeMap<GroupId, Arc<Slot>>>,
    started_without_vote: tokio::sync::Notify,
}

impl std::fmt::Debug for LocalGroups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalGroups").finish_non_exhaustive()
    }
}

impl LocalGroups {
    pub(crate) fn new(
        registry: Arc<GroupRegistry>,
        clock: Clock,
        config: &BrokerConfig,
    ) -> Arc<Self> {
        let mut settings = GroupSettings::new(Arc::new(move || clock.now()));
        settings.lag_max = config.node.replica_lag_max;
        let majority_delay = |me: Weak<Self>| {
            move |nodes: &[NodeId]| {
                let peers = me.upgrade().and_then(|me| Some(Arc::clone(&me.parts.get()?.0)));
                peers.map(|peers| peers.majority_delay(nodes)).unwrap_or_default()
            }
        };
        Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            registry,
            settings: GroupSettings {
                majority_delay: Arc::new(majority_delay(Weak::clone(me))),
                ..settings
            },
            parts: OnceLock::new(),
            slots: Mutex::default(),
            started_without_vote: tokio::sync::Notify::new(),
        })
    }

    pub(crate) fn attach(&self, peers: &Arc<Peers>, replicas: &Arc<Replicas>) {
        // Called only once; a second call would be ignored.
        let _first = self.parts.set((Arc::clone(peers), Arc::clone(replicas)));
    }

    pub(crate) fn replicas(&self) -> Option<&Replicas> {
        self.parts.get().map(|(_, replicas)| &**replicas)
    }

    pub(crate) fn settings(&self) -> GroupSettings {
        self.settings.clone()
    }

    /// The link through which the groups reach their witnesses.
    pub fn witnesses(&self) -> &WitnessLink {
        &self.settings.witnesses
    }

    /// The group of a partition, while it runs here.
    pub(crate) fn get(&self, id: &GroupId) -> Option<Arc<Group>> {
        self.slots.lock().get(id)?.group.lock().clone()
    }

    /// Every running group.
    pub fn all(&self) -> Vec<Arc<Group>> {
        self.slots.lock().values().filter_map(|slot| slot.group.lock().clone()).collect()
    }

    /// Groups whose last start failed. One that stopped by itself keeps its instance until it is restarted.
    pub fn failed_to_start(&self) -> Vec<GroupId> {
        let mut stopped = self.registry.all_stopped();
        stopped.retain(|id| self.get(id).is_none());
        stopped
    }

    /// Why groups failed to start, except those that wait for a repair or the backup, which have tasks.
    pub fn start_failures(&self) -> RoundFailures {
        let failure = |id: GroupId| {
            let slot = self.slots.lock().get(&id).cloned()?;
            let cause = match slot.start_error.lock().as_deref()? {
                GroupError::AwaitsBackup(_) => return None,
                error if error.is_damaged_log() => return None,
                error => error.to_string(),
            };
            Some((Subject::partition(slot.spec.lock().partition.name()), cause))
        };
        self.registry.all_stopped().into_iter().filter_map(failure).collect()
    }

    /// Groups that cannot start before their logs are repaired.
    pub(crate) fn failed_on_damage(&self) -> BTreeSet<GroupId> {
        let is_damaged =
            |id: &GroupId| self.slots.lock().get(id).is_some_and(|slot| slot.failed_on_damage());
        self.registry.all_stopped().into_iter().filter(is_damaged).collect()
    }

    /// If the group failed to start on a damaged log, the offset up to which that log was written.
    pub(crate) fn damaged_log_end(&self, id: &GroupId) -> Option<Offset> {
        let slot = self.slots.lock().get(id).cloned();
        let slot = slot.filter(|slot| slot.failed_on_damage())?;
        let partition = Arc::clone(&slot.spec.lock().partition);
        // The open log may end at the damage.
        let journal = self.replicas()?.journal_of(partition.name())?.ok()?;
        let synced = journal.group(*id).map_or(Offset::ZERO, |known| known.synced);
        let durable = partition.try_inspect(|log, _| log.recovery_point()).unwrap_or(Offset::ZERO);
        Some(synced.max(durable).max(partition.log_end()))
    }

    /// The replica, if it waits for [`Self::start_elected`].
    pub fn awaiting_backup(&self, id: &GroupId) -> Option<ElectedReplica> {
        self.slots.lock().get(id)?.awaiting_backup()
    }

    /// Starts the group, unless there was another election meanwhile.
    pub async fn start_elected(&self, replica: ElectedReplica, backup: BackupCheck) {
        let Some(slot) = self.slots.lock().get(&replica.id).cloned() else { return };
        let _guard = slot.lifecycle.lock().await;
        if slot.awaiting_backup().is_some_and(|current| current.formation == replica.formation)
            && !slot.removed.load(Ordering::Relaxed)
        {
            self.start_locked(replica.id, &slot, OnDamage::StayOffline, backup).await;
        }
    }

    /// Groups that this node leads.
    pub fn led(&self) -> Vec<Arc<Group>> {
        let mut all = self.all();
        all.retain(|group| group.leadership().leader == Some(group.replica()));
        all
    }

    /// How many times a group was added, was removed or changed its leader.
    pub(crate) fn changes(&self) -> u64 {
        self.registry.changes()
    }

    /// Starts a group, or updates a running group's preferred leaders. A failed start is retried later.
    pub(crate) async fn ensure(&self, spec: GroupSpec) {
        let id = spec.id;
        let slot = {
            let mut slots = self.slots.lock();
            match slots.get(&id) {
                Some(slot) if !slot.has_new_formation(&spec) => {
                    slot.set_preference(spec.preference);
                    return;
                }
                Some(slot) => {
                    *slot.spec.lock() = spec;
                    Arc::clone(slot)
                }
                None => {
                    let slot = Slot::new(spec);
                    slots.insert(id, Arc::clone(&slot));
                    slot
                }
            }
        };
        self.start_slot(id, &slot).await;
    }

    /// Stops a group, runs `work` and restarts the group. Returns `None` if there is no such group.
    pub(crate) async fn with_paused<T>(
        &self,
        id: &GroupId,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        self.restart_after(id, OnDamage::StayOffline, work).await
    }

    /// As [`Self::with_paused`], and the restart may truncate a damaged log.
    pub(crate) async fn restart_after<T>(
        &self,
        id: &GroupId,
        on_damage: OnDamage,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let slot = self.slots.lock().get(id).cloned()?;
        let _guard = slot.lifecycle.lock().await;
        if slot.removed.load(Ordering::Relaxed) {
            return None;
        }
        slot.stop().await;
        let result = work.await;
        self.start_locked(*id, &slot, on_damage, BackupCheck::Unknown).await;
        Some(result)
    }

    /// Starts or restarts the group unless it was removed. A failure is recorded for the driver to retry.
    async fn start_slot(&self, id: GroupId, slot: &Slot) {
        let _guard = slot.lifecycle.lock().await;
        if slot.removed.load(Ordering::Relaxed) {
            return;
        }
        slot.stop().await;
        self.start_locked(id, slot, OnDamage::StayOffline, BackupCheck::Unknown).await;
    }

    /// Starts the group. The caller holds the slot's lifecycle lock.
    async fn start_locked(
        &self,
        id: GroupId,
        slot: &Slot,
        on_damage: OnDamage,
        backup: BackupCheck,
    ) {
        let spec = slot.spec.lock().clone();
        match self.start(spec, on_damage, backup).await {
            Ok(group) => {
                group.set_preference(slot.spec.lock().preference.clone());
                *slot.group.lock() = Some(Arc::clone(&group));
                *slot.start_error.lock() = None;
                if !group.may_vote() {
                    self.started_without_vote.notify_one();
                }
                self.registry.insert(id, Arc::clone(&group) as _);
                // Last, so that the driver already knows the group if it is notified of an early failure.
                notify_driver_of_changes(&group, &self.registry);
                group.on_witness_change();
            }
            Err(error) => {
                if matches!(error, GroupError::AwaitsBackup(_)) {
                    tracing::info!("{error}");
                } else {
                    tracing::error!(group = %id, %error, "cannot start the replica's Raft group");
                }
                self.registry.insert_stopped(id, &error.to_string());
                *slot.start_error.lock() = Some(Box::new(error));
            }
        }
    }

    async fn start(
        &self,
        spec: GroupSpec,
        on_damage: OnDamage,
        backup: BackupCheck,
    ) -> Result<Arc<Group>, GroupError> {
        let id = spec.id;
        let rejected = |text: &str| GroupError::Rejected(id, text.to_owned());
        let (peers, replicas) =
            self.parts.get().ok_or_else(|| rejected("the broker is still starting"))?;
        let name = spec.partition.name();
        let journal = replicas
            .journal_of(name)
            .ok_or_else(|| rejected("the replica has no log directory"))?;
        let journal = journal.map_err(|error| rejected(&error.to_string()))?;
        let directory = replicas.directory_of(name).unwrap_or_default();
        let partition = Arc::clone(&spec.partition);
        let settings = self.settings.clone();
        let local = LocalLog {
            id,
            node: peers.me(),
            directory,
            partition: Arc::clone(&partition),
            journal: Arc::clone(&journal),
            unused_id: spec.fresh_key,
            clock: Arc::clone(&settings.clock),
        };
        let is_sole_voter = spec.voters.iter().map(|voter| voter.node).eq([peers.me()]);
        let backup = if spec.may_have_backup { backup } else { BackupCheck::NotAhead };
        let replica = ReplicaId { node: peers.me(), directory };
        let mut parts = GroupParts { id, replica, partition, journal, settings, on_damage };
        if is_sole_voter && spec.formed.is_some_and(|new| new.elects_log_without_group(&local)) {
            Group::adopt(&parts).await?;
        }
        let replica = reidentify::identify(&local, spec.formed, backup).await?;
        parts.replica = replica;
        if is_sole_voter && spec.formed.is_none() {
            Group::adopt(&parts).await?;
        }
        let group = start_group(parts, peers, peers.network(id)).await?;
        if spec.voters.contains(&replica)
            && !is_sole_voter
            && let Err(error) = group.initialize(spec.voters).await
        {
            group.stop().await;
            return Err(error);
        }
        Ok(group)
    }

    /// Stops and removes a group. Its partition remains.
    pub(crate) async fn remove(&self, id: &GroupId) {
        let slot = self.slots.lock().remove(id);
        self.registry.remove(id);
        if let Some(slot) = slot {
            slot.removed.store(true, Ordering::Relaxed);
            let _guard = slot.lifecycle.lock().await;
            slot.stop().await;
            // A concurrent start may have registered the group again.
            self.registry.remove(id);
        }
    }

    /// Stops and removes all groups, at shutdown.
    pub async fn remove_all(&self) {
        let ids: Vec<GroupId> = self.slots.lock().keys().copied().collect();
        for id in ids {
            self.remove(&id).await;
        }
    }
}

/// Starts a group's instance in its own task, so that cancelling the caller does not interrupt it.
///
/// As an `async fn`, it would make every crate that awaits it compile its own copy of openraft's core.
pub(crate) fn start_group(
    parts: GroupParts,
    peers: &Peers,
    network: GroupNetwork<SnapshotContent>,
) -> BoxFuture<'_, Result<Arc<Group>, GroupError>> {
    Box::pin(async move {
        let id = parts.id;
        let started =
            peers.runtime().spawn(preemptible(Box::pin(Group::start(parts, network)))).await;
        started.unwrap_or_else(|error| Err(GroupError::Stopped(id, error.to_string())))
    })
}

/// Restarts a group that stopped by itself, for example on a full disk.
impl GroupStarter for LocalGroups {
    /// A failed log directory stays offline. One attempt is still needed, to release the stopped instance.
    fn should_restart(&self, id: &GroupId) -> bool {
        let slot = self.slots.lock().get(id).cloned();
        if slot
            .as_ref()
            .is_some_and(|slot| slot.failed_on_damage() || slot.awaiting_backup().is_some())
        {
            // The repair or the download restarts it.
            return false;
        }
        let is_offline = slot.is_some_and(|slot| slot.spec.lock().partition.is_offline());
        !is_offline || self.get(id).is_some()
    }

    fn awaits_files(&self, id: &GroupId) -> bool {
        self.slots.lock().get(id).is_some_and(|slot| slot.awaits_files.load(Ordering::Relaxed))
    }

    fn restart(&self, id: GroupId) -> BoxFuture<'static, ()> {
        let slot = self.slots.lock().get(&id).cloned();
        let (Some(slot), Some(me)) = (slot, self.me.upgrade()) else {
            return Box::pin(async {});
        };
        Box::pin(async move {
            let is_out_of_files = me.replicas().is_some_and(Replicas::is_out_of_files);
            slot.awaits_files.store(is_out_of_files, Ordering::Relaxed);
            // One attempt is needed to release the stopped instance.
            if !is_out_of_files || me.get(&id).is_some() {
                tracing::info!(group = %id, "restarting a stopped replica");
                me.start_slot(id, &slot).await;
            }
        })
    }
}

/// The group to run for a local replica; `None` if the replica needs no group.
pub(crate) fn spec(
    id: GroupId,
    image: &PartitionImage,
    local: (ReplicaId, Arc<Partition>),
    has_group: bool,
    fresh_key: Uuid,
) -> Option<GroupSpec> {
    let (replica, partition) = local;
    if image.replicas.len() == 1 && image.formation.is_none() && !has_group {
        return None;
    }
    let voters = initial_voters(image, replica);
    let is_assigned = image.directory_of(replica.node) == Some(replica.directory);
    let formed = image.formation.map(|formation| NewFormation {
        number: formation.number,
        // A formation assigns random keys. A replica whose key is its directory id came later, on a new disk,
        // and must not restart the group with an empty log.
        key: image.key_of(replica.node).filter(|key| is_assigned && *key != replica.directory),
        leader: formation.leader,
        epoch: formation.epoch,
        elected: None,
        elected_key: None,
    });
    let preference = image.replicas.clone();
    Some(GroupSpec { id, partition, preference, voters, formed, fresh_key, may_have_backup: false })
}

/// The initial voters, for when `replica` knows no membership; empty if the leader has to add the replica.
///
/// A replaced disk holds a different replica than the assigned one. It must not initialize the group: several
/// such replicas would outvote those that have the records.
fn initial_voters(image: &PartitionImage, replica: ReplicaId) -> BTreeSet<ReplicaId> {
    if image.original().eq([replica.node]) {
        // The only replica so far initializes the group with its existing log.
        return BTreeSet::from([replica]);
    }
    let initial_replicas = image.initial_replicas();
    let is_local = |(node, directory): &(NodeId, Uuid)| {
        *node == replica.node && (directory.is_nil() || *directory == replica.directory)
    };
    if initial_replicas.len() < 2
        || image.formation.is_some()
        || !initial_replicas.iter().any(is_local)
    {
        return BTreeSet::new();
    }
    let voter = |(node, directory): (NodeId, Uuid)| match node == replica.node {
        true => replica,
        false => ReplicaId { node, directory },
    };
    initial_replicas.into_iter().map(voter).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use ottla_config::topic::Durability;
    use ottla_platform::clock::ManualClock;
    use ottla_protocol::model::{LeaderEpoch, TopicPartition};
    use ottla_replication::partition::ReplicationMode;
    use ottla_replication::replicas::{History, NewPartition, NodeIdentity};
    use ottla_storage::LogSettings;
    use ottla_storage::flush::FlushOptions;
    use ottla_storage::fs::MemoryFileSystem;

    /// The groups are not connected to the replicas, so none can start.
    fn unstarted_group() -> (Arc<LocalGroups>, GroupSpec, Replicas) {
        let clock: Clock = Arc::new(ManualClock::default());
        let identity =
            NodeIdentity { node: NodeId(0), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
        let (fs, data) = (Arc::new(MemoryFileSystem::new()), [std::path::PathBuf::from("/data")]);
        let replicas =
            Replicas::open(fs, &identity, &data, FlushOptions::default(), || Uuid::from_u128(10))
                .unwrap();
        let id = GroupId { topic: Uuid::from_u128(5), partition: PartitionId(0) };
        let new = NewPartition {
            name: TopicPartition::new("t", 0),
            topic_id: id.topic,
            settings: LogSettings::default(),
            durability: Durability::PageCache,
            epoch: LeaderEpoch::ZERO,
            replication: ReplicationMode::Raft,
            directory: Uuid::nil(),
            history: History::New,
        };
        let partition = replicas.open_partition(new, clock.now()).unwrap();
        let local = (replica(0), partition);
        let group = spec(id, &image(&[0, 1, 2], &[], 0), local, true, Uuid::nil()).unwrap();
        (LocalGroups::new(Arc::default(), clock, &BrokerConfig::default()), group, replicas)
    }

    #[tokio::test]
    async fn a_failed_start_is_reported_with_its_cause_while_the_group_exists() {
        let (groups, group, _replicas) = unstarted_group();
        groups.ensure(group.clone()).await;
        let cause = format!("group {}: the broker is still starting", group.id);
        assert_eq!(groups.start_failures(), [(Subject::partition(group.partition.name()), cause)]);
        groups.registry.remove(&group.id);
        assert_eq!(groups.start_failures(), []);
    }

    #[tokio::test]
    async fn a_replica_in_a_failed_directory_is_not_restarted() {
        let (groups, group, _replicas) = unstarted_group();
        let (id, partition) = (group.id, Arc::clone(&group.partition));
        groups.slots.lock().insert(id, Slot::new(group));
        assert!(groups.should_restart(&id));
        partition.take_offline();
        assert!(!groups.should_restart(&id));
    }

    #[test]
    fn a_partition_reassigned_before_its_group_started_uses_its_initial_replicas() {
        let initial_replicas = BTreeSet::from([replica(0), replica(1), replica(2)]);
        let mut moving = image(&[3, 0, 1, 2], &[3], 4);
        moving.initial_replicas = [0, 1, 2].map(|node| (NodeId(node), directory(node))).to_vec();
        assert_eq!(initial_voters(&moving, replica(1)), initial_replicas);
        assert_eq!(
            initial_voters(&moving, replica(3)),
            BTreeSet::new(),
            "a new replica joins later"
        );
        let fresh_key = ReplicaId { directory: Uuid::from_u128(7), ..replica(1) };
        assert_eq!(initial_voters(&moving, fresh_key), BTreeSet::new(), "another disk");
    }

    #[test]
    fn the_maximum_replica_lag_comes_from_the_config() {
        let mut config = BrokerConfig::default();
        config.node.replica_lag_max = std::time::Duration::from_millis(1_234);
        let clock: Clock = Arc::new(ManualClock::default());
        let groups = LocalGroups::new(Arc::default(), clock, &config);
        assert_eq!(groups.settings.lag_max.as_millis(), 1_234);
    }

    pub(crate) fn image(replicas: &[i32], adding: &[i32], partition_epoch: i32) -> PartitionImage {
        let nodes = |item: &[i32]| item.iter().copied().map(NodeId).collect::<Vec<_>>();
        PartitionImage {
            replicas: nodes(replicas),
            directories: replicas.iter().map(|node| directory(*node)).collect(),
            initial_replicas: Vec::new(),
            keys: Vec::new(),
            formation: None,
            isr: nodes(replicas),
            adding: nodes(adding),
            removing: Vec::new(),
            leader: NodeId(replicas[0]),
            leader_epoch: LeaderEpoch(0),
            partition_epoch,
        }
    }

    fn directory(node: i32) -> Uuid {
        Uuid::from_u128(100 + u128::from(node.unsigned_abs()))
    }

    fn replica(node: i32) -> ReplicaId {
        ReplicaId { node: NodeId(node), directory: directory(node) }
    }

    #[test]
    fn a_new_partition_begins_with_all_its_replicas() {
        let all = BTreeSet::from([replica(0), replica(1), replica(2)]);
        assert_eq!(initial_voters(&image(&[0, 1, 2], &[], 0), replica(1)), all);
    }

    #[test]
    fn a_replaced_disk_waits_for_the_leader_to_add_it() {
        let fresh_key = ReplicaId { directory: Uuid::from_u128(7), ..replica(1) };
        assert_eq!(initial_voters(&image(&[0, 1, 2], &[], 0), fresh_key), BTreeSet::new());
    }

    #[test]
    fn a_new_replica_waits_for_the_leader_to_add_it() {
        let mut grown = image(&[0, 1, 2], &[1, 2], 1);
        grown.initial_replicas = vec![(NodeId(0), directory(0))];
        assert_eq!(initial_voters(&grown, replica(0)), BTreeSet::from([replica(0)]));
        assert_eq!(initial_voters(&grown, replica(1)), BTreeSet::new());
    }
}
