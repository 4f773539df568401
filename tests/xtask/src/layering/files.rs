//! Checks the dependencies between the files of a crate. The parent module checks those between crates.
//!
//! A file and the directory of the same name count as one module. Sibling modules must not form a cycle, so
//! that each can be read and changed after its dependencies. A module and its submodules may use each other.
//! The broker crate also has named layers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::imports::Import;

/// The source directory of the crate that has layers.
const BROKER_SRC: &str = "broker/src/";

/// The layers from the top, each with its files and directories, without `.rs`. The longest match wins. A
/// file may import from its layer and from lower ones.
const LAYERS: &[(&str, &[&str])] = &[
    ("wiring", &["wiring"]),
    (
        "connections",
        &[
            "inter_broker",
            "connections",
            "console",
            "http",
            "metrics",
            "rest",
            "startup",
            "user_requests",
        ],
    ),
    (
        "API dispatch",
        &[
            "api.rs",
            "api/dispatch",
            "api/entry",
            "api/forwarding",
            "api/response_size",
            "api/routing",
            "api/fault_injection",
        ],
    ),
    ("handlers", &["api"]),
    (
        "handler services",
        &[
            "access_control",
            "api/active_controller",
            "api/context",
            "api/handler",
            "api/quota_accounting",
            "api/wire",
            "audit",
            "endpoints",
            "hot_partitions",
            "limit_usage",
            "loggers",
            "quotas",
            "tables",
            "tiered_storage",
            "services",
            "client_session",
        ],
    ),
];

/// Returns all forbidden imports between files.
pub(super) fn check(imports: &[Import]) -> Vec<String> {
    let mut problems = check_layers(imports);
    problems.extend(check_cycles(imports));
    problems
}

fn check_layers(imports: &[Import]) -> Vec<String> {
    let within = imports.iter().filter(|import| import.from.starts_with(BROKER_SRC));
    let problem = |import: &Import| {
        let Import { from, line, to, name } = import;
        let (Some(own), Some(other)) = (layer_of(from), layer_of(to)) else {
            let unassigned = if layer_of(from).is_none() { from } else { to };
            return Some(format!(
                "{unassigned} has no layer: give it one in tests/xtask/src/layering/files.rs"
            ));
        };
        (other < own).then(|| {
            format!(
                "{from}:{line}: imports {name} from {to}, which is higher ({} over {}): pass it in as \
                 an argument, or move down what both need",
                LAYERS[other].0, LAYERS[own].0
            )
        })
    };
    let problems: BTreeSet<String> = within.filter_map(problem).collect();
    problems.into_iter().collect()
}

/// The file's index in [`LAYERS`].
fn layer_of(path: &str) -> Option<usize> {
    let file = path.strip_prefix(BROKER_SRC)?;
    let is_in = |name: &str| match file.strip_prefix(name) {
        Some(rest) => matches!(rest, "" | ".rs") || rest.starts_with('/'),
        None => false,
    };
    let names = LAYERS.iter().enumerate();
    let entries =
        names.flat_map(|(layer, (_, names))| names.iter().map(move |name| (layer, *name)));
    entries
        .filter(|(_, name)| is_in(name))
        .max_by_key(|(_, name)| name.len())
        .map(|(layer, _)| layer)
}

/// One example import for each pair of importing and imported module.
type Edges<'a> = BTreeMap<(&'a str, &'a str), &'a Import>;

fn check_cycles(imports: &[Import]) -> Vec<String> {
    let mut dirs: BTreeMap<String, Edges<'_>> = BTreeMap::new();
    for import in imports {
        if let Some((dir, pair)) = sibling_modules(&import.from, &import.to) {
            dirs.entry(dir).or_default().entry(pair).or_insert(import);
        }
    }
    let mut problems = Vec::new();
    for (dir, edges) in &dirs {
        for cycle in find_cycles(edges) {
            let steps = shortest_cycle(edges, cycle[0]).into_iter().map(|import| {
                let Import { from, line, to, name } = import;
                format!("{from}:{line} imports {name} from {to}")
            });
            problems.push(format!(
                "{dir}: {} form an import cycle: {}. Remove one import: pass it in as \
                 an argument, or move what both need to a file below them",
                cycle.join(", "),
                steps.collect::<Vec<_>>().join("; ")
            ));
        }
    }
    problems
}

