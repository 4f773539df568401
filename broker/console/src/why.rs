//! Why a group stands still, or is behind.
//!
//! Owns: the reasons, in the order in which one would look for them, with what to do. Pure. Never: guesses:
//! where nothing is known, nothing is said.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::again::Reading;
use crate::standing::{Missing, Standing};
use crate::transactions::Holder;

/// A member that gets no further for so long does not get on, if there is something to read: clients commit
/// every 5 s by themselves.
const STUCK_AFTER_MS: i64 = 8_000;

/// What is known of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Known<'a> {
    pub(crate) now: i64,
    pub(crate) state: &'a str,
    /// `None` where nobody says.
    pub(crate) members: Option<usize>,
    pub(crate) standing: &'a [Standing],
    pub(crate) missing: &'a [Missing],
    /// A broker did not say where it stands, or how far a partition goes.
    pub(crate) has_gap: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Cause {
    UpToDate,
    Unanswered,
    NobodyThere,
    /// Of a share group.
    NoWorkers,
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

/// A reason, with a place to look at where there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Reason {
    pub(crate) cause: Cause,
    pub(crate) says: String,
    pub(crate) cure: String,
    /// Topic, partition and offset.
    pub(crate) look: Option<(String, i32, String)>,
    /// The transaction that has to end.
    pub(crate) transaction: Option<String>,
    /// When it is aborted by itself, in milliseconds since 1970.
    pub(crate) ends: Option<i64>,
    /// How many partitions it holds for.
    pub(crate) partitions: usize,
    /// Milliseconds since 1970.
    pub(crate) since: Option<i64>,
}

pub(crate) fn reasons(known: &Known<'_>) -> Vec<Reason> {
    let behind: Vec<&Standing> = known.standing.iter().filter(|of| of.end > of.at()).collect();
    let whole = |cause, says: &str, cure: &str, since| Reason {
        cause,
        says: says.to_owned(),
        cure: cure.to_owned(),
        look: None,
        transaction: None,
        ends: None,
        partitions: behind.len(),
        since,
    };
    if known.has_gap {
        let says = "A broker does not answer, so that it is not known where the group stands now.";
        let cure = "It is asked again every few seconds. If this stays, look at Brokers for one that is \
                    away, and at the topic for a partition without a leader.";
        return vec![whole(Cause::Unanswered, says, cure, None)];
    }
    let mut all: Vec<Reason> = known.missing.iter().map(missing).collect();
    if known.standing.is_empty() {
        if all.is_empty() {
            let says = "The group has committed no offset yet.";
            let cure = "It commits once it has read something. With enable.auto.commit=false the \
                        application has to commit by itself.";
            all.push(whole(Cause::NothingCommitted, says, cure, None));
        }
        return all;
    }
    if behind.is_empty() {
        if all.is_empty() {
            let says = "No lag: the group has read everything.";
            all.push(whole(Cause::UpToDate, says, "", None));
        }
        return all;
    }
    let last_commit = known.standing.iter().filter_map(|of| of.last_commit).max();
    if known.members == Some(0) || matches!(known.state, "Empty" | "Dead") {
        let says =
            "Nobody is connected: no consumer of this group runs, or none reaches the broker.";
        let cure = "Start the application with this group.id, and look into its log if it ends.";
        return vec![whole(Cause::NobodyThere, says, cure, last_commit)];
    }
    let state = known.state.to_lowercase();
    if state.contains("rebalance") || state == "assigning" || state == "reconciling" {
        let says = "The group is rebalancing; meanwhile nobody reads.";
        let cure = "This takes seconds. If it does not end, a member answers too late: look for one whose \
                    poll() takes longer than max.poll.interval.ms.";
        all.push(whole(Cause::Rebalancing, says, cure, last_commit));
    }
    let mut by_cause: BTreeMap<Cause, Vec<&Standing>> = BTreeMap::new();
    for standing in behind {
        by_cause.entry(cause_of(standing, known)).or_default().push(standing);
    }
    all.extend(by_cause.into_iter().map(|(cause, places)| reason(cause, &places, known)));
    all
}

