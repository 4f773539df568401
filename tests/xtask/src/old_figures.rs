//! Lists the published figures that are older than the previous release, by the commits that the pages name.
//!
//! An old figure fails no check, because measuring everything again takes hours.

use std::path::Path;

use anyhow::{Context as _, Result};

use crate::previous_release::{self, HASH_LEN_MIN, History};
use crate::workspace;

/// Its commits are those of formats.
const FORMATS_PAGE: &str = "docs/formats.md";

/// # Errors
/// The checkout lacks the history.
pub(crate) fn report(root: &Path) -> Result<String> {
    let release = previous_release::COMMIT;
    let history = History::load(root, release)?
        .with_context(|| format!("this checkout lacks {release}: run `git fetch --unshallow`"))?;
    let is_page = |path: &String| {
        path.ends_with(".md")
            && path != FORMATS_PAGE
            && (path.starts_with("docs/") || !path.contains('/'))
    };
    let mut figures = Vec::new();
    for page in workspace::files(root)?.into_iter().filter(is_page) {
        let text = std::fs::read_to_string(root.join(&page))?;
        figures.extend(find(&text, &history).iter().map(|figure| format!("\n  {page}:{figure}")));
    }
    let count = figures.len();
    Ok(format!("Figures from before the previous release ({release}): {count}{}", figures.concat()))
}

/// The line, section and commit of each.
fn find(page: &str, history: &History) -> Vec<String> {
    let (mut figures, mut section, mut is_code) = (Vec::new(), "", false);
    for (number, line) in (1..).zip(page.lines()) {
        is_code ^= line.starts_with("```");
        if line.starts_with('#') && !is_code {
            section = line.trim_start_matches(['#', ' ']);
        }
        let words = line.split(|c: char| !c.is_ascii_alphanumeric());
        let old = words.filter(|word| word.len() >= HASH_LEN_MIN && history.precedes_release(word));
        figures.extend(old.map(|commit| format!("{number}: {section} ({commit})")));
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commits_before_the_release_are_listed() {
        let all = ["cccccccccc", "bbbbbbbbbb", "aaaaaaaaaa"].map(str::to_owned).to_vec();
        let history = History { since_release: all[..2].to_vec(), all };
        let page =
            "# Speed\nCommit bbbbbbbb, a rate of 2000000.\n## Start\n| ccccccc | `aaaaaaa` |";
        assert_eq!(find(page, &history), ["4: Start (aaaaaaa)"]);
    }
}
