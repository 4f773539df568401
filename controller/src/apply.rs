//! Applies metadata records to an image, and converts an image back to records for snapshots.
//!
//! See [`MetadataImage::apply`] and [`MetadataImage::to_records`]. Applying makes no decisions: a record that
//! contradicts the image means corruption.
//! Invariants: the same records in the same order give equal images. A shared image is copied on write, never
//! changed in place.

use std::sync::Arc;

use ottla_protocol::model::{NodeId, PartitionId, TopicName, Uuid};

use super::delta::MetadataDelta;
use super::drain_state::ManualDrain;
use super::error::ApplyError;
use super::image::{
    BrokerImage, ConfigResource, MetadataImage, PartitionImage, RemoteDeletion, TopicImage,
};
use super::log_dir_paths::BrokerLogDirs;
use super::mirrors::MirrorRecord;
use super::record::{BrokerRecord, MetadataRecord, PartitionChange};

impl MetadataImage {
    /// Applies one record and adds its changes to `delta`.
    ///
    /// # Errors
    /// The record contradicts the image, which is then unchanged.
    pub fn apply(
        &mut self,
        record: &MetadataRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        match record {
            MetadataRecord::Snapshot => *self = Self::starting_at(self.end),
            MetadataRecord::Cluster { id } => self.cluster_id = id.as_str().into(),
            MetadataRecord::Topic { name, id } => self.apply_topic(name, *id)?,
            MetadataRecord::Partition { topic_id, partition, .. } => {
                self.apply_partition(record, *topic_id, *partition)?;
                delta.partition_changed(*topic_id, *partition);
            }
            MetadataRecord::PartitionChange(change) => {
                self.apply_change(change)?;
                delta.partition_changed(change.topic_id, change.partition);
            }
            MetadataRecord::TopicRemoved { id } => self.apply_topic_removed(*id, delta)?,
            MetadataRecord::Config { resource, name, key, value } => {
                let resource = ConfigResource::new(*resource, name.as_str());
                self.apply_config(&resource, key, value.as_deref());
                delta.configs.insert(resource);
            }
            MetadataRecord::Broker(registration) => {
                self.apply_broker(registration);
                delta.brokers.insert(registration.id);
            }
            MetadataRecord::BrokerState { id, fenced, in_controlled_shutdown, .. } => {
                let broker = self.broker_mut(*id)?;
                broker.fenced = *fenced;
                broker.in_controlled_shutdown = *in_controlled_shutdown;
                delta.brokers.insert(*id);
            }
            MetadataRecord::BrokerDirectories { id, directories } => {
                self.broker_mut(*id)?.registration.directories.clone_from(directories);
                delta.brokers.insert(*id);
            }
            MetadataRecord::LogDirs { id, log_dirs } => self.apply_log_dirs(*id, log_dirs)?,
            MetadataRecord::BrokerRemoved { id } => self.apply_broker_removed(*id, delta)?,
            MetadataRecord::ProducerIds { next } => self.next_producer_id = *next,
            MetadataRecord::Feature { name, level } => {
                self.apply_feature(name, *level);
                delta.features.insert(name.clone());
            }
            MetadataRecord::Acl(_)
            | MetadataRecord::AclRemoved(_)
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::ScramCredentialRemoved { .. }
            | MetadataRecord::ClientQuota { .. }
            | MetadataRecord::DelegationToken(_)
            | MetadataRecord::DelegationTokenRemoved { .. } => {
                self.security.apply(record)?;
                delta.security = true;
            }
            MetadataRecord::RemoteDeletionPending { .. }
            | MetadataRecord::RemoteDeletionCompleted { .. } => {
                self.apply_remote_deletion(record)?;
            }
            MetadataRecord::PartitionRestored { .. } => self.apply_restore_point(record, delta)?,
            MetadataRecord::KeyPartitions { topic_id, count } => {
                self.topic_mut(*topic_id)?.key_partitions = Some(*count);
            }
            MetadataRecord::ManualDrain { id, drain } => self.apply_manual_drain(*id, *drain)?,
            MetadataRecord::Mirror(record) => self.apply_mirror(record, delta)?,
            MetadataRecord::Table(record) => Arc::make_mut(&mut self.tables).apply(record)?,
            MetadataRecord::Witness(record) => self.apply_witness(record)?,
        }
        self.end = self.end.next();
        delta.records += 1;
        Ok(())
    }

