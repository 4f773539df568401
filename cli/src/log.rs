//! `ottla log`: inspects Ottla's or Apache Kafka's log files, on disk or in an object store.
//!
//! It works whether or not a broker is running. This file has the arguments, dispatch and streaming to
//! stdout; `ottla-offline` decodes the files.
//! Invariants: only `replay` writes, and none repairs; a command that finds corruption exits with code 3.

mod dump;
mod items;
pub(crate) mod location;
mod records;
mod replay;
mod stale_files;
mod stat;
mod verify;

use std::io::{self, BufWriter, Stdout, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use ottla_offline::OfflineError;

use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::progress::Progress;

#[derive(Subcommand, Debug)]
pub(crate) enum LogCommand {
    /// Print the contents of log files: batches, records, index entries, producers, epochs
    Dump(dump::DumpArgs),
    /// Summarize partitions: batches, records, compression, timestamps, producers
    Stat(PathArgs),
    /// Check for corruption; exit code 3 if there is any
    Verify(PathArgs),
    /// Find records by offset, time, key or producer
    Find(records::FindArgs),
    /// Write records as JSON Lines that `produce --format json` reads
    Export(records::ExportArgs),
    /// Write a stopped broker's write-ahead log into its segments; run it before you move or copy them
    Replay(replay::ReplayArgs),
}

#[derive(Args, Debug)]
pub(crate) struct PathArgs {
    /// Segments, indexes, snapshots, partition directories or data directories; or the URL of an object store
    /// or a path in it, such as s3://BUCKET/PREFIX
    #[arg(required = true)]
    paths: Vec<PathBuf>,
}

impl LogCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Dump(_) => "log dump",
            Self::Stat(_) => "log stat",
            Self::Verify(_) => "log verify",
            Self::Find(_) => "log find",
            Self::Export(_) => "log export",
            Self::Replay(_) => "log replay",
        }
    }

    /// The table columns; empty for commands that stream their output.
    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::Stat(_) => stat::COLUMNS,
            Self::Verify(_) => verify::COLUMNS,
            Self::Replay(_) => replay::COLUMNS,
            Self::Dump(_) | Self::Find(_) | Self::Export(_) => &[],
        }
    }

    pub(crate) fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::Dump(args) => dump::run(context, args),
            Self::Stat(args) => stat::run(args),
            Self::Verify(args) => verify::run(args),
            Self::Find(args) => records::find(context, args),
            Self::Export(args) => records::export(context, args),
            Self::Replay(args) => Ok(replay::run(args)),
        }
    }
}

/// The failure for a path that could not be read.
fn read_failure(error: &OfflineError) -> Failure {
    Failure::new("UNREADABLE", error.to_string(), Exit::ItemFailed)
}

/// A callback that adds the bytes read to the progress line.
fn progress_callback(progress: &mut Progress) -> impl FnMut(u64) -> ControlFlow<()> {
    |bytes| {
        progress.add(0, bytes);
        ControlFlow::Continue(())
    }
}

/// Buffered line output to stdout, which stops when the reader closes the pipe.
#[derive(Debug)]
struct LineOutput {
    out: BufWriter<Stdout>,
    error: Option<io::Error>,
}

impl LineOutput {
    fn open() -> Self {
        Self { out: BufWriter::with_capacity(128 << 10, io::stdout()), error: None }
    }

    fn write(&mut self, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> ControlFlow<()> {
        match write(&mut self.out) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                self.error = Some(error);
                ControlFlow::Break(())
            }
        }
    }

    fn finish(mut self) -> Result<(), Failure> {
        let error = match self.error.take() {
            Some(error) => Some(error),
            None => self.out.flush().err(),
        };
        match error {
            Some(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::new(
                "OUTPUT",
                format!("stdout cannot be written: {error}"),
                Exit::ItemFailed,
            )),
            _ => Ok(()),
        }
    }
}

/// The report of a streaming command: only its failures, and whether it found corruption.
fn stream_report(command: &'static str, failures: Vec<Failure>, corrupt: bool) -> Report {
    let text = Some(String::new());
    let report = Report { command, text, condition_failed: corrupt, ..Report::default() };
    report.with_errors(failures)
}
