//! A size-limited disk cache for blocks of remote segments.
//!
//! Manages the files and their eviction. Callers commit only complete, valid blocks, and get them back as
//! files that verify each read.
//! Invariants: fully read blocks are evicted first and unread ones last, so that interleaved readers do not
//! evict each other's data; an evicted file stays readable through open handles.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::model::Uuid;
use ottla_storage::fs::{File, FileSystem, OpenMode};
use parking_lot::Mutex;

use super::verified_file::{PageChecksums, VerifiedFile};

/// The number of files kept open for later readers.
const OPEN_FILES_MAX: usize = 64;

/// A run of whole batches from a segment, in its own file.
#[derive(Clone, Debug)]
pub(super) struct Block {
    pub(super) file: Arc<dyn File>,
    /// The block's byte range in the segment.
    pub(super) range: Range<u64>,
}

/// Identifies a block.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct BlockId {
    pub(super) segment: Uuid,
    pub(super) range: Range<u64>,
}

#[derive(Debug)]
pub(super) struct BlockCache {
    files: Arc<dyn FileSystem>,
    dir: PathBuf,
    bytes_max: u64,
    state: Mutex<State>,
    /// The last failure to write a block that has not been reported.
    write_error: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct State {
    /// By segment and first byte.
    blocks: BTreeMap<(Uuid, u64), Entry>,
    /// The blocks in eviction order.
    eviction_order: BTreeMap<EvictionRank, (Uuid, u64)>,
    sequence: u64,
    /// The size of all blocks, including those being written.
    bytes: u64,
    /// The blocks with open files, oldest first.
    open: VecDeque<(Uuid, u64)>,
}

#[derive(Clone, Debug)]
struct Entry {
    end: u64,
    checksums: Arc<PageChecksums>,
    rank: EvictionRank,
    /// Set for the most recently added or read blocks.
    file: Option<Arc<dyn File>>,
}

/// The eviction order: fully read blocks first, then the least recently used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct EvictionRank {
    is_wanted: bool,
    number: u64,
}

impl BlockCache {
    /// Empties the directory: files of an earlier process may be truncated or stale.
    pub(super) fn new(
        files: Arc<dyn FileSystem>,
        dir: PathBuf,
        bytes_max: u64,
    ) -> io::Result<Self> {
        if files.exists(&dir)? {
            files.remove_dir_all(&dir)?;
        }
        files.create_dir_all(&dir)?;
        Ok(Self { files, dir, bytes_max, state: Mutex::default(), write_error: Mutex::default() })
    }

    pub(super) const fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    pub(super) fn record_write_error(&self, error: &io::Error) {
        *self.write_error.lock() = Some(format!("{}: {error}", self.dir.display()));
    }

    pub(super) fn take_write_error(&self) -> Option<String> {
        self.write_error.lock().take()
    }

    /// The range of the cached block that contains this byte of a segment.
    pub(super) fn range(&self, segment: Uuid, position: u64) -> Option<Range<u64>> {
        self.state.lock().find(segment, position)
    }

    /// The block that contains this byte, if its file is open. A recent block is read inline, like the tail
    /// of a log.
    pub(super) fn get_if_open(&self, segment: Uuid, position: u64) -> Option<Block> {
        let mut state = self.state.lock();
        let range = state.find(segment, position)?;
        let file = state.blocks.get(&(segment, range.start))?.file.clone()?;
        state.touch(segment, range.start, true);
        Some(Block { file, range })
    }

    /// Opens the block that contains this byte of a segment. Blocks on disk I/O.
    pub(super) fn open(&self, segment: Uuid, position: u64) -> Option<Block> {
        let (range, checksums) = {
            let mut state = self.state.lock();
            let range = state.find(segment, position)?;
            state.touch(segment, range.start, true);
            let checksums = Arc::clone(&state.blocks.get(&(segment, range.start))?.checksums);
            (range, checksums)
        };
        let id = BlockId { segment, range };
        // A concurrent eviction is treated as a cache miss.
        let file = self.files.open(&self.path(&id), OpenMode::Read).ok()?;
        let file: Arc<dyn File> = Arc::new(VerifiedFile { file, checksums });
        self.state.lock().keep_open((segment, id.range.start), &file);
        Some(Block { file, range: id.range })
    }

