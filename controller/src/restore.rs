//! Restores a lost cluster's metadata into an empty cluster.
//!
//! [`RestoreCluster`] recreates topics with their old ids, configs, tables and restore points, and restores
//! other configs, users, ACLs and quotas. It reads neither the backup nor the object store. It removes
//! nothing: existing entries, such as the password of the operator who restores, are kept.
//! Invariant: all topics are restored in one decision, or none if any name already exists. A topic that is
//! invalid or cannot be placed is reported and left out.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::topic::uses_tiered_storage;
use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Timestamp, TopicName, Uuid};

use super::assignment;
use super::balance_state::SAFE_FACTOR;
use super::config_rules;
use super::decide::{Command, DecideContext, Decision, Validation};
use super::error::ControllerError;
use super::features;
use super::image::{ConfigMap, ConfigResource, MetadataImage};
use super::producer_ids;
use super::record::{MetadataRecord, ResourceType};
use super::release::StoredFormat;
use super::restore_point::RestorePoint;
use super::schema_losses;
use super::topic_features::{self, TableNames};
use super::topic_name;

/// Restores a lost cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreCluster {
    pub topics: Vec<LostTopic>,
    /// The source of configs, users, ACLs and quotas.
    pub lost: MetadataImage,
    /// How many losses of schemas this restore counts as.
    pub schema_losses: u32,
    pub now: Timestamp,
    pub validation: Validation,
}

/// A topic of the lost cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostTopic {
    pub name: TopicName,
    /// The id under which the topic's objects are stored. `None` creates an empty topic with a new id.
    pub id: Option<Uuid>,
    /// Capped at the number of brokers; -1 means the default.
    pub replication_factor: i16,
    pub configs: ConfigMap,
    pub partitions: Vec<LostPartition>,
}

/// A partition of the lost cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostPartition {
    /// Later than every epoch that the partition had, because clients ignore a leader with an older epoch.
    pub epoch: LeaderEpoch,
    pub restore_point: Option<RestorePoint>,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RestoreSummary {
    /// The restored topics and their replication factors.
    pub topics: Vec<(TopicName, i16)>,
    pub users: usize,
    pub acls: usize,
    pub quotas: usize,
    /// The number of restored cluster-default, group and client metrics configs.
    pub settings: usize,
    /// The items that could not be restored, with the reason.
    pub rejected: Vec<(String, ControllerError)>,
}

impl Command for RestoreCluster {
    /// Fails at the first topic that already exists, or if a broker does not support tiered storage.
    type Reply = Result<RestoreSummary, ControllerError>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        if let Some(error) = self.topics.iter().find_map(|topic| topic_conflict(image, topic)) {
            return Decision::reply_only(Err(error));
        }
        let mut tables = TableNames::default();
        let check = |topic: &LostTopic| {
            tables.check(image, &topic.name, &topic.configs)?;
            let mut points = topic.partitions.iter().flat_map(|one| &one.restore_point);
            if points.any(|point| point.compacted_version().is_some()) {
                image.require_format(StoredFormat::CompactedRestorePoint)?;
            }
            // The registry may still be off: topics keep their settings, and take records once it is on.
            topic_features::check_support(image, &topic.configs)
        };
        if let Err(error) = self.topics.iter().try_for_each(check) {
            return Decision::reply_only(Err(error));
        }
        let uses_store = |topic: &LostTopic| {
            uses_tiered_storage(&topic.configs)
                || topic.partitions.iter().any(|partition| partition.restore_point.is_some())
        };
        let tier = match self.topics.iter().any(uses_store).then(|| features::enable_tiering(image))
        {
            Some(Err(error)) => return Decision::reply_only(Err(error)),
            Some(Ok(tier)) => tier,
            None => None,
        };
        let (mut records, mut restored) = (Vec::from_iter(tier), RestoreSummary::default());
        // Configs come first, because topics are validated against them when they are loaded.
        settings(&self.lost, image, context, (&mut records, &mut restored));
        restore_security(&self, image, (&mut records, &mut restored));
        for topic in &self.topics {
            match create(image, context, topic) {
                Ok((new, factor)) => {
                    records.extend(new);
                    restored.topics.push((topic.name.clone(), factor));
                }
                Err(error) => restored.rejected.push((format!("topic {}", topic.name), error)),
            }
        }
        // This cluster now owns the bucket, and finishes the lost cluster's pending deletions.
        let pending = self.lost.remote_deletions().iter();
        records.extend(pending.filter(|(id, _)| image.topic_name(**id).is_none()).map(
            |(id, pending)| {
                let (topic_id, name) = (*id, pending.name.clone());
                MetadataRecord::RemoteDeletionPending {
                    topic_id,
                    name,
                    partitions: pending.partitions,
                }
            },
        ));
        records.extend(table_records(&self, &restored, image));
        records.push(schema_losses::for_restore(image, &self.lost, self.schema_losses));
        // Not the lost cluster's counter: it may have given out more blocks after its last backup.
        let next = producer_ids::next_block(image, &mut context.random);
        if next > image.next_producer_id() {
            records.push(MetadataRecord::ProducerIds { next });
        }
        Decision { records, reply: Ok(restored) }.validated(self.validation)
    }
}

