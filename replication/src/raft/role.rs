//! The role of a replica in its Raft group, and the transitions between roles.
//!
//! This is pure code: openraft decides, and `group_log` passes its decisions in as events. The diagram is in
//! `docs/design/replication.md`.
//!
//! Invariants: the term never falls, a term has one leader, a leader that resigned or restarted never leads
//! in that term again, and a stopped instance stays stopped.

use ottla_protocol::model::{LeaderEpoch, NodeId, Uuid};

use super::{ReplicaId, Vote};

/// A group's leader according to one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    /// The term of the last vote; the leader's epoch where there is one.
    pub epoch: LeaderEpoch,
    pub leader: Option<ReplicaId>,
    /// This replica leads and has committed an entry of its term, so it knows the full commit point.
    pub leads_here: bool,
}

/// Why a leader resigns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ResignCause {
    NoMajority,
    TransferFailed,
    /// Its disk hangs, its broker is slow, or its log is damaged.
    Impaired,
    /// The next leader needs this epoch or a later one.
    EpochTooLow(LeaderEpoch),
}

/// A vote for a nonexistent replica. It is always safe: the others can still elect a leader in that term.
pub(super) fn abstention(term: u64) -> Vote {
    Vote::new(term, ReplicaId { node: NodeId(-1), directory: Uuid::nil() })
}

/// What a replica does in its current term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// It knows no leader, and may have voted for another replica.
    Unattached,
    Candidate,
    Follower(ReplicaId),
    /// It won the election and accepts batches, but does not know the commit point yet.
    Elected,
    Leader,
    /// It led until it lost its majority. Raft still takes it for the leader, but it serves no client.
    Paused,
    /// It led in this term. Its producers were told that their writes have an unknown outcome, which only a
    /// new term decides.
    Resigned,
    Stopped(StopCause),
}

/// Why a Raft instance stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum StopCause {
    Requested,
    /// An error of the log or the journal.
    Failed(String),
    /// The leader lacks entries that this replica knows as committed.
    Diverged,
}

/// What can change a role. The numbers are terms.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RoleEvent {
    Voted(Vote),
    Appended(u64),
    Committed(u64),
    Paused(u64),
    Resumed(u64),
    Resigned(u64),
    Stopped(StopCause),
}

/// An event that Raft must never produce in this role.
#[derive(Debug, thiserror::Error)]
#[error("invalid transition of a replica: {0}")]
pub(super) struct InvalidTransition(String);

/// A replica's term and role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RoleState {
    me: ReplicaId,
    term: u64,
    role: Role,
}

impl RoleState {
    /// The state of an instance that starts with this saved vote.
    pub(super) fn recovered(me: ReplicaId, vote: Option<Vote>) -> Self {
        let role = match vote.map(|vote| role_after_vote(me, vote)) {
            Some(Role::Elected) => Role::Resigned,
            role => role.unwrap_or(Role::Unattached),
        };
        Self { me, term: vote.map_or(0, |vote| vote.leader_id.term), role }
    }

    pub(super) const fn term(&self) -> u64 {
        self.term
    }

    pub(super) const fn role(&self) -> &Role {
        &self.role
    }

    /// Applies an event, and returns whether the state changed. An invalid event changes nothing.
    pub(super) fn on(&mut self, event: RoleEvent) -> Result<bool, InvalidTransition> {
        self.role = match (&self.role, event) {
            (Role::Stopped(_), _) => return Ok(false),
            (_, RoleEvent::Stopped(cause)) => Role::Stopped(cause),
            (_, RoleEvent::Voted(vote)) => return self.on_vote(vote),
            (Role::Candidate, RoleEvent::Appended(term)) if term == self.term => Role::Elected,
            (Role::Elected, RoleEvent::Committed(term)) if term == self.term => Role::Leader,
            (Role::Leader, RoleEvent::Paused(term)) if term == self.term => Role::Paused,
            (Role::Paused, RoleEvent::Resumed(term)) if term == self.term => Role::Leader,
            (Role::Elected | Role::Leader | Role::Paused, RoleEvent::Resigned(term))
                if term == self.term =>
            {
                Role::Resigned
            }
            _ => return Ok(false),
        };
        Ok(true)
    }

    fn on_vote(&mut self, vote: Vote) -> Result<bool, InvalidTransition> {
        let (term, next) = (vote.leader_id.term, role_after_vote(self.me, vote));
        let is_valid = match (&self.role, &next) {
            _ if term != self.term => term > self.term,
            (role, next) if role == next => return Ok(false),
            (Role::Leader | Role::Paused, Role::Elected)
            | (Role::Resigned, Role::Elected | Role::Candidate) => {
                return Ok(false);
            }
            (Role::Unattached | Role::Candidate, Role::Follower(_))
            | (Role::Candidate, Role::Elected) => true,
            // Term 0 has no election: each initial voter writes the first membership itself.
            _ => term == 0,
        };
        if !is_valid {
            return Err(InvalidTransition(format!(
                "vote {vote} as {:?} in term {}",
                self.role, self.term
            )));
        }
        (self.term, self.role) = (term, next);
        Ok(true)
    }