/// The two files' common directory and their modules in it. `None` if one module contains the other.
fn sibling_modules<'a>(from: &'a str, to: &'a str) -> Option<(String, (&'a str, &'a str))> {
    let segments = |path: &'a str| path.trim_end_matches(".rs").split('/').collect::<Vec<_>>();
    let (from, to) = (segments(from), segments(to));
    let common = from.iter().zip(&to).take_while(|(one, other)| one == other).count();
    let pair = (*from.get(common)?, *to.get(common)?);
    Some((from[..common].join("/"), pair))
}

/// The strongly connected components of the module graph that have a cycle.
fn find_cycles<'a>(edges: &Edges<'a>) -> Vec<Vec<&'a str>> {
    let modules: BTreeSet<&str> = edges.keys().map(|(from, _)| *from).collect();
    let reached: BTreeMap<&str, BTreeSet<&str>> =
        modules.iter().map(|module| (*module, reachable(edges, module))).collect();
    let mut cycles: Vec<Vec<&str>> = Vec::new();
    for module in modules {
        let together =
            |other: &&&str| reached.get(**other).is_some_and(|back| back.contains(module));
        let cycle: Vec<&str> = reached[module].iter().filter(together).copied().collect();
        if !cycle.is_empty() && !cycles.contains(&cycle) {
            cycles.push(cycle);
        }
    }
    cycles
}

fn reachable<'a>(edges: &Edges<'a>, from: &str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut next = vec![from];
    while let Some(module) = next.pop() {
        for (_, to) in edges.keys().filter(|(from, _)| *from == module) {
            if reached.insert(*to) {
                next.push(to);
            }
        }
    }
    reached
}

/// The shortest path from a module back to itself.
fn shortest_cycle<'a>(edges: &Edges<'a>, start: &str) -> Vec<&'a Import> {
    let mut paths: VecDeque<(&str, Vec<&Import>)> = VecDeque::from([(start, Vec::new())]);
    let mut seen = BTreeSet::new();
    while let Some((module, path)) = paths.pop_front() {
        for ((_, to), import) in edges.iter().filter(|((from, _), _)| *from == module) {
            let longer = path.iter().copied().chain([*import]).collect();
            if *to == start {
                return longer;
            }
            if seen.insert(*to) {
                paths.push_back((to, longer));
            }
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn import(from: &str, to: &str) -> Import {
        let (from, to) = (from.to_owned(), to.to_owned());
        Import { from, line: 7, to, name: "X".to_owned() }
    }

    fn layer_problems(from: &str, to: &str) -> Vec<String> {
        check_layers(&[import(&format!("{BROKER_SRC}{from}"), &format!("{BROKER_SRC}{to}"))])
    }

    #[test]
    fn an_upward_import_is_found() {
        for (lower, upper) in [
            ("services.rs", "api/fetch.rs"),
            ("api/context.rs", "api/fetch.rs"),
            ("api/api_versions.rs", "api.rs"),
            ("api/dispatch.rs", "connections/listener.rs"),
            ("http.rs", "wiring/layers.rs"),
        ] {
            assert_eq!(layer_problems(upper, lower), Vec::<String>::new(), "{upper} -> {lower}");
            let found = layer_problems(lower, upper);
            let begins = format!(
                "{BROKER_SRC}{lower}:7: imports X from {BROKER_SRC}{upper}, which is higher"
            );
            assert!(found.len() == 1 && found[0].starts_with(&begins), "{found:?}");
        }
    }

    #[test]
    fn a_file_without_a_layer_is_found() {
        let found = layer_problems("unlisted.rs", "services.rs");
        assert!(found.len() == 1 && found[0].starts_with("broker/src/unlisted.rs has no layer"));
        assert_eq!(check_layers(&[import("cli/src/unlisted.rs", "cli/src/args.rs")]).len(), 0);
    }

    #[test]
    fn a_cycle_between_modules_is_found() {
        let edges = [
            import("a/src/x/inner.rs", "a/src/y.rs"),
            import("a/src/y.rs", "a/src/z.rs"),
            import("a/src/z.rs", "a/src/x.rs"),
            import("a/src/w.rs", "a/src/x.rs"),
        ];
        let found = check_cycles(&edges);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("a/src: x, y, z form an import cycle: "), "{found:?}");
        assert!(found[0].contains("a/src/z.rs:7 imports X from a/src/x.rs"), "{found:?}");
        assert_eq!(check_cycles(&edges[1..]), Vec::<String>::new());
    }

    #[test]
    fn a_module_and_its_submodules_may_use_each_other() {
        let edges = [import("a/src/x.rs", "a/src/x/y.rs"), import("a/src/x/y.rs", "a/src/x.rs")];
        assert_eq!(check_cycles(&edges), Vec::<String>::new());
    }
}
