//! Presents tiered storage objects as a read-only file system of the original segment files, so that the log
//! tools can read them.
//!
//! This module maps objects to directories and files, and reads them in blocks. The caller's [`ObjectSource`]
//! owns the connection. An address serves as a path: `s3://BUCKET/PREFIX/orders-0/N.log`.
//!
//! Invariants: at most two blocks of an object are in memory. A sequential read fetches each block once.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use ottla_protocol::model::{Offset, TopicPartition, Uuid, kafka_uuid_text};
use ottla_storage::file_name::{
    FileKind, FileStage, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, SegmentFileName,
};
use ottla_storage::fs::{
    DirEntry, DiskId, DiskSpace, EntryKind, File, FileSystem, LockGuard, OpenMode,
};
use ottla_storage::log_dir::PartitionDirName;
use ottla_storage::partition_metadata;
use ottla_tiering_model::encryption::ENCRYPTION_OVERHEAD;
use ottla_tiering_model::manifest::Span;
use ottla_tiering_model::names::SegmentName;
pub use ottla_tiering_model::{DataKey, Encryption};
use ottla_tiering_model::{Manifest, ObjectKind, chunks};

/// The read size for objects that are neither compressed nor encrypted.
const BLOCK_BYTES: u64 = 4 << 20;

/// The object store operations that the file system needs.
pub trait ObjectSource: Send + Sync + fmt::Debug {
    /// Lists the name and length of every object whose name starts with `prefix`, sorted by name.
    fn list(&self, prefix: &str) -> io::Result<Vec<(String, u64)>>;
    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes>;
    /// Reads small objects in full, and returns them in the order of `names`.
    fn read_all(&self, names: Vec<String>) -> io::Result<Vec<Bytes>>;
    /// The data key of an encrypted segment.
    fn key(&self, encryption: &Encryption) -> io::Result<DataKey>;
}

/// A parsed address: an object store, and a selection of objects in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreAddress {
    /// The address of the store, with its options.
    pub store: String,
    /// The name prefix of the selected objects.
    prefix: String,
    /// The path that represents the selected objects, relative to the store's root.
    relative_path: PathBuf,
}

impl StoreAddress {
    /// Parses an address. Returns `None` for a local path.
    #[must_use]
    pub fn parse(address: &str) -> Option<Self> {
        let (scheme, rest) = address.split_once("://")?;
        if !matches!(scheme, "s3" | "s3a" | "gs" | "az" | "azure" | "file") {
            return None;
        }
        let (path, options) =
            rest.split_once('?').map_or((rest, ""), |(path, query)| (path, query));
        let path = path.trim_end_matches('/');
        let parts: Vec<&str> = path.split('/').collect();
        // Find the longest suffix that names a topic, a partition or a segment object.
        let inside = (1..=3.min(parts.len().saturating_sub(1))).rev().find_map(|count| {
            let (before, inside) = parts.split_at(parts.len() - count);
            Some((before.join("/"), Selection::parse(inside)?))
        });
        let (root, inside) = inside.unwrap_or_else(|| (path.to_owned(), Selection::default()));
        let options = if options.is_empty() { String::new() } else { format!("?{options}") };
        let store = format!("{scheme}://{root}{options}");
        Some(Self { store, prefix: inside.prefix, relative_path: inside.relative_path })
    }

    /// The path of the store without its options.
    fn root(&self) -> PathBuf {
        PathBuf::from(self.store.split('?').next().unwrap_or_default())
    }
}

/// The part of a store that an address selects.
#[derive(Default)]
struct Selection {
    prefix: String,
    relative_path: PathBuf,
}

impl Selection {
    fn parse(parts: &[&str]) -> Option<Self> {
        const ANY: &str = "00000000000000000000-AAAAAAAAAAAAAAAAAAAAAA";
        let whole = match parts {
            [topic] => format!("{topic}/0/{ANY}.log"),
            [topic, partition] => format!("{topic}/{partition}/{ANY}.log"),
            _ => parts.join("/"),
        };
        let name = SegmentName::parse(&whole)?;
        let dir = PathBuf::from(partition_dir_name(&name));
        Some(match parts {
            [topic] => Self { prefix: format!("{topic}/"), relative_path: PathBuf::new() },
            [_, _] => Self { prefix: name.dir(), relative_path: dir },
            _ => {
                let prefix = whole.trim_end_matches(name.kind.suffix()).to_owned();
                let file = SegmentFileName::live(name.base, FileKind::Log).text();
                // An index object is read together with the rest of its segment.
                let is_log = name.kind == ObjectKind::Log;
                Self { prefix, relative_path: if is_log { dir.join(file) } else { dir } }
            }
        })
    }
}

