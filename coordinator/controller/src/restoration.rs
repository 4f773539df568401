//! Giving an empty cluster what another one had.
//!
//! Owns: [`RestoreCluster`]: topics under their old ids, with their settings and where their logs begin;
//! settings, users, rights and quotas. Never: reads a backup or the object store, or takes anything away:
//! what the cluster has by now, such as the password of whoever restores it, stays. Invariant: all topics
//! come in one decision, or none where a single name is taken.

use std::collections::BTreeMap;

use ottla_config::topic::has_tier;
use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Timestamp, TopicName, Uuid};

use super::assignment;
use super::beginnings::Beginning;
use super::config_rules;
use super::decide::{Command, DecideContext, Decision, Validation};
use super::error::ControllerError;
use super::features;
use super::image::{ConfigMap, ConfigResource, MetadataImage};
use super::producer_ids;
use super::record::{MetadataRecord, ResourceType};
use super::topic_name;

/// Gives the cluster what a lost one had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreCluster {
    pub topics: Vec<LostTopic>,
    /// Where settings, users, rights and quotas come from.
    pub lost: MetadataImage,
    pub now: Timestamp,
    pub validation: Validation,
}

/// A topic of the lost cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostTopic {
    pub name: TopicName,
    /// Its objects in the store are named after it. `None` has the topic begin anew under another id.
    pub id: Option<Uuid>,
    /// Fewer where there are not as many brokers; -1 is the default.
    pub replication_factor: i16,
    pub configs: ConfigMap,
    pub partitions: Vec<LostPartition>,
}

/// A partition of such a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostPartition {
    /// Later than that of any leader it had: clients believe no leader of an older one.
    pub epoch: LeaderEpoch,
    pub begins: Option<Beginning>,
}

/// What came back.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Restored {
    /// Topics with how many replicas they have.
    pub topics: Vec<(TopicName, i16)>,
    pub users: usize,
    pub acls: usize,
    pub quotas: usize,
    /// Settings of all brokers, groups and client metrics.
    pub settings: usize,
    /// What could not come, with the reason.
    pub refused: Vec<(String, ControllerError)>,
}

impl Command for RestoreCluster {
    /// An error is the first name that is taken, or that a broker knows of no second tier.
    type Reply = Result<Restored, ControllerError>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        if let Some(error) = self.topics.iter().find_map(|topic| taken(image, topic)) {
            return Decision::answer(Err(error));
        }
        let tiered = self.topics.iter().find(|topic| has_tier(&topic.configs));
        let tier = match tiered.map(|topic| features::require_tiers(image, &topic.configs)) {
            Some(Err(error)) => return Decision::answer(Err(error)),
            Some(Ok(tier)) => tier,
            None => None,
        };
        let (mut records, mut restored) = (Vec::from_iter(tier), Restored::default());
        // First: topics are checked by them when they are loaded.
        settings(&self.lost, image, context, (&mut records, &mut restored));
        security(&self, image, (&mut records, &mut restored));
        for topic in &self.topics {
            match create(image, context, topic) {
                Ok((new, factor)) => {
                    records.extend(new);
                    restored.topics.push((topic.name.clone(), factor));
                }
                Err(error) => restored.refused.push((format!("topic {}", topic.name), error)),
            }
        }
        // Whoever has the bucket now deletes what the lost one had no time for.
        let left = self.lost.tiers_left().iter();
        records.extend(left.filter(|(id, _)| image.topic_name(**id).is_none()).map(
            |(id, left)| {
                let (topic_id, name) = (*id, left.name.clone());
                MetadataRecord::TierLeft { topic_id, name, partitions: left.partitions }
            },
        ));
        // Not the lost cluster's counter: it may have given out more blocks after its last backup.
        let next = producer_ids::next_block(image, &mut context.random);
        if next > image.next_producer_id() {
            records.push(MetadataRecord::ProducerIds { next });
        }
        Decision { records, reply: Ok(restored) }.validated(self.validation)
    }
}

fn taken(image: &MetadataImage, topic: &LostTopic) -> Option<ControllerError> {
    // Objects that are being deleted are nobody's to go on with.
    let left = |id| image.tiers_left().get(&id).map(|left| &left.name);
    let by_id = || topic.id.and_then(|id| image.topic_name(id).or_else(|| left(id)));
    let name = image.topic(&topic.name).map(|known| &known.name).or_else(by_id)?;
    Some(ControllerError::TopicExists(name.to_string()))
}

