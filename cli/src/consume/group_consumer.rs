//! `consume --group`: the loop that joins a group, fetches, sends heartbeats, commits, rejoins and leaves.
//!
//! It also decides where each partition resumes. Partition assignment is in the client's `member` module.
//! Heartbeats continue while stdout is blocked.
//! Invariants: a commit covers only records that were written to stdout; every partition gets a committed
//! offset as soon as it is assigned, so the next member resumes there and not at a later end offset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::backoff::Backoff;
use ottla_client::error::ClientError;
use ottla_client::fetcher::{FetchPosition, FetchRange, Fetcher};
use ottla_client::groups::Committed;
use ottla_client::member::{Member, MemberSettings, MemberStatus};
use ottla_client::offsets::Partition;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use super::ConsumePlan;
use super::sink::{Flow, INTERRUPT_TIMEOUT, Sink, WrittenPositions};
use super::spans::{self, UnavailablePartitions};
use crate::context::warn;
use crate::failure::Failure;
use crate::settings::Settings;
use crate::signals::Interrupt;

#[derive(Clone, Debug)]
pub(super) struct GroupSettings {
    member: MemberSettings,
    heartbeat_interval: Duration,
    /// `None` disables commits.
    commit_interval: Option<Duration>,
    /// How often the group leader checks for new partitions.
    metadata_age: Duration,
    /// The value of `--timeout`.
    timeout: Option<Duration>,
}

impl GroupSettings {
    /// Says why a static member was fenced. Other failures are unchanged.
    fn explain_fencing(&self, failure: Failure) -> Failure {
        let MemberSettings { group, instance, .. } = &self.member;
        let Some(id) = instance.as_ref().filter(|_| is_fenced(&failure)) else { return failure };
        let message = format!(
            "another consumer joined group {group} with group.instance.id={id}, and took over \
             this one's partitions"
        );
        Failure { message, ..failure }.fix("give each running consumer its own group.instance.id")
    }

    /// How long to keep trying to join after `error`.
    fn retry_limit(&self, error: &ClientError) -> Duration {
        // After the session timeout, the group has removed the member anyway.
        let session_timeout = self.member.session_timeout;
        let Some(timeout) = self.timeout else { return session_timeout };
        match error {
            // The client has already retried this for the whole timeout.
            ClientError::Rejected { code: ErrorCode::CoordinatorNotAvailable, .. } => {
                Duration::ZERO
            }
            _ => timeout.min(session_timeout),
        }
    }
}

fn is_fenced(failure: &Failure) -> bool {
    failure.code == ErrorCode::FencedInstanceId.name()
}

pub(super) fn settings(
    settings: &Settings,
    group: &str,
    topics: Vec<String>,
) -> Result<GroupSettings, Failure> {
    let commits = settings.boolean("enable.auto.commit")?.unwrap_or(true);
    let commit = settings.millis("auto.commit.interval.ms", 5_000)?;
    Ok(GroupSettings {
        member: MemberSettings {
            group: group.to_owned(),
            topics,
            instance: settings.get("group.instance.id").map(str::to_owned),
            session_timeout: settings.millis("session.timeout.ms", 45_000)?,
            rebalance_timeout: settings.millis("max.poll.interval.ms", 60_000)?,
        },
        heartbeat_interval: settings
            .millis("heartbeat.interval.ms", 3_000)?
            .max(Duration::from_millis(1)),
        commit_interval: commits.then_some(commit.max(Duration::from_millis(1))),
        metadata_age: settings
            .millis("metadata.max.age.ms", 300_000)?
            .max(Duration::from_millis(1)),
        timeout: settings.timeout,
    })
}

/// The state of an assigned partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PartitionState {
    /// The position up to which all records were written.
    position: FetchPosition,
    /// The group's committed offset as this member last read or wrote it; `None` if there is none.
    committed: Option<i64>,
}

type PartitionStates = BTreeMap<Partition, PartitionState>;

/// The position at which each partition resumes after a rebalance, if it is known without querying the
/// leader.
///
/// This member's own position wins while the committed offset is unchanged, because a commit may have failed
/// or be disabled. A different committed offset comes from another client, which has consumed the partition
/// in the meantime or reset the group's offsets.
fn resume_positions(
    states: &PartitionStates,
    committed: &BTreeMap<Partition, Committed>,
    assigned: &[Partition],
) -> BTreeMap<Partition, FetchPosition> {
    let position = |partition: &Partition| {
        let offset = committed.get(partition);
        match states.get(partition) {
            Some(known) if known.committed == offset.map(|commit| commit.offset) => {
                Some(known.position)
            }
            _ => offset.map(|commit| FetchPosition { offset: commit.offset, epoch: commit.epoch }),
        }
    };
    assigned
        .iter()
        .filter_map(|partition| Some((partition.clone(), position(partition)?)))
        .collect()
}

/// Why consumption of an assignment stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopReason {
    Rejoin,
    End(Flow),
}

