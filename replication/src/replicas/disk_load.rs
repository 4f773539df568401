//! Derives a disk's latency and write rate from its monitor's samples, and tells a saturated disk from a slow
//! one.
//!
//! `stalls` takes the samples and acts on the result. Time is an argument.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use ottla_leaders::condition::BUSY_BYTES_PER_SECOND;
use ottla_leaders::delay::DelayWindow;
use ottla_protocol::model::{MonoTime, TopicName, TopicPartition};
use ottla_storage::activity::{DiskCondition, DiskLoad, Samples};
use ottla_storage::flush::FlushTotals;

/// The write rate and the longest stall are those of this time. It covers the samples that make a disk slow.
const WINDOW: Duration = Duration::from_secs(6);
/// One sync of a saturated disk may have seconds of writes ahead of it. Only after this long does it hang.
const SATURATED_STALL_MAX: Duration = Duration::from_secs(15);
const TOPICS_MAX: usize = 3;

/// A log directory whose disk is late because of the amount of writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Saturation {
    pub path: PathBuf,
    pub bytes_per_second: u64,
    /// The topics that write the most, the largest first.
    pub topics: Vec<TopicName>,
}

/// What the monitor has read of a disk at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reading {
    /// The running totals.
    pub(super) written: u64,
    pub(super) flushes: FlushTotals,
    /// For how long the oldest operation has been overdue.
    pub(super) stall: Duration,
    /// How long a large append waits. Paced flushes do not show that.
    pub(super) backlog: Duration,
}

/// The recent readings of a disk.
#[derive(Debug, Default)]
pub(super) struct LoadMeter {
    readings: VecDeque<(MonoTime, Reading)>,
    latencies: DelayWindow,
    saturated_since: Option<MonoTime>,
    hangs: bool,
}

impl LoadMeter {
    pub(super) fn record(&mut self, reading: Reading, now: MonoTime) -> DiskLoad {
        let previous = self.readings.back().map_or(reading, |(_, previous)| *previous);
        let flushes = u32::try_from(reading.flushes.count - previous.flushes.count).unwrap_or(1);
        let flush = (reading.flushes.time - previous.flushes.time).checked_div(flushes);
        if flush.is_some() || !reading.stall.is_zero() || reading.written > previous.written {
            let waited = reading.stall.max(reading.backlog);
            self.latencies.record(waited.max(flush.unwrap_or_default()), now);
        }
        self.readings.push_back((now, reading));
        while self.readings.pop_front_if(|(at, _)| now.since(*at) > WINDOW).is_some() {}
        let (since, first) = self.readings.front().copied().unwrap_or((now, reading));
        let millis = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
        DiskLoad {
            latency: self.latencies.typical(now),
            bytes_per_second: (reading.written - first.written) * 1_000 / millis.max(1_000),
            stall: self.readings.iter().map(|(_, one)| one.stall).max().unwrap_or_default(),
        }
    }

    /// The worst condition that the disk may be said to have. `is_behind` if heavy writers keep waiting
    /// for it, and `is_outlier` if other brokers' disks take a like load without delay.
    pub(super) fn worst_condition(
        &mut self,
        (samples, load): (Samples, DiskLoad),
        is_behind: bool,
        is_outlier: bool,
        now: MonoTime,
    ) -> DiskCondition {
        let is_busy = load.bytes_per_second >= BUSY_BYTES_PER_SECOND && !is_outlier;
        let was_saturated = self.saturated_since.is_some_and(|since| {
            samples.stall() < SATURATED_STALL_MAX && samples.stall() <= now.since(since)
        });
        let worst = match samples.condition() {
            DiskCondition::Normal => DiskCondition::Normal,
            _ if was_saturated && !is_outlier => DiskCondition::Saturated,
            DiskCondition::Hanging => DiskCondition::Hanging,
            _ if !is_busy => DiskCondition::Slow,
            // The next second shows whether it hangs.
            _ if samples.is_one_stall() && self.saturated_since.is_none() => DiskCondition::Normal,
            _ => DiskCondition::Saturated,
        };
        // Paced flushes are never overdue, so only the waiting writers show that the disk is saturated.
        let is_saturated = match worst {
            DiskCondition::Normal => is_behind && is_busy,
            _ => worst == DiskCondition::Saturated,
        };
        self.saturated_since = is_saturated.then(|| self.saturated_since.unwrap_or(now));
        let hung = std::mem::replace(&mut self.hangs, worst == DiskCondition::Hanging);
        if hung && !self.hangs {
            // Elections would wait for that latency, and without leaders no write would correct it.
            self.latencies = DelayWindow::default();
        }
        worst
    }
}

/// Which topics have written the most to a directory, while it is late.
#[derive(Debug, Default)]
pub(super) struct TopicWrites {
    totals: BTreeMap<TopicPartition, u64>,
    /// Older bytes count less.
    recent: BTreeMap<TopicName, u64>,
}

