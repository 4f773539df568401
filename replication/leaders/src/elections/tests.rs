//! Tests which replica campaigns, and when.

use ottla_protocol::model::{PartitionId, Uuid};

use super::*;

const ME: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn group(n: i32) -> GroupId {
    GroupId { topic: Uuid::from_u128(1), partition: PartitionId(n) }
}

fn at(millis: u64) -> MonoTime {
    MonoTime::from_start(Duration::from_millis(millis))
}

fn all_alive(_: NodeId) -> Liveness {
    Liveness::Alive
}

fn without(gone: NodeId) -> impl Fn(NodeId) -> Liveness {
    move |node| {
        if node == gone { Liveness::Suspected { since: at(0) } } else { Liveness::Alive }
    }
}

fn led_by(node: NodeId, epoch: i32) -> KnownLeader {
    KnownLeader { epoch: LeaderEpoch(epoch), leader: Some(node), leads_here: false }
}

fn claim(leader: NodeId, epoch: i32) -> Claim {
    Claim { leader, epoch: LeaderEpoch(epoch), isr: vec![leader] }
}

#[test]
fn a_group_claimed_by_a_live_leader_needs_no_election() {
    assert_eq!(leaderless_cause(ME, led_by(B, 4), Some(&claim(B, 4)), all_alive), None);
    // The claim arrived before this replica learned of the new term.
    assert_eq!(leaderless_cause(ME, led_by(C, 3), Some(&claim(B, 4)), without(C)), None);
    let here = KnownLeader { leads_here: true, ..led_by(ME, 5) };
    assert_eq!(leaderless_cause(ME, here, Some(&claim(B, 4)), without(B)), None);
    // The local replica has won but not yet committed an entry.
    assert_eq!(leaderless_cause(ME, led_by(ME, 5), Some(&claim(B, 4)), without(B)), None);
}

#[test]
fn leaderless_causes_are_distinguished() {
    let no_leader = KnownLeader::default();
    assert_eq!(leaderless_cause(ME, no_leader, None, all_alive), Some(Leaderless::NoneKnown));
    assert_eq!(
        leaderless_cause(ME, led_by(B, 4), Some(&claim(B, 4)), without(B)),
        Some(Leaderless::Suspected(B))
    );
    assert_eq!(
        leaderless_cause(ME, led_by(B, 4), None, without(B)),
        Some(Leaderless::Suspected(B))
    );
    // The node restarted or its group stopped: it is alive but no longer leads.
    assert_eq!(leaderless_cause(ME, led_by(B, 4), None, all_alive), Some(Leaderless::Unclaimed(B)));
    assert_eq!(
        leaderless_cause(ME, led_by(B, 4), Some(&claim(C, 3)), all_alive),
        Some(Leaderless::Unclaimed(B))
    );
    // This node's claim from an earlier term.
    let unknown = KnownLeader { epoch: LeaderEpoch(6), leader: None, leads_here: false };
    assert_eq!(
        leaderless_cause(ME, unknown, Some(&claim(ME, 5)), all_alive),
        Some(Leaderless::NoneKnown)
    );
}

fn elections(me: NodeId) -> ElectionScheduler {
    ElectionScheduler::new(me, ElectionSettings::default(), at(0))
}

fn leaderless_group(cause: Leaderless, preference: &[NodeId]) -> LeaderlessGroup<'_> {
    let lease_left = Duration::ZERO;
    let group = group(0);
    LeaderlessGroup {
        group,
        cause,
        preference,
        claims_known: true,
        is_uncontested: true,
        is_new: true,
        lease_left,
        epoch: LeaderEpoch::ZERO,
        delay: Duration::ZERO,
    }
}

/// The first millisecond at which the replica campaigns.
fn campaigns_at(elections: &mut ElectionScheduler, from: u64) -> Option<u64> {
    (from..from + 20_000).find(|ms| !elections.take_due(at(*ms), |_| 0).is_empty())
}

