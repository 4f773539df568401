//! Removes the folders with truncated records, once their replicas have caught up or no longer exist.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_platform::failures::{RoundFailures, Subject};
use ottla_protocol::model::Offset;
use ottla_replication::raft::{Group, GroupId};
use ottla_storage::log::{CatchUp, FolderCleanup, TruncatedFolder};

use super::Repairer;
use crate::Cluster;
use crate::groups::METADATA_GROUP;

/// What one round leaves for the next.
#[derive(Default)]
pub(super) struct TruncatedFolders {
    /// The damage count at which there was no folder. A truncation raises that count.
    none_at: Option<u64>,
    /// For each folder, where the log ended when its replica had its vote back.
    complete_at: BTreeMap<PathBuf, Offset>,
}

impl TruncatedFolders {
    pub(super) async fn clean_up(&mut self, repairer: &Repairer, failed: &mut RoundFailures) {
        let Repairer { replicas, host, .. } = repairer;
        let (count, Some(cluster)) = (replicas.damage_count(), &repairer.cluster) else { return };
        if self.none_at == Some(count) || !replicas.has_stray_dirs() {
            return;
        }
        let replicas = Arc::clone(replicas);
        let Ok(Ok(folders)) = host.run_blocking(move || replicas.truncated_folders()).await else {
            return;
        };
        self.none_at = folders.is_empty().then_some(count);
        let before = std::mem::take(&mut self.complete_at);
        for folder in folders {
            let id = GroupId { topic: folder.replica.topic_id, partition: folder.partition };
            let metadata = (id == METADATA_GROUP).then(|| Arc::clone(&cluster.metadata));
            let cleanup = match metadata.or_else(|| cluster.groups.get(&id)) {
                Some(group) => self.with_replica(&folder, &group, before.get(&folder.path)),
                None => without_replica(repairer, cluster, id),
            };
            if let Some(cleanup) = cleanup {
                failed.extend(
                    host.run_blocking(move || apply(&folder, cleanup)).await.ok().flatten(),
                );
            }
        }
    }

    fn with_replica(
        &mut self,
        folder: &TruncatedFolder,
        group: &Group,
        complete_at: Option<&Offset>,
    ) -> Option<FolderCleanup> {
        // After an unclean election a replica starts over as a learner, which has no lost entries.
        let is_voter = group.membership().voter_ids().any(|voter| voter == group.replica());
        let has_all = group.may_vote() && (is_voter || group.id() == METADATA_GROUP);
        let partition = group.partition();
        // With `page-cache` nothing else would.
        partition.request_flush();
        let state = partition.try_inspect(|log, marks| {
            let durable = log.flushed().min(marks.high_watermark);
            let is_compacted = log.settings().cleanup.compacts();
            let is_intact = log.known_damage().is_empty();
            is_intact.then(|| (durable, log.log_end(), log.epochs().clone(), is_compacted))
        });
        let (durable, end, epochs, is_compacted) = state.ok()??;
        let complete_at = has_all.then(|| complete_at.map_or(end, |at| end.min(*at)));
        self.complete_at.extend(complete_at.map(|at| (folder.path.clone(), at)));
        let is_complete = complete_at.is_some_and(|at| at <= durable);
        Some(folder.cleanup_after(&CatchUp { durable, epochs, is_complete, is_compacted }))
    }
}

fn without_replica(repairer: &Repairer, cluster: &Cluster, id: GroupId) -> Option<FolderCleanup> {
    // Until then the metadata may be old.
    cluster.joined.get()?;
    let image = repairer.metadata.image();
    match image.topic_by_id(id.topic).and_then(|topic| topic.partition(id.partition)) {
        Some(state) if state.replicas.contains(&cluster.me) => None,
        Some(state) if state.formation_count() > 0 => Some(FolderCleanup::SetAside),
        _ => Some(FolderCleanup::Delete),
    }
}

/// Returns the failure, if any.
fn apply(folder: &TruncatedFolder, cleanup: FolderCleanup) -> Option<(Subject, String)> {
    let path = folder.path.display();
    match (folder.clean_up(cleanup), cleanup) {
        (Err(error), _) => {
            tracing::warn!(%path, %error, "cannot remove truncated records");
            let cause = format!("cannot remove truncated records: {error}");
            return Some((Subject::Other(path.to_string()), cause));
        }
        (Ok(()), FolderCleanup::DeleteSegments(_)) => {}
        (Ok(()), FolderCleanup::Delete) => {
            tracing::info!(%path, "deleted truncated records that are no longer needed");
        }
        (Ok(()), FolderCleanup::SetAside) => tracing::error!(%path,
            "set aside truncated records that the partition may have lost; save them with \
             `ottla log export`, then delete the folder"),
    }
    None
}