fn partition_dir_name(name: &SegmentName) -> String {
    PartitionDirName::live(TopicPartition::new(name.topic.as_str(), name.partition.get())).text()
}

/// A read-only file system over the objects of an address.
#[derive(Debug)]
pub struct ObjectFileSystem {
    objects: Arc<dyn ObjectSource>,
    root: PathBuf,
    /// Keyed by directory name.
    partitions: BTreeMap<String, Partition>,
}

#[derive(Debug, Default)]
struct Partition {
    id: Uuid,
    segments: Vec<Segment>,
    /// Loaded on first access.
    files: Mutex<Option<Files>>,
}

/// The objects that were found for one segment.
#[derive(Debug)]
struct Segment {
    name: SegmentName,
    log_bytes: u64,
    has_manifest: bool,
}

type Files = Arc<BTreeMap<String, Source>>;
type Key = Arc<DataKey>;

/// The location and encoding of a file's bytes.
#[derive(Clone, Debug)]
enum Source {
    /// In memory.
    Memory(Bytes),
    /// In a range of an object, unmodified.
    Plain { object: String, range: Range<u64> },
    /// In an object, in blocks that are compressed, encrypted or both.
    Chunked {
        object: String,
        chunks: Arc<chunks::ChunkIndex>,
        is_compressed: bool,
        key: Option<Key>,
    },
    /// In a range of an object, encrypted as a whole.
    Encrypted { object: String, range: Range<u64>, key: Key },
    /// The file cannot be read, for this reason.
    Unreadable(String),
}

impl Source {
    fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::Plain { range, .. } => range.end - range.start,
            Self::Chunked { chunks, .. } => chunks.size().into(),
            Self::Encrypted { range, .. } => {
                (range.end - range.start).saturating_sub(ENCRYPTION_OVERHEAD.into())
            }
            Self::Unreadable(_) => 0,
        }
    }
}

impl ObjectFileSystem {
    /// Lists the objects at an address. Returns the file system, and the path in it that corresponds to the
    /// address.
    ///
    /// # Errors
    /// Returns the store's error, or `NotFound` if the address has no segment objects.
    pub fn open(
        objects: Arc<dyn ObjectSource>,
        address: &StoreAddress,
    ) -> io::Result<(Self, PathBuf)> {
        let mut partitions: BTreeMap<String, Partition> = BTreeMap::new();
        for (text, bytes) in objects.list(&address.prefix)? {
            let Some(name) = SegmentName::parse(&text) else { continue };
            let mut dir = partition_dir_name(&name);
            if partitions.get(&dir).is_some_and(|known| known.id != name.topic_id) {
                // Objects of another topic with the same name still exist.
                let topic = format!("{}.{}", name.topic, kafka_uuid_text(name.topic_id));
                dir = partition_dir_name(&SegmentName { topic, ..name });
            }
            let partition = partitions.entry(dir).or_default();
            partition.id = name.topic_id;
            partition.add_object(name, bytes);
        }
        let root = address.root();
        if partitions.is_empty() {
            let text = format!("no tiered storage segments found in {}", root.display());
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        let path = root.join(&address.relative_path);
        Ok((Self { objects, root, partitions }, path))
    }

    /// The components of a path, relative to the root.
    fn components(&self, path: &Path) -> io::Result<Vec<String>> {
        let inside = path.strip_prefix(&self.root).map_err(|_| io::ErrorKind::NotFound)?;
        Ok(inside.iter().map(|part| part.to_string_lossy().into_owned()).collect())
    }

    fn files(&self, dir: &str) -> io::Result<Files> {
        let partition = self.partitions.get(dir).ok_or(io::ErrorKind::NotFound)?;
        // A panic cannot leave the cache partly updated, so ignore poisoning.
        let mut files = partition.files.lock().unwrap_or_else(PoisonError::into_inner);
        match &*files {
            Some(files) => Ok(Arc::clone(files)),
            None => {
                let loaded = Arc::new(partition.load_files(&*self.objects)?);
                *files = Some(Arc::clone(&loaded));
                Ok(loaded)
            }
        }
    }
}

impl Partition {
    fn add_object(&mut self, name: SegmentName, bytes: u64) {
        let (id, kind) = (name.id, name.kind);
        let known = self.segments.iter().rposition(|segment| segment.name.id == id);
        let at = known.unwrap_or_else(|| {
            self.segments.push(Segment { name, log_bytes: 0, has_manifest: false });
            self.segments.len() - 1
        });
        match kind {
            ObjectKind::Log => self.segments[at].log_bytes = bytes,
            ObjectKind::Manifest => self.segments[at].has_manifest = true,
            ObjectKind::Indexes => {}
        }
    }

