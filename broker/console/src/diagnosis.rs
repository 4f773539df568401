//! Diagnoses why a consumer group is stuck or lagging.
//!
//! Returns the causes in the order in which an operator would check them, each with advice. This module is
//! pure. It does not guess: a cause is reported only if the data shows it.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::group_status::{MissingTopic, PartitionStatus};
use crate::refetch::FetchPattern;
use crate::transactions::OpenTxn;

/// A member with unread records and no progress for this long counts as stuck. Clients auto-commit every 5 s.
const STUCK_AFTER_MS: i64 = 8_000;

/// The input of the diagnosis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupStatus<'a> {
    pub(crate) now: i64,
    pub(crate) state: &'a str,
    /// `None` if the members are unknown.
    pub(crate) members: Option<usize>,
    pub(crate) partitions: &'a [PartitionStatus],
    pub(crate) missing: &'a [MissingTopic],
    /// A broker did not report the group's offsets or a partition's bounds.
    pub(crate) has_gap: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Cause {
    UpToDate,
    Unanswered,
    #[serde(rename = "nobody-there")]
    NoConsumers,
    /// A share group has no members.
    NoWorkers,
    /// A share group's records wait for a retry backoff or a delivery delay.
    NotDue,
    /// The group has no members, and a mirror copies its offsets.
    Mirrored,
    Rebalancing,
    Missing,
    Failing,
    Transaction,
    Hanging,
    Stuck,
    Deleted,
    Unassigned,
    NothingCommitted,
    Slow,
}

/// A cause with its explanation and advice, and the record to inspect if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Reason {
    pub(crate) cause: Cause,
    #[serde(rename = "says")]
    pub(crate) explanation: String,
    #[serde(rename = "cure")]
    pub(crate) advice: String,
    /// The topic, partition and offset of the record to inspect.
    pub(crate) look: Option<(String, i32, String)>,
    /// The transaction that has to end.
    pub(crate) transaction: Option<String>,
    /// When the transaction times out, in milliseconds since 1970.
    pub(crate) ends: Option<i64>,
    /// The number of partitions affected.
    pub(crate) partitions: usize,
    /// Milliseconds since 1970.
    pub(crate) since: Option<i64>,
}

pub(crate) fn diagnose(group: &GroupStatus<'_>) -> Vec<Reason> {
    let behind: Vec<&PartitionStatus> =
        group.partitions.iter().filter(|status| status.end > status.position()).collect();
    let group_reason = |cause, explanation: &str, advice: &str, since| Reason {
        cause,
        explanation: explanation.to_owned(),
        advice: advice.to_owned(),
        look: None,
        transaction: None,
        ends: None,
        partitions: behind.len(),
        since,
    };
    if group.has_gap {
        let explanation = "A broker is not responding, so the group's current position is unknown.";
        let advice = "This page retries every few seconds. If this persists, look at Brokers for one that is \
                    offline, and at the topic for a partition without a leader.";
        return vec![group_reason(Cause::Unanswered, explanation, advice, None)];
    }
    let mut all: Vec<Reason> = group.missing.iter().map(missing).collect();
    if group.partitions.is_empty() {
        if all.is_empty() {
            let explanation = "The group has committed no offset yet.";
            let advice = "It commits once it has read something. With enable.auto.commit=false the \
                        application has to commit by itself.";
            all.push(group_reason(Cause::NothingCommitted, explanation, advice, None));
        }
        return all;
    }
    if behind.is_empty() {
        if all.is_empty() {
            let explanation = "No lag: the group has read everything.";
            all.push(group_reason(Cause::UpToDate, explanation, "", None));
        }
        return all;
    }
    let last_commit = group.partitions.iter().filter_map(|status| status.last_commit).max();
    if group.members == Some(0) || matches!(group.state, "Empty" | "Dead") {
        let explanation =
            "The group has no active consumers: none is running, or none can reach the broker.";
        let advice = "Start the application with this group.id, and check its log if it exits.";
        return vec![group_reason(Cause::NoConsumers, explanation, advice, last_commit)];
    }
    let state = group.state.to_lowercase();
    if state.contains("rebalance") || state == "assigning" || state == "reconciling" {
        let explanation = "The group is rebalancing, which pauses consumption.";
        let advice = "This takes seconds. If it does not end, a member is slow to rejoin: look \
            for one whose poll() takes longer than max.poll.interval.ms.";
        all.push(group_reason(Cause::Rebalancing, explanation, advice, last_commit));
    }
    let mut by_cause: BTreeMap<Cause, Vec<&PartitionStatus>> = BTreeMap::new();
    for standing in behind {
        by_cause.entry(cause_of(standing, group)).or_default().push(standing);
    }
    all.extend(by_cause.into_iter().map(|(cause, statuses)| build_reason(cause, &statuses, group)));
    all
}

