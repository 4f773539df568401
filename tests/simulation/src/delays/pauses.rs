//! Draws where one simulated thread pauses, and for how long.

use std::time::Duration;

use crate::random::Random;

/// The pauses of one blocking job, or of one poll of a task.
pub(super) struct Pauses {
    random: Random,
    /// What is left for all further pauses.
    millis_left: u64,
    /// Both differ between threads, so that some pause early and others late in a long operation.
    releases_max: u64,
    file_one_in: u64,
}

impl Pauses {
    /// Pauses of up to `millis` in total.
    pub(super) fn draw(mut random: Random, millis: u64) -> Self {
        // Releases are far more frequent than file names, and would often leave no time for those.
        let releases_max = if random.one_in(2) { 4 << random.below(10) } else { u64::MAX };
        let file_one_in = 1 << random.below(5);
        Self { random, millis_left: millis, releases_max, file_one_in }
    }

    pub(super) const fn end(&mut self) {
        self.millis_left = 0;
    }

    /// 0 if there is no further pause.
    pub(super) const fn releases_until_next(&mut self) -> u64 {
        if self.millis_left == 0 { 0 } else { 1 + self.random.below(self.releases_max) }
    }

    /// Half of the pauses take all the time that is left, and the others leave some for later steps.
    pub(super) fn take(&mut self) -> Option<Duration> {
        let left = Some(self.millis_left).filter(|left| *left > 0)?;
        let millis = if self.random.one_in(2) { left } else { 1 + self.random.below(left / 8) };
        self.millis_left -= millis;
        Some(Duration::from_millis(millis))
    }

    pub(super) fn take_before_file(&mut self) -> Option<Duration> {
        self.random.one_in(self.file_one_in).then(|| self.take()).flatten()
    }

    /// Whether the thread uses a file at once after its removal, or sees the remover's later steps too.
    pub(super) const fn ends_at_removal(&mut self) -> bool {
        !self.random.one_in(4)
    }
}
