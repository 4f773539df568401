//! Checks that the tests and modules which are named in strings exist.
//!
//! The compiler does not see these names. After a rename, a long test would silently run with the short ones,
//! and an operator's log filter would silently match nothing.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::Problem;
use crate::source::Source;

pub(super) const CATALOG: &str = "tests/xtask/src/suite/catalog.rs";
const ALIASES: &str = "cli/src/server/logging/aliases.txt";

/// Reports each filter that is not part of the path of a function in test code.
pub(super) fn check_test_filters(sources: &[Source], filters: &[&str]) -> Vec<Problem> {
    let mut unmatched = filters.to_vec();
    for source in sources {
        let module = source.path.trim_end_matches(".rs").replace('/', "::");
        // A file that starts with product code has its tests in an inline module.
        let inline = if source.is_test(0) { "" } else { "::tests" };
        for function in source.functions() {
            if source.is_test(function.lines.start) {
                let path = format!("{module}{inline}::{}", function.name);
                unmatched.retain(|filter| !path.contains(*filter));
            }
        }
    }
    let catalog = sources.iter().find(|source| source.path == CATALOG);
    let problem = |filter: &str| {
        let line = catalog.and_then(|file| file.text.iter().position(|text| text.contains(filter)));
        let message = format!("no test matches {filter}: use the test's current name");
        Problem { path: CATALOG.to_owned(), line: line.unwrap_or(0) + 1, message }
    };
    unmatched.into_iter().map(problem).collect()
}

/// Reports each log target alias whose current path is not a module.
pub(super) fn check_log_aliases(root: &Path, sources: &[Source]) -> Result<Vec<Problem>> {
    let read = |path: &str| {
        std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"))
    };
    let mut crate_dirs = BTreeMap::new();
    for source in sources {
        if let Some((dir, "lib.rs" | "main.rs")) = source.path.rsplit_once("/src/") {
            let manifest = read(&format!("{dir}/Cargo.toml"))?;
            if let Some(name) = manifest.lines().find_map(|line| line.strip_prefix("name = ")) {
                crate_dirs.insert(name.trim_matches('"').replace('-', "_"), dir);
            }
        }
    }
    Ok(stale_aliases(&read(ALIASES)?, &crate_dirs, sources))
}

fn stale_aliases(
    aliases: &str,
    crate_dirs: &BTreeMap<String, &str>,
    sources: &[Source],
) -> Vec<Problem> {
    let exists = |target: &str| {
        let (name, module) = target.split_once("::").unwrap_or((target, "lib"));
        crate_dirs.get(name).is_some_and(|dir| {
            let path = format!("{dir}/src/{}.rs", module.replace("::", "/"));
            sources.iter().any(|source| source.path == path)
        })
    };
    let mut problems = Vec::new();
    for (index, alias) in aliases.lines().enumerate() {
        let target = alias.split_once(' ').map_or("", |(_, target)| target);
        if !exists(target) {
            let message = format!("no module '{target}': write the old path, then the current one");
            problems.push(Problem { path: ALIASES.to_owned(), line: index + 1, message });
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_selects_no_test_is_found() {
        let text = "fn product() {}\n#[cfg(test)]\nmod tests {\n    fn slow_case() {}\n}\n";
        let sources = [Source::parse("a/src/log.rs", text)];
        assert!(check_test_filters(&sources, &["log::tests::", "slow_"]).is_empty());
        assert_eq!(check_test_filters(&sources, &["product", "raft::"]).len(), 2);
    }

    #[test]
    fn an_alias_of_a_missing_module_is_found() {
        let sources = [Source::parse("a/src/log/open.rs", "fn open() {}\n")];
        let crate_dirs = BTreeMap::from([("ottla_a".to_owned(), "a")]);
        let aliases = "old ottla_a::log::open\nold ottla_a::open\nold ottla_b::log::open\nold\n";
        let problems = stale_aliases(aliases, &crate_dirs, &sources);
        assert_eq!(problems.iter().map(|problem| problem.line).collect::<Vec<_>>(), [2, 3, 4]);
    }
}
