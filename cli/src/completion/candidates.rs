//! Finds the completion candidates for a word by walking the command tree.
//!
//! It also knows which arguments take topic, group or other names, but does not contact a cluster.

use clap::{Arg, Command};

/// A completion candidate and its description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) word: String,
    pub(super) about: String,
}

/// Kinds of names that are not in the command tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NameKind {
    Topics,
    Groups,
    Transactions,
    Subjects,
    Mirrors,
    Profiles,
    /// Topic config keys.
    Keys,
    /// Topic config keys followed by `=`.
    Settings,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Completion {
    Words(Vec<Candidate>),
    /// `prefix` is the part of the word before the name.
    Names {
        kind: NameKind,
        prefix: String,
    },
    /// Fall back to the shell's default completion, such as file names.
    File,
}

/// Finds the completion for `current`. `before` has the preceding words, starting with the program name.
pub(super) fn complete(root: &Command, before: &[String], current: &str) -> Completion {
    let mut command = root;
    let mut path: Vec<&str> = Vec::new();
    let mut positionals = 0;
    let mut awaiting: Option<&Arg> = None;
    for word in before.iter().skip(1) {
        if awaiting.take().is_some() {
            continue;
        }
        if word.starts_with('-') && word.len() > 1 {
            awaiting = find_value_option(command, word).filter(|_| !word.contains('='));
        } else if let Some(found) = command.find_subcommand(word) {
            command = found;
            path.push(found.get_name());
        } else {
            positionals += 1;
        }
    }
    if let Some(arg) = awaiting {
        return complete_value(&path, arg, "");
    }
    if let Some((name, _)) = current.split_once('=').filter(|(name, _)| name.starts_with("--")) {
        return find_value_option(command, name)
            .map_or(Completion::File, |arg| complete_value(&path, arg, &format!("{name}=")));
    }
    if current.starts_with('-') {
        return Completion::Words(option_candidates(command));
    }
    if command.has_subcommands() {
        let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
        let candidate = |command: &Command| Candidate {
            word: command.get_name().to_owned(),
            about: command.get_about().map(ToString::to_string).unwrap_or_default(),
        };
        return Completion::Words(visible.map(candidate).collect());
    }
    let mut visible_args = command.get_positionals().filter(|arg| !arg.is_hide_set());
    let last = command.get_positionals().filter(|arg| !arg.is_hide_set()).last();
    // The last positional argument may take any number of values.
    let arg = visible_args.nth(positionals).or(last);
    arg.map_or(Completion::File, |arg| complete_value(&path, arg, ""))
}

/// The option that `word` names, if it takes a value.
fn find_value_option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let name = word.split_once('=').map_or(word, |(name, _)| name);
    let is_match = |arg: &&Arg| match name.strip_prefix("--") {
        Some(long) => {
            arg.get_long() == Some(long)
                || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&long))
        }
        None => name.len() == 2 && arg.get_short() == name.chars().last(),
    };
    let takes_value = |arg: &&Arg| {
        arg.get_action().takes_values() && (word.contains('=') || !arg.is_require_equals_set())
    };
    command.get_arguments().find(is_match).filter(takes_value)
}

fn option_candidates(command: &Command) -> Vec<Candidate> {
    let visible = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let candidate = |arg: &Arg| {
        let about = arg.get_help().map(ToString::to_string).unwrap_or_default();
        Some(Candidate { word: format!("--{}", arg.get_long()?), about })
    };
    visible.filter_map(candidate).collect()
}

fn complete_value(path: &[&str], arg: &Arg, prefix: &str) -> Completion {
    let possible = arg.get_possible_values();
    if !possible.is_empty() {
        let candidate = |value: clap::builder::PossibleValue| Candidate {
            word: format!("{prefix}{}", value.get_name()),
            about: value.get_help().map(ToString::to_string).unwrap_or_default(),
        };
        return Completion::Words(possible.into_iter().map(candidate).collect());
    }
    match name_kind(path, arg.get_id().as_str()) {
        Some(kind) => Completion::Names { kind, prefix: prefix.to_owned() },
        None => Completion::File,
    }
}

/// The kind of name that an argument takes. Names of objects that are yet to be created are not completed.
fn name_kind(path: &[&str], id: &str) -> Option<NameKind> {
    match (path, id) {
        (_, "profile") | (["profile", "use" | "delete"], "name") => Some(NameKind::Profiles),
        (["topic", "create"] | ["bench", ..] | ["log", ..], _) => None,
        (["mirror", ..], "mirror") => Some(NameKind::Mirrors),
        (["topic", ..], "names") | (_, "topic" | "topics") => Some(NameKind::Topics),
        (["topic", "set"], "settings") => Some(NameKind::Settings),
        (["topic", "unset"] | ["config", ..], "keys" | "key") => Some(NameKind::Keys),
        (["config", "set"], "settings") => Some(NameKind::Settings),
        (["group", ..], "names") | (_, "group" | "groups") => Some(NameKind::Groups),
        (["schema", ..], "subject" | "subjects") | (_, "key_schema" | "value_schema") => {
            Some(NameKind::Subjects)
        }
        (["txn", ..], "ids") => Some(NameKind::Transactions),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    fn complete_line(line: &str) -> Completion {
        let mut root = Cli::command();
        root.build();
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (current, before) = words.split_last().unwrap();
        complete(&root, before, current)
    }

    fn words(line: &str) -> Vec<String> {
        match complete_line(line) {
            Completion::Words(words) => words.into_iter().map(|candidate| candidate.word).collect(),
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn commands_options_and_values_come_from_the_tree() {
        assert!(words("ottla ").contains(&"topic".to_owned()));
        assert!(words("ottla -b h:1 topic d").contains(&"describe".to_owned()));
        assert!(words("ottla topics describe --").contains(&"--section".to_owned()));
        assert!(
            words("ottla consume t --").contains(&"--bootstrap-server".to_owned()),
            "global ones"
        );
        assert!(words("ottla topic list --format ").contains(&"json".to_owned()));
        assert!(words("ottla topic list --format=").contains(&"--format=json".to_owned()));
    }

    #[test]
    fn name_arguments_complete_to_names() {
        for (line, expected) in [
            ("ottla topic describe ", Some(NameKind::Topics)),
            ("ottla topic describe a ", Some(NameKind::Topics)),
            ("ottla topic create ", None),
            ("ottla topic set t ", Some(NameKind::Settings)),
            ("ottla consume ", Some(NameKind::Topics)),
            ("ottla consume t -g ", Some(NameKind::Groups)),
            ("ottla produce ", Some(NameKind::Topics)),
            ("ottla group seek ", Some(NameKind::Groups)),
            ("ottla group seek g --topic ", Some(NameKind::Topics)),
            ("ottla txn abort ", Some(NameKind::Transactions)),
            ("ottla txn producers ", Some(NameKind::Topics)),
            ("ottla schema show ", Some(NameKind::Subjects)),
            ("ottla schema register s ", None),
            ("ottla mirror promote ", Some(NameKind::Mirrors)),
            ("ottla mirror promote old ", Some(NameKind::Topics)),
            ("ottla log dump ", None),
            ("ottla topic list --command-config ", None),
        ] {
            let found = match complete_line(line) {
                Completion::Names { kind, .. } => Some(kind),
                Completion::File => None,
                Completion::Words(words) => panic!("{line}: {words:?}"),
            };
            assert_eq!(found, expected, "{line}");
        }
    }
}
