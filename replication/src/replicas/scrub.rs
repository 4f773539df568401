//! The progress of the scrubber, which verifies every local replica in turn, and the file that keeps it.
//!
//! The broker's maintenance task does the reading. Losing the file only starts a pass early.

use std::time::Duration;

use ottla_protocol::model::{Offset, Timestamp, TopicPartition};
use ottla_storage::log_dir::SCRUB_FILE;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Replicas;

/// A node that has completed no pass starts one after this time.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(3_600);

/// A pass in progress.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubPass {
    /// Everything before this partition and offset is verified.
    pub position: Option<(TopicPartition, Offset)>,
    pub verified_bytes: u64,
    /// An operator started it.
    pub is_requested: bool,
}

/// What the scrubber has done.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubState {
    /// When the last complete pass ended.
    pub completed: Option<Timestamp>,
    pub pass: Option<ScrubPass>,
}

impl ScrubState {
    /// The time since the last complete pass; `None` if there was none.
    #[must_use]
    pub fn age(&self, now: Timestamp) -> Option<Duration> {
        Some(Duration::from_millis(u64::try_from(now.millis_since(self.completed?)).ok()?))
    }

    /// The time until the next pass is due.
    #[must_use]
    pub fn time_to_next(&self, interval: Duration, uptime: Duration, now: Timestamp) -> Duration {
        match self.age(now) {
            _ if self.pass.is_some() => Duration::ZERO,
            Some(age) => interval.saturating_sub(age),
            None => interval.min(FIRST_PASS_AFTER).saturating_sub(uptime),
        }
    }

    fn to_text(&self) -> String {
        let mut text = self.completed.unwrap_or(Timestamp::NONE).get().to_string();
        if let Some(ScrubPass { position, verified_bytes, .. }) = &self.pass {
            text += &format!(" {verified_bytes}");
            if let Some((name, offset)) = position {
                text += &format!(" {} {} {offset}", name.topic, name.partition);
            }
        }
        format!("{:08x} {text}\n", crc32c::crc32c(text.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let (crc, text) = text.trim_end().split_once(' ')?;
        let mut words = (u32::from_str_radix(crc, 16) == Ok(crc32c::crc32c(text.as_bytes())))
            .then(|| text.split(' '))?;
        let completed =
            Some(Timestamp(words.next()?.parse().ok()?)).filter(|at| *at != Timestamp::NONE);
        let verified = words.next().and_then(|bytes| bytes.parse().ok());
        let mut position = || {
            let name = TopicPartition::new(words.next()?, words.next()?.parse::<i32>().ok()?);
            Some((name, Offset(words.next()?.parse().ok()?)))
        };
        let pass = verified.map(|verified_bytes| ScrubPass {
            position: position(),
            verified_bytes,
            is_requested: false,
        });
        Some(Self { completed, pass })
    }
}

/// The state that the scrubber shares with operators' requests.
#[derive(Debug, Default)]
pub struct Scrub {
    pub state: Mutex<ScrubState>,
    pub requested: Notify,
}

impl Scrub {
    /// Starts a pass from the beginning, unless a requested one is running.
    pub fn request(&self) {
        let pass = &mut self.state.lock().pass;
        if !pass.as_ref().is_some_and(|pass| pass.is_requested) {
            *pass = Some(ScrubPass { is_requested: true, ..ScrubPass::default() });
            self.requested.notify_one();
        }
    }
}

impl Replicas {
    #[must_use]
    pub const fn scrub(&self) -> &Scrub {
        &self.scrub
    }

    /// While this is unchanged, no replica has new damage.
    #[must_use]
    pub fn damage_count(&self) -> u64 {
        self.resources.handles().damage_count()
    }

    /// Continues from the state that an earlier process saved.
    pub fn load_scrub_state(&self) {
        let saved =
            self.read_state_file(SCRUB_FILE).iter().find_map(|text| ScrubState::parse(text));
        let (ScrubState { completed, pass }, mut state) =
            (saved.unwrap_or_default(), self.scrub.state.lock());
        *state = ScrubState { completed, pass: state.pass.take().or(pass) };
    }

    /// # Errors
    /// The state cannot be written.
    pub fn save_scrub_state(&self) -> Result<(), String> {
        let text = self.scrub.state.lock().to_text();
        self.write_state_file(SCRUB_FILE, Some(&text)).map_err(|error| {
            tracing::warn!(%error, "cannot save the scrubber's progress");
            format!("cannot save the scrubber's progress: {error}")
        })
    }

    /// Rewrites the journals from memory, which repairs any damage in their files.
    pub fn rewrite_journals(&self) {
        let responding =
            self.directories.all().iter().filter(|directory| directory.is_responsive());
        responding
            .filter_map(|directory| directory.journal_if_open())
            .for_each(|journal| journal.request_rewrite());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_saved_state_is_read_back_unless_it_is_damaged() {
        let position = Some((TopicPartition::new("a.b-c", 7), Offset(42)));
        for pass in [
            None,
            Some(ScrubPass::default()),
            Some(ScrubPass { position, verified_bytes: 9, is_requested: false }),
        ] {
            let state = ScrubState { completed: Some(Timestamp(1_000)), pass };
            assert_eq!(ScrubState::parse(&state.to_text().replace(" 1000", " 9000")), None);
            assert_eq!(ScrubState::parse(&state.to_text()), Some(state));
        }
    }

    #[test]
    fn a_pass_is_due_an_interval_after_the_last_and_at_once_if_it_was_interrupted() {
        let (day, hour) = (Duration::from_secs(86_400), Duration::from_secs(3_600));
        let mut state = ScrubState::default();
        assert_eq!(state.time_to_next(day, hour / 4, Timestamp(0)), hour * 3 / 4);
        state.completed = Some(Timestamp(0));
        assert_eq!(state.time_to_next(day, Duration::ZERO, Timestamp(3_600_000)), day - hour);
        state.pass = Some(ScrubPass::default());
        assert_eq!(state.time_to_next(day, Duration::ZERO, Timestamp(1)), Duration::ZERO);
    }
}
