//! A member of a consumer group, for `consume --group` and `kafka-console-consumer`.
//!
//! It joins, decides where each partition resumes, sends heartbeats, commits and leaves. The caller fetches
//! and prints, and repeats these steps after each rebalance:
//!
//! ```text
//!   join ──> resume ──> begin ──> until_rejoin, beside the caller's fetches ──> commit
//! ```
//!
//! Partition assignment is in the client's `member` module.
//! Invariants: a commit covers only records that were written to stdout; every partition gets a committed
//! offset as soon as it is assigned, so the next member resumes there and not at a later end offset.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::backoff::Backoff;
use ottla_client::error::ClientError;
use ottla_client::fetcher::FetchPosition;
use ottla_client::groups::Committed;
use ottla_client::member::{Member, MemberSettings, MemberStatus};
use ottla_client::offsets::Partition;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use crate::failure::Failure;
use crate::settings::Settings;
use crate::written_positions::WrittenPositions;

#[derive(Clone, Debug)]
pub(crate) struct GroupSettings {
    member: MemberSettings,
    heartbeat_interval: Duration,
    /// `None` disables commits.
    commit_interval: Option<Duration>,
    /// How often the group leader checks for new partitions.
    metadata_age: Duration,
    /// The value of `--timeout`.
    timeout: Option<Duration>,
    /// Whether consumption goes on after a periodic commit was refused, as in Kafka's tool.
    pub(crate) ignores_failed_commits: bool,
}

impl GroupSettings {
    /// Says why a static member was fenced. Other failures are unchanged.
    pub(crate) fn explain_fencing(&self, failure: Failure) -> Failure {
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

pub(crate) fn settings(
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
        ignores_failed_commits: false,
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

/// What the group and this member know of the partitions of a new assignment.
#[derive(Debug)]
pub(crate) struct Resumed {
    /// The caller finds a start for the other partitions.
    pub(crate) positions: BTreeMap<Partition, FetchPosition>,
    committed: BTreeMap<Partition, Committed>,
}

impl From<BTreeMap<Partition, FetchPosition>> for Resumed {
    /// For a consumer without a group.
    fn from(positions: BTreeMap<Partition, FetchPosition>) -> Self {
        Self { positions, committed: BTreeMap::new() }
    }
}

pub(crate) struct GroupConsumer {
    client: Arc<Client>,
    settings: GroupSettings,
    member: Member,
    written: WrittenPositions,
    states: RefCell<PartitionStates>,
}

impl GroupConsumer {
    pub(crate) fn new(
        client: &Arc<Client>,
        settings: GroupSettings,
        written: WrittenPositions,
    ) -> Self {
        let member = Member::new(Arc::clone(client), settings.member.clone());
        Self { client: Arc::clone(client), settings, member, written, states: RefCell::default() }
    }

    pub(crate) fn topics(&self) -> &[String] {
        &self.settings.member.topics
    }

    /// Leaves the group, to join it again with other topics. The positions stay known.
    pub(crate) async fn subscribe(&mut self, topics: Vec<String>) {
        self.leave().await;
        self.settings.member.topics = topics;
        self.member = Member::new(Arc::clone(&self.client), self.settings.member.clone());
    }

    /// Returns the assigned partitions. Nothing more is committed until [`Self::begin`].
    pub(crate) async fn join(&mut self) -> Result<Vec<Partition>, ClientError> {
        self.written.reset(BTreeMap::new());
        let mut backoff = None;
        loop {
            let error = match self.member.join().await {
                // The coordinator is down; the group will soon have a new one.
                Err(error) if error.retriable() => error,
                joined => return joined,
            };
            let now = Instant::now();
            let retry = Backoff::after_failure(backoff, now);
            backoff = Some(retry);
            if retry.failing_for(now) >= self.settings.retry_limit(&error) {
                return Err(error);
            }
            tokio::time::sleep_until(retry.retry_at()).await;
        }
    }

    pub(crate) async fn resume(&self, assigned: &[Partition]) -> Result<Resumed, ClientError> {
        let committed = match assigned {
            [] => BTreeMap::new(),
            _ => self.member.committed().await?,
        };
        let positions = resume_positions(&self.states.borrow(), &committed, assigned);
        Ok(Resumed { positions, committed })
    }

    /// Records where each partition that is read begins.
    pub(crate) fn begin(&self, resumed: &Resumed, positions: BTreeMap<Partition, FetchPosition>) {
        let states = positions.iter().map(|(partition, position)| {
            let committed = resumed.committed.get(partition).map(|committed| committed.offset);
            (partition.clone(), PartitionState { position: *position, committed })
        });
        self.states.replace(states.collect());
        self.written.reset(positions);
    }

    /// Sends heartbeats and commits periodically, until the member has to rejoin.
    pub(crate) async fn until_rejoin(&self) -> Result<(), ClientError> {
        tokio::select! {
            result = self.heartbeat_loop() => result,
            result = self.auto_commit_loop() => result,
            result = self.watch_partitions() => result,
        }
    }

    /// Sends heartbeats until the member has to rejoin.
    pub(crate) async fn heartbeat_loop(&self) -> Result<(), ClientError> {
        let mut heartbeats = ticker(self.settings.heartbeat_interval);
        loop {
            heartbeats.tick().await;
            if self.member.heartbeat().await? == MemberStatus::Rejoin {
                return Ok(());
            }
        }
    }

    async fn auto_commit_loop(&self) -> Result<(), ClientError> {
        let Some(period) = self.settings.commit_interval else {
            return std::future::pending().await;
        };
        // The first tick is immediate, so the start positions are committed too.
        let mut ticks = ticker(period);
        loop {
            ticks.tick().await;
            match self.commit().await {
                Ok(MemberStatus::Rejoin) => return Ok(()),
                Err(error) if !self.settings.ignores_failed_commits => return Err(error),
                _ => {}
            }
        }
    }

    /// Records every position, and commits those that have changed.
    pub(crate) async fn commit(&self) -> Result<MemberStatus, ClientError> {
        let mut changed = BTreeMap::new();
        for (partition, position) in self.written.positions() {
            if let Some(state) = self.states.borrow_mut().get_mut(&partition) {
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
                if let Some(state) = self.states.borrow_mut().get_mut(&partition) {
                    state.committed = Some(position.offset);
                }
            }
        }
        Ok(status)
    }

    /// Returns when there are new partitions that are not assigned to any member.
    async fn watch_partitions(&self) -> Result<(), ClientError> {
        let mut ticks = ticker(self.settings.metadata_age);
        ticks.reset();
        loop {
            ticks.tick().await;
            match self.member.needs_rebalance().await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                // Retry at the next tick.
                Err(error) if error.retriable() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Keeps the session alive while the caller finishes its output. It never returns.
    pub(crate) async fn keep_alive(&self) {
        let mut heartbeats = ticker(self.settings.heartbeat_interval);
        loop {
            heartbeats.tick().await;
            // Ignore the result: the member already knows about the rebalance.
            self.member.heartbeat().await.ok();
        }
    }

    /// Errors do not matter: leaving only saves the other members from waiting for the session timeout.
    pub(crate) async fn leave(&self) {
        self.member.leave().await.ok();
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