fn create(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic: &LostTopic,
) -> Result<(Vec<MetadataRecord>, i16), ControllerError> {
    topic_name::check(&topic.name)?;
    config_rules::check_topic(image, context.settings, &topic.configs)?;
    let wanted = match topic.replication_factor {
        -1 => context.settings.default_replication_factor,
        factor => factor,
    };
    // Who lost everything may have one machine at first.
    let brokers = image.brokers().filter(|broker| broker.is_active()).count();
    let factor = wanted.min(i16::try_from(brokers.max(1)).unwrap_or(i16::MAX));
    let count = topic.partitions.len();
    let placed = assignment::place(image, count, factor, &mut context.random)
        .map_err(|cause| ControllerError::CannotReplicate { factor, cause })?;
    let id = topic.id.unwrap_or_else(|| context.random.id());
    let mut records = vec![MetadataRecord::Topic { name: topic.name.clone(), id }];
    for (key, value) in &topic.configs {
        let (name, key, value) = (topic.name.to_string(), key.clone(), Some(value.clone()));
        records.push(MetadataRecord::Config { resource: ResourceType::Topic, name, key, value });
    }
    for ((partition, lost), nodes) in (0..).map(PartitionId).zip(&topic.partitions).zip(placed) {
        let new = assignment::new_partition(image, context, id, partition, nodes);
        match &lost.begins {
            None => records.push(new),
            Some(at) => {
                records.push(founded(new, lost.epoch));
                let (topic_id, at) = (id, at.clone());
                records.push(MetadataRecord::PartitionBegins { topic_id, partition, at });
            }
        }
    }
    Ok((records, factor))
}

/// A partition whose leader has a log to begin with, and lets the others in.
fn founded(mut new: MetadataRecord, epoch: LeaderEpoch) -> MetadataRecord {
    if let MetadataRecord::Partition {
        replicas,
        directories,
        isr,
        leader,
        leader_epoch,
        partition_epoch,
        adding,
        founders,
        founded_in,
        ..
    } = &mut new
    {
        (*leader_epoch, *partition_epoch) = (epoch, epoch.0);
        let first = *leader;
        let at = replicas.iter().position(|node| *node == first);
        if let Some(at) = at.filter(|_| replicas.len() > 1) {
            let founder: NodeId = replicas[at];
            *adding = replicas.iter().copied().filter(|node| *node != founder).collect();
            (*founders, *founded_in) = (vec![founder], vec![directories[at]]);
            *isr = vec![founder];
        }
    }
    new
}

type Outcome<'a> = (&'a mut Vec<MetadataRecord>, &'a mut Restored);

/// Settings that belong to no topic and no single broker.
fn settings(
    lost: &MetadataImage,
    image: &MetadataImage,
    context: &DecideContext<'_>,
    (records, restored): Outcome<'_>,
) {
    for resource in lost.all_config_resources() {
        let Some(theirs) = lost.configs(resource) else { continue };
        let mut all = image.configs(resource).map(|of| (**of).clone()).unwrap_or_default();
        let new: BTreeMap<&String, &String> =
            theirs.iter().filter(|(key, _)| !all.contains_key(*key)).collect();
        if new.is_empty() {
            continue;
        }
        all.extend(new.iter().map(|(key, value)| ((*key).clone(), (*value).clone())));
        let name = &resource.name;
        let checked = match resource.kind {
            ResourceType::Broker if name.is_empty() => {
                let named: Vec<&str> = new.keys().map(|key| key.as_str()).collect();
                let of_all = ConfigResource::cluster_default();
                config_rules::check_broker(image, context.settings, &of_all, &all, &named)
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
                let of = if name.is_empty() { "all brokers" } else { name };
                restored.refused.push((format!("settings of {of}"), error));
            }
        }
    }
}

