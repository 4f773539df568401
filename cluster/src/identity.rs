//! Reads and writes `ottla-quorum.json`, which stores the cluster's formation, the node's directory ids and
//! the voters' addresses.
//!
//! It does not write `meta.properties`, which belongs to each log directory, or decide on a formation.
//! Invariant: everything that was reported to another node is on disk.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker_metadata::service::METADATA_TOPIC;
use ottla_coordinator::formation::{Formation, Recovery, Voter};
use ottla_protocol::model::{NodeId, Uuid, kafka_uuid_text};
use ottla_replication::replicas::OpenError;
use ottla_storage::checkpoint::{CopiedFile, MetaProperties};
use ottla_storage::fs::FileSystem;
use ottla_storage::log_dir::is_blank;
use serde::{Deserialize, Serialize};

use crate::voter_addresses::VoterAddresses;

/// In the first log directory, beside `meta.properties`.
const FILE: &str = "ottla-quorum.json";

/// Why a node's identity cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error(
        "{path} is damaged ({cause}); restore it from a backup, or empty the log directory to \
         rejoin the cluster"
    )]
    Damaged { path: PathBuf, cause: String },
    #[error(
        "the log directory {path} holds data of cluster {cluster}, which this node ran \
         standalone, and other controllers are listed: a node with data never forms a new \
         cluster, nor joins another one. List only this node, so that it starts a cluster with \
         its data, which the others then join; or empty its log.dirs to let it join their \
         cluster"
    )]
    StandaloneData { path: PathBuf, cluster: String },
    #[error(transparent)]
    Ownership(#[from] OpenError),
}

/// The node's persistent cluster identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) formation: Option<Formation>,
    /// Log directory ids by path, assigned before the directories are formatted.
    pub(crate) directories: BTreeMap<String, u128>,
    /// The other voters, as this node last knew them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) voter_addresses: VoterAddresses,
}

/// A node that forms a cluster by itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstNode<'a> {
    pub(crate) node: NodeId,
    /// The address at which other nodes reach it.
    pub(crate) address: &'a str,
    /// Whether other brokers have to authenticate.
    pub(crate) closed: bool,
    /// The cluster id to use if the node has none yet.
    pub(crate) preset_cluster_id: Option<&'a str>,
}

/// Reads and writes the identity file.
#[derive(Clone, Debug)]
pub struct IdentityFile {
    fs: Arc<dyn FileSystem>,
    dirs: Vec<PathBuf>,
}

impl IdentityFile {
    pub fn new(fs: Arc<dyn FileSystem>, dirs: Vec<PathBuf>) -> Self {
        Self { fs, dirs }
    }

    fn path(&self) -> PathBuf {
        self.dirs.first().map(|dir| dir.join(FILE)).unwrap_or_default()
    }

    /// Reads the identity. Directories without an id get one from `new_id`. If the node is the `first` of a
    /// cluster, the cluster adopts its standalone data.
    ///
    /// # Errors
    /// The disk fails, the file is corrupt, or the data belongs to a standalone node.
    pub(crate) fn read(
        &self,
        first: Option<&FirstNode<'_>>,
        mut new_id: impl FnMut() -> Uuid,
    ) -> Result<Identity, IdentityError> {
        let mut identity = self.read_file()?;
        let mut standalone_id = None;
        let (has_log, lost_log) = (self.has_metadata_log()?, self.lost_metadata_disk()?.is_some());
        for dir in &self.dirs {
            let key = dir.display().to_string();
            let io = |error: &dyn std::fmt::Display| IdentityError::Io {
                path: dir.clone(),
                error: io::Error::other(error.to_string()),
            };
            let meta = MetaProperties::read(&*self.fs, dir).map_err(|error| io(&error))?;
            if let Some(meta) = meta {
                if identity.formation.is_none() {
                    if first.is_none() && !lost_log && !is_blank(&*self.fs, dir, &meta) {
                        let (path, cluster) = (dir.clone(), meta.cluster_id);
                        return Err(IdentityError::StandaloneData { path, cluster });
                    }
                    standalone_id.get_or_insert(meta.cluster_id);
                }
                if let Some(id) = meta.directory_id {
                    identity.directories.insert(key, id.as_u128());
                }
            } else if has_log {
                // Directories are formatted before the metadata log is created, so this one was replaced.
                // Under its former id its replicas could vote twice.
                identity.directories.insert(key, new_id().as_u128());
            } else {
                identity.directories.entry(key).or_insert_with(|| new_id().as_u128());
            }
        }
        if let (None, Some(first)) = (&identity.formation, first) {
            let known_id = standalone_id.or_else(|| first.preset_cluster_id.map(str::to_owned));
            let cluster_id = known_id.unwrap_or_else(|| kafka_uuid_text(new_id()));
            let directory = identity.directory(&self.metadata_dir()?).as_u128();
            let voter = Voter { node: first.node.0, directory, address: first.address.to_owned() };
            identity.formation = Some(Formation {
                cluster_id,
                voters: vec![voter],
                closed: first.closed,
                recovery: None,
            });
        }
        Ok(identity)
    }