/// A topic that keeps its id keeps its table, which therefore must not be created again.
fn table_records(
    command: &RestoreCluster,
    restored: &RestoreSummary,
    image: &MetadataImage,
) -> Vec<MetadataRecord> {
    let names = BTreeSet::from_iter(restored.topics.iter().map(|(name, _)| name));
    let topics = command.topics.iter().filter(|topic| names.contains(&topic.name));
    let ids = BTreeSet::from_iter(topics.filter_map(|topic| topic.id));
    let records = command.lost.tables().to_records(|id| ids.contains(&id));
    records.into_iter().filter(|_| image.stores_tables()).map(MetadataRecord::Table).collect()
}

fn topic_conflict(image: &MetadataImage, topic: &LostTopic) -> Option<ControllerError> {
    // A topic cannot be restored from objects that are being deleted.
    let pending = |id| image.remote_deletions().get(&id).map(|pending| &pending.name);
    let by_id = || topic.id.and_then(|id| image.topic_name(id).or_else(|| pending(id)));
    let name = image.topic(&topic.name).map(|known| &known.name).or_else(by_id)?;
    Some(ControllerError::TopicExists(name.to_string()))
}

fn create(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic: &LostTopic,
) -> Result<(Vec<MetadataRecord>, i16), ControllerError> {
    topic_name::check(&topic.name)?;
    config_rules::check_restored_topic(image, context.settings, &topic.configs)?;
    let wanted = match topic.replication_factor {
        -1 if context.settings.has_automatic_factor(image) => SAFE_FACTOR,
        -1 => context.settings.default_replication_factor,
        factor => factor,
    };
    // After a total loss there may be only one broker at first.
    let brokers = image.brokers().filter(|broker| broker.is_active()).count();
    let factor = wanted.min(i16::try_from(brokers.max(1)).unwrap_or(i16::MAX));
    let count = topic.partitions.len();
    let placed = assignment::place(image, context, &topic.name, (count, factor))
        .map_err(|cause| ControllerError::CannotReplicate { factor, cause })?;
    let id = topic.id.unwrap_or_else(|| context.random.id());
    let mut records = vec![MetadataRecord::Topic { name: topic.name.clone(), id }];
    for (key, value) in &topic.configs {
        let (name, key, value) = (topic.name.to_string(), key.clone(), Some(value.clone()));
        records.push(MetadataRecord::Config { resource: ResourceType::Topic, name, key, value });
    }
    for ((partition, lost), nodes) in (0..).map(PartitionId).zip(&topic.partitions).zip(placed) {
        let new = assignment::new_partition(image, context, id, partition, nodes);
        match &lost.restore_point {
            None => records.push(new),
            Some(at) => {
                records.push(with_sole_initial_replica(new, lost.epoch));
                let (topic_id, at) = (id, at.clone());
                records.push(MetadataRecord::PartitionRestored { topic_id, partition, at });
            }
        }
    }
    if factor < wanted && image.has_balanced_defaults() {
        records.extend(image.automatic_factor_record(id, wanted));
    }
    Ok((records, factor))
}

