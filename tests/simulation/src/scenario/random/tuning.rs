//! Draws a run's delays, and its brokers' sizes and timers, each from tiny to the default.
//!
//! They have their own generator, so a change here keeps a seed's cluster, topics and faults.

use std::fmt;

use ottla_planted_bugs::knobs::Knob;

use crate::delays::{self, Delays, JOB_MILLIS_MAX, Limits};
use crate::random::Random;

/// Each key's values. The first is for the runs that draw nothing, and the last is the default.
const SETTINGS: &[(&str, &[u64])] = &[
    ("log.cleaner.backoff.ms", &[1_500, 100, 300, 300, 700, 15_000]),
    (RETENTION_CHECK, &[1_100, 150, 400, 3_000, 300_000]),
    ("log.cleaner.threads", &[1, 3, 1]),
    ("log.initial.task.delay.ms", &[500, 0, 30_000]),
    ("log.index.interval.bytes", &[512, 0, 4_096]),
    ("log.segment.delete.delay.ms", &[60_000, 0, 1_500, 60_000]),
    ("log.flush.offset.checkpoint.interval.ms", &[2_300, 400, 60_000]),
    ("log.flush.start.offset.checkpoint.interval.ms", &[2_900, 500, 60_000]),
    ("producer.id.expiration.check.interval.ms", &[600_000, 700, 600_000]),
    (SNAPSHOT_RATE, &[64 << 20, 64 << 10, 64 << 20]),
    ("ottla.scrub.interval.ms", &[604_800_000, 8_000, 604_800_000, 604_800_000]),
    ("ottla.wal.sync.interval.ms", &[3, 0, 50, 3]),
    ("max.incremental.fetch.session.cache.slots", &[1_000, 1, 1_000]),
];
const SNAPSHOT_RATE: &str = "ottla.replica.snapshot.bytes.per.second";
const RETENTION_CHECK: &str = "log.retention.check.interval.ms";

/// In a burst, a delay may outlast an election timeout.
const IN_BURST: Limits = Limits { task_millis: 2_000, job_millis: JOB_MILLIS_MAX };
/// The checks of the other phases bound the time of requests, and expect no disk to count as slow.
const OTHERWISE: Limits = Limits { task_millis: 5, job_millis: 200 };

#[derive(Debug)]
pub(super) struct Tuning {
    delays: Delays,
    knobs: Vec<(Knob, u32)>,
    settings: Vec<(&'static str, u64)>,
}

impl Tuning {
    /// For the presets that measure time.
    pub(super) fn fixed() -> Self {
        let settings = SETTINGS.iter().map(|(key, values)| (*key, values[0])).collect();
        Self { delays: Delays::default(), knobs: Vec::new(), settings }
    }

    pub(super) fn draw(seed: u64) -> Self {
        let mut random = Random::new(!seed);
        let delays = Delays::draw(&mut random);
        let knob_percent = [0, 50, 80, 100][random.below(4) as usize];
        let mut knobs = Vec::new();
        for &knob in Knob::ALL {
            let value = knob.smallest() << random.below(4);
            knobs.extend((random.below(100) < knob_percent).then_some((knob, value)));
        }
        let mut pick = |values: &[u64]| values[random.below(values.len() as u64) as usize];
        let settings = SETTINGS.iter().map(|(key, values)| (*key, pick(values))).collect();
        Self { delays, knobs, settings }
    }

    /// The lowest rate, in small chunks.
    pub(super) fn with_slow_snapshots(mut self) -> Self {
        self.knobs.retain(|(knob, _)| *knob != Knob::SnapshotChunkBytes);
        self.knobs.push((Knob::SnapshotChunkBytes, 1_024));
        self.settings.retain(|(key, _)| *key != SNAPSHOT_RATE);
        self.settings.push((SNAPSHOT_RATE, 64 << 10));
        self
    }

    /// Applies to all brokers of this thread.
    pub(super) fn install(&self) {
        delays::install(self.delays);
        self.knobs.iter().for_each(|(knob, value)| knob.set(*value));
        set_burst(false);
    }

    pub(super) fn retention_check_millis(&self) -> u64 {
        let found = self.settings.iter().find(|(key, _)| *key == RETENTION_CHECK);
        found.expect("every key has a value").1
    }

    pub(super) fn settings(&self) -> impl Iterator<Item = String> {
        self.settings.iter().map(|(key, value)| format!("{key}={value}"))
    }
}

/// Long delays are faults, so they strike only among the others.
pub(super) fn set_burst(is_burst: bool) {
    delays::set_limits(if is_burst { IN_BURST } else { OTHERWISE });
}

impl fmt::Display for Tuning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "    delays: {}", self.delays)?;
        writeln!(f, "    knobs: {:?}", self.knobs)?;
        write!(f, "    settings: {}", Vec::from_iter(self.settings()).join(" "))
    }
}
