//! Checks C9 to C12 for the consumer and streams protocols, whose members have no common generation.
//!
//! A member may have been removed without knowing it, so its own view proves nothing. It provably owned a
//! partition from acquiring it until it sent the last request for it that the coordinator accepted with its
//! id and epoch. Such periods of two members must not overlap:
//!
//! ```text
//!   a   acquire ── commit ──────────────────── commit     must be refused
//!   b                      acquire ── commit
//! ```
//!
//! That is C9, or C12 if `a` already knew that its commit was stale. C10: a member's epoch never goes back,
//! nor does a new member get an older one than the group had. C11: OffsetFetch returns a commit that was
//! neither refused nor overwritten by an acknowledged one.

use std::collections::{BTreeMap, BTreeSet};

use super::{Counts, Findings};
use crate::history::{Event, Kind, MemberOp, OffsetCommit, Op};

/// Time is an event's index in the history. A client has one request at a time.
#[derive(Debug, Default)]
struct Checker<'a> {
    /// When each client sent its current request.
    sent_at: BTreeMap<&'a str, usize>,
    /// The lowest epoch that each client may get next.
    epochs: BTreeMap<&'a str, i32>,
    newest_epoch: i32,
    /// By client and acquisition.
    ownerships: BTreeMap<(&'a str, u64), Ownership<'a>>,
    offsets: BTreeMap<(&'a str, i32), CommittedOffset<'a>>,
}

#[derive(Debug)]
struct Ownership<'a> {
    member: &'a str,
    partition: (&'a str, i32),
    acquired_at: usize,
    /// When the last accepted request was sent.
    proven_at: Option<usize>,
    /// That request was a stale commit.
    is_stale: bool,
}

#[derive(Debug)]
struct CommittedOffset<'a> {
    /// The commits that may be the current one, by the time at which they were sent: the offset, and when it
    /// was acknowledged. One without a response may take effect at any time.
    candidates: BTreeMap<usize, (i64, Option<usize>)>,
    /// What each client's OffsetFetch may return, apart from the commits that were sent during it.
    fetches: BTreeMap<&'a str, BTreeSet<i64>>,
    /// When each offset was last sent in a commit.
    last_sent_at: BTreeMap<i64, usize>,
}

impl Default for CommittedOffset<'_> {
    fn default() -> Self {
        let candidates = BTreeMap::from([(0, (-1, Some(0)))]);
        Self { candidates, fetches: BTreeMap::new(), last_sent_at: BTreeMap::new() }
    }
}

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    let mut checker = Checker::default();
    for (now, event) in (1..).zip(events) {
        let Op::Member(op) = &event.op else { continue };
        checker.on_event(now, event, op, findings);
        counts.commits += usize::from(matches!(op, MemberOp::Commit(_)) && event.kind == Kind::Ok);
    }
    checker.check_ownerships(events, findings);
}

impl<'a> Checker<'a> {
    fn on_event(
        &mut self,
        now: usize,
        event: &'a Event,
        op: &'a MemberOp,
        findings: &mut Findings,
    ) {
        let client = event.proc.as_str();
        if event.kind == Kind::Invoke {
            self.sent_at.insert(client, now);
        }
        let sent_at = self.sent_at.get(client).copied().unwrap_or(now);
        match op {
            MemberOp::Join { continues_epochs } => {
                self.epochs.insert(client, if *continues_epochs { self.newest_epoch } else { 0 });
            }
            MemberOp::Epoch { epoch } => {
                self.newest_epoch = self.newest_epoch.max(*epoch);
                if let Some(known) =
                    self.epochs.insert(client, *epoch).filter(|known| known > epoch)
                {
                    findings.add("C10", format!("{client} got epoch {epoch} after epoch {known}"));
                }
            }
            MemberOp::Acquire { member, topic, partition, acquisition } => {
                let ownership = Ownership {
                    member,
                    partition: (topic, *partition),
                    acquired_at: now,
                    proven_at: None,
                    is_stale: false,
                };
                self.ownerships.insert((client, *acquisition), ownership);
            }
            MemberOp::Commit(commit) => {
                let offset = self.offsets.entry((&commit.topic, commit.partition)).or_default();
                offset.on_commit(event.kind, commit, sent_at, now);
                if event.kind == Kind::Ok {
                    self.prove((client, commit.acquisition), sent_at, commit.is_stale);
                }
            }
            MemberOp::FetchOffset { topic, partition, acquisition, offset } => {
                let committed = self.offsets.entry((topic, *partition)).or_default();
                if event.kind == Kind::Invoke {
                    let possible = committed.candidates.values().map(|(offset, _)| *offset);
                    committed.fetches.insert(client, possible.collect());
                    return;
                }
                let possible = committed.fetches.remove(client).unwrap_or_default();
                let is_concurrent =
                    committed.last_sent_at.get(offset).is_some_and(|at| *at > sent_at);
                if !possible.contains(offset) && !is_concurrent {
                    let message = format!(
                        "{client} fetched offset {offset} of {topic}-{partition}, not one of {possible:?}"
                    );
                    findings.add("C11", message);
                }
                if let Some(acquisition) = acquisition {
                    self.prove((client, *acquisition), sent_at, false);
                }
            }
        }
    }

