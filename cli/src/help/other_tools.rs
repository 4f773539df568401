//! Tells users of kcat, rpk and Kafka's scripts how Ottla spells a command or option that they typed.

use clap::error::{ContextKind, ErrorKind};

/// The command, the unknown word, and what to write instead.
const SPELLINGS: &[(&str, &str, &str)] = &[
    ("", "-C", "ottla consume TOPIC"),
    ("", "-P", "ottla produce TOPIC"),
    ("", "-L", "ottla topic list, or ottla broker list"),
    ("", "-Q", "ottla topic offsets TOPIC"),
    ("topic", "produce", "ottla produce TOPIC"),
    ("topic", "consume", "ottla consume TOPIC"),
    ("topic", "add-partitions", "ottla topic grow TOPIC +N"),
    ("topic", "alter-config", "ottla topic set TOPIC KEY=VALUE"),
    ("topic", "alter", "ottla topic set TOPIC KEY=VALUE, or ottla topic grow TOPIC N"),
    ("topic", "trim-prefix", "ottla topic trim TOPIC --before OFFSET"),
    ("user", "create", "ottla user set NAME"),
    ("user", "update", "ottla user set NAME"),
    ("acl", "create", "ottla acl grant"),
    ("acl", "delete", "ottla acl revoke"),
    ("consume", "--from-beginning", "--offset start"),
    ("consume", "--max-messages", "--num COUNT"),
    ("consume", "--read-committed", "--isolation read-committed"),
    ("consume", "--topic", "the topic without an option"),
    ("consume", "-t", "the topic without an option"),
    ("consume", "--partition", "TOPIC:PARTITIONS"),
    ("consume", "-p", "TOPIC:PARTITIONS"),
    ("consume", "-c", "--num COUNT"),
    ("consume", "-G", "--group GROUP"),
    ("consume", "-J", "--format json"),
    ("consume", "-K", "-f '%k:%v\\n'"),
    ("consume", "-D", "-f '%v;'"),
    ("consume", "-F", "--command-config FILE"),
    ("produce", "--topic", "the topic without an option"),
    ("produce", "-t", "the topic without an option"),
    ("produce", "-1", "no -p, to use the partitioner"),
    ("produce", "-Z", "--null ''"),
    ("produce", "-l", "< FILE"),
    ("produce", "-f", "--key-separator SEPARATOR, or --input json"),
    ("produce", "-F", "--command-config FILE"),
];

/// The message for a parse error of `arguments`, if another tool has the unknown word.
pub(crate) fn explain(error: &clap::Error, arguments: &[String]) -> Option<String> {
    let context = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => return None,
    };
    let unknown = error.get(context)?.to_string();
    let is_in = |command: &str| command.is_empty() || arguments.iter().any(|word| word == command);
    let (.., ours) =
        SPELLINGS.iter().find(|(command, word, _)| *word == unknown && is_in(command))?;
    Some(format!("there is no {unknown} here; write {ours}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_spelling_is_unknown_and_explained() {
        for (command, word, ours) in SPELLINGS {
            let line = format!("ottla {command} {word} x");
            let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let error = Cli::try_parse_from(&arguments).expect_err(&line);
            assert!(explain(&error, &arguments).is_some_and(|text| text.ends_with(ours)), "{line}");
        }
    }
}