    /// The cluster id with which an empty log directory was formatted. No other cluster may use the
    /// directory.
    pub(crate) fn formatted_cluster_id(&self) -> Option<String> {
        self.dirs.iter().find_map(|dir| {
            let meta = MetaProperties::read(&*self.fs, dir).ok()??;
            is_blank(&*self.fs, dir, &meta).then_some(meta.cluster_id)
        })
    }

    pub(crate) fn has_metadata_log(&self) -> Result<bool, IdentityError> {
        let path = self.metadata_dir()?.join(format!("{METADATA_TOPIC}-0"));
        self.fs.exists(&path).map_err(|error| IdentityError::Io { path, error })
    }

    /// The cluster id in the other directories, if the one with the metadata log was replaced. Such a node
    /// may join that cluster and must not form one.
    pub(crate) fn lost_metadata_disk(&self) -> Result<Option<String>, IdentityError> {
        let mut used = self.dirs.iter().map(|dir| {
            let meta = MetaProperties::read(&*self.fs, dir).ok()??;
            (!is_blank(&*self.fs, dir, &meta)).then_some(meta.cluster_id)
        });
        if used.next().flatten().is_some() || self.has_metadata_log()? {
            return Ok(None);
        }
        Ok(used.flatten().next())
    }

    /// The directory that holds the metadata log, or else the first directory, in which it will be created.
    pub(crate) fn metadata_dir(&self) -> Result<PathBuf, IdentityError> {
        for dir in &self.dirs {
            let log = dir.join(format!("{METADATA_TOPIC}-0"));
            let io = |error| IdentityError::Io { path: log.clone(), error };
            if self.fs.exists(&log).map_err(io)? {
                return Ok(dir.clone());
            }
        }
        Ok(self.dirs.first().cloned().unwrap_or_default())
    }

    fn file<'a>(&'a self, path: &'a Path) -> CopiedFile<'a> {
        let is_valid = |bytes: &[u8]| serde_json::from_slice::<Identity>(bytes).is_ok();
        CopiedFile { fs: &*self.fs, path, is_valid }
    }

    /// Repairs the file or its second copy.
    pub(crate) fn repair(&self) {
        self.file(&self.path()).repair();
    }

    fn read_file(&self) -> Result<Identity, IdentityError> {
        let path = self.path();
        let io = |error| IdentityError::Io { path: path.clone(), error };
        let Some(bytes) = self.file(&path).read().map_err(io)? else {
            return Ok(Identity::default());
        };
        serde_json::from_slice(&bytes).map_err(|error| IdentityError::Damaged {
            path: path.clone(),
            cause: error.to_string(),
        })
    }

    /// Whether the node belongs to a formed cluster, according to the identity file alone.
    pub(crate) fn is_formed(&self) -> bool {
        self.read_file().is_ok_and(|identity| identity.formation.is_some())
    }

    /// Whether the node has never been part of a cluster, not even one of its own.
    #[must_use]
    pub fn is_new(&self) -> bool {
        let is_unused = |dir: &PathBuf| {
            MetaProperties::read(&*self.fs, dir)
                .is_ok_and(|meta| meta.is_none_or(|meta| is_blank(&*self.fs, dir, &meta)))
        };
        !self.is_formed() && self.dirs.iter().all(is_unused)
    }

    /// How many recoveries of its cluster the node knows of.
    ///
    /// # Errors
    /// The disk fails, or the file is damaged.
    pub fn recoveries(&self) -> Result<u32, IdentityError> {
        Ok(self.read_file()?.formation.map_or(0, |formation| formation.recoveries()))
    }

    /// The cluster id that the node shows its peers.
    pub(crate) fn link_id(&self) -> Result<Option<String>, IdentityError> {
        Ok(self.read_file()?.formation.as_ref().map(Formation::link_id))
    }

    /// Records a recovery for the next start; false if the node knew of it or of a later one.
    pub(crate) fn record_recovery(&self, recovery: Recovery) -> Result<bool, IdentityError> {
        let mut identity = self.read_file()?;
        let behind = identity
            .formation
            .as_mut()
            .filter(|formation| formation.recoveries() < recovery.number);
        let Some(formation) = behind else { return Ok(false) };
        formation.recovery = Some(recovery);
        self.write(&identity).map(|()| true)
    }

