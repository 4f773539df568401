//! The file in a log directory that tells an ordinary restart from a possible restore.
//!
//! It matters only while the object store cannot be read. A copy of the files or a volume snapshot has
//! another file id. A snapshot of a whole running machine shows only by its age.

use std::io::{self, IoSlice};
use std::path::Path;
use std::time::Duration;

use ottla_protocol::model::{NodeId, Timestamp};
use ottla_storage::fs::{FileSystem, OpenMode};

const FILE: &str = "ottla-last-use";
const BYTES_MAX: usize = 1 << 16;
/// The longest time since its last use for which a directory counts as restarted.
const RESTART_MAX: Duration = Duration::from_secs(5 * 60);

/// When a directory was last known not to be behind the store. The default stands for "never".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastUse {
    pub(crate) at_ms: i64,
    /// The processes of the other nodes at that time. One that still runs has not been restored.
    pub(crate) peers: Vec<(NodeId, u64)>,
}

impl LastUse {
    /// The last use of a directory that may have been restored. `None` after an ordinary restart.
    pub(crate) fn if_restored(fs: &dyn FileSystem, dir: &Path, now: Timestamp) -> Option<Self> {
        match Self::read(fs, &dir.join(FILE)) {
            Err(_) => Some(Self::default()),
            Ok((last, is_copy)) => {
                let age = Duration::from_millis(now.0.abs_diff(last.at_ms));
                (is_copy || age > RESTART_MAX).then_some(last)
            }
        }
    }

    /// Also returns whether the file may be a copy.
    fn read(fs: &dyn FileSystem, path: &Path) -> io::Result<(Self, bool)> {
        let bytes = fs.open(path, OpenMode::Read)?.read_bytes_at(0, BYTES_MAX)?;
        let (id, last) = Self::parse(&bytes).ok_or(io::ErrorKind::InvalidData)?;
        Ok((last, Some(id) != fs.file_id(path)?.as_deref()))
    }

    fn parse(bytes: &[u8]) -> Option<(&str, Self)> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines();
        let (id, at_ms) = (lines.next()?, lines.next()?.parse().ok()?);
        let peer = |line: &str| {
            let (node, incarnation) = line.split_once(' ')?;
            Some((NodeId(node.parse().ok()?), incarnation.parse().ok()?))
        };
        Some((id, Self { at_ms, peers: lines.map(peer).collect::<Option<_>>()? }))
    }

    /// Each write makes a new file, so that a restore that overwrites it in place is noticed too.
    pub(crate) fn write(&self, fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
        let temporary = dir.join(FILE).with_added_extension("tmp");
        let file = fs.open(&temporary, OpenMode::Create)?;
        let mut text = format!("{}\n{}\n", fs.file_id(&temporary)?.unwrap_or_default(), self.at_ms);
        text.extend(self.peers.iter().map(|(node, incarnation)| format!("{node} {incarnation}\n")));
        file.set_len(0)?;
        file.write_all_at(&[IoSlice::new(text.as_bytes())], 0)?;
        file.sync_data()?;
        fs.rename(&temporary, &dir.join(FILE))?;
        fs.sync_dir(dir)
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::fs::OsFileSystem;

    use super::*;

    #[test]
    fn a_directory_may_be_restored_if_its_file_is_missing_old_copied_or_damaged() {
        let (fs, dir) = (OsFileSystem::default(), tempfile::tempdir().unwrap());
        let (path, now) = (dir.path().join(FILE), Timestamp(1_700_000_000_000));
        let found = |after| LastUse::if_restored(&fs, dir.path(), now.plus(after));
        assert_eq!(found(Duration::ZERO), Some(LastUse::default()));
        let last = LastUse { at_ms: now.0, peers: vec![(NodeId(2), 7)] };
        last.write(&fs, dir.path()).unwrap();
        assert_eq!((found(RESTART_MAX), found(RESTART_MAX * 2)), (None, Some(last.clone())));
        let copy = std::fs::read(&path).unwrap();
        last.write(&fs, dir.path()).unwrap();
        std::fs::write(&path, copy).unwrap();
        assert_eq!(found(Duration::ZERO), Some(last));
        std::fs::write(&path, "damaged").unwrap();
        assert_eq!(found(Duration::ZERO), Some(LastUse::default()));
    }
}
