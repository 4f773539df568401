//! Selects a consumer's preferred read replica (KIP-392).
//!
//! Implements Kafka's `RackAwareReplicaSelector`, with the candidates of
//! `ReplicaManager.findPreferredReadReplica`. It reads no log.

use std::cmp::Reverse;

use kafka_protocol::messages::fetch_request::FetchRequest;
use ottla_config::ReplicaSelector;
use ottla_coordinator::metadata::MetadataImage;
use ottla_protocol::model::{NodeId, Offset};
use ottla_replication::partition::Partition;
use ottla_replication::raft::FollowerProgress;

use super::FOLLOWERS_FROM;
use super::params::FetcherKind;
use crate::api::handler::RequestContext;
use crate::services::Services;

/// The rack and listener of a consumer, on a broker with rack-aware replica selection.
#[derive(Clone, Debug)]
pub(super) struct RackSelector {
    rack: Box<str>,
    listener: std::sync::Arc<str>,
}

impl RackSelector {
    pub(super) fn for_request(
        ctx: &RequestContext,
        request: &FetchRequest,
        reader: FetcherKind,
    ) -> Option<Self> {
        let node = &ctx.services.config.get().broker.node;
        let applies = node.replica_selector == ReplicaSelector::RackAware
            && ctx.version >= FOLLOWERS_FROM
            && reader == FetcherKind::Consumer
            && ctx.services.cluster().is_some()
            && !request.rack_id.is_empty();
        applies.then(|| Self {
            rack: request.rack_id.as_str().into(),
            listener: std::sync::Arc::clone(&ctx.connection.listener),
        })
    }

    /// Whether this broker is in the consumer's rack, and so never redirects it.
    pub(super) fn is_here(&self, services: &Services) -> bool {
        self.is_in_rack(&services.metadata.image(), services.node_id)
    }

    /// The follower that should serve the offset `from`; `None` if this replica is not the leader, or is as
    /// good.
    pub(super) fn choose(
        &self,
        services: &Services,
        partition: &Partition,
        from: Offset,
    ) -> Option<NodeId> {
        let group = partition.group().filter(|_| partition.is_leader())?;
        let image = services.metadata.image();
        if self.is_in_rack(&image, services.node_id) || from < partition.watermarks().log_start {
            return None;
        }
        let id = group.id();
        let isr = services.leaders.current(id.topic, id.partition.0)?.isr;
        let followers = group.followers();
        let in_rack = followers.iter().filter(|progress| {
            isr.contains(&progress.replica.node) && self.is_in_rack(&image, progress.replica.node)
        });
        most_caught_up(in_rack, from)
    }

    /// Whether a broker is in the consumer's rack and reachable by the consumer.
    fn is_in_rack(&self, image: &MetadataImage, node: NodeId) -> bool {
        let Some(broker) = image.broker(node).filter(|broker| !broker.fenced) else { return false };
        let registration = &broker.registration;
        registration.rack.as_deref() == Some(&*self.rack)
            && registration.endpoints.iter().any(|end| *end.listener == *self.listener)
    }
}

/// The most advanced follower that has the requested offset (Kafka's `ReplicaView.comparator`).
fn most_caught_up<'a>(
    in_rack: impl Iterator<Item = &'a FollowerProgress>,
    from: Offset,
) -> Option<NodeId> {
    in_rack
        .filter(|progress| progress.matched >= from)
        .max_by_key(|progress| {
            (progress.matched, progress.caught_up, Reverse(progress.replica.node))
        })
        .map(|progress| progress.replica.node)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_protocol::model::{MonoTime, Uuid};
    use ottla_replication::raft::ReplicaId;

    use super::*;

    fn follower(node: i32, matched: i64, caught_up_s: u64) -> FollowerProgress {
        FollowerProgress {
            matched_index: None,
            replica: ReplicaId { node: NodeId(node), directory: Uuid::from_u128(1) },
            voter: true,
            matched: Offset(matched),
            caught_up: Some(MonoTime::from_start(Duration::from_secs(caught_up_s))),
        }
    }

    #[test]
    fn the_most_caught_up_follower_with_the_offset_is_chosen() {
        let all = [follower(1, 10, 5), follower(2, 12, 5), follower(3, 12, 7)];
        let chosen = |from| most_caught_up(all.iter(), Offset(from));
        assert_eq!(chosen(12), Some(NodeId(3)), "caught up most recently");
        assert_eq!(chosen(13), None, "no replica has the offset");
        assert_eq!(most_caught_up(all[..1].iter(), Offset(10)), Some(NodeId(1)), "at the log end");
    }
}
