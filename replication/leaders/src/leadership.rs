//! This broker's view of the leader and ISR of every replicated partition in the cluster.
//!
//! Stores leadership claims and the local changes to announce to peers. It does not choose leaders. The table
//! is soft state, fed by local groups and by peer heartbeats, so a failover writes nothing to the metadata
//! log.
//!
//! Invariants: of two claims the one with the higher epoch wins. A node's claims end when it restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_protocol::model::{LeaderEpoch, NodeId};
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::GroupId;

/// A node's claim to lead a group in an epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claim {
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
    /// The nodes whose replicas are in sync, including the leader.
    pub isr: Vec<NodeId>,
}

/// A node's announcement that it leads a group in an epoch, or no longer does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Announcement {
    pub group: GroupId,
    pub epoch: LeaderEpoch,
    /// None when the node has stopped leading.
    pub isr: Option<Vec<NodeId>>,
}

/// Announcements up to a sequence number of the sending node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Announcements {
    /// This batch and earlier ones contain all announcements up to this sequence number.
    pub upto: u64,
    pub changes: Vec<Announcement>,
}

#[derive(Default)]
struct State {
    claims: BTreeMap<GroupId, Claim>,
    /// The ended claims of groups that have no new one yet. The next leader starts from their ISR.
    ended: BTreeMap<GroupId, Claim>,
    /// This node's latest announcement for each group, by sequence number.
    announced: BTreeMap<u64, Announcement>,
    sequence_by_group: BTreeMap<GroupId, u64>,
    last_sequence: u64,
    suspected: BTreeSet<NodeId>,
}

/// Counters for the groups that this node leads, since startup.
#[derive(Debug, Default)]
pub struct LeadershipCounts {
    /// Elections that this node won.
    pub elected: AtomicU64,
    /// ISR shrinks.
    pub shrunk: AtomicU64,
    /// ISR expansions.
    pub expanded: AtomicU64,
}

/// The leadership claims of all groups.
pub struct LeadershipTable {
    me: NodeId,
    state: RwLock<State>,
    version: watch::Sender<u64>,
    /// Changes when this node has a new announcement.
    local_changes: watch::Sender<u64>,
    counts: LeadershipCounts,
}

impl fmt::Debug for LeadershipTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let claims = self.state.read().claims.len();
        f.debug_struct("LeadershipTable").field("me", &self.me).field("claims", &claims).finish()
    }
}

