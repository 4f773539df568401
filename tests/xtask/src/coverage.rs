//! `cargo xtask coverage`: which lines of `storage`, `replication` and `cluster` the simulation never runs.
//!
//! It builds the simulation with LLVM's counters, runs seeds, and reports on stdout. A line counts as reached
//! if any part of it has run. The build shares its dependencies with the test build.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};

use crate::source::Source;
use crate::workspace::target_dir;
use crate::{steps, test_build, tidy};

const USAGE: &str =
    "cargo xtask coverage [FIRST_SEED SEEDS [SCENARIO…]]; the default is 1 100 random";
const WRAPPER: &str = "build.rustc-workspace-wrapper='.cargo/coverage-wrapper'";
const FOLDERS: [&str; 3] = ["storage/", "replication/", "cluster/"];
/// The file systems: the real one, which the simulation replaces, and those for tests.
const FILE_SYSTEMS: &str = "storage/src/fs/";

/// Whether each line with code has run, by its zero-based number.
type Lines = BTreeMap<usize, bool>;

#[allow(clippy::print_stdout, reason = "the report is the task's result")]
pub(crate) fn run(root: &Path, args: &[String]) -> Result<()> {
    let args = Vec::from_iter(args.iter().map(String::as_str));
    let (first, seeds, scenarios) = match &args[..] {
        [] => ("1", "100", &["random"][..]),
        [first, seeds] => (*first, *seeds, &["random"][..]),
        [first, seeds, scenarios @ ..] => (*first, *seeds, scenarios),
        [_] => bail!("{USAGE}"),
    };
    let profdata = llvm_tool("llvm-profdata")?;
    let cov = llvm_tool("llvm-cov")?;
    let dir = target_dir(root)?.join("coverage");
    let program = build(root, &dir)?;
    let jobs = std::thread::available_parallelism()?.to_string();
    let mut failed = Vec::new();
    for scenario in scenarios {
        let mut soak = Command::new(&program);
        soak.args(["soak", scenario, first, seeds, "--jobs", &jobs]).stdout(std::io::stderr());
        // With `%m` all processes add to one file.
        soak.env("LLVM_PROFILE_FILE", dir.join("%m.profraw"));
        failed.extend(steps::run(&mut soak).err());
    }
    let profile = dir.join("seeds.profdata");
    let mut merge = Command::new(profdata);
    merge.args(["merge", "--sparse", "-o"]).arg(&profile);
    for entry in fs::read_dir(&dir)? {
        merge.args(Some(entry?.path()).filter(|path| *path != program));
    }
    steps::run(&mut merge)?;
    let mut export = Command::new(cov);
    export.args(["export", "--format=lcov", "--skip-functions", "--instr-profile"]);
    let lcov = output(export.arg(profile).arg(program))?;
    let report = report(&tidy::sources(root)?, &parse_lcov(&lcov, root)?)?;
    println!("{seeds} seeds from {first} of {}\n\n{report}", scenarios.join(", "));
    // A seed that fails ends early, so the report may miss some of its lines.
    failed.pop().map_or(Ok(()), Err)
}

/// A program of the LLVM that this compiler uses. Another version may not read its profiles.
fn llvm_tool(name: &str) -> Result<PathBuf> {
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let path = Path::new(libraries.trim_end()).with_file_name("bin").join(name);
    ensure!(path.is_file(), "{name} is missing: rustup component add llvm-tools");
    Ok(path)
}

/// Leaves only the instrumented simulation in `dir`, and returns its path.
fn build(root: &Path, dir: &Path) -> Result<PathBuf> {
    let targets = ["--config", WRAPPER, "--bin=ottla-simulation", test_build::SMALLEST_TEST];
    steps::run(&mut test_build::command(root, "build", &targets))?;
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)?;
    let program = dir.join("ottla-simulation");
    fs::rename(target_dir(root)?.join("debug/ottla-simulation"), &program)?;
    Ok(program)
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} ended with {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}

/// The lines of each file, by its path from the root.
fn parse_lcov(text: &str, root: &Path) -> Result<BTreeMap<PathBuf, Lines>> {
    let mut files = BTreeMap::<PathBuf, Lines>::new();
    let mut path = Path::new("");
    for record in text.lines() {
        if let Some(name) = record.strip_prefix("SF:") {
            path = Path::new(name);
            path = path.strip_prefix(root).unwrap_or(path);
        } else if let Some((line, count)) =
            record.strip_prefix("DA:").and_then(|da| da.split_once(','))
        {
            let line = line.parse::<usize>()?.saturating_sub(1);
            files.entry(path.to_owned()).or_default().insert(line, count != "0");
        }
    }
    Ok(files)
}

