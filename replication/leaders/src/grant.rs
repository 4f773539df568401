//! Decides when a replica opens the witness's grant, answers for the witness, and closes the grant.
//!
//! This is pure code. The caller carries out each [`Action`] before it asks for the next, so a replica has
//! one command outstanding at most.
//!
//! Invariants: a leader answers only under a grant that it has not begun to close. It closes only once the
//! lease from its last answer has ended, and with a floor that covers every answer.

use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::MonoTime;
use ottla_quorum::witness::{EntryId, Holder, WitnessCommand, WitnessReply};

/// The delay after a command that got no response. The attempt itself waits for a controller.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The delay after a response, in which the local metadata catches up with it.
const METADATA_DELAY: Duration = Duration::from_secs(1);

/// What the next action depends on.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub me: Holder,
    /// The term in which this replica leads and needs the witness.
    pub wanted: Option<u64>,
    /// The grant that is open for this replica, according to the local metadata.
    pub open_grant: Option<u64>,
    /// The last entry, unless the replica may have lost entries.
    pub last: Option<EntryId>,
}

/// What the replica does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Nothing, until the facts change.
    Rest,
    Wait(Duration),
    /// Send it, and then call [`Grant::on_reply`].
    Send(WitnessCommand),
    /// Answer for the witness in this term, until the facts change.
    Answer(u64),
    /// Stop answering, and then call [`Grant::on_stopped`].
    Stop,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Phase {
    #[default]
    Silent,
    Opening,
    Answering {
        term: u64,
        grant: u64,
    },
    Closing {
        grant: u64,
        floor: EntryId,
    },
}

/// One Raft instance's use of the witness.
#[derive(Debug, Default)]
pub struct Grant {
    phase: Phase,
    open_at: MonoTime,
    close_at: MonoTime,
    /// Covers every entry that this instance has acknowledged for the witness.
    floor: EntryId,
}

impl Grant {
    /// Whether this replica neither answers for the witness, nor waits to open or close a grant.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.phase == Phase::Silent
    }

    /// Whether a follower whose log ends at `last` could succeed this leader, and so may enter the ISR. An
    /// absent controller does not keep it out.
    #[must_use]
    pub fn admits(&self, last: Option<EntryId>) -> bool {
        self.is_silent() && last.unwrap_or_default() >= self.floor
    }

    pub fn next(&mut self, facts: Facts, now: MonoTime) -> Action {
        match (self.phase, facts.wanted) {
            (Phase::Answering { term, .. }, Some(wanted)) if wanted == term => Action::Answer(term),
            (Phase::Answering { .. }, _) => Action::Stop,
            (_, Some(_)) if now < self.open_at => Action::Wait(self.open_at.since(now)),
            (_, Some(term)) => {
                self.phase = Phase::Opening;
                Action::Send(WitnessCommand::Open { term, holder: facts.me })
            }
            (Phase::Closing { grant, floor }, None) => self.close(grant, floor, now),
            // The grant is from before a restart, or the response to its `Open` or `Close` was lost.
            (Phase::Silent | Phase::Opening, None) => match facts.open_grant.zip(facts.last) {
                Some((grant, last)) => self.close(grant, last, now),
                None => Action::Rest,
            },
        }
    }

    fn close(&self, grant: u64, floor: EntryId, now: MonoTime) -> Action {
        if now < self.close_at {
            return Action::Wait(self.close_at.since(now));
        }
        Action::Send(WitnessCommand::Close { grant, floor })
    }

    /// The replica has stopped answering, and its log ended at `last` after that.
    pub fn on_stopped(&mut self, last: EntryId, lease: Duration, now: MonoTime) {
        let Phase::Answering { grant, .. } = self.phase else { return };
        self.phase = Phase::Closing { grant, floor: last };
        self.floor = last;
        self.close_at =
            if PlantedBug::CloseDuringLease.is_active() { now } else { now.plus(lease) };
    }

    /// `reply` is `None` if no controller responded. The command may still take effect then.
    pub fn on_reply(
        &mut self,
        command: WitnessCommand,
        reply: Option<WitnessReply>,
        now: MonoTime,
    ) {
        self.phase = Phase::Silent;
        match (command, reply) {
            (WitnessCommand::Open { term, .. }, Some(WitnessReply::Opened { grant })) => {
                self.phase = Phase::Answering { term, grant };
            }
            (WitnessCommand::Open { .. }, None) => self.open_at = now.plus(RETRY_BACKOFF),
            (WitnessCommand::Open { .. }, Some(_)) => self.open_at = now.plus(METADATA_DELAY),
            _ => self.close_at = now.plus(METADATA_DELAY),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(600);
    const ME: Holder = Holder { broker: 1, key: (0, 1) };
    const OPEN: WitnessCommand = WitnessCommand::Open { term: 3, holder: ME };
    const HEALTHY: Facts = Facts { me: ME, wanted: None, open_grant: None, last: Some((3, 70)) };
    const ALONE: Facts = Facts { wanted: Some(3), ..HEALTHY };

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    fn stopped_at_100() -> Grant {
        let mut grant = Grant::default();
        assert_eq!(grant.next(ALONE, at(0)), Action::Send(OPEN));
        grant.on_reply(OPEN, Some(WitnessReply::Opened { grant: 7 }), at(5));
        assert_eq!(grant.next(ALONE, at(5)), Action::Answer(3));
        assert_eq!(grant.next(HEALTHY, at(100)), Action::Stop);
        grant.on_stopped((3, 50), LEASE, at(100));
        grant
    }

    #[test]
    fn a_follower_enters_the_isr_after_the_lease_and_the_close() {
        let mut grant = stopped_at_100();
        assert_eq!(grant.next(HEALTHY, at(100)), Action::Wait(LEASE));
        let close = WitnessCommand::Close { grant: 7, floor: (3, 50) };
        assert_eq!(grant.next(HEALTHY, at(700)), Action::Send(close));
        assert!(!grant.admits(Some((3, 70))));
        grant.on_reply(close, None, at(1_200));
        assert!(grant.admits(Some((3, 50))) && !grant.admits(Some((3, 49))));
    }

    #[test]
    fn a_stopped_leader_answers_again_only_under_a_new_grant() {
        let mut grant = stopped_at_100();
        assert_eq!(grant.next(ALONE, at(200)), Action::Send(OPEN));
        grant.on_reply(OPEN, None, at(300));
        let unconfirmed = Facts { open_grant: Some(7), ..HEALTHY };
        assert_eq!(grant.next(unconfirmed, at(300)), Action::Wait(Duration::from_millis(400)));
    }

    #[test]
    fn a_grant_is_not_used_in_a_later_term() {
        let mut grant = Grant::default();
        grant.next(ALONE, at(0));
        grant.on_reply(OPEN, Some(WitnessReply::Opened { grant: 7 }), at(5));
        assert_eq!(grant.next(Facts { wanted: Some(4), ..HEALTHY }, at(5)), Action::Stop);
    }

    #[test]
    fn a_restarted_holder_closes_its_grant_unless_it_has_lost_entries() {
        let restarted = Facts { open_grant: Some(7), ..HEALTHY };
        let close = WitnessCommand::Close { grant: 7, floor: (3, 70) };
        assert_eq!(Grant::default().next(restarted, at(0)), Action::Send(close));
        assert_eq!(Grant::default().next(Facts { last: None, ..restarted }, at(0)), Action::Rest);
    }
}
