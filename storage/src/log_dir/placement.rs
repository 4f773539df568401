//! Chooses the log directory for a new partition.
//!
//! This module does no I/O.

/// The free space and partition count of an online log directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogDirCandidate {
    /// Free bytes on its disk.
    pub available: u64,
    /// The number of partitions that it holds or was assigned.
    pub partitions: usize,
}

/// The index of the directory with the most free bytes per partition, or `None` without candidates. An empty
/// disk fills first, equal disks alternate, and a burst of new topics is spread although it uses no space
/// yet. Apache Kafka counts only partitions.
#[must_use]
pub fn choose_log_dir(candidates: &[LogDirCandidate]) -> Option<usize> {
    let share =
        |candidate: &LogDirCandidate| candidate.available / (candidate.partitions as u64 + 1);
    let best = candidates.iter().map(share).max()?;
    candidates.iter().position(|candidate| share(candidate) == best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_spread_in_proportion_to_free_space() {
        let mut dirs = [
            LogDirCandidate { available: 100 << 30, partitions: 0 },
            LogDirCandidate { available: 300 << 30, partitions: 0 },
        ];
        for _ in 0..400 {
            let chosen = choose_log_dir(&dirs).unwrap();
            dirs[chosen].partitions += 1;
        }
        assert_eq!([dirs[0].partitions, dirs[1].partitions], [100, 300]);
        assert_eq!(choose_log_dir(&[]), None);
        let full = LogDirCandidate { available: 0, partitions: 0 };
        assert_eq!(choose_log_dir(&[full, full]), Some(0));
    }
}
