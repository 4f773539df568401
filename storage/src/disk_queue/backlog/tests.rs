//! Runs the backlogs against producers that take whatever the disk and the limits allow.

use super::*;

const MB: u64 = 1_000_000;
const TICKS_PER_SECOND: u64 = 10;
const WRITE_BYTES: u64 = 10_000;

#[derive(Default)]
struct Disk {
    backlogs: Backlogs,
    totals: Totals,
    now: MonoTime,
    is_idle: bool,
    is_compacted: bool,
}

impl Disk {
    /// Producers offer 12 MB/s. `report` gets their bytes of a tick, and returns progress and growth.
    /// Returns the producers' average MB/s.
    fn run(&mut self, key: Key, seconds: u64, report: impl Fn(u64) -> (u64, u64)) -> f64 {
        let first = self.totals.produced;
        let held_from = if self.is_compacted { Held::Compacted } else { Held::All };
        for _ in 0..seconds * TICKS_PER_SECOND {
            self.now = self.now.plus(Duration::from_millis(1_000 / TICKS_PER_SECOND));
            let mut bytes = 0;
            while bytes < per_tick(12.0) && self.backlogs.held(self.now) < held_from {
                self.backlogs.charge(WRITE_BYTES, WRITE_BYTES * u64::from(self.is_compacted));
                bytes += WRITE_BYTES;
            }
            self.totals.flushed += bytes;
            self.totals.produced += bytes;
            self.totals.produced_compacted += bytes * u64::from(self.is_compacted);
            self.totals.waits += u64::from(!self.is_idle);
            self.backlogs.report(key, report(bytes), self.totals, self.now);
        }
        let rate = (self.totals.produced - first) as f64 / (seconds * MB) as f64;
        (rate * 10.0).round() / 10.0
    }

    fn follow(&mut self, seconds: u64, mb_per_second: f64) -> f64 {
        let key = (Work::CatchUp, Some(NodeId(2)));
        self.run(key, seconds, |produced| (per_tick(mb_per_second), produced))
    }
}

fn per_tick(mb_per_second: f64) -> u64 {
    (mb_per_second * (MB / TICKS_PER_SECOND) as f64) as u64
}

#[test]
fn a_follower_with_an_equal_disk_gains_until_it_stops_reporting() {
    let mut disk = Disk::default();
    disk.follow(6, 12.0);
    assert_eq!(disk.follow(60, 12.0), 7.2);
    assert_eq!(disk.run((Work::Other, None), 3, |_| (0, 0)), 7.2);
    assert_eq!(disk.run((Work::Other, None), 5, |_| (0, 0)), 12.0);
}

#[test]
fn a_follower_that_acknowledges_in_bursts_gains_too_until_it_is_stuck() {
    let mut disk = Disk::default();
    let ticks = std::cell::Cell::new(0);
    let in_bursts = |produced| {
        ticks.update(|count| count + 1);
        (if ticks.get() % 35 == 0 { 35 * per_tick(12.0) } else { 0 }, produced)
    };
    let key = (Work::CatchUp, Some(NodeId(2)));
    disk.run(key, 14, in_bursts);
    assert_eq!(disk.run(key, 56, in_bursts), 7.2);
    disk.follow(9, 0.0);
    assert_eq!(disk.follow(60, 0.0), 12.0);
}

#[test]
fn a_slow_or_stuck_follower_limits_nobody() {
    assert_eq!([0.0, 2.5, 8.0].map(|rate| Disk::default().follow(60, rate)), [12.0; 3]);
}

#[test]
fn a_follower_that_becomes_slow_loses_its_limit() {
    let mut disk = Disk::default();
    disk.follow(10, 12.0);
    assert!(disk.follow(11, 2.5) >= 6.0);
    assert_eq!(disk.follow(600, 2.5), 12.0);
}

#[test]
fn a_limit_lasts_while_the_last_partitions_of_a_follower_catch_up() {
    let mut disk = Disk::default();
    disk.follow(4, 12.0);
    let last_partition = |produced| (produced / 8, produced / 12);
    assert!(disk.run((Work::CatchUp, Some(NodeId(2))), 14, last_partition) < 6.5);
}

#[test]
fn nobody_is_limited_on_a_disk_with_room() {
    assert_eq!(Disk { is_idle: true, ..Disk::default() }.follow(60, 12.0), 12.0);
}

#[test]
fn a_limit_that_does_not_speed_up_a_throttled_copy_is_tried_ever_more_rarely() {
    // The faster copy reaches its goal below the largest share, but only because the limit lowers that goal.
    for throttle in [1.0, 4.4] {
        let mut disk = Disk::default();
        let mut rate_over =
            |seconds| disk.run((Work::Copy, None), seconds, |_| (per_tick(throttle), 0));
        assert!(rate_over(12) <= 9.0);
        assert!(rate_over(1_000) > 11.0);
        assert!(rate_over(3_000) >= 11.8);
    }
}

#[test]
fn compaction_slows_only_the_producers_of_compacted_logs() {
    let rate_of = |is_compacted| {
        let mut disk = Disk { is_compacted, ..Disk::default() };
        let report = |produced| (per_tick(5.0), produced);
        disk.run((Work::Compaction, None), 20, report);
        let rate = disk.run((Work::Compaction, None), 60, report);
        (rate, disk.backlogs.pause_after(Work::Compaction, Duration::from_millis(56)).as_millis())
    };
    assert_eq!([true, false].map(rate_of), [(3.6, 24), (12.0, 14)]);
}

#[test]
fn work_that_keeps_up_has_the_minimum_share() {
    let mut disk = Disk::default();
    assert_eq!(disk.run((Work::Retention, None), 60, |bytes| (2 * bytes, bytes)), 12.0);
    let pause = disk.backlogs.pause_after(Work::Retention, Duration::from_millis(10));
    assert_eq!(pause, Duration::from_millis(40));
}