fn missing(missing: &MissingTopic) -> Reason {
    let MissingTopic { topic, reader, last_commit } = missing;
    let (explanation, advice) = match last_commit {
        Some(_) => (
            format!("The topic “{topic}” was deleted, and {reader} still subscribes to it."),
            "Create the topic again, or take its name out of the application.",
        ),
        None => (
            format!("{reader} subscribes to the topic “{topic}”, which does not exist."),
            "Create the topic, or correct its name in the application.",
        ),
    };
    Reason {
        cause: Cause::Missing,
        explanation,
        advice: advice.to_owned(),
        look: None,
        transaction: None,
        ends: None,
        partitions: 0,
        since: *last_commit,
    }
}

fn cause_of(status: &PartitionStatus, group: &GroupStatus<'_>) -> Cause {
    if status.position() < status.start {
        return Cause::Deleted;
    }
    if status.stable.is_some_and(|stable| status.position() >= stable && stable < status.end) {
        return Cause::Transaction;
    }
    if group.members.is_some() && status.reader.is_none() {
        return Cause::Unassigned;
    }
    let long_ago = |time: Option<i64>| time.is_none_or(|time| group.now - time > STUCK_AFTER_MS);
    match status.pattern {
        // A member that has just started may fetch the same offset twice. Refetches of another record may
        // come from another group, and the user must not be led to skip records that this group has not read.
        // A transaction marker may precede the record, so the next offset counts too.
        FetchPattern::Repeated(offset)
            if status.committed.is_none_or(|at| {
                (at..=at.saturating_add(1)).contains(&offset) && long_ago(status.last_progress)
            }) =>
        {
            return Cause::Failing;
        }
        _ if status.committed.is_none() => return Cause::NothingCommitted,
        _ => {}
    }
    let waits_long = status.pending_since.is_some_and(|since| group.now - since > STUCK_AFTER_MS);
    match status.pattern {
        _ if !waits_long || !long_ago(status.last_progress) => Cause::Slow,
        // Auto-commit happens in poll(), so a hanging consumer does not commit.
        FetchPattern::Once if long_ago(status.last_commit) => Cause::Hanging,
        _ => Cause::Stuck,
    }
}

