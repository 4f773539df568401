//! `cargo xtask tidy`: checks every Rust file against the project's rules for sizes, headers, names, banned
//! calls and leftovers, every file for paths that leave the repository, and every test script for a step.
//!
//! It changes no file. Invariant: a problem names its file, its line, what is wrong and what to do instead.

use std::fmt;
use std::path::Path;

use anyhow::Result;

use crate::source::Source;
use crate::workspace;

mod api_table;
mod banned_calls;
mod config_fields;
mod disabled_tests;
mod leftovers;
mod log_fields;
mod names;
mod outside_paths;
mod references;
mod scripts;
mod sizes;

/// One violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) path: String,
    /// One-based.
    pub(crate) line: usize,
    pub(crate) message: String,
}

impl Problem {
    /// A problem at a zero-based line.
    fn at(source: &Source, line: usize, message: impl Into<String>) -> Self {
        Self { path: source.path.clone(), line: line + 1, message: message.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line, self.message)
    }
}

/// Every problem of the repository. Each of `test_filters` must select a test. `step_scripts` are the
/// scripts that steps run directly.
pub(crate) fn check(
    root: &Path,
    test_filters: &[&str],
    step_scripts: &[&str],
) -> Result<Vec<String>> {
    let sources = sources(root)?;
    let mut problems = check_sources(&sources);
    problems.extend(references::check_test_filters(&sources, test_filters));
    problems.extend(references::check_log_aliases(root, &sources)?);
    problems.extend(disabled_tests::check(root, &sources)?);
    problems.extend(outside_paths::check(root)?);
    problems.extend(scripts::check(root, step_scripts)?);
    Ok(problems.iter().map(ToString::to_string).collect())
}

/// Scans every Rust file of the repository, and marks test-only code.
pub(crate) fn sources(root: &Path) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for path in workspace::rust_files(root)? {
        let text = std::fs::read_to_string(root.join(&path))?;
        sources.push(Source::parse(&path, &text));
    }
    mark_test_files(&mut sources);
    Ok(sources)
}

/// Marks the files whose parent module declares them as test-only.
fn mark_test_files(sources: &mut [Source]) {
    let modules: Vec<String> = sources.iter().flat_map(Source::test_modules).collect();
    for source in sources {
        let below = |module: &String| {
            let rest = source.path.strip_prefix(module.as_str());
            rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
        };
        if modules.iter().any(below) {
            source.mark_as_test();
        }
    }
}

fn check_sources(sources: &[Source]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for source in sources {
        problems.extend(sizes::check(source));
        problems.extend(names::check(source));
        problems.extend(banned_calls::check(source));
        problems.extend(leftovers::check(source));
        problems.extend(log_fields::check(source));
    }
    problems.extend(api_table::check(sources));
    problems.extend(config_fields::check(sources));
    problems.sort_by(|a, b| (&a.path, a.line).cmp(&(&b.path, b.line)));
    problems
}

#[cfg(test)]
fn messages(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(ToString::to_string).collect()
}