impl LeadershipTable {
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        let (version, local_changes) = (watch::Sender::new(0), watch::Sender::new(0));
        let counts = LeadershipCounts::default();
        Self { me, state: RwLock::default(), version, local_changes, counts }
    }

    /// The leader of a group; `None` while the group is unclaimed or the claiming node is suspected.
    #[must_use]
    pub fn leader(&self, group: &GroupId) -> Option<Claim> {
        let state = self.state.read();
        state.claims.get(group).filter(|claim| !state.suspected.contains(&claim.leader)).cloned()
    }

    /// The last claim, whether or not its leader is alive.
    #[must_use]
    pub fn last_claim(&self, group: &GroupId) -> Option<Claim> {
        self.state.read().claims.get(group).cloned()
    }

    /// The last claim, even if its leader has withdrawn it or restarted since.
    #[must_use]
    pub fn last_known(&self, group: &GroupId) -> Option<Claim> {
        let state = self.state.read();
        state.claims.get(group).or_else(|| state.ended.get(group)).cloned()
    }

    /// Drops the ended claims of groups that have a new leader. Groups of deleted topics never get one, so
    /// when there are many ended claims, those that are not `wanted` are dropped too.
    pub fn prune_ended(&self, wanted: impl Fn(&GroupId) -> bool) {
        let State { claims, ended, .. } = &mut *self.state.write();
        let are_few = ended.len() <= 4_096;
        ended.retain(|group, _| !claims.contains_key(group) && (are_few || wanted(group)));
    }

    /// Drops the withdrawals of groups that are not `wanted`, up to the sequence number that every peer has
    /// acknowledged. A peer that joins or restarts later never learns of the claims that they ended.
    pub fn prune_withdrawals(&self, acknowledged: u64, wanted: impl Fn(&GroupId) -> bool) {
        let State { announced, sequence_by_group, .. } = &mut *self.state.write();
        let obsolete = announced
            .extract_if(..=acknowledged, |_, one| one.isr.is_none() && !wanted(&one.group));
        for (_, withdrawal) in obsolete {
            sequence_by_group.remove(&withdrawal.group);
        }
    }

    /// As [`Self::last_claim`], without a copy.
    pub fn with_claim<T>(&self, group: &GroupId, read: impl FnOnce(Option<&Claim>) -> T) -> T {
        read(self.state.read().claims.get(group))
    }

    /// The groups whose claim this node has not withdrawn. A successor's claim does not end it: a peer that
    /// restarts would still receive it.
    #[must_use]
    pub fn announced_claims(&self) -> Vec<GroupId> {
        let state = self.state.read();
        state.announced.values().filter(|one| one.isr.is_some()).map(|one| one.group).collect()
    }

    /// The receiver is notified whenever the result of a lookup may have changed.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// The number of changes to the table so far.
    #[must_use]
    pub fn version(&self) -> u64 {
        *self.version.borrow()
    }

    #[must_use]
    pub fn local_changes(&self) -> watch::Receiver<u64> {
        self.local_changes.subscribe()
    }

    /// Records that this node leads `group`. A new or changed claim is announced to the peers.
    pub fn claim(&self, group: GroupId, epoch: LeaderEpoch, isr: Vec<NodeId>) {
        let mut state = self.state.write();
        let claim = Claim { leader: self.me, epoch, isr };
        match state.claims.get(&group) {
            Some(old) if *old == claim || old.epoch > epoch => return,
            old => self.counts.count(old, &claim),
        }
        state.announce(Announcement { group, epoch, isr: Some(claim.isr.clone()) });
        state.claims.insert(group, claim);
        drop(state);
        self.bump(&self.local_changes);
        self.bump(&self.version);
    }

    /// Withdraws this node's claim on `group`, if any: the node no longer leads it or no longer has a
    /// replica.
    pub fn withdraw_claim(&self, group: &GroupId) {
        let mut state = self.state.write();
        let Some(announced) =
            state.sequence_by_group.get(group).and_then(|sequence| state.announced.get(sequence))
        else {
            return;
        };
        if announced.isr.is_none() {
            return;
        }
        let epoch = announced.epoch;
        state.announce(Announcement { group: *group, epoch, isr: None });
        if state.claims.get(group).is_some_and(|claim| claim.leader == self.me) {
            state.end_claim(*group);
        }
        drop(state);
        self.bump(&self.local_changes);
        self.bump(&self.version);
    }

    /// Returns up to `limit` local announcements that follow sequence number `after`.
    #[must_use]
    pub fn announcements(&self, after: u64, limit: usize) -> Announcements {
        let state = self.state.read();
        let mut pending = state.announced.range(after.saturating_add(1)..);
        let changes: Vec<_> =
            pending.by_ref().take(limit).map(|(sequence, change)| (*sequence, change)).collect();
        let upto = match (pending.next(), changes.last()) {
            (Some(_), Some((sequence, _))) => *sequence,
            _ => state.last_sequence,
        };
        Announcements {
            upto,
            changes: changes.into_iter().map(|(_, change)| change.clone()).collect(),
        }
    }

    /// Applies the announcements received from node `from`.
    pub fn apply_announcements(&self, from: NodeId, changes: Vec<Announcement>) {
        if changes.is_empty() || from == self.me {
            return;
        }
        let mut state = self.state.write();
        for Announcement { group, epoch, isr } in changes {
            let old = state.claims.get(&group);
            match isr {
                Some(isr) => {
                    if old.is_none_or(|old| old.epoch <= epoch) {
                        state.claims.insert(group, Claim { leader: from, epoch, isr });
                    }
                }
                None => {
                    if old.is_some_and(|old| old.leader == from && old.epoch <= epoch) {
                        state.end_claim(group);
                    }
                }
            }
        }
        drop(state);
        self.bump(&self.version);
    }

    /// Ends all claims of `node`, which has restarted or left the cluster.
    pub fn forget_node(&self, node: NodeId) {
        let mut state = self.state.write();
        let before = state.claims.len();
        let State { claims, ended, .. } = &mut *state;
        ended.extend(claims.extract_if(.., |_, claim| claim.leader == node));
        // The node may have restarted with an empty disk.
        ended.values_mut().for_each(|claim| claim.isr.retain(|member| *member != node));
        let changed = state.claims.len() != before;
        drop(state);
        if changed {
            self.bump(&self.version);
        }
    }

    /// Marks `node` as suspected: its claims are kept but ignored.
    pub fn suspect(&self, node: NodeId) {
        if self.state.write().suspected.insert(node) {
            self.bump(&self.version);
        }
    }

    /// Marks `node` as responsive again.
    pub fn clear_suspicion(&self, node: NodeId) {
        if self.state.write().suspected.remove(&node) {
            self.bump(&self.version);
        }
    }

    /// Election and ISR counters of the groups that this node leads.
    #[must_use]
    pub const fn counts(&self) -> &LeadershipCounts {
        &self.counts
    }

    fn bump(&self, signal: &watch::Sender<u64>) {
        signal.send_modify(|count| *count = count.wrapping_add(1));
    }
}

