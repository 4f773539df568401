//! Ottla's tagged field in DescribeLogDirs for a partition's tiered storage status (KIP-405).
//!
//! Kafka has no field for this status, and other clients skip the tag. The leader sets it, and only for a
//! partition that uses tiered storage.

use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsPartition;

/// A partition's tiered storage status, as reported by its leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TieredPartitionStatus {
    /// The first offset on the leader's disk.
    pub local_start: i64,
    /// The first offset that has not been uploaded.
    pub uploaded: i64,
    /// The number of remote segments. `bytes` is their total size.
    pub segments: i64,
    pub bytes: i64,
    /// The size of the closed segments that have not been uploaded yet. 0 if uploads are disabled.
    pub lag_bytes: i64,
}

impl TieredPartitionStatus {
    const TAG: i32 = crate::extensions::TIERED_STATUS.tag();

    /// Adds the status to the partition's tagged fields.
    pub fn write(self, partition: &mut DescribeLogDirsPartition) {
        let numbers = [self.local_start, self.uploaded, self.segments, self.bytes, self.lag_bytes];
        let bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
        partition.unknown_tagged_fields.insert(Self::TAG, bytes.into());
    }

    /// Reads the status from the partition's tagged fields. Returns `None` for a partition without tiered
    /// storage, and for a follower's response.
    #[must_use]
    pub fn read(partition: &DescribeLogDirsPartition) -> Option<Self> {
        let bytes = partition.unknown_tagged_fields.get(&Self::TAG)?;
        let mut numbers = bytes.as_chunks().0.iter().copied();
        let mut next = || numbers.next().map(i64::from_be_bytes);
        let (local_start, uploaded, segments) = (next()?, next()?, next()?);
        Some(Self { local_start, uploaded, segments, bytes: next()?, lag_bytes: next()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tagged_field_round_trips() {
        let mut partition = DescribeLogDirsPartition::default();
        assert_eq!(TieredPartitionStatus::read(&partition), None);
        let status = TieredPartitionStatus {
            local_start: 1,
            uploaded: 2,
            segments: 3,
            bytes: 4,
            lag_bytes: i64::MAX,
        };
        status.write(&mut partition);
        assert_eq!(TieredPartitionStatus::read(&partition), Some(status));
    }
}
