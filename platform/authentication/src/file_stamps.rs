//! Detects changed files by size and modification time, without reading them.

use std::path::PathBuf;
use std::time::SystemTime;

/// The modification times and sizes of files when they were loaded.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct FileStamps(Vec<(PathBuf, Option<(SystemTime, u64)>)>);

impl FileStamps {
    pub(crate) fn new(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let stamp = |path: PathBuf| {
            let stat = std::fs::metadata(&path).ok();
            let stat = stat.and_then(|stat| Some((stat.modified().ok()?, stat.len())));
            (path, stat)
        };
        Self(paths.into_iter().map(stamp).collect())
    }

    pub(crate) fn have_changed(&self) -> bool {
        *self != Self::new(self.0.iter().map(|(path, _)| path.clone()))
    }
}
