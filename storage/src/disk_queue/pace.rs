//! Derives the size of a write-back step, and the limit on unsynced bytes, from measured durations. This
//! module is pure.
//!
//! **The problem.** A commit waits for the step that is in flight, so steps must be short. But the disk idles
//! for one write's latency between two steps, so they must not be too short.
//!
//! **The rule.** A step takes ten times the latency of a one-page write, from 15 to 100 ms. Its size follows
//! the rate that the last steps had. The unsynced bytes may take twelve steps.
//!
//! **A rejected alternative** is a configured bandwidth. It is wrong once a volume's burst credit ends, or a
//! neighbour uses the device.
//!
//! **An example.** A volume has 125 MB/s and a latency of 1 ms. A step takes 15 ms and has about 1.8 MB, and
//! heavy writers wait from 21 MB of unsynced bytes on.

use std::time::Duration;

/// What a probe writes.
pub(super) const PROBE_BYTES: u64 = 1;
/// A cloud volume's limits on operations and on bandwidth meet at about this size.
pub(crate) const OPERATION_BYTES: u64 = 32 << 10;

/// The upper bound matters beside a consumer's reads, which make every probe late.
const STEP_TIME: (Duration, Duration) = (Duration::from_millis(15), Duration::from_millis(100));
const STEP_BYTES: (u64, u64) = (64 << 10, 64 << 20);
const STEP_BYTES_INITIAL: u64 = 1 << 20;
/// The disk then idles for a tenth of the time.
const LATENCIES_PER_STEP: u32 = 10;
const STEPS_PER_PROBE: u32 = 8;
/// Single steps vary too much, because the kernel writes whole folios.
const STEPS_PER_ESTIMATE: u32 = 4;
/// The unsynced bytes may take this many steps, or this many times the duration of a flush's syncs. About
/// half of them are in the running flush, so its syncs take a small part of the disk's time.
const UNSYNCED_FACTOR: u32 = 12;
const UNSYNCED_TIME_MAX: Duration = Duration::from_secs(4);

/// The estimates for one disk.
#[derive(Debug)]
pub(super) struct Pace {
    bytes_per_second: u64,
    /// The latest probes. The shortest counts, because the others may have waited for other requests.
    latencies: [Duration; 4],
    steps: u32,
    /// The sums of the steps since the last estimate.
    measured: (u64, Duration),
    syncs: Duration,
    is_measured: bool,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            bytes_per_second: rate(STEP_BYTES_INITIAL, STEP_TIME.0),
            latencies: [Duration::ZERO; 4],
            steps: 0,
            measured: (0, Duration::ZERO),
            syncs: Duration::ZERO,
            is_measured: false,
        }
    }
}

fn rate(bytes: u64, time: Duration) -> u64 {
    ((bytes as f64 / time.as_secs_f64()) as u64).max(1)
}

impl Pace {
    pub(super) fn step_time(&self) -> Duration {
        let latency = self.latencies.into_iter().min().unwrap_or_default();
        latency.saturating_mul(LATENCIES_PER_STEP).clamp(STEP_TIME.0, STEP_TIME.1)
    }

    pub(super) fn step_bytes(&self) -> u64 {
        self.bytes_in(self.step_time()).clamp(STEP_BYTES.0, STEP_BYTES.1)
    }

    pub(super) fn unsynced_bytes_max(&self) -> u64 {
        let time = self.step_time().max(self.syncs).saturating_mul(UNSYNCED_FACTOR);
        // The disk may be ten times slower than assumed.
        let time = if self.is_measured { time } else { Duration::ZERO };
        self.bytes_in(time.min(UNSYNCED_TIME_MAX)).max(4 * self.step_bytes())
    }

    /// How long the disk takes to write `bytes`, up to a few seconds.
    pub(super) fn time_for(&self, bytes: u64) -> Duration {
        let seconds = bytes as f64 / self.bytes_per_second as f64;
        Duration::from_secs_f64(seconds.min(UNSYNCED_TIME_MAX.as_secs_f64()))
    }

