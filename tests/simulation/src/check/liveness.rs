//! Checks C30 and C31, for availability during a fault.
//!
//! - C30: while a bound is in force, no client waits longer than that for a write or a read.
//! - C31: a replica that its leader has dropped from the ISR is listed again, by any broker, only once it has
//!   all records that were committed meanwhile, except in the last second before it entered.
//!
//! The checks do not decide whether a majority is healthy. The scenario declares that with `Op::Bound`.

use std::collections::BTreeMap;

use super::Findings;
use crate::history::{Event, Kind, Op, Produce};

const MILLI: u64 = 1_000_000;
/// How old a broker's view of an ISR may be, and the high watermark that a replica must reach to enter.
const PROPAGATION: u64 = 1_000 * MILLI;

pub(super) fn check(events: &[Event], findings: &mut Findings) {
    check_progress(events, findings);
    check_isr(events, findings);
}

fn check_progress(events: &[Event], findings: &mut Findings) {
    let mut waiting = BTreeMap::new();
    let mut bound = None;
    for event in events {
        let in_force = bound;
        let mut check_wait = |(client, topic, partition, access), since: u64, outcome: &str| {
            let Some((begin, millis)) = in_force else { return };
            let since = since.max(begin);
            let waited = event.t.saturating_sub(since) / MILLI;
            if waited > millis {
                let message = format!(
                    "{topic}-{partition}: {client}'s {access:?} from {} ms on {outcome} after {waited} ms; the \
                     bound is {millis}",
                    since / MILLI
                );
                findings.add("C30", message);
            }
        };
        match &event.op {
            Op::Progress { topic, partition, access } => {
                let key = (&event.proc, topic, *partition, *access);
                if event.kind == Kind::Invoke {
                    waiting.insert(key, event.t);
                } else if let Some(since) = waiting.remove(&key) {
                    check_wait(key, since, "succeeded");
                }
            }
            Op::Bound { millis } => {
                waiting
                    .iter()
                    .for_each(|(key, since)| check_wait(*key, *since, "was still waiting"));
                bound = millis.map(|millis| (event.t, millis));
            }
            _ => {}
        }
    }
}

