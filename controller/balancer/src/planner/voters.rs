//! Keeps three metadata voters, or five from five brokers on, spread over racks.
//!
//! A plan has one change, and a replacement adds before it removes. An even number of voters marks a
//! replacement in progress, so a new controller completes it without further state.

use ottla_quorum::QuorumRule;

use super::draft::Draft;
use super::layout::{Layout, difference};
use crate::plan::{Action, BlockerKind};
use crate::racks;
use crate::reason::{Reason, ReasonKind};

const COUNT: Reason = Reason { kind: ReasonKind::VoterCount, broker: None };

enum Change {
    Add(usize),
    Remove(usize),
    Blocked(BlockerKind),
}

struct Quorum<'a> {
    draft: &'a Draft<'a>,
    layout: &'a Layout<'a>,
    /// The balancer chooses the voters. Otherwise it only replaces leaving ones.
    managed: bool,
    voters: Vec<usize>,
    /// The voters that are neither leaving nor lost.
    staying: Vec<usize>,
    /// The brokers that could become voters, now or once they are back.
    candidates: Vec<usize>,
}

pub(super) fn adjust(draft: &mut Draft<'_>) {
    let Some((change, reason)) = Quorum::new(draft).and_then(|quorum| quorum.next_change()) else {
        return;
    };
    let id = |node: usize| draft.layout.nodes[node].broker.id;
    match change {
        Change::Add(node) => draft.push(Action::AddVoter { broker: id(node) }, reason),
        Change::Remove(node) => draft.push(Action::RemoveVoter { broker: id(node) }, reason),
        Change::Blocked(kind) => {
            let cause = match kind {
                BlockerKind::NoMajority => {
                    "they would have no live majority; start the absent voters"
                }
                BlockerKind::TooFewBrokers => "no other broker can vote; add one",
                _ => "the brokers that could vote are down, in maintenance or catching up",
            };
            let message = format!("the metadata voters cannot change ({reason}): {cause}");
            draft.conditions.block(kind, reason.broker, None, message);
        }
    }
}

impl<'a> Quorum<'a> {
    fn new(draft: &'a Draft<'a>) -> Option<Self> {
        let (layout, cluster) = (&draft.layout, draft.conditions.cluster);
        let voters: Vec<usize> =
            cluster.voters.iter().map(|id| layout.position(*id)).collect::<Option<_>>()?;
        if voters.is_empty() || cluster.voters_changing {
            return None;
        }
        let dedicated = voters.iter().any(|node| layout.nodes[*node].broker.controller_only);
        let managed = draft.conditions.may_repair && !dedicated;
        let (mut staying, mut candidates) = (Vec::new(), Vec::new());
        for (position, node) in
            layout.nodes.iter().enumerate().filter(|(_, node)| !node.is_leaving())
        {
            if voters.contains(&position) {
                staying.extend((!(managed && node.lost)).then_some(position));
            } else if !node.lost && !node.broker.never_voter {
                candidates.push(position);
            }
        }
        Some(Self { draft, layout, managed, voters, staying, candidates })
    }

    fn is_current(&self, node: usize) -> bool {
        self.layout.nodes[node].broker.has_current_metadata()
    }

    fn next_change(&self) -> Option<(Change, Reason)> {
        let going = difference(&self.voters, &self.staying);
        let mut going: Vec<usize> = going.collect();
        going.sort_by_key(|node| (self.is_current(*node), self.is_controller(*node)));
        let (change, reason) = match going.iter().find_map(|node| self.replace(*node)) {
            Some(found) => found,
            None if going.is_empty() && self.managed => self.next_improvement()?,
            None => return None,
        };
        let mut after = self.voters.clone();
        match change {
            Change::Add(node) => after.push(node),
            Change::Remove(node) => after.retain(|voter| *voter != node),
            Change::Blocked(_) => {}
        }
        let is_live = |voters: &[usize]| {
            let current = voters.iter().filter(|node| self.is_current(**node));
            let ids = Vec::from_iter(current.map(|node| self.layout.nodes[*node].broker.id));
            self.draft.conditions.cluster.can_elect(&ids, voters.len())
        };
        let safe = is_live(&self.voters) && is_live(&after);
        Some((if safe { change } else { Change::Blocked(BlockerKind::NoMajority) }, reason))
    }

