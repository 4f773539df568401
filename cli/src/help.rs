//! `ottla help`: prints a command's help, the client settings, the units, or the whole command tree as JSON.
//!
//! The help texts themselves are the doc comments of the arguments. Examples are added, and options that do
//! not apply are hidden, only when help is printed, so that running a command does not pay for it.

mod common_options;
mod examples;
pub(crate) mod other_tools;
#[cfg(test)]
mod suggested_commands;

use std::ffi::OsString;

use clap::CommandFactory;
use clap::error::ErrorKind;
use serde_json::{Value, json};

use crate::args::{Cli, HelpArgs};
use crate::failure::Failure;
use crate::{settings, suggest};

const UNITS: &str = "\
Durations: ms, s, m, h, d, w
Sizes: KiB, MiB, GiB and TiB are powers of 1024 everywhere. KB, MB, GB and TB are not:
  1MB is 1000000 bytes in topic and broker settings
  1MB is 1048576 bytes in quotas and client settings (-X)
";

/// Returns the text to print.
pub(crate) fn run(args: &HelpArgs) -> Result<String, Failure> {
    let mut root = Cli::command();
    root.build();
    if args.json {
        let tree =
            json!({ "schema": 1, "command": "help", "items": [tree(&root, "")], "errors": [] });
        return Ok(format!("{tree:#}\n"));
    }
    if args.command.first().is_some_and(|first| first == "settings") {
        return Ok(format!(
            "Client settings for -X KEY=VALUE, --command-config and OTTLA_KEY_NAME:\n{}",
            settings::documentation()
        ));
    }
    if args.command.first().is_some_and(|first| first == "units") {
        return Ok(UNITS.to_owned());
    }
    let mut root = decorate(root, "");
    let mut command = &mut root;
    for name in &args.command {
        let known: Vec<String> = command
            .get_subcommands()
            .flat_map(|sub| std::iter::once(sub.get_name()).chain(sub.get_all_aliases()))
            .map(str::to_owned)
            .collect();
        command = command.find_subcommand_mut(name).ok_or_else(|| {
            let failure = Failure::usage(format!("there is no command \"{name}\""));
            match suggest::did_you_mean(name, known.iter().map(String::as_str)) {
                Some(hint) => failure.fix(hint),
                None => failure.fix("`ottla help` lists the commands"),
            }
        })?;
    }
    Ok(command.render_long_help().to_string())
}

/// If parsing `arguments` ended in help, returns that help with examples and only the options that apply.
/// Other errors are returned unchanged.
#[cold]
pub(crate) fn expand_help(
    error: clap::Error,
    arguments: impl Iterator<Item = OsString>,
) -> clap::Error {
    if !matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    ) {
        return error;
    }
    let mut root = Cli::command();
    root.build();
    decorate(root, "").try_get_matches_from(arguments).err().unwrap_or(error)
}

/// Prepares the help of a command and its subcommands. `name` is its full name, empty for the root. The tree
/// must be built, because only then does each command have its own copy of the common options.
fn decorate(command: clap::Command, name: &str) -> clap::Command {
    let command = command.mut_subcommands(|sub| {
        let name = format!("{name} {}", sub.get_name());
        decorate(sub, name.trim_start())
    });
    let notes = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    let lines = examples::of(name).join("\n  ");
    common_options::restrict(command, name).after_help(format!("{notes}Examples:\n  {lines}"))
}

