//! `cargo xtask readme`: runs the commands in README.md and docs/, and compares their output with the
//! documented one.
//!
//! The commands of the `console` blocks run in order against this checkout's broker. Each page starts in a
//! new directory. Commands that build or test the checkout (`cargo build`, `cargo xtask`, `git`, `cd`) are
//! skipped, because that has been done. Container commands are left to `tests/image`.
//! Invariant: every process that was started has exited when the task returns.
//!
//! In a block, `$ ` starts a command and `> ` continues it. The lines below are its output, where `…` matches
//! any text and a line `…` matches any lines. `ottla dev` and `ottla serve` run until the end of the page.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::pages::pages;
use crate::steps::print_line;
use crate::workspace::remove_build_variables;

/// How long a server may take to print the documented output, and to stop.
const SERVER_TIMEOUT: Duration = Duration::from_secs(30);

/// This page needs a second registry, so the CLI's test `the_manual_runs_as_printed` runs it.
const SCHEMAS_PAGE: &str = "docs/schemas.md";

/// One command and the output that a page shows for it.
#[derive(Debug, PartialEq, Eq)]
struct Example {
    /// The one-based line in the page.
    line: usize,
    command: String,
    output: Vec<String>,
}

/// How a command is executed.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Run(String),
    Serve(String),
    Skip,
}

/// Runs all pages with this binary as `ottla`.
pub(crate) fn check(root: &Path, ottla: &Path) -> Result<Vec<String>> {
    let dir = root.join("target/readme");
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    let mut problems = Vec::new();
    for page in pages(root)?.into_iter().filter(|page| page.name != SCHEMAS_PAGE) {
        let dir = dir.join(page.name.replace(['/', '.'], "-"));
        std::fs::create_dir_all(&dir)?;
        let bin_dir = ottla.parent().map(PathBuf::from);
        let mut run = Run { dir, bin_dir, servers: Vec::new(), started: 0 };
        for example in parse(&page.read()?) {
            if let Err(error) = run.step(&example) {
                let place = format!("{}:{}", page.name, example.line);
                problems.push(format!("{place}: {}: {error:#}", example.command));
            }
        }
        problems.extend(run.stop());
    }
    Ok(problems)
}

fn parse(text: &str) -> Vec<Example> {
    let mut commands: Vec<Example> = Vec::new();
    let mut inside = false;
    for (index, line) in text.lines().enumerate() {
        if let Some(info) = line.trim_start().strip_prefix("```") {
            inside = !inside && info.trim() == "console";
            continue;
        }
        if !inside {
            continue;
        }
        if let Some(command) = line.strip_prefix("$ ") {
            let command = command.to_owned();
            commands.push(Example { line: index + 1, command, output: Vec::new() });
        } else if let Some(last) = commands.last_mut() {
            match line.strip_prefix("> ").filter(|_| last.output.is_empty()) {
                Some(rest) => last.command = format!("{}\n{rest}", last.command),
                None => last.output.push(line.trim_end().to_owned()),
            }
        }
    }
    for example in &mut commands {
        while example.output.last().is_some_and(String::is_empty) {
            example.output.pop();
        }
    }
    commands
}

fn plan(command: &str) -> Plan {
    let first = command.split_whitespace().next().unwrap_or_default();
    let command = if command.starts_with("cargo run") {
        let arguments = command.split_once(" -- ").map(|(_, rest)| rest).unwrap_or_default();
        format!("ottla {arguments}")
    } else if ["cargo", "git", "cd", "docker"].contains(&first) {
        return Plan::Skip;
    } else {
        command.replace("./target/release/ottla", "ottla").replace("target/release/ottla", "ottla")
    };
    let command = command.trim().trim_end_matches('&').trim().to_owned();
    if command.starts_with("ottla dev") || command.starts_with("ottla serve") {
        Plan::Serve(command)
    } else {
        Plan::Run(command)
    }
}

/// Forces the text output that the README shows. Without a terminal, a server prints JSON.
fn with_text_output(command: &str) -> String {
    if command.contains("--print") { command.to_owned() } else { format!("{command} --print text") }
}

/// Whether the lines match the documented output.
fn output_matches(expected: &[String], lines: &[&str]) -> bool {
    match expected.split_first() {
        None => lines.is_empty(),
        Some((first, rest)) if first.trim() == "…" => {
            (0..=lines.len()).any(|skipped| output_matches(rest, &lines[skipped..]))
        }
        Some((first, rest)) => lines.split_first().is_some_and(|(line, after)| {
            line_matches(first, line.trim_end()) && output_matches(rest, after)
        }),
    }
}

