//! Handles on real files, with far fewer descriptors than handles.

use std::io::IoSlice;

use rustix::io::Errno;

use super::*;
use crate::fs::{File, FileSystem, OpenMode, OsFileSystem};

const CAPACITY: usize = 4;

fn write(fs: &OsFileSystem, path: &Path, text: &str) -> Arc<dyn File> {
    let file = fs.open(path, OpenMode::CreateNew).unwrap();
    file.write_all_at(&[IoSlice::new(text.as_bytes())], 0).unwrap();
    file
}

fn open_files_in(root: &Path) -> usize {
    let all = fs::read_dir("/proc/self/fd").unwrap().flatten();
    all.filter(|fd| fs::read_link(fd.path()).is_ok_and(|to| to.starts_with(root))).count()
}

#[test]
fn handles_outnumber_descriptors_and_follow_renames_and_removals() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let fs = OsFileSystem::with_descriptors(CAPACITY);
    // One directory's name is a prefix of the other's.
    let names: Vec<String> =
        (0..8).flat_map(|n| [format!("t-1/{n}"), format!("t-10/{n}")]).collect();
    ["t-1", "t-10"].iter().for_each(|name| fs.create_dir_all(&root.join(name)).unwrap());
    let files: Vec<_> = names.iter().map(|name| write(&fs, &root.join(name), name)).collect();
    assert_eq!(open_files_in(&root), CAPACITY);
    files.iter().for_each(|file| file.sync_data().unwrap());

    fs.rename(&root.join("t-1"), &root.join("moved")).unwrap();
    fs.rename(&root.join("moved/1"), &root.join("moved/0")).unwrap();
    let _namesake = write(&fs, &root.join("moved/1"), "another file");
    for (file, name) in files.iter().zip(&names) {
        assert_eq!(file.read_bytes_at(0, 100).unwrap(), name.as_bytes());
        assert!(open_files_in(&root) <= CAPACITY);
    }

    fs.remove_dir_all(&root.join("t-10")).unwrap();
    fs.create_dir_all(&root.join("t-10")).unwrap();
    let _namesake = write(&fs, &root.join("t-10/0"), "another file");
    let error = files[1].read_bytes_at(0, 100).unwrap_err();
    assert!(!crate::is_disk_fault(&error), "{error}");
}

/// A handle that was written to and then lost its descriptor.
fn closed_unsynced(path: &Path, disk: Option<Arc<Disk>>) -> Arc<Handle> {
    let pool = Pool::new(CAPACITY);
    let handle = pool.register(fs::File::open(path).unwrap(), path, false, |_| disk).unwrap();
    handle.modify(|_| Ok(())).unwrap();
    assert!(pool.evict(None));
    handle
}

#[test]
fn closing_a_descriptor_hides_no_failed_write_back() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let disk = Arc::new(Disk::with_call(file.reopen().unwrap(), Some(|_| Err(Errno::IO.into()))));
    let handle = closed_unsynced(file.path(), Some(Arc::clone(&disk)));
    assert_eq!(disk.sync().unwrap_err().raw_os_error(), Some(Errno::IO.raw_os_error()));
    assert_eq!(disk.sync().unwrap_err().kind(), io::ErrorKind::Unsupported);
    assert!(handle.sync().is_err(), "a new descriptor knows nothing of the failure");

    // Without `syncfs` the file is synced before it is closed, which fails for `/dev/null`.
    let handle = closed_unsynced(Path::new("/dev/null"), None);
    handle.state.lock().descriptor = Some(Arc::new(file.reopen().unwrap()));
    assert!(handle.sync().is_err());
}

#[test]
fn the_pool_gives_up_a_descriptor_when_the_process_has_none() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let fs = OsFileSystem::with_descriptors(CAPACITY);
    let _file = write(&fs, &root.join("log"), "text");
    let call = || if open_files_in(&root) > 0 { Err(Errno::MFILE.into()) } else { Ok(()) };
    fs.pool.retrying(call).unwrap();
}

#[test]
fn the_next_sync_returns_the_error_that_a_write_back_has_taken() {
    let (file, pool) = (tempfile::NamedTempFile::new().unwrap(), Pool::new(4));
    let handle = pool.register(file.reopen().unwrap(), file.path(), true, |_| None).unwrap();
    handle.keeping_error(|_| Err(io::ErrorKind::StorageFull.into()));
    handle.keeping_error(|_| Ok(()));
    assert_eq!(handle.sync().unwrap_err().kind(), io::ErrorKind::StorageFull);
}

#[test]
fn a_write_back_is_no_sync() {
    let (file, pool) = (tempfile::NamedTempFile::new().unwrap(), Pool::new(4));
    let handle = pool.register(file.reopen().unwrap(), file.path(), true, |_| None).unwrap();
    [0..10, 10..30].into_iter().for_each(|range| handle.write(range, |_| Ok(())).unwrap());
    handle.on_write_back(&(29..30));
    handle.on_write_back(&(0..20));
    assert_eq!(handle.unwritten(), 20..30);
    handle.on_write_back(&(20..30));
    assert!(handle.unwritten().is_empty() && handle.unsynced().is_some());
    handle.write(30..40, |_| Ok(())).unwrap();
    handle.sync().unwrap();
    assert!(handle.unwritten().is_empty() && handle.unsynced().is_none());
}
