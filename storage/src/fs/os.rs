//! The operating system's file system: positional vectored I/O, fdatasync, syncfs, flock.
//!
//! Owns: which system call stands behind each method of the seam. Never: caches file contents,
//! retries a sync, interprets a path.
//!
//! Invariants: one handle per disk stays open from the first `sync_disk` on. The kernel reports a
//! failed write-back to `syncfs` through handles that were open when it happened; a handle opened
//! only for the call could miss an error that another one was told of. It is told once per handle, and
//! whoever shares the handle has to hear of it: from then on files are synced one by one.
//!
//! The two locks of a log directory are on two files: NFS makes one kind of both, and so does macOS, and on
//! one file each would be in the other's way.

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

use super::{DirEntry, DiskId, DiskSpace, EntryKind, File, FileSystem, LockGuard, OpenMode};

/// The most parts that the kernel takes in one vectored write (`UIO_MAXIOV`).
const PARTS_MAX: usize = 1024;

/// No machine has larger pages.
#[cfg(target_os = "linux")]
const PAGE_BYTES_MAX: u64 = 64 << 10;

/// The files of the machine. Cheap to make; make one per process and share it.
#[derive(Debug, Default)]
pub struct OsFileSystem {
    /// What `syncfs` is called on, by the path that callers name.
    disks: Mutex<BTreeMap<PathBuf, Arc<Disk>>>,
}

/// A disk that several may sync: the flush thread, and a start that has many logs.
#[derive(Debug)]
#[cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "only Linux syncs a disk as a whole")
)]
struct Disk {
    handle: fs::File,
    #[cfg(target_os = "linux")]
    whole: whole_disk::WholeDisk,
    /// A sync failed, maybe for a file of another program. Every file knows whether it was its own.
    failed: Mutex<bool>,
}

impl Disk {
    fn open(path: &Path) -> io::Result<Self> {
        let handle = fs::File::open(path)?;
        #[cfg(target_os = "linux")]
        let whole = {
            // Their types have 32 bits everywhere, and a sign on some machines.
            let file_system = rustix::fs::fstatfs(&handle)?.f_type as u32;
            let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
            let whole = whole_disk::whole_disk(file_system, &release);
            if let whole_disk::WholeDisk::Unsound(reason) = whole {
                tracing::info!(path = %path.display(), %reason, "files here are synced one by one");
            }
            whole
        };
        Ok(Self {
            handle,
            #[cfg(target_os = "linux")]
            whole,
            failed: Mutex::new(false),
        })
    }

    #[cfg(target_os = "linux")]
    fn sync(&self, sync: impl FnOnce(&fs::File) -> io::Result<()>) -> io::Result<()> {
        // One at a time: the error goes to the first that asks, and concerns the others.
        let mut failed = self.failed.lock();
        if *failed {
            return Err(io::ErrorKind::Unsupported.into());
        }
        sync(&self.handle).inspect_err(|_| *failed = true)
    }
}

impl OsFileSystem {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn disk(&self, path: &Path) -> io::Result<Arc<Disk>> {
        let mut disks = self.disks.lock();
        if let Some(disk) = disks.get(path) {
            return Ok(Arc::clone(disk));
        }
        let disk = Arc::new(Disk::open(path)?);
        disks.insert(path.to_owned(), Arc::clone(&disk));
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
        Ok(Arc::new(OsFile { file: options.open(path)? }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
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
        match fs::File::open(path)?.sync_all() {
            // This file system syncs no folders: it keeps names by itself, or nobody can.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        }
    }

    #[cfg(target_os = "linux")]
    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        use whole_disk::WholeDisk;
        let disk = self.disk(path)?;
        match disk.whole {
            WholeDisk::Unsound(_) => Err(io::ErrorKind::Unsupported.into()),
            WholeDisk::Sound => disk.sync(|handle| Ok(rustix::fs::syncfs(handle)?)),
            WholeDisk::SoundWithFolder => disk.sync(|handle| {
                rustix::fs::syncfs(handle)?;
                handle.sync_data()
            }),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        self.disk(path)?;
        Err(io::ErrorKind::Unsupported.into())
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
    file: fs::File,
}

impl File for OsFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        FileExt::read_at(&self.file, buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        match parts {
            [] => Ok(()),
            [one] => FileExt::write_all_at(&self.file, one, position),
            _ => write_vectored(&self.file, parts, position),
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn forget_cached(&self, position: u64) -> io::Result<()> {
        // Pages that are covered in part only would stay.
        let from = position & !(PAGE_BYTES_MAX - 1);
        Ok(rustix::fs::fadvise(&self.file, from, None, rustix::fs::Advice::DontNeed)?)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, len: u64) -> io::Result<()> {
        use rustix::io::Errno;
        match rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, len) {
            Err(full @ (Errno::NOSPC | Errno::DQUOT)) => Err(full.into()),
            _ => Ok(()),
        }
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let left = self.len()?.saturating_sub(position);
        let len = len.min(usize::try_from(left).unwrap_or(usize::MAX));
        // Read into memory that was never zeroed: half the cost of a large read from the cache.
        let mut buf = Vec::with_capacity(len);
        while buf.len() < len {
            let at = position + buf.len() as u64;
            match rustix::io::pread(&self.file, rustix::buffer::spare_capacity(&mut buf), at) {
                Ok(0) => break,
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The allocator may have given more room than was asked for, and the read filled it.
        buf.truncate(len);
        Ok(buf.into())
    }

    fn os_file(&self) -> Option<&fs::File> {
        Some(&self.file)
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

    #[test]
    fn an_error_that_the_kernel_tells_once_is_told_to_all_who_sync() {
        let disk = Disk::open(Path::new("/")).unwrap();
        disk.sync(|_| Ok(())).unwrap();
        assert!(disk.sync(|_| Err(rustix::io::Errno::IO.into())).is_err());
        let second = disk.sync(|_| Ok(())).unwrap_err();
        assert_eq!(second.kind(), io::ErrorKind::Unsupported, "each file is to be asked");
    }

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