    pub(super) fn leadership(&self) -> Leadership {
        let leader = match self.role {
            // A replica keeps its vote when it gets a new id. Its broker must not lead because of that vote.
            Role::Follower(leader) => (leader.node != self.me.node).then_some(leader),
            Role::Elected | Role::Leader => Some(self.me),
            Role::Unattached
            | Role::Candidate
            | Role::Paused
            | Role::Resigned
            | Role::Stopped(_) => None,
        };
        Leadership {
            epoch: epoch_of(self.term),
            leader,
            leads_here: matches!(self.role, Role::Leader),
        }
    }

    /// Whether another replica than the sender of `vote` is known to have led in that term. It takes a voter
    /// that forgot its vote, such as a broker that was restored from an old copy.
    pub(super) fn knows_other_leader(&self, vote: &Vote) -> bool {
        vote.leader_id.term == self.term
            && match self.role {
                Role::Follower(leader) => leader != vote.leader_id.voted_for,
                Role::Resigned => true,
                _ => false,
            }
    }

    /// Whether Raft takes this replica for the leader, and it has not resigned.
    pub(super) const fn holds_term(&self) -> bool {
        matches!(self.role, Role::Elected | Role::Leader | Role::Paused)
    }

    pub(super) const fn is_stopped(&self) -> bool {
        matches!(self.role, Role::Stopped(_))
    }

    /// Why the instance stopped by itself, if it did.
    pub(super) fn failure(&self) -> Option<&str> {
        match &self.role {
            Role::Stopped(StopCause::Failed(reason)) => Some(reason),
            Role::Stopped(StopCause::Diverged) => {
                Some("the leader lacks records that this replica knows as committed")
            }
            _ => None,
        }
    }
}

fn role_after_vote(me: ReplicaId, vote: Vote) -> Role {
    match (vote.leader_id.voted_for == me, vote.committed) {
        (true, true) => Role::Elected,
        (true, false) => Role::Candidate,
        (false, true) => Role::Follower(vote.leader_id.voted_for),
        (false, false) => Role::Unattached,
    }
}

/// A term as Kafka's leader epoch.
pub(super) fn epoch_of(term: u64) -> LeaderEpoch {
    LeaderEpoch(i32::try_from(term).unwrap_or(i32::MAX))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{NodeId, Uuid};

    use super::*;

    fn replica(node: i32) -> ReplicaId {
        ReplicaId { node: NodeId(node), ..ReplicaId::default() }
    }

    fn events() -> Vec<RoleEvent> {
        let mut all =
            vec![RoleEvent::Stopped(StopCause::Requested), RoleEvent::Stopped(StopCause::Diverged)];
        for term in 1..=2 {
            all.extend([
                RoleEvent::Appended(term),
                RoleEvent::Committed(term),
                RoleEvent::Paused(term),
                RoleEvent::Resumed(term),
                RoleEvent::Resigned(term),
            ]);
            for node in (0..3).map(replica) {
                all.extend(
                    [Vote::new(term, node), Vote::new_committed(term, node)].map(RoleEvent::Voted),
                );
            }
        }
        all
    }

    #[test]
    fn a_former_leader_with_a_new_id_does_not_name_its_own_broker_as_the_leader() {
        let me = ReplicaId { directory: Uuid::from_u128(7), ..replica(0) };
        for (node, expected) in [(0, None), (1, Some(replica(1)))] {
            let state = RoleState::recovered(me, Some(Vote::new_committed(3, replica(node))));
            assert_eq!(state.leadership().leader, expected);
        }
    }

    #[test]
    fn every_reachable_transition_keeps_the_invariants() {
        let mut states = vec![RoleState::recovered(replica(0), None)];
        let mut visited = 0;
        while let Some(before) = states.get(visited).cloned() {
            visited += 1;
            for event in events() {
                let mut after = before.clone();
                let changed = after.on(event.clone()).unwrap_or(false);
                let step = format!("{before:?} {event:?} {after:?}");
                assert_eq!(changed, after != before, "{step}");
                assert!(after.term >= before.term && !(before.is_stopped() && changed), "{step}");
                if changed && after.term == before.term && !after.is_stopped() {
                    assert!(!matches!(before.role, Role::Resigned | Role::Follower(_)), "{step}");
                    let has_left = matches!(after.role, Role::Paused | Role::Resigned);
                    assert!(before.role != Role::Leader || has_left, "{step}");
                    assert!(after.role != Role::Paused || before.role == Role::Leader, "{step}");
                    assert!(
                        after.role != Role::Elected || before.role == Role::Candidate,
                        "{step}"
                    );
                }
                if changed && after.role == Role::Leader {
                    let ways = [
                        (&Role::Elected, RoleEvent::Committed(before.term)),
                        (&Role::Paused, RoleEvent::Resumed(before.term)),
                    ];
                    assert!(ways.contains(&(&before.role, event)), "{step}");
                }
                if !states.contains(&after) {
                    states.push(after);
                }
            }
        }
        assert_eq!(states.len(), 3 + 2 * 10, "every role is reached in both terms");
    }

    #[test]
    fn a_restarted_leader_has_resigned_and_accepts_no_second_leader_of_its_term() {
        let mut state = RoleState::recovered(replica(0), Some(Vote::new_committed(4, replica(0))));
        assert_eq!(state.leadership().leader, None);
        let second = Vote::new_committed(4, replica(1));
        assert!(state.knows_other_leader(&second) && state.on(RoleEvent::Voted(second)).is_err());
        assert!(!state.knows_other_leader(&Vote::new_committed(5, replica(1))));
    }
}