    fn prove(&mut self, key: (&'a str, u64), sent_at: usize, is_stale: bool) {
        if let Some(ownership) = self.ownerships.get_mut(&key) {
            ownership.proven_at = Some(sent_at);
            ownership.is_stale = is_stale;
        }
    }

    fn check_ownerships(&self, events: &[Event], findings: &mut Findings) {
        let millis = |at: usize| events[at - 1].t / 1_000_000;
        let mut proven =
            Vec::from_iter(self.ownerships.values().filter_map(|one| Some((one, one.proven_at?))));
        proven.sort_by_key(|(one, _)| one.acquired_at);
        // For each partition, the earlier ownership that lasted longest.
        let mut longest = BTreeMap::new();
        for (later, proven_at) in proven {
            let (earlier, until) = *longest.entry(later.partition).or_insert((later, proven_at));
            if later.acquired_at < until && earlier.member != later.member {
                let (topic, partition) = later.partition;
                let message = format!(
                    "{} acquired {topic}-{partition} at {} ms, but {} still acted as its owner at {} ms",
                    later.member,
                    millis(later.acquired_at),
                    earlier.member,
                    millis(until)
                );
                findings.add(if earlier.is_stale { "C12" } else { "C9" }, message);
            }
            if proven_at > until {
                longest.insert(later.partition, (later, proven_at));
            }
        }
    }
}

impl CommittedOffset<'_> {
    fn on_commit(&mut self, kind: Kind, commit: &OffsetCommit, sent_at: usize, now: usize) {
        match kind {
            Kind::Invoke => {
                self.candidates.insert(sent_at, (commit.offset, None));
                self.last_sent_at.insert(commit.offset, sent_at);
            }
            Kind::Ok => {
                self.candidates.retain(|_, (_, acked_at)| acked_at.is_none_or(|at| at > sent_at));
                self.candidates.insert(sent_at, (commit.offset, Some(now)));
            }
            Kind::Fail => {
                self.candidates.remove(&sent_at);
            }
            Kind::Info => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(client: &str, kind: Kind, op: MemberOp) -> Event {
        Event { t: 0, proc: client.to_owned(), kind, op: Op::Member(op) }
    }

    fn acquire(client: &str) -> Vec<Event> {
        let member = client.to_owned();
        let op = MemberOp::Acquire { member, topic: "t".to_owned(), partition: 0, acquisition: 1 };
        vec![event(client, Kind::Ok, op)]
    }

    fn commit(client: &str, offset: i64, is_stale: bool, result: Kind) -> Vec<Event> {
        let op = MemberOp::Commit(OffsetCommit {
            member: client.to_owned(),
            epoch: 1,
            topic: "t".to_owned(),
            partition: 0,
            acquisition: 1,
            offset,
            is_stale,
        });
        vec![event(client, Kind::Invoke, op.clone()), event(client, result, op)]
    }

    fn failed_checks(parts: &[Vec<Event>]) -> Vec<&'static str> {
        crate::check::check(&parts.concat()).violations.iter().map(|one| one.check).collect()
    }

    #[test]
    fn a_commit_that_is_accepted_after_another_member_took_over_is_found() {
        let found = |is_stale, result| {
            let taken_over = [acquire("a"), acquire("b"), commit("b", 2, false, Kind::Ok)].concat();
            failed_checks(&[taken_over, commit("a", 1, is_stale, result)])
        };
        assert!(found(false, Kind::Fail).is_empty());
        assert_eq!(found(false, Kind::Ok), ["C9"]);
        assert_eq!(found(true, Kind::Ok), ["C12"]);
    }

    #[test]
    fn a_new_member_with_an_old_epoch_is_found() {
        let found = |continues_epochs| {
            failed_checks(&[vec![
                event("a", Kind::Ok, MemberOp::Epoch { epoch: 5 }),
                event("b", Kind::Invoke, MemberOp::Join { continues_epochs }),
                event("b", Kind::Ok, MemberOp::Epoch { epoch: 4 }),
            ]])
        };
        assert!(found(false).is_empty());
        assert_eq!(found(true), ["C10"]);
    }

    #[test]
    fn a_lost_or_refused_commit_is_found() {
        let is_found = |offset| {
            let op = MemberOp::FetchOffset {
                topic: "t".to_owned(),
                partition: 0,
                acquisition: None,
                offset,
            };
            let checks = failed_checks(&[
                commit("a", 1, false, Kind::Ok),
                commit("a", 2, false, Kind::Info),
                commit("a", 3, false, Kind::Ok),
                commit("a", 4, false, Kind::Fail),
                vec![event("b", Kind::Invoke, op.clone()), event("b", Kind::Ok, op)],
            ]);
            checks == ["C11"]
        };
        assert_eq!([-1, 1, 2, 3, 4].map(is_found), [true, true, false, false, true]);
    }
}
