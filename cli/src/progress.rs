//! A progress line on stderr for work that takes longer than a second.
//!
//! On a terminal it is a bar that appears after a second and is erased at the end. Otherwise a line is
//! printed every five seconds. Nothing is written to stdout.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use crate::{output, units};

const INITIAL_DELAY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(5);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// The width of the bar, in characters.
const BAR_WIDTH: usize = 30;
/// The width assumed for a terminal that does not report one.
const DEFAULT_COLUMNS: usize = 80;
/// Moves the cursor to the first column and erases the line.
const CLEAR_LINE: &str = "\r\x1b[2K";

#[derive(Debug)]
pub(crate) struct Progress {
    verb: &'static str,
    /// What is counted, if not records and their bytes.
    unit: Option<&'static str>,
    total: Option<u64>,
    records: u64,
    bytes: u64,
    started: Instant,
    /// The time of the last update, as given by the caller.
    now: Instant,
    last_shown: Option<Instant>,
    terminal: bool,
    shows_time_left: bool,
    /// When the count last grew.
    advanced: Instant,
    /// The last text of [`Self::explain`], and when it was printed.
    explained: Option<(String, Instant)>,
}

impl Progress {
    /// Progress of `verb` ("consumed"), towards `total` records when that is known.
    pub(crate) fn new(verb: &'static str, total: Option<u64>) -> Self {
        Self::started_at(verb, total, Instant::now())
    }

    /// Progress through `total` items that have no size, such as "subjects".
    pub(crate) fn of_items(verb: &'static str, total: usize, unit: &'static str) -> Self {
        let mut progress = Self::new(verb, u64::try_from(total).ok());
        progress.unit = Some(unit);
        progress
    }

    /// Progress through offsets, for work that the cluster does and the caller polls.
    pub(crate) fn with_time_left(verb: &'static str) -> Self {
        let mut progress = Self::of_items(verb, 0, "offsets");
        progress.shows_time_left = true;
        progress
    }

    fn started_at(verb: &'static str, total: Option<u64>, started: Instant) -> Self {
        Self {
            verb,
            unit: None,
            total,
            records: 0,
            bytes: 0,
            started,
            now: started,
            last_shown: None,
            terminal: std::io::stderr().is_terminal(),
            shows_time_left: false,
            advanced: started,
            explained: None,
        }
    }

    pub(crate) fn add(&mut self, records: u64, bytes: u64) {
        self.add_at((records, bytes), Instant::now(), &mut std::io::stderr());
    }

    pub(crate) fn set(&mut self, done: u64, total: u64) {
        (self.records, self.total) = (self.records.min(done), Some(total));
        self.add(done - self.records, 0);
    }

    /// Prints what the work waits for above the bar, if that has changed.
    pub(crate) fn explain(&mut self, text: String) {
        let is_due = match &self.explained {
            Some((last, at)) => *last != text && at.elapsed() >= LOG_INTERVAL,
            None => self.started.elapsed() >= INITIAL_DELAY,
        };
        if is_due && !text.is_empty() {
            let clear = if self.terminal { CLEAR_LINE } else { "" };
            writeln!(std::io::stderr(), "{clear}{}", output::escape_multiline(&text)).ok();
            self.explained = Some((text, Instant::now()));
        }
    }

    /// At the average rate so far; unknown while nothing advances.
    fn time_left(&self) -> Option<Duration> {
        if self.now.duration_since(self.advanced) >= LOG_INTERVAL {
            return None;
        }
        let left = self.total?.checked_sub(self.records).filter(|left| *left > 0)?;
        let seconds = self.now.duration_since(self.started).as_secs_f64();
        Duration::try_from_secs_f64((seconds * left as f64 / self.records as f64).ceil()).ok()
    }

    fn add_at(&mut self, (records, bytes): (u64, u64), now: Instant, out: &mut impl Write) {
        self.records += records;
        self.bytes += bytes;
        self.now = now;
        if records > 0 {
            self.advanced = now;
        }
        let interval = if self.terminal { REDRAW_INTERVAL } else { LOG_INTERVAL };
        let due = match self.last_shown {
            Some(last) => now.duration_since(last) >= interval,
            None => now.duration_since(self.started) >= INITIAL_DELAY.max(interval),
        };
        if due {
            self.last_shown = Some(now);
            self.show(out).ok();
        }
    }

    fn show(&self, out: &mut impl Write) -> io::Result<()> {
        if !self.terminal {
            return writeln!(out, "{}", self.text());
        }
        let size = rustix::termios::tcgetwinsize(std::io::stderr());
        write!(out, "{CLEAR_LINE}{}", self.truncated_line(size.map_or(0, |size| size.ws_col)))?;
        out.flush()
    }

    /// The line, truncated to the terminal's width, because a wrapped line cannot be erased. A terminal whose
    /// size was never set reports 0 columns.
    fn truncated_line(&self, columns: u16) -> String {
        let columns = if columns == 0 { DEFAULT_COLUMNS } else { columns.into() };
        self.line().chars().take(columns - 1).collect()
    }

    fn line(&self) -> String {
        let Some(total) = self.total.filter(|total| *total > 0) else {
            return self.text();
        };
        let done = self.records.min(total) as f64 / total as f64;
        let full = (done * BAR_WIDTH as f64) as usize;
        format!(
            "[{}{}] {:.0}% {}",
            "#".repeat(full),
            "-".repeat(BAR_WIDTH - full),
            done * 100.0,
            self.text()
        )
    }