#[test]
fn the_preferred_replica_campaigns_first_without_delay() {
    let order = [ME, B, C];
    for (me, expected) in [(ME, 5_000), (B, 6_500), (C, 8_000)] {
        let mut elections = elections(me);
        let request = leaderless_group(Leaderless::NoneKnown, &order);
        elections.on_leaderless(&request, all_alive, at(5_000), |_| 0);
        assert_eq!(campaigns_at(&mut elections, 5_000), Some(expected), "{me}");
    }
}

/// Without jitter, two simultaneous candidates would split the vote on every attempt.
#[test]
fn elections_are_jittered_except_the_first_of_a_new_group() {
    let most = |bound: u64| bound - 1;
    let late = |cause| {
        let mut elections = elections(ME);
        elections.on_leaderless(&leaderless_group(cause, &[ME, B]), without(B), at(5_000), most);
        let first = (5_000..).find(|ms| !elections.take_due(at(*ms), most).is_empty());
        let again = (first.unwrap() + 1..).find(|ms| !elections.take_due(at(*ms), most).is_empty());
        (first.unwrap() - 5_000, again.unwrap() - first.unwrap())
    };
    // The jitter is up to 50 ms for the first attempt, and half the backoff for each retry. A new group
    // retries later.
    assert_eq!(late(Leaderless::Suspected(B)), (50, 375));
    assert_eq!(late(Leaderless::NoneKnown), (0, 1_500));
}

#[test]
fn suspected_nodes_are_skipped() {
    let mut elections = elections(C);
    let request = leaderless_group(Leaderless::Suspected(B), &[B, C, ME]);
    elections.on_leaderless(&request, without(B), at(5_000), |_| 0);
    assert_eq!(campaigns_at(&mut elections, 5_000), Some(5_000));
}

#[test]
fn claim_and_startup_grace_periods_delay_elections() {
    let mut first = elections(ME);
    first.on_leaderless(
        &leaderless_group(Leaderless::Unclaimed(B), &[ME, B]),
        all_alive,
        at(5_000),
        |_| 0,
    );
    assert_eq!(campaigns_at(&mut first, 5_000), Some(6_000));

    let uninformed = LeaderlessGroup {
        claims_known: false,
        ..leaderless_group(Leaderless::NoneKnown, &[ME, B])
    };
    let mut starting = elections(ME);
    starting.on_leaderless(&uninformed, all_alive, at(100), |_| 0);
    assert_eq!(campaigns_at(&mut starting, 100), Some(1_000));
    let mut later = elections(ME);
    later.on_leaderless(&uninformed, all_alive, at(5_000), |_| 0);
    assert_eq!(campaigns_at(&mut later, 5_000), Some(5_000));
}

#[test]
fn attempts_back_off_until_there_is_a_leader() {
    let mut elections = elections(ME);
    let request = LeaderlessGroup {
        is_uncontested: false,
        is_new: false,
        ..leaderless_group(Leaderless::Suspected(B), &[ME])
    };
    elections.on_leaderless(&request, all_alive, at(0), |_| 0);
    let mut campaigns = Vec::new();
    for ms in 0..10_000 {
        // Repeated reports, as from periodic scans, change nothing.
        elections.on_leaderless(&request, all_alive, at(ms), |_| 0);
        if !elections.take_due(at(ms), |_| 0).is_empty() {
            campaigns.push(ms);
        }
    }
    assert_eq!(campaigns, [0, 250, 500, 750, 1_250, 2_250, 4_250, 7_250]);
    assert!(elections.deadline().is_some());
    elections.resolve(&group(0), at(10_000));
    assert_eq!((elections.deadline(), campaigns_at(&mut elections, 10_000)), (None, None));
}

