//! acks=all where `min.insync.replicas` asks for more than a majority.
//!
//! Owns: the wait for the replicas beyond those that commit, and Kafka's words when they do not come.
//! Never: what is committed: consumers may see a record before its producer is told.

use std::sync::Arc;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, Uuid};
use ottla_replication::partition::{Outcome, Partition, Submission};
use ottla_replication::raft::Group;

use super::leaders::wanted_in_sync;
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;
use crate::services::Services;

/// How many replicas of a partition have to have a batch.
pub(super) struct Copies {
    group: Arc<Group>,
    topic: Uuid,
    index: i32,
    wanted: usize,
}

impl Copies {
    /// `None` where a majority is enough. The group is told, before the batch is in it.
    pub(super) fn wanted(
        services: &Services,
        topic: &TopicEntry,
        index: i32,
        group: Arc<Group>,
    ) -> Option<Self> {
        // Of two replicas, too, a majority is two.
        let wanted = (topic.config.min_insync_replicas > 2)
            .then(|| wanted_in_sync(services, topic, index))
            .filter(|wanted| *wanted > group.majority());
        group.want_copies(wanted.unwrap_or(0));
        Some(Self { group, topic: topic.id, index, wanted: wanted? })
    }

    fn in_sync(&self, services: &Services) -> usize {
        services.leaders.in_sync(self.topic, self.index).unwrap_or(0)
    }

    /// Waits until as many replicas have the batch, or too few are in sync, or another leads.
    pub(super) async fn wait(&self, ctx: &RequestContext, submission: &Submission) {
        let Outcome::Committed(info) = submission.outcome() else { return };
        let Some(cluster) = ctx.services.cluster() else { return };
        let at = info.last_offset.next();
        let mut changes = cluster.peers.leaderships().subscribe();
        while self.in_sync(&ctx.services) >= self.wanted {
            tokio::select! {
                biased;
                () = self.group.replicated(at, self.wanted) => return,
                changed = changes.changed() => if changed.is_err() { return },
            }
        }
    }

    /// What a producer is told of a batch that is committed up to `at`.
    pub(super) fn verdict(
        &self,
        services: &Services,
        partition: &Partition,
        at: Offset,
    ) -> ErrorCode {
        if self.group.copies(at) >= self.wanted {
            ErrorCode::None
        } else if !partition.is_leader() {
            ErrorCode::NotLeaderOrFollower
        } else if self.in_sync(services) < self.wanted {
            ErrorCode::NotEnoughReplicasAfterAppend
        } else {
            ErrorCode::RequestTimedOut
        }
    }
}
