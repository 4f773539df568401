//! Finds the previous release in git's history: it lists the commits since then, and builds that release.
//!
//! It changes neither the work tree nor the repository, and fetches no commit.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::steps::{self, cargo, git};

/// Release 0.5.0. Upgrade tests start from it, and a release lists the published figures that are older.
pub(crate) const COMMIT: &str = "b50e7148";
/// The length of git's shortest default abbreviation.
pub(crate) const HASH_LEN_MIN: usize = 7;

/// The full hashes of the commits that lead to `HEAD`.
pub(crate) struct History {
    /// The release's commit, and those that follow it.
    pub(crate) since_release: Vec<String>,
    pub(crate) all: Vec<String>,
}

impl History {
    /// `None` if the checkout lacks the commit `release`, as source archives and shallow clones do.
    pub(crate) fn load(root: &Path, release: &str) -> Result<Option<Self>> {
        let Some(release) = full_hash(root, release) else { return Ok(None) };
        let list = |arguments: &[&str]| -> Result<Vec<String>> {
            Ok(git(root, arguments)?.lines().map(str::to_owned).collect())
        };
        let mut since_release =
            list(&["rev-list", "--ancestry-path", &format!("{release}..HEAD")])?;
        since_release.push(release);
        Ok(Some(Self { since_release, all: list(&["rev-list", "HEAD"])? }))
    }

    pub(crate) fn contains(&self, hash: &str) -> bool {
        self.all.iter().any(|full| full.starts_with(hash))
    }

    pub(crate) fn precedes_release(&self, hash: &str) -> bool {
        self.contains(hash) && !self.since_release.iter().any(|full| full.starts_with(hash))
    }
}

/// The binary that the user has named in place of a build.
pub(crate) fn given() -> Result<Option<PathBuf>> {
    crate::workspace::given_binary("OTTLA_PREVIOUS")
}

/// The previous release's broker. It never changes, so all checkouts share one in the user's cache.
pub(crate) fn binary(root: &Path) -> Result<PathBuf> {
    if let Some(binary) = given()? {
        return Ok(binary);
    }
    let cache =
        std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    build(
        root,
        COMMIT,
        &cache.context("there is no home directory: set XDG_CACHE_HOME")?.join("ottla-tests"),
    )
}

/// Returns the broker of `commit`. The first call builds it below `cache`, unoptimised, and keeps only the
/// binary.
fn build(root: &Path, commit: &str, cache: &Path) -> Result<PathBuf> {
    let home = cache.join(format!("release-{commit}"));
    let (binary, source) = (home.join("ottla"), home.join("source"));
    std::fs::create_dir_all(&home)?;
    // Another step or checkout may be building it.
    let lock = std::fs::File::create(home.join("lock"))?;
    lock.lock()?;
    if binary.exists() {
        return Ok(binary);
    }
    ensure!(
        full_hash(root, commit).is_some(),
        "this checkout lacks the previous release's commit {commit}: run `git fetch --unshallow`, \
         or set OTTLA_PREVIOUS to that release's binary"
    );
    std::fs::create_dir_all(&source)?;
    let archive = source.join("source.tar");
    steps::run(
        Command::new("git").args(["archive", "-o"]).arg(&archive).arg(commit).current_dir(root),
    )?;
    steps::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    let mut build =
        cargo(&source, &["build", "--locked", "--bin", "ottla", "--target-dir", "target"]);
    steps::run(build.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0"))?;
    std::fs::rename(source.join("target/debug/ottla"), &binary)?;
    std::fs::remove_dir_all(source)?;
    Ok(binary)
}

fn full_hash(root: &Path, commit: &str) -> Option<String> {
    git(root, &["rev-parse", "--verify", &format!("{commit}^{{commit}}")]).ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A repository with three versions of a program that prints its version, and their commits.
    pub(crate) fn repository(name: &str) -> (PathBuf, [String; 3]) {
        let root = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
        std::fs::create_dir_all(root.join("cli/src")).unwrap();
        let package = "name = \"ottla\"\nversion = \"0.0.0\"\n";
        std::fs::write(root.join("Cargo.toml"), "[workspace]\nresolver = '3'\nmembers = ['cli']")
            .unwrap();
        std::fs::write(
            root.join("cli/Cargo.toml"),
            format!("[package]\n{package}edition = \"2024\"\n"),
        )
        .unwrap();
        std::fs::write(root.join("Cargo.lock"), format!("version = 4\n[[package]]\n{package}"))
            .unwrap();
        git(&root, &["init"]).unwrap();
        for (key, value) in
            [("user.name", "a"), ("user.email", "a@example.com"), ("commit.gpgsign", "false")]
        {
            git(&root, &["config", key, value]).unwrap();
        }
        let commits = [1, 2, 3].map(|version| {
            std::fs::write(
                root.join("cli/src/main.rs"),
                format!("fn main() {{ print!(\"{version}\") }}"),
            )
            .unwrap();
            git(&root, &["add", "."]).unwrap();
            git(&root, &["commit", "--no-verify", "-m", "a version"]).unwrap();
            full_hash(&root, "HEAD").unwrap()
        });
        (root, commits)
    }

    #[test]
    fn the_history_starts_at_the_release_and_a_shallow_clone_has_none() {
        let (root, [first, release, last]) = repository("history");
        let history = History::load(&root, &release[..8]).unwrap().unwrap();
        assert_eq!(history.since_release, [last.as_str(), &release]);
        assert_eq!(history.all, [last.as_str(), &release, &first]);
        git(&root, &["clone", "--depth=1", "--no-local", ".", "shallow"]).unwrap();
        let clone = root.join("shallow");
        assert!(History::load(&clone, &release).unwrap().is_none());
        let error = build(&clone, &release, &clone).unwrap_err().to_string();
        assert!(error.contains("set OTTLA_PREVIOUS"), "{error}");
        std::fs::remove_dir_all(root.join(".git")).unwrap();
        assert!(History::load(&root, &release).unwrap().is_none());
        std::fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn the_release_is_built_from_its_commit_and_only_once() {
        let (root, [_, release, _]) = repository("build");
        let binary = build(&root, &release, &root.join("target")).unwrap();
        assert_eq!(Command::new(&binary).output().unwrap().stdout, b"2");
        std::fs::remove_dir_all(root.join(".git")).unwrap();
        assert_eq!(build(&root, &release, &root.join("target")).unwrap(), binary);
        std::fs::remove_dir_all(root).unwrap();
    }
}
