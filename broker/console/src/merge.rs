//! Merges the records of several partitions into one list, by timestamp.
//!
//! Decides which partitions to read next and which rows go into a response, and tracks each partition's
//! [`Cursor`]. This module is pure and does not fetch.
//!
//! Invariants: a response has one budget of rows and bytes, whatever the number of partitions. A row that
//! does not fit moves its cursor back, so the next request returns it. A row is returned only when every
//! other partition is read up to its timestamp.
//!
//! Producers set the timestamps, which may go backwards. Each partition is always listed in offset order
//! without a gap; only the position of its rows among those of other partitions is affected.

use std::collections::BTreeMap;

use crate::cursor::{Cursor, Span, UNBOUNDED};
use crate::filter::ScanResult;
use crate::preview::{RecordPreview, is_date};

/// The size of all rows of one response.
pub(crate) const RESPONSE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// A log can only be read forwards, so "newest first" reads windows of offsets. They double up to this width,
/// and beyond it while they are empty, as after compaction.
const WINDOW_MAX: i64 = 5000;

#[derive(Debug)]
pub(crate) struct Merge {
    backwards: bool,
    /// Waits for new records: an idle partition must not hold back the others.
    follows: bool,
    limit: usize,
    partitions: BTreeMap<i32, Partition>,
    /// Set once the budget is used up: rows from this rank on are not needed any more.
    cutoff: Option<i64>,
    rows: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Partition {
    cursor: Cursor,
    log_start: i64,
    /// In reading order, each with its rank.
    rows: Vec<(i64, RecordPreview)>,
}

/// The result of one request.
#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) records: Vec<RecordPreview>,
    pub(crate) cursors: BTreeMap<i32, Cursor>,
    /// Every partition is read to its end.
    pub(crate) is_exhausted: bool,
    /// The budget is used up.
    pub(crate) is_full: bool,
}

/// The sort key of a timestamp: lower ranks come first. A timestamp that is not a valid date ranks first, or
/// it would hold back the rest of its partition.
const fn rank(time: i64, backwards: bool) -> i64 {
    match (is_date(time), backwards) {
        (false, _) => Cursor::UNREAD + 1,
        (true, false) => time,
        (true, true) => -time,
    }
}

impl Partition {
    const fn is_finished(&self, backwards: bool) -> bool {
        let Span { low, next, high } = self.cursor.span;
        next >= high && (!backwards || low <= self.log_start)
    }

    fn last_rank(&self) -> Option<i64> {
        self.rows.last().map(|(rank, _)| *rank)
    }

    /// Moves the cursor past a fetch. Returns the matches in reading order, and the last timestamp read.
    fn advance(
        &mut self,
        found: ScanResult,
        backwards: bool,
    ) -> Option<(Vec<RecordPreview>, Option<i64>)> {
        let span = &mut self.cursor.span;
        if !backwards {
            span.next = found.next;
            return Some((found.records, found.last_time));
        }
        if found.next < span.high {
            if found.records.is_empty() {
                span.next = found.next;
            } else {
                // Newer records come first, and the window is too wide for one fetch.
                let low = found.next.max(span.low.midpoint(span.high));
                *span = Span { low, next: low, high: span.high };
            }
            return None;
        }
        let mut records = found.records;
        records.reverse();
        if let Some(oldest) = records.last().filter(|_| found.has_older) {
            *span = Span::empty_at(oldest.offset);
            return Some((records, None));
        }
        if found.seen > 0 {
            span.high = span.high.min(span.low.saturating_add(WINDOW_MAX / 2));
        }
        span.next = span.high;
        Some((records, found.first_time))
    }
}

impl Merge {
    pub(crate) fn new(cursors: BTreeMap<i32, Cursor>, backwards: bool, limit: usize) -> Self {
        let follows = !backwards && cursors.values().any(|cursor| cursor.span.high == UNBOUNDED);
        let partitions = cursors
            .into_iter()
            .map(|(index, cursor)| (index, Partition { cursor, log_start: 0, rows: Vec::new() }))
            .collect();
        Self { backwards, follows, limit, partitions, cutoff: None, rows: 0, bytes: 0 }
    }

    pub(crate) const fn follows(&self) -> bool {
        self.follows
    }

    pub(crate) fn set_log_start(&mut self, partition: i32, offset: i64) {
        if let Some(partition) = self.partitions.get_mut(&partition) {
            partition.log_start = offset;
        }
    }

    /// Partitions that may still have a row for this response.
    fn incomplete(&self) -> impl Iterator<Item = (i32, &Partition)> {
        let is_needed = |partition: &Partition| match self.cutoff {
            Some(cutoff) => !self.follows && partition.cursor.rank < cutoff,
            None => true,
        };
        let all = self.partitions.iter().map(|(index, partition)| (*index, partition));
        all.filter(move |(_, state)| !state.is_finished(self.backwards) && is_needed(state))
    }

