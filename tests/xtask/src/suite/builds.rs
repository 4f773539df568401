//! Replaces the words in braces in a script's command line, and builds the programs that they name.
//!
//! A binary that the environment names is used as it is, and nothing is built in its place.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::steps::{self, cargo};
use crate::workspace::{given_binary, target_dir};
use crate::{previous_release, test_build};

pub(super) const RELEASE_BUILD: &[&str] = &["build", "--locked", "--release"];
/// Uses only free ports, to avoid conflicts with other processes.
const START_ARGS: &str = "dev --data {dir} --port {port} --set ottla.http.listener=127.0.0.1:0";
/// The script options that select a broker.
const BROKER_OPTIONS: [&str; 5] = ["--kafka", "--bootstrap", "--start-cmd", "--self", "--b"];

#[derive(Clone, Copy)]
pub(super) enum Placeholder {
    /// The test build, which has assertions.
    Debug,
    /// `--start-cmd` for that build, unless the caller selects a broker.
    Start,
    Release,
    /// The previous release.
    Previous,
    /// The simulation's program, which also checks the histories of real brokers.
    Simulation,
    /// A folder for results that are not committed.
    Out,
}

impl Placeholder {
    pub(super) fn parse(word: &str) -> Option<Self> {
        Some(match word {
            "{debug}" => Self::Debug,
            "{start}" => Self::Start,
            "{release}" => Self::Release,
            "{previous}" => Self::Previous,
            "{simulation}" => Self::Simulation,
            "{out}" => Self::Out,
            _ => return None,
        })
    }
}

/// Where the steps of a suite get their brokers.
pub(super) struct Builds<'a> {
    pub(super) root: &'a Path,
    /// Replaces both builds of this tree.
    release: Option<PathBuf>,
    previous: Option<PathBuf>,
}

impl<'a> Builds<'a> {
    /// # Errors
    /// A variable is set, and names no file.
    pub(super) fn from_environment(root: &'a Path) -> Result<Self> {
        Ok(Self {
            root,
            release: given_binary("OTTLA_RELEASE")?,
            previous: previous_release::given()?,
        })
    }

    pub(super) fn with_release(self, binary: PathBuf) -> Self {
        Self { release: Some(binary), ..self }
    }

    /// CI's steps always test the tree.
    pub(super) fn without_release(&self) -> Self {
        Self { root: self.root, release: None, previous: self.previous.clone() }
    }

    pub(super) const fn has_release(&self) -> bool {
        self.release.is_some()
    }

    /// The words of `line`, which the caller's `extra` arguments will follow.
    pub(super) fn arguments(&self, line: &str, extra: &[String]) -> Result<Vec<OsString>> {
        let has_broker = extra.iter().any(|word| BROKER_OPTIONS.contains(&word.as_str()));
        let mut arguments = Vec::new();
        for word in line.split(' ') {
            match Placeholder::parse(word) {
                None => arguments.push(word.into()),
                Some(Placeholder::Start) if has_broker => {}
                Some(Placeholder::Start) => {
                    let start =
                        format!("{} {START_ARGS}", self.path(Placeholder::Debug)?.display());
                    arguments.extend(["--start-cmd".into(), start.into()]);
                }
                Some(other) => arguments.push(self.path(other)?.into()),
            }
        }
        Ok(arguments)
    }

    fn path(&self, placeholder: Placeholder) -> Result<PathBuf> {
        let root = self.root;
        match placeholder {
            Placeholder::Debug | Placeholder::Start => {
                self.release.clone().map_or_else(|| debug_broker(root), Ok)
            }
            Placeholder::Release => self.release.clone().map_or_else(|| release_broker(root), Ok),
            Placeholder::Previous => {
                self.previous.clone().map_or_else(|| previous_release::binary(root), Ok)
            }
            Placeholder::Simulation => test_build::binary(root, "ottla-simulation"),
            Placeholder::Out => {
                let dir = target_dir(root)?.join("evidence");
                std::fs::create_dir_all(&dir)?;
                Ok(dir)
            }
        }
    }
}

pub(super) fn debug_broker(root: &Path) -> Result<PathBuf> {
    test_build::binary(root, "ottla")
}

fn release_broker(root: &Path) -> Result<PathBuf> {
    steps::run(&mut cargo(root, RELEASE_BUILD))?;
    Ok(target_dir(root)?.join("release/ottla"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A build would fail, because the root does not exist.
    fn given() -> Builds<'static> {
        let (release, previous) = (Some("/bin/new".into()), Some("/bin/old".into()));
        Builds { root: Path::new("/nonexistent"), release, previous }
    }

    #[test]
    fn given_binaries_replace_every_build_of_a_broker() {
        let arguments = given().arguments("run {debug} {release} --old {previous}", &[]).unwrap();
        assert_eq!(arguments, ["run", "/bin/new", "/bin/new", "--old", "/bin/old"]);
    }

    #[test]
    fn the_start_command_is_left_out_if_the_caller_selects_a_broker() {
        let start = format!("/bin/new {START_ARGS}");
        assert_eq!(given().arguments("run {start}", &[]).unwrap(), ["run", "--start-cmd", &start]);
        assert_eq!(given().arguments("run {start}", &["--kafka".to_owned()]).unwrap(), ["run"]);
    }
}