/// Users, rights, quotas and delegation tokens.
fn security(command: &RestoreCluster, image: &MetadataImage, (records, restored): Outcome<'_>) {
    let here = image.security();
    let mut users: Vec<String> = Vec::new();
    for record in command.lost.security().to_records() {
        let is_new = match &record {
            MetadataRecord::Acl(acl) => {
                let is_new = !here.acls().contains(acl);
                restored.acls += usize::from(is_new);
                is_new
            }
            MetadataRecord::ScramCredential { user, mechanism, .. } => {
                let is_new = here.credential(user, *mechanism).is_none();
                if is_new && users.last() != Some(user) {
                    users.push(user.clone());
                }
                is_new
            }
            MetadataRecord::ClientQuota { entity, key, .. } => {
                let known = here.quotas().get(entity).is_some_and(|of| of.contains_key(key));
                restored.quotas += usize::from(!known);
                !known
            }
            MetadataRecord::DelegationToken(token) => {
                !token.has_ended(command.now) && !here.tokens().contains_key(&token.token_id)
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

    use super::super::beginnings::EpochBegan;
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
        let mut cluster = Cluster::of(3);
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
            MetadataRecord::TierLeft {
                topic_id: Uuid::from_u128(9),
                name: "gone".into(),
                partitions: 1,
            },
        ];
        cluster.image.apply_all(&records).unwrap();
        cluster.image
    }

    fn beginning() -> Beginning {
        Beginning {
            generation: 7,
            start: Offset(10),
            end: Offset(900),
            epochs: vec![EpochBegan { epoch: LeaderEpoch(4), start: Offset(10) }],
            note: vec![1, 2, 3].into(),
        }
    }

    fn restore() -> RestoreCluster {
        let partition = |begins| LostPartition { epoch: LeaderEpoch(1_004), begins };
        let topic = |name: &str, id: Option<u128>, begins: &[Option<Beginning>]| LostTopic {
            name: name.into(),
            id: id.map(Uuid::from_u128),
            replication_factor: 3,
            configs: match id {
                Some(_) => [("remote.storage.enable".to_owned(), "true".to_owned())].into(),
                None => ConfigMap::new(),
            },
            partitions: begins.iter().cloned().map(partition).collect(),
        };
        let topics = vec![
            topic("orders", Some(7 << 64), &[Some(beginning()), Some(beginning())]),
            topic("plain", None, &[None]),
        ];
        let (now, validation) = (Timestamp(1), Validation::AndApply);
        RestoreCluster { topics, lost: lost(), now, validation }
    }

    #[test]
    fn an_empty_cluster_gets_what_the_lost_one_had() {
        let mut cluster = Cluster::with(3, &ENABLED);
        cluster.run(user("bob", 6_000));
        let restored = cluster.run(restore()).unwrap();
        cluster.check_replay();
        assert_eq!(restored.topics, [("orders".into(), 3), ("plain".into(), 3)]);
        assert_eq!((restored.users, restored.acls, restored.settings), (1, 1, 1));
        let refused: Vec<&str> = restored.refused.iter().map(|(what, _)| what.as_str()).collect();
        assert_eq!(refused, ["settings of g"], "its session ends before a heartbeat");
        let image = &cluster.image;
        let iterations = |user: &str| {
            image.security().credential(user, ScramHash::Sha256).map(|known| known.iterations)
        };
        assert_eq!((iterations("ann"), iterations("bob")), (Some(5_000), Some(6_000)));
        assert!(image.next_producer_id() >= ProducerId(1 << 40), "not where the backup ends");
        assert!(image.tiers_left().contains_key(&Uuid::from_u128(9)));
        assert_eq!(image.feature_level(features::TIERS), 1);
        assert_eq!(image.configs(&ConfigResource::broker(NodeId(1))), None);

        let topic = image.topic("orders").unwrap();
        assert_eq!(topic.id, Uuid::from_u128(7 << 64));
        for (partition, state) in topic.iter() {
            assert_eq!(image.beginning(topic.id, partition), Some(&beginning()));
            assert_eq!((state.leader_epoch, state.adding.len()), (LeaderEpoch(1_004), 2));
            assert_eq!((state.isr.clone(), state.founders().len()), (vec![state.leader], 1));
        }
        let plain = image.topic("plain").unwrap();
        assert_eq!((plain.partitions[0].isr.len(), plain.partitions[0].adding.len()), (3, 0));
    }

    #[test]
    fn a_single_machine_is_enough_and_a_deleted_topic_leaves_nothing() {
        let mut cluster = Cluster::with(1, &ENABLED);
        let restored = cluster.run(restore()).unwrap();
        assert_eq!(restored.topics[0].1, 1);
        let topic = std::sync::Arc::clone(cluster.image.topic("orders").unwrap());
        assert_eq!(topic.partitions[0].replicas, nodes(&[0]));
        assert!(topic.partitions[0].adding.is_empty());
        let records = [MetadataRecord::TopicRemoved { id: topic.id }];
        cluster.image.apply_all(&records).unwrap();
        assert_eq!(cluster.image.beginning(topic.id, PartitionId(0)), None);
    }

    #[test]
    fn a_name_that_is_taken_keeps_everything_out() {
        let mut cluster = Cluster::of(1);
        let topics = vec![NewTopic::with_defaults("plain")];
        cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        let end = cluster.image.end();
        let refused = cluster.run(restore()).unwrap_err();
        assert_eq!(refused, ControllerError::TopicExists("plain".into()));
        assert_eq!(cluster.image.end(), end);
    }
}
