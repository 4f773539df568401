//! Records an installed snapshot in the journal and removes its marker, also after a crash.

use std::io;
use std::sync::Arc;

use super::RecoverError;
use crate::partition::Partition;
use crate::raft::GroupId;
use crate::raft::journal::{EntryPosition, Journal, Record, decode_frames};

pub(in crate::raft) fn remove_install_marker(id: GroupId, partition: &Partition) {
    if let Ok(Err(error)) = partition.inspect(|log, _| log.remove_snapshot_marker()) {
        tracing::debug!(group = %id, %error, "cannot remove the marker of an installed snapshot");
    }
}

pub(in crate::raft) async fn record_install(
    journal: &Arc<Journal>,
    mut records: Vec<Record>,
    point: EntryPosition,
) -> io::Result<()> {
    records.extend(records.first().map(|first| Record::Synced(first.group(), point.end)));
    journal.commit(&records).await
}

/// Updates the journal for a snapshot that replaced the log just before a crash.
pub(in crate::raft) async fn resume(
    id: GroupId,
    partition: &Partition,
    journal: &Arc<Journal>,
) -> Result<(), RecoverError> {
    let Some(marker) = partition.inspect(|log, _| log.snapshot_marker())?? else { return Ok(()) };
    let decoded =
        decode_frames(&marker).filter(|all| all.iter().all(|record| record.group() == id));
    let Some((point, records)) = decoded.and_then(|all| match all.first() {
        Some(Record::Installed(_, point, _)) => Some((*point, all)),
        _ => None,
    }) else {
        let text = "the install marker of the last snapshot is invalid".to_owned();
        return Err(RecoverError::Inconsistent(text));
    };
    let purged = journal.group(id).and_then(|records| records.purged);
    if purged.is_none_or(|(purged, _)| purged.index < point.index) {
        record_install(journal, records, point).await?;
    }
    remove_install_marker(id, partition);
    Ok(())
}
