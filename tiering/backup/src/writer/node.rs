//! Reads and writes this broker's node backup: the offsets of its groups and the positions of its partitions.
//!
//! The format is in [`crate::node_backup`]. The writer's task decides when a write is due.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker_coordinators::groups::{GroupService, OFFSETS_TOPIC};
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::MetadataImage;
use ottla_object_store::StoreError;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, PartitionId};

use super::{BackupWriter, OFFSETS_INTERVAL, WriterProgress, compress_if_needed};
use crate::coverage::{Coverage, ReadStamp};
use crate::discovery::ClusterObjects;
use crate::listing::list_all;
use crate::node_backup::{NodeBackup, OffsetKey, PartitionPosition, SavedOffset};
use crate::{compression, paths, versions};

impl BackupWriter {
    /// Reads this broker's last node backup, which may be from before it started.
    pub(super) async fn read_node_backup(&self, cluster: &str) -> Result<NodeBackup, StoreError> {
        match versions::newest_node(&*self.store, (cluster, self.me)).await? {
            Some(name) => self.read_node_object(&name).await,
            None => Ok(NodeBackup::default()),
        }
    }

    async fn read_node_object(&self, name: &str) -> Result<NodeBackup, StoreError> {
        let compressed = compression::download(&*self.store, name).await?;
        let read = self.run_blocking(move || {
            let text = compression::decompress(&compressed)?;
            Ok(NodeBackup::decode(&text).map_err(std::io::Error::other)?.0)
        });
        Ok(read.await.unwrap_or_else(|error| {
            tracing::debug!(name, %error, "ignoring a node backup that cannot be decoded");
            NodeBackup::default()
        }))
    }

    /// The part of this broker's last node backup that the next one starts from.
    pub(super) async fn node_backup_to_keep(
        &self,
        cluster: &str,
        progress: &WriterProgress,
    ) -> Result<NodeBackup, StoreError> {
        let mut own = self.read_node_backup(cluster).await?;
        // Right after startup the broker may not lead its partitions yet.
        if progress.node.at.is_some() {
            own.ends.clear();
        }
        if !own.exceeds(|index| progress.offsets_partitions.iter().any(|(led, _)| *led == index)) {
            return Ok(own);
        }
        let mut objects = ClusterObjects::default();
        for found in list_all(&*self.store, &paths::cluster_dir(cluster)).await? {
            if let Some((_, kind)) = paths::parse(&found.name) {
                objects.add(kind, found);
            }
        }
        objects.nodes.remove(&self.me);
        for found in objects.nodes.into_values() {
            // After a failed read the offsets are only kept for longer.
            if let Ok(other) = self.read_node_object(&found.name).await {
                own.remove_covered_by(&other.coverage);
            }
        }
        Ok(own)
    }

    pub(super) async fn write_node_backup(
        &self,
        image: &Arc<MetadataImage>,
        now: Now,
        progress: &mut WriterProgress,
        mut backup: NodeBackup,
    ) -> Result<(), StoreError> {
        let (groups, topics) = (Arc::clone(&self.groups), Arc::clone(&self.topics));
        let (cluster, me) = (image.cluster_id().to_owned(), self.me);
        let (mut before, last) = (progress.node, self.backup_state.state.lock().covered.clone());
        let count = image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions_with_keys());
        let result = self.run_blocking(move || {
            let covered = collect_offsets(&mut backup, &groups, count, now);
            collect_positions(&mut backup, &topics);
            if covered != last {
                // The coverage is in the header, which the hash omits.
                before.hash = 0;
            }
            let text = backup.encode(&cluster, me, now.wall)?;
            Ok((covered, compress_if_needed(before, &text, now.mono)?))
        });
        let (covered, changed) = result.await?;
        if let Some((written, compressed)) = changed {
            let cluster = paths::backup_name(image);
            let write =
                versions::write_node(&*self.store, (&cluster, self.me), compressed, now.wall);
            if let Some(series) = write.await? {
                self.prune(series).await;
            }
            progress.node = written;
        }
        // A request does not postpone the write that follows a change of coordinators.
        if now.mono >= progress.node_due {
            progress.node_due = now.mono.plus(OFFSETS_INTERVAL);
        }
        let mut state = self.backup_state.state.lock();
        (state.offsets_saved, state.covered) = (now.mono, covered);
        Ok(())
    }
}

/// Replaces the offsets of the `__consumer_offsets` partitions that are loaded here, and returns those.
fn collect_offsets(
    backup: &mut NodeBackup,
    groups: &GroupService,
    partition_count: u32,
    now: Now,
) -> BTreeMap<i32, LeaderEpoch> {
    let shards = groups.stored_offsets();
    let covered: BTreeMap<_, _> = shards.iter().map(|(index, epoch, _)| (*index, *epoch)).collect();
    // The partitions that were added later have no groups.
    let has_groups = |(index, _): &(&i32, _)| index.unsigned_abs() < partition_count;
    let read = covered
        .iter()
        .filter(has_groups)
        .map(|(index, epoch)| (*index, ReadStamp { epoch: epoch.0, at: now.wall.0 }));
    backup.update_coverage(Coverage { partition_count, partitions: read.collect() });
    for entry in shards.into_iter().flat_map(|(_, _, offsets)| offsets) {
        let key = OffsetKey {
            group: entry.group.to_string(),
            topic: entry.topic.to_string(),
            partition: entry.partition,
        };
        let committed = SavedOffset {
            offset: Offset(entry.value.offset),
            epoch: entry.value.leader_epoch.into(),
            metadata: entry.value.metadata.to_string(),
            at: entry.value.commit_timestamp,
        };
        backup.offsets.insert(key, committed);
    }
    covered
}

/// Adds the positions of the partitions that this broker leads.
fn collect_positions(backup: &mut NodeBackup, topics: &Topics) {
    for topic in topics.all().iter().filter(|topic| !topic.is_internal()) {
        for (index, partition) in topic.partitions().filter(|(_, replica)| replica.is_leader()) {
            let (marks, epoch) = (partition.watermarks(), partition.leader_epoch());
            let end = PartitionPosition {
                start: marks.log_start,
                high_watermark: marks.high_watermark,
                epoch,
            };
            backup.merge_position((topic.id, PartitionId(index)), end);
        }
    }
}