    /// Reserves capacity for a block and creates its empty file. [`Self::commit`] or [`Self::abort`] must
    /// follow. Blocks on disk I/O.
    pub(super) fn create(&self, id: &BlockId) -> io::Result<Arc<dyn File>> {
        let bytes = id.range.end - id.range.start;
        let evicted = self.state.lock().reserve(bytes, self.bytes_max);
        for id in evicted {
            // No lookup finds the file any more; the next startup removes leftovers.
            if let Err(error) = self.files.remove_file(&self.path(&id)) {
                tracing::debug!(%error, "cannot delete an evicted block from the tiered storage cache");
            }
        }
        let path = self.path(id);
        let created = match self.files.open(&path, OpenMode::CreateNew) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let removed = self.files.remove_file(&path);
                removed.and_then(|()| self.files.open(&path, OpenMode::CreateNew))
            }
            // An operator has deleted the cache. A missing parent may be an unmounted disk.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && self
                        .dir
                        .parent()
                        .is_some_and(|dir| matches!(self.files.exists(dir), Ok(true))) =>
            {
                let created = self.files.create_dir_all(&self.dir);
                created.and_then(|()| self.files.open(&path, OpenMode::CreateNew))
            }
            created => created,
        };
        created.inspect_err(|_| self.state.lock().bytes -= bytes)
    }

    /// Makes the block visible to readers, and returns the file to read. Blocks on disk I/O.
    pub(super) fn commit(
        &self,
        id: &BlockId,
        file: Arc<dyn File>,
        checksums: PageChecksums,
    ) -> Arc<dyn File> {
        let checksums = Arc::new(checksums);
        let file: Arc<dyn File> =
            Arc::new(VerifiedFile { file, checksums: Arc::clone(&checksums) });
        let mut state = self.state.lock();
        let (key, end) = ((id.segment, id.range.start), id.range.end);
        let before = state.evict(key);
        let rank = state.next_rank(true);
        state.eviction_order.insert(rank, key);
        state.blocks.insert(key, Entry { end, checksums, rank, file: None });
        state.keep_open(key, &file);
        drop(state);
        // A replaced block of another length has a separate file.
        if let Some(before) = before.filter(|before| before != id) {
            let _removed = self.files.remove_file(&self.path(&before));
        }
        file
    }

    /// Discards an incomplete block. Blocks on disk I/O.
    pub(super) fn abort(&self, id: &BlockId) {
        let _removed = self.files.remove_file(&self.path(id));
        self.state.lock().bytes -= id.range.end - id.range.start;
    }

    /// The first byte of each cached block.
    pub(super) fn blocks_by_segment(&self) -> BTreeMap<Uuid, Vec<u64>> {
        let mut all = BTreeMap::<Uuid, Vec<u64>>::new();
        for (segment, start) in self.state.lock().blocks.keys() {
            all.entry(*segment).or_default().push(*start);
        }
        all
    }

    /// Evicts a block that was deleted, or that the disk does not read back correctly. Blocks on disk I/O.
    pub(super) fn evict(&self, segment: Uuid, start: u64) {
        let evicted = self.state.lock().evict((segment, start));
        if let Some(id) = evicted {
            let _removed = self.files.remove_file(&self.path(&id));
        }
    }

    /// Records that a sequential reader has finished a block.
    pub(super) fn mark_consumed(&self, segment: Uuid, start: u64) {
        self.state.lock().touch(segment, start, false);
    }

    fn path(&self, id: &BlockId) -> PathBuf {
        let BlockId { segment, range } = id;
        self.dir.join(format!("{}-{}-{}", segment.simple(), range.start, range.end))
    }
}

impl State {
    fn find(&self, segment: Uuid, position: u64) -> Option<Range<u64>> {
        let (key, entry) = self.blocks.range(..=(segment, position)).next_back()?;
        (key.0 == segment && position < entry.end).then_some(key.1..entry.end)
    }

    fn keep_open(&mut self, key: (Uuid, u64), file: &Arc<dyn File>) {
        let Some(entry) = self.blocks.get_mut(&key) else { return };
        if entry.file.replace(Arc::clone(file)).is_none() {
            self.open.push_back(key);
        }
        if self.open.len() > OPEN_FILES_MAX
            && let Some(oldest) = self.open.pop_front()
            && let Some(entry) = self.blocks.get_mut(&oldest)
        {
            entry.file = None;
        }
    }