/// Consumes one assignment of a group member.
struct GroupConsumer<'a> {
    client: &'a Arc<Client>,
    settings: &'a GroupSettings,
    plan: &'a ConsumePlan,
    member: &'a Member,
    written: WrittenPositions,
}

pub(super) async fn run(
    client: &Arc<Client>,
    settings: GroupSettings,
    plan: &ConsumePlan,
    sink: &mut Sink,
    skipped: &mut UnavailablePartitions,
    interrupt: &Interrupt,
) -> Result<Flow, Failure> {
    let mut member = Member::new(Arc::clone(client), settings.member.clone());
    let mut backoff: Option<Backoff> = None;
    let mut states = PartitionStates::new();
    loop {
        let Ok(joined) = interrupt.until_signal(member.join()).await else {
            // Otherwise the partitions stay assigned until the session times out.
            member.leave().await.ok();
            return Ok(Flow::Interrupted);
        };
        let assigned = match joined {
            Ok(assigned) => assigned,
            // The coordinator is down; the group will soon have a new one.
            Err(error) if error.retriable() => {
                let now = Instant::now();
                let retry = Backoff::after_failure(backoff, now);
                backoff = Some(retry);
                if retry.failing_for(now) >= settings.retry_limit(&error) {
                    return Err(error.into());
                }
                interrupt.until_signal(tokio::time::sleep_until(retry.retry_at())).await.ok();
                continue;
            }
            Err(error) => return Err(settings.explain_fencing(error.into())),
        };
        backoff = None;
        let written = sink.written();
        written.reset(BTreeMap::new());
        let consumer =
            GroupConsumer { client, settings: &settings, plan, member: &member, written };
        let result = tokio::select! {
            result = consumer.consume(&assigned, &mut states, sink, skipped) => result,
            () = interrupt.received() => Ok(StopReason::End(Flow::Interrupted)),
        };
        // Records written before a failure are still committed.
        let (reason, failure) = match result {
            Ok(reason) => (reason, None),
            Err(failure) => (StopReason::End(Flow::Done), Some(settings.explain_fencing(failure))),
        };
        consumer.stop_output(sink, interrupt).await;
        if let Err(failure) = consumer.commit(&mut states).await {
            let failure = settings.explain_fencing(failure);
            warn(&format!("the last offsets could not be committed: {}", failure.message));
        }
        if let StopReason::End(flow) = reason {
            // Errors do not matter: leaving only saves the other members from waiting for the session
            // timeout.
            member.leave().await.ok();
            return failure.map_or(Ok(flow), Err);
        }
    }
}