    pub(crate) fn record_voter_addresses(&self, all: VoterAddresses) -> Result<(), IdentityError> {
        let identity = self.read_file()?;
        // A directory that was emptied under the running node must not get a file without a formation.
        if identity.formation.is_none() {
            return Err(IdentityError::Io {
                path: self.path(),
                error: io::ErrorKind::NotFound.into(),
            });
        }
        self.write(&Identity { voter_addresses: all, ..identity })
    }

    /// Writes the identity durably.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn write(&self, identity: &Identity) -> Result<(), IdentityError> {
        let path = self.path();
        let io = |error| IdentityError::Io { path: path.clone(), error };
        if let Some(dir) = self.dirs.first() {
            self.fs.create_dir_all(dir).map_err(io)?;
        }
        let bytes = serde_json::to_vec_pretty(identity).map_err(|error| io(error.into()))?;
        self.file(&path).write(&bytes).map_err(io)
    }
}

impl Identity {
    /// The id of a log directory.
    pub(crate) fn directory(&self, path: &Path) -> Uuid {
        let known = self.directories.get(&path.display().to_string());
        Uuid::from_u128(known.copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_storage::fs::memory::MemoryFileSystem;

    #[test]
    fn the_formation_survives_a_restart() {
        let fs: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::new());
        let file = IdentityFile::new(fs, vec![PathBuf::from("/a"), PathBuf::from("/b")]);
        let mut next = 0;
        let mut draw = || {
            next += 1;
            Uuid::from_u128(next)
        };
        let mut identity = file.read(None, &mut draw).unwrap();
        assert_eq!((identity.formation.is_none(), file.is_formed()), (true, false));
        assert_eq!(identity.directory(Path::new("/b")), Uuid::from_u128(2));
        identity.formation = Some(Formation {
            cluster_id: "x".to_owned(),
            voters: Vec::new(),
            closed: true,
            recovery: None,
        });
        file.write(&identity).unwrap();
        assert!(file.is_formed());
        assert_eq!(file.read(None, &mut draw).unwrap(), identity, "the ids are the same");
    }

    #[test]
    fn a_formatted_but_empty_directory_does_not_prevent_joining() {
        let fs: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::new());
        let dir = PathBuf::from("/a");
        fs.create_dir_all(&dir).unwrap();
        let (cluster_id, node_id) = ("named".to_owned(), NodeId(1));
        let meta = MetaProperties { cluster_id, node_id, directory_id: None, defaults: 0 };
        meta.write(&*fs, &dir).unwrap();
        let file = IdentityFile::new(Arc::clone(&fs), vec![dir.clone()]);
        assert_eq!(file.formatted_cluster_id().as_deref(), Some("named"));
        let identity = file.read(None, || Uuid::from_u128(3)).unwrap();
        assert_eq!(identity.formation, None);
        fs.create_dir_all(&dir.join("t-0")).unwrap();
        assert_eq!(file.formatted_cluster_id(), None);
        let refused = file.read(None, || Uuid::from_u128(3)).unwrap_err();
        assert!(matches!(refused, IdentityError::StandaloneData { .. }));
    }

    #[test]
    fn standalone_data_is_adopted_only_on_the_first_node() {
        let fs: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::new());
        let (new, old) = (PathBuf::from("/new"), PathBuf::from("/old"));
        fs.create_dir_all(&old.join("__cluster_metadata-0")).unwrap();
        let (cluster_id, directory_id) = ("kept".to_owned(), Some(Uuid::from_u128(9)));
        let node_id = NodeId(4);
        let meta = MetaProperties { cluster_id, node_id, directory_id, defaults: 0 };
        meta.write(&*fs, &old).unwrap();
        let file = IdentityFile::new(fs, vec![new, old]);
        let refused = file.read(None, || Uuid::from_u128(1)).unwrap_err();
        assert!(matches!(refused, IdentityError::StandaloneData { .. }));
        let known_id = Some("another");
        let first = FirstNode {
            node: NodeId(4),
            address: "a:1",
            closed: true,
            preset_cluster_id: known_id,
        };
        let formation = file.read(Some(&first), || Uuid::from_u128(1)).unwrap().formation.unwrap();
        let voter = Voter { node: 4, directory: 9, address: "a:1".to_owned() };
        let (cluster_id, voters) = ("kept".to_owned(), vec![voter]);
        assert_eq!(formation, Formation { cluster_id, voters, closed: true, recovery: None });
    }
}
