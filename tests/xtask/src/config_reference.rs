//! `cargo xtask config-reference`: writes or checks `config/reference.md`.
//!
//! The config crate renders the text from its key declarations.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

fn path(root: &Path) -> PathBuf {
    root.join("config/reference.md")
}

pub(crate) fn write(root: &Path) -> Result<()> {
    std::fs::write(path(root), ottla_config::reference::render()).context("config/reference.md")
}

/// Returns a problem if the file is stale.
pub(crate) fn check(root: &Path) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(path(root)).context("config/reference.md")?;
    Ok(compare(&text).into_iter().collect())
}

fn compare(text: &str) -> Option<String> {
    (text != ottla_config::reference::render()).then(|| {
        "config/reference.md is stale: run `cargo xtask config-reference` and commit it".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_by_hand_is_found() {
        let text = ottla_config::reference::render();
        assert_eq!(compare(&text), None);
        assert!(compare(&text.replacen("log.dirs", "log.dir", 1)).is_some());
    }
}