/// Makes the leader the partition's only initial voter. It starts with the restored log and adds the other
/// replicas.
fn with_sole_initial_replica(mut new: MetadataRecord, epoch: LeaderEpoch) -> MetadataRecord {
    if let MetadataRecord::Partition {
        replicas,
        directories,
        isr,
        leader,
        leader_epoch,
        partition_epoch,
        adding,
        initial_replicas,
        initial_directories,
        ..
    } = &mut new
    {
        (*leader_epoch, *partition_epoch) = (epoch, epoch.0);
        let first = *leader;
        let at = replicas.iter().position(|node| *node == first);
        if let Some(at) = at.filter(|_| replicas.len() > 1) {
            let initial_voter: NodeId = replicas[at];
            *adding = replicas.iter().copied().filter(|node| *node != initial_voter).collect();
            (*initial_replicas, *initial_directories) =
                (vec![initial_voter], vec![directories[at]]);
            *isr = vec![initial_voter];
        }
    }
    new
}

type Outcome<'a> = (&'a mut Vec<MetadataRecord>, &'a mut RestoreSummary);

/// Restores the configs that belong to no topic and no single broker.
fn settings(
    lost: &MetadataImage,
    image: &MetadataImage,
    context: &DecideContext<'_>,
    (records, restored): Outcome<'_>,
) {
    for resource in lost.all_config_resources() {
        let Some(backed_up) = lost.configs(resource) else { continue };
        let mut all =
            image.configs(resource).map(|configs| (**configs).clone()).unwrap_or_default();
        let new: BTreeMap<&String, &String> =
            backed_up.iter().filter(|(key, _)| !all.contains_key(*key)).collect();
        if new.is_empty() {
            continue;
        }
        all.extend(new.iter().map(|(key, value)| ((*key).clone(), (*value).clone())));
        let name = &resource.name;
        let checked = match resource.kind {
            ResourceType::Broker if name.is_empty() => {
                let named: Vec<&str> = new.keys().map(|key| key.as_str()).collect();
                let defaults = ConfigResource::cluster_default();
                config_rules::check_broker(image, context.settings, &defaults, &all, &named)
            }
            ResourceType::Group => config_rules::check_group(image, context.settings, name, &all),
            ResourceType::ClientMetrics => config_rules::check_client_metrics(name, &all),
            _ => continue,
        };
        match checked {
            Ok(()) => {
                restored.settings += new.len();
                records.extend(new.into_iter().map(|(key, value)| MetadataRecord::Config {
                    resource: resource.kind,
                    name: name.clone(),
                    key: key.clone(),
                    value: Some(value.clone()),
                }));
            }
            Err(error) => {
                let target = if name.is_empty() { "all brokers" } else { name };
                restored.rejected.push((format!("settings of {target}"), error));
            }
        }
    }
}

