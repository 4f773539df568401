//! Finds references to folders outside the repository, which a plain clone lacks.
//!
//! It reads the paths that are written out in tracked files, and cannot see those that a program computes.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::Problem;
use crate::workspace;

/// Top-level folders that hold checkouts and what lies beside them.
const PERSONAL: [&str; 4] = ["home", "root", "Users", "work"];

/// In a source archive, which has no git repository, these are all files.
fn tracked_files(root: &Path) -> Result<Vec<String>> {
    if !root.join(".git").exists() {
        return workspace::files(root);
    }
    let listed = Command::new("git").args(["ls-files", "-z"]).current_dir(root).output();
    let listed = listed.context("cannot start git")?;
    ensure!(listed.status.success(), "git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    Ok(String::from_utf8(listed.stdout)?.split_terminator('\0').map(str::to_owned).collect())
}

pub(super) fn check(root: &Path) -> Result<Vec<Problem>> {
    let mut problems = Vec::new();
    for path in &tracked_files(root)? {
        let file = root.join(path);
        // Binary and deleted files have no text, and this file has the examples.
        let Some(text) = std::fs::read_to_string(&file).ok().filter(|_| path != file!()) else {
            continue;
        };
        let depth = path.matches('/').count();
        let crate_depth = Path::new(path)
            .ancestors()
            .find(|dir| root.join(dir).join("Cargo.toml").exists())
            .map_or(0, |dir| dir.components().count());
        for (index, line) in text.lines().enumerate() {
            let depth = if line.contains("CARGO_MANIFEST_DIR") { crate_depth } else { depth };
            if let Some(outside) = outside_path(line, depth) {
                let message = format!("{outside} is outside the repository: commit or download it");
                problems.push(Problem { path: path.to_owned(), line: index + 1, message });
            }
        }
    }
    Ok(problems)
}

/// The first path of `line` that leaves the repository from a folder `depth` levels below its root.
fn outside_path(line: &str, depth: usize) -> Option<&str> {
    if !line.contains('/') {
        return None;
    }
    line.split(|c: char| !c.is_alphanumeric() && !"/._-}".contains(c)).find(|word| {
        let top = word.strip_prefix('/').and_then(|rest| rest.split_once('/'));
        let ups = word.trim_start_matches('/').split('/').take_while(|part| *part == "..").count();
        top.is_some_and(|(top, _)| PERSONAL.contains(&top)) || (word.contains('/') && ups > depth)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_above_the_root_is_found() {
        assert_eq!(outside_path(r#"dir.join("../../tools/kafka")"#, 1), Some("../../tools/kafka"));
        assert_eq!(outside_path(r#"concat!(dir, "/../../tools")"#, 1), Some("/../../tools"));
        assert_eq!(outside_path("[page](../../README.md)", 2), None);
    }

    #[test]
    fn a_personal_folder_is_found() {
        assert_eq!(outside_path("KIT=/home/ada/kit", 3), Some("/home/ada/kit"));
        assert_eq!(outside_path("/var/lib/ottla {folder}/root/etc", 0), None);
    }
}
