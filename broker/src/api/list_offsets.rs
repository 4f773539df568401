//! ListOffsets (key 2), versions 1-11.
//!
//! Behaviour: -1 is the end (high watermark, or last stable offset for read_committed), -2 the log
//! start, -3 the record with the largest timestamp (KIP-734), -4 the local log start (KIP-405), -5 the last
//! record in the second tier (KIP-1005) and -6 the first that is not there (KIP-1023), both -1 without a
//! second tier; a time answers the first record at or after it below the end, in either tier: where the
//! second one does not answer in time, that is REQUEST_TIMED_OUT (KIP-1075). A partition named twice is
//! INVALID_REQUEST, as in Kafka. A new leader does not say where the end is before its high watermark has
//! come to where its epoch begins (KIP-207): it could be less than another leader has said. Differences
//! from Apache Kafka: a leader that others may have replaced, as it has not heard a majority for a lease's
//! time, asks them before it says where the end is; an unknown isolation level is INVALID_REQUEST, not -1,
//! as in Fetch. Between brokers, a time far below zero asks where consumers read again and again (see
//! [`ottla_console::RETURNS`]): clients get UNSUPPORTED_VERSION for it, as in Kafka.

mod looking;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use indexmap::IndexMap;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_protocol::model::{LeaderEpoch, MonoTime, Timestamp};
use ottla_replication::partition::{Isolation, Partition};
use ottla_replication::raft::{Group, GroupId};

use self::looking::{
    Asked, Found, Looked, NOTHING, find, is_about_the_end, is_served, lagging, returns_since,
};
use super::error::KafkaError;
use super::handler::{ApiHandler, Reply, RequestContext};

/// From this version on an answer has the leader epoch.
const EPOCHS_FROM: i16 = 4;

#[derive(Debug)]
pub(crate) struct ListOffsets;

impl ApiHandler for ListOffsets {
    type Request = ListOffsetsRequest;
    const NAME: &'static str = "ListOffsets";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=11;

    fn handle(ctx: &RequestContext, request: ListOffsetsRequest) -> Reply<ListOffsetsResponse> {
        let isolation = super::wire::isolation(request.isolation_level);
        let groups = unconfirmed(ctx, &request);
        if groups.is_empty() {
            let known = Known::of(ctx, &request, isolation, &BTreeSet::new());
            if known.older.is_empty() {
                return Reply::message(known.response);
            }
            return Reply::staged(known.complete(ctx.clone(), request.timeout_ms));
        }
        let ctx = ctx.clone();
        Reply::staged(async move {
            let asked = groups.into_iter().map(|group| async move {
                let confirmed = group.confirm().await;
                (group.id(), confirmed)
            });
            let deposed = join_all(asked).await.into_iter().filter(|(_, it)| it.is_err());
            let deposed = deposed.map(|(id, _)| id).collect();
            let known = Known::of(&ctx, &request, isolation, &deposed);
            known.complete(ctx, request.timeout_ms).await
        })
    }
}

/// The groups of partitions that this broker leads, as far as it knows, and whose end is asked for.
fn unconfirmed(ctx: &RequestContext, request: &ListOffsetsRequest) -> Vec<Arc<Group>> {
    let mut groups = BTreeMap::new();
    for topic in &request.topics {
        let Some(entry) = ctx.services.topics.by_name(&topic.name) else { continue };
        let asked = topic.partitions.iter().filter(|asked| is_about_the_end(asked.timestamp));
        let led = asked.filter_map(|asked| entry.led(asked.partition_index).ok()?.group());
        groups.extend(led.map(|group| (group.id(), group)));
    }
    groups.into_values().collect()
}

/// An answer, as far as the disks of this broker know it.
struct Known {
    response: ListOffsetsResponse,
    older: Vec<Older>,
}

/// A lookup in the second tier, and the place of its answer.
struct Older {
    topic: usize,
    place: usize,
    partition: Arc<Partition>,
    time: Timestamp,
    /// What holds if nothing is found there.
    here: Result<Found, ErrorCode>,
}

