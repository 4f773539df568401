//! Shows what a stopped node loses if its metadata log is truncated at its damage, and records the consent.
//!
//! The next start truncates the log, unless another node has an intact copy by then.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_broker_metadata::service::{METADATA_TOPIC, image_at_log_end};
use ottla_protocol::model::{NodeId, Now, Offset};
use ottla_storage::file_name::ACCEPT_DATA_LOSS;
use ottla_storage::fs::{FileSystem, LockGuard, OpenMode};
use ottla_storage::log_dir::{DirStage, scan};

use super::{RecoveryError, open_copy};
use crate::identity::IdentityFile;

/// The effect of the truncation. The node cannot start while this value exists.
#[derive(Debug)]
pub struct MetadataLoss {
    /// The folder of the metadata log.
    pub folder: PathBuf,
    /// The offset of the first lost change.
    pub from: Offset,
    /// The topics with a partition on this node that the remaining metadata lacks.
    pub topics: BTreeSet<String>,
    pub is_standalone: bool,
    fs: Arc<dyn FileSystem>,
    _lock: Box<dyn LockGuard>,
}

impl MetadataLoss {
    /// Locks the node's metadata directory and reads it.
    ///
    /// # Errors
    /// The node runs, has no metadata, or its disk fails.
    pub fn preview(
        fs: Arc<dyn FileSystem>,
        dirs: &[PathBuf],
        node: NodeId,
        now: Now,
    ) -> Result<Self, RecoveryError> {
        let file = IdentityFile::new(Arc::clone(&fs), dirs.to_vec());
        let (replicas, lock) = open_copy(&*fs, &file, node)?;
        let (image, mut topics) = (image_at_log_end(&replicas, now)?, BTreeSet::new());
        for entry in dirs.iter().flat_map(|dir| scan(&*fs, dir)).flat_map(|all| all.partition_dirs)
        {
            let name = &entry.name.partition;
            if entry.name.stage == DirStage::Live && image.partition(name).is_none() {
                topics.insert(name.topic.to_string());
            }
        }
        topics.remove(METADATA_TOPIC);
        let folder = file.metadata_dir()?.join(format!("{METADATA_TOPIC}-0"));
        Ok(Self {
            folder,
            from: image.end(),
            topics,
            is_standalone: !file.is_formed(),
            fs,
            _lock: lock,
        })
    }

    /// Lets the next start truncate the log.
    ///
    /// # Errors
    /// The disk fails.
    pub fn accept(self) -> Result<(), RecoveryError> {
        self.fs.open(&self.folder.join(ACCEPT_DATA_LOSS), OpenMode::Create)?;
        Ok(self.fs.sync_dir(&self.folder)?)
    }
}