#[test]
fn the_preferred_replica_does_not_wait_for_a_winner_of_the_initial_term() {
    for (epoch, last_index, due) in [(1, 0, 0), (1, 1, 400), (2, 0, 400)] {
        let group = LeaderlessGroup {
            is_uncontested: is_uncontested(LeaderEpoch(epoch), Some(last_index)),
            ..leaderless_group(Leaderless::NoneKnown, &[ME, B])
        };
        let mut elections = elections(ME);
        elections.on_leaderless(&group, all_alive, at(0), |_| 0);
        assert_eq!(campaigns_at(&mut elections, 0), Some(due), "{epoch} {last_index}");
    }
}

/// A topic's fifty groups elect at once, which on a busy machine takes longer than a failover may.
#[test]
fn the_first_election_of_a_group_is_given_time() {
    let campaigns = |me| {
        let mut elections = elections(me);
        elections.on_leaderless(
            &leaderless_group(Leaderless::NoneKnown, &[ME, B]),
            all_alive,
            at(0),
            |_| 0,
        );
        (0..1_400).filter(|ms| !elections.take_due(at(*ms), |_| 0).is_empty()).collect::<Vec<u64>>()
    };
    assert_eq!((campaigns(ME), campaigns(B)), (vec![0, 1_000], vec![]));
    // This also applies to a replica that received a vote request before its first scan.
    let mut asked = elections(B);
    let voted = LeaderlessGroup {
        is_uncontested: false,
        ..leaderless_group(Leaderless::NoneKnown, &[ME, B])
    };
    asked.on_leaderless(&voted, all_alive, at(0), |_| 0);
    assert_eq!(campaigns_at(&mut asked, 0), Some(1_900));
}

#[test]
fn first_election_concurrency_adapts_to_success() {
    let mut elections = elections(ME);
    for n in 0..200 {
        let request =
            LeaderlessGroup { group: group(n), ..leaderless_group(Leaderless::NoneKnown, &[ME]) };
        elections.on_leaderless(&request, all_alive, at(0), |_| 0);
    }
    let first = elections.take_due(at(0), |_| 0);
    assert_eq!(first.len(), 16);
    assert_eq!(elections.take_due(at(100), |_| 0).len(), 0, "they are under way");
    first.iter().for_each(|id| elections.resolve(id, at(100)));
    let more = elections.take_due(at(200), |_| 0);
    assert_eq!(more.len(), 32);
    // No election succeeds: the machine is too busy for this many.
    let later: usize =
        (900..2_000).step_by(10).map(|ms| elections.take_due(at(ms), |_| 0).len()).sum();
    assert!(later < 60, "{later}");
}

#[test]
fn a_failover_slows_down_while_its_elections_time_out() {
    let mut elections = elections(ME);
    for n in 0..1_000 {
        let cause = Leaderless::Suspected(B);
        let request = LeaderlessGroup { group: group(n), ..leaderless_group(cause, &[ME]) };
        elections.on_leaderless(&request, all_alive, at(0), |_| 0);
    }
    assert_eq!(elections.take_due(at(0), |_| 0).len(), 128);
    let rounds = [300, 320, 340, 360, 380, 400].map(|millis| {
        let started = elections.take_due(at(millis), |_| 0);
        started.iter().for_each(|id| elections.resolve(id, at(millis)));
        started.len()
    });
    assert_eq!(rounds, [16, 32, 64, 128, 128, 128]);
}

#[test]
fn replicas_wait_while_a_successor_is_being_elected() {
    let mut elections = elections(ME);
    let transferred = LeaderlessGroup {
        is_uncontested: false,
        is_new: false,
        ..leaderless_group(Leaderless::NoneKnown, &[ME, B])
    };
    elections.on_leaderless(&transferred, all_alive, at(5_000), |_| 0);
    assert_eq!(campaigns_at(&mut elections, 5_000), Some(5_400));
}

