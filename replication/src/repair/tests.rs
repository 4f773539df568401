//! Checks the decision for every combination of facts.

use super::{Copies::*, DamageKind::*, Role::*, *};

const LEADERS: [Leader; 3] = [Leader::Here, Leader::Elsewhere, Leader::Unknown];

fn copy_results() -> Vec<Copies> {
    use CopyOutcome::*;
    [NoCopy, Unknown, Differs, Progress].map(Asked).into()
}

fn rebuild_results() -> Vec<Copies> {
    use RebuildFailure::*;
    [LogChanged, Interrupted, Uncommitted, Incomplete, FollowerUnusable, LeaderUnusable, Impossible]
        .map(NotMerged)
        .into()
}

fn all_facts() -> Vec<Facts> {
    let mut kinds = vec![EndsEarly, InLastSegment, InEarlierSegment, OldFormat];
    kinds.extend([MissingUnneededSegments, Ranges, Repaired, Unlocated]);
    for flag in [false, true] {
        kinds.push(MissingSegments { is_compacted: flag });
        kinds.push(NoJournalPosition { is_log_empty: flag });
        kinds.push(EndsBeforePurgePoint { is_elected: flag });
    }
    let mut roles = vec![OpeningSole, Starting, JoiningMetadata, RunningMetadata];
    roles.extend(LEADERS.into_iter().flat_map(|leader| [Running(leader), Stopped(leader)]));
    let mut all = Vec::new();
    for copies in [vec![NotAsked, Verified], copy_results(), rebuild_results()].concat() {
        for &damage in &kinds {
            for &role in &roles {
                let facts = |is_accepted| Facts { damage, copies, role, is_accepted };
                all.extend([false, true].map(facts));
            }
        }
    }
    all
}

/// Every sequence of steps that one round can take, whatever each step finds.
fn rounds(facts: Facts, before: &[Step]) -> Vec<Vec<Step>> {
    let step = next_step(facts);
    assert!(!before.contains(&step), "{facts:?} repeats {step:?} after {before:?}");
    let steps = [before, &[step]].concat();
    let results = match step {
        Step::Copy => copy_results(),
        Step::Rebuild => rebuild_results(),
        Step::VerifyLeader | Step::VerifyAnyCopy => vec![Verified],
        Step::Reopen if facts.damage == Ranges => vec![Asked(CopyOutcome::Differs)],
        _ => return vec![steps],
    };
    results.into_iter().flat_map(|copies| rounds(Facts { copies, ..facts }, &steps)).collect()
}

#[test]
fn records_are_removed_only_with_a_verified_copy_or_consent() {
    for facts @ Facts { damage, copies, role, is_accepted } in all_facts() {
        let (step, is_verified) = (next_step(facts), copies == Verified);
        let is_safe = match step {
            Step::GiveUp => is_accepted && matches!(copies, Asked(x) if x != CopyOutcome::Progress),
            Step::Discard => {
                let keeps_segments = matches!(damage, EndsEarly | InLastSegment);
                is_accepted && damage != OldFormat && (keeps_segments || is_verified)
            }
            Step::Truncate => {
                is_verified || damage == EndsEarly || (role == JoiningMetadata && is_accepted)
            }
            Step::Empty => {
                is_verified
                    || damage == NoJournalPosition { is_log_empty: true }
                    || damage == EndsBeforePurgePoint { is_elected: false }
            }
            Step::SkipSegments => {
                is_accepted
                    || damage == MissingUnneededSegments
                    || (role, damage) == (OpeningSole, MissingSegments { is_compacted: false })
            }
            Step::SkipToPurgePoint => damage == EndsBeforePurgePoint { is_elected: true },
            Step::Snapshot => copies != Asked(CopyOutcome::Unknown),
            Step::Wait | Step::Copy | Step::Reopen | Step::Rebuild => true,
            Step::TransferLeadership | Step::VerifyLeader | Step::VerifyAnyCopy => true,
        };
        assert!(is_safe, "{facts:?} {step:?}");
    }
}

