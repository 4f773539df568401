//! Waits for a mirror's long work: paces the polls, shows the progress, and ends at `--timeout`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_mirroring_model::admin::{MirrorStatus, PartitionStatus, TopicStatus};
use ottla_protocol::backoff::Backoff;

use super::problems;
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::progress::Progress;

pub(super) const TIMED_OUT: &str = "TIMED_OUT";
/// Polls slow down, because the controller asks every broker and the source for each.
const POLL_INTERVAL: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

pub(super) struct Waiter {
    deadline: Option<Instant>,
    interval: Backoff,
    progress: Progress,
    /// Each partition's first known [`ends`].
    first_ends: BTreeMap<String, (i64, i64)>,
}

/// The end offsets of the copy and of its original.
fn ends(topic: &TopicStatus, partition: &PartitionStatus) -> Option<(i64, i64)> {
    let (here, source) = partition.end.zip(partition.source_end)?;
    Some(if topic.phase.writes_back() { (source, here) } else { (here, source) })
}

impl Waiter {
    pub(super) fn new(context: &Context, verb: &'static str) -> Self {
        Self {
            deadline: context.settings.timeout.map(|timeout| Instant::now() + timeout),
            interval: POLL_INTERVAL,
            progress: Progress::with_time_left(verb),
            first_ends: BTreeMap::new(),
        }
    }

    /// Whether the copy has all that its original had when the wait began. With running producers, the lag
    /// may never be zero.
    pub(super) fn has_reached_first_end(&self, topic: &TopicStatus, one: &PartitionStatus) -> bool {
        // The lag is unknown until the leader has checked that the logs do not diverge.
        let is_checked = one.lag_records.is_some() && one.problem.is_none();
        ends(topic, one).filter(|_| is_checked).is_some_and(|now| {
            now.0 >= self.first_ends.get(&problems::partition_name(topic, one)).unwrap_or(&now).1
        })
    }

    /// As [`Self::pause`], for work that copies records.
    pub(super) async fn pause_copying(&mut self, mirrors: &[MirrorStatus]) -> Result<(), Failure> {
        let (mut done, mut left, mut unknown) = (0_i64, 0_i64, Vec::new());
        let partitions = mirrors.iter().flat_map(problems::partitions);
        for (topic, one) in partitions.filter(|(topic, _)| topic.is_copying()) {
            let name = problems::partition_name(topic, one);
            let Some((now, lag)) = ends(topic, one).zip(one.lag_records) else {
                unknown.push(name);
                continue;
            };
            // The offsets below the source's log start take no time.
            let start = now.0.max(one.source_start.unwrap_or(0));
            let first = self.first_ends.entry(name).or_insert((start, now.1));
            done = done.saturating_add(now.0.saturating_sub(first.0).max(0));
            left = left.saturating_add(lag);
        }
        let mut pending: Vec<String> = mirrors.iter().flat_map(problems::waiting_lines).collect();
        if !unknown.is_empty() {
            pending.push(format!("{}: the lag is unknown", problems::some_names(&unknown)));
        }
        let failures = mirrors.iter().flat_map(problems::of_status);
        pending.extend(failures.map(|failure| problems::warning(&failure)));
        self.pause(done, left, &pending).await
    }

    /// Sleeps until the next poll, or fails with `pending` at the deadline. The counts are offsets.
    pub(super) async fn pause(
        &mut self,
        done: i64,
        left: i64,
        pending: &[String],
    ) -> Result<(), Failure> {
        let [done, left] = [done, left].map(|count| u64::try_from(count).unwrap_or(0));
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let rest =
                if left > 0 { format!(", with {left} offsets to go") } else { String::new() };
            let lines = [&[format!("not finished within --timeout{rest}")], pending].concat();
            return Err(Failure::new(TIMED_OUT, lines.join("\n  "), Exit::ConditionNotMet));
        }
        self.progress.explain(pending.join("\n"));
        if done + left > 0 {
            self.progress.set(done, done + left);
        }
        tokio::time::sleep(self.interval.advance()).await;
        Ok(())
    }
}
