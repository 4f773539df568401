//! The operating system's file system: positional vectored I/O, fdatasync, syncfs, flock.
//!
//! Owns: which system call stands behind each method of the seam. Never: caches file contents,
//! retries a sync, interprets a path.
//!
//! The two locks of a log directory are on two files: NFS makes one kind of both, and so does macOS, and on
//! one file each would be in the other's way.

mod budget;
mod descriptors;
mod disk;
#[cfg(target_os = "linux")]
mod whole_disk;

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::FlockOperation;

pub use self::budget::DescriptorBudget;
use self::descriptors::{Handle, Pool};
use self::disk::Disk;
use super::{DirEntry, DiskId, DiskSpace, EntryKind, File, FileSystem, LockGuard, OpenMode};

/// The most parts that the kernel takes in one vectored write (`UIO_MAXIOV`).
const PARTS_MAX: usize = 1024;

/// No machine has larger pages.
#[cfg(target_os = "linux")]
const PAGE_BYTES_MAX: u64 = 64 << 10;

/// The files of the machine. Cheap to make; make one per process and share it.
#[derive(Debug)]
pub struct OsFileSystem {
    /// What `syncfs` is called on, by the path that callers name.
    disks: Mutex<BTreeMap<PathBuf, Arc<Disk>>>,
    /// The same by device number.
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
        Self::with_descriptors(DescriptorBudget::here().files as usize)
    }

    /// Uses `capacity` file descriptors for any number of open files; more only while all are in a call.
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
}

impl FileSystem for OsFileSystem {
    fn boot_id(&self) -> Option<String> {
        let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(text.trim().to_owned())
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
        let handle = self.pool.adopt(file, path, mode != OpenMode::Read, disk_of)?;
        Ok(Arc::new(OsFile { handle }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.pool.replace(Some(from), to, || fs::rename(from, to))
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
                // Removed between the listing and the look at it, or a dangling link.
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
            // This file system syncs no folders: it keeps names by itself, or nobody can.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        }
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        self.disk(path)?.sync()
    }

    fn disk_id(&self, path: &Path) -> io::Result<DiskId> {
        // Write-back errors are told to handles that were open when they happened: whoever asks for
        // the disk is about to rely on its syncs. Opening is enough, and a first sync would wait for
        // whatever other programs have dirty.
        self.disk(path)?;
        Ok(DiskId(fs::metadata(path)?.dev()))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let found = rustix::fs::statvfs(path)?;
        Ok(DiskSpace {
            total: found.f_blocks.saturating_mul(found.f_frsize),
            // What an unprivileged process may use, which is what we are.
            available: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        // `flock` on the folder tells two guards of this process apart; some folders have none.
        let folder = fs::File::open(path.parent().unwrap_or(path))?;
        if let Err(rustix::io::Errno::WOULDBLOCK) =
            rustix::fs::flock(&folder, FlockOperation::NonBlockingLockExclusive)
        {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        // The POSIX lock is the one that Apache Kafka takes (FileChannel.tryLock), so that neither broker
        // opens the other's directory.
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Box::new(OsLock { _file: file, _folder: folder })),
            Err(rustix::io::Errno::ACCESS) => Err(io::ErrorKind::WouldBlock.into()),
            Err(error) => Err(error.into()),
        }
    }
}

#[derive(Debug)]
struct OsLock {
    /// The locks go with the handles.
    _file: fs::File,
    _folder: fs::File,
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
        self.handle.change(|file| match parts {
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
        self.handle.change(|file| file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.handle.sync()
    }

    #[cfg(target_os = "linux")]
    fn forget_cached(&self, position: u64) -> io::Result<()> {
        // Pages that are covered in part only would stay.
        let from = position & !(PAGE_BYTES_MAX - 1);
        let forget = |file: &fs::File| {
            Ok(rustix::fs::fadvise(file, from, None, rustix::fs::Advice::DontNeed)?)
        };
        // What stays cached was written by an earlier process, and this handle is to sync it.
        if self.handle.writable {
            self.handle.change(forget)
        } else {
            forget(&*self.handle.descriptor()?)
        }
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, len: u64) -> io::Result<()> {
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
        // The allocator may have given more room than was asked for, and the read filled it.
        buf.truncate(len);
        Ok(buf.into())
    }

    fn os_file(&self) -> Option<Arc<fs::File>> {
        self.handle.descriptor().ok()
    }
}

fn write_vectored(file: &fs::File, parts: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
    let mut owned: Vec<IoSlice<'_>> = parts.to_vec();
    let mut left = &mut owned[..];
    // Parts of length zero at the front would read as "nothing was written".
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        let now = &left[..left.len().min(PARTS_MAX)];
        match rustix::io::pwritev(file, now, position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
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
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(".lock");
        let _held = OsFileSystem::new().lock(&path).unwrap();
        let file = fs::File::open(&path).unwrap();
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
    }

    /// As autofs, squashfs and folders shared with a virtual machine do.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_folder_that_cannot_be_synced_is_no_error() {
        let proc = Path::new("/proc");
        let error = fs::File::open(proc).unwrap().sync_all().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "not such a folder: {error}");
        OsFileSystem::new().sync_dir(proc).unwrap();
    }
}
