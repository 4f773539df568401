//! Reads and atomically replaces `remote-mark`, the file that holds a partition's remote state for tiered
//! storage.
//!
//! A crash leaves either the old or the new content. The content is opaque here. The caller reads it before
//! opening the log, which depends on it (see [`OpenContext::tiered_range`](crate::OpenContext)).

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::LogError;
use crate::file_name::REMOTE_STATE_FILE;
use crate::fs::{FileSystem, OpenMode};

/// The size limit for reading.
const BYTES_MAX: u64 = 64 << 10;
/// The temporary file for a replacement.
const TMP_FILE: &str = "remote-mark.tmp";

/// The remote state file of one partition.
#[derive(Clone, Debug)]
pub struct RemoteStateFile {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
}

impl RemoteStateFile {
    #[must_use]
    pub fn new(fs: Arc<dyn FileSystem>, dir: &Path) -> Self {
        Self { fs, dir: dir.to_path_buf() }
    }

    /// The partition directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the file's content, or `None` if it is missing.
    ///
    /// # Errors
    ///
    /// The file cannot be read.
    pub fn read(&self) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.dir.join(REMOTE_STATE_FILE);
        let file = match self.fs.open(&path, OpenMode::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(LogError::io("open", &path)(error)),
        };
        // The page cache may hold clean pages whose sync failed in an earlier process.
        let read = file.drop_page_cache(0).and_then(|()| {
            let mut bytes = vec![0; usize::try_from(file.len()?.min(BYTES_MAX)).unwrap_or(0)];
            file.read_exact_at(&mut bytes, 0).map(|()| bytes)
        });
        read.map(Some).map_err(LogError::io("read", &path))
    }

    /// Replaces the content. Durable on return.
    ///
    /// # Errors
    ///
    /// The file cannot be written. The next start finds either the old or the new content.
    pub fn write(&self, bytes: &[u8]) -> Result<(), LogError> {
        let (path, tmp) = (self.dir.join(REMOTE_STATE_FILE), self.dir.join(TMP_FILE));
        let written = self.fs.open(&tmp, OpenMode::Create).and_then(|file| {
            file.set_len(0)?;
            file.write_all_at(&[IoSlice::new(bytes)], 0)?;
            file.sync_data()
        });
        written.map_err(LogError::io("write", &tmp))?;
        let renamed = self.fs.rename(&tmp, &path).and_then(|()| self.fs.sync_dir(&self.dir));
        renamed.map_err(LogError::io("replace", &path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::{SimFileSystem, SimOptions};

    #[test]
    fn a_power_cut_at_any_call_leaves_the_old_text_or_the_new_one() {
        let disk = |seed| {
            let fs = SimFileSystem::new(seed, SimOptions::default());
            fs.create_dir_all(Path::new("/log")).unwrap();
            fs.sync_dir(Path::new("/")).unwrap();
            let file = RemoteStateFile::new(Arc::new(fs.clone()), Path::new("/log"));
            assert_eq!(file.read().unwrap(), None);
            file.write(b"old").unwrap();
            (fs, file)
        };
        let (fs, file) = disk(0);
        let before = fs.calls();
        file.write(b"a newer text").unwrap();
        let calls = fs.calls() - before;
        let mut kept = [0, 0];
        for call in 0..=calls {
            for seed in 0..8 {
                let (fs, file) = disk(seed ^ call << 8);
                fs.power_off_at(fs.calls() + call);
                let written = file.write(b"a newer text");
                fs.crash();
                let found = file.read().unwrap().unwrap();
                let is_new = found == b"a newer text";
                assert!(is_new || found == b"old", "call {call}: {found:?}");
                assert!(
                    is_new || written.is_err(),
                    "call {call}: the state was reported as durable"
                );
                kept[usize::from(is_new)] += 1;
            }
        }
        assert!(kept[0] > 0 && kept[1] > 0, "{kept:?}");
    }
}