impl LeadershipCounts {
    fn count(&self, old: Option<&Claim>, new: &Claim) {
        let add = |counter: &AtomicU64| {
            counter.fetch_add(1, Ordering::Relaxed);
        };
        let Some(old) = old.filter(|old| (old.leader, old.epoch) == (new.leader, new.epoch)) else {
            return add(&self.elected);
        };
        if old.isr.iter().any(|node| !new.isr.contains(node)) {
            add(&self.shrunk);
        }
        if new.isr.iter().any(|node| !old.isr.contains(node)) {
            add(&self.expanded);
        }
    }
}

impl State {
    fn end_claim(&mut self, group: GroupId) {
        if let Some(claim) = self.claims.remove(&group) {
            self.ended.insert(group, claim);
        }
    }

    fn announce(&mut self, announcement: Announcement) {
        self.last_sequence += 1;
        let sequence = self.last_sequence;
        if let Some(old) = self.sequence_by_group.insert(announcement.group, sequence) {
            self.announced.remove(&old);
        }
        self.announced.insert(sequence, announcement);
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{PartitionId, Uuid};

    use super::*;

    fn group(n: i32) -> GroupId {
        GroupId { topic: Uuid::from_u128(1), partition: PartitionId(n) }
    }

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const THIRD: NodeId = NodeId(3);

    fn announcement(n: i32, epoch: i32, isr: Option<Vec<NodeId>>) -> Vec<Announcement> {
        vec![Announcement { group: group(n), epoch: LeaderEpoch(epoch), isr }]
    }

    fn leader(table: &LeadershipTable, n: i32) -> Option<(NodeId, i32)> {
        table.leader(&group(n)).map(|claim| (claim.leader, claim.epoch.get()))
    }

    #[test]
    fn the_isr_outlasts_its_leader_but_not_a_members_restart() {
        let table = LeadershipTable::new(ME);
        let says = |isr| vec![Announcement { group: group(0), epoch: LeaderEpoch(1), isr }];
        table.apply_announcements(OTHER, says(Some(vec![ME, OTHER])));
        table.apply_announcements(OTHER, says(None));
        assert_eq!(table.last_known(&group(0)).unwrap().isr, [ME, OTHER]);
        table.forget_node(OTHER);
        assert_eq!(table.last_known(&group(0)).unwrap().isr, [ME]);
    }

    #[test]
    fn the_higher_epoch_wins() {
        let table = LeadershipTable::new(ME);
        table.apply_announcements(OTHER, announcement(0, 3, Some(vec![OTHER])));
        table.apply_announcements(THIRD, announcement(0, 2, Some(vec![THIRD])));
        assert_eq!(leader(&table, 0), Some((OTHER, 3)));
        // A late withdrawal does not affect the successor's claim.
        table.apply_announcements(THIRD, announcement(0, 4, Some(vec![THIRD])));
        table.apply_announcements(OTHER, announcement(0, 3, None));
        assert_eq!(leader(&table, 0), Some((THIRD, 4)));
        table.apply_announcements(THIRD, announcement(0, 4, None));
        assert_eq!(leader(&table, 0), None);
    }

    #[test]
    fn only_changes_are_announced_once_per_group() {
        let table = LeadershipTable::new(ME);
        table.claim(group(0), LeaderEpoch(1), vec![ME]);
        table.claim(group(1), LeaderEpoch(1), vec![ME]);
        table.claim(group(0), LeaderEpoch(1), vec![ME]);
        let all = table.announcements(0, 100);
        assert_eq!((all.upto, all.changes.len()), (2, 2));
        assert_eq!(table.announcements(all.upto, 100), Announcements { upto: 2, changes: vec![] });

        table.claim(group(0), LeaderEpoch(1), vec![ME, OTHER]);
        let news = table.announcements(all.upto, 100);
        assert_eq!(
            news,
            Announcements { upto: 3, changes: announcement(0, 1, Some(vec![ME, OTHER])) }
        );
        // A peer that has received nothing gets one announcement per group.
        assert_eq!(table.announcements(0, 100).changes.len(), 2);
        // Paging gives the same result.
        let first = table.announcements(0, 1);
        assert_eq!((first.upto, first.changes.len()), (2, 1));
        assert_eq!(table.announcements(first.upto, 1).upto, 3);
    }

    #[test]
    fn elections_and_isr_changes_are_counted() {
        let table = LeadershipTable::new(ME);
        let counts = || {
            let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let all = table.counts();
            [load(&all.elected), load(&all.shrunk), load(&all.expanded)]
        };
        table.claim(group(0), LeaderEpoch(1), vec![ME]);
        assert_eq!(counts(), [1, 0, 0]);
        table.claim(group(0), LeaderEpoch(1), vec![ME, OTHER, THIRD]);
        assert_eq!(counts(), [1, 0, 1]);
        table.claim(group(0), LeaderEpoch(1), vec![ME, OTHER]);
        table.claim(group(0), LeaderEpoch(1), vec![ME, OTHER]);
        assert_eq!(counts(), [1, 1, 1]);
        table.apply_announcements(OTHER, announcement(0, 2, Some(vec![OTHER, ME])));
        assert_eq!(counts(), [1, 1, 1], "another node's leadership is not counted");
        table.claim(group(0), LeaderEpoch(3), vec![ME]);
        assert_eq!(counts(), [2, 1, 1]);
    }

    #[test]
    fn a_withdrawn_claim_is_announced_once() {
        let table = LeadershipTable::new(ME);
        table.withdraw_claim(&group(0));
        assert_eq!(table.announcements(0, 10).upto, 0);
        table.claim(group(0), LeaderEpoch(5), vec![ME]);
        table.withdraw_claim(&group(0));
        table.withdraw_claim(&group(0));
        assert_eq!(
            table.announcements(0, 10),
            Announcements { upto: 2, changes: announcement(0, 5, None) }
        );
        assert_eq!(leader(&table, 0), None);
    }

    #[test]
    fn a_claim_that_a_successor_has_replaced_must_still_be_withdrawn() {
        let table = LeadershipTable::new(ME);
        table.claim(group(0), LeaderEpoch(5), vec![ME]);
        table.apply_announcements(OTHER, announcement(0, 6, Some(vec![OTHER])));
        assert_eq!(table.announced_claims(), [group(0)]);
        table.withdraw_claim(&group(0));
        assert_eq!(table.announced_claims(), []);
        assert_eq!(table.announcements(0, 10).changes, announcement(0, 5, None));
        assert_eq!(table.leader(&group(0)).map(|claim| claim.leader), Some(OTHER));
    }

    #[test]
    fn a_deleted_group_is_forgotten_once_every_peer_has_its_withdrawal() {
        let table = LeadershipTable::new(ME);
        (0..3).for_each(|n| table.claim(group(n), LeaderEpoch(1), vec![ME]));
        (1..3).for_each(|n| table.withdraw_claim(&group(n)));
        for (acknowledged, kept) in [(3, vec![0, 1, 2]), (4, vec![0, 2]), (u64::MAX, vec![0])] {
            table.prune_withdrawals(acknowledged, |_| false);
            let Announcements { upto, changes } = table.announcements(0, 10);
            assert_eq!((upto, table.state.read().sequence_by_group.len()), (5, kept.len()));
            assert!(changes.iter().map(|one| one.group.partition.0).eq(kept));
        }
    }

    #[test]
    fn claims_of_a_suspected_node_are_ignored_until_it_responds() {
        let table = LeadershipTable::new(ME);
        table.apply_announcements(OTHER, announcement(0, 3, Some(vec![OTHER])));
        let mut version = table.subscribe();
        version.mark_unchanged();
        table.suspect(OTHER);
        assert!(version.has_changed().unwrap());
        assert_eq!(leader(&table, 0), None);
        assert_eq!(table.last_claim(&group(0)).unwrap().leader, OTHER);
        table.clear_suspicion(OTHER);
        assert_eq!(leader(&table, 0), Some((OTHER, 3)));
        table.forget_node(OTHER);
        assert_eq!(leader(&table, 0), None);
        assert_eq!(table.last_claim(&group(0)), None);
    }
}
