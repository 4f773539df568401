//! Finds the repository root and its builds, and lists its files, skipping the directories that git ignores
//! (`target`, `data`).

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// Directories that contain no source.
const SKIPPED: &[&str] = &["target", "data", "node_modules", ".git"];

/// The root of the repository.
pub(crate) fn root() -> Result<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize()
        .with_context(|| format!("cannot find the repository root {}", root.display()))
}

/// Cargo's target directory.
pub(crate) fn target_dir(root: &Path) -> Result<PathBuf> {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => std::path::absolute(dir).context("CARGO_TARGET_DIR"),
        None => Ok(root.join("target")),
    }
}

/// The binary that an environment variable names in place of a build.
///
/// # Errors
/// The variable is set, and names no file.
pub(crate) fn given_binary(variable: &str) -> Result<Option<PathBuf>> {
    let Some(path) = std::env::var_os(variable).filter(|path| !path.is_empty()) else {
        return Ok(None);
    };
    let path = std::path::absolute(path)?;
    ensure!(path.is_file(), "{variable}: {} is not a file", path.display());
    Ok(Some(path))
}

/// Hides the variables of [`given_binary`] from brokers, which would warn about them as unknown settings.
pub(crate) fn remove_build_variables(command: &mut Command) {
    command.env_remove("OTTLA_RELEASE").env_remove("OTTLA_PREVIOUS");
}

/// The sorted paths of all files, relative to the root and separated by `/`.
pub(crate) fn files(root: &Path) -> Result<Vec<String>> {
    let mut files = Vec::new();
    walk(root, "", &mut files)?;
    files.sort();
    Ok(files)
}

/// The Rust files among [`files`].
pub(crate) fn rust_files(root: &Path) -> Result<Vec<String>> {
    Ok(files(root)?.into_iter().filter(|path| path.ends_with(".rs")).collect())
}

fn walk(root: &Path, prefix: &str, files: &mut Vec<String>) -> Result<()> {
    for entry in std::fs::read_dir(root.join(prefix))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if prefix.is_empty() { name.clone() } else { format!("{prefix}/{name}") };
        let kind = entry.file_type()?;
        if kind.is_dir() && !SKIPPED.contains(&name.as_str()) {
            walk(root, &path, files)?;
        } else if kind.is_file() {
            files.push(path);
        }
    }
    Ok(())
}
