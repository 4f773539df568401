//! `cargo xtask release`: installs Ottla from a fresh clone, runs the by-hand steps with that binary, and lists
//! the published figures that are older than the previous release.
//!
//! It tags and publishes nothing. Invariant: it calls a commit ready only if every step ran and passed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::previous_release;
use crate::steps::{self, Steps, cargo, git, print_line};
use crate::suite::ByHand;
use crate::workspace::target_dir;
use crate::{old_figures, readme};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The README's command.
const INSTALL: [&str; 4] = ["install", "--locked", "--path", "cli"];

/// `names` selects some of the by-hand steps, to repeat those that failed.
pub(crate) fn run(root: &Path, names: &[&str]) -> Result<()> {
    let commit = clean_commit(root)?;
    ensure!(
        !names.is_empty() || previous_release::given()?.is_none(),
        "unset OTTLA_PREVIOUS: a release must be upgraded from {}",
        previous_release::COMMIT
    );
    let by_hand = ByHand::select(names)?;
    let old_figures = old_figures::report(root)?;
    let home = target_dir(root)?.join(format!("install-{commit}"));
    let mut outcome = Steps::default();
    let mut installed = None;
    outcome.check("install", || {
        let binary = installed.insert(install(root, &commit, &home)?);
        readme::check(root, binary)
    });
    if let Some(binary) = installed {
        by_hand.run(root, binary, &mut outcome)?;
    }
    print_line(&format!("{old_figures}\n--- {}", outcome.summary()));
    outcome.finish()?;
    ensure!(clean_commit(root)? == commit, "the checkout changed during the run");
    print_line(&verdict(&commit, &by_hand.left_out()));
    Ok(())
}

/// The commit of a checkout without changes. The steps use its scripts, and the clone must have the same.
fn clean_commit(root: &Path) -> Result<String> {
    let changes = git(root, &["status", "--porcelain"])?;
    ensure!(
        changes.is_empty(),
        "a release is made of a commit; commit or remove these:\n{changes}"
    );
    git(root, &["rev-parse", "--short=8", "HEAD"])
}

/// Installs `commit` in `home`, unless an earlier run has. Returns the binary.
fn install(root: &Path, commit: &str, home: &Path) -> Result<PathBuf> {
    let binary = home.join("bin/ottla");
    if binary.exists() {
        print_line(&format!("--- an earlier run has installed {}", binary.display()));
        return Ok(binary);
    }
    let clone = home.join("clone");
    if clone.exists() {
        fs::remove_dir_all(&clone)?;
    }
    steps::run(
        Command::new("git").args(["clone", "--quiet", "--no-checkout"]).args([root, &clone]),
    )?;
    git(&clone, &["checkout", "--quiet", "--detach", commit])?;
    steps::run(
        cargo(&clone, &INSTALL).args(["--target-dir=target", "--force", "--root"]).arg(home),
    )?;
    fs::remove_dir_all(clone)?;
    Ok(binary)
}

fn verdict(commit: &str, left_out: &[&str]) -> String {
    match left_out {
        [] => format!("{commit} can be released as {VERSION}, if CI has passed on it."),
        steps => format!("The steps that ran have passed. Not run: {}.", steps.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::previous_release::tests::repository;

    #[test]
    fn the_install_has_only_what_is_committed() {
        let (root, [.., last]) = repository("install");
        let commit = clean_commit(&root).unwrap();
        assert!(last.starts_with(&commit));
        fs::write(root.join("cli/src/main.rs"), "broken").unwrap();
        assert!(clean_commit(&root).unwrap_err().to_string().ends_with("cli/src/main.rs"));
        // An interrupted run leaves its clone behind.
        fs::create_dir_all(root.join("target/clone/cli")).unwrap();
        let binary = install(&root, &commit, &root.join("target")).unwrap();
        assert_eq!(Command::new(binary).output().unwrap().stdout, b"3");
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn the_install_is_that_of_the_readme() {
        let line = format!("$ cargo {}\n", INSTALL.join(" "));
        assert!(include_str!("../../../README.md").contains(&line));
    }

    #[test]
    fn a_partial_run_names_what_it_left_out() {
        let some = verdict("a", &ByHand::select(&["rustdoc"]).unwrap().left_out());
        assert!(some.contains("upgrade") && !some.contains("rustdoc"), "{some}");
        assert!(!some.contains("can be released"), "{some}");
    }
}
