//! Which file of a crate may take something from which other one.
//!
//! A file and the folder of its name are one room. Within a folder the rooms take things from each other in
//! one direction: there is no circle, so that one of them can be read, and changed, after those below it. A
//! file and what stands in its folder know each other. The largest crate has floors with names besides.
//!
//! Owns: these two rules, the floors, and the circles that still stand. Never: which crate may use which.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::imports::Import;

/// The crate with floors.
const HOUSE: &str = "broker/src/";

/// Its floors from the top, each with its files and folders, without `.rs`; the longer name counts. A file
/// takes things from its own floor and from those below.
const FLOORS: &[(&str, &[&str])] = &[
    ("wiring", &["wiring"]),
    ("connections", &["between_brokers", "connections", "console", "http", "metrics", "startup"]),
    (
        "the table of APIs",
        &["api.rs", "api/dispatch", "api/entry", "api/forwarding", "api/routing", "api/watched"],
    ),
    ("handlers", &["api"]),
    (
        "what handlers ask",
        &[
            "access",
            "api/active_controller",
            "api/context",
            "api/handler",
            "api/meter",
            "api/wire",
            "audit",
            "endpoints",
            "loggers",
            "quotas",
            "second_tier",
            "services",
            "visitor",
        ],
    ),
];

/// Circles that are still to be cut: the folder, and the rooms that may be part of it. None is added.
const CIRCLES: &[(&str, &str)] = &[
    ("cli/client/src", "epochs fetcher records"),
    ("cli/offline/src", "batches dump fates old_formats records"),
    ("cli/src", "secure settings"),
    ("cli/src", "args bench completion consume log txn"),
    ("config/src", "layers secret"),
    ("config/src", "broker topic validate"),
    (
        "coordinator/src/group",
        "classic consumer effects join members record reply request settings share streams",
    ),
    (
        "coordinator/controller/src",
        "apply assignment brokers config_rules decide delta directories elections features image security settings topics",
    ),
    ("coordinator/src/transaction", "entry request"),
    ("protocol/src", "frame rope"),
    ("protocol/src/records", "cursor record"),
    ("replication/src", "partition peer raft"),
    ("replication/src/peer", "appends links network"),
    ("replication/src/raft", "group_log installing"),
    ("storage/src", "flush fs"),
    ("storage/src", "error segment"),
    ("storage/src", "log tail_cache"),
    ("storage/src/log", "durability open orphans recovery"),
    ("storage/src/segment", "indexes locate"),
];

/// Every arrow between files that should not be.
pub(super) fn check(imports: &[Import]) -> Vec<String> {
    let mut problems = check_floors(imports);
    problems.extend(check_rooms(imports, CIRCLES));
    problems
}

fn check_floors(imports: &[Import]) -> Vec<String> {
    let within = imports.iter().filter(|import| import.from.starts_with(HOUSE));
    let problem = |import: &Import| {
        let Import { from, line, to, name } = import;
        let (Some(own), Some(other)) = (floor_of(from), floor_of(to)) else {
            let lost = if floor_of(from).is_none() { from } else { to };
            return Some(format!(
                "{lost} stands on no floor: give it one in tests/xtask/src/layering/files.rs"
            ));
        };
        (other < own).then(|| {
            format!(
                "{from}:{line}: takes {name} of {to}, which stands above ({} over {}): pass it in as \
                 an argument, or move down what both need",
                FLOORS[other].0, FLOORS[own].0
            )
        })
    };
    let problems: BTreeSet<String> = within.filter_map(problem).collect();
    problems.into_iter().collect()
}

/// The place in [`FLOORS`].
fn floor_of(path: &str) -> Option<usize> {
    let file = path.strip_prefix(HOUSE)?;
    let is_in = |name: &str| match file.strip_prefix(name) {
        Some(rest) => matches!(rest, "" | ".rs") || rest.starts_with('/'),
        None => false,
    };
    let names = FLOORS.iter().enumerate();
    let places = names.flat_map(|(floor, (_, names))| names.iter().map(move |name| (floor, *name)));
    places
        .filter(|(_, name)| is_in(name))
        .max_by_key(|(_, name)| name.len())
        .map(|(floor, _)| floor)
}

/// What one room takes of another, by both.
type Arrows<'a> = BTreeMap<(&'a str, &'a str), &'a Import>;

fn check_rooms(imports: &[Import], known: &[(&str, &str)]) -> Vec<String> {
    let mut folders: BTreeMap<String, Arrows<'_>> = BTreeMap::new();
    for import in imports {
        if let Some((folder, pair)) = rooms_of(&import.from, &import.to) {
            folders.entry(folder).or_default().entry(pair).or_insert(import);
        }
    }
    let mut stale: BTreeSet<_> = known.iter().collect();
    let mut problems = Vec::new();
    for (folder, arrows) in &folders {
        for circle in circles(arrows) {
            let is_known = |(of, rooms): &&(&str, &str)| {
                of == folder
                    && circle.iter().all(|room| rooms.split(' ').any(|known| known == *room))
            };
            if let Some(known) = known.iter().find(is_known) {
                stale.remove(known);
                continue;
            }
            let steps = shortest(arrows, circle[0]).into_iter().map(|import| {
                let Import { from, line, to, name } = import;
                format!("{from}:{line} takes {name} of {to}")
            });
            problems.push(format!(
                "{folder}: {} use each other in a circle: {}. Cut one of these arrows: pass it in as \
                 an argument, or move what both need to a file below them",
                circle.join(", "),
                steps.collect::<Vec<_>>().join("; ")
            ));
        }
    }
    problems.extend(stale.into_iter().map(|(folder, rooms)| {
        format!("{folder}: {rooms} are in no circle any more: take them off the list of circles")
    }));
    problems
}

