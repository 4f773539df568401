//! Checks, for `/readyz`, whether this broker's replicas have caught up since it started.
//!
//! It selects the replicas to wait for; their leaders decide the ISR.
//!
//! Invariant: readiness does not wait for a partition without a live majority. So brokers that start one by
//! one, each once the previous one is ready, cannot deadlock.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_quorum::QuorumRule;
use ottla_replication::raft::GroupId;

use crate::leaders::Leaders;

/// Remembers that the replicas have caught up. Later lag does not make a broker unready: under a heavy load
/// that could take every broker out of service at once.
#[derive(Debug, Default)]
pub struct CatchUp(AtomicBool);

impl CatchUp {
    /// Whether every replica here has been in the ISR since the start, or since this broker was last
    /// isolated.
    pub fn is_done(&self, leaders: &Leaders) -> bool {
        let Some(cluster) = leaders.cluster() else { return true };
        if leaders.is_isolated() {
            self.0.store(false, Ordering::Relaxed);
            return false;
        }
        if self.0.load(Ordering::Relaxed) {
            return true;
        }
        let (me, image) = (cluster.me, leaders.image());
        let mut others =
            image.brokers().map(|broker| broker.registration.id).filter(|id| *id != me);
        if others.any(|node| cluster.is_alive(node) && !cluster.peers.has_claims_from(node)) {
            return false;
        }
        let mut all_have_leaders = true;
        for topic in image.topics() {
            for (index, partition) in topic.iter() {
                // A reassignment may take hours, and a replica on a failed disk never catches up.
                let is_expected = partition.replicas.contains(&me)
                    && !partition.adding.contains(&me)
                    && !image.offline_replicas(partition).contains(&me);
                if !is_expected {
                    continue;
                }
                let view = leaders.view(topic.id, index, partition);
                // During an election the last ISR counts.
                let alive =
                    partition.replicas.iter().filter(|node| cluster.is_alive(**node)).count();
                // The leader does not know that a replica which lost entries cannot vote yet.
                let group = cluster.groups.get(&GroupId { topic: topic.id, partition: index });
                let lacks_vote =
                    view.leader.is_some() && group.is_some_and(|group| !group.may_vote());
                // Half of the replicas can only have a leader with the witness.
                let rule = QuorumRule::majority_of(partition.replicas.len());
                let has_quorum = rule.with_witness(view.leader.is_some()).is_met_by(alive);
                if has_quorum && (lacks_vote || !view.isr.contains(&me)) {
                    return false;
                }
                all_have_leaders &= view.leader.is_some();
            }
        }
        let is_unfenced = image.broker(me).is_none_or(|broker| !broker.fenced);
        self.0.store(all_have_leaders && is_unfenced, Ordering::Relaxed);
        is_unfenced
    }
}