#[test]
fn each_role_gets_exactly_the_steps_that_it_can_carry_out() {
    use Step::*;
    let all = all_facts();
    let mut roles: Vec<Role> = Vec::new();
    for Facts { role, .. } in &all {
        if !roles.contains(role) {
            roles.push(*role);
        }
    }
    for role in roles {
        let in_service = |more: &[Step]| [&[Wait, Copy, Reopen, GiveUp], more].concat();
        let expected = match role {
            OpeningSole => vec![Wait, Discard, SkipSegments],
            Starting => vec![Wait, Discard, SkipSegments, Truncate, Empty, SkipToPurgePoint],
            JoiningMetadata => vec![Copy, Reopen, VerifyLeader, Truncate],
            RunningMetadata => in_service(&[Snapshot]),
            Running(Leader::Here) => in_service(&[Rebuild, TransferLeadership]),
            Running(Leader::Unknown) | Stopped(Leader::Here) => in_service(&[Rebuild]),
            Stopped(Leader::Unknown) => in_service(&[Rebuild, VerifyAnyCopy, Truncate]),
            Running(_) | Stopped(_) => in_service(&[Rebuild, VerifyLeader, Truncate]),
        };
        let of_role = all.iter().filter(|facts| facts.role == role);
        let steps: Vec<Step> = of_role.map(|facts| next_step(*facts)).collect();
        assert_eq!(steps.iter().find(|step| !expected.contains(step)), None, "{role:?}");
        assert_eq!(expected.iter().find(|step| !steps.contains(step)), None, "{role:?}");
    }
}

#[test]
fn every_round_ends_and_truncation_is_its_last_resort() {
    for facts in all_facts().into_iter().filter(|facts| facts.copies == NotAsked) {
        for steps in rounds(facts, &[]).iter().filter(|steps| steps.contains(&Step::Truncate)) {
            let tried: &[Step] = match (facts.role, facts.damage) {
                (JoiningMetadata, _) => &[Step::Copy],
                (_, Ranges) => &[Step::Copy, Step::Rebuild],
                _ => &[],
            };
            assert!(tried.iter().all(|step| steps.contains(step)), "{facts:?} {steps:?}");
        }
    }
}

#[test]
fn a_replica_waits_after_a_rebuild_exactly_if_another_may_succeed_or_it_cannot_be_truncated() {
    for facts in all_facts().into_iter().filter(|facts| facts.damage == Ranges) {
        let (NotMerged(failure), Running(leader) | Stopped(leader)) = (facts.copies, facts.role)
        else {
            continue;
        };
        let may_succeed = match failure {
            RebuildFailure::Impossible => false,
            RebuildFailure::Uncommitted => facts.role == Running(leader),
            RebuildFailure::LeaderUnusable => leader != Leader::Elsewhere,
            RebuildFailure::FollowerUnusable => leader != Leader::Here,
            _ => true,
        };
        let must_stay = matches!(facts.role, Running(Leader::Unknown) | Stopped(Leader::Here));
        assert_eq!(next_step(facts) == Step::Wait, may_succeed || must_stay, "{facts:?}");
    }
}

#[test]
fn a_group_that_failed_to_start_has_a_way_back_into_service() {
    for facts in all_facts().into_iter().filter(|facts| !facts.is_accepted) {
        match (facts.role, facts.damage, facts.copies) {
            (Stopped(Leader::Elsewhere | Leader::Unknown), Ranges | Unlocated, NotAsked) => {
                assert!(rounds(facts, &[]).concat().contains(&Step::Truncate), "{facts:?}");
            }
            (_, Ranges | Repaired | Unlocated, _) => {}
            (Starting, _, Verified) => assert_ne!(next_step(facts), Step::Wait, "{facts:?}"),
            _ => {}
        }
    }
}