fn check_isr(events: &[Event], findings: &mut Findings) {
    let mut committed = BTreeMap::new();
    // For each replica: when a leader omitted it from the ISR, that leader, and the committed end offset.
    let mut absences: BTreeMap<_, Vec<(u64, i32, i64)>> = BTreeMap::new();
    // When each broker last had a leader's claim. Without one it lists the last ISR that it has heard of.
    let mut informed = BTreeMap::new();
    // When it last named a leader. One that was cut off hears a heartbeat a moment before the claims.
    let mut named = BTreeMap::new();
    for event in events {
        match &event.op {
            Op::Produce(Produce { topic, partition, values, offset: Some(base), .. }) => {
                let end = committed.entry((topic, *partition)).or_insert(0);
                *end = base.saturating_add_unsigned(values.len() as u64).max(*end);
            }
            // With an empty ISR, an isolated broker only guesses the leader.
            Op::Isr { topic, partition, node, leader, isr, log_ends } if !isr.is_empty() => {
                let informed_at = informed.entry((topic, *partition, *node)).or_insert(0);
                let is_continuous = |before: u64| event.t <= before + PROPAGATION;
                if *leader >= 0
                    && named.insert((topic, *partition, *node), event.t).is_none_or(is_continuous)
                {
                    *informed_at = event.t;
                }
                for (replica, end) in log_ends {
                    let absent = absences.entry((topic, *partition, *replica)).or_default();
                    if !isr.contains(replica) {
                        let committed = committed.get(&(topic, *partition)).copied().unwrap_or(0);
                        absent.extend((node == leader).then_some((event.t, *node, committed)));
                        continue;
                    }
                    let is_old = |at: &u64| at + PROPAGATION <= event.t;
                    // Once it has entered, it may lag like any member.
                    absent.retain(|(at, by, _)| by != node || is_old(at));
                    if let Some((.., needed)) =
                        absent.iter().rfind(|(at, ..)| at + PROPAGATION <= *informed_at)
                        && end < needed
                    {
                        let message = format!(
                            "{topic}-{partition}: at {} ms n{node} lists n{replica} in the ISR, whose log ends \
                             at {end}; {needed} were committed while it was out",
                            event.t / MILLI
                        );
                        findings.add("C31", message);
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Access;

    fn found(mut steps: Vec<(u64, Kind, Op)>) -> usize {
        steps.sort_by_key(|(second, ..)| *second);
        let event =
            |(second, kind, op)| Event { t: second * 1_000 * MILLI, proc: String::new(), kind, op };
        let mut findings = Findings::default();
        check(&steps.into_iter().map(event).collect::<Vec<_>>(), &mut findings);
        findings.found.len()
    }

    #[test]
    fn only_the_part_of_a_wait_during_the_fault_counts() {
        let wait = |from, to| {
            let op = Op::Progress { topic: "log".to_owned(), partition: 0, access: Access::Write };
            found(vec![
                (10, Kind::Info, Op::Bound { millis: Some(5_000) }),
                (30, Kind::Info, Op::Bound { millis: None }),
                (from, Kind::Invoke, op.clone()),
                (to, Kind::Ok, op),
            ])
        };
        assert_eq!([wait(0, 15), wait(12, 17), wait(25, 99)], [0, 0, 0]);
        assert_eq!([wait(0, 16), wait(12, 18), wait(24, 99)], [1, 1, 1]);
    }

    /// Node 1 leads, and the log of node 3 ends at `end`.
    fn view(node: i32, isr: &[i32], end: i64) -> Op {
        let (isr, log_ends) = (isr.to_vec(), vec![(3, end)]);
        Op::Isr { topic: "log".to_owned(), partition: 0, node, leader: 1, isr, log_ends }
    }

    fn ten_records() -> Op {
        let (topic, session, values) = ("log".to_owned(), String::new(), (0..10).collect());
        Op::Produce(Produce { topic, partition: 0, session, seq: 0, values, offset: Some(0) })
    }

    #[test]
    fn a_replica_returns_to_the_isr_only_with_what_was_committed() {
        let returns = |meanwhile: &[i32], end| {
            found(vec![
                (1, Kind::Ok, ten_records()),
                (2, Kind::Ok, view(1, meanwhile, end)),
                (4, Kind::Ok, view(2, &[1, 2, 3], end)),
            ])
        };
        assert_eq!(returns(&[1, 2], 9), 1);
        assert_eq!(returns(&[1, 2], 10), 0);
        assert_eq!(returns(&[1, 2, 3], 9), 0, "an ISR member may lag");
        assert_eq!(returns(&[], 9), 0, "a guessed leader's empty ISR is ignored");
    }

    #[test]
    fn a_broker_without_a_leader_may_list_only_an_isr_that_it_has_heard_of() {
        let returns = |heard_at| {
            let mut leaderless = view(2, &[2, 3], 9);
            if let Op::Isr { leader, .. } = &mut leaderless {
                *leader = -1;
            }
            found(vec![
                (1, Kind::Ok, ten_records()),
                (2, Kind::Ok, view(1, &[1, 2], 9)),
                (heard_at, Kind::Ok, view(2, &[1, 2], 9)),
                (5, Kind::Ok, leaderless),
            ])
        };
        assert_eq!([returns(0), returns(4)], [0, 1]);
    }

    #[test]
    fn a_broker_that_was_cut_off_may_list_its_old_isr_once() {
        let lists_at = |seconds: &[u64]| {
            let mut steps = vec![
                (1, Kind::Ok, ten_records()),
                (1, Kind::Ok, view(3, &[1, 2, 3], 9)),
                (2, Kind::Ok, view(1, &[1, 2], 9)),
            ];
            steps.extend(seconds.iter().map(|second| (*second, Kind::Ok, view(3, &[1, 2, 3], 9))));
            found(steps)
        };
        assert_eq!([lists_at(&[4]), lists_at(&[4, 5])], [0, 1]);
    }

    #[test]
    fn a_replica_may_lack_what_was_committed_just_before_it_entered() {
        let enters_at = |second| {
            found(vec![
                (1, Kind::Ok, ten_records()),
                (2, Kind::Ok, view(1, &[1, 2], 9)),
                (second, Kind::Ok, view(1, &[1, 2, 3], 9)),
                (4, Kind::Ok, view(2, &[1, 2, 3], 9)),
            ])
        };
        assert_eq!([enters_at(2), enters_at(3)], [0, 2]);
    }
}
