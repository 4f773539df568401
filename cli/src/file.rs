//! Reads and atomically writes small text files with the right permissions, whatever their contents.
//!
//! Invariants: a file is either complete or absent; an owner-only file is never readable by other users, even
//! briefly.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Read, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use ottla_config::encoding;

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

/// The limit for a file with a password, key or certificate chain.
pub(crate) const SECRET_BYTES_MAX: usize = 1 << 20;

/// Reads a file that a person saved, or stdin for `-`. It may have a byte order mark and any line endings,
/// and may be UTF-16, as PowerShell writes it.
pub(crate) fn read_input(path: &Path, bytes_max: usize) -> Result<String, Failure> {
    let invalid = |cause: String| Failure::usage(cause).with_target(path.display().to_string());
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(File::open(path).map_err(|error| invalid(error.to_string()))?)
    };
    let mut bytes = Vec::new();
    input
        .take(bytes_max as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| invalid(error.to_string()))?;
    if bytes.len() > bytes_max {
        return Err(invalid(format!("the file exceeds the limit of {bytes_max} bytes")));
    }
    encoding::decode_lines(&bytes).map_err(|error| invalid(error.to_string()))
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

/// Writes a new file that only its owner can read. It fails if the file exists, and leaves none after a
/// failed write.
pub(crate) fn create(path: &Path, contents: &[u8]) -> Result<(), Failure> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut file = opened.map_err(|error| io_failure(path, &error))?;
    file.write_all(contents).and_then(|()| file.sync_all()).map_err(|error| {
        // The failed write is the error to report.
        std::fs::remove_file(path).ok();
        io_failure(path, &error)
    })
}

pub(crate) fn io_failure(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new("FILE", error.to_string(), Exit::ItemFailed)
        .with_target(path.display().to_string())
}