    /// The spans to fetch next, the most urgent first; none when the response is complete. A new window is
    /// at least `window_min` offsets wide.
    pub(crate) fn next_spans(&mut self, window_min: i64) -> Vec<(i32, Span)> {
        let scanning = self.incomplete().filter(|(_, state)| !state.cursor.is_at_match);
        let horizon = scanning.map(|(_, state)| state.cursor.rank).min().unwrap_or(i64::MAX);
        // Reading past a match that has to wait for other partitions would be wasted.
        let is_waiting = |state: &Partition| {
            let waiting =
                if state.cursor.is_at_match { Some(state.cursor.rank) } else { state.last_rank() };
            !self.follows && waiting.is_some_and(|rank| rank > horizon)
        };
        let due = self.incomplete().filter(|(_, state)| !is_waiting(state));
        let mut due: Vec<(i64, i32)> =
            due.map(|(index, state)| (state.cursor.rank, index)).collect();
        due.sort_unstable();
        let window_min = window_min.max(i64::try_from(self.limit / due.len().max(1)).unwrap_or(0));
        let spans = due.into_iter().filter_map(|(_, index)| {
            let partition = self.partitions.get_mut(&index)?;
            let span = &mut partition.cursor.span;
            if span.next >= span.high {
                let width = (span.high - span.low).saturating_mul(2).max(window_min);
                let low = (span.low - width).max(partition.log_start);
                *span = Span { low, next: low, high: span.low };
            }
            Some((index, *span))
        });
        spans.collect()
    }

    /// Adds the result of fetching one of [`next_spans`](Self::next_spans).
    pub(crate) fn add(&mut self, partition: i32, fetched: Span, found: ScanResult) {
        let backwards = self.backwards;
        let Some(partition) = self.partitions.get_mut(&partition) else { return };
        if partition.cursor.span != fetched {
            // The cursor has moved: this partition's earlier rows were put back in favor of another
            // partition's in the same round.
            return;
        }
        let Some((records, time)) = partition.advance(found, backwards) else { return };
        self.rows += records.len();
        self.bytes += records.iter().map(RecordPreview::json_size).sum::<usize>();
        partition.rows.extend(records.into_iter().map(|row| (rank(row.time, backwards), row)));
        let reached = time.map(|time| rank(time, backwards)).max(partition.last_rank());
        partition.cursor.rank = reached.unwrap_or(partition.cursor.rank);
        partition.cursor.is_at_match = false;
        self.enforce_budget();
    }

    /// The rank and the partition of the row that would end the list.
    fn last_row(&self) -> Option<(i64, i32)> {
        self.partitions.iter().filter_map(|(index, state)| Some((state.last_rank()?, *index))).max()
    }

    fn enforce_budget(&mut self) {
        let is_over_budget = |merge: &Self| {
            merge.rows > merge.limit || merge.rows > 1 && merge.bytes > RESPONSE_BYTES_MAX
        };
        while self.rows >= self.limit || is_over_budget(self) {
            let Some((rank, partition)) = self.last_row() else { return };
            self.cutoff = Some(self.cutoff.map_or(rank, |cutoff| cutoff.min(rank)));
            if !is_over_budget(self) {
                return;
            }
            self.put_back(partition);
        }
    }

    /// Leaves a partition's last row for a later request.
    fn put_back(&mut self, partition: i32) {
        let Some(Partition { cursor, rows, .. }) = self.partitions.get_mut(&partition) else {
            return;
        };
        let Some((rank, row)) = rows.pop() else { return };
        let span = match self.backwards {
            true => Span::empty_at(row.offset + 1),
            false => Span { next: row.offset, ..cursor.span },
        };
        *cursor = Cursor { span, rank: cursor.rank.min(rank), is_at_match: true };
        self.rows -= 1;
        self.bytes -= row.json_size();
    }

    /// Ends the request, complete or not. Rows beyond the rank that all partitions have reached are put back.
    pub(crate) fn finish(mut self) -> Merged {
        let horizon = self.incomplete().map(|(_, state)| state.cursor.rank).min();
        if let Some(horizon) = horizon.filter(|_| !self.follows) {
            while let Some((_, partition)) = self.last_row().filter(|(rank, _)| *rank > horizon) {
                self.put_back(partition);
            }
        }
        let is_exhausted = self.partitions.values().all(|state| state.is_finished(self.backwards));
        let cursors = self.partitions.iter().map(|(index, state)| (*index, state.cursor)).collect();
        let mut rows: Vec<_> = self.partitions.into_values().flat_map(|state| state.rows).collect();
        rows.sort_by_key(|(rank, _)| *rank);
        let records = rows.into_iter().map(|(_, row)| row).collect();
        Merged { records, cursors, is_exhausted, is_full: self.cutoff.is_some() }
    }
}

#[cfg(test)]
mod tests;
