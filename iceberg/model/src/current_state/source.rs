//! [`Source`]: the rows that the query reads, and the column that orders them before their offsets do.
//!
//! That is the leader epoch, until a restore has repeated epochs. A row outside the restore's range of
//! offsets is then placed by its offset, and within the range only timestamps tell lost and new rows apart.

use std::fmt::Write as _;

use crate::status::EpochOrder;
use crate::truncations::Truncations;

pub(super) struct Source {
    /// A table or a subquery.
    pub(super) rows: String,
    /// Within a partition, a later row has a higher value here, or the same value and a higher offset.
    pub(super) order: &'static str,
    /// The columns that the table lacks, each after a comma.
    pub(super) added_columns: &'static str,
}

impl Source {
    pub(super) fn new(table: &str, truncations: &Truncations) -> Self {
        let repeated = truncations.ranges(EpochOrder::Repeated);
        if repeated.is_empty() {
            return Self { rows: table.to_owned(), order: "_kafka_epoch", added_columns: "" };
        }
        // The ranges get odd numbers, and the offsets around them even ones.
        let mut cases = String::new();
        for ranges in repeated.chunk_by(|one, next| one.0 == next.0) {
            let bounds = Vec::from_iter(ranges.iter().flat_map(|(_, one)| [one.start, one.end]));
            let _ = write!(cases, "\n      WHEN {} THEN CASE", ranges[0].0);
            for (before, bound) in bounds.iter().enumerate().rev() {
                let _ = write!(cases, " WHEN _kafka_offset >= {bound} THEN {}", before + 1);
            }
            cases += " ELSE 0 END";
        }
        let rows = format!(
            "(SELECT *, dense_rank() OVER (PARTITION BY _kafka_partition ORDER BY _kafka_range,
      CASE WHEN _kafka_range % 2 = 1 THEN _kafka_timestamp END NULLS FIRST, _kafka_epoch) AS _kafka_rank
    FROM (SELECT *, CASE _kafka_partition{cases}
      ELSE 0 END AS _kafka_range FROM {table}))"
        );
        Self { rows, order: "_kafka_rank", added_columns: ", _kafka_range, _kafka_rank" }
    }
}
