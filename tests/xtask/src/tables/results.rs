//! Reads the result files of `tests/evidence` for the tables, and finds those that nobody could reproduce.
//!
//! Invariant: tables read results only through [`Results`], so the commit of every published one is checked.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::machine;
use crate::previous_release::{self, HASH_LEN_MIN, History};
use crate::steps::{git, print_line};

const RESULTS: &str = "tests/evidence/results";
pub(super) const REASONS: &str = "tests/evidence/reasons.json";
/// The version of each measured commit, for checkouts without the history.
pub(super) const RELEASES: &str = "tests/evidence/releases.json";
/// Stands in a table for a missing result.
pub(super) const NOT_RUN: &str = "not run on this release";
/// Stands in a table for a missing commit.
const UNKNOWN: &str = "unknown";

pub(super) struct Results<'a> {
    root: &'a Path,
    /// The commit of each run that was read, by its file and its keys in that file.
    commits: BTreeMap<String, String>,
    /// The version of each of those commits.
    releases: BTreeMap<String, Option<String>>,
}

impl<'a> Results<'a> {
    pub(super) const fn new(root: &'a Path) -> Self {
        Self { root, commits: BTreeMap::new(), releases: BTreeMap::new() }
    }

    /// A file with one run.
    pub(super) fn run_if_present(&mut self, file: &str) -> Result<Option<Value>> {
        Ok(Some(self.runs(file, 0)?).filter(|run| !run.is_null()))
    }

    /// A file with runs below `depth` levels of keys. It is null if it is missing.
    ///
    /// Each run gets what [`build`] and [`source`] need.
    pub(super) fn runs(&mut self, file: &str, depth: usize) -> Result<Value> {
        let path = format!("{RESULTS}/{file}");
        if !self.root.join(&path).exists() {
            return Ok(Value::Null);
        }
        let mut data = self.json(&path)?;
        // If that result is missing, the page states no machine, and each table names its own.
        let reference = self.json(&format!("{RESULTS}/{}.json", machine::REFERENCE));
        self.record(path, &mut data, depth, &reference.unwrap_or_default());
        Ok(data)
    }

    /// The text of [`RELEASES`] for the runs read so far.
    pub(super) fn releases(&self) -> Result<String> {
        Ok(serde_json::to_string_pretty(&self.releases)? + "\n")
    }

    /// The reasons why cases fail, by suite or engine and by case.
    pub(super) fn reasons(&self) -> Result<Value> {
        self.json(REASONS)
    }

    /// A problem for each run read so far that did not measure a commit of this branch.
    pub(super) fn unreproducible(&self) -> Result<Vec<String>> {
        let release = previous_release::COMMIT;
        let history = History::load(self.root, release)?;
        if history.is_none() {
            print_line(&format!(
                "  the results' commits were not checked: this checkout has no history back to {release}"
            ));
        }
        Ok(self.problems(history.as_ref()))
    }

    fn problems(&self, history: Option<&History>) -> Vec<String> {
        let problem = |(run, commit): (&String, &String)| {
            let reason = rejection(commit, history)?;
            Some(format!("{run}: {reason}: measure again, as tests/README.md describes"))
        };
        self.commits.iter().filter_map(problem).collect()
    }

    fn record(&mut self, name: String, data: &mut Value, depth: usize, reference: &Value) {
        if depth > 0 {
            for (key, inner) in data.as_object_mut().into_iter().flatten() {
                self.record(format!("{name}, {key}"), inner, depth - 1, reference);
            }
            return;
        }
        self.commits.insert(name, commit(data).to_owned());
        let release = self.release(hash(commit(data)));
        let other_machine = machine::differences(data, reference);
        if let Some(run) = data.as_object_mut() {
            run.insert("release".to_owned(), release.into());
            run.insert("other_machine".to_owned(), other_machine.into());
        }
    }

    /// The version in the commit's `Cargo.toml`.
    fn release(&mut self, hash: &str) -> Option<String> {
        if !self.releases.contains_key(hash) {
            let version = match git(self.root, &["show", &format!("{hash}:Cargo.toml")]) {
                Ok(manifest) => manifest.lines().find_map(|line| {
                    Some(line.strip_prefix("version = ")?.trim_matches('"').to_owned())
                }),
                Err(_) => self.json(RELEASES).unwrap_or_default()[hash].as_str().map(str::to_owned),
            };
            self.releases.insert(hash.to_owned(), version);
        }
        self.releases[hash].clone()
    }

