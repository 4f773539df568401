//! The safety checks of one partition's rows, given its final log and its ledger. It does no I/O.

use std::collections::BTreeSet;

use ottla_iceberg_model::status::{Gap, GapCause};

use super::reader::Row;
use crate::check::{Violation, forbid};
use crate::payload::FOREIGN;
use crate::scenario::random::ledger::Ledger;

pub(super) struct Comparison<'a> {
    pub rows: Vec<Row>,
    pub gaps: Vec<Gap>,
    /// The log end offset when the table began.
    pub initial_end: i64,
    /// What `read_committed` returns.
    pub log: BTreeSet<Row>,
    /// All nodes went back to old copies of their disks.
    pub reuses_epochs: bool,
    /// The offsets whose rows may be erased.
    pub erased: &'a BTreeSet<i64>,
    pub ledger: &'a Ledger,
}

impl Comparison<'_> {
    pub(super) fn check(&self) -> Result<(), Violation> {
        let (ledger, mut keys) = (self.ledger, BTreeSet::new());
        let key = |row: &Row| (row.offset, row.epoch, self.reuses_epochs.then_some(row.value));
        let twice = self.rows.iter().find(|row| !keys.insert(key(row)));
        forbid("table-duplicate", "a second row", twice)?;
        let rows: BTreeSet<Row> = self.rows.iter().copied().collect();
        forbid("table-payload", "never sent here", rows.iter().find(|row| row.value == FOREIGN))?;
        forbid(
            "table-aborted",
            "not committed",
            rows.iter().find(|row| ledger.is_uncommitted(row.value)),
        )?;
        forbid("table-gap", "without a cause", self.gaps.iter().find(|gap| !self.has_cause(gap)))?;
        let missing = self.log.difference(&rows).find(|row| !self.may_lack(row.value, row.offset));
        forbid("table-lost", "only in the log", missing)?;
        let extra = rows.difference(&self.log).find(|row| !self.may_keep(row));
        forbid("table-extra", "only in the table", extra)?;
        let held: BTreeSet<(i64, u64)> = rows.iter().map(|row| (row.offset, row.value)).collect();
        let skipped = ledger.committed().into_iter().find(|&(offset, value)| {
            !held.contains(&(offset, value))
                && !ledger.may_be_lost(value, offset)
                && !self.may_lack(value, offset)
        });
        forbid("table-lost", "offset and value skipped without a gap", skipped)
    }

    fn has_cause(&self, gap: &Gap) -> bool {
        match gap.cause {
            GapCause::Restore => false,
            GapCause::Deleted if self.ledger.is_trimmed(gap.to - 1) => true,
            GapCause::Deleted if self.has_expired(gap) => true,
            GapCause::Removed if self.ledger.is_compacted() => true,
            _ => self.ledger.has_loss(),
        }
    }

    fn has_expired(&self, gap: &Gap) -> bool {
        let mut records = self.ledger.committed();
        records.retain(|(offset, _)| *offset < gap.to);
        self.ledger.has_expired_records()
            && records.iter().all(|(_, value)| self.ledger.is_expired(*value))
    }

    fn is_in_gap(&self, cause: GapCause, offset: i64) -> bool {
        self.gaps.iter().any(|gap| gap.cause == cause && (gap.from..gap.to).contains(&offset))
    }

    fn is_cleaned(&self, value: u64, offset: i64) -> bool {
        self.ledger.is_trimmed(offset)
            || self.ledger.is_expired(value)
            || self.ledger.may_be_compacted(value, offset)
    }

    /// The final log may have such a record, because each replica trims and compacts by itself.
    fn may_lack(&self, value: u64, offset: i64) -> bool {
        let is_reported =
            self.is_in_gap(GapCause::Deleted, offset) || self.is_in_gap(GapCause::Removed, offset);
        (is_reported || offset < self.initial_end) && self.is_cleaned(value, offset)
            || self.erased.contains(&offset)
    }

    /// The accepted loss of a damaged batch needs no gap, because its offsets are not used again.
    fn may_keep(&self, &Row { offset, value, .. }: &Row) -> bool {
        let is_gone = self.is_cleaned(value, offset) || self.ledger.may_be_lost(value, offset);
        self.is_in_gap(GapCause::Truncated, offset)
            || (is_gone && self.log.iter().all(|record| record.offset != offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::random::ledger::Transaction;

    const FIRST: Row = Row { partition: 0, offset: 0, epoch: 1, value: 1 };
    const SECOND: Row = Row { offset: 1, value: 2, ..FIRST };

    fn ledger() -> Ledger {
        let mut ledger = Ledger::new(1, None);
        for row in [FIRST, SECOND] {
            ledger.send(row.value, 7, Transaction::None);
            ledger.acknowledge(row.value, row.offset, 0);
        }
        ledger.send(3, 8, Transaction::Uncommitted);
        ledger
    }

    /// The gap has one offset.
    fn failed(
        ledger: &Ledger,
        log: &[Row],
        rows: &[Row],
        gap: Option<(GapCause, i64)>,
    ) -> Option<&'static str> {
        let gap = gap.map(|(cause, from)| Gap {
            partition: 0,
            cause,
            from,
            to: from + 1,
            offsets: 1,
            found_at_ms: 0,
            epochs: ottla_iceberg_model::status::EpochOrder::Unknown,
        });
        let (gaps, log) = (gap.into_iter().collect(), log.iter().copied().collect());
        let comparison = Comparison {
            rows: rows.to_vec(),
            gaps,
            initial_end: 0,
            log,
            reuses_epochs: false,
            erased: &BTreeSet::new(),
            ledger,
        };
        comparison.check().err().map(|violation| violation.check)
    }

    #[test]
    fn each_wrong_row_is_found() {
        let log = [FIRST, SECOND];
        assert_eq!(failed(&ledger(), &log, &log, None), None);
        assert_eq!(failed(&ledger(), &log, &[FIRST], None), Some("table-lost"));
        for (row, check) in [
            (SECOND, "table-duplicate"),
            (Row { epoch: 2, ..SECOND }, "table-extra"),
            (Row { offset: 2, value: 3, ..FIRST }, "table-aborted"),
            (Row { offset: 2, value: FOREIGN, ..FIRST }, "table-payload"),
        ] {
            assert_eq!(failed(&ledger(), &log, &[FIRST, SECOND, row], None), Some(check));
        }
    }

    #[test]
    fn a_missed_record_needs_a_gap_and_a_cause() {
        let (mut ledger, gap) = (ledger(), Some((GapCause::Deleted, 0)));
        assert_eq!(failed(&ledger, &[SECOND], &[SECOND], gap), Some("table-gap"));
        ledger.trim(1);
        assert_eq!(failed(&ledger, &[SECOND], &[SECOND], None), Some("table-lost"));
        assert_eq!(failed(&ledger, &[SECOND], &[SECOND], gap), None);
    }

    #[test]
    fn an_expired_record_stays_in_the_table_or_leaves_a_gap() {
        let mut ledger = ledger();
        ledger.expire(FIRST.value);
        assert_eq!(failed(&ledger, &[SECOND], &[FIRST, SECOND], None), None);
        assert_eq!(failed(&ledger, &[SECOND], &[SECOND], None), Some("table-lost"));
        assert_eq!(failed(&ledger, &[SECOND], &[SECOND], Some((GapCause::Deleted, 0))), None);
        assert_eq!(failed(&ledger, &[], &[FIRST], Some((GapCause::Deleted, 1))), Some("table-gap"));
    }

    #[test]
    fn a_reused_offset_needs_a_gap_and_its_new_row() {
        let (mut ledger, gap) = (ledger(), Some((GapCause::Truncated, 1)));
        ledger.excuse(&BTreeSet::from([SECOND.value]));
        let new = Row { epoch: 2, value: 4, ..SECOND };
        let (log, rows) = ([FIRST, new], [FIRST, SECOND, new]);
        assert_eq!(failed(&ledger, &log, &rows, gap), None);
        assert_eq!(failed(&ledger, &log, &rows, None), Some("table-extra"));
        assert_eq!(failed(&ledger, &log, &rows[..2], gap), Some("table-lost"));
    }
}
