//! Resolves `cordoned.log.dirs` (KIP-1066) to the log directories that get no new replicas.
//!
//! The config names paths, and replicas are assigned by directory id. Each broker reports its paths, so the
//! controller follows a changed config at once. Until it has, only `*` on a running broker has an effect.

use ottla_protocol::model::{NodeId, Uuid};

use super::decide::{Command, DecideContext, Decision};
use super::error::ControllerError;
use super::image::{ConfigResource, MetadataImage};
use super::log_dir_paths::{ALL, BrokerLogDirs, CORDONED};
use super::record::MetadataRecord;
use super::release::StoredFormat;

fn entries(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

impl MetadataImage {
    /// The dynamic value overrides the one in the broker's own configuration.
    fn cordons<'a>(&'a self, broker: NodeId, own: Option<&'a BrokerLogDirs>) -> &'a str {
        let dynamic = self.config(&ConfigResource::broker(broker), CORDONED);
        dynamic.or_else(|| own?.cordoned.as_deref()).unwrap_or_default()
    }

    fn cordoned_entries(&self, broker: NodeId) -> impl Iterator<Item = &str> {
        entries(self.cordons(broker, self.log_dirs.get(&broker)))
    }

    /// Whether the broker's config keeps new replicas out of this directory.
    #[must_use]
    pub fn is_directory_cordoned(&self, broker: NodeId, directory: Uuid) -> bool {
        self.is_cordoned_among(self.log_dirs.get(&broker), broker, directory)
    }

    /// As [`Self::is_directory_cordoned`], with the paths that the broker has yet to report, as on new disks.
    #[must_use]
    pub fn is_cordoned_among(
        &self,
        log_dirs: Option<&BrokerLogDirs>,
        broker: NodeId,
        directory: Uuid,
    ) -> bool {
        let dir = log_dirs.and_then(|all| all.directories.iter().find(|dir| dir.id == directory));
        entries(self.cordons(broker, log_dirs))
            .any(|entry| entry == ALL || dir.is_some_and(|dir| dir.is_named(entry)))
    }

    /// The broker's online directories that may get new replicas.
    pub(super) fn uncordoned_directories(&self, broker: NodeId) -> Vec<Uuid> {
        let online = self.broker(broker).into_iter().flat_map(|one| &one.registration.directories);
        online.copied().filter(|id| !self.is_directory_cordoned(broker, *id)).collect()
    }

    pub(super) fn has_only_cordoned_directories(&self, broker: NodeId) -> bool {
        self.cordoned_entries(broker).next().is_some()
            && self.uncordoned_directories(broker).is_empty()
    }

    /// Refuses a new entry that is none of the broker's log directories, as Kafka does.
    pub(super) fn check_cordoned_paths(
        &self,
        broker: NodeId,
        value: &str,
    ) -> Result<(), ControllerError> {
        let is_new = self.cordons(broker, None) != value;
        if is_new && entries(value).count() > 1 && entries(value).any(|entry| entry == ALL) {
            return Err(ControllerError::InvalidRequest(format!(
                "When {CORDONED} is set to {ALL}, it must not contain other values"
            )));
        }
        let Some(known) = self.log_dirs.get(&broker) else { return Ok(()) };
        let is_valid = |entry: &&str| {
            known.directories.iter().any(|dir| dir.is_named(entry))
                || self.cordoned_entries(broker).any(|earlier| earlier == *entry)
        };
        let unknown = Vec::from_iter(entries(value).filter(|entry| !is_valid(entry)));
        if unknown.is_empty() {
            return Ok(());
        }
        Err(ControllerError::InvalidRequest(format!(
            "All entries in {CORDONED} must be present in log.dirs or log.dir. Missing entries : {}",
            unknown.join(", ")
        )))
    }
}

/// Records a broker's log directories, once the cluster may store them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLogDirs {
    pub broker: NodeId,
    pub log_dirs: BrokerLogDirs,
}

impl RecordLogDirs {
    #[must_use]
    pub fn is_needed(&self, image: &MetadataImage) -> bool {
        StoredFormat::LogDirPaths.since() <= image.finalized_release()
            && image.broker(self.broker).is_some()
            && image.log_dirs.get(&self.broker) != Some(&self.log_dirs)
    }
}

impl Command for RecordLogDirs {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _context: &mut DecideContext<'_>) -> Decision<()> {
        let is_needed = self.is_needed(image);
        let record = MetadataRecord::LogDirs { id: self.broker, log_dirs: self.log_dirs };
        Decision { records: Vec::from_iter(is_needed.then_some(record)), reply: () }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;
    use ottla_protocol::model::PartitionId;

