//! A log directory: one entry of `log.dirs`, which contains partition directories.
//!
//! This module handles the directory's lock, `meta.properties`, partition listing, checkpoints,
//! clean-shutdown marker and health, and the placement of new partitions. It does not open logs or remove
//! unknown directories.
//!
//! Invariants: a directory of another cluster or node is rejected before anything in it changes. An offline
//! directory stays offline until it is reopened.

mod boot_id;
mod health;
mod partition_dir_name;
mod placement;
mod set_aside;
mod space;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_protocol::model::{NodeId, TopicPartition, Uuid};
use parking_lot::Mutex;
use thiserror::Error;

use crate::checkpoint::{
    self, CLEAN_SHUTDOWN_FILE, CheckpointError, CheckpointKind, DEFAULTS_VERSION,
    META_PROPERTIES_FILE, MetaProperties, PartitionOffsets,
};
use crate::disk_fault::{DiskFault, reword};
use crate::file_name::{WAL_FILE, WAL_MARKER_FILE};
use crate::fs::{DiskSpace, EntryKind, FileSystem, LockGuard};

pub use boot_id::{BOOT_ID_FILE, is_same_boot};
pub use health::DirHealth;
pub use partition_dir_name::{DirStage, PartitionDirName};
pub use placement::{LogDirCandidate, choose_log_dir};
pub(crate) use set_aside::create_set_aside_dir;
pub use set_aside::{SetAsideCause, SetAsideLog};
pub use space::{SpaceGuard, SpaceLevel, WriterKind};

/// The file that a process locks while it uses the directory, as in Kafka's `LogManager`.
pub const LOCK_FILE: &str = ".lock";

/// The identity of the node that opens a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirIdentity {
    /// `None` if the node does not know its cluster yet. It then adopts the directory's cluster id.
    pub cluster_id: Option<String>,
    pub node_id: NodeId,
    /// A unique id, assigned if the directory has none.
    pub new_directory_id: Uuid,
    /// The cluster id written to an empty directory if `cluster_id` is `None`.
    pub new_cluster_id: String,
}

/// Why a directory cannot be used.
#[derive(Debug, Error)]
pub enum LogDirError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "log directory {path} is in use by another process; stop that process or set log.dirs to \
         another directory"
    )]
    InUse { path: PathBuf },
    #[error(
        "log directory {path} belongs to cluster {found}, but this node is in cluster {wanted}; \
         set log.dirs to this cluster's directory"
    )]
    OtherCluster { path: PathBuf, found: String, wanted: String },
    #[error(
        "log directory {path} belongs to node {found}, and this is node {wanted}; set node.id or \
         log.dirs"
    )]
    OtherNode { path: PathBuf, found: NodeId, wanted: NodeId },
    #[error(
        "log directory {path} holds partitions ({example}) but no meta.properties, so their \
         cluster and node are unknown; restore that file from a backup or from \
         meta.properties.tmp, or choose an empty directory"
    )]
    NoIdentity { path: PathBuf, example: String },
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("log directory {path} is offline: {reason}")]
    Offline { path: PathBuf, reason: DiskFault },
    /// Its write-ahead log cannot be replayed, so it cannot be opened.
    #[error("log directory {path} is offline: {reason}")]
    Unrecovered { path: PathBuf, reason: String },
}

impl LogDirError {
    /// Whether the disk failed, as opposed to the directory belonging to another node.
    #[must_use]
    pub fn is_disk_fault(&self) -> bool {
        self.disk_fault().is_some()
    }

    #[must_use]
    pub fn disk_fault(&self) -> Option<DiskFault> {
        match self {
            Self::Io { source, .. } | Self::Checkpoint(CheckpointError::Io { source, .. }) => {
                DiskFault::of(&reword(source, self.to_string()))
            }
            Self::Offline { reason, .. } => Some(reason.clone()),
            _ => None,
        }
    }
}

/// A partition directory found by a scan.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PartitionDirEntry {
    pub name: PartitionDirName,
    pub path: PathBuf,
}

