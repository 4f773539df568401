//! Broker registration, fencing, controlled shutdown and removal, and the first records of a new cluster.
//!
//! Follows Kafka's `ClusterControlManager`. The caller tracks liveness and submits these commands.
//! Invariant: a broker epoch belongs to one start of one broker, and commands from an earlier start are
//! rejected.

use std::collections::BTreeMap;

use ottla_protocol::model::{NodeId, Uuid};

use super::balance_state::balanced_defaults_record;
use super::capacity::is_limit;
use super::decide::{Command, DecideContext, Decision};
use super::elections::{changes_for_broker, on_replica_lost};
use super::error::ControllerError;
use super::features::{self, SUPPORTED_FEATURES, TIERING_FEATURE};
use super::identity_records::{self, BACKUP_DEFAULT, INCARNATION};
use super::image::{BrokerImage, ConfigResource, MetadataImage};
use super::record::{BrokerRecord, Endpoint, MetadataRecord, PartitionChange, ResourceType};
use super::release::Release;
use super::{log_dir_paths, topic_features, upgrade, witnesses};

/// Initializes a cluster: its id, its features and the configs they need. Writes nothing if the cluster
/// exists.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct FormCluster {
    /// `None` generates a random id.
    pub cluster_id: Option<String>,
}

impl Command for FormCluster {
    /// The cluster's id.
    type Reply = String;

    fn decide(self, image: &MetadataImage, context: &mut DecideContext<'_>) -> Decision<String> {
        if !image.cluster_id().is_empty() {
            return Decision::reply_only(image.cluster_id().to_owned());
        }
        let id = self
            .cluster_id
            .unwrap_or_else(|| ottla_protocol::model::kafka_uuid_text(context.random.id()));
        let mut records = vec![MetadataRecord::Cluster { id: id.clone() }];
        records.extend(SUPPORTED_FEATURES.iter().map(|feature| MetadataRecord::Feature {
            name: feature.name.to_owned(),
            level: feature.max_level,
        }));
        records.push(upgrade::finalizing_record(Release::CURRENT));
        records.extend(witnesses::default_record(context.settings, true));
        // With eligible leader replicas the value must be the same on all brokers (KIP-966), so this node's
        // static value becomes the cluster default.
        let key = "min.insync.replicas";
        let value = context.settings.static_values().get(key).map_or("1", String::as_str);
        records.push(MetadataRecord::Config {
            resource: ResourceType::Broker,
            name: ConfigResource::cluster_default().name,
            key: key.to_owned(),
            value: Some(value.to_owned()),
        });
        records.push(identity_records::record(INCARNATION, context.random.next_u64()));
        records.push(identity_records::record(BACKUP_DEFAULT, 1));
        records.extend(context.settings.forms_balanced_cluster.then(balanced_defaults_record));
        records.extend(super::scram::initial_records(context));
        Decision { records, reply: id }
    }
}

/// Registers a broker process that has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterBroker {
    pub id: NodeId,
    pub incarnation: Uuid,
    pub rack: Option<String>,
    pub endpoints: Vec<Endpoint>,
    /// The Ottla features that the broker's release supports ([`ottla_features`](features::ottla_features)),
    /// and its [`BrokerLimits`](crate::BrokerLimits).
    pub features: BTreeMap<String, (i16, i16)>,
    pub directories: Vec<Uuid>,
}

impl Command for RegisterBroker {
    /// The broker epoch. It is new, unless an unfenced broker's registration is repeated.
    type Reply = Result<i64, ControllerError>;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let before = image.broker(self.id);
        if before.is_some_and(|b| !b.fenced && b.registration.incarnation != self.incarnation) {
            return Decision::reply_only(Err(ControllerError::DuplicateBrokerRegistration));
        }
        if let Err(error) = upgrade::check_registration(image, &self.features) {
            return Decision::reply_only(Err(error));
        }
        if let Err(error) = features::check_broker_support(image, &self.features) {
            return Decision::reply_only(Err(error));
        }
        if let Err(error) = topic_features::check_registration(image, &self.features) {
            return Decision::reply_only(Err(error));
        }
        let epoch = image.end().0;
        let kafka_features = SUPPORTED_FEATURES
            .iter()
            .map(|feature| (feature.name.to_owned(), (feature.min_level, feature.max_level)));
        let own = self.features.into_iter().filter(|(name, _)| {
            name == TIERING_FEATURE
                || name == features::SCHEMA_REGISTRY_FEATURE
                || name == features::SCHEMA_VALIDATION_FEATURE
                || name == features::ICEBERG_FEATURE
                || is_limit(name)
        });
        let features = kafka_features.chain(own).collect();
        let registration = BrokerRecord {
            id: self.id,
            epoch,
            incarnation: self.incarnation,
            rack: self.rack,
            endpoints: self.endpoints,
            features,
            directories: self.directories,
        };
        // A request that timed out can arrive after its retry. A new epoch would fence the running broker.
        if let Some(known) = before.filter(|known| !known.fenced).map(|b| &b.registration)
            && *known == (BrokerRecord { epoch: known.epoch, ..registration.clone() })
        {
            return Decision::reply_only(Ok(known.epoch));
        }
        let mut records = replaced_directories(image, &registration);
        records.extend(new_features(image));
        records.insert(0, MetadataRecord::Broker(registration));
        Decision { records, reply: Ok(epoch) }
    }
}