fn missing(of: &Missing) -> Reason {
    let Missing { topic, reader, last_commit } = of;
    let (says, cure) = match last_commit {
        Some(_) => (
            format!("The topic “{topic}” was deleted, and {reader} still wants to read it."),
            "Create the topic again, or take its name out of the application.",
        ),
        None => (
            format!("{reader} wants to read the topic “{topic}”, which does not exist."),
            "Create the topic, or correct its name in the application.",
        ),
    };
    Reason {
        cause: Cause::Missing,
        says,
        cure: cure.to_owned(),
        look: None,
        transaction: None,
        ends: None,
        partitions: 0,
        since: *last_commit,
    }
}

fn cause_of(of: &Standing, known: &Known<'_>) -> Cause {
    if of.at() < of.start {
        return Cause::Deleted;
    }
    if of.stable.is_some_and(|stable| of.at() >= stable && stable < of.end) {
        return Cause::Transaction;
    }
    if known.members.is_some() && of.reader.is_none() {
        return Cause::Unassigned;
    }
    let long_ago = |time: Option<i64>| time.is_none_or(|time| known.now - time > STUCK_AFTER_MS);
    match of.reading {
        // A member that has just begun may do so twice. Whoever comes back to another record may be of
        // another group, and nobody is to skip what this one has not read; the mark of a transaction may
        // stand before the record.
        Reading::Again(offset)
            if of.committed.is_none_or(|at| {
                (at..=at.saturating_add(1)).contains(&offset) && long_ago(of.moved)
            }) =>
        {
            return Cause::Failing;
        }
        _ if of.committed.is_none() => return Cause::NothingCommitted,
        _ => {}
    }
    let waits_long = of.waits_since.is_some_and(|since| known.now - since > STUCK_AFTER_MS);
    match of.reading {
        _ if !waits_long || !long_ago(of.moved) => Cause::Slow,
        // Whoever commits by itself does so in poll().
        Reading::Once if long_ago(of.last_commit) => Cause::Hanging,
        _ => Cause::Stuck,
    }
}

/// Tells of the partition where most waits, and how many others are like it.
fn reason(cause: Cause, places: &[&Standing], known: &Known<'_>) -> Reason {
    let worst = places.iter().max_by_key(|of| of.end - of.at());
    let (place, at) = worst.map_or_else(Default::default, |of| {
        let more = match places.len() - 1 {
            0 => String::new(),
            1 => " and one more".to_owned(),
            more => format!(" and {more} more"),
        };
        let at = match of.reading {
            Reading::Again(offset) if cause == Cause::Failing => offset,
            _ => of.at(),
        };
        (format!("partition {} of “{}”{more}", of.place.1, of.place.0), at)
    });
    let reader = worst.and_then(|of| of.reader.as_deref()).unwrap_or("a member");
    let holder = worst.and_then(|of| of.holder.as_ref()).filter(|_| cause == Cause::Transaction);
    let (says, cure) = match holder {
        Some(Holder { name, .. }) => (
            format!("The open transaction “{name}” holds back what comes after it on {place}."),
            "Its producer has to commit or abort it: if it is gone, abort it here.",
        ),
        None => words(cause, reader, &place, at),
    };
    let cure = worst.and_then(|of| closer_cure(cause, of, known)).unwrap_or(cure);
    let is_at_record =
        matches!(cause, Cause::Failing | Cause::Hanging | Cause::Stuck | Cause::Unassigned);
    let since = match cause {
        Cause::Failing | Cause::Hanging | Cause::Stuck => {
            places.iter().filter_map(|of| of.moved.or(of.waits_since)).min()
        }
        Cause::Transaction => holder.and_then(|of| of.since),
        _ => places.iter().filter_map(|of| of.waits_since).min(),
    };
    Reason {
        cause,
        says,
        cure: cure.to_owned(),
        look: worst
            .filter(|_| is_at_record)
            .map(|of| (of.place.0.to_string(), of.place.1, at.to_string())),
        transaction: holder.map(|of| of.name.clone()),
        ends: holder.and_then(|of| of.ends),
        partitions: places.len(),
        since,
    }
}