/// The subdirectories of a log directory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DirContents {
    pub partition_dirs: Vec<PartitionDirEntry>,
    /// Directories that are not named after a partition. They are left untouched.
    pub unknown: Vec<String>,
}

/// An open, locked log directory.
#[derive(Debug)]
pub struct LogDir {
    pub(crate) fs: Arc<dyn FileSystem>,
    path: PathBuf,
    meta: MetaProperties,
    directory_id: Uuid,
    was_clean: Option<CleanShutdown>,
    was_new: bool,
    machine_restarted: bool,
    /// Set once recovery after a machine restart has finished.
    recovered: AtomicBool,
    health: Arc<DirHealth>,
    /// One writer of checkpoints at a time: they share their temporary files.
    checkpoints: Mutex<()>,
    _lock: Box<dyn LockGuard>,
}

/// The last process that used the directory flushed everything before it ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanShutdown {
    /// That process's broker epoch, if the marker has one (KIP-966).
    pub broker_epoch: Option<i64>,
}

impl LogDir {
    /// Locks the directory and verifies its identity, or writes `identity` if it is empty. Removes the
    /// clean-shutdown marker, so any stop before [`Self::mark_clean_shutdown`] counts as a crash.
    ///
    /// # Errors
    /// See [`LogDirError`]. A rejected directory is not changed.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        path: PathBuf,
        identity: &DirIdentity,
    ) -> Result<Self, LogDirError> {
        let io = |source| LogDirError::Io { path: path.clone(), source };
        fs.create_dir_all(&path).map_err(io)?;
        let lock = fs.lock(&path.join(LOCK_FILE)).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => LogDirError::InUse { path: path.clone() },
            _ => io(source),
        })?;
        let was_new = MetaProperties::read(&*fs, &path)?.is_none();
        let (meta, directory_id) = load_or_create_identity(&*fs, &path, identity)?;
        MetaProperties::repair(&*fs, &path);
        let health = Arc::new(DirHealth::with_file_system(path.clone(), Arc::clone(&fs)));
        health.space().ensure_space(0);
        let machine_restarted = boot_id::has_changed(&*fs, &path).map_err(io)?;
        let was_clean = take_clean_shutdown(&*fs, &path)?;
        if was_clean.is_none() {
            // A killed process may have created partition directories without syncing their parent, and an
            // opened log syncs only its own directory.
            fs.sync_dir(&path).map_err(io)?;
        }
        Ok(Self {
            health,
            fs,
            path,
            meta,
            directory_id,
            was_clean,
            was_new,
            machine_restarted,
            recovered: AtomicBool::new(false),
            checkpoints: Mutex::new(()),
            _lock: lock,
        })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub fn file_system(&self) -> &Arc<dyn FileSystem> {
        &self.fs
    }

    #[must_use]
    pub fn meta(&self) -> &MetaProperties {
        &self.meta
    }

    #[must_use]
    pub fn directory_id(&self) -> Uuid {
        self.directory_id
    }

    /// The previous process's clean shutdown, or `None` after a crash.
    #[must_use]
    pub fn was_clean(&self) -> Option<CleanShutdown> {
        self.was_clean
    }

    /// Whether the machine rebooted or a sync failed since the directory was last used. Any unflushed block
    /// of its logs may then be missing.
    #[must_use]
    pub fn machine_restarted(&self) -> bool {
        self.machine_restarted
    }

    /// Records the current boot id. Call this once all logs are recovered and their recovery points are
    /// checkpointed.
    ///
    /// # Errors
    /// An I/O error.
    pub fn mark_recovered(&self) -> Result<(), LogDirError> {
        if !self.machine_restarted || self.recovered.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let recorded = boot_id::record(&*self.fs, &self.path);
        recorded.map_err(|source| LogDirError::Io { path: self.path.clone(), source })
    }

    /// The path of a partition's directory.
    #[must_use]
    pub fn partition_path(&self, partition: &TopicPartition) -> PathBuf {
        self.path.join(partition.to_string())
    }

    /// Lists the subdirectories.
    ///
    /// # Errors
    /// An I/O error.
    pub fn scan(&self) -> Result<DirContents, LogDirError> {
        scan(&*self.fs, &self.path)
    }

    /// The total and free space of the directory's disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn space(&self) -> Result<DiskSpace, LogDirError> {
        let io = |source| LogDirError::Io { path: self.path.clone(), source };
        self.fs.space(&self.path).map_err(io)
    }

    /// Whether this process was the first to use the directory.
    #[must_use]
    pub fn was_new(&self) -> bool {
        self.was_new
    }

    /// The directory's shared health state.
    #[must_use]
    pub fn health(&self) -> &Arc<DirHealth> {
        &self.health
    }

    /// Checks that the directory exists and responds. This finds failures that logs do not notice: open files
    /// keep working after their directory is removed.
    ///
    /// # Errors
    /// An I/O error, or `NotFound` if the directory is missing.
    pub fn probe(&self) -> io::Result<()> {
        match self.fs.exists(&self.path.join(META_PROPERTIES_FILE))? {
            true => Ok(()),
            false => Err(reword(
                &rustix::io::Errno::NOENT.into(),
                format!("{META_PROPERTIES_FILE} is missing from the directory"),
            )),
        }
    }

    fn check_online(&self) -> Result<(), LogDirError> {
        match self.health.fault() {
            None => Ok(()),
            Some(reason) => {
                Err(LogDirError::Offline { path: self.path.clone(), reason: reason.clone() })
            }
        }
    }

    /// # Errors
    /// An I/O error, or the file is damaged. The caller may treat an unreadable checkpoint as empty, which
    /// makes recovery scan more.
    pub fn read_checkpoint(&self, kind: CheckpointKind) -> Result<PartitionOffsets, LogDirError> {
        Ok(checkpoint::read_offsets(&*self.fs, &self.path, kind)?)
    }

    /// # Errors
    /// An I/O error, or the directory is offline.
    pub fn write_checkpoint(
        &self,
        kind: CheckpointKind,
        offsets: &PartitionOffsets,
    ) -> Result<(), LogDirError> {
        self.check_online()?;
        let _one_writer = self.checkpoints.lock();
        Ok(checkpoint::write_offsets(&*self.fs, &self.path, kind, offsets)?)
    }

    /// Writes the clean-shutdown marker. All logs must be flushed and closed, and nothing may be written
    /// afterwards.
    ///
    /// # Errors
    /// An I/O error, or the directory is offline, so that its state is unknown.
    pub fn mark_clean_shutdown(&self, broker_epoch: i64) -> Result<(), LogDirError> {
        self.check_online()?;
        let path = self.path.join(CLEAN_SHUTDOWN_FILE);
        let text = checkpoint::clean_shutdown_text(broker_epoch);
        checkpoint::replace_file(&*self.fs, &path, text.as_bytes())
            .map_err(|source| LogDirError::Io { path, source })
    }
}

