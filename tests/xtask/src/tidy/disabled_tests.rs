//! Finds the tests that cargo would silently skip, because their library has `test = false` or `doctest = false`.

use std::path::Path;

use anyhow::Result;

use super::Problem;
use crate::source::Source;

pub(super) fn check(root: &Path, sources: &[Source]) -> Result<Vec<Problem>> {
    let mut problems = Vec::new();
    for dir in sources.iter().filter_map(|source| source.path.strip_suffix("/src/lib.rs")) {
        let manifest = std::fs::read_to_string(root.join(dir).join("Cargo.toml"))?.parse()?;
        let prefix = format!("{dir}/src/");
        for source in sources.iter().filter(|source| source.path.starts_with(&prefix)) {
            problems.extend(check_file(source, &manifest));
        }
    }
    Ok(problems)
}

fn check_file(source: &Source, manifest: &toml::Table) -> Vec<Problem> {
    let target = match source.path.ends_with("/src/main.rs") {
        true => manifest.get("bin").and_then(|all| all.get(0)),
        false => manifest.get("lib"),
    };
    let is_off = |key| target.and_then(|target| target.get(key)?.as_bool()) == Some(false);
    let is_test = |code: &String| code.contains("#[test]") || code.contains("#[tokio::test");
    let found =
        [("test", source.code.iter().position(is_test)), ("doctest", first_doc_test(source))];
    let problem = |(key, line): (_, Option<usize>)| {
        let message = format!("this test never runs: remove `{key} = false` from Cargo.toml");
        Some(Problem::at(source, line.filter(|_| is_off(key))?, message))
    };
    found.into_iter().filter_map(problem).collect()
}

/// The line on which the first block of Rust in a doc comment begins.
fn first_doc_test(source: &Source) -> Option<usize> {
    let fences = source.text.iter().enumerate().filter_map(|(line, text)| {
        let doc = ["///", "//!"].iter().find_map(|start| text.trim_start().strip_prefix(start))?;
        Some((line, doc.trim().strip_prefix("```")?.split(',').next()?))
    });
    let rust = ["", "rust", "no_run", "should_panic", "compile_fail"];
    fences.step_by(2).find(|(_, language)| rust.contains(language)).map(|(line, _)| line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_of_a_disabled_kind_is_reported() {
        let text = "//! ```text\n//! ```\n/// ```\n/// ```\n#[test]\nfn a() {}\n";
        let lines = |file: &str, manifest: &str| {
            let problems = check_file(&Source::parse(file, text), &manifest.parse().unwrap());
            Vec::from_iter(problems.iter().map(|problem| problem.line))
        };
        assert_eq!(lines("a/src/b.rs", "[lib]\ndoctest = false"), [3]);
        assert_eq!(lines("a/src/b.rs", "[lib]\ntest = false"), [5]);
        assert_eq!(lines("a/src/main.rs", "[[bin]]\ntest = false"), [5]);
        assert!(lines("a/src/b.rs", "[[bin]]\ntest = false").is_empty());
    }
}