/// Whether the whole line matches a pattern in which `…` is a wildcard.
fn line_matches(pattern: &str, line: &str) -> bool {
    let mut parts = pattern.split('…');
    let Some(mut rest) = parts.next().and_then(|first| line.strip_prefix(first)) else {
        return false;
    };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    for part in middle {
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

struct Run {
    dir: PathBuf,
    /// The directory of the `ottla` binary.
    bin_dir: Option<PathBuf>,
    servers: Vec<Server>,
    /// How many servers were started so far, for the names of their files.
    started: usize,
}

struct Server {
    command: String,
    child: Child,
}

impl Run {
    fn step(&mut self, example: &Example) -> Result<()> {
        match plan(&example.command) {
            Plan::Skip => print_line(&format!("--- skipped: {}", example.command)),
            Plan::Serve(command) => self.serve(&command, &example.output)?,
            Plan::Run(command) => {
                print_line(&format!("--- $ {command}"));
                let output = self.shell(&command)?.stdin(Stdio::null()).output()?;
                let text = String::from_utf8_lossy(&output.stdout).into_owned();
                let stderr = String::from_utf8_lossy(&output.stderr);
                ensure!(output.status.success(), "{}\n{text}{stderr}", output.status);
                let lines: Vec<&str> = text.lines().collect();
                if !example.output.is_empty() && !output_matches(&example.output, &lines) {
                    bail!("prints something else:\n{text}");
                }
            }
        }
        Ok(())
    }

    fn serve(&mut self, command: &str, output: &[String]) -> Result<()> {
        print_line(&format!("--- $ {command} &"));
        // A repeated command restarts that server, because it needs the same port.
        if let Some(at) = self.servers.iter().position(|server| server.command == command) {
            stop(self.servers.remove(at))?;
        }
        self.started += 1;
        let path = self.dir.join(format!("server-{}.txt", self.started));
        let file = File::create(&path)?;
        let child = self
            .shell(&format!("exec {}", with_text_output(command)))?
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;
        self.servers.push(Server { command: command.to_owned(), child });
        let deadline = Instant::now() + SERVER_TIMEOUT;
        loop {
            let text = std::fs::read_to_string(&path)?;
            let lines: Vec<&str> = text.lines().collect();
            let matches = output.is_empty() || output_matches(output, &lines);
            if !lines.is_empty() && matches {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "the server's output differs from the documented one:\n{text}"
            );
            // Paces a poll of the server's output.
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn shell(&self, command: &str) -> Result<Command> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let dirs = self.bin_dir.iter().cloned().chain(std::env::split_paths(&path));
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", command]).current_dir(&self.dir);
        shell.env("PATH", std::env::join_paths(dirs)?);
        // The examples must not reach the cluster of the developer's current profile.
        shell.env_remove("OTTLA_PROFILE").env("XDG_CONFIG_HOME", self.dir.join(".config"));
        remove_build_variables(&mut shell);
        Ok(shell)
    }

    /// Stops every server with SIGTERM. Each must drain and exit with 0.
    fn stop(&mut self) -> Vec<String> {
        let stopped = self.servers.drain(..).map(stop);
        stopped.filter_map(|ended| ended.err().map(|error| format!("{error:#}"))).collect()
    }
}

fn stop(mut server: Server) -> Result<()> {
    let pid = server.child.id().to_string();
    Command::new("kill").args(["-TERM", &pid]).status().context("kill")?;
    let deadline = Instant::now() + SERVER_TIMEOUT;
    loop {
        if let Some(status) = server.child.try_wait()? {
            ensure!(status.success(), "{} ended with {status} on SIGTERM", server.command);
            return Ok(());
        }
        if Instant::now() > deadline {
            server.child.kill()?;
            server.child.wait()?;
            bail!("{} did not stop on SIGTERM", server.command);
        }
        // Paces a poll of the process.
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn only_console_blocks_are_commands() {
        let text = "a\n```sh\n$ no\n```\n```console\n$ one \\\n> two\nout\n\n$ three\n```\n$ no\n";
        let found = parse(text);
        let expected = [
            Example { line: 6, command: "one \\\ntwo".to_owned(), output: lines("out") },
            Example { line: 10, command: "three".to_owned(), output: Vec::new() },
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn commands_are_run_served_or_skipped() {
        for (command, expected) in [
            ("cargo run --release -- dev", Plan::Serve("ottla dev".to_owned())),
            ("ottla serve -c f &", Plan::Serve("ottla serve -c f".to_owned())),
            ("./target/release/ottla topic list", Plan::Run("ottla topic list".to_owned())),
            ("cargo xtask test", Plan::Skip),
            ("git clone x", Plan::Skip),
            ("docker run ottla", Plan::Skip),
            ("echo cargo", Plan::Run("echo cargo".to_owned())),
        ] {
            assert_eq!(plan(command), expected);
        }
    }

    #[test]
    fn dots_stand_for_any_text_and_any_lines() {
        let check = |shown: &str, text: &str| {
            output_matches(&lines(shown), &text.lines().collect::<Vec<_>>())
        };
        assert!(check("a\nb", "a\nb"));
        assert!(!check("a", "a\nb"));
        assert!(!check("a\nb", "a"));
        assert!(check("a … c", "a xyz c"));
        assert!(!check("a … c", "a xyz d"));
        assert!(!check("… b", "a b c"));
        assert!(check("a\n…\nz", "a\nb\nc\nz"));
        assert!(check("…", ""));
        assert!(!check("a\n…\nz", "a\nb"));
    }

    #[test]
    fn wrong_output_in_a_readme_is_found() {
        let dir = std::env::temp_dir().join(format!("xtask-readme-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let run = |readme: &str| {
            std::fs::write(dir.join("README.md"), readme).unwrap();
            check(&dir, Path::new("/bin/true")).unwrap()
        };
        assert_eq!(run("```console\n$ echo a\na\n```\n"), Vec::<String>::new());
        assert!(run("```console\n$ echo a\nb\n```\n")[0].contains("prints something else:\na"));
        assert!(
            run("```console\n$ false\n```\n")[0].starts_with("README.md:2: false: exit status")
        );
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
