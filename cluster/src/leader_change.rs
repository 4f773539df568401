//! Determines a partition's current leader during a leader change.
//!
//! Merges the leadership claims with the local replica's view, and waits until the new leader is known. It
//! does not choose leaders.

use std::time::Duration;

use ottla_platform::clock::Clock;
use ottla_protocol::model::{MonoTime, NodeId, Uuid};
use ottla_replication::leadership::Claim;
use ottla_replication::raft::Leadership;

use crate::leaders::Leaders;

/// How long a response from the wrong broker is delayed so that it can name the new leader. Otherwise the
/// client would have to refresh its metadata, after a backoff. A leadership transfer takes a small part of
/// this time.
const LEADER_WAIT_MAX: Duration = Duration::from_millis(250);

/// A group's currently valid leadership claim, and its last known one.
pub(super) type KnownClaims = (Option<Claim>, Option<Claim>);

/// The newer of the leadership claim and the local replica's view. A new leader claims the group only once
/// its first entry is committed, but the local replica knows it from the first append. Until the claim
/// arrives, the ISR is the live part of the previous ISR, or of the voters in a new group.
pub(super) fn newest_claim(
    (claim, last): KnownClaims,
    local: Option<(Leadership, Vec<NodeId>)>,
    me: NodeId,
    is_alive: impl Fn(NodeId) -> bool,
) -> Option<Claim> {
    let Some((local, voters)) = local else { return claim };
    let leader = local.leader.map(|replica| replica.node);
    let newer = last.as_ref().is_none_or(|last| last.epoch < local.epoch);
    match leader.filter(|leader| newer && is_alive(*leader)) {
        Some(leader) => {
            let mut isr = last.map_or(voters, |last| last.isr);
            isr.retain(|node| *node != leader && is_alive(*node));
            isr.push(leader);
            isr.sort_unstable();
            Some(Claim { leader, epoch: local.epoch, isr })
        }
        // Ignores this node's own claim if it is outdated but not withdrawn yet.
        None => claim.filter(|claim| claim.leader != me || leader == Some(me)),
    }
}

/// Waits until another broker is known to lead each of these partitions, or `LEADER_WAIT_MAX` has passed
/// since `from`.
pub async fn await_new_leaders(
    leaders: &Leaders,
    clock: &Clock,
    partitions: &[(Uuid, i32)],
    from: MonoTime,
) {
    let Some(cluster) = leaders.cluster() else { return };
    let mut claims = cluster.peers.leaderships().subscribe();
    let mut local = cluster.peers.groups().subscribe();
    let has_leader = |(topic, partition): &(Uuid, i32)| {
        let view = leaders.current(*topic, *partition);
        // A deleted partition has no leader to wait for.
        view.is_none_or(|view| view.leader.is_some_and(|leader| leader != cluster.me))
    };
    let mut timeout = clock.sleep_until(from.plus(LEADER_WAIT_MAX));
    // A failover wakes this task once per partition, so partitions with a known leader are not checked again.
    let mut left = partitions.iter().peekable();
    loop {
        claims.mark_unchanged();
        local.mark_unchanged();
        while left.next_if(|group| has_leader(group)).is_some() {}
        if left.peek().is_none() {
            return;
        }
        tokio::select! {
            biased;
            () = &mut timeout => {
                let unknown = left.peek();
                tracing::debug!(?unknown, of = partitions.len(), "responding to a client before the new leader is known");
                return;
            }
            changed = claims.changed() => if changed.is_err() { return },
            changed = local.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::LeaderEpoch;
    use ottla_replication::raft::ReplicaId;

    use super::*;

    const ME: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn claim(leader: NodeId, epoch: i32) -> Option<Claim> {
        Some(Claim { leader, epoch: LeaderEpoch(epoch), isr: vec![ME, leader] })
    }

    fn local(leader: Option<NodeId>, epoch: i32) -> Option<(Leadership, Vec<NodeId>)> {
        let leader = leader.map(|node| ReplicaId { node, directory: Uuid::from_u128(1) });
        Some((Leadership { epoch: LeaderEpoch(epoch), leader, leads_here: false }, vec![ME, B, C]))
    }

    fn found(
        claim: Option<Claim>,
        local: Option<(Leadership, Vec<NodeId>)>,
    ) -> Option<(NodeId, i32)> {
        let found = newest_claim((claim.clone(), claim), local, ME, |_| true)?;
        assert!(found.isr.contains(&found.leader));
        Some((found.leader, found.epoch.get()))
    }

    #[test]
    fn the_local_replicas_view_wins_if_it_is_newer() {
        assert_eq!(found(claim(B, 4), local(Some(B), 4)), Some((B, 4)));
        assert_eq!(found(claim(ME, 4), local(Some(C), 5)), Some((C, 5)), "local epoch is newer");
        assert_eq!(found(claim(C, 5), local(Some(B), 4)), Some((C, 5)), "the claim is newer");
        assert_eq!(found(claim(C, 5), None), Some((C, 5)), "there is no replica here");
        assert_eq!(found(None, local(Some(ME), 1)), Some((ME, 1)));
    }

    #[test]
    fn a_leader_that_was_voted_out_here_is_not_named() {
        assert_eq!(found(claim(ME, 4), local(None, 5)), None);
        assert_eq!(found(claim(ME, 4), local(Some(ME), 4)), Some((ME, 4)));
        // A vote is not a won election: the other node may still lead.
        assert_eq!(found(claim(B, 4), local(None, 5)), Some((B, 4)));
    }

    #[test]
    fn live_members_of_the_previous_isr_stay_in_sync() {
        let isr = |claims: KnownClaims, dead| {
            Some(newest_claim(claims, local(Some(C), 5), ME, |node| node != dead)?.isr)
        };
        assert_eq!(isr((None, claim(B, 4)), B), Some(vec![ME, C]));
        assert_eq!(isr((None, None), NodeId(9)), Some(vec![ME, B, C]), "a new group");
    }

    #[test]
    fn a_dead_node_is_not_reported_as_leader() {
        let dead =
            |state| newest_claim((None, claim(B, 4)), state, ME, |node| node != B && node != C);
        assert_eq!(dead(local(Some(B), 4)), None);
        assert_eq!(dead(local(Some(C), 5)), None);
    }
}