/// Describes a command and its subcommands. `name` is its full name, empty for the root.
fn tree(command: &clap::Command, name: &str) -> Value {
    let arguments: Vec<Value> = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set() && argument.get_id() != "help")
        .cloned()
        .map(|mut argument| {
            if common_options::is_broker_count(name, &argument) {
                argument = common_options::as_broker_count(argument).global(false);
            }
            json!({
                "name": argument.get_id().as_str(),
                "long": argument.get_long(),
                "short": argument.get_short(),
                "positional": argument.is_positional(),
                "required": argument.is_required_set(),
                "takes_value": argument.get_action().takes_values(),
                "global": argument.is_global_set(),
                "values": argument
                    .get_possible_values()
                    .iter()
                    .map(|value| value.get_name().to_owned())
                    .collect::<Vec<String>>(),
                "help": argument.get_help().map(ToString::to_string),
            })
        })
        .collect();
    let commands: Vec<Value> = command
        .get_subcommands()
        .map(|sub| tree(sub, format!("{name} {}", sub.get_name()).trim_start()))
        .collect();
    json!({
        "name": command.get_name(),
        "aliases": command.get_all_aliases().collect::<Vec<&str>>(),
        "about": command.get_about().map(ToString::to_string),
        "arguments": arguments,
        "commands": commands,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn help_of(line: &str) -> String {
        let error = Cli::try_parse_from(line.split(' ')).expect_err("help");
        expand_help(error, line.split(' ').map(OsString::from)).to_string()
    }

    #[test]
    fn help_shows_examples_and_only_the_options_that_apply() {
        for (line, shown, hidden) in [
            ("ottla --help", "recover", "ottla topic delete"),
            ("ottla serve --help", "ottla serve -c", "Common options"),
            ("ottla dev -b 3 -h", "--brokers <COUNT>", "--bootstrap-server"),
            ("ottla log", "ottla log stat", "--bootstrap-server"),
            ("ottla log stat -h", "--format", "--bootstrap-server"),
            ("ottla topics ls -h", "--watch", "ottla topic create"),
            ("ottla topic create -h", "--bootstrap-server", "--watch"),
            ("ottla group delete -h", "Group names, not patterns", "--watch"),
            ("ottla consume --help", "Record formats:", "--color"),
        ] {
            let text = help_of(line);
            assert!(text.contains("Examples:") && text.contains(shown), "{line}: {text}");
            assert!(!text.contains(hidden), "{line}: {text}");
        }
    }

    #[test]
    fn hidden_options_are_still_accepted() {
        Cli::try_parse_from("ottla serve --timeout 5s --raw -X a=b".split(' ')).expect("valid");
    }

    #[test]
    fn the_tree_has_every_level() {
        let text = run(&HelpArgs { command: Vec::new(), json: true }).expect("a tree");
        let document: Value = serde_json::from_str(&text).expect("JSON");
        let commands = document["items"][0]["commands"].as_array().expect("commands");
        let topic = commands.iter().find(|command| command["name"] == "topic").expect("topic");
        assert!(topic["commands"].as_array().is_some_and(|verbs| verbs.len() >= 9));
        let wrong = HelpArgs { command: vec!["topik".to_owned()], json: false };
        let failure = run(&wrong).expect_err("unknown");
        assert_eq!(failure.fix.as_deref(), Some("did you mean \"topic\"?"));
    }

    #[test]
    fn the_tree_shows_the_broker_count_of_dev() {
        let text = run(&HelpArgs { command: Vec::new(), json: true }).unwrap();
        let document: Value = serde_json::from_str(&text).unwrap();
        for command in document["items"][0]["commands"].as_array().unwrap() {
            let arguments = command["arguments"].as_array().unwrap();
            let has_count = arguments.iter().any(|argument| argument["long"] == "brokers");
            assert_eq!(has_count, command["name"] == "dev", "{}", command["name"]);
        }
    }

    #[test]
    fn the_help_on_units_matches_the_parsers() {
        let help = run(&HelpArgs { command: vec!["units".to_owned()], json: false }).unwrap();
        let (_, setting) = crate::config::parse_topic_setting("retention.bytes=1MB").unwrap();
        assert!(help.contains(&format!("1MB is {setting} bytes in topic")), "{help}");
        let quota = crate::units::parse_bytes("1MB").unwrap();
        assert!(help.contains(&format!("1MB is {quota} bytes in quotas")), "{help}");
    }
}