    fn load_files(&self, objects: &dyn ObjectSource) -> io::Result<BTreeMap<String, Source>> {
        let name =
            |segment: &Segment, kind| SegmentName { kind, ..segment.name.clone() }.to_string();
        let complete = self.segments.iter().filter(|segment| segment.has_manifest);
        let names = complete.clone().map(|segment| name(segment, ObjectKind::Manifest)).collect();
        let manifests = objects.read_all(names)?;
        let mut files = BTreeMap::new();
        let metadata = partition_metadata::to_text(self.id).into();
        files.insert(PARTITION_METADATA.to_owned(), Source::Memory(metadata));
        for (segment, manifest) in complete.zip(manifests) {
            let log = name(segment, ObjectKind::Log);
            let indexes = name(segment, ObjectKind::Indexes);
            let base = segment.name.base;
            let opened = Manifest::decode(&manifest).map_err(io::Error::other);
            let opened = opened.and_then(|manifest| {
                let key = manifest
                    .encryption
                    .as_ref()
                    .map(|encryption| objects.key(encryption))
                    .transpose()?;
                Ok((manifest, key.map(Arc::new)))
            });
            match opened {
                Ok((manifest, key)) => {
                    add_segment_files(&mut files, base, (log, indexes), (&manifest, key))
                }
                Err(error) => {
                    let file = SegmentFileName::live(base, FileKind::Log).text();
                    files.insert(file, Source::Unreadable(error.to_string()));
                }
            }
        }
        for segment in self.segments.iter().filter(|segment| !segment.has_manifest) {
            // An upload that never completed.
            let file = SegmentFileName::live(segment.name.base, FileKind::Log);
            let part = plain_source(name(segment, ObjectKind::Log), 0, segment.log_bytes);
            files.insert(file.with_stage(FileStage::Deleted).text(), part);
        }
        Ok(files)
    }
}

fn plain_source(object: String, from: u64, bytes: u64) -> Source {
    Source::Plain { object, range: from..from + bytes }
}

/// Adds the log and index files of one segment to `files`.
fn add_segment_files(
    files: &mut BTreeMap<String, Source>,
    base: Offset,
    (log, indexes): (String, String),
    (manifest, key): (&Manifest, Option<Key>),
) {
    let size = u64::from(manifest.chunks.size());
    let source = if manifest.compressed || key.is_some() {
        let (chunks, key) = (Arc::new(manifest.chunks.clone()), key.clone());
        Source::Chunked { object: log, chunks, is_compressed: manifest.compressed, key }
    } else {
        plain_source(log, 0, size)
    };
    let live = SegmentFileName::live(base, FileKind::Log);
    let known = files.get(&live.text()).map(Source::len);
    if known.is_some_and(|known| known >= size) {
        // The segment was uploaded twice, after a leader change.
        files.insert(live.with_stage(FileStage::Deleted).text(), source);
        return;
    }
    files.insert(live.text(), source);
    let next = manifest.segment.as_ref().map_or(base, |segment| segment.to);
    let spans = &manifest.indexes;
    let all = [
        (FileKind::OffsetIndex, base, Some(spans.offset)),
        (FileKind::TimeIndex, base, Some(spans.timestamp)),
        (FileKind::TransactionIndex, base, spans.transaction),
        // The snapshot holds the state at the end of the segment.
        (FileKind::ProducerSnapshot, next, Some(spans.producer_snapshot)),
    ];
    let index = |span: Span| {
        let (from, object) = (u64::from(span.position), indexes.clone());
        match &key {
            Some(key) if span.size > 0 => Source::Encrypted {
                object,
                range: from..from + u64::from(span.size),
                key: Arc::clone(key),
            },
            _ => plain_source(object, from, span.size.into()),
        }
    };
    for (kind, at, span) in all {
        // Kafka never has an empty transaction index or producer snapshot file.
        let is_optional = matches!(kind, FileKind::TransactionIndex | FileKind::ProducerSnapshot);
        if let Some(span) = span.filter(|span| span.size > 0 || !is_optional) {
            files.insert(SegmentFileName::live(at, kind).text(), index(span));
        }
    }
    // The last segment's checkpoint includes the epochs of all earlier segments.
    files.insert(LEADER_EPOCH_CHECKPOINT.to_owned(), index(spans.leader_epoch));
}

/// An object, or a part of one, as a file.
#[derive(Debug)]
struct ObjectFile {
    objects: Arc<dyn ObjectSource>,
    source: Source,
    /// The most recently read blocks, with their file positions. Two are kept, because reads of records and
    /// indexes alternate.
    blocks: Mutex<Vec<(u64, Bytes)>>,
}

impl ObjectFile {
    /// Returns the start position and the bytes of the block that contains `position`.
    fn block_at(&self, position: u64) -> io::Result<(u64, Bytes)> {
        let mut blocks = self.blocks.lock().unwrap_or_else(PoisonError::into_inner);
        let has =
            |(from, bytes): &(u64, Bytes)| (*from..*from + bytes.len() as u64).contains(&position);
        if let Some(at) = blocks.iter().position(has) {
            return Ok(blocks[at].clone());
        }
        let block = match &self.source {
            Source::Memory(bytes) => (0, bytes.clone()),
            Source::Unreadable(reason) => return Err(io::Error::other(reason.clone())),
            Source::Plain { object, range } => {
                let from = position / BLOCK_BYTES * BLOCK_BYTES;
                let end = (from + BLOCK_BYTES).min(range.end - range.start);
                (from, self.objects.read(object, range.start + from..range.start + end)?)
            }
            Source::Chunked { object, chunks, is_compressed, key } => {
                let chunk = chunks.at(position).ok_or(io::ErrorKind::UnexpectedEof)?;
                let mut block = self.objects.read(object, chunk.stored)?;
                if let Some(key) = key {
                    block = key.decrypt(block).map_err(invalid_data)?;
                }
                if *is_compressed {
                    block = chunks::decompress_chunk(&block, chunks.chunk_size())
                        .map_err(invalid_data)?
                        .into();
                }
                (chunk.original.start, block)
            }
            Source::Encrypted { object, range, key } => {
                (0, key.decrypt(self.objects.read(object, range.clone())?).map_err(invalid_data)?)
            }
        };
        if blocks.len() > 1 {
            blocks.remove(0);
        }
        blocks.push(block.clone());
        Ok(block)
    }
}

impl File for ObjectFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if position >= self.source.len() && !matches!(self.source, Source::Unreadable(_)) {
            return Ok(0);
        }
        let (from, bytes) = self.block_at(position)?;
        let at = usize::try_from(position - from).unwrap_or(usize::MAX);
        let rest = bytes.get(at..).unwrap_or_default();
        let len = rest.len().min(buf.len());
        buf[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn write_all_at(&self, _parts: &[IoSlice<'_>], _position: u64) -> io::Result<()> {
        read_only()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.source.len())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}

fn invalid_data(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl FileSystem for ObjectFileSystem {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        if mode != OpenMode::Read {
            return read_only();
        }
        let parts = self.components(path)?;
        let [dir, file] = parts.as_slice() else { return Err(io::ErrorKind::NotFound.into()) };
        let files = self.files(dir)?;
        let source = files.get(file).ok_or(io::ErrorKind::NotFound)?.clone();
        let objects = Arc::clone(&self.objects);
        Ok(Arc::new(ObjectFile { objects, source, blocks: Mutex::default() }))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        match self.components(path)?.as_slice() {
            [] => {
                let entry = |name: &String| DirEntry {
                    name: name.clone(),
                    kind: EntryKind::Directory,
                    len: 0,
                };
                Ok(self.partitions.keys().map(entry).collect())
            }
            [dir] => {
                let entry = |(name, source): (&String, &Source)| DirEntry {
                    name: name.clone(),
                    kind: EntryKind::File,
                    len: source.len(),
                };
                Ok(self.files(dir)?.iter().map(entry).collect())
            }
            [dir, file] if self.files(dir)?.contains_key(file) => {
                Err(io::ErrorKind::NotADirectory.into())
            }
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(match self.components(path) {
            Ok(parts) => match parts.as_slice() {
                [] => true,
                [dir] => self.partitions.contains_key(dir),
                [dir, file] => self.files(dir)?.contains_key(file),
                _ => false,
            },
            Err(_) => false,
        })
    }

    fn create_dir_all(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn rename(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove_file(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove_dir_all(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn sync_disk(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn disk_id(&self, _path: &Path) -> io::Result<DiskId> {
        Ok(DiskId(0))
    }

    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn lock(&self, _path: &Path) -> io::Result<Box<dyn LockGuard>> {
        read_only()
    }
}

#[cfg(test)]
mod tests;