    /// Tracks the deleted topics that still have objects in tiered storage.
    fn apply_remote_deletion(&mut self, record: &MetadataRecord) -> Result<(), ApplyError> {
        let pending = Arc::make_mut(&mut self.remote_deletions);
        match record {
            MetadataRecord::RemoteDeletionPending { topic_id, name, partitions } => {
                pending.insert(
                    *topic_id,
                    RemoteDeletion { name: name.clone(), partitions: *partitions },
                );
            }
            MetadataRecord::RemoteDeletionCompleted { topic_id }
                if pending.remove(topic_id).is_none() =>
            {
                return Err(ApplyError::NothingToRemove("a topic's objects"));
            }
            _ => {}
        }
        Ok(())
    }

    fn apply_mirror(
        &mut self,
        record: &MirrorRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        if let MirrorRecord::Topic { id, state } = record {
            for (index, partition) in (0..).zip(&mut self.topic_mut(*id)?.partitions) {
                // A partition without a Raft group takes its epoch from here.
                if state.partition(PartitionId(index)).is_some() {
                    partition.leader_epoch = partition.leader_epoch.max(state.first_epoch);
                    partition.partition_epoch = partition.partition_epoch.max(state.first_epoch.0);
                }
                delta.partition_changed(*id, PartitionId(index));
            }
        }
        Arc::make_mut(&mut self.mirrors).apply(record);
        Ok(())
    }

    fn apply_broker_removed(
        &mut self,
        id: NodeId,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        Arc::make_mut(&mut self.brokers).remove(&id).ok_or(ApplyError::UnknownBroker(id))?;
        Arc::make_mut(&mut self.manual_drains).remove(&id);
        Arc::make_mut(&mut self.log_dirs).remove(&id);
        delta.brokers.insert(id);
        Ok(())
    }

    fn apply_log_dirs(&mut self, id: NodeId, log_dirs: &BrokerLogDirs) -> Result<(), ApplyError> {
        self.broker(id).ok_or(ApplyError::UnknownBroker(id))?;
        Arc::make_mut(&mut self.log_dirs).insert(id, log_dirs.clone());
        Ok(())
    }

    fn apply_manual_drain(
        &mut self,
        id: NodeId,
        drain: Option<ManualDrain>,
    ) -> Result<(), ApplyError> {
        self.broker(id).ok_or(ApplyError::UnknownBroker(id))?;
        let drains = Arc::make_mut(&mut self.manual_drains);
        match drain {
            Some(drain) => drains.insert(id, drain),
            None => drains.remove(&id),
        };
        Ok(())
    }

    fn broker_mut(&mut self, id: NodeId) -> Result<&mut BrokerImage, ApplyError> {
        let broker = Arc::make_mut(&mut self.brokers).get_mut(&id).map(Arc::make_mut);
        broker.ok_or(ApplyError::UnknownBroker(id))
    }

    fn apply_feature(&mut self, name: &str, level: i16) {
        Arc::make_mut(&mut self.features).insert(name.to_owned(), level);
    }

    /// Applies records in order.
    ///
    /// # Errors
    /// At the first record that contradicts the image; those before it are applied.
    pub fn apply_all<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<MetadataDelta, ApplyError> {
        let mut delta = MetadataDelta::default();
        for record in records {
            self.apply(record, &mut delta)?;
        }
        Ok(delta)
    }

    fn apply_topic(&mut self, name: &TopicName, id: Uuid) -> Result<(), ApplyError> {
        if self.topics.contains_key(name) || self.names.contains_key(&id) {
            return Err(ApplyError::DuplicateTopic(name.clone()));
        }
        Arc::make_mut(&mut self.names).insert(id, name.clone());
        let topic =
            TopicImage { name: name.clone(), id, partitions: Vec::new(), key_partitions: None };
        Arc::make_mut(&mut self.topics).insert(name.clone(), Arc::new(topic));
        Ok(())
    }

    fn topic_mut(&mut self, id: Uuid) -> Result<&mut TopicImage, ApplyError> {
        let unknown = ApplyError::UnknownTopicId(id);
        let Some(name) = self.names.get(&id) else { return Err(unknown) };
        Arc::make_mut(&mut self.topics).get_mut(name).map(Arc::make_mut).ok_or(unknown)
    }