    fn bytes_in(&self, time: Duration) -> u64 {
        (self.bytes_per_second as f64 * time.as_secs_f64()) as u64
    }

    /// Whether a probe precedes the next step.
    pub(super) const fn take_probe(&mut self) -> bool {
        self.steps = self.steps.wrapping_add(1);
        self.steps % STEPS_PER_PROBE == 1
    }

    pub(super) fn on_probe(&mut self, took: Duration) {
        self.latencies.rotate_right(1);
        self.latencies[0] = took;
    }

    pub(super) fn on_step(&mut self, bytes: u64, took: Duration) {
        let (bytes, time) = (self.measured.0 + bytes, self.measured.1.saturating_add(took));
        self.measured = (bytes, time);
        if time >= self.step_time() * STEPS_PER_ESTIMATE {
            // The kernel may have written some of these bytes before, so the estimate rises gradually.
            let highest = (2 * self.bytes_per_second).min(rate(STEP_BYTES.1, STEP_TIME.0));
            let lowest = self.bytes_per_second.div_ceil(8);
            self.bytes_per_second = rate(bytes, time).clamp(lowest, highest);
            (self.measured, self.is_measured) = ((0, Duration::ZERO), true);
        }
    }

    /// Takes the duration of a large flush's syncs.
    pub(super) fn on_syncs(&mut self, took: Duration) {
        self.syncs = (self.syncs * 3 + took.min(UNSYNCED_TIME_MAX)) / 4;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    /// Writes for 5 s. Returns the last step's milliseconds, and the percentage of the bandwidth that it used.
    fn run(pace: &mut Pace, mb_per_second: u64, latency: Duration) -> (u128, u128) {
        let (mut transfer, mut elapsed) = (Duration::ZERO, Duration::ZERO);
        while elapsed < Duration::from_secs(5) {
            if pace.take_probe() {
                pace.on_probe(latency);
            }
            transfer = Duration::from_micros(pace.step_bytes() / mb_per_second);
            pace.on_step(pace.step_bytes(), latency + transfer);
            elapsed += latency + transfer;
        }
        let took = latency + transfer;
        (took.as_millis(), 100 * transfer.as_micros() / took.as_micros())
    }

    #[test]
    fn steps_are_short_and_fill_the_disk_whatever_it_was_before() {
        let mut pace = Pace::default();
        for (mb_per_second, latency_micros, millis) in
            [(25, 300, 15), (3_000, 50, 15), (125, 1_000, 15), (100, 9_000, 90), (10, 500, 15)]
        {
            let (took, used) = run(&mut pace, mb_per_second, Duration::from_micros(latency_micros));
            assert!(took.abs_diff(millis) <= millis / 10, "{took} ms at {mb_per_second} MB/s");
            assert!(used >= 89, "{used} % of {mb_per_second} MB/s");
        }
    }

    #[test]
    fn the_limit_is_a_time_that_grows_with_slow_syncs() {
        let limit_millis = |syncs: Duration| {
            let mut pace = Pace::default();
            run(&mut pace, 100, Duration::ZERO);
            (0..100).for_each(|_| pace.on_syncs(syncs));
            (pace.unsynced_bytes_max() + 50_000) / 100_000
        };
        assert_eq!([MILLI, 100 * MILLI, Duration::MAX].map(limit_millis), [180, 1_200, 4_000]);
    }

    #[test]
    fn one_stall_and_pages_that_are_written_already_do_not_ruin_the_estimate() {
        let mut pace = Pace::default();
        run(&mut pace, 100, Duration::ZERO);
        let step = pace.step_bytes();
        pace.on_step(1_000 * step, 60 * MILLI);
        assert!(pace.step_bytes() <= 2 * step + 1);
        pace.on_step(step, Duration::from_secs(3_600));
        assert!(pace.step_bytes() >= step / 5);
    }
}
