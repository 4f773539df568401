//! OffsetFetch (key 9), versions 1-10.
//!
//! Behaviour: see `coordinator::group`. A request has one group up to v7, and several from v8 on (KIP-709).
//! From v2 on null means all topics. A group or partition without an offset gets -1 and no error. With
//! `require_stable` (v7, KIP-447), offsets that a transaction may still change get an error. From v10 on
//! topics are identified by id (KIP-848): unknown ids get UNKNOWN_TOPIC_ID, and offsets of an earlier topic
//! with the same name are not returned. A consumer group member that sends its id (v9) must send its current
//! epoch.
//! Differences from Apache Kafka: none known.

mod response;

use std::sync::Arc;

use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_coordinator::group::{FetchOffsetsRequest, FetchTopic, GroupError, Input, Stability};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::coordinators::groups::GroupReplyHandle;
use response::{GroupResult, respond};

/// From this version on a request has several groups.
const GROUPS_FROM: i16 = 8;
const IDS_FROM: i16 = 10;

#[derive(Debug)]
pub(crate) struct OffsetFetch;

impl ApiHandler for OffsetFetch {
    type Request = OffsetFetchRequest;
    const NAME: &'static str = "OffsetFetch";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=10;

    fn handle(ctx: &RequestContext, mut request: OffsetFetchRequest) -> Reply<OffsetFetchResponse> {
        let stability = if request.require_stable { Stability::Required } else { Stability::Any };
        let groups = match ctx.version {
            GROUPS_FROM.. => std::mem::take(&mut request.groups),
            _ => vec![single_group(&request)],
        };
        let pending: Vec<PendingGroup> =
            groups.into_iter().map(|group| PendingGroup::submit(ctx, group, stability)).collect();
        let version = ctx.version;
        let services = Arc::clone(&ctx.services);
        if pending.iter().all(PendingGroup::is_ready) {
            let ready = pending.into_iter().map(PendingGroup::into_result).collect();
            return Reply::message(respond(version, &services, ready));
        }
        Reply::staged(async move {
            let mut results = Vec::with_capacity(pending.len());
            for group in pending {
                results.push(group.wait().await);
            }
            respond(version, &services, results)
        })
    }
}

/// Converts a v1-7 request to one group of the later format.
fn single_group(request: &OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topic = |topic: &OffsetFetchRequestTopic| {
        OffsetFetchRequestTopics::default()
            .with_name(topic.name.clone())
            .with_partition_indexes(topic.partition_indexes.clone())
    };
    let topics = request.topics.as_ref().map(|topics| topics.iter().map(topic).collect());
    OffsetFetchRequestGroup::default().with_group_id(request.group_id.clone()).with_topics(topics)
}

struct PendingGroup {
    id: Arc<str>,
    requested: Option<Vec<FetchTopic>>,
    /// Topics with unknown ids. They are not sent to the coordinator.
    unknown: Vec<OffsetFetchRequestTopics>,
    reply: Result<GroupReplyHandle, GroupError>,
}

impl PendingGroup {
    fn submit(ctx: &RequestContext, group: OffsetFetchRequestGroup, stability: Stability) -> Self {
        let id = wire::shared(&group.group_id.0);
        let mut unknown = Vec::new();
        let by_id = ctx.version >= IDS_FROM;
        let topics: Option<Vec<FetchTopic>> = group.topics.map(|topics| {
            let known = topics.into_iter().filter_map(|topic| {
                let name = match by_id {
                    false => Some(wire::shared(&topic.name.0)),
                    true => ctx.services.topics.by_id(topic.topic_id).map(|e| Arc::clone(&e.name)),
                };
                match name {
                    Some(name) => Some(FetchTopic {
                        topic: name,
                        topic_id: topic.topic_id,
                        partitions: topic.partition_indexes,
                    }),
                    None => {
                        unknown.push(topic);
                        None
                    }
                }
            });
            known.collect()
        });
        let member = group.member_id.as_ref().map(|id| (wire::shared(id), group.member_epoch));
        let request = FetchOffsetsRequest {
            group_id: Arc::clone(&id),
            topics: topics.clone(),
            stability,
            member,
        };
        let reply =
            ctx.services.groups.submit(&id, ctx.now, |token| Input::FetchOffsets(token, request));
        Self { id, requested: topics, unknown, reply }
    }

    fn is_ready(&self) -> bool {
        !matches!(self.reply, Ok(GroupReplyHandle::Pending(_)))
    }

    fn into_result(self) -> GroupResult {
        let result = match self.reply {
            Ok(GroupReplyHandle::Ready(reply)) => Ok(reply),
            Ok(GroupReplyHandle::Pending(_)) => Err(GroupError::CoordinatorNotAvailable),
            Err(error) => Err(error),
        };
        GroupResult::new(self.id, self.requested, self.unknown, result)
    }

    async fn wait(self) -> GroupResult {
        let result = match self.reply {
            Ok(reply) => reply.wait().await,
            Err(error) => Err(error),
        };
        GroupResult::new(self.id, self.requested, self.unknown, result)
    }
}