/// The folder in which both files stand, and their rooms in it; `None` where one holds the other.
fn rooms_of<'a>(from: &'a str, to: &'a str) -> Option<(String, (&'a str, &'a str))> {
    let words = |path: &'a str| path.trim_end_matches(".rs").split('/').collect::<Vec<_>>();
    let (from, to) = (words(from), words(to));
    let common = from.iter().zip(&to).take_while(|(one, other)| one == other).count();
    let pair = (*from.get(common)?, *to.get(common)?);
    Some((from[..common].join("/"), pair))
}

/// Rooms that can all be reached from each other.
fn circles<'a>(arrows: &Arrows<'a>) -> Vec<Vec<&'a str>> {
    let rooms: BTreeSet<&str> = arrows.keys().map(|(from, _)| *from).collect();
    let reached: BTreeMap<&str, BTreeSet<&str>> =
        rooms.iter().map(|room| (*room, reachable(arrows, room))).collect();
    let mut circles: Vec<Vec<&str>> = Vec::new();
    for room in rooms {
        let together = |other: &&&str| reached.get(**other).is_some_and(|back| back.contains(room));
        let circle: Vec<&str> = reached[room].iter().filter(together).copied().collect();
        if !circle.is_empty() && !circles.contains(&circle) {
            circles.push(circle);
        }
    }
    circles
}

fn reachable<'a>(arrows: &Arrows<'a>, from: &str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut next = vec![from];
    while let Some(room) = next.pop() {
        for (_, to) in arrows.keys().filter(|(of, _)| *of == room) {
            if reached.insert(*to) {
                next.push(to);
            }
        }
    }
    reached
}

/// The shortest way from a room back to itself.
fn shortest<'a>(arrows: &Arrows<'a>, start: &str) -> Vec<&'a Import> {
    let mut ways: VecDeque<(&str, Vec<&Import>)> = VecDeque::from([(start, Vec::new())]);
    let mut seen = BTreeSet::new();
    while let Some((room, way)) = ways.pop_front() {
        for ((_, to), import) in arrows.iter().filter(|((from, _), _)| *from == room) {
            let longer = way.iter().copied().chain([*import]).collect();
            if *to == start {
                return longer;
            }
            if seen.insert(*to) {
                ways.push_back((to, longer));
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

    fn floors(from: &str, to: &str) -> Vec<String> {
        check_floors(&[import(&format!("{HOUSE}{from}"), &format!("{HOUSE}{to}"))])
    }

    #[test]
    fn an_arrow_upwards_between_files_is_found() {
        for (lower, upper) in [
            ("services.rs", "api/fetch.rs"),
            ("api/context.rs", "api/fetch.rs"),
            ("api/api_versions.rs", "api.rs"),
            ("api/dispatch.rs", "connections/listener.rs"),
            ("http.rs", "wiring/floors.rs"),
        ] {
            assert_eq!(floors(upper, lower), Vec::<String>::new(), "{upper} -> {lower}");
            let found = floors(lower, upper);
            let begins = format!("{HOUSE}{lower}:7: takes X of {HOUSE}{upper}, which stands above");
            assert!(found.len() == 1 && found[0].starts_with(&begins), "{found:?}");
        }
    }

    #[test]
    fn a_file_without_a_floor_is_found() {
        let found = floors("attic.rs", "services.rs");
        assert!(found.len() == 1 && found[0].starts_with("broker/src/attic.rs stands on no floor"));
        assert_eq!(check_floors(&[import("cli/src/attic.rs", "cli/src/args.rs")]).len(), 0);
    }

    #[test]
    fn rooms_that_use_each_other_in_a_circle_are_found() {
        let arrows = [
            import("a/src/x/inner.rs", "a/src/y.rs"),
            import("a/src/y.rs", "a/src/z.rs"),
            import("a/src/z.rs", "a/src/x.rs"),
            import("a/src/w.rs", "a/src/x.rs"),
        ];
        let found = check_rooms(&arrows, &[]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("a/src: x, y, z use each other in a circle: "), "{found:?}");
        assert!(found[0].contains("a/src/z.rs:7 takes X of a/src/x.rs"), "{found:?}");
        assert_eq!(check_rooms(&arrows[1..], &[]), Vec::<String>::new());
        assert_eq!(check_rooms(&arrows, &[("a/src", "v x y z")]), Vec::<String>::new());
        assert_eq!(check_rooms(&arrows, &[("a/src", "x y")]).len(), 2, "it has grown, and is gone");
    }

    #[test]
    fn a_file_and_its_folder_know_each_other() {
        let arrows = [import("a/src/x.rs", "a/src/x/y.rs"), import("a/src/x/y.rs", "a/src/x.rs")];
        assert_eq!(check_rooms(&arrows, &[]), Vec::<String>::new());
    }
}
