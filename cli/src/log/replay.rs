//! `ottla log replay`, and the check that tells the other commands that a replay is pending.
//!
//! It is the only `log` command that writes. `ottla_storage::wal` does the replay, as at a broker's start.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use ottla_storage::file_name::{META_PROPERTIES_FILE, WAL_FILE, WAL_MARKER_FILE};
use ottla_storage::fs::os::is_locked_elsewhere;
use ottla_storage::fs::{FileSystem as _, OsFileSystem};
use ottla_storage::log_dir::LOCK_FILE;
use ottla_storage::wal::{self, Replayed};
use serde_json::json;

use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::units;

pub(super) const COLUMNS: &[Column] =
    &[Column::text("DIRECTORY", "directory"), Column::text("RESULT", "result")];

#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    /// Log directories of a stopped broker, as in its log.dirs
    #[arg(required = true)]
    directories: Vec<PathBuf>,
}

pub(super) fn run(args: &ReplayArgs) -> Report {
    let (mut items, mut failures, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for dir in &args.directories {
        let Replayed { segments, damaged, set_aside } = match replay(dir) {
            Ok(replayed) => replayed,
            Err((code, message)) => {
                failures.push(Failure::item(&*dir.to_string_lossy(), code, message));
                continue;
            }
        };
        notes.extend(damaged.iter().map(|segment| {
            format!("{}: an entry for it is damaged, so records are missing", segment.display())
        }));
        notes.extend(set_aside.iter().map(|folder| {
            format!(
                "{}: has the records of a missing or short segment; `ottla log export` reads them",
                folder.display()
            )
        }));
        let result = match segments {
            0 => "nothing to replay".to_owned(),
            count => format!("replayed the records of {}", units::count(count, "segment")),
        };
        let text = |path: &PathBuf| path.display().to_string();
        items.push(json!({
            "directory": text(dir),
            "result": result,
            "segments": segments,
            "damaged": Vec::from_iter(damaged.iter().map(text)),
            "set_aside": Vec::from_iter(set_aside.iter().map(text)),
        }));
    }
    let mut report = Report::table("log replay", COLUMNS, items).with_errors(failures);
    report.condition_failed = !notes.is_empty();
    report.notes = notes;
    report
}

fn replay(dir: &Path) -> Result<Replayed, (&'static str, String)> {
    // Taking the lock would create a file.
    if !has_wal(dir) && !dir.join(META_PROPERTIES_FILE).exists() {
        let message = match log_directory_of(dir) {
            Some(root) => format!("it is not a log directory; give {}", root.display()),
            None => format!("it is not a log directory: it has no {META_PROPERTIES_FILE}"),
        };
        return Err(("NOT_A_LOG_DIRECTORY", message));
    }
    let fs = OsFileSystem::new();
    let _lock = fs.lock(&dir.join(LOCK_FILE)).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => (
            "IN_USE",
            "a broker is running on it, and has replayed the log; stop it first".to_owned(),
        ),
        _ => ("REPLAY_FAILED", format!("cannot lock it: {error}")),
    })?;
    wal::replay(&fs, dir).map_err(|error| ("REPLAY_FAILED", error.to_string()))
}

fn has_wal(dir: &Path) -> bool {
    [WAL_FILE, WAL_MARKER_FILE].iter().any(|name| dir.join(name).exists())
}

/// The log directory with a write-ahead log that is, or holds, this partition or segment.
fn log_directory_of(path: &Path) -> Option<PathBuf> {
    path.canonicalize().ok()?.ancestors().take(3).find(|dir| has_wal(dir)).map(Path::to_owned)
}

/// The failure to report beside whatever is read from a segment, partition or log directory.
pub(super) fn check_pending(path: &Path) -> Option<Failure> {
    let (real, dir) = (path.canonicalize().ok()?, log_directory_of(path)?);
    // A running broker writes its segments first, and changes its write-ahead log all the time.
    let is_running = || is_locked_elsewhere(&dir.join(LOCK_FILE));
    if is_running() {
        return None;
    }
    let message = match wal::pending_segments(&OsFileSystem::new(), &dir) {
        Ok(pending) => match pending.iter().filter(|segment| segment.starts_with(&real)).count() {
            0 => return None,
            count => format!(
                "a replay is pending: {WAL_FILE} has records that are missing from {}. Run \
                 `ottla log replay {}` first",
                units::count(count, "segment"),
                ottla_balancer::quote_last_argument(&dir.to_string_lossy())
            ),
        },
        // It has started meanwhile.
        Err(_) if is_running() => return None,
        Err(error) => format!("the segments may be incomplete: {error}"),
    };
    Some(Failure::item(&*path.to_string_lossy(), "REPLAY_PENDING", message))
}