/// Describes the partition with the most lag, and counts the others with the same cause.
fn build_reason(cause: Cause, statuses: &[&PartitionStatus], group: &GroupStatus<'_>) -> Reason {
    let worst = statuses.iter().max_by_key(|status| status.end - status.position());
    let (place, at) = worst.map_or_else(Default::default, |status| {
        let more = match statuses.len() - 1 {
            0 => String::new(),
            1 => " and one more".to_owned(),
            more => format!(" and {more} more"),
        };
        let at = match status.pattern {
            FetchPattern::Repeated(offset) if cause == Cause::Failing => offset,
            _ => status.position(),
        };
        (format!("partition {} of “{}”{more}", status.partition.1, status.partition.0), at)
    });
    let reader = worst.and_then(|status| status.reader.as_deref()).unwrap_or("a member");
    let txn = worst
        .and_then(|status| status.blocking_txn.as_ref())
        .filter(|_| cause == Cause::Transaction);
    let (explanation, advice) = match txn {
        Some(OpenTxn { name, .. }) => (
            format!("The open transaction “{name}” blocks later records on {place}."),
            "Its producer has to commit or abort it: if it is gone, abort it here.",
        ),
        None => describe_cause(cause, reader, &place, at),
    };
    let advice = worst.and_then(|status| specific_advice(cause, status, group)).unwrap_or(advice);
    let is_at_record =
        matches!(cause, Cause::Failing | Cause::Hanging | Cause::Stuck | Cause::Unassigned);
    let since = match cause {
        Cause::Failing | Cause::Hanging | Cause::Stuck => {
            statuses.iter().filter_map(|status| status.last_progress.or(status.pending_since)).min()
        }
        Cause::Transaction => txn.and_then(|txn| txn.started),
        _ => statuses.iter().filter_map(|status| status.pending_since).min(),
    };
    Reason {
        cause,
        explanation,
        advice: advice.to_owned(),
        look: worst
            .filter(|_| is_at_record)
            .map(|status| (status.partition.0.to_string(), status.partition.1, at.to_string())),
        transaction: txn.map(|txn| txn.name.clone()),
        ends: txn.and_then(|txn| txn.expires),
        partitions: statuses.len(),
        since,
    }
}

/// Advice that fits this case better than the general advice from [`describe_cause`].
fn specific_advice(
    cause: Cause,
    status: &PartitionStatus,
    group: &GroupStatus<'_>,
) -> Option<&'static str> {
    let partitions =
        || group.partitions.iter().filter(|other| other.partition.0 == status.partition.0).count();
    match cause {
        // A consumer beyond one for each partition would get nothing to read.
        Cause::Slow if group.members.is_some_and(|members| partitions() > members) => Some(
            "If the lag does not shrink, add consumers to the group, up to one for each partition, or \
             process each record faster.",
        ),
        // Observing for longer would reveal nothing more, so the advice does not promise a result.
        Cause::Stuck if status.pattern != FetchPattern::Unknown => Some(
            "It is unclear whether the application fails on this record or hangs. It may have \
             paused the partition, or be retrying the record without fetching it again: check \
             its log.",
        ),
        _ => None,
    }
}

