//! Writes lines to stdout and stderr, and pads tables as Kafka's tools do.
//!
//! Invariant: lost output gives exit code 1, unless the reader has closed the pipe, as `head` and `grep -q`
//! do.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{ErrorKind, Write};

thread_local! {
    /// Whether a write to stdout has failed. Thread-local is enough, because a tool runs on one thread.
    static FAILED: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn out(line: impl Display) {
    let written = writeln!(std::io::stdout(), "{line}");
    if let Err(error) = written
        && error.kind() != ErrorKind::BrokenPipe
        && !FAILED.replace(true)
    {
        err(format!("cannot write to stdout: {error}"));
    }
}

pub(super) fn err(line: impl Display) {
    writeln!(std::io::stderr(), "{line}").ok();
}

pub(super) fn has_failed() -> bool {
    FAILED.get()
}

/// A header and the minimum width of its column; 0 for a last column that is not padded.
pub(super) type Column = (&'static str, usize);

/// Columns are as wide as their longest cell.
pub(super) fn table(columns: &[Column], rows: &[Vec<String>], separator: &str, end: &str) {
    let header: Vec<String> = columns.iter().map(|(name, _)| (*name).to_owned()).collect();
    let all = || std::iter::once(&header).chain(rows);
    let width = |(index, (_, min_width)): (usize, &Column)| match min_width {
        0 => 0,
        _ => all().map(|row| row[index].chars().count()).fold(*min_width, usize::max),
    };
    let widths: Vec<usize> = columns.iter().enumerate().map(width).collect();
    for row in all() {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        out(cells.collect::<Vec<_>>().join(separator) + end);
    }
}

pub(super) fn joined<T: Display>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

pub(super) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