/// Restores users, ACLs, quotas and delegation tokens.
fn restore_security(
    command: &RestoreCluster,
    image: &MetadataImage,
    (records, restored): Outcome<'_>,
) {
    let existing = image.security();
    let mut users: Vec<String> = Vec::new();
    for record in command.lost.security().to_records() {
        let is_new = match &record {
            MetadataRecord::Acl(acl) => {
                let is_new = !existing.acls().contains(acl);
                restored.acls += usize::from(is_new);
                is_new
            }
            MetadataRecord::ScramCredential { user, mechanism, .. } => {
                let is_new = existing.credential(user, *mechanism).is_none();
                if is_new && users.last() != Some(user) {
                    users.push(user.clone());
                }
                is_new
            }
            MetadataRecord::ClientQuota { entity, key, .. } => {
                let known =
                    existing.quotas().get(entity).is_some_and(|quotas| quotas.contains_key(key));
                restored.quotas += usize::from(!known);
                !known
            }
            MetadataRecord::DelegationToken(token) => {
                !token.is_expired(command.now) && !existing.tokens().contains_key(&token.token_id)
            }
            _ => false,
        };
        if is_new {
            records.push(record);
        }
    }
    restored.users = users.len();
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{Offset, ProducerId};
    use ottla_security::acl::{Acl, Operation, PatternKind, Permission, ResourceKind};
    use ottla_security::sasl::scram::ScramHash;

    use super::super::restore_point::RestoredEpoch;
    use super::super::testing::{Cluster, nodes};
    use super::*;
    use crate::{AlterScramCredentials, CreateTopics, NewTopic, ScramUpsertion};

    const ENABLED: [(&str, &str); 2] =
        [("remote.log.storage.system.enable", "true"), ("ottla.remote.store", "file:///tmp/store")];

    fn user(name: &str, iterations: i32) -> AlterScramCredentials {
        let (user, salt, salted_password) = (name.to_owned(), vec![1], vec![2; 32]);
        let upsertion = ScramUpsertion { user, mechanism: 1, iterations, salt, salted_password };
        AlterScramCredentials { upsertions: vec![upsertion], ..AlterScramCredentials::default() }
    }

    fn lost() -> MetadataImage {
        let mut cluster = Cluster::new(3);
        cluster.run(user("ann", 5_000));
        cluster.run(user("bob", 5_000));
        let acl = Acl {
            resource: ResourceKind::Topic,
            name: "orders".into(),
            pattern: PatternKind::Literal,
            principal: "User:ann".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        let config = |resource, name: &str, key: &str, value: &str| MetadataRecord::Config {
            resource,
            name: name.to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let records = [
            MetadataRecord::Acl(acl),
            MetadataRecord::ProducerIds { next: ProducerId(9_000) },
            config(ResourceType::Broker, "", "log.retention.ms", "1000"),
            config(ResourceType::Broker, "1", "log.retention.ms", "2000"),
            config(ResourceType::Group, "g", "consumer.session.timeout.ms", "1"),
            MetadataRecord::RemoteDeletionPending {
                topic_id: Uuid::from_u128(9),
                name: "gone".into(),
                partitions: 1,
            },
        ];
        cluster.image.apply_all(&records).unwrap();
        cluster.image
    }

    fn beginning() -> RestorePoint {
        RestorePoint {
            generation: 7,
            start: Offset(10),
            end: Offset(900),
            epochs: vec![RestoredEpoch { epoch: LeaderEpoch(4), start: Offset(10) }],
            note: vec![1, 2, 3].into(),
        }
    }

    fn restore() -> RestoreCluster {
        let partition = |restore_point| LostPartition { epoch: LeaderEpoch(1_004), restore_point };
        let topic =
            |name: &str, id: Option<u128>, restore_point: &[Option<RestorePoint>]| LostTopic {
                name: name.into(),
                id: id.map(Uuid::from_u128),
                replication_factor: 3,
                configs: match id {
                    Some(_) => [("remote.storage.enable".to_owned(), "true".to_owned())].into(),
                    None => ConfigMap::new(),
                },
                partitions: restore_point.iter().cloned().map(partition).collect(),
            };
        let topics = vec![
            topic("orders", Some(7 << 64), &[Some(beginning()), Some(beginning())]),
            topic("plain", None, &[None]),
        ];
        let (now, validation) = (Timestamp(1), Validation::AndApply);
        RestoreCluster { topics, lost: lost(), schema_losses: 1, now, validation }
    }

    #[test]
    fn only_a_compacted_topic_needs_a_finalized_upgrade() {
        let mut compacted = restore();
        compacted.topics[1].partitions[0].restore_point = Some(RestorePoint::compacted(1));
        let mut upgraded = Cluster::with_settings(3, &ENABLED).unfinalized();
        assert!(
            upgraded.run(compacted.clone()).unwrap_err().to_string().contains("finalize-upgrade")
        );
        upgraded.run(restore()).unwrap();
        assert_eq!(upgraded.image.finalized_release(), crate::Release::V0_1);
        let mut previous = Cluster::with_settings(3, &ENABLED).formed_by(crate::Release::V0_2);
        previous.run(compacted.clone()).unwrap();
        assert_eq!(previous.image.finalized_release(), crate::Release::V0_2);
        Cluster::with_settings(3, &ENABLED).run(compacted).unwrap();
    }

    #[test]
    fn a_topic_that_conflicts_with_the_new_clusters_defaults_is_restored() {
        let mut command = restore();
        command.topics[0].configs.insert("local.retention.ms".to_owned(), i64::MAX.to_string());
        let restored = Cluster::with_settings(3, &ENABLED).run(command).unwrap();
        assert_eq!(restored.topics, [("orders".into(), 3), ("plain".into(), 3)]);
    }

    #[test]
    fn an_empty_cluster_gets_the_lost_clusters_metadata() {
        let mut cluster = Cluster::with_settings(3, &ENABLED);
        cluster.run(user("bob", 6_000));
        let restored = cluster.run(restore()).unwrap();
        cluster.check_replay();
        assert_eq!(restored.topics, [("orders".into(), 3), ("plain".into(), 3)]);
        assert_eq!((restored.users, restored.acls, restored.settings), (1, 1, 1));
        let refused: Vec<&str> = restored.rejected.iter().map(|(what, _)| what.as_str()).collect();
        assert_eq!(refused, ["settings of g"], "its session ends before a heartbeat");
        let image = &cluster.image;
        let iterations = |user: &str| {
            image.security().credential(user, ScramHash::Sha256).map(|known| known.iterations)
        };
        assert_eq!((iterations("ann"), iterations("bob")), (Some(5_000), Some(6_000)));
        assert!(
            image.next_producer_id() >= ProducerId(1 << 40),
            "producer ids skip past those of the backup"
        );
        assert!(image.remote_deletions().contains_key(&Uuid::from_u128(9)));
        assert_eq!(image.feature_level(features::TIERING_FEATURE), 1);
        assert_eq!(image.configs(&ConfigResource::broker(NodeId(1))), None);

        let topic = image.topic("orders").unwrap();
        assert_eq!(topic.id, Uuid::from_u128(7 << 64));
        for (partition, state) in topic.iter() {
            assert_eq!(image.restore_point(topic.id, partition), Some(&beginning()));
            assert_eq!((state.leader_epoch, state.adding.len()), (LeaderEpoch(1_004), 2));
            assert_eq!(
                (state.isr.clone(), state.initial_replicas().len()),
                (vec![state.leader], 1)
            );
        }
        let plain = image.topic("plain").unwrap();
        assert_eq!((plain.partitions[0].isr.len(), plain.partitions[0].adding.len()), (3, 0));
    }

    #[test]
    fn a_single_machine_is_enough_and_a_deleted_topic_leaves_nothing() {
        let mut cluster = Cluster::with_settings(1, &ENABLED);
        let restored = cluster.run(restore()).unwrap();
        assert_eq!(restored.topics[0].1, 1);
        let topic = std::sync::Arc::clone(cluster.image.topic("orders").unwrap());
        assert_eq!(topic.partitions[0].replicas, nodes(&[0]));
        assert!(topic.partitions[0].adding.is_empty());
        let records = [MetadataRecord::TopicRemoved { id: topic.id }];
        cluster.image.apply_all(&records).unwrap();
        assert_eq!(cluster.image.restore_point(topic.id, PartitionId(0)), None);
    }

    #[test]
    fn an_existing_topic_name_fails_the_whole_restore() {
        let mut cluster = Cluster::new(1);
        let topics = vec![NewTopic::with_defaults("plain")];
        cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        let end = cluster.image.end();
        let refused = cluster.run(restore()).unwrap_err();
        assert_eq!(refused, ControllerError::TopicExists("plain".into()));
        assert_eq!(cluster.image.end(), end);
    }
}