impl GroupConsumer<'_> {
    /// Consumes the assigned partitions until the group rebalances or the end is reached.
    async fn consume(
        &self,
        assigned: &[Partition],
        states: &mut PartitionStates,
        sink: &mut Sink,
        skipped: &mut UnavailablePartitions,
    ) -> Result<StopReason, Failure> {
        let start = tokio::select! {
            start = self.init_positions(assigned, states, skipped) => start?,
            result = self.heartbeat_loop() => return result.map(|()| StopReason::Rejoin),
        };
        // A member without partitions waits for a rebalance, unless `--exit-at-end` is given.
        let awaits_skipped = !self.plan.is_bounded() && !skipped.is_empty();
        let waits = (assigned.is_empty() && !self.plan.exit_at_end)
            || (awaits_skipped && start.0.is_empty());
        if awaits_skipped {
            skipped.warn();
        }
        let reading = async {
            let (spans, epochs) = start;
            let mut fetcher =
                Fetcher::resume(Arc::clone(self.client), self.plan.fetch, spans, &epochs);
            if waits { std::future::pending().await } else { sink.write_all(&mut fetcher).await }
        };
        tokio::select! {
            flow = reading => flow.map(StopReason::End),
            result = self.heartbeat_loop() => result.map(|()| StopReason::Rejoin),
            result = self.auto_commit_loop(states) => result.map(|()| StopReason::Rejoin),
            result = self.watch_partitions() => result.map(|()| StopReason::Rejoin),
            result = skipped.wait_for_any(self.client, self.plan), if awaits_skipped => {
                result.map(|_| StopReason::Rejoin)
            }
        }
    }

    /// Resolves each partition's start offset and records it as the partition's position.
    async fn init_positions(
        &self,
        assigned: &[Partition],
        states: &mut PartitionStates,
        skipped: &mut UnavailablePartitions,
    ) -> Result<(BTreeMap<Partition, FetchRange>, BTreeMap<Partition, i32>), Failure> {
        let committed = match assigned {
            [] => BTreeMap::new(),
            _ => self.member.committed().await?,
        };
        let known = resume_positions(states, &committed, assigned);
        // Query the leaders only when necessary, because they may be unavailable.
        let unknown =
            |partition: &&Partition| self.plan.is_bounded() || !known.contains_key(*partition);
        let to_resolve: Vec<Partition> = assigned.iter().filter(unknown).cloned().collect();
        let (mut spans, unavailable) = spans::resolve(self.client, self.plan, &to_resolve).await?;
        *skipped = unavailable;
        let mut positions = BTreeMap::new();
        for partition in assigned.iter().filter(|partition| !skipped.contains(partition)) {
            let span =
                spans.entry(partition.clone()).or_insert(FetchRange { from: 0, until: None });
            let position =
                known.get(partition).copied().unwrap_or_else(|| FetchPosition::at(span.from));
            span.from = position.offset;
            positions.insert(partition.clone(), position);
        }
        *states = positions
            .iter()
            .map(|(partition, position)| {
                let committed = committed.get(partition).map(|committed| committed.offset);
                (partition.clone(), PartitionState { position: *position, committed })
            })
            .collect();
        let epochs =
            positions.iter().map(|(partition, position)| (partition.clone(), position.epoch));
        let epochs = epochs.collect();
        self.written.reset(positions);
        Ok((spans, epochs))
    }

    /// Sends heartbeats until the member has to rejoin.
    async fn heartbeat_loop(&self) -> Result<(), Failure> {
        let mut heartbeats = ticker(self.settings.heartbeat_interval);
        loop {
            heartbeats.tick().await;
            if self.member.heartbeat().await? == MemberStatus::Rejoin {
                return Ok(());
            }
        }
    }

    async fn auto_commit_loop(&self, states: &mut PartitionStates) -> Result<(), Failure> {
        let Some(period) = self.settings.commit_interval else {
            return std::future::pending().await;
        };
        // The first tick is immediate, so the start positions are committed too.
        let mut ticks = ticker(period);
        loop {
            ticks.tick().await;
            if self.commit(states).await? == MemberStatus::Rejoin {
                return Ok(());
            }
        }
    }

    /// Records every position, and commits those that have changed.
    async fn commit(&self, states: &mut PartitionStates) -> Result<MemberStatus, Failure> {
        let mut changed = BTreeMap::new();
        for (partition, position) in self.written.positions() {
            if let Some(state) = states.get_mut(&partition) {
                state.position = position;
                if state.committed != Some(position.offset) {
                    changed.insert(partition, position);
                }
            }
        }
        if self.settings.commit_interval.is_none() {
            return Ok(MemberStatus::Stable);
        }
        let status = self.member.commit(&changed).await?;
        if status == MemberStatus::Stable {
            for (partition, position) in changed {
                if let Some(state) = states.get_mut(&partition) {
                    state.committed = Some(position.offset);
                }
            }
        }
        Ok(status)
    }

    /// Returns when there are new partitions that are not assigned to any member.
    async fn watch_partitions(&self) -> Result<(), Failure> {
        let mut ticks = ticker(self.settings.metadata_age);
        ticks.reset();
        loop {
            ticks.tick().await;
            match self.member.needs_rebalance().await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                // Retry at the next tick.
                Err(error) if error.retriable() => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Stops the output at a record boundary. A slow reader of stdout delays this, so heartbeats continue
    /// meanwhile. After a signal it gives up early, to leave time for the commit.
    async fn stop_output(&self, sink: &Sink, interrupt: &Interrupt) {
        let timeout = async {
            interrupt.received().await;
            tokio::time::sleep(INTERRUPT_TIMEOUT).await;
        };
        let heartbeats = async {
            let mut heartbeats = ticker(self.settings.heartbeat_interval);
            loop {
                heartbeats.tick().await;
                // Ignore the result: the member already knows about the rebalance.
                self.member.heartbeat().await.ok();
            }
        };
        tokio::select! {
            () = sink.halt() => {}
            () = heartbeats => {}
            () = timeout => {}
        }
    }
}

fn ticker(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_position_wins_until_another_client_commits() {
        let partition = |index: i32| ("t".to_owned(), index);
        let known = |position: i64, committed| PartitionState {
            position: FetchPosition::at(position),
            committed,
        };
        let states = PartitionStates::from([
            (partition(0), known(50, Some(40))),
            (partition(1), known(50, Some(40))),
            (partition(2), known(50, None)),
            (partition(3), known(50, Some(40))),
        ]);
        let committed = BTreeMap::from([
            (partition(0), Committed::at(40)),
            (partition(1), Committed::at(60)),
            (partition(4), Committed { epoch: 3, ..Committed::at(7) }),
        ]);
        let assigned: Vec<Partition> = (0..6).map(partition).collect();
        let positions = resume_positions(&states, &committed, &assigned);
        let expected = BTreeMap::from([
            (partition(0), FetchPosition::at(50)),
            (partition(1), FetchPosition::at(60)),
            (partition(2), FetchPosition::at(50)),
            (partition(4), FetchPosition { offset: 7, epoch: 3 }),
        ]);
        assert_eq!(positions, expected, "partition 3 was revoked, and 5 has no committed offset");
    }
}