    fn is_controller(&self, node: usize) -> bool {
        self.draft.conditions.cluster.controller == Some(self.layout.nodes[node].broker.id)
    }

    fn target_count(&self) -> usize {
        let all = [&self.staying[..], &self.candidates].concat();
        let sizes = self.layout.rack_sizes(&all);
        // With racks of 3, 1 and 1 brokers, three voters survive the loss of any rack and five do not.
        let three_are_safer = self.draft.conditions.has_racks
            && racks::least_excess(QuorumRule::majority_of(5), &sizes) > 0
            && racks::least_excess(QuorumRule::majority_of(3), &sizes) == 0;
        match all.len() {
            ..3 => self.staying.len().max(1),
            // The operator chose more than five.
            7.. if self.voters.len() >= 7 => (self.voters.len().min(all.len()) - 1) | 1,
            5.. if !three_are_safer => 5,
            _ => 3,
        }
    }

    /// The candidates that can vote now, those in the racks with the fewest voters first.
    fn ready(&self) -> Vec<usize> {
        let mut ready = self.candidates.clone();
        ready.retain(|node| {
            let broker = self.layout.nodes[*node].broker;
            broker.is_active_and_up()
                && !broker.disk_hangs()
                && self.is_current(*node)
                && self.draft.conditions.has_settled(broker.changed_at)
        });
        ready.sort_by_key(|node| {
            (self.layout.in_rack(&self.staying, *node), !self.layout.nodes[*node].ready)
        });
        ready
    }

    fn replace(&self, voter: usize) -> Option<(Change, Reason)> {
        let leaving = self.layout.nodes[voter].is_leaving();
        let is_odd = self.voters.len() % 2 == 1;
        let is_short = !self.managed || self.staying.len() < self.target_count();
        let change = if is_short && is_odd && !self.candidates.is_empty() {
            self.ready()
                .first()
                .map_or(Change::Blocked(BlockerKind::BrokerAway), |node| Change::Add(*node))
        } else if self.staying.is_empty() && self.candidates.is_empty() {
            Change::Blocked(BlockerKind::TooFewBrokers)
        } else if leaving || self.voters.len() > 3 {
            Change::Remove(voter)
        } else {
            // Two voters are no better than two of three, and the third may return.
            return None;
        };
        let kind = if leaving { ReasonKind::BrokerLeaving } else { ReasonKind::BrokerLost };
        Some((change, self.draft.reason(kind, voter)))
    }

    fn next_improvement(&self) -> Option<(Change, Reason)> {
        let (conditions, voters) = (&self.draft.conditions, &self.voters);
        let (wanted, ready) = (self.target_count(), self.ready());
        if voters.len() < wanted {
            let enough = ready.len() >= if voters.len() % 2 == 1 { 2 } else { 1 };
            let change = if enough {
                Change::Add(ready[0])
            } else {
                Change::Blocked(BlockerKind::BrokerAway)
            };
            return conditions.settled.then_some((change, COUNT));
        }
        if !conditions.stable || !voters.iter().all(|node| self.is_current(*node)) {
            return None;
        }
        let crowding =
            |node: &usize| (self.layout.in_rack(voters, *node), !self.is_controller(*node));
        let crowded = voters.iter().copied().max_by_key(crowding)?;
        if voters.len() > wanted {
            return Some((Change::Remove(crowded), COUNT));
        }
        let to = *ready.first()?;
        (conditions.has_racks && self.layout.rack_change(voters, crowded, to) < 0)
            .then(|| (Change::Add(to), self.draft.reason(ReasonKind::Rack, crowded)))
    }
}
