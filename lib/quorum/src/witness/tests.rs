//! Tests the witness's commands, also when they arrive late or twice.

use super::WitnessCommand::{Close, Open, PreVote, Register, Vote};
use super::WitnessReply::{Accepted, Opened, Refused};
use super::*;

const A: Holder = Holder { broker: 1, key: (0, 1) };

fn run(mut state: Option<WitnessState>, steps: &[(WitnessCommand, WitnessReply)]) {
    for (command, expected) in steps {
        let before = state;
        assert_eq!(apply(&mut state, *command), *expected, "{command:?} on {before:?}");
        let may_change = !matches!((command, expected), (PreVote { .. }, _) | (_, Refused { .. }));
        assert!(may_change || state == before, "{command:?} changed {before:?}");
    }
}

#[test]
fn a_stale_replica_gets_no_vote_until_it_has_all_that_the_holder_acknowledged() {
    run(
        Some(WitnessState::default()),
        &[
            (Open { term: 3, holder: A }, Opened { grant: 1 }),
            (PreVote { term: 4, last: (3, 1_000_000) }, Refused { term: 3 }),
            (Vote { term: 4, last: (3, 1_000_000) }, Refused { term: 3 }),
            (Close { grant: 1, floor: (3, 50) }, Accepted),
            (Vote { term: 4, last: (3, 49) }, Refused { term: 3 }),
            (PreVote { term: 4, last: (3, 50) }, Accepted),
            (Vote { term: 4, last: (3, 50) }, Accepted),
        ],
    );
}

#[test]
fn a_vote_excludes_other_candidates_of_its_term_and_earlier_leaders() {
    run(
        Some(WitnessState::default()),
        &[
            (Vote { term: 4, last: (3, 9) }, Accepted),
            (Vote { term: 4, last: (3, 10) }, Refused { term: 4 }),
            (Open { term: 3, holder: A }, Refused { term: 4 }),
            (Open { term: 4, holder: A }, Opened { grant: 1 }),
        ],
    );
}

#[test]
fn a_late_close_does_not_end_a_later_grant() {
    run(
        Some(WitnessState::default()),
        &[
            (Open { term: 3, holder: A }, Opened { grant: 1 }),
            (Open { term: 3, holder: A }, Opened { grant: 2 }),
            (Close { grant: 1, floor: (3, 5) }, Refused { term: 3 }),
            (Close { grant: 2, floor: (3, 9) }, Accepted),
            (Close { grant: 2, floor: (3, 1) }, Refused { term: 3 }),
            (Vote { term: 4, last: (3, 8) }, Refused { term: 3 }),
        ],
    );
}

#[test]
fn a_deposed_holder_does_not_raise_the_floor_above_its_term() {
    run(
        Some(WitnessState::default()),
        &[
            (Open { term: 3, holder: A }, Opened { grant: 1 }),
            (Close { grant: 1, floor: (5, 90) }, Accepted),
            (Vote { term: 6, last: (4, 20) }, Accepted),
        ],
    );
}

#[test]
fn only_a_registration_creates_a_witness_and_none_resets_it() {
    run(
        None,
        &[
            (Vote { term: 9, last: (8, 1) }, Refused { term: 0 }),
            (Open { term: 8, holder: A }, Refused { term: 0 }),
            (Register { last: (8, 40) }, Accepted),
            (Register { last: (2, 1) }, Accepted),
            (Vote { term: 8, last: (8, 40) }, Refused { term: 8 }),
            (Vote { term: 9, last: (8, 39) }, Refused { term: 8 }),
        ],
    );
}

/// Whether the witness ends up electing a log that ends at `last`.
fn elects_after(commands: &[WitnessCommand], last: EntryId) -> bool {
    let mut state = Some(WitnessState::default());
    for command in commands {
        apply(&mut state, *command);
    }
    apply(&mut state, Vote { term: 9, last }) == Accepted
}

#[test]
fn a_late_open_does_not_lower_the_floor_of_a_later_leader() {
    let commands = [Open { term: 5, holder: A }, Open { term: 3, holder: A }];
    assert!(!elects_after(&commands, (4, 1)));
    let _bug = PlantedBug::OpenIgnoresTerm.activate();
    assert!(elects_after(&commands, (4, 1)));
}

#[test]
fn a_repeated_close_does_not_lower_the_floor_of_a_later_grant() {
    let open = Open { term: 3, holder: A };
    let close = Close { grant: 1, floor: (3, 5) };
    assert!(!elects_after(&[open, close, open, close], (3, 5)));
    let _bug = PlantedBug::CloseIgnoresNumber.activate();
    assert!(elects_after(&[open, close, open, close], (3, 5)));
}

#[test]
fn only_a_vote_for_the_next_term_disrupts_a_leader() {
    let disrupts = |term| {
        let last = (2, 9);
        [PreVote { term, last }, Vote { term, last }].map(|command| command.disrupts(2))
    };
    assert_eq!([2, 3, 4].map(disrupts), [[true; 2], [true; 2], [false; 2]]);
    assert!(!Close { grant: 1, floor: (2, 9) }.disrupts(2));
}
