//! Checks that log directories belong to this node, without changing them.
//!
//! A cluster node opens its directories only after it has contacted its peers, which then remember its id.
//! So it runs these checks first. Opening the directories repeats them, and handles disk failures.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::model::{NodeId, Uuid};
use ottla_storage::fs::FileSystem;
use ottla_storage::log_dir::{LOCK_FILE, LogDirError, read_identity};

use super::OpenError;

/// Identifies an Apache Kafka log directory. Ottla stores its votes under other names.
const KAFKA_QUORUM_FILE: &str = "__cluster_metadata-0/quorum-state";

/// Checks the directories that can be read. Without `cluster_id`, they only have to agree on one.
///
/// # Errors
/// A directory is in use, is a copy of another one, or belongs to Apache Kafka or another node or cluster.
pub fn check_ownership(
    fs: &dyn FileSystem,
    paths: &[PathBuf],
    node: NodeId,
    mut cluster_id: Option<String>,
) -> Result<(), OpenError> {
    let (mut ids, mut locks) = (Vec::new(), Vec::new());
    for path in paths {
        reject_kafka_directory(fs, path)?;
        let lock_file = path.join(LOCK_FILE);
        if fs.exists(&lock_file).unwrap_or(false) {
            match fs.lock(&lock_file) {
                // Held to the end, so that a directory that is listed twice is not reported as a copy.
                Ok(lock) => locks.push(lock),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(LogDirError::InUse { path: path.clone() }.into());
                }
                Err(_) => continue,
            }
        }
        match read_identity(fs, path, node, cluster_id.as_deref()) {
            Ok(Some(meta)) => {
                ids.extend(meta.directory_id.map(|id| (id, path.as_path())));
                cluster_id = Some(meta.cluster_id);
            }
            Ok(None) | Err(LogDirError::Io { .. }) => {}
            Err(error) if error.is_disk_fault() => {}
            Err(error) => return Err(error.into()),
        }
    }
    check_unique_ids(ids)
}

pub(super) fn reject_kafka_directory(fs: &dyn FileSystem, path: &Path) -> Result<(), OpenError> {
    // On a disk error, opening the directory reports the cause.
    if fs.exists(&path.join(KAFKA_QUORUM_FILE)).unwrap_or(false) {
        return Err(OpenError::KafkaDirectory { path: path.to_path_buf() });
    }
    Ok(())
}

/// The metadata and Raft identify a directory by its id, so two with the same id would be confused (KIP-858;
/// Kafka's `MetaPropertiesEnsemble` rejects this too).
pub(super) fn check_unique_ids<'a>(
    ids: impl IntoIterator<Item = (Uuid, &'a Path)>,
) -> Result<(), OpenError> {
    let mut seen: BTreeMap<Uuid, &Path> = BTreeMap::new();
    for (id, second) in ids {
        if let Some(first) = seen.insert(id, second) {
            let (first, second) = (first.to_path_buf(), second.to_path_buf());
            return Err(OpenError::DuplicateDirectoryId { id, first, second });
        }
    }
    Ok(())
}
