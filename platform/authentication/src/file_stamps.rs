//! Detects changed files by size, modification time, mode and owner, without reading them.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::SystemTime;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Stamp {
    modified: Option<SystemTime>,
    len: u64,
    mode: u32,
    owner: (u32, u32),
}

/// The state of files when they were loaded.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct FileStamps(Vec<(PathBuf, Option<Stamp>)>);

impl FileStamps {
    pub(crate) fn new(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let stamp = |path: PathBuf| {
            let stat = std::fs::metadata(&path).ok();
            let stat = stat.map(|stat| Stamp {
                modified: stat.modified().ok(),
                len: stat.len(),
                mode: stat.mode() & 0o777,
                owner: (stat.uid(), stat.gid()),
            });
            (path, stat)
        };
        Self(paths.into_iter().map(stamp).collect())
    }

    pub(crate) fn have_changed(&self) -> bool {
        *self != Self::new(self.0.iter().map(|(path, _)| path.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_new_mode_is_a_change() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let stamps = FileStamps::new([file.path().to_owned()]);
        assert!(!stamps.have_changed());
        file.as_file().set_permissions(Permissions::from_mode(0o000)).unwrap();
        assert!(stamps.have_changed());
    }
}