    fn apply_partition(
        &mut self,
        record: &MetadataRecord,
        topic_id: Uuid,
        partition: PartitionId,
    ) -> Result<(), ApplyError> {
        let topic = self.topic_mut(topic_id)?;
        if usize::try_from(partition.0).ok() != Some(topic.partitions.len()) {
            return Err(ApplyError::PartitionOutOfOrder {
                topic: topic.name.clone(),
                partition,
                partitions: topic.partitions.len(),
            });
        }
        if let MetadataRecord::Partition {
            replicas,
            directories,
            isr,
            leader,
            leader_epoch,
            partition_epoch,
            adding,
            removing,
            keys,
            formation,
            initial_replicas,
            initial_directories,
            ..
        } = record
        {
            topic.partitions.push(PartitionImage {
                replicas: replicas.clone(),
                directories: directories.clone(),
                keys: keys.clone(),
                formation: *formation,
                initial_replicas: initial_replicas
                    .iter()
                    .copied()
                    .zip(initial_directories.iter().copied())
                    .collect(),
                isr: isr.clone(),
                adding: adding.clone(),
                removing: removing.clone(),
                leader: *leader,
                leader_epoch: *leader_epoch,
                partition_epoch: *partition_epoch,
            });
        }
        Ok(())
    }

    fn apply_restore_point(
        &mut self,
        record: &MetadataRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let MetadataRecord::PartitionRestored { topic_id, partition, at } = record else {
            return Ok(());
        };
        let topic = self.topic_by_id(*topic_id).ok_or(ApplyError::UnknownTopicId(*topic_id))?;
        if topic.partition(*partition).is_none() {
            let (topic, partition) = (topic.name.clone(), *partition);
            return Err(ApplyError::UnknownPartition { topic, partition });
        }
        Arc::make_mut(&mut self.restore_points).insert((*topic_id, *partition), at.clone());
        delta.partition_changed(*topic_id, *partition);
        Ok(())
    }

    fn apply_change(&mut self, change: &PartitionChange) -> Result<(), ApplyError> {
        let topic = self.topic_mut(change.topic_id)?;
        let found = usize::try_from(change.partition.0)
            .ok()
            .filter(|index| *index < topic.partitions.len());
        let Some(index) = found else {
            return Err(ApplyError::UnknownPartition {
                topic: topic.name.clone(),
                partition: change.partition,
            });
        };
        let image = &mut topic.partitions[index];
        let set = |to: &mut Vec<NodeId>, from: &Option<Vec<NodeId>>| {
            if let Some(nodes) = from {
                to.clone_from(nodes);
            }
        };
        if change.replicas.is_some() || change.directories.is_some() {
            image.initial_replicas = image.initial_replicas();
        }
        set(&mut image.replicas, &change.replicas);
        set(&mut image.isr, &change.isr);
        set(&mut image.adding, &change.adding);
        set(&mut image.removing, &change.removing);
        if let Some(directories) = &change.directories {
            image.directories.clone_from(directories);
        }
        if let Some(keys) = &change.keys {
            image.keys.clone_from(keys);
        }
        image.formation = change.formation.or(image.formation);
        if let Some(leader) = change.leader {
            image.leader = leader;
            image.leader_epoch.0 = image.leader_epoch.0.saturating_add(1);
        }
        image.partition_epoch = image.partition_epoch.saturating_add(1);
        Ok(())
    }

    fn apply_topic_removed(
        &mut self,
        id: Uuid,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let unknown = ApplyError::UnknownTopicId(id);
        let Some(name) = self.names.get(&id).cloned() else { return Err(unknown) };
        Arc::make_mut(&mut self.names).remove(&id);
        let topic = Arc::make_mut(&mut self.topics).remove(&name).ok_or(unknown)?;
        let configs = ConfigResource::topic(&*name);
        if self.configs.contains_key(&configs) {
            Arc::make_mut(&mut self.configs).remove(&configs);
        }
        let first = self.restore_points.range((id, PartitionId(i32::MIN))..).next();
        if first.is_some_and(|((topic_id, _), _)| *topic_id == id) {
            Arc::make_mut(&mut self.restore_points).retain(|(topic_id, _), _| *topic_id != id);
        }
        self.remove_witnesses(id);
        if self.mirrors.topic(id).is_some() {
            if self.stores_mirror_progress() {
                Arc::make_mut(&mut self.mirrors).remember_name(id, &topic.name);
            }
            Arc::make_mut(&mut self.mirrors).apply(&MirrorRecord::Retired { id });
        }
        delta.configs.remove(&configs);
        delta.partitions.remove(&id);
        delta.deleted_topics.push(topic);
        Ok(())
    }