#[test]
fn a_replica_campaigns_when_the_dead_leaders_lease_expires() {
    let order = [B, C, ME];
    let dead = LeaderlessGroup {
        is_uncontested: false,
        is_new: false,
        lease_left: Duration::from_millis(330),
        ..leaderless_group(Leaderless::Suspected(B), &order)
    };
    for (me, expected) in [(C, 5_350), (ME, 5_550)] {
        let mut elections = elections(me);
        elections.on_leaderless(&dead, without(B), at(5_000), |_| 0);
        assert_eq!(campaigns_at(&mut elections, 5_000), Some(expected), "{me}");
    }
    // An expired lease causes no delay, and a lease is ignored if the leader stepped down.
    let quiet = LeaderlessGroup { lease_left: Duration::ZERO, ..dead };
    let mut first = elections(C);
    first.on_leaderless(&quiet, without(B), at(5_000), |_| 0);
    assert_eq!(campaigns_at(&mut first, 5_000), Some(5_000));
    let mut second = elections(C);
    let cause = Leaderless::NoneKnown;
    second.on_leaderless(&LeaderlessGroup { cause, ..dead }, without(B), at(5_000), |_| 0);
    assert_eq!(campaigns_at(&mut second, 5_000), Some(5_400));
}

#[test]
fn a_new_cause_reschedules_the_election() {
    let mut elections = elections(ME);
    elections.on_leaderless(
        &leaderless_group(Leaderless::Unclaimed(B), &[B, ME]),
        all_alive,
        at(5_000),
        |_| 0,
    );
    elections.on_leaderless(
        &leaderless_group(Leaderless::Suspected(B), &[B, ME]),
        without(B),
        at(5_100),
        |_| 0,
    );
    assert_eq!(campaigns_at(&mut elections, 5_100), Some(5_100));
}

#[test]
fn a_failover_goes_as_fast_as_its_elections_succeed() {
    let mut elections = elections(ME);
    for n in 0..3_000 {
        let request = LeaderlessGroup {
            group: group(n),
            ..leaderless_group(Leaderless::Suspected(B), &[B, ME])
        };
        elections.on_leaderless(&request, without(B), at(0), |_| 0);
    }
    for ms in (0..1_000).step_by(40) {
        let standing = elections.take_due(at(ms), |_| 0);
        assert_eq!(elections.take_due(at(ms + 20), |_| 0), [], "the others are still under way");
        standing.iter().for_each(|id| elections.resolve(id, at(ms + 40)));
    }
    assert_eq!(elections.deadline(), None);
}

#[test]
fn all_groups_campaign_at_a_bounded_rate() {
    let settings = ElectionSettings { per_second: 100, burst: 50, ..ElectionSettings::default() };
    let mut elections = ElectionScheduler::new(ME, settings, at(0));
    for n in 0..300 {
        let request = leaderless_group(Leaderless::NoneKnown, &[ME]);
        let request = LeaderlessGroup { group: group(n), is_new: false, ..request };
        elections.on_leaderless(&request, all_alive, at(0), |_| 0);
    }
    let mut campaigns = std::collections::BTreeSet::new();
    let mut most = 0;
    for ms in (0..=3_000).step_by(10) {
        let due = elections.take_due(at(ms), |_| 0);
        most = most.max(due.len());
        for id in due {
            elections.resolve(&id, at(ms));
            campaigns.insert(id);
        }
        let allowed = 50 + ms as usize / 10;
        assert!(campaigns.len() <= allowed, "{} at {ms}", campaigns.len());
    }
    assert_eq!((campaigns.len(), most), (300, 50));
}