    fn next_rank(&mut self, is_wanted: bool) -> EvictionRank {
        self.sequence += 1;
        EvictionRank { is_wanted, number: self.sequence }
    }

    fn touch(&mut self, segment: Uuid, start: u64, is_wanted: bool) {
        let next = self.next_rank(is_wanted);
        if let Some(entry) = self.blocks.get_mut(&(segment, start)) {
            self.eviction_order.remove(&entry.rank);
            self.eviction_order.insert(next, (segment, start));
            entry.rank = next;
        }
    }

    /// Removes a block from the index, without deleting its file.
    fn evict(&mut self, key: (Uuid, u64)) -> Option<BlockId> {
        let entry = self.blocks.remove(&key)?;
        self.eviction_order.remove(&entry.rank);
        if entry.file.is_some() {
            self.open.retain(|open| *open != key);
        }
        self.bytes -= entry.end - key.1;
        Some(BlockId { segment: key.0, range: key.1..entry.end })
    }

    /// Reserves `bytes`, and returns the blocks evicted for them.
    fn reserve(&mut self, bytes: u64, capacity: u64) -> Vec<BlockId> {
        let mut evicted = Vec::new();
        while self.bytes + bytes > capacity {
            let Some((_, key)) = self.eviction_order.first_key_value() else { break };
            let key = *key;
            evicted.extend(self.evict(key));
        }
        self.bytes += bytes;
        evicted
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use ottla_storage::fs::MemoryFileSystem;

    use super::*;

    const A: Uuid = Uuid::from_u128(1);
    const B: Uuid = Uuid::from_u128(2);

    fn cache() -> BlockCache {
        BlockCache::new(Arc::new(MemoryFileSystem::new()), "/cache".into(), 30).unwrap()
    }

    fn put(cache: &BlockCache, segment: Uuid, range: Range<u64>) -> Arc<dyn File> {
        let id = BlockId { segment, range };
        let file = cache.create(&id).unwrap();
        file.write_all_at(&[IoSlice::new(b"batches")], 0).unwrap();
        let mut checksums = PageChecksums::default();
        checksums.append(b"batches");
        cache.commit(&id, file, checksums)
    }

    #[test]
    fn a_deleted_cache_directory_is_created_again_but_not_its_parent() {
        let files = Arc::new(MemoryFileSystem::new());
        let cache = BlockCache::new(files.clone(), "/data/cache".into(), 30).unwrap();
        files.remove_dir_all("/data/cache".as_ref()).unwrap();
        put(&cache, A, 0..7);
        files.remove_dir_all("/data".as_ref()).unwrap();
        assert!(cache.create(&BlockId { segment: B, range: 0..7 }).is_err());
    }

    #[test]
    fn a_block_is_found_by_any_of_its_bytes() {
        let cache = cache();
        put(&cache, A, 10..20);
        assert_eq!(cache.open(A, 19).map(|block| block.range), Some(10..20));
        assert!(
            cache.range(A, 9).is_none()
                && cache.range(A, 20).is_none()
                && cache.range(B, 15).is_none()
        );
    }

    #[test]
    fn consumed_blocks_are_evicted_first_and_stay_readable() {
        let cache = cache();
        let first = put(&cache, A, 0..10);
        put(&cache, A, 10..20);
        put(&cache, B, 0..10);
        // The oldest block is still needed; the second was fully read.
        cache.mark_consumed(A, 10);
        put(&cache, B, 10..20);
        assert!(
            cache.range(A, 0).is_some()
                && cache.range(A, 10).is_none()
                && cache.range(B, 0).is_some()
        );
        put(&cache, B, 20..30);
        assert!(cache.range(A, 0).is_none() && cache.range(B, 0).is_some());
        assert_eq!(&first.read_bytes_at(0, 7).unwrap()[..], b"batches");
        assert_eq!(cache.files.list(&cache.dir).unwrap().len(), 3);
    }

    #[test]
    fn an_aborted_block_uses_no_capacity() {
        let cache = cache();
        let id = BlockId { segment: A, range: 0..30 };
        cache.create(&id).unwrap();
        cache.abort(&id);
        assert!(cache.range(A, 0).is_none());
        put(&cache, A, 0..15);
        put(&cache, A, 15..30);
        assert!(cache.range(A, 0).is_some() && cache.range(A, 15).is_some());
    }
}