/// Lists the subdirectories of a log directory without opening it.
///
/// # Errors
/// An I/O error.
pub fn scan(fs: &dyn FileSystem, path: &Path) -> Result<DirContents, LogDirError> {
    let entries =
        fs.list(path).map_err(|source| LogDirError::Io { path: path.to_owned(), source })?;
    let mut contents = DirContents::default();
    for entry in entries.into_iter().filter(|entry| entry.kind == EntryKind::Directory) {
        match PartitionDirName::parse(&entry.name) {
            Some(name) => {
                contents
                    .partition_dirs
                    .push(PartitionDirEntry { name, path: path.join(&entry.name) });
            }
            None => contents.unknown.push(entry.name),
        }
    }
    Ok(contents)
}

/// Whether a directory was formatted with a cluster id, as by Kafka's format step, but never used: it has no
/// directory id and no partitions.
#[must_use]
pub fn is_blank(fs: &dyn FileSystem, path: &Path, meta: &MetaProperties) -> bool {
    meta.directory_id.is_none() && scan(fs, path).is_ok_and(|found| found.partition_dirs.is_empty())
}

/// Reads `meta.properties` and verifies that this node may use the directory. `None` if it is unformatted.
///
/// # Errors
/// The directory cannot be read, or belongs to another or an unknown node or cluster.
pub fn read_identity(
    fs: &dyn FileSystem,
    path: &Path,
    node: NodeId,
    cluster_id: Option<&str>,
) -> Result<Option<MetaProperties>, LogDirError> {
    let Some(meta) = MetaProperties::read(fs, path)? else {
        if let Some(entry) = scan(fs, path)?.partition_dirs.first() {
            let example = entry.name.text();
            return Err(LogDirError::NoIdentity { path: path.to_owned(), example });
        }
        return Ok(None);
    };
    if let Some(wanted) = cluster_id
        && wanted != meta.cluster_id
    {
        let (found, wanted) = (meta.cluster_id, wanted.to_owned());
        return Err(LogDirError::OtherCluster { path: path.to_owned(), found, wanted });
    }
    if meta.node_id != node && !is_blank(fs, path, &meta) {
        let (found, wanted) = (meta.node_id, node);
        return Err(LogDirError::OtherNode { path: path.to_owned(), found, wanted });
    }
    Ok(Some(meta))
}