#[test]
fn the_election_rate_falls_on_failures_and_recovers() {
    let mut elections = elections(ME);
    for n in 0..1_000 {
        let cause = Leaderless::Suspected(B);
        let request = LeaderlessGroup {
            group: group(n),
            is_uncontested: false,
            is_new: false,
            ..leaderless_group(cause, &[ME])
        };
        elections.on_leaderless(&request, all_alive, at(0), |_| 0);
    }
    let begun = |from: u64, upto: u64, elections: &mut ElectionScheduler, wins: bool| {
        let mut count = 0;
        for ms in (from..upto).step_by(100) {
            let due = elections.take_due(at(ms), |_| 0);
            count += due.len();
            for id in due.iter().filter(|_| wins) {
                elections.resolve(id, at(ms));
            }
        }
        count
    };
    begun(0, 90_000, &mut elections, false);
    let failing = begun(90_000, 100_000, &mut elections, false);
    assert!((150..=250).contains(&failing), "{failing}");
    let winning = begun(100_000, 110_000, &mut elections, true);
    assert!(winning > 500, "{winning}");
}

#[test]
fn restarts_of_a_stopped_group_back_off() {
    let settings = ElectionSettings::default();
    let mut restarts = RestartScheduler::default();
    let stopped = [group(0)];
    let mut started = Vec::new();
    for ms in (0..100_000).step_by(100) {
        if !restarts.take_due(&stopped, &settings, at(ms), |_| 0).is_empty() {
            started.push(ms);
        }
    }
    assert_eq!(started, [1_000, 3_000, 7_000, 15_000, 31_000, 61_000, 91_000]);
    // After a long run the backoff is reset.
    for ms in (100_000..300_000).step_by(100) {
        assert!(restarts.take_due(&[], &settings, at(ms), |_| 0).is_empty());
    }
    let again = (300_000..).step_by(100);
    let first = again
        .into_iter()
        .find(|ms| !restarts.take_due(&stopped, &settings, at(*ms), |_| 0).is_empty());
    assert_eq!(first, Some(301_000));
}

#[test]
fn a_group_that_waits_for_file_descriptors_does_not_back_off() {
    let (settings, mut restarts) = (ElectionSettings::default(), RestartScheduler::default());
    let is_due = |ms: &u64| {
        if (16_000..20_000).contains(ms) {
            restarts.reset_backoff(&group(0), &settings, at(*ms));
        }
        !restarts.take_due(&[group(0)], &settings, at(*ms), |_| 0).is_empty()
    };
    let started: Vec<u64> = (0..24_000).step_by(500).filter(is_due).collect();
    assert_eq!(started[3..], [15_000, 17_000, 18_500, 20_000, 22_000]);
}

fn on_slow_brokers(cause: Leaderless, epoch: i32, delay_ms: u64) -> LeaderlessGroup<'static> {
    LeaderlessGroup {
        is_uncontested: false,
        is_new: false,
        epoch: LeaderEpoch(epoch),
        delay: Duration::from_millis(delay_ms),
        ..leaderless_group(cause, &[ME, B, C])
    }
}

#[test]
fn on_slow_brokers_an_election_gets_time_for_its_syncs() {
    let second_attempt = |delay| {
        let mut scheduler = elections(ME);
        let leaderless = on_slow_brokers(Leaderless::Suspected(B), 1, delay);
        scheduler.on_leaderless(&leaderless, without(B), at(0), |_| 0);
        assert_eq!(scheduler.take_due(at(0), |_| 0), [group(0)]);
        scheduler.deadline().unwrap()
    };
    assert_eq!([5, 550, 60_000].map(second_attempt), [at(250), at(6_250), at(12_250)]);
}

#[test]
fn on_slow_brokers_each_failed_term_doubles_the_wait() {
    let mut scheduler = elections(ME);
    let due = [4, 5, 5, 6, 7].map(|epoch| {
        let leaderless = on_slow_brokers(Leaderless::NoneKnown, epoch, 150);
        scheduler.on_leaderless(&leaderless, all_alive, at(0), |_| 0);
        scheduler.deadline().unwrap()
    });
    assert_eq!(due, [1_600, 1_600, 1_600, 2_800, 5_200].map(at));
    let recovered = on_slow_brokers(Leaderless::NoneKnown, 7, 5);
    scheduler.on_leaderless(&recovered, all_alive, at(100), |_| 0);
    assert_eq!(scheduler.deadline(), Some(at(500)));
}
