//! Finds the scripts in `tests/` that no step runs, because such a script decays unnoticed.
//!
//! A step runs its own scripts, and those that they start. A Python file starts a script by joining its path
//! from literals: `HERE / "a.py"`, `ROOT / "tests/kit/perf"`, or `KIT / "engines" / "run"` for the folder
//! `tests/kit`. The search goes on through the modules that a file imports from its own folder, and from
//! pytest to `conftest.py`. An import alone does not run a script.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Result;

use super::Problem;
use super::references::CATALOG;
use crate::workspace;

struct File {
    text: String,
    is_executable: bool,
}

impl File {
    fn is_script(&self) -> bool {
        let is_main = |line: &str| line.starts_with("if __name__") && line.contains("__main__");
        self.is_executable || self.text.starts_with("#!/") || self.text.lines().any(is_main)
    }
}

pub(super) fn check(root: &Path, step_scripts: &[&str]) -> Result<Vec<Problem>> {
    let mut files = BTreeMap::new();
    for path in workspace::files(&root.join("tests"))? {
        let path = format!("tests/{path}");
        let is_executable = root.join(&path).metadata()?.permissions().mode() & 0o100 != 0;
        // A binary file has no text.
        let text = std::fs::read_to_string(root.join(&path)).unwrap_or_default();
        files.insert(path, File { text, is_executable });
    }
    Ok(problems(&files, step_scripts))
}

fn problems(files: &BTreeMap<String, File>, step_scripts: &[&str]) -> Vec<Problem> {
    let mut started: BTreeSet<String> =
        step_scripts.iter().map(|path| (*path).to_owned()).collect();
    let mut problems = Vec::new();
    for path in started.iter().filter(|path| !files.contains_key(*path)) {
        let message =
            format!("a step runs {path}, which does not exist: correct or remove the step");
        problems.push(Problem { path: CATALOG.to_owned(), line: 1, message });
    }
    let (mut pending, mut visited) = (Vec::from_iter(started.clone()), BTreeSet::new());
    while let Some(path) = pending.pop() {
        let Some(file) = files.get(&path).filter(|_| visited.insert(path.clone())) else {
            continue;
        };
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        for line in file.text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            let joined = joined_paths(line, folder);
            started.extend(joined.iter().cloned());
            pending.extend(joined);
            pending.extend(modules(line).iter().map(|module| format!("{folder}/{module}.py")));
        }
    }
    for (path, _) in
        files.iter().filter(|(path, file)| file.is_script() && !started.contains(*path))
    {
        let message =
            format!("no step runs this script: add one to {CATALOG}, or delete the script");
        problems.push(Problem { path: path.clone(), line: 1, message });
    }
    problems
}

/// The paths of the form `BASE / "a" / "b"` in a line of a file in `folder`.
fn joined_paths(line: &str, folder: &str) -> Vec<String> {
    let line = line.replace("\" / \"", "/");
    let path = |(at, operator): (usize, &str)| {
        let base = line[..at].rsplit(|c: char| !c.is_alphanumeric() && c != '_').next()?;
        let (literal, _) = line[at + operator.len()..].split_once('"')?;
        Some(match base {
            "HERE" => format!("{folder}/{literal}"),
            "ROOT" => literal.to_owned(),
            other => format!("tests/{}/{literal}", other.to_lowercase()),
        })
    };
    line.match_indices(" / \"").filter_map(path).collect()
}

/// The modules that a line loads.
fn modules(line: &str) -> Vec<&str> {
    match line.split_once(' ') {
        Some(("from", rest)) => rest.split(' ').take(1).collect(),
        Some(("import", rest)) => {
            rest.split(", ").filter_map(|one| one.split(' ').next()).collect()
        }
        _ if line.contains(r#""-m", "pytest""#) => vec!["conftest"],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRIPT: &str = "#!/usr/bin/env python3\n";
    const MAIN: &str = "if __name__ == \"__main__\":\n    main()\n";

    /// The paths that are reported, if one step runs `tests/a/run`, which has the text `run`.
    fn reported(run: &str, others: &[(&str, &str)]) -> Vec<String> {
        let file = |(path, text): &(&str, &str)| {
            (format!("tests/{path}"), File { text: (*text).to_owned(), is_executable: false })
        };
        let files = others.iter().chain(&[("a/run", run)]).map(file).collect();
        problems(&files, &["tests/a/run"]).into_iter().map(|problem| problem.path).collect()
    }

    #[test]
    fn a_script_without_a_step_is_found() {
        let others = [("a/library.py", "x = 1\n"), ("a/main.py", MAIN), ("b/run", SCRIPT)];
        assert_eq!(reported(SCRIPT, &others), ["tests/a/main.py", "tests/b/run"]);
    }

    #[test]
    fn a_script_may_be_started_through_other_scripts_and_modules() {
        let run = "import os, library\nstart(ROOT / \"tests/b/run\", \"-m\", \"pytest\")";
        let others = [
            ("a/library.py", "from library import x\nstart(self.kit / \"engines\" / \"run\")"),
            ("a/conftest.py", "start(HERE / \"driver.py\")"),
            ("a/driver.py", MAIN),
            ("b/run", SCRIPT),
            ("kit/engines/run", "#!/usr/bin/env python3\nstart(KIT / \"perf\")"),
            ("kit/perf", SCRIPT),
        ];
        assert!(reported(run, &others).is_empty());
        assert_eq!(reported(SCRIPT, &others).len(), 4);
    }

    #[test]
    fn a_mention_or_an_import_starts_nothing() {
        let run =
            "# HERE / \"tool\"\nprint(\"tool\", \"tests/a/tool\", folder / \"tool\")\nimport main";
        let others = [("a/main.py", MAIN), ("a/tool", SCRIPT)];
        assert_eq!(reported(run, &others), ["tests/a/main.py", "tests/a/tool"]);
    }

    #[test]
    fn an_executable_file_needs_a_step_and_a_step_needs_its_script() {
        let root = std::env::temp_dir().join(format!("xtask-scripts-{}", std::process::id()));
        std::fs::create_dir_all(root.join("tests")).unwrap();
        for (name, mode) in [("tests/notes", 0o644), ("tests/tool", 0o755)] {
            std::fs::write(root.join(name), "true\n").unwrap();
            std::fs::set_permissions(root.join(name), std::fs::Permissions::from_mode(mode))
                .unwrap();
        }
        let found = crate::tidy::messages(&check(&root, &["tests/gone"]).unwrap());
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("a step runs tests/gone, which does not exist"), "{found:?}");
        assert!(found[1].starts_with("tests/tool:1: no step runs this script"), "{found:?}");
        std::fs::remove_dir_all(root).unwrap();
    }
}
