//! `ottla completion`: shell completion scripts and candidates, including names fetched from the cluster.
//!
//! Completion runs on a key press, so it never prints an error or waits long.
//! Invariant: all candidates except names come from the command tree, so there is no list to maintain.

mod candidates;

use std::path::Path;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ottla_client::{Client, groups, transactions};
use ottla_config::catalog;
use ottla_config::key::Scope;
use ottla_mirroring_model::admin::{Request, Response};

use crate::escape::bash_quote;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::profile::selection;
use crate::profile::store::Store;
use crate::registry::Registry;
use crate::settings::{SettingSources, Settings};
use candidates::{Candidate, Completion, NameKind};

/// The total timeout for fetching names from the cluster. The user waits this long after a key press.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Args, Debug)]
pub(crate) struct CompletionArgs {
    /// Print the script for this shell; each script explains where to install it
    #[arg(value_enum)]
    shell: Shell,
    /// The words of the command line, ending with the word to complete
    #[arg(last = true, hide = true)]
    words: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Shell {
    const fn script(self) -> &'static str {
        match self {
            Self::Bash => include_str!("completion/ottla.bash"),
            Self::Zsh => include_str!("completion/ottla.zsh"),
            Self::Fish => include_str!("completion/ottla.fish"),
        }
    }

    /// Formats a candidate for the shell's script. Bash shows no descriptions, and zsh needs a colon before
    /// one. Zsh and fish do their own quoting, but read one candidate per line.
    fn format_candidate(self, candidate: &Candidate) -> String {
        let Candidate { word, about } = candidate;
        match self {
            Self::Bash => format!("{}\n", bash_quote(word)),
            _ if word.contains(char::is_control) => String::new(),
            Self::Zsh => format!("{}:{about}\n", word.replace(':', "\\:")),
            Self::Fish => format!("{word}\t{about}\n"),
        }
    }
}

/// Returns the text for stdout and the exit code. Exit code 3 makes the shell fall back to file completion.
pub(crate) fn run(args: &CompletionArgs, mut root: clap::Command) -> (String, Exit) {
    let Some((current, before)) = args.words.split_last() else {
        return (args.shell.script().to_owned(), Exit::Ok);
    };
    root.build();
    let completion = candidates::complete(&root, before, current);
    let candidates = match completion {
        Completion::File => return (String::new(), Exit::ConditionNotMet),
        Completion::Words(words) => words,
        Completion::Names { kind, prefix } => {
            let known = lookup_names(kind, before).unwrap_or_default();
            let word =
                |name: String| Candidate { word: format!("{prefix}{name}"), about: String::new() };
            known.into_iter().map(word).collect()
        }
    };
    // Bash passes the word as it was typed, including quotes.
    let is_match =
        |word: &str| word.starts_with(current.as_str()) || bash_quote(word).starts_with(current);
    let matching = candidates.iter().filter(|candidate| is_match(&candidate.word));
    (matching.map(|candidate| args.shell.format_candidate(candidate)).collect(), Exit::Ok)
}

/// All names of this kind; `None` if the lookup fails or times out.
fn lookup_names(kind: NameKind, words: &[String]) -> Option<Vec<String>> {
    let keys = |end: &str| {
        let keys = catalog::keys(Scope::Topic).map(|key| format!("{}{end}", key.name));
        Some(keys.collect::<Vec<String>>())
    };
    match kind {
        NameKind::Keys => return keys(""),
        NameKind::Settings => return keys("="),
        NameKind::Profiles => return Store::locate(&crate::settings::environment())?.names().ok(),
        _ => {}
    }
    let settings = client_settings(words).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let fetched = runtime.block_on(async {
        tokio::time::timeout(LOOKUP_TIMEOUT, fetch_names(kind, &settings)).await.ok()?.ok()
    });
    runtime.shutdown_background();
    fetched
}

/// The client settings from the part of the command line that is already typed.
fn client_settings(words: &[String]) -> Result<Settings, Failure> {
    let value = |long: &[&str], short: &str| {
        words.iter().enumerate().rev().find_map(|(index, word)| {
            if long.contains(&word.as_str()) || word == short {
                return words.get(index + 1).cloned();
            }
            let (name, value) = word.split_once('=')?;
            long.contains(&name).then(|| value.to_owned())
        })
    };
    let bootstrap = value(&["--bootstrap-server", "--brokers", "--bootstrap-servers"], "-b");
    let file = value(&["--command-config"], "--command-config");
    let profile = value(&["--profile"], "--profile");
    let sources = SettingSources {
        bootstrap: bootstrap.as_deref(),
        file: file.as_deref().map(Path::new),
        profile: profile.as_deref(),
        timeout: Some(LOOKUP_TIMEOUT),
        ..SettingSources::default()
    };
    selection::settings(&sources, crate::settings::environment())
}

async fn fetch_names(kind: NameKind, settings: &Settings) -> Result<Vec<String>, Failure> {
    let client = Client::connect(settings.client_options()?).await?;
    Ok(match kind {
        NameKind::Topics => {
            let topics = client.metadata(None).await?.topics.into_iter();
            topics.filter(|topic| !topic.internal).map(|topic| topic.name).collect()
        }
        NameKind::Groups => {
            groups::list(&client).await?.into_iter().map(|group| group.id).collect()
        }
        NameKind::Transactions => {
            transactions::list(&client, &[]).await?.into_iter().map(|txn| txn.id).collect()
        }
        NameKind::Subjects => Registry::of(client).get::<Vec<String>>("/subjects").await?,
        NameKind::Mirrors => {
            let request = Request::Status { mirror: None, is_fresh: false };
            match crate::mirror::call(&client, &request).await? {
                Response::Status(mirrors) => mirrors.into_iter().map(|one| one.name).collect(),
                _ => Vec::new(),
            }
        }
        NameKind::Keys | NameKind::Settings | NameKind::Profiles => Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_are_formatted_for_each_shell() {
        let candidate = Candidate { word: "a:b".to_owned(), about: "what it is".to_owned() };
        assert_eq!(Shell::Bash.format_candidate(&candidate), "a:b\n");
        assert_eq!(Shell::Zsh.format_candidate(&candidate), "a\\:b:what it is\n");
        assert_eq!(Shell::Fish.format_candidate(&candidate), "a:b\twhat it is\n");
        let line = |word: &str| {
            let candidate = Candidate { word: word.to_owned(), about: String::new() };
            [Shell::Bash, Shell::Zsh].map(|shell| shell.format_candidate(&candidate))
        };
        assert_eq!(line("x;date $(id) *"), ["x\\;date\\ \\$\\(id\\)\\ \\*\n", "x;date $(id) *:\n"]);
        assert_eq!(line("it's\n\x1b"), ["$'it\\'s\\x0a\\x1b'\n", ""]);
    }

    #[test]
    fn the_address_is_taken_from_the_line() {
        let bootstrap = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            client_settings(&words).unwrap().client_options().unwrap().bootstrap.join(",")
        };
        assert_eq!(bootstrap("ottla -b h:1 topic describe"), "h:1");
        assert_eq!(bootstrap("ottla topic describe --brokers=h:2"), "h:2");
    }
}
