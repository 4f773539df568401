//! Ottla's tagged field in DescribeShareGroupOffsets for a share partition's delivery statistics.
//!
//! The value is a sequence of int64s. Brokers of earlier releases send fewer of them.

use super::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition;

/// The delivery statistics of a share partition, as known to its leader. Ottla reports them in a custom
/// tagged field, which other clients skip.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShareDeliveryStats {
    /// Records that a member has acquired.
    pub locked: i64,
    /// Records that await redelivery.
    pub waiting: i64,
    /// The highest delivery count among these records.
    pub max_deliveries: i64,
    /// Records that this leader has written to the dead letter topic.
    pub dead_letters: i64,
    /// Records not yet written to the dead letter topic. `None` from brokers of earlier releases.
    pub pending_dead_letters: Option<i64>,
    pub wait: Option<ShareWait>,
}

/// Records of a share partition wait for a retry backoff or a delivery delay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareWait {
    /// When the first of them is due, in Unix milliseconds.
    pub next_due: i64,
    /// Whether the records that were never delivered have to wait too.
    pub holds_back_new_records: bool,
}

impl ShareDeliveryStats {
    const TAG: i32 = crate::extensions::SHARE_DELIVERY_STATS.tag();

    /// Adds the statistics to the partition's tagged fields.
    pub fn write(self, partition: &mut DescribeShareGroupOffsetsResponsePartition) {
        let numbers = [self.locked, self.waiting, self.max_deliveries, self.dead_letters];
        let wait =
            self.wait.iter().flat_map(|wait| [wait.next_due, wait.holds_back_new_records.into()]);
        let numbers = numbers.into_iter().chain(self.pending_dead_letters).chain(wait);
        let bytes: Vec<u8> = numbers.flat_map(i64::to_be_bytes).collect();
        partition.unknown_tagged_fields.insert(Self::TAG, bytes.into());
    }

    /// Reads the statistics from the partition's tagged fields. Returns `None` if the broker does not report
    /// them.
    #[must_use]
    pub fn read(partition: &DescribeShareGroupOffsetsResponsePartition) -> Option<Self> {
        let bytes = partition.unknown_tagged_fields.get(&Self::TAG)?;
        let mut numbers = bytes.as_chunks().0.iter().copied();
        let mut next = || numbers.next().map(i64::from_be_bytes);
        let (locked, waiting, max_deliveries, dead_letters) = (next()?, next()?, next()?, next()?);
        let pending_dead_letters = next();
        let wait = next()
            .zip(next())
            .map(|(next_due, holds)| ShareWait { next_due, holds_back_new_records: holds != 0 });
        Some(Self { locked, waiting, max_deliveries, dead_letters, pending_dead_letters, wait })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tagged_field_round_trips() {
        let mut partition = DescribeShareGroupOffsetsResponsePartition::default();
        assert_eq!(ShareDeliveryStats::read(&partition), None);
        for pending_dead_letters in [None, Some(5)] {
            let stats = ShareDeliveryStats {
                locked: 1,
                waiting: 2,
                max_deliveries: 3,
                dead_letters: 4,
                pending_dead_letters,
                wait: pending_dead_letters
                    .map(|_| ShareWait { next_due: 6, holds_back_new_records: true }),
            };
            stats.write(&mut partition);
            assert_eq!(ShareDeliveryStats::read(&partition), Some(stats));
        }
    }
}