    fn text(&self) -> String {
        if let Some((total, unit)) = self.total.zip(self.unit) {
            // The time comes first, because a narrow terminal cuts off the end.
            let left = self.time_left().filter(|_| self.shows_time_left);
            let left = left.map(|left| format!("{} left, ", units::duration(left)));
            let left = left.unwrap_or_default();
            return format!("{left}{} {} of {total} {unit}", self.verb, self.records);
        }
        let seconds = self.now.duration_since(self.started).as_secs_f64().max(0.001);
        let bytes = |bytes: u64| units::bytes(i64::try_from(bytes).unwrap_or(i64::MAX));
        if self.records == 0 && self.total.is_none() {
            // Commands that read files report only bytes.
            let rate = (self.bytes as f64 / seconds) as u64;
            return format!("{} {}, {}/s", self.verb, bytes(self.bytes), bytes(rate));
        }
        let rate = (self.records as f64 / seconds) as u64;
        let total = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
        format!(
            "{} {}{total} records, {}, {rate} records/s",
            self.verb,
            self.records,
            bytes(self.bytes),
        )
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.terminal && self.last_shown.is_some() {
            write!(std::io::stderr(), "{CLEAR_LINE}").ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(started_ago: Duration, total: Option<u64>) -> Progress {
        let now = Instant::now();
        let mut progress = Progress::started_at("produced", total, now);
        progress.now = now + started_ago;
        progress
    }

    impl Progress {
        /// Like [`Progress::add`], at the test's simulated time.
        fn add_now(&mut self, records: u64, bytes: u64) -> String {
            let mut shown = Vec::new();
            self.add_at((records, bytes), self.now, &mut shown);
            String::from_utf8(shown).unwrap()
        }
    }

    #[test]
    fn a_long_file_scan_is_reported_every_five_seconds() {
        let mut progress = after(Duration::ZERO, None);
        (progress.verb, progress.terminal) = ("verified", false);
        let begin = progress.now;
        // A tenth of a second for every MiB.
        let lines: Vec<(u64, String)> = (1..=120)
            .filter_map(|tenths| {
                progress.now = begin + Duration::from_millis(100 * tenths);
                let shown = progress.add_now(0, 1 << 20);
                (!shown.is_empty()).then_some((tenths, shown))
            })
            .collect();
        let expected = |tenths: u64, text: &str| (tenths, format!("verified {text}\n"));
        assert_eq!(
            lines,
            [expected(50, "50.0 MiB, 10.0 MiB/s"), expected(100, "100.0 MiB, 10.0 MiB/s"),]
        );
    }

    #[test]
    fn the_line_is_redrawn_on_a_terminal() {
        let mut progress = after(Duration::ZERO, None);
        progress.terminal = true;
        let begin = progress.now;
        let shown = (1..=30).filter(|tenths| {
            progress.now = begin + Duration::from_millis(100 * tenths);
            !progress.add_now(1, 1).is_empty()
        });
        assert_eq!(shown.collect::<Vec<_>>(), (10..=30).step_by(2).collect::<Vec<_>>());
    }

    #[test]
    fn short_work_shows_nothing() {
        let mut progress = after(Duration::ZERO, Some(10));
        assert_eq!(progress.add_now(5, 2048), "");
        assert!(progress.last_shown.is_none());
        assert!(progress.text().starts_with("produced 5 of 10 records, 2.0 KiB, "));
    }

    #[test]
    fn long_work_shows_progress_with_or_without_a_terminal() {
        let mut progress = after(Duration::from_secs(6), Some(10));
        assert!(!progress.add_now(5, 2048).is_empty());
        assert!(progress.last_shown.is_some());
        for (terminal, begin, end) in
            [(false, "produced 5 of 10", "records/s\n"), (true, CLEAR_LINE, "")]
        {
            progress.terminal = terminal;
            let mut shown = Vec::new();
            progress.show(&mut shown).unwrap();
            let shown = String::from_utf8(shown).unwrap();
            assert!(shown.starts_with(begin) && shown.ends_with(end), "{shown:?}");
        }
        let half = format!("[{}{}] 50% produced 5 of 10 records", "#".repeat(15), "-".repeat(15));
        assert!(progress.line().starts_with(&half), "{}", progress.line());
    }

    #[test]
    fn a_terminal_of_no_width_shows_a_line_too() {
        let progress = after(Duration::ZERO, Some(1_000_000_000_000));
        let widths = [0, 1, 40, 80].map(|columns| progress.truncated_line(columns).len());
        assert_eq!(widths, [79, 0, 39, 79]);
    }

    #[test]
    fn exceeding_the_total_shows_a_full_bar() {
        let mut progress = after(Duration::ZERO, Some(10));
        progress.add_now(12, 0);
        assert!(progress.line().starts_with(&format!("[{}] 100%", "#".repeat(30))));
        assert!(!after(Duration::ZERO, Some(0)).line().contains('['));
    }

    #[test]
    fn the_time_left_needs_a_rate() {
        let mut progress = Progress::with_time_left("copied");
        (progress.total, progress.now) = (Some(4), progress.now + Duration::from_secs(10));
        assert_eq!(progress.text(), "copied 0 of 4 offsets");
        progress.add_now(1, 0);
        assert_eq!(progress.text(), "30s left, copied 1 of 4 offsets");
        progress.now += LOG_INTERVAL;
        assert_eq!(progress.text(), "copied 1 of 4 offsets");
    }

    #[test]
    fn items_are_counted_without_bytes() {
        let mut progress = Progress::of_items("read", 4, "subjects");
        progress.add_now(1, 0);
        assert!(progress.line().ends_with("] 25% read 1 of 4 subjects"), "{}", progress.line());
    }
}