/// Reads and verifies `meta.properties`, or creates it.
fn load_or_create_identity(
    fs: &dyn FileSystem,
    path: &Path,
    identity: &DirIdentity,
) -> Result<(MetaProperties, Uuid), LogDirError> {
    let found = read_identity(fs, path, identity.node_id, identity.cluster_id.as_deref())?;
    let Some(mut meta) = found else {
        let cluster_id = identity.cluster_id.as_ref().unwrap_or(&identity.new_cluster_id).clone();
        let directory_id = identity.new_directory_id;
        let meta = MetaProperties {
            cluster_id,
            node_id: identity.node_id,
            directory_id: Some(directory_id),
            defaults: DEFAULTS_VERSION,
        };
        sync_ancestors(fs, path)?;
        meta.write(fs, path)?;
        return Ok((meta, directory_id));
    };
    // A blank directory may have been formatted with another node id.
    meta.node_id = identity.node_id;
    let directory_id = match meta.directory_id {
        Some(id) => id,
        None => {
            meta.directory_id = Some(identity.new_directory_id);
            meta.write(fs, path)?;
            identity.new_directory_id
        }
    };
    Ok((meta, directory_id))
}

/// Syncs all ancestors, so that the directory and any newly created parents are durable.
fn sync_ancestors(fs: &dyn FileSystem, path: &Path) -> Result<(), LogDirError> {
    for ancestor in path.ancestors().skip(1).filter(|ancestor| !ancestor.as_os_str().is_empty()) {
        match fs.sync_dir(ancestor) {
            Ok(()) => {}
            // The broker did not create an ancestor that it may not open, nor any above it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            Err(source) => return Err(LogDirError::Io { path: ancestor.to_owned(), source }),
        }
    }
    Ok(())
}

fn take_clean_shutdown(
    fs: &dyn FileSystem,
    dir: &Path,
) -> Result<Option<CleanShutdown>, LogDirError> {
    let path = dir.join(CLEAN_SHUTDOWN_FILE);
    let Some(text) = checkpoint::read_text(fs, &path)? else { return Ok(None) };
    let broker_epoch = checkpoint::parse_clean_shutdown(&text);
    let io = |source| LogDirError::Io { path: path.clone(), source };
    fs.remove_file(&path).map_err(io)?;
    // Otherwise a crash could restore the marker, and the next start would trust it.
    fs.sync_dir(dir).map_err(io)?;
    Ok(Some(CleanShutdown { broker_epoch }))
}

/// The file with the scrubber's progress.
pub const SCRUB_FILE: &str = "ottla-scrub";

/// Whether this is the name of one of the log directory's own metadata files.
#[must_use]
pub fn is_directory_file(name: &str) -> bool {
    name == META_PROPERTIES_FILE
        || name == LOCK_FILE
        || name == SCRUB_FILE
        || name == WAL_FILE
        || name == WAL_MARKER_FILE
        || name == CLEAN_SHUTDOWN_FILE
        || name == boot_id::BOOT_ID_FILE
        || name == space::RESERVE_FILE
        || CheckpointKind::from_file_name(name).is_some()
}