    use super::*;
    use crate::testing::{Cluster, code_and_message, nodes};
    use crate::{
        BrokerState, CreateTopics, LogDirPaths, NewTopic, RegisterBroker, Release, ResourceType,
        UnregisterBroker, ottla_features,
    };

    const BROKER: NodeId = NodeId(0);
    const FIRST: Uuid = Uuid::from_u128(1 << 90);
    const SECOND: Uuid = Uuid::from_u128(1 << 91);

    fn with_two_directories(mut cluster: Cluster, own: Option<&str>) -> Cluster {
        let registration = RegisterBroker {
            id: BROKER,
            incarnation: FIRST,
            rack: None,
            endpoints: Vec::new(),
            features: ottla_features(),
            directories: vec![FIRST, SECOND],
        };
        cluster.run(registration).unwrap();
        cluster.set_state(0, BrokerState::Active);
        let paths = [(FIRST, "/first"), (SECOND, "/second")];
        let directories = paths.map(|(id, path)| LogDirPaths { id, paths: vec![path.to_owned()] });
        let log_dirs =
            BrokerLogDirs { directories: directories.into(), cordoned: own.map(str::to_owned) };
        cluster.run(RecordLogDirs { broker: BROKER, log_dirs });
        cluster.check_replay();
        cluster
    }

    fn set(cluster: &mut Cluster, value: &str) {
        let record = MetadataRecord::Config {
            resource: ResourceType::Broker,
            name: BROKER.to_string(),
            key: CORDONED.to_owned(),
            value: Some(value.to_owned()),
        };
        cluster.image.apply_all([&record]).unwrap();
    }

    fn create(cluster: &mut Cluster, topic: NewTopic) -> ErrorCode {
        let reply = cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
        code_and_message(reply.topics.into_iter().next().unwrap().1).0
    }

    #[test]
    fn new_replicas_avoid_a_cordoned_directory() {
        let mut cluster = with_two_directories(Cluster::new(0), Some("/first/"));
        cluster.add_broker(1, None);
        for (name, replication_factor) in [("sole", 1), ("replicated", 2)] {
            let topic =
                NewTopic { partitions: 6, replication_factor, ..NewTopic::with_defaults(name) };
            assert_eq!(create(&mut cluster, topic), ErrorCode::None);
            let partitions = &cluster.image.topic(name).unwrap().partitions;
            let mut used =
                Vec::from_iter(partitions.iter().filter_map(|one| one.directory_of(BROKER)));
            used.dedup();
            assert_eq!(used, [SECOND], "{name}");
        }
    }

    #[test]
    fn a_cordon_applies_to_a_new_disk_at_the_same_path() {
        let mut cluster = with_two_directories(Cluster::new(0), None);
        set(&mut cluster, "/first");
        let id = Uuid::from_u128(1 << 92);
        let directories = vec![LogDirPaths { id, paths: vec!["/first".to_owned()] }];
        let unreported = BrokerLogDirs { directories, cordoned: None };
        assert!(cluster.image.is_cordoned_among(Some(&unreported), BROKER, id));
    }

    #[test]
    fn a_broker_whose_directories_are_all_cordoned_gets_no_partition() {
        let mut cluster = with_two_directories(Cluster::new(0), Some("*"));
        let placed = NewTopic::with_defaults("t");
        let assignments = vec![(PartitionId(0), nodes(&[0]))];
        let assigned = NewTopic { assignments, ..placed.clone() };
        assert_eq!(create(&mut cluster, placed.clone()), ErrorCode::InvalidReplicationFactor);
        set(&mut cluster, "/first, /second");
        assert_eq!(create(&mut cluster, assigned), ErrorCode::InvalidReplicaAssignment);
        set(&mut cluster, "");
        assert_eq!(create(&mut cluster, placed), ErrorCode::None);
    }

    #[test]
    fn an_unknown_path_is_refused_and_a_removed_broker_leaves_no_cordon() {
        let mut cluster = with_two_directories(Cluster::new(0), None);
        let error = code_and_message(cluster.image.check_cordoned_paths(BROKER, "/first,/third"));
        assert!(error.0 == ErrorCode::InvalidRequest && error.1.ends_with(": /third"), "{error:?}");
        assert!(cluster.image.check_cordoned_paths(BROKER, "*,/first").is_err());
        set(&mut cluster, "/first");
        cluster.run(UnregisterBroker { id: BROKER }).unwrap();
        assert_eq!(cluster.image.cordoned_entries(BROKER).count(), 0);
    }

    #[test]
    fn an_upgrade_that_is_not_finalized_stores_no_paths() {
        let cluster = with_two_directories(Cluster::new(0).formed_by(Release::V0_5), Some("*"));
        assert!(cluster.image.log_dirs.is_empty());
    }
}
