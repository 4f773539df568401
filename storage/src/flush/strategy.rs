//! Chooses between per-file `fdatasync` and one `syncfs` for a flush batch, from their measured durations.
//!
//! The caller syncs and measures the time.
//!
//! # Why the choice adapts
//!
//! `syncfs` writes the dirty pages of all processes on the disk. Usually there are few, and one `syncfs`
//! already beats two `fdatasync` calls. Next to a process that writes gigabytes it takes seconds, while a few
//! files would take milliseconds each. So the strategy compares both estimates once it has them. It retries
//! `syncfs` occasionally, because the other process may have stopped. The slower `syncfs` was, the rarer the
//! retry, because that batch's clients wait for all dirty pages.

use std::time::Duration;

/// The thresholds for replacing per-file syncs with one `syncfs`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncPolicy {
    /// Up to this many files and directories are always synced individually.
    pub always_per_file_max: usize,
    /// Up to this many are synced individually if `syncfs` is much slower.
    pub per_file_max: usize,
}

impl Default for SyncPolicy {
    /// Measured on ext4 (storage/benches/flush.rs): one `fdatasync` costs as much as one `syncfs`, so
    /// `syncfs` wins from two files on, idle or under load.
    fn default() -> Self {
        Self { always_per_file_max: 1, per_file_max: 64 }
    }
}

/// How a batch is synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SyncMethod {
    PerFile,
    WholeDisk,
}

/// `syncfs` is retried only after at least this many batches avoided it.
const RETRY_AFTER_BATCHES: u32 = 64;
/// Those batches must also have taken this multiple of the cost of `syncfs`, so retries waste 2 % of the
/// time.
const RETRY_TIME_FACTOR: u32 = 50;
/// Per-file syncs must be faster by this factor, because estimates are rough and `syncfs` scales better.
const MARGIN: u32 = 2;

/// The policy and the current cost estimates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SyncStrategy {
    policy: SyncPolicy,
    /// The estimated cost of syncing one file.
    file_cost: Option<Duration>,
    disk_cost: Option<Duration>,
    avoided: u32,
    /// The time spent on per-file batches since the last `syncfs`.
    spent: Duration,
}

impl SyncStrategy {
    pub(super) const fn new(policy: SyncPolicy) -> Self {
        Self { policy, file_cost: None, disk_cost: None, avoided: 0, spent: Duration::ZERO }
    }

    pub(super) fn choose(&mut self, files: usize) -> SyncMethod {
        if files <= self.policy.always_per_file_max {
            return SyncMethod::PerFile;
        }
        let count = u32::try_from(files).unwrap_or(u32::MAX);
        let avoids = files <= self.policy.per_file_max
            && match (self.file_cost, self.disk_cost) {
                (Some(single), Some(disk)) => {
                    single.saturating_mul(count).saturating_mul(MARGIN) < disk
                }
                _ => false,
            };
        let retry_after = self.disk_cost.unwrap_or_default().saturating_mul(RETRY_TIME_FACTOR);
        if avoids && (self.avoided < RETRY_AFTER_BATCHES || self.spent < retry_after) {
            self.avoided += 1;
            return SyncMethod::PerFile;
        }
        (self.avoided, self.spent) = (0, Duration::ZERO);
        SyncMethod::WholeDisk
    }

    /// Updates the estimates with the duration of a batch of `files` files.
    pub(super) fn record_duration(&mut self, method: SyncMethod, files: usize, took: Duration) {
        // A batch that is too large for per-file syncs does not predict the cost of a small one.
        if method == SyncMethod::WholeDisk && files > self.policy.per_file_max {
            return;
        }
        let (cost, took) = match method {
            SyncMethod::PerFile => {
                self.spent = self.spent.saturating_add(took);
                let count = u32::try_from(files.max(1)).unwrap_or(u32::MAX);
                (&mut self.file_cost, took / count)
            }
            SyncMethod::WholeDisk => (&mut self.disk_cost, took),
        };
        // A new sample has a weight of 1/8, so one outlier does not change the choice. A faster `syncfs` has
        // more weight, because it is rarely sampled while it is avoided.
        let got_faster = method == SyncMethod::WholeDisk && cost.is_some_and(|old| took < old);
        let divisor = if got_faster { 2 } else { 8 };
        *cost = Some(cost.map_or(took, |old| old - old / divisor + took / divisor));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn one_file_is_synced_alone_and_more_with_the_disk() {
        let mut strategy = SyncStrategy::new(SyncPolicy::default());
        assert_eq!(
            [1, 2, 500].map(|files| strategy.choose(files)),
            [SyncMethod::PerFile, SyncMethod::WholeDisk, SyncMethod::WholeDisk]
        );
        strategy.record_duration(SyncMethod::PerFile, 1, MILLI);
        strategy.record_duration(SyncMethod::WholeDisk, 10, MILLI * 2);
        assert_eq!(
            strategy.choose(2),
            SyncMethod::WholeDisk,
            "at equal cost, the whole-disk sync wins"
        );
    }

    #[test]
    fn syncfs_is_avoided_for_a_while_when_other_processes_slow_it_down() {
        let mut strategy = SyncStrategy::new(SyncPolicy::default());
        strategy.record_duration(SyncMethod::PerFile, 4, MILLI * 4);
        strategy.record_duration(SyncMethod::WholeDisk, 10, MILLI * 800);
        // 50 times 800 ms are 4,000 batches of 10 ms.
        let mut batch = || {
            let method = strategy.choose(10);
            if method == SyncMethod::PerFile {
                strategy.record_duration(method, 10, MILLI * 10);
            }
            method
        };
        let methods: Vec<SyncMethod> = (0..4_002).map(|_| batch()).collect();
        assert!(methods[..4_000].iter().all(|method| *method == SyncMethod::PerFile));
        assert_eq!(
            methods[4_000..],
            [SyncMethod::WholeDisk, SyncMethod::PerFile],
            "the other method is probed periodically"
        );
        assert_eq!(
            strategy.choose(65),
            SyncMethod::WholeDisk,
            "a large batch is never synced file by file"
        );
        for _ in 0..7 {
            strategy.record_duration(SyncMethod::WholeDisk, 10, MILLI);
        }
        assert_eq!(strategy.choose(10), SyncMethod::WholeDisk, "whole-disk syncs are fast again");
        strategy.record_duration(SyncMethod::WholeDisk, 1000, MILLI * 800);
        assert_eq!(
            strategy.choose(10),
            SyncMethod::WholeDisk,
            "a slow sync of a large batch is not penalized"
        );
    }
}
