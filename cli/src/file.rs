//! Reads and atomically writes small text files with the right permissions, whatever their contents.
//!
//! Invariants: a file is either complete or absent; an owner-only file is never readable by other users, even
//! briefly.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use crate::exit::Exit;
use crate::failure::Failure;

/// The read permission of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FileAccess {
    Owner,
    All,
}

/// Reads a file; `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<String>, Failure> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_failure(path, &error)),
    }
}

pub(crate) fn create_dir(path: &Path) -> Result<(), Failure> {
    DirBuilder::new().recursive(true).create(path).map_err(|error| io_failure(path, &error))
}

/// Replaces a file atomically: a concurrent reader sees either the old or the new contents.
pub(crate) fn write(path: &Path, text: &str, access: FileAccess) -> Result<(), Failure> {
    let mode = if access == FileAccess::Owner { 0o600 } else { 0o644 };
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    let temp_path = path.with_file_name(name);
    let replace = || {
        // A leftover temporary file may have other permissions.
        match std::fs::remove_file(&temp_path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(mode).open(&temp_path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&temp_path, path)
    };
    replace().map_err(|error| io_failure(path, &error))
}

fn io_failure(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new("FILE", error.to_string(), Exit::ItemFailed)
        .with_target(path.display().to_string())
}
