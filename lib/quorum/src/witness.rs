//! The witness: a Raft voter whose state is a record in the metadata log.
//!
//! It receives no entries. A leader that has only half of its replicas opens a *grant*, and then answers for
//! the witness itself. The *floor* stands for the witness's log: it covers every entry that was acknowledged
//! in its name, and only a candidate whose log reaches it gets the vote. `docs/design/witness.md` has the
//! argument.
//!
//! For example, A leads in term 3 and B fails. `Open` makes the floor (3, ∞), so B cannot be elected while A
//! commits alone. B returns and catches up. `Close` lowers the floor to A's last entry, which B has.

use ottla_planted_bugs::PlantedBug;
use serde::{Deserialize, Serialize};

/// The term and index of an entry. Their order is that of Raft's election restriction.
pub type EntryId = (u64, u64);

/// An id above every entry of `term`, and below those of later terms.
#[must_use]
pub const fn end_of_term(term: u64) -> EntryId {
    (term, u64::MAX)
}

/// The replica that has opened a grant. A replaced disk has another key, and must not close it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Holder {
    pub broker: i32,
    /// The halves of the replica's key.
    pub key: (u64, u64),
}

/// What the witness of one Raft group remembers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WitnessState {
    /// The witness votes only as it enters a term, so it need not remember for whom.
    pub term: u64,
    pub floor: EntryId,
    /// The number of the latest grant.
    pub grant: u64,
    /// Set while that grant is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Holder>,
}

/// A replica's request to the witness. It may arrive late, and more than once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WitnessCommand {
    /// Asks whether a vote would be granted, and changes nothing.
    PreVote {
        term: u64,
        last: EntryId,
    },
    Vote {
        term: u64,
        last: EntryId,
    },
    Open {
        term: u64,
        holder: Holder,
    },
    /// The holder has stopped answering under `grant`, and acknowledged nothing after `floor`.
    Close {
        grant: u64,
        floor: EntryId,
    },
    /// Gives a group a witness. A majority of the replicas has confirmed the leader whose log ends at `last`.
    Register {
        last: EntryId,
    },
}

impl WitnessCommand {
    /// Whether it would help to depose a leader of `leader_term` that may still have all its followers.
    ///
    /// A follower that only misses its leader asks for the next term. One that asks for a later term has left
    /// that leader already, as after a leadership transfer whose first election has failed.
    #[must_use]
    pub const fn disrupts(self, leader_term: u64) -> bool {
        match self {
            Self::PreVote { term, .. } | Self::Vote { term, .. } => term <= leader_term + 1,
            Self::Open { .. } | Self::Close { .. } | Self::Register { .. } => false,
        }
    }
}

/// The witness's response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WitnessReply {
    Accepted,
    Opened {
        grant: u64,
    },
    /// `term` is the witness's, or 0 if there is none.
    Refused {
        term: u64,
    },
}

impl WitnessState {
    /// Whether the witness would vote for a log that ends at `last`.
    #[must_use]
    pub fn supports(&self, last: EntryId) -> bool {
        last >= self.floor || (self.holder.is_some() && PlantedBug::VoteIgnoresGrant.is_active())
    }

    /// The state after a command; `None` if the witness refuses it.
    fn after(self, command: WitnessCommand) -> Option<Self> {
        match command {
            WitnessCommand::PreVote { term, last } => {
                (term > self.term && self.supports(last)).then_some(self)
            }
            WitnessCommand::Vote { term, last } => {
                (term > self.term && self.supports(last)).then_some(Self { term, ..self })
            }
            WitnessCommand::Open { term, holder } => {
                let is_current = term >= self.term || PlantedBug::OpenIgnoresTerm.is_active();
                let grant = self.grant + 1;
                is_current.then_some(Self {
                    term,
                    floor: end_of_term(term),
                    grant,
                    holder: Some(holder),
                })
            }
            WitnessCommand::Close { grant, floor } => {
                let is_open = self.holder.is_some()
                    && (grant == self.grant || PlantedBug::CloseIgnoresNumber.is_active());
                // Entries of a later term were never acknowledged under this grant.
                is_open.then_some(Self { floor: floor.min(self.floor), holder: None, ..self })
            }
            WitnessCommand::Register { .. } => Some(self),
        }
    }
}

/// Applies a command to a group's witness, which only `Register` creates.
pub fn apply(state: &mut Option<WitnessState>, command: WitnessCommand) -> WitnessReply {
    let after = match (*state, command) {
        (Some(before), _) => before.after(command),
        (None, WitnessCommand::Register { last }) => {
            Some(WitnessState { term: last.0, floor: last, ..WitnessState::default() })
        }
        (None, _) => None,
    };
    let Some(after) = after else {
        return WitnessReply::Refused { term: state.map_or(0, |state| state.term) };
    };
    *state = Some(after);
    match command {
        WitnessCommand::Open { .. } => WitnessReply::Opened { grant: after.grant },
        _ => WitnessReply::Accepted,
    }
}

#[cfg(test)]
mod tests;
