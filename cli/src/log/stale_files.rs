//! Warns about records that are no longer part of a log: in files that `ottla log find` skips, and in folders
//! that `ottla log export` includes.

use std::path::{Path, PathBuf};

use ottla_offline::{FindingKind, PartitionFiles, PathKind, classify, partition_dirs};
use ottla_storage::fs::FileSystem;
use ottla_storage::log_dir::{DirStage, PartitionDirName};

use crate::context::warn;
use crate::units;

/// Prints the warnings of `command` for `path`. The command itself reports I/O errors.
pub(super) fn print_warnings(command: &str, fs: &dyn FileSystem, path: &Path) {
    if command == "log find" {
        warn_of_skipped_files(fs, path);
    } else {
        warn_of_included_folders(fs, path);
    }
}

fn warn_of_included_folders(fs: &dyn FileSystem, path: &Path) {
    let stage = |dir: &Path| Some(PartitionDirName::parse(dir.file_name()?.to_str()?)?.stage);
    let mut dirs = partition_dirs(fs, path).unwrap_or_default();
    dirs.retain(|dir| stage(dir) != Some(DirStage::Live));
    let Some(first) = dirs.first() else { return };
    warn(&format!(
        "also reading {} of deleted, stray or moving replicas (first: {}). To omit their records, \
         name the partitions' folders",
        units::count(dirs.len(), "folder"),
        first.display()
    ));
}

fn warn_of_skipped_files(fs: &dyn FileSystem, path: &Path) {
    let dirs = match classify(fs, path) {
        Ok(PathKind::Partition) => vec![path.to_owned()],
        Ok(PathKind::DataDirectory) => partition_dirs(fs, path).unwrap_or_default(),
        _ => return,
    };
    let (mut deleted, mut aside) = (Vec::new(), Vec::new());
    let listings = dirs.iter().filter_map(|dir| PartitionFiles::list(fs, dir).ok());
    for file in listings.flat_map(|files| files.others) {
        let is_log = file.path.with_extension("").extension().is_some_and(|kind| kind == "log");
        match file.kind {
            FindingKind::AwaitingRemoval if is_log => deleted.push(file.path),
            FindingKind::CutOff => aside.push(file.path),
            _ => {}
        }
    }
    let removal = "a running broker removes them after file.delete.delay.ms";
    print_warning(&deleted, ".log.deleted file", removal);
    print_warning(&aside, ".aside file", "recovery keeps them for inspection");
}

fn print_warning(files: &[PathBuf], noun: &str, removal: &str) {
    let Some(first) = files.iter().min() else { return };
    warn(&format!(
        "did not search {} (first: {}). Such files may still hold records; {removal}. To search \
         one, give its path",
        units::count(files.len(), noun),
        first.display()
    ));
}
