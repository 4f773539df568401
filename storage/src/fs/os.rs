//! The `FileSystem` implementation for the operating system: positional vectored I/O, fdatasync, syncfs and
//! flock.
//!
//! It does not cache file contents, retry a sync or interpret paths.
//!
//! A log directory's `flock` and POSIX lock are on different files. NFS and macOS treat both as the same kind
//! of lock, so they would conflict on one file.

mod budget;
mod descriptors;
mod disk;
#[cfg(target_os = "linux")]
mod mount;
#[cfg(target_os = "linux")]
mod syncfs_support;
mod write_back;

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::FlockOperation;

pub use self::budget::DescriptorBudget;
use self::descriptors::{Handle, Pool};
use self::disk::Disk;
use super::{DirEntry, DiskId, DiskSpace, EntryKind, File, FileSystem, LockGuard, OpenMode};

/// The most parts that the kernel takes in one vectored write (`UIO_MAXIOV`).
const PARTS_MAX: usize = 1024;

/// The real file system. Cheap to create, but a process should share one instance.
#[derive(Debug)]
pub struct OsFileSystem {
    /// The targets of `syncfs`, by the path that callers pass.
    disks: Mutex<BTreeMap<PathBuf, Arc<Disk>>>,
    /// The same disks by device number.
    devices: Mutex<BTreeMap<u64, Arc<Disk>>>,
    pool: Arc<Pool>,
}

impl Default for OsFileSystem {
    fn default() -> Self {
        Self::new()
    }
}

impl OsFileSystem {
    /// Keeps open files within their share of the process's limit.
    #[must_use]
    pub fn new() -> Self {
        Self::with_descriptors(DescriptorBudget::for_process().files as usize)
    }

    /// Uses `capacity` file descriptors for any number of open files. Exceeds it only while all descriptors
    /// are in use.
    #[must_use]
    pub fn with_descriptors(capacity: usize) -> Self {
        Self { disks: Mutex::default(), devices: Mutex::default(), pool: Pool::new(capacity) }
    }

    fn disk(&self, path: &Path) -> io::Result<Arc<Disk>> {
        if let Some(disk) = self.disks.lock().get(path) {
            return Ok(Arc::clone(disk));
        }
        let handle = self.pool.retrying(|| fs::File::open(path))?;
        let device = handle.metadata()?.dev();
        let disk = Arc::new(Disk::new(handle, path)?);
        let disk = Arc::clone(self.devices.lock().entry(device).or_insert(disk));
        self.disks.lock().insert(path.to_owned(), Arc::clone(&disk));
        Ok(disk)
    }

    /// Stops syncing a log directory's disk as a whole if this segment of it is on another one.
    fn check_disk_of_segment(&self, path: &Path, segment: &Handle) {
        let disk = path.ancestors().nth(2).and_then(|dir| self.disks.lock().get(dir).cloned());
        if let Some(disk) = disk.filter(|disk| !segment.is_on(disk))
            && !disk.has_foreign_segments.swap(true, Ordering::SeqCst)
        {
            tracing::warn!(path = %path.display(),
                "this segment is on another disk than its log directory; files there are synced one by one");
        }
    }
}

impl FileSystem for OsFileSystem {
    fn file_id(&self, path: &Path) -> io::Result<Option<String>> {
        let metadata = fs::metadata(path)?;
        // A copy may get the inode of the deleted original.
        let created =
            metadata.created().ok().and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
        let id = Some(format!("{}-{}", metadata.ino(), created.unwrap_or_default().as_nanos()));
        #[cfg(target_os = "linux")]
        let id = id.and_then(|file| {
            Some(format!("{file}-{}-{}", self.boot_id()?, mount::id(path, metadata.dev())?))
        });
        Ok(id)
    }

    fn boot_id(&self) -> Option<String> {
        static MACOS: LazyLock<Option<String>> =
            LazyLock::new(|| super::macos::sysctl("kern.bootsessionuuid"));
        match std::fs::read_to_string("/proc/sys/kernel/random/boot_id") {
            Ok(text) => Some(text.trim().to_owned()),
            Err(_) => MACOS.clone(),
        }
    }

    #[cfg(target_os = "linux")]
    fn zeroes_lost_writes(&self, dir: &Path) -> bool {
        let is_local = rustix::fs::statfs(dir)
            .is_ok_and(|found| syncfs_support::is_local(found.f_type as u32));
        // With these, a file's length can reach the disk before its data.
        let is_ordered = |mounts: String| {
            ["data=writeback", "nobarrier", " ext2 "].iter().all(|text| !mounts.contains(text))
        };
        is_local && fs::read_to_string("/proc/self/mounts").is_ok_and(is_ordered)
    }

