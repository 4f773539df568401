//! Runs the steps of a task and their commands, and reports each step's result and duration on stderr.
//!
//! A failed step does not stop the others, so one run reports all problems.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How much of the end of a step's error is repeated after the last step.
const REASON_CHARS: usize = 2_000;

/// Steps that were run so far.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    /// The name and error of each failed step.
    failed: Vec<(String, String)>,
    /// The name and times of each step, in order of completion.
    times: Vec<String>,
    total: Duration,
}

impl Steps {
    /// Runs a check that returns a list of problems.
    pub(crate) fn check(&mut self, name: &str, check: impl FnOnce() -> Result<Vec<String>>) {
        let (start, cpu_before) = (Instant::now(), cpu_seconds());
        let problems = check().unwrap_or_else(|error| vec![format!("{error:#}")]);
        let cpu = cpu_seconds().zip(cpu_before).map(|(after, before)| after - before);
        self.report(name, start.elapsed(), cpu, &problems);
    }

    /// Runs a step that succeeds or fails as a whole.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<()>) {
        self.check(name, || step().map(|()| Vec::new()));
    }

    fn report(&mut self, name: &str, elapsed: Duration, cpu: Option<u64>, problems: &[String]) {
        for problem in problems {
            print_line(&format!("  {problem}"));
        }
        let verdict = if problems.is_empty() { "ok" } else { "FAILED" };
        let cpu = cpu.map(|seconds| format!(" ({seconds} s of CPU)")).unwrap_or_default();
        let times = format!("{} s{cpu}", elapsed.as_secs());
        self.times.push(format!("{name} {times}"));
        self.total += elapsed;
        // Prints a running total, because a run that is killed by a timeout has no summary.
        print_line(&format!("--- {name}: {verdict} in {times}; {} s so far", self.total.as_secs()));
        if !problems.is_empty() {
            self.failed.push((name.to_owned(), problems.join("; ")));
        }
    }

    /// The duration of each step. It is printed last, because CI keeps only the end of a log.
    pub(crate) fn summary(&self) -> String {
        self.times.join(", ")
    }

    /// # Errors
    /// Any step failed.
    pub(crate) fn finish(self) -> Result<()> {
        if self.failed.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = self.failed.iter().map(|(name, _)| name.as_str()).collect();
        for (name, reason) in &self.failed {
            let from = reason.char_indices().rev().nth(REASON_CHARS).map_or(0, |(at, _)| at);
            print_line(&format!("--- {name}: {}", &reason[from..]));
        }
        bail!("failed: {}", names.join(", "))
    }
}

/// The CPU time of this process and of the commands that it has waited for. Only Linux reports it.
fn cpu_seconds() -> Option<u64> {
    const TICKS_PER_SECOND: u64 = 100;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // utime, stime, cutime and cstime
    let fields = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    Some(fields.map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()? / TICKS_PER_SECOND)
}

/// The scheduling priority of a background command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    Normal,
    Low,
    Lowest,
}

/// A command that runs in the background. Its output is shown if it fails, and otherwise only its results.
#[derive(Debug)]
pub(crate) struct BackgroundCommand {
    child: Child,
    command_line: String,
    output: PathBuf,
}

impl BackgroundCommand {
    /// Starts the command, with its output redirected to the file `output`.
    ///
    /// # Errors
    /// The command cannot be started.
    pub(crate) fn start(command: &Command, priority: Priority, output: PathBuf) -> Result<Self> {
        if let Some(dir) = output.parent() {
            std::fs::create_dir_all(dir)?;
        }
        let file = File::create(&output)?;
        let mut low = Command::new("nice");
        let niceness = match priority {
            Priority::Normal => "-n0",
            Priority::Low => "-n14",
            Priority::Lowest => "-n19",
        };
        low.arg(niceness).arg(command.get_program()).args(command.get_args());
        low.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(dir) = command.get_current_dir() {
            low.current_dir(dir);
        }
        let description = command_line(command);
        print_line(&format!("--- beside: {description}"));
        remove_package_variables(&mut low);
        let child = low.stdout(file.try_clone()?).stderr(file).spawn();
        Ok(Self {
            child: child.with_context(|| format!("cannot start {description}"))?,
            command_line: description,
            output,
        })
    }