/// Each crate's share of reached lines, and then what each file has left.
fn report(sources: &[Source], files: &BTreeMap<PathBuf, Lines>) -> Result<String> {
    let mut crates = BTreeMap::<&str, Vec<bool>>::new();
    let mut details = String::new();
    for source in sources.iter().filter(|source| is_measured(&source.path)) {
        let mut lines = files.get(Path::new(&source.path)).cloned().unwrap_or_default();
        lines.retain(|line, _| !source.is_test(*line));
        let Some((name, _)) = source.path.split_once("/src/").filter(|_| !lines.is_empty()) else {
            continue;
        };
        crates.entry(name).or_default().extend(lines.values());
        let gaps = gaps(source, &lines);
        if !gaps.is_empty() {
            let share = share(&Vec::from_iter(lines.into_values()));
            write!(details, "\n{}: {share}\n  {}\n", source.path, gaps.join("\n  "))?;
        }
    }
    let all = Vec::from_iter(crates.values().flatten().copied());
    ensure!(all.contains(&true), "no line was reached\n{USAGE}");
    let mut text = String::new();
    for (name, lines) in crates.into_iter().chain([("all", all)]) {
        writeln!(text, "{name:<22}{}", share(&lines))?;
    }
    Ok(text + &details)
}

fn is_measured(path: &str) -> bool {
    FOLDERS.iter().any(|folder| path.starts_with(folder)) && !path.starts_with(FILE_SYSTEMS)
}

fn share(lines: &[bool]) -> String {
    let reached = lines.iter().filter(|is_reached| **is_reached).count();
    let per_mille = reached * 1_000 / lines.len();
    format!("{}.{} %, {reached} of {} lines", per_mille / 10, per_mille % 10, lines.len())
}

/// For each function with lines that never ran: its name, and their one-based ranges.
fn gaps(source: &Source, lines: &Lines) -> Vec<String> {
    let functions = source.functions();
    let mut by_function = BTreeMap::<Option<usize>, Vec<(usize, bool)>>::new();
    for (line, is_reached) in lines {
        let innermost = functions.iter().rposition(|function| function.lines.contains(line));
        by_function.entry(innermost).or_default().push((line + 1, *is_reached));
    }
    let describe = |(function, lines): (Option<usize>, Vec<(usize, bool)>)| {
        let name = function.map_or("outside functions", |index| &functions[index].name);
        let missed = lines.chunk_by(|one, next| one.1 == next.1).filter(|run| !run[0].1);
        let ranges = Vec::from_iter(missed.map(|run| match run {
            [(first, _), .., (last, _)] => format!("{first}-{last}"),
            _ => run[0].0.to_string(),
        }));
        let whole = if lines.iter().any(|line| line.1) { "" } else { " (never called)" };
        (!ranges.is_empty()).then(|| format!("{name}{whole}: {}", ranges.join(", ")))
    };
    by_function.into_iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODE: &str = "fn used() {\n    a();\n    b();\n\n    c();\n}\nfn unused() {}\n\
                        #[cfg(test)]\nfn helper() {}\n";
    const LINES: &str = "DA:1,4\nDA:2,4\nDA:3,0\nDA:5,0\nDA:6,4\nDA:7,0\nDA:9,0\nend_of_record\n";

    fn report_on(paths: &[&str]) -> Result<String> {
        let sources = Vec::from_iter(paths.iter().map(|path| Source::parse(path, CODE)));
        let lcov = String::from_iter(paths.iter().map(|path| format!("SF:/repo/{path}\n{LINES}")));
        report(&sources, &parse_lcov(&lcov, Path::new("/repo"))?)
    }

    #[test]
    fn the_report_names_what_never_ran_in_the_measured_product_code() {
        let paths = ["storage/src/a.rs", "storage/src/fs/os.rs", "cli/src/a.rs"];
        let expected = "\
storage               50.0 %, 3 of 6 lines
all                   50.0 %, 3 of 6 lines

storage/src/a.rs: 50.0 %, 3 of 6 lines
  used: 3-5
  unused (never called): 7
";
        assert_eq!(report_on(&paths).unwrap(), expected);
    }

    #[test]
    fn a_profile_without_the_measured_code_is_an_error() {
        assert!(report_on(&["cli/src/a.rs"]).is_err());
    }
}