/// Features that an older release did not know start at the same level as in a new cluster. Levels that an
/// operator set are kept.
fn new_features(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    let is_new = |name: &str| !image.features().contains_key(name);
    // A log without features belongs to a cluster that is not formed yet.
    let added = SUPPORTED_FEATURES.iter().filter(move |feature| is_new(feature.name));
    let added = added.filter(|_| !image.features().is_empty());
    added.map(|feature| MetadataRecord::Feature {
        name: feature.name.to_owned(),
        level: feature.max_level,
    })
}

/// A disk that comes back empty is a new directory. Replicas of replicated partitions are reassigned from the
/// lost directories to the new ones, and rebuilt from their peers. A partition's only replica keeps its
/// assignment, because its data exists nowhere else.
fn replaced_directories(image: &MetadataImage, current: &BrokerRecord) -> Vec<MetadataRecord> {
    let Some(before) = image.broker(current.id) else { return Vec::new() };
    let before = &before.registration.directories;
    let fresh: Vec<Uuid> =
        current.directories.iter().copied().filter(|id| !before.contains(id)).collect();
    let is_lost = |id: &Uuid| before.contains(id) && !current.directories.contains(id);
    if fresh.is_empty() || !before.iter().any(is_lost) {
        return Vec::new();
    }
    let mut round_robin = fresh.iter().copied().cycle();
    let mut records = Vec::new();
    for topic in image.topics() {
        for (partition, state) in topic.iter().filter(|(_, state)| state.replicas.len() > 1) {
            if !state.directory_of(current.id).is_some_and(|id| is_lost(&id)) {
                continue;
            }
            let directories = state.replicas.iter().zip(&state.directories).map(|(node, id)| {
                if *node == current.id { round_robin.next().unwrap_or(*id) } else { *id }
            });
            let mut change = PartitionChange::new(topic.id, partition);
            change.directories = Some(directories.collect());
            // The replica's key is lost together with its votes.
            let keys =
                state.keys_for(
                    &state.replicas,
                    |node, key| {
                        if node == current.id { Uuid::nil() } else { key }
                    },
                );
            change.keys = (keys != state.keys).then_some(keys);
            on_replica_lost(state, current.id, &mut change);
            records.push(MetadataRecord::PartitionChange(change));
        }
    }
    records
}

/// The state of a registered broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// The broker may lead.
    Active,
    /// The broker transfers its leaderships and then stops.
    ControlledShutdown,
    /// The broker has no session with the controller.
    Fenced,
}

/// Changes a broker's state, and the partition leaders that depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeBrokerState {
    pub id: NodeId,
    pub epoch: i64,
    pub state: BrokerState,
}

impl Command for ChangeBrokerState {
    type Reply = Result<(), ControllerError>;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let broker = match registered(image, self.id) {
            Ok(broker) => broker,
            Err(error) => return Decision::reply_only(Err(error)),
        };
        let expected = broker.registration.epoch;
        if expected != self.epoch {
            let error = ControllerError::StaleBrokerEpoch { expected, found: self.epoch };
            return Decision::reply_only(Err(error));
        }
        let fenced = self.state == BrokerState::Fenced;
        // Fencing keeps the flag, which then marks a clean shutdown. A new registration resets it.
        let in_controlled_shutdown = match self.state {
            BrokerState::Active => false,
            BrokerState::ControlledShutdown => true,
            BrokerState::Fenced => broker.in_controlled_shutdown,
        };
        if (broker.fenced, broker.in_controlled_shutdown) == (fenced, in_controlled_shutdown) {
            return Decision::reply_only(Ok(()));
        }
        let mut records = vec![MetadataRecord::BrokerState {
            id: self.id,
            epoch: self.epoch,
            fenced,
            in_controlled_shutdown,
        }];
        records.extend(changes_for_broker(image, self.id, self.state == BrokerState::Active));
        Decision { records, reply: Ok(()) }
    }
}

/// Removes a broker from the cluster permanently (UnregisterBroker, KIP-631).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnregisterBroker {
    pub id: NodeId,
}

impl Command for UnregisterBroker {
    type Reply = Result<(), ControllerError>;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        if let Err(error) = registered(image, self.id) {
            return Decision::reply_only(Err(error));
        }
        let mut records = changes_for_broker(image, self.id, false);
        // A later broker with this id must not inherit the cordon.
        let cordon = image.config(&ConfigResource::broker(self.id), log_dir_paths::CORDONED);
        records.extend(cordon.map(|_| MetadataRecord::Config {
            resource: ResourceType::Broker,
            name: self.id.to_string(),
            key: log_dir_paths::CORDONED.to_owned(),
            value: None,
        }));
        records.extend(image.forget_broker_records(self.id));
        records.extend(image.forget_disk_epochs(self.id));
        records.extend(image.forget_broker_defaults(self.id));
        records.push(MetadataRecord::BrokerRemoved { id: self.id });
        Decision { records, reply: Ok(()) }
    }
}

/// Looks up a registered broker.
///
/// # Errors
/// The broker is not registered.
pub(super) fn registered(
    image: &MetadataImage,
    id: NodeId,
) -> Result<&BrokerImage, ControllerError> {
    image.broker(id).map(AsRef::as_ref).ok_or(ControllerError::BrokerIdNotRegistered(id))
}

#[cfg(test)]
mod tests;
