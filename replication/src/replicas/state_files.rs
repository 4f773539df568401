//! Small text files that carry a node's own state over a restart, with a copy in each log directory.
//!
//! A copy may be missing, damaged or outdated, so nothing that records depend on belongs here. All functions
//! block on the disk.

use std::io;
use std::path::PathBuf;

use ottla_protocol::model::Uuid;
use ottla_storage::checkpoint::replace_file;
use ottla_storage::fs::{FileSystem, OpenMode};
use ottla_storage::log_dir::LogDir;

use super::Replicas;

const FILE_BYTES_MAX: u64 = 64 << 20;

impl Replicas {
    /// The text of each readable copy.
    #[must_use]
    pub fn read_state_file(&self, name: &str) -> Vec<String> {
        read(&*self.fs, &self.state_file_paths(name))
    }

    /// Replaces the file, or removes it for `None`.
    ///
    /// # Errors
    /// That works in no directory.
    pub fn write_state_file(&self, name: &str, text: Option<&str>) -> io::Result<()> {
        write(&*self.fs, &self.state_file_paths(name), text)
    }

    /// A log directory that is online and does not hang, for a file that belongs to that directory alone.
    #[must_use]
    pub fn responsive_log_dir(&self, id: Uuid) -> Option<&LogDir> {
        let found = self.directories.all().iter().find(|one| one.id() == id && one.is_responsive());
        found.map(|directory| directory.log_dir())
    }

    fn state_file_paths(&self, name: &str) -> Vec<PathBuf> {
        let usable = self.directories.all().iter().filter(|one| one.is_responsive());
        usable.map(|directory| directory.log_dir().path().join(name)).collect()
    }
}

fn read(fs: &dyn FileSystem, copies: &[PathBuf]) -> Vec<String> {
    let read_copy = |path: &PathBuf| {
        let file = fs.open(path, OpenMode::Read).ok()?;
        let len = usize::try_from(file.len().ok()?.min(FILE_BYTES_MAX)).ok()?;
        String::from_utf8(file.read_bytes_at(0, len).ok()?.into()).ok()
    };
    copies.iter().filter_map(read_copy).collect()
}

fn write(fs: &dyn FileSystem, copies: &[PathBuf], text: Option<&str>) -> io::Result<()> {
    let mut result = Err(io::Error::other("no log directory is usable"));
    for path in copies {
        let written = match text {
            Some(text) => replace_file(fs, path, text.as_bytes()),
            None if matches!(fs.exists(path), Ok(false)) => Ok(()),
            None => fs.remove_file(path),
        };
        result = result.or(written);
    }
    result
}

#[cfg(test)]
mod tests {
    use ottla_storage::fs::MemoryFileSystem;

    use super::*;

    #[test]
    fn the_text_survives_a_damaged_copy_and_a_failed_directory_until_it_is_removed() {
        let fs = MemoryFileSystem::new();
        let copies = ["/a/state", "/b/state", "/missing/state"].map(PathBuf::from);
        assert!(write(&fs, &copies, Some("7")).is_err());
        for path in &copies[..2] {
            fs.create_dir_all(path.parent().unwrap()).unwrap();
        }
        write(&fs, &copies, Some("7")).unwrap();
        replace_file(&fs, &copies[0], b"\xff").unwrap();
        assert_eq!(read(&fs, &copies), ["7"]);
        write(&fs, &copies, None).unwrap();
        assert!(read(&fs, &copies).is_empty());
    }
}