    fn json(&self, path: &str) -> Result<Value> {
        let text =
            std::fs::read_to_string(self.root.join(path)).with_context(|| path.to_owned())?;
        serde_json::from_str(&text).with_context(|| path.to_owned())
    }
}

/// The commit that a run measured. Scripts write it under one of three keys, and may add settings to a note.
fn commit(run: &Value) -> &str {
    let in_note = || run["note"].as_str()?.strip_prefix("ottla ");
    let found = run["commit"].as_str().or_else(|| run["ottla"].as_str()).or_else(in_note);
    found.filter(|commit| !commit.is_empty()).unwrap_or(UNKNOWN)
}

fn hash(commit: &str) -> &str {
    commit.split_once(',').map_or(commit, |(hash, _settings)| hash)
}

/// The release and the commit that a run measured.
pub(super) fn build(run: &Value) -> String {
    let commit = commit(run);
    run["release"].as_str().map_or_else(|| commit.to_owned(), |name| format!("{name} ({commit})"))
}

/// The build of a benchmark, and how its machine differs from the one that the page states.
pub(super) fn source(run: &Value) -> String {
    match run["other_machine"].as_str().unwrap_or_default() {
        "" => format!("Ottla {}", build(run)),
        other => format!("Ottla {} on {other}", build(run)),
    }
}

/// Why a result of `commit` may not be published.
fn rejection(commit: &str, history: Option<&History>) -> Option<String> {
    if commit.contains("+changes") {
        return Some(format!("{commit} had uncommitted changes"));
    }
    let hash = hash(commit);
    if hash.len() < HASH_LEN_MIN || !hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Some("names no commit".to_owned());
    }
    (!history?.contains(hash)).then(|| format!("{hash} is not in this branch's history"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn history() -> History {
        let all = ["cccccccccc", "bbbbbbbbbb", "aaaaaaaaaa"].map(str::to_owned).to_vec();
        History { since_release: all[..2].to_vec(), all }
    }

    #[test]
    fn clean_commits_of_this_branch_are_accepted_whatever_their_age() {
        let reason = |run: Value| rejection(commit(&run), Some(&history())).unwrap_or_default();
        assert_eq!(reason(json!({"commit": "bbbbbbb"})), "");
        assert_eq!(reason(json!({"ottla": "cccccccc"})), "");
        assert_eq!(reason(json!({"note": "ottla ccccccc, a=b"})), "");
        assert_eq!(reason(json!({"commit": "aaaaaaa"})), "");
        assert!(reason(json!({"commit": "ddddddd"})).contains("not in this branch's history"));
        assert!(reason(json!({"note": "ottla ccccccc+changes"})).contains("uncommitted changes"));
        for run in [json!({}), json!({"commit": ""}), json!({"commit": "c"})] {
            assert_eq!(reason(run), "names no commit");
        }
    }

    #[test]
    fn without_history_only_the_branch_is_not_checked() {
        assert_eq!(rejection("ddddddd", None), None);
        assert!(rejection("ccccccc+changes", None).is_some() && rejection(UNKNOWN, None).is_some());
    }

    #[test]
    fn each_run_that_was_read_is_checked() {
        let root = std::env::temp_dir().join(format!("xtask-results-{}", std::process::id()));
        std::fs::create_dir_all(root.join(RESULTS)).unwrap();
        let (foreign, ours) = (json!({"commit": "ddddddd"}), json!({"commit": "ccccccc"}));
        let nested = json!({"flink": {"1": ours, "3": foreign}});
        for (file, data) in
            [("one.json", &foreign), ("unused.json", &foreign), ("nested.json", &nested)]
        {
            std::fs::write(root.join(RESULTS).join(file), data.to_string()).unwrap();
        }
        let mut results = Results::new(&root);
        std::fs::write(root.join(RELEASES), r#"{"ccccccc": "0.1.0"}"#).unwrap();
        assert_eq!(build(&results.run_if_present("one.json").unwrap().unwrap()), "ddddddd");
        let ours = &results.runs("nested.json", 2).unwrap()["flink"]["1"];
        assert_eq!(build(ours), "0.1.0 (ccccccc)");
        assert_eq!(results.run_if_present("missing.json").unwrap(), None);
        let problems = results.problems(Some(&history()));
        let runs: Vec<_> = problems.iter().map(|line| line.split_once(':').unwrap().0).collect();
        assert_eq!(
            runs,
            ["nested.json, flink, 3", "one.json"].map(|run| format!("{RESULTS}/{run}"))
        );
        std::fs::remove_dir_all(root).unwrap();
    }
}