/// A cure that fits better than the one that [`words`] has for every case of a cause.
fn closer_cure(cause: Cause, of: &Standing, known: &Known<'_>) -> Option<&'static str> {
    let partitions = || known.standing.iter().filter(|other| other.place.0 == of.place.0).count();
    match cause {
        // A consumer beyond one for each partition would get nothing to read.
        Cause::Slow if known.members.is_some_and(|members| partitions() > members) => Some(
            "If the lag does not shrink, add consumers to the group, up to one for each partition, or \
             process each record faster.",
        ),
        // Watching for longer would tell no more, so it is not promised.
        Cause::Stuck if of.reading != Reading::Unknown => Some(
            "Watching did not show whether the application fails on this record or hangs. It may have paused \
             the partition, or retry the record without fetching it again: look into its log.",
        ),
        _ => None,
    }
}

/// What is said where one member or partition is the cause.
fn words(cause: Cause, reader: &str, place: &str, at: i64) -> (String, &'static str) {
    match cause {
        Cause::Failing => (
            format!("{reader} reads the record at offset {at} again and again, on {place}."),
            "The application fails on this record: its log says why. First fix the application and \
             restart it: then no record is lost.",
        ),
        Cause::Transaction => (
            format!("An open transaction holds back what comes after it on {place}."),
            "Readers of committed records wait until its producer commits or aborts it.",
        ),
        Cause::Hanging => (
            format!("{reader} got the record at offset {at} and never came back, on {place}."),
            "The application is connected, but hangs on this record or no longer calls poll(). First restart \
             it: it gets this record again, and none is lost. A thread dump before that shows where it hangs.",
        ),
        Cause::Stuck => (
            format!("{reader} has {place} and gets no further than offset {at}."),
            "The application fails on this record or hangs on it. This page watches it for up to ten \
             seconds to tell which.",
        ),
        Cause::Deleted => (
            format!("Records that were not read yet have been deleted by retention on {place}."),
            "The consumer continues where auto.offset.reset says. Raise retention.ms if this must not happen.",
        ),
        Cause::Unassigned => (
            format!("No member of the group reads {place}."),
            "The members subscribe to other topics, or were given partitions by hand.",
        ),
        Cause::NothingCommitted => (
            format!("{reader} has {place} and has committed nothing there yet."),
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

    fn standing(index: i32, committed: i64) -> Standing {
        Standing {
            place: (Arc::from("orders"), index),
            committed: Some(committed),
            start: 10,
            end: 50,
            stable: Some(50),
            last_commit: Some(95_000),
            moved: Some(95_000),
            waits_since: Some(90_000),
            reader: Some("app-1 on 10.0.0.1".to_owned()),
            reading: Reading::Unknown,
            holder: None,
        }
    }

    fn known<'a>(state: &'a str, members: usize, standing: &'a [Standing]) -> Known<'a> {
        Known {
            now: 100_000,
            state,
            members: Some(members),
            standing,
            missing: &[],
            has_gap: false,
        }
    }

    fn causes(state: &str, members: usize, standing: &[Standing]) -> Vec<Cause> {
        reasons(&known(state, members, standing)).into_iter().map(|reason| reason.cause).collect()
    }

    #[test]
    fn each_cause_is_told_from_the_others() {
        let one = |change: fn(&mut Standing)| {
            let mut of = standing(0, 20);
            change(&mut of);
            causes("Stable", 1, &[of])
        };
        assert_eq!(causes("Stable", 1, &[]), [Cause::NothingCommitted]);
        let unanswered = reasons(&Known { has_gap: true, ..known("Stable", 1, &[]) });
        assert_eq!(unanswered.iter().map(|of| of.cause).collect::<Vec<_>>(), [Cause::Unanswered]);
        assert_eq!(causes("Stable", 1, &[standing(0, 50)]), [Cause::UpToDate]);
        assert_eq!(causes("Empty", 0, &[standing(0, 20)]), [Cause::NobodyThere]);
        assert_eq!(
            causes("PreparingRebalance", 2, &[standing(0, 20)]),
            [Cause::Rebalancing, Cause::Slow]
        );
        assert_eq!(one(|of| of.committed = Some(5)), [Cause::Deleted]);
        assert_eq!(one(|of| of.stable = Some(20)), [Cause::Transaction]);
        assert_eq!(one(|of| of.reader = None), [Cause::Unassigned]);
        assert_eq!(one(|of| of.committed = None), [Cause::NothingCommitted]);
        let young = |of: &mut Standing| (of.moved, of.waits_since) = (None, Some(95_000));
        assert_eq!(one(young), [Cause::Slow], "the record is seconds old");
        assert_eq!(one(|_| ()), [Cause::Slow]);
    }

    #[test]
    fn whoever_gets_no_further_fails_hangs_or_is_not_known_yet() {
        let one = |reading, last_commit| {
            let times = (Some(1000), Some(2000));
            let mut of = Standing { reading, last_commit, ..standing(0, 20) };
            (of.moved, of.waits_since) = times;
            causes("Stable", 1, &[of])
        };
        assert_eq!(one(Reading::Unknown, Some(1000)), [Cause::Stuck]);
        assert_eq!(one(Reading::Again(20), Some(1000)), [Cause::Failing]);
        assert_eq!(one(Reading::Once, Some(1000)), [Cause::Hanging]);
        // It commits the same offset all the time, and so it calls poll().
        assert_eq!(one(Reading::Again(20), Some(99_000)), [Cause::Failing]);
        assert_eq!(one(Reading::Once, Some(99_000)), [Cause::Stuck]);
        assert_eq!(one(Reading::Again(21), Some(1000)), [Cause::Failing], "behind a mark");
        assert_eq!(one(Reading::Again(30), Some(1000)), [Cause::Stuck], "another group does");
        let first = Standing { committed: None, reading: Reading::Again(10), ..standing(0, 0) };
        assert_eq!(causes("Stable", 1, &[first]), [Cause::Failing], "on its very first record");
    }

    #[test]
    fn a_reason_points_at_the_record_where_most_waits() {
        let (mut one, mut other) = (standing(0, 45), standing(3, 12));
        (one.moved, other.moved) = (Some(9000), Some(8000));
        (one.waits_since, other.waits_since) = (Some(10_000), Some(10_000));
        // Another group comes back to that one.
        other.reading = Reading::Again(30);
        let places = [one, other];
        let reasons = reasons(&known("Stable", 1, &places));
        let [reason] = &reasons[..] else { panic!("{reasons:?}") };
        assert_eq!(
            reason.says,
            "app-1 on 10.0.0.1 has partition 3 of “orders” and one more and gets no further than offset 12."
        );
        assert_eq!(reason.look, Some(("orders".to_owned(), 3, "12".to_owned())));
        assert_eq!((reason.partitions, reason.since), (2, Some(8000)));
    }

    #[test]
    fn more_consumers_are_advised_only_where_they_would_get_a_partition() {
        let advises = |members, places: &[Standing]| {
            let all = reasons(&Known { members, ..known("Stable", 0, places) });
            assert_eq!(all[0].cause, Cause::Slow);
            all[0].cure.contains("add consumers")
        };
        let two = [standing(0, 20), standing(1, 50)];
        assert!(advises(Some(1), &two));
        assert!(!advises(Some(2), &two));
        assert!(!advises(Some(1), &two[..1]));
        assert!(!advises(None, &two), "nobody says how many there are");
    }

    #[test]
    fn an_answer_is_promised_only_while_the_page_watches() {
        let promises = |reading| {
            let places = [Standing { reading, moved: Some(1000), ..standing(0, 20) }];
            let all = reasons(&known("Stable", 1, &places));
            assert_eq!(all[0].cause, Cause::Stuck);
            all[0].cure.contains("up to ten seconds")
        };
        assert!(promises(Reading::Unknown));
        assert!(!promises(Reading::Once));
    }

    #[test]
    fn a_topic_or_a_transaction_is_named() {
        let holder = Holder { name: "transfer".to_owned(), since: Some(5000), ends: Some(65_000) };
        let places = [Standing { stable: Some(20), holder: Some(holder), ..standing(0, 20) }];
        let held = &reasons(&known("Stable", 1, &places))[0];
        assert_eq!((held.transaction.as_deref(), held.ends), (Some("transfer"), Some(65_000)));
        assert!(held.says.contains("transaction “transfer”"), "{}", held.says);
        let gone = |last_commit| {
            let (topic, reader) = ("orders".to_owned(), "app-1".to_owned());
            let missing = [Missing { topic, reader, last_commit }];
            let reasons = reasons(&Known { missing: &missing, ..known("Stable", 1, &[]) });
            let [reason] = &reasons[..] else { panic!("{reasons:?}") };
            reason.says.clone()
        };
        assert_eq!(
            gone(Some(1)),
            "The topic “orders” was deleted, and app-1 still wants to read it."
        );
        assert_eq!(gone(None), "app-1 wants to read the topic “orders”, which does not exist.");
    }
}