    fn apply_config(&mut self, resource: &ConfigResource, key: &str, value: Option<&str>) {
        let configs = Arc::make_mut(&mut self.configs);
        match value {
            Some(value) => {
                let values = configs.entry(resource.clone()).or_default();
                Arc::make_mut(values).insert(key.to_owned(), value.to_owned());
            }
            None => {
                let Some(values) = configs.get_mut(resource) else { return };
                let values = Arc::make_mut(values);
                values.remove(key);
                if values.is_empty() {
                    configs.remove(resource);
                }
            }
        }
    }

    fn apply_broker(&mut self, registration: &BrokerRecord) {
        let broker = BrokerImage {
            registration: registration.clone(),
            fenced: true,
            in_controlled_shutdown: false,
        };
        Arc::make_mut(&mut self.brokers).insert(registration.id, Arc::new(broker));
    }

    /// The records of a snapshot. Applied to any image they give this one, except for [`end`](Self::end).
    /// They must be appended as one batch; the log before it can then be deleted.
    #[must_use]
    pub fn snapshot(&self) -> Vec<MetadataRecord> {
        let mut records = vec![MetadataRecord::Snapshot];
        records.extend(self.to_records());
        records
    }

    /// The records that rebuild this image from an empty one, except for [`end`](Self::end).
    #[must_use]
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = vec![MetadataRecord::Cluster { id: self.cluster_id().to_owned() }];
        for (name, level) in self.features.iter() {
            records.push(MetadataRecord::Feature { name: name.clone(), level: *level });
        }
        for broker in self.brokers.values() {
            records.push(MetadataRecord::Broker(broker.registration.clone()));
            if !broker.fenced || broker.in_controlled_shutdown {
                records.push(MetadataRecord::BrokerState {
                    id: broker.registration.id,
                    epoch: broker.registration.epoch,
                    fenced: broker.fenced,
                    in_controlled_shutdown: broker.in_controlled_shutdown,
                });
            }
        }
        for (&id, log_dirs) in self.log_dirs.iter() {
            records.push(MetadataRecord::LogDirs { id, log_dirs: log_dirs.clone() });
        }
        for (&id, &drain) in self.manual_drains.iter() {
            records.push(MetadataRecord::ManualDrain { id, drain: Some(drain) });
        }
        for topic in self.topics.values() {
            records.push(MetadataRecord::Topic { name: topic.name.clone(), id: topic.id });
            for (partition, image) in topic.iter() {
                records.push(snapshot_partition(topic.id, partition, image));
            }
            let record = |count| MetadataRecord::KeyPartitions { topic_id: topic.id, count };
            records.extend(topic.key_partitions.map(record));
        }
        for (resource, configs) in self.configs.iter() {
            records.extend(configs.iter().map(|(key, value)| MetadataRecord::Config {
                resource: resource.kind,
                name: resource.name.clone(),
                key: key.clone(),
                value: Some(value.clone()),
            }));
        }
        records.extend(self.remote_deletions.iter().map(|(id, pending)| {
            MetadataRecord::RemoteDeletionPending {
                topic_id: *id,
                name: pending.name.clone(),
                partitions: pending.partitions,
            }
        }));
        let restore_points = self.restore_points.iter().map(|((topic_id, partition), at)| {
            let (topic_id, partition, at) = (*topic_id, *partition, at.clone());
            MetadataRecord::PartitionRestored { topic_id, partition, at }
        });
        records.extend(restore_points);
        records.extend(self.witness_records().copied().map(MetadataRecord::Witness));
        records.extend(self.mirrors.to_records().map(MetadataRecord::Mirror));
        records.extend(self.tables.to_records(|_| true).into_iter().map(MetadataRecord::Table));
        records.extend(self.security.to_records());
        if self.next_producer_id.0 != 0 {
            records.push(MetadataRecord::ProducerIds { next: self.next_producer_id });
        }
        records
    }
}

fn snapshot_partition(
    topic_id: Uuid,
    partition: PartitionId,
    image: &PartitionImage,
) -> MetadataRecord {
    MetadataRecord::Partition {
        topic_id,
        partition,
        replicas: image.replicas.clone(),
        directories: image.directories.clone(),
        isr: image.isr.clone(),
        leader: image.leader,
        leader_epoch: image.leader_epoch,
        partition_epoch: image.partition_epoch,
        adding: image.adding.clone(),
        removing: image.removing.clone(),
        keys: image.keys.clone(),
        formation: image.formation,
        initial_replicas: image.initial_replicas.iter().map(|(node, _)| *node).collect(),
        initial_directories: image
            .initial_replicas
            .iter()
            .map(|(_, directory)| *directory)
            .collect(),
    }
}