    /// Waits for the command to exit.
    ///
    /// # Errors
    /// The exit status is not 0. The error includes the last lines of output.
    pub(crate) fn join(mut self) -> Result<()> {
        let status = self.child.wait()?;
        let text = std::fs::read_to_string(&self.output).unwrap_or_default();
        if status.success() {
            let is_result =
                |line: &&str| line.starts_with("test result:") || line.starts_with("ok ");
            text.lines().filter(is_result).for_each(print_line);
            return Ok(());
        }
        let lines: Vec<&str> = text.lines().collect();
        let mut last = lines[lines.len().saturating_sub(60)..].to_vec();
        // CI keeps only the end of its log.
        last.extend(lines.iter().filter(|line| line.trim_start().starts_with("FAIL")));
        let last = last.join("\n");
        let all = self.output.display();
        bail!("{} ended with {status}; its output is in {all}\n{last}", self.command_line)
    }
}

/// Prints a line on stderr.
#[allow(clippy::print_stderr, reason = "a task reports its progress on stderr")]
pub(crate) fn print_line(line: &str) {
    eprintln!("{line}");
}

/// A command for the cargo that runs this task, in the repository root.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.args(arguments).current_dir(root);
    command
}

/// The output of a git command that succeeds.
pub(crate) fn git(root: &Path, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new("git");
    // In a git hook, these would select the hook's repository whatever `root` is.
    command.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    let output = command.args(arguments).current_dir(root).output().context("cannot start git")?;
    ensure!(
        output.status.success(),
        "git {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// Runs a command to completion.
///
/// # Errors
/// The command cannot be started, or its exit status is not 0.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    remove_package_variables(command);
    let status =
        command.status().with_context(|| format!("cannot start {}", command_line(command)))?;
    if !status.success() {
        bail!("{} ended with {status}", command_line(command));
    }
    Ok(())
}

/// Runs a command to completion, showing its output and keeping a copy in `log`.
///
/// # Errors
/// As [`run`]. The error repeats the lines that report failures, because CI keeps only the end of its log.
#[allow(clippy::print_stdout, reason = "it passes on the command's output")]
pub(crate) fn run_recorded(mut command: Command, log: &Path) -> Result<()> {
    let description = command_line(&command);
    print_line(&format!("--- {description}"));
    std::fs::create_dir_all(log.parent().unwrap_or(log))?;
    let file = File::create(log)?;
    remove_package_variables(&mut command);
    let child = command.stdout(file.try_clone()?).stderr(file).spawn();
    let mut child = child.with_context(|| format!("cannot start {description}"))?;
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
        bail!("{description} ended with {status}; its output is in {}\n{failures}", log.display());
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

/// Removes the package variables that cargo sets for this task. Otherwise a nested cargo would rebuild the
/// crates whose build scripts read them (ring), and all their dependents.
pub(crate) fn remove_package_variables(command: &mut Command) {
    let ours = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.to_str().is_some_and(ours)) {
        command.env_remove(name);
    }
}

fn command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let name = words.first().map(|path| path.rsplit('/').next().unwrap_or(path).to_owned());
    std::iter::once(name.unwrap_or_default())
        .chain(words.into_iter().skip(1))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Tests start several clusters in one process, and macOS allows it 256 open files by default.
pub(crate) fn raise_file_limit() {
    /// The most that every version of macOS accepts.
    const WANTED: u64 = 10_240;
    let limit = getrlimit(Resource::Nofile);
    let current = Some(limit.maximum.map_or(WANTED, |maximum| maximum.min(WANTED)));
    if limit.current.is_some_and(|soft| Some(soft) < current)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, ..limit })
    {
        print_line(&format!("cannot raise the limit of open files: {error}"));
    }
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
        let summary = steps.summary();
        assert!(summary.starts_with("first ") && summary.contains(", second "), "{summary}");
        assert_eq!(steps.finish().unwrap_err().to_string(), "failed: first");
    }

    #[test]
    fn a_background_command_reports_why_it_failed() {
        let dir = std::env::temp_dir().join(format!("ottla-xtask-{}", std::process::id()));
        let mut command = Command::new("sh");
        command.args(["-c", "echo a reason; exit 3"]);
        let background =
            BackgroundCommand::start(&command, Priority::Lowest, dir.join("output")).unwrap();
        let message = background.join().unwrap_err().to_string();
        assert!(message.ends_with("a reason"), "{message}");
        command = Command::new("true");
        BackgroundCommand::start(&command, Priority::Lowest, dir.join("output"))
            .unwrap()
            .join()
            .unwrap();
        std::fs::remove_dir_all(dir).unwrap();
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
        assert_eq!(command_line(Command::new("/usr/bin/cargo").arg("fmt")), "cargo fmt");
    }
}
