//! Finds the repository root and lists its files, skipping the directories that git ignores (`target`,
//! `data`).

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

/// Directories that contain no source.
const SKIPPED: &[&str] = &["target", "data", "node_modules", ".git"];

/// The root of the repository.
pub(crate) fn root() -> Result<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize()
        .with_context(|| format!("cannot find the repository root {}", root.display()))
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