impl TopicWrites {
    /// Takes the partitions' running totals of appended bytes. A partition that is locked is missing.
    pub(super) fn record<'a>(&mut self, totals: impl Iterator<Item = (&'a TopicPartition, u64)>) {
        self.recent.values_mut().for_each(|bytes| *bytes -= bytes.div_ceil(16));
        for (name, total) in totals {
            let before = self.totals.insert(name.clone(), total).unwrap_or(total);
            if total > before {
                *self.recent.entry(name.topic.clone()).or_default() += total - before;
            }
        }
    }

    /// Those with at least a tenth of the bytes.
    pub(super) fn largest(&self) -> Vec<TopicName> {
        let all: u64 = self.recent.values().sum();
        let mut topics = Vec::from_iter(self.recent.iter().filter(|(_, bytes)| **bytes > all / 10));
        topics.sort_by_key(|(_, bytes)| std::cmp::Reverse(**bytes));
        topics.into_iter().take(TOPICS_MAX).map(|(topic, _)| topic.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::activity::DiskCondition::{Hanging, Normal, Saturated, Slow};
    use ottla_storage::activity::SAMPLE_INTERVAL;

    use super::*;

    /// The conditions that a disk goes through with operations of these lengths, in samples.
    fn conditions(lengths: &[u32], bytes_per_sample: u64, is_outlier: bool) -> Vec<DiskCondition> {
        conditions_of(lengths, bytes_per_sample, (false, is_outlier))
    }

    fn conditions_of(
        lengths: &[u32],
        bytes_per_sample: u64,
        (is_behind, is_outlier): (bool, bool),
    ) -> Vec<DiskCondition> {
        let (mut meter, mut samples) = (LoadMeter::default(), Samples::default());
        let (mut reading, mut now, mut seen) =
            (Reading::default(), MonoTime::default(), Vec::new());
        for is_overdue in lengths.iter().flat_map(|length| (0..*length).map(|age| age > 0)) {
            samples.push(is_overdue);
            now = now.plus(SAMPLE_INTERVAL);
            reading = Reading {
                written: reading.written + bytes_per_sample,
                stall: samples.stall(),
                ..reading
            };
            let load = meter.record(reading, now);
            seen.push(samples.condition().min(meter.worst_condition(
                (samples, load),
                is_behind,
                is_outlier,
                now,
            )));
        }
        seen.dedup();
        seen
    }

    #[test]
    fn a_late_disk_is_saturated_only_if_its_load_explains_it() {
        assert_eq!(conditions(&[8; 5], 5 << 20, false), [Normal, Saturated]);
        assert_eq!(conditions(&[8; 5], 5 << 10, false), [Normal, Slow]);
        assert_eq!(conditions(&[8; 5], 5 << 20, true), [Normal, Slow]);
    }

    #[test]
    fn a_busy_disk_hangs_after_four_seconds_and_a_saturated_one_later() {
        assert_eq!(conditions(&[1, 1, 18], 5 << 20, false), [Normal, Hanging]);
        assert_eq!(conditions(&[8, 8, 8, 40], 5 << 20, false), [Normal, Saturated]);
        assert_eq!(conditions(&[8, 8, 8, 70], 5 << 20, false), [Normal, Saturated, Hanging]);
        assert_eq!(conditions_of(&[1, 1, 1, 40], 5 << 20, (true, false)), [Normal, Saturated]);
    }

    #[test]
    fn the_latency_of_a_hang_ends_with_it_although_the_disk_stays_idle() {
        let mut meter = LoadMeter::default();
        let mut samples = Samples::default();
        let mut now = MonoTime::default();
        let mut latency_after = |count, is_overdue| {
            let latencies = (0..count).map(|_| {
                samples.push(is_overdue);
                now = now.plus(SAMPLE_INTERVAL);
                let reading = Reading { stall: samples.stall(), ..Reading::default() };
                let load = meter.record(reading, now);
                meter.worst_condition((samples, load), false, false, now);
                load.latency
            });
            Vec::from_iter(latencies).pop().flatten()
        };
        assert!(latency_after(48, true) > Some(Duration::from_secs(4)));
        assert_eq!(latency_after(2, false), None);
    }

    #[test]
    fn the_latency_is_that_of_the_flushes_and_unknown_on_an_idle_disk() {
        let (mut meter, mut reading) = (LoadMeter::default(), Reading::default());
        let mut load_at = |second, flushes| {
            reading.flushes.count += u64::from(flushes);
            reading.flushes.time += Duration::from_millis(200) * flushes;
            reading.written += u64::from(flushes) * 100;
            let load = meter.record(reading, MonoTime::from_start(Duration::from_secs(second)));
            (load.latency.map(|latency| latency.as_millis()), load.bytes_per_second)
        };
        assert_eq!((0..10).map(|second| load_at(second, 4_u32)).last(), Some((Some(200), 400)));
        assert_eq!((10..30).map(|second| load_at(second, 0)).last(), Some((None, 0)));
    }

    #[test]
    fn only_the_topics_that_write_much_now_are_named() {
        let names = ["old", "small", "bulk", "large"].map(|topic| TopicPartition::new(topic, 0));
        let mut writes = TopicWrites::default();
        writes.record(names.iter().zip([1 << 40, 0, 0, 0]));
        writes.record(names.iter().zip([1 << 40, 10, 300, 700]));
        assert_eq!(writes.largest(), [names[3].topic.clone(), names[2].topic.clone()]);
    }
}
