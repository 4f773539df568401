//! Running the steps of a task and telling how they went.
//!
//! Owns: one line per step on stderr, problems under it, and starting commands; at the end what each took.
//! Never: stops at the first failure of a check: all of them are told at once.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

/// Of what was wrong with a step, the end is told once more after the last one.
const REASON_CHARS: usize = 2_000;

/// Steps that were run so far.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    /// Each with what was wrong.
    failed: Vec<(String, String)>,
    /// Each with its seconds, in the order in which they ended.
    took: Vec<(String, f64)>,
}

impl Steps {
    /// Runs a check that answers a list of problems.
    pub(crate) fn check(&mut self, name: &str, check: impl FnOnce() -> Result<Vec<String>>) {
        let start = Instant::now();
        let problems = check().unwrap_or_else(|error| vec![format!("{error:#}")]);
        self.tell(name, start, &problems);
    }

    /// Runs a step that succeeds or fails as a whole.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<()>) {
        self.check(name, || step().map(|()| Vec::new()));
    }

    fn tell(&mut self, name: &str, start: Instant, problems: &[String]) {
        for problem in problems {
            say(&format!("  {problem}"));
        }
        let verdict = if problems.is_empty() { "ok" } else { "FAILED" };
        let seconds = start.elapsed().as_secs_f64();
        self.took.push((name.to_owned(), seconds));
        // A run that is ended for its length has no summary.
        let so_far: f64 = self.took.iter().map(|(_, seconds)| seconds).sum();
        say(&format!("--- {name}: {verdict} ({seconds:.1} s; {so_far:.0} s so far)"));
        if !problems.is_empty() {
            self.failed.push((name.to_owned(), problems.join("; ")));
        }
    }

    /// What each step took: logs of CI are cut, and their end is kept.
    pub(crate) fn summary(&self) -> String {
        let each = self.took.iter().map(|(name, seconds)| format!("{name} {seconds:.0} s"));
        each.collect::<Vec<_>>().join(", ")
    }

    /// # Errors
    /// Any step failed.
    pub(crate) fn finish(self) -> Result<()> {
        if self.failed.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = self.failed.iter().map(|(name, _)| name.as_str()).collect();
        for (name, why) in &self.failed {
            let from = why.char_indices().rev().nth(REASON_CHARS).map_or(0, |(at, _)| at);
            say(&format!("--- {name}: {}", &why[from..]));
        }
        bail!("failed: {}", names.join(", "))
    }
}

/// Who gets a core first that the steps leave idle.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Turn {
    First,
    Last,
}

/// A command that goes on while others run, at a lower priority; its output is shown when it failed,
/// and otherwise only how many tests it ran.
#[derive(Debug)]
pub(crate) struct Beside {
    child: Child,
    shown: String,
    output: PathBuf,
}

impl Beside {
    /// Starts it; `output` is the file that gets what it says.
    ///
    /// # Errors
    /// It does not start.
    pub(crate) fn start(command: &Command, turn: Turn, output: PathBuf) -> Result<Self> {
        if let Some(folder) = output.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let file = File::create(&output)?;
        let mut low = Command::new("nice");
        let niceness = match turn {
            Turn::First => "-n14",
            Turn::Last => "-n19",
        };
        low.arg(niceness).arg(command.get_program()).args(command.get_args());
        if let Some(folder) = command.get_current_dir() {
            low.current_dir(folder);
        }
        let shown = shown(command);
        say(&format!("--- beside: {shown}"));
        remove_package_variables(&mut low);
        let child = low.stdout(file.try_clone()?).stderr(file).spawn();
        Ok(Self { child: child.with_context(|| format!("{shown} does not start"))?, shown, output })
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// It ended with another status than 0; with the last lines that it wrote.
    pub(crate) fn join(mut self) -> Result<()> {
        let status = self.child.wait()?;
        let text = std::fs::read_to_string(&self.output).unwrap_or_default();
        if status.success() {
            text.lines().filter(|line| line.starts_with("test result:")).for_each(say);
            return Ok(());
        }
        let lines: Vec<&str> = text.lines().collect();
        let last = lines[lines.len().saturating_sub(60)..].join("\n");
        let all = self.output.display();
        bail!("{} ended with {status}; all that it said is in {all}\n{last}", self.shown)
    }
}

/// One line for whoever started the task.
#[allow(clippy::print_stderr, reason = "a task talks to the person who started it")]
pub(crate) fn say(line: &str) {
    eprintln!("{line}");
}

/// Cargo, as it runs this task, at the root.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.args(arguments).current_dir(root);
    command
}

