//! Checks that the commands which the balancer's messages and the alert rules suggest exist.
//!
//! It reads their source text, so that it also covers messages that no test provokes.

use std::path::Path;

use clap::Parser;
use clap::error::ErrorKind;

use crate::args::Cli;

fn read_all(path: &Path) -> String {
    if path.is_file() {
        return std::fs::read_to_string(path).unwrap();
    }
    std::fs::read_dir(path).unwrap().map(|entry| read_all(&entry.unwrap().path())).collect()
}

/// The commands between two `quote`s, with 1 for each placeholder.
fn commands(text: &str, quote: char) -> Vec<String> {
    let start = format!("{quote}ottla ");
    let fill = |rest: &str| {
        let parts: Vec<&str> =
            rest.split(quote).next().unwrap().split(['{', '}']).step_by(2).collect();
        format!("ottla {}", parts.join("1").replace("\\\n", ""))
    };
    text.split(start.as_str()).skip(1).map(fill).collect()
}

#[test]
fn every_suggested_command_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sources = ["controller/balancer/src", "broker/balancer/src", "docker/monitoring"];
    let text = sources.map(|source| read_all(&root.join(source))).concat();
    // Alert rules have doubled braces.
    let text = text.replace("{{", "{").replace("}}", "}");
    let fixes = commands(&text, '"');
    assert!(fixes.len() >= 10, "{fixes:?}");
    for command in fixes {
        let parsed = Cli::try_parse_from(command.split_whitespace());
        assert!(parsed.is_ok(), "{command}: {parsed:?}");
    }
    // A sentence may name a command without its arguments.
    for command in commands(&text, '`') {
        let error = Cli::try_parse_from(command.split_whitespace()).err().map(|error| error.kind());
        assert!(matches!(error, None | Some(ErrorKind::MissingRequiredArgument)), "{command}");
    }
}
