//! What ShareFetch and ShareAcknowledge have in common: a member, its session, and its word on records.
//!
//! Owns: reading acknowledgements, and answering for partitions that others lead. Never: gives records out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::metadata::SHARE_VERSION;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_security::acl::Operation;
use ottla_share::partition::{Acknowledge, AcknowledgementBatch};
use ottla_share::state::SharePartitionKey;

use super::handler::RequestContext;
use super::wire;
use crate::coordinators::sharing::Opening;
use crate::coordinators::sharing::sessions::{
    Begun, FINAL_EPOCH, FIRST_EPOCH, SessionPartition, SessionRequest,
};
use crate::endpoints::BrokerAddress;

/// Whether this cluster has share groups.
pub(super) fn is_served(ctx: &RequestContext) -> bool {
    ctx.services.metadata.image().feature_level(SHARE_VERSION) > 0
}

/// A member that asks, and the epoch of its session.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) group: Arc<str>,
    pub(super) id: Arc<str>,
    pub(super) epoch: i32,
}

/// What a member says of one partition: first and last record of each range, and the words for them.
pub(super) struct Said {
    pub(super) partition: SessionPartition,
    pub(super) batches: Vec<(i64, i64, Vec<i8>)>,
}

/// What became of what members said, by partition.
pub(super) type Outcomes = BTreeMap<SessionPartition, ErrorCode>;

impl Member {
    /// # Errors
    /// The cluster has no share groups, or the request names nobody.
    pub(super) fn of(
        ctx: &RequestContext,
        group: Option<&StrBytes>,
        id: Option<&StrBytes>,
        epoch: i32,
    ) -> Result<Self, ErrorCode> {
        if !is_served(ctx) {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match (group, id) {
            (Some(group), Some(id)) if !group.is_empty() && !id.is_empty() => {
                Ok(Self { group: wire::shared(group), id: wire::shared(id), epoch })
            }
            _ => Err(ErrorCode::InvalidRequest),
        }
    }

    pub(super) const fn begins(&self) -> bool {
        self.epoch == FIRST_EPOCH
    }

    pub(super) const fn ends(&self) -> bool {
        self.epoch == FINAL_EPOCH
    }

    /// Brings the member's session up to date; see `ShareSessions::begin`.
    pub(super) fn session(
        &self,
        ctx: &RequestContext,
        added: &[SessionPartition],
        forgotten: &[SessionPartition],
        fetches: bool,
    ) -> Result<Begun, ErrorCode> {
        let request = SessionRequest {
            group: Arc::clone(&self.group),
            member: Arc::clone(&self.id),
            epoch: self.epoch,
            connection: ctx.connection.id,
            fetches_at: fetches.then_some(ctx.now.mono),
        };
        let cluster_partitions =
            || ctx.services.metadata.image().topics().map(|topic| topic.partitions.len()).sum();
        let begun =
            ctx.services.sharing.sessions.begin(&request, added, forgotten, cluster_partitions);
        if matches!(begun, Ok(Begun::Open { anew: true, .. })) {
            // What it had before is unknown to it.
            ctx.services.sharing.part_with(&self.group, &self.id);
        }
        begun
    }

    pub(super) fn key(&self, (topic, partition): SessionPartition) -> SharePartitionKey {
        SharePartitionKey { group: Arc::clone(&self.group), topic, partition }
    }

    /// The share partition, if the member may read it and its leader is here.
    pub(super) fn open(
        &self,
        ctx: &RequestContext,
        partition: SessionPartition,
    ) -> Result<Opening, ErrorCode> {
        let key = self.key(partition);
        let sharing = &ctx.services.sharing;
        let log = sharing.partition(&key)?;
        if !ctx.rights().is_none_or(|of| of.may_topic(Operation::Read, &log.name().topic)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        Ok(sharing.open(&key, &log, &sharing.rules(&self.group)))
    }

    /// Takes the member's word on records, and answers once it is kept.
    pub(super) async fn acknowledge(&self, ctx: &RequestContext, said: Vec<Said>) -> Outcomes {
        let sharing = &ctx.services.sharing;
        let rules = sharing.rules(&self.group);
        let mut outcomes = Outcomes::new();
        let opening = said.into_iter().map(|Said { partition, batches }| {
            let words = read(batches, rules.renews);
            (partition, words.and_then(|words| Ok((words, self.open(ctx, partition)?))))
        });
        let opening: Vec<_> = opening.collect();
        let mut under_way = Vec::new();
        for (partition, opening) in opening {
            let opened = match opening {
                Ok((words, opening)) => opening.await.map(|shared| (words, shared)),
                Err(code) => Err(code),
            };
            let now = ctx.services.clock.now().mono;
            let written = opened.and_then(|(words, shared)| {
                let written = shared.acknowledge(now, &self.id, &words, &rules.limits)?;
                sharing.write(&shared);
                Ok(written)
            });
            match written {
                Ok(Some(written)) => under_way.push((partition, written)),
                Ok(None) => {
                    outcomes.insert(partition, ErrorCode::None);
                }
                Err(code) => {
                    outcomes.insert(partition, code);
                }
            }
        }
        for (partition, written) in under_way {
            let outcome = written.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower));
            outcomes.insert(partition, outcome.err().unwrap_or(ErrorCode::None));
        }
        outcomes
    }

    /// The member reads nothing here any more: others get what it has not said a word of.
    pub(super) fn part(&self, ctx: &RequestContext) {
        let sharing = &ctx.services.sharing;
        sharing.part_with(&self.group, &self.id);
        sharing.forget_unread(&self.group);
    }
}

fn read(
    batches: Vec<(i64, i64, Vec<i8>)>,
    may_renew: bool,
) -> Result<Vec<AcknowledgementBatch>, ErrorCode> {
    let word = |code: i8| match Acknowledge::from_code(code) {
        Some(Acknowledge::Renew) if !may_renew => Err(ErrorCode::InvalidRequest),
        word => word.ok_or(ErrorCode::InvalidRequest),
    };
    let batch = |(first, last, words): (i64, i64, Vec<i8>)| {
        let words: Result<Vec<_>, _> = words.into_iter().map(word).collect();
        Ok(AcknowledgementBatch { first, last, words: words? })
    };
    batches.into_iter().map(batch).collect()
}

/// Who leads a partition that this broker does not, with its epoch.
pub(super) fn leader_of(
    ctx: &RequestContext,
    (topic, partition): (Uuid, i32),
    code: ErrorCode,
) -> Option<(NodeId, i32)> {
    if !matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
        return None;
    }
    let view = ctx.services.leaders.current(topic, partition)?;
    Some((view.leader?, view.epoch.0))
}

/// Where these brokers are, for the client.
pub(super) fn addresses(ctx: &RequestContext, nodes: &BTreeSet<NodeId>) -> Vec<BrokerAddress> {
    ctx.brokers_among(nodes)
}