/// Runs a command to its end.
///
/// # Errors
/// It does not start, or ends with another status than 0.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    remove_package_variables(command);
    let status = command.status().with_context(|| format!("{} does not start", shown(command)))?;
    if !status.success() {
        bail!("{} ended with {status}", shown(command));
    }
    Ok(())
}

/// Runs a command to its end, showing its output and keeping a copy in `log`.
///
/// # Errors
/// As [`run`], with the lines that tell of failures: CI keeps only the end of its own log.
#[allow(clippy::print_stdout, reason = "it passes on the command's output")]
pub(crate) fn run_recorded(mut command: Command, log: &Path) -> Result<()> {
    let shown = shown(&command);
    say(&format!("--- {shown}"));
    std::fs::create_dir_all(log.parent().unwrap_or(log))?;
    let file = File::create(log)?;
    remove_package_variables(&mut command);
    let child = command.stdout(file.try_clone()?).stderr(file).spawn();
    let mut child = child.with_context(|| format!("{shown} does not start"))?;
    // The file is followed, because a pipe would stay open in a process that a failed test leaves behind.
    let mut output = File::open(log)?;
    let status = loop {
        let ended = child.try_wait()?;
        let mut bytes = Vec::new();
        output.read_to_end(&mut bytes)?;
        print!("{}", String::from_utf8_lossy(&bytes));
        match ended {
            Some(status) => break status,
            // Paces a poll of the command's output.
            None => std::thread::sleep(Duration::from_millis(100)),
        }
    };
    if !status.success() {
        let failures = failures(&String::from_utf8_lossy(&std::fs::read(log)?));
        bail!("{shown} ended with {status}; its output is in {}\n{failures}", log.display());
    }
    Ok(())
}

/// Each line that reports a failure with the one after it, and the last lines.
fn failures(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    let reports = |line: &&str| line.starts_with("FAIL") || line.contains(" panicked at ");
    let is_kept =
        |at: &usize| at + 6 >= lines.len() || lines[at.saturating_sub(1)..=*at].iter().any(reports);
    (0..lines.len()).filter(is_kept).map(|at| format!("{:.300}\n", lines[at])).collect()
}

/// Cargo tells this task which package it is. Crates whose build asks for that (ring) would be built anew by
/// a cargo under it, and everything above them.
fn remove_package_variables(command: &mut Command) {
    let ours = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.to_str().is_some_and(ours)) {
        command.env_remove(name);
    }
}

fn shown(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let name = words.first().map(|path| path.rsplit('/').next().unwrap_or(path).to_owned());
    std::iter::once(name.unwrap_or_default())
        .chain(words.into_iter().skip(1))
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_step_fails_the_task_and_the_rest_still_runs() {
        let mut steps = Steps::default();
        steps.check("first", || Ok(vec!["a problem".to_owned()]));
        let mut ran = false;
        steps.check("second", || {
            ran = true;
            Ok(Vec::new())
        });
        assert!(ran);
        assert!(steps.summary().starts_with("first 0 s, second "), "{}", steps.summary());
        assert_eq!(steps.finish().unwrap_err().to_string(), "failed: first");
    }

    #[test]
    fn what_runs_beside_others_tells_why_it_failed() {
        let folder = std::env::temp_dir().join(format!("ottla-xtask-{}", std::process::id()));
        let mut command = Command::new("sh");
        command.args(["-c", "echo a reason; exit 3"]);
        let beside = Beside::start(&command, Turn::Last, folder.join("output")).unwrap();
        let sentence = beside.join().unwrap_err().to_string();
        assert!(sentence.ends_with("a reason"), "{sentence}");
        command = Command::new("true");
        Beside::start(&command, Turn::Last, folder.join("output")).unwrap().join().unwrap();
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn a_failure_early_in_a_long_output_is_repeated() {
        let log = std::env::temp_dir().join(format!("ottla-xtask-{}.log", std::process::id()));
        let mut command = Command::new("sh");
        command.args(["-c", "echo FAIL a case; seq 9; exit 1"]);
        let error = run_recorded(command, &log).unwrap_err().to_string();
        assert!(error.ends_with("\nFAIL a case\n1\n4\n5\n6\n7\n8\n9\n"), "{error}");
        std::fs::remove_file(log).unwrap();
    }

    #[test]
    fn a_command_that_fails_fails_its_step() {
        let mut steps = Steps::default();
        steps.run("none", || run(&mut Command::new("/nonexistent/program")));
        assert!(steps.finish().is_err());
        assert_eq!(shown(Command::new("/usr/bin/cargo").arg("fmt")), "cargo fmt");
    }
}