    #[cfg(target_os = "linux")]
    fn overwrites_in_place(&self, dir: &Path) -> bool {
        use syncfs_support::{EXT4, XFS};
        rustix::fs::statfs(dir).is_ok_and(|found| matches!(found.f_type as u32, EXT4 | XFS))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create(true).truncate(false);
            }
            OpenMode::CreateNew => {
                options.write(true).create_new(true);
            }
        }
        let file = self.pool.retrying(|| options.open(path))?;
        let disk_of = |device| self.devices.lock().get(&device).cloned();
        let handle = self.pool.register(file, path, mode != OpenMode::Read, disk_of)?;
        if handle.writable && path.extension().is_some_and(|extension| extension == "log") {
            self.check_disk_of_segment(path, &handle);
        }
        Ok(Arc::new(OsFile { handle }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.pool.replace(Some(from), to, || fs::rename(from, to))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.pool.replace(None, path, || fs::remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.pool.replace(None, path, || self.pool.retrying(|| fs::remove_dir_all(path)))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in self.pool.retrying(|| fs::read_dir(path))? {
            let entry = entry?;
            let metadata = match fs::metadata(entry.path()) {
                Ok(metadata) => metadata,
                // The entry was removed after the listing, or is a dangling link.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let (kind, len) = if metadata.is_dir() {
                (EntryKind::Directory, 0)
            } else {
                (EntryKind::File, metadata.len())
            };
            let name = entry.file_name().to_string_lossy().into_owned();
            entries.push(DirEntry { name, kind, len });
        }
        entries.sort_unstable();
        Ok(entries)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        match self.pool.retrying(|| fs::File::open(path))?.sync_all() {
            // This file system cannot sync directories. Either its entries are durable anyway, or there is no
            // way to make them so.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        }
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        let disk = self.disk(path)?;
        match disk.has_foreign_segments.load(Ordering::SeqCst) {
            true => Err(io::ErrorKind::Unsupported.into()),
            false => disk.sync(),
        }
    }

    fn disk_id(&self, path: &Path) -> io::Result<DiskId> {
        // Open the disk's handle now: the caller is about to rely on its syncs, and write-back errors reach
        // only handles that were already open. No initial sync is needed, and one would wait for other
        // programs' dirty pages.
        self.disk(path)?;
        Ok(DiskId(fs::metadata(path)?.dev()))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let found = rustix::fs::statvfs(path)?;
        Ok(DiskSpace {
            total: found.f_blocks.saturating_mul(found.f_frsize),
            // The space available to an unprivileged process such as the broker.
            available: found.f_bavail.saturating_mul(found.f_frsize),
            reserved: found.f_bfree.saturating_sub(found.f_bavail).saturating_mul(found.f_frsize),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        // `flock` on the directory also excludes other guards of this process. Some file systems do not
        // support it.
        let dir = fs::File::open(path.parent().unwrap_or(path))?;
        if let Err(rustix::io::Errno::WOULDBLOCK) =
            rustix::fs::flock(&dir, FlockOperation::NonBlockingLockExclusive)
        {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        // The POSIX lock is the one that Apache Kafka takes (FileChannel.tryLock), so that neither broker
        // opens the other's directory.
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Box::new(OsLock { _file: file, _dir: dir })),
            Err(rustix::io::Errno::ACCESS) => Err(io::ErrorKind::WouldBlock.into()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Whether another process holds the lock of [`FileSystem::lock`] at `path`. It takes no lock, so it cannot
/// keep a broker from starting. The caller must not hold that lock: closing the file would release it.
#[must_use]
pub fn is_locked_elsewhere(path: &Path) -> bool {
    use rustix::process::{Flock, FlockType, fcntl_getlk};
    let holder = |file| fcntl_getlk(file, &Flock::from(FlockType::WriteLock)).ok().flatten();
    fs::File::open(path).ok().and_then(holder).is_some()
}

#[derive(Debug)]
struct OsLock {
    /// Closing the files releases the locks.
    _file: fs::File,
    _dir: fs::File,
}

impl LockGuard for OsLock {}

#[derive(Debug)]
struct OsFile {
    handle: Arc<Handle>,
}

impl File for OsFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        FileExt::read_at(&*self.handle.descriptor()?, buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let end = position + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.handle.write(position..end, |file| match parts {
            [] => Ok(()),
            [one] => FileExt::write_all_at(file, one, position),
            _ => write_vectored(file, parts, position),
        })
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.handle.descriptor()?.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        // ext4 starts writing a file that was truncated to 0 as soon as it is closed, even if it was empty.
        if len == 0 && self.handle.writable && self.is_empty()? {
            return Ok(());
        }
        self.handle.modify(|file| file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.handle.sync()
    }

    fn unwritten(&self) -> Range<u64> {
        if write_back::IS_SUPPORTED { self.handle.unwritten() } else { 0..0 }
    }

    fn start_write_back(&self, range: Range<u64>) -> bool {
        self.handle.on_write_back(&range);
        self.handle.descriptor().and_then(|file| write_back::start(&file, &range)).is_ok()
    }

    fn await_write_back(&self, range: Range<u64>) {
        self.handle.keeping_error(|file| write_back::wait(file, &range));
    }

    #[cfg(target_os = "linux")]
    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        // Round down, because partly covered pages are not evicted.
        let from = position & !(super::bad_blocks::PAGE_BYTES_MAX - 1);
        let evict = |file: &fs::File| {
            Ok(rustix::fs::fadvise(file, from, None, rustix::fs::Advice::DontNeed)?)
        };
        // Pages that stay cached are an earlier process's dirty pages, which this handle must sync.
        if self.handle.writable {
            self.handle.modify(evict)
        } else {
            evict(&*self.handle.descriptor()?)
        }
    }

    #[cfg(target_os = "linux")]
    fn preallocate(&self, len: u64) -> io::Result<()> {
        use rustix::io::Errno;
        let file = self.handle.descriptor()?;
        match rustix::fs::fallocate(&*file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, len) {
            Err(full @ (Errno::NOSPC | Errno::DQUOT)) => Err(full.into()),
            _ => Ok(()),
        }
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let file = self.handle.descriptor()?;
        let left = file.metadata()?.len().saturating_sub(position);
        let len = len.min(usize::try_from(left).unwrap_or(usize::MAX));
        // Read into memory that was never zeroed: half the cost of a large read from the cache.
        let mut buf = Vec::with_capacity(len);
        while buf.len() < len {
            let at = position + buf.len() as u64;
            match rustix::io::pread(&*file, rustix::buffer::spare_capacity(&mut buf), at) {
                Ok(0) => break,
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The buffer's capacity may exceed `len`, and the read may have filled it.
        buf.truncate(len);
        Ok(buf.into())
    }

    fn needs_disk_sync(&self) -> bool {
        self.handle.needs_disk_sync()
    }

    fn os_file(&self) -> Option<Arc<fs::File>> {
        self.handle.descriptor().ok()
    }
}

fn write_vectored(file: &fs::File, parts: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
    let mut owned: Vec<IoSlice<'_>> = parts.to_vec();
    let mut left = &mut owned[..];
    // Skip leading empty parts, which would look like a write of zero bytes.
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        let now = &left[..left.len().min(PARTS_MAX)];
        match rustix::io::pwritev(file, now, position) {
            Ok(0) => {
                return Err(crate::disk_fault::reword(
                    &rustix::io::Errno::IO.into(),
                    "the file took no bytes",
                ));
            }
            Ok(written) => {
                position += written as u64;
                IoSlice::advance_slices(&mut left, written);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On NFS a process cannot have both kinds of locks on one file.
    #[test]
    fn the_two_locks_of_a_directory_are_on_two_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let _held = OsFileSystem::new().lock(&path).unwrap();
        let file = fs::File::open(&path).unwrap();
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_disk_is_not_synced_as_a_whole_once_a_folder_links_to_another() {
        let (dir, other) =
            (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
        let files = OsFileSystem::new();
        assert_ne!(files.disk_id(dir.path()).unwrap(), files.disk_id(other.path()).unwrap());
        fs::create_dir(dir.path().join("t-0")).unwrap();
        std::os::unix::fs::symlink(other.path(), dir.path().join("t-1")).unwrap();
        let is_foreign = |folder: &str| {
            files.open(&dir.path().join(folder).join("0.log"), OpenMode::CreateNew).unwrap();
            files.disk(dir.path()).unwrap().has_foreign_segments.load(Ordering::SeqCst)
        };
        assert_eq!([is_foreign("t-0"), is_foreign("t-1")], [false, true]);
        assert_eq!(files.sync_disk(dir.path()).unwrap_err().kind(), io::ErrorKind::Unsupported);
    }

    /// This happens on autofs, squashfs and directories shared with a virtual machine.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_directory_without_fsync_support_is_not_an_error() {
        let proc = Path::new("/proc");
        let error = fs::File::open(proc).unwrap().sync_all().unwrap_err();
        assert_eq!(
            error.kind(),
            io::ErrorKind::InvalidInput,
            "the directory must reject fsync: {error}"
        );
        OsFileSystem::new().sync_dir(proc).unwrap();
    }
}