/// The explanation and advice for a cause that concerns one member or partition.
fn describe_cause(cause: Cause, reader: &str, place: &str, at: i64) -> (String, &'static str) {
    match cause {
        Cause::Failing => (
            format!("{reader} reads the record at offset {at} again and again, on {place}."),
            "The application fails on this record: its log says why. First fix the application and \
             restart it: then no record is lost.",
        ),
        Cause::Transaction => (
            format!("An open transaction blocks later records on {place}."),
            "Consumers with read_committed wait until its producer commits or aborts it.",
        ),
        Cause::Hanging => (
            format!(
                "{reader} received the record at offset {at} and stopped fetching, on {place}."
            ),
            "The application is connected, but hangs on this record or no longer calls poll(). First restart \
             it: it gets this record again, and none is lost. A thread dump before that shows where it hangs.",
        ),
        Cause::Stuck => (
            format!("{reader} is assigned {place} and is stuck at offset {at}."),
            "The application fails on this record or hangs on it. This page watches it for up to ten \
             seconds to tell which.",
        ),
        Cause::Deleted => (
            format!("Records that were not read yet have been deleted by retention on {place}."),
            "The consumer continues where auto.offset.reset says. Raise retention.ms if this must not happen.",
        ),
        Cause::Unassigned => (
            format!("No member of the group reads {place}."),
            "The members subscribe to other topics, or assign their partitions manually.",
        ),
        Cause::NothingCommitted => (
            format!("{reader} is assigned {place} and has committed nothing there yet."),
            "A new group begins where auto.offset.reset says: unless that is earliest, it waits for new \
             records. With enable.auto.commit=false the application has to commit by itself.",
        ),
        _ => (
            format!("{reader} reads {place} and makes progress, but has lag."),
            "If the lag does not shrink, process each record faster.",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn partition_status(index: i32, committed: i64) -> PartitionStatus {
        PartitionStatus {
            partition: (Arc::from("orders"), index),
            committed: Some(committed),
            start: 10,
            end: 50,
            stable: Some(50),
            last_commit: Some(95_000),
            last_progress: Some(95_000),
            pending_since: Some(90_000),
            reader: Some("app-1 on 10.0.0.1".to_owned()),
            pattern: FetchPattern::Unknown,
            blocking_txn: None,
        }
    }

    fn group_status<'a>(
        state: &'a str,
        members: usize,
        partitions: &'a [PartitionStatus],
    ) -> GroupStatus<'a> {
        GroupStatus {
            now: 100_000,
            state,
            members: Some(members),
            partitions,
            missing: &[],
            has_gap: false,
        }
    }

    fn causes(state: &str, members: usize, partitions: &[PartitionStatus]) -> Vec<Cause> {
        diagnose(&group_status(state, members, partitions))
            .into_iter()
            .map(|reason| reason.cause)
            .collect()
    }

    #[test]
    fn each_cause_is_distinguished() {
        let one = |change: fn(&mut PartitionStatus)| {
            let mut status = partition_status(0, 20);
            change(&mut status);
            causes("Stable", 1, &[status])
        };
        assert_eq!(causes("Stable", 1, &[]), [Cause::NothingCommitted]);
        let unanswered = diagnose(&GroupStatus { has_gap: true, ..group_status("Stable", 1, &[]) });
        assert_eq!(
            unanswered.iter().map(|reason| reason.cause).collect::<Vec<_>>(),
            [Cause::Unanswered]
        );
        assert_eq!(causes("Stable", 1, &[partition_status(0, 50)]), [Cause::UpToDate]);
        assert_eq!(causes("Empty", 0, &[partition_status(0, 20)]), [Cause::NoConsumers]);
        assert_eq!(
            causes("PreparingRebalance", 2, &[partition_status(0, 20)]),
            [Cause::Rebalancing, Cause::Slow]
        );
        assert_eq!(one(|status| status.committed = Some(5)), [Cause::Deleted]);
        assert_eq!(one(|status| status.stable = Some(20)), [Cause::Transaction]);
        assert_eq!(one(|status| status.reader = None), [Cause::Unassigned]);
        assert_eq!(one(|status| status.committed = None), [Cause::NothingCommitted]);
        let young = |status: &mut PartitionStatus| {
            (status.last_progress, status.pending_since) = (None, Some(95_000));
        };
        assert_eq!(one(young), [Cause::Slow], "the record is seconds old");
        assert_eq!(one(|_| ()), [Cause::Slow]);
    }

    #[test]
    fn a_consumer_without_progress_is_failing_hanging_or_undetermined() {
        let one = |pattern, last_commit| {
            let times = (Some(1000), Some(2000));
            let mut status = PartitionStatus { pattern, last_commit, ..partition_status(0, 20) };
            (status.last_progress, status.pending_since) = times;
            causes("Stable", 1, &[status])
        };
        assert_eq!(one(FetchPattern::Unknown, Some(1000)), [Cause::Stuck]);
        assert_eq!(one(FetchPattern::Repeated(20), Some(1000)), [Cause::Failing]);
        assert_eq!(one(FetchPattern::Once, Some(1000)), [Cause::Hanging]);
        // The consumer keeps committing the same offset, so it still calls poll().
        assert_eq!(one(FetchPattern::Repeated(20), Some(99_000)), [Cause::Failing]);
        assert_eq!(one(FetchPattern::Once, Some(99_000)), [Cause::Stuck]);
        assert_eq!(one(FetchPattern::Repeated(21), Some(1000)), [Cause::Failing], "after a marker");
        assert_eq!(
            one(FetchPattern::Repeated(30), Some(1000)),
            [Cause::Stuck],
            "another group is refetching"
        );
        let first = PartitionStatus {
            committed: None,
            pattern: FetchPattern::Repeated(10),
            ..partition_status(0, 0)
        };
        assert_eq!(causes("Stable", 1, &[first]), [Cause::Failing], "on its very first record");
    }

    #[test]
    fn a_reason_points_at_the_partition_with_the_most_lag() {
        let (mut one, mut other) = (partition_status(0, 45), partition_status(3, 12));
        (one.last_progress, other.last_progress) = (Some(9000), Some(8000));
        (one.pending_since, other.pending_since) = (Some(10_000), Some(10_000));
        // Another group refetches this offset.
        other.pattern = FetchPattern::Repeated(30);
        let statuses = [one, other];
        let reasons = diagnose(&group_status("Stable", 1, &statuses));
        let [reason] = &reasons[..] else { panic!("{reasons:?}") };
        assert_eq!(
            reason.explanation,
            "app-1 on 10.0.0.1 is assigned partition 3 of “orders” and one more and is stuck at \
             offset 12."
        );
        assert_eq!(reason.look, Some(("orders".to_owned(), 3, "12".to_owned())));
        assert_eq!((reason.partitions, reason.since), (2, Some(8000)));
    }

    #[test]
    fn more_consumers_are_advised_only_where_they_would_get_a_partition() {
        let advises = |members, statuses: &[PartitionStatus]| {
            let all = diagnose(&GroupStatus { members, ..group_status("Stable", 0, statuses) });
            assert_eq!(all[0].cause, Cause::Slow);
            all[0].advice.contains("add consumers")
        };
        let two = [partition_status(0, 20), partition_status(1, 50)];
        assert!(advises(Some(1), &two));
        assert!(!advises(Some(2), &two));
        assert!(!advises(Some(1), &two[..1]));
        assert!(!advises(None, &two), "the count is unknown");
    }

    #[test]
    fn a_diagnosis_is_promised_only_while_the_fetch_pattern_is_unknown() {
        let promises = |pattern| {
            let statuses =
                [PartitionStatus { pattern, last_progress: Some(1000), ..partition_status(0, 20) }];
            let all = diagnose(&group_status("Stable", 1, &statuses));
            assert_eq!(all[0].cause, Cause::Stuck);
            all[0].advice.contains("up to ten seconds")
        };
        assert!(promises(FetchPattern::Unknown));
        assert!(!promises(FetchPattern::Once));
    }

    #[test]
    fn a_topic_or_a_transaction_is_named() {
        let txn =
            OpenTxn { name: "transfer".to_owned(), started: Some(5000), expires: Some(65_000) };
        let statuses = [PartitionStatus {
            stable: Some(20),
            blocking_txn: Some(txn),
            ..partition_status(0, 20)
        }];
        let held = &diagnose(&group_status("Stable", 1, &statuses))[0];
        assert_eq!((held.transaction.as_deref(), held.ends), (Some("transfer"), Some(65_000)));
        assert!(held.explanation.contains("transaction “transfer”"), "{}", held.explanation);
        let gone = |last_commit| {
            let (topic, reader) = ("orders".to_owned(), "app-1".to_owned());
            let missing = [MissingTopic { topic, reader, last_commit }];
            let reasons =
                diagnose(&GroupStatus { missing: &missing, ..group_status("Stable", 1, &[]) });
            let [reason] = &reasons[..] else { panic!("{reasons:?}") };
            reason.explanation.clone()
        };
        assert_eq!(
            gone(Some(1)),
            "The topic “orders” was deleted, and app-1 still subscribes to it."
        );
        assert_eq!(gone(None), "app-1 subscribes to the topic “orders”, which does not exist.");
    }
}
