//! Lists the published results that are older than the previous release, by the commits that they name.
//!
//! An old result fails no check, because measuring everything again takes hours.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::previous_release::{self, History};
use crate::tables;

/// # Errors
/// The checkout lacks the history.
pub(crate) fn report(root: &Path) -> Result<String> {
    let release = previous_release::COMMIT;
    let history = History::load(root, release)?
        .with_context(|| format!("this checkout lacks {release}: run `git fetch --unshallow`"))?;
    let old = find(&tables::published_commits(root)?, &history);
    let count = old.len();
    Ok(format!("Results from before the previous release ({release}): {count}{}", old.concat()))
}

/// A line for each old run, with its commit.
fn find(commits: &BTreeMap<String, String>, history: &History) -> Vec<String> {
    let old = commits.iter().filter(|(_, commit)| history.precedes_release(commit));
    old.map(|(run, commit)| format!("\n  {run} ({commit})")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commits_before_the_release_are_listed() {
        let all = ["cccccccccc", "bbbbbbbbbb", "aaaaaaaaaa"].map(str::to_owned).to_vec();
        let history = History { since_release: all[..2].to_vec(), all };
        let runs = [("new", "ccccccc"), ("released", "bbbbbbbb"), ("old", "aaaaaaa")];
        let commits = runs.map(|(run, commit)| (run.to_owned(), commit.to_owned()));
        assert_eq!(find(&commits.into(), &history), ["\n  old (aaaaaaa)"]);
    }
}