impl Known {
    /// Answers for each partition; those of `deposed` groups others may lead by now.
    fn of(
        ctx: &RequestContext,
        request: &ListOffsetsRequest,
        isolation: Option<Isolation>,
        deposed: &BTreeSet<GroupId>,
    ) -> Self {
        let (mut topics, mut older) = (Vec::new(), Vec::new());
        for (name, asked) in asked_once(request) {
            let mut partitions = Vec::with_capacity(asked.len());
            for (index, asked) in asked {
                let looked = match (asked, isolation) {
                    (Some(asked), Some(isolation)) => {
                        look_up(ctx, &name.0, asked, isolation, deposed)
                    }
                    _ => Err(ErrorCode::InvalidRequest),
                };
                let found = looked.and_then(|(partition, looked)| match looked {
                    Looked::Found(found) => Ok(found),
                    Looked::Lagging => Err(lagging(ctx.version)),
                    Looked::Older(time, here) => {
                        let here = here.ok_or_else(|| lagging(ctx.version));
                        let (topic, place) = (topics.len(), partitions.len());
                        older.push(Older { topic, place, partition, time, here });
                        Err(ErrorCode::RequestTimedOut)
                    }
                });
                partitions.push(answer(index, found, ctx.version));
            }
            let topic = ListOffsetsTopicResponse::default().with_name(name.clone());
            topics.push(topic.with_partitions(partitions));
        }
        Self { response: ListOffsetsResponse::default().with_topics(topics), older }
    }

    /// Puts in what the second tier knows, if it comes in time.
    async fn complete(mut self, ctx: RequestContext, timeout_ms: i32) -> ListOffsetsResponse {
        let tier = &ctx.services.second_tier;
        let own = u64::try_from(timeout_ms).ok().filter(|millis| *millis > 0);
        let wait = own.map_or_else(|| tier.lookup_wait_max(), Duration::from_millis);
        let until: MonoTime = ctx.services.clock.now().mono.plus(wait);
        let looking = self.older.into_iter().map(|of| async move {
            let found = tier.look_up(&of.partition, of.time, until).await;
            let found = match found {
                Ok(Some(found)) if found.offset < of.partition.watermarks().local_start => {
                    Ok(found.into())
                }
                // What the disk has was looked up with its bounds.
                Ok(_) => of.here,
                Err(code) => Err(code),
            };
            (of.topic, of.place, found)
        });
        for (topic, place, found) in join_all(looking).await {
            let topic = self.response.topics.get_mut(topic);
            if let Some(of) = topic.and_then(|topic| topic.partitions.get_mut(place)) {
                *of = answer(of.partition_index, found, ctx.version);
            }
        }
        self.response
    }
}

/// What is asked of each partition; `None` where it is named twice. Each is answered once.
fn asked_once(
    request: &ListOffsetsRequest,
) -> IndexMap<&TopicName, IndexMap<i32, Option<&ListOffsetsPartition>>> {
    let mut topics: IndexMap<&TopicName, IndexMap<i32, Option<&ListOffsetsPartition>>> =
        IndexMap::new();
    for topic in &request.topics {
        let partitions = topics.entry(&topic.name).or_default();
        for asked in &topic.partitions {
            partitions
                .entry(asked.partition_index)
                .and_modify(|first| *first = None)
                .or_insert(Some(asked));
        }
    }
    topics
}

fn answer(
    index: i32,
    found: Result<Found, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (code, found) = match found {
        Ok(found) => (ErrorCode::None, found),
        Err(code) => (code, NOTHING),
    };
    let epoch = if version >= EPOCHS_FROM { found.epoch } else { LeaderEpoch::NONE };
    ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(code.code())
        .with_offset(found.offset.0)
        .with_timestamp(found.timestamp.0)
        .with_leader_epoch(epoch.0)
}

fn look_up(
    ctx: &RequestContext,
    topic: &str,
    asked: &ListOffsetsPartition,
    isolation: Isolation,
    deposed: &BTreeSet<GroupId>,
) -> Result<(Arc<Partition>, Looked), ErrorCode> {
    let returns = returns_since(asked.timestamp).filter(|_| ctx.broker.is_some());
    if returns.is_none() && !is_served(asked.timestamp, ctx.version) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let entry = ctx.services.topics.by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if let Some(since) = returns {
        // Consumers read from followers, too.
        let partition = entry.partition(asked.partition_index).map_err(|none| none.code())?;
        let found = partition.returns_since(since, ctx.now.mono).into();
        return Ok((partition, Looked::Found(found)));
    }
    let partition = entry.led(asked.partition_index).map_err(|none| none.code())?;
    let group = partition.group().map(|group| group.id());
    if group.is_some_and(|id| deposed.contains(&id)) && is_about_the_end(asked.timestamp) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let asked = Asked {
        timestamp: asked.timestamp,
        isolation,
        epoch: LeaderEpoch(asked.current_leader_epoch),
        is_tiered: entry.config.tier.is_some(),
    };
    // A search by time reads the log and decompresses a batch.
    let is_search = matches!(asked.timestamp, 0.. | looking::MAX_TIMESTAMP);
    let look = || find(&partition, asked).map_err(|error| error.code());
    let looked = if is_search { ottla_replication::workers::blocking(look) } else { look() }?;
    Ok((partition, looked))
}
