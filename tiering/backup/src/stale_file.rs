//! The file `ottla-backup-stale`, which carries the age of a failing backup over a restart.
//!
//! The object store cannot tell the age while it is unavailable. The file exists only while the backup fails,
//! so the downtime of a broker with a current backup does not count. All functions block on the disk.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use ottla_protocol::model::Timestamp;
use ottla_storage::checkpoint::replace_file;
use ottla_storage::fs::{FileSystem, OpenMode};

const FILE: &str = "ottla-backup-stale";
const FILE_BYTES_MAX: usize = 32;

/// Stores when the backup was last current, in every usable log directory.
pub struct StaleFile {
    pub fs: Arc<dyn FileSystem>,
    /// Lists the log directories that are online and responsive.
    pub directories: Box<dyn Fn() -> Vec<PathBuf> + Send + Sync>,
}

impl fmt::Debug for StaleFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaleFile").finish_non_exhaustive()
    }
}

impl StaleFile {
    /// The latest stored time: a directory that was offline may have an outdated file.
    #[must_use]
    pub fn read(&self) -> Option<Timestamp> {
        let read = |directory: PathBuf| {
            let file = self.fs.open(&directory.join(FILE), OpenMode::Read).ok()?;
            let bytes = file.read_bytes_at(0, FILE_BYTES_MAX).ok()?;
            std::str::from_utf8(&bytes).ok()?.trim().parse::<i64>().ok()
        };
        (self.directories)().into_iter().filter_map(read).max().map(Timestamp)
    }

    /// Stores the time, or removes the file for `None`. Succeeds if that works in any directory.
    pub(crate) fn write(&self, since: Option<Timestamp>) -> io::Result<()> {
        let mut result = Err(io::Error::other("no log directory is usable"));
        for directory in (self.directories)() {
            let path = directory.join(FILE);
            let written = match since {
                Some(since) => replace_file(&*self.fs, &path, format!("{}\n", since.0).as_bytes()),
                None if matches!(self.fs.exists(&path), Ok(false)) => Ok(()),
                None => self.fs.remove_file(&path),
            };
            result = result.or(written);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_storage::fs::MemoryFileSystem;

    use super::*;

    #[test]
    fn the_time_survives_a_damaged_copy_until_it_is_removed() {
        let directories = || vec![PathBuf::from("/a"), PathBuf::from("/b")];
        let file =
            StaleFile { fs: Arc::new(MemoryFileSystem::new()), directories: Box::new(directories) };
        for directory in directories() {
            file.fs.create_dir_all(&directory).unwrap();
        }
        file.write(Some(Timestamp(7))).unwrap();
        replace_file(&*file.fs, &Path::new("/a").join(FILE), b"\xff").unwrap();
        assert_eq!(file.read(), Some(Timestamp(7)));
        file.write(None).unwrap();
        assert_eq!(file.read(), None);
    }
}
