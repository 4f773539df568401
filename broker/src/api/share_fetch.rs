//! ShareFetch (key 78), versions 1-2.
//!
//! Behaviour: a share group member acquires available records, which are locked for it (KIP-932).
//! Acknowledgements in the request are applied first. Sessions are incremental as in Fetch, keyed by group
//! and member. The request waits up to `max_wait_ms` for a new or released record. From v2 on a member can
//! set a strict record limit (KIP-1206), and renew locks with a request that fetches nothing (KIP-1222).
//! Differences from Apache Kafka: transaction markers are skipped and never delivered, as are aborted records
//! under read_committed. A member whose own records use up a partition's locks gets its response long before
//! `max_wait_ms`, so that it can acknowledge them; so does a member that holds a record while that or the
//! next one is on its last delivery. Records are sent only if a Raft lease or a majority confirms the leader,
//! the share coordinator is available, and the client is within its quota; otherwise they stay available and
//! the delivery is not counted. A session with far more partitions than the cluster has gets
//! SHARE_SESSION_LIMIT_REACHED.

mod acquire;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use kafka_protocol::messages::share_fetch_request::FetchTopic;
use kafka_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use kafka_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_share::partition::AcquireOptions;

use super::handler::{ApiHandler, HandlerOutput, Reply, RequestContext};
use super::quota_accounting;
use super::share_member::{AckResults, PartitionAcks, SessionMember, addresses, leader_hint};
use super::wire;
use crate::coordinators::share_partitions::sessions::{SessionOutcome, SessionPartition};
use crate::coordinators::share_partitions::{ConfirmedDelivery, Records};
use crate::net::response::StoredRecords;
use acquire::{PartitionDelivery, has_content};

#[derive(Debug)]
pub(crate) struct ShareFetch;

impl ApiHandler for ShareFetch {
    type Request = ShareFetchRequest;
    const NAME: &'static str = "ShareFetch";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;

    fn handle(ctx: &RequestContext, request: ShareFetchRequest) -> Reply<ShareFetchResponse> {
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        let deadline = ctx.now.mono.plus(wait);
        match PendingShareFetch::begin(ctx, request, deadline) {
            Ok((fetching, acks)) => Reply::Staged(Box::pin(fetching.run(acks))),
            // Java's consumer retries at once, so the response is delayed, as Kafka does.
            Err(code @ ErrorCode::ShareSessionLimitReached) => {
                let timer = ctx.services.clock.sleep_until(deadline);
                let mut stopping = ctx.services.stopping.clone();
                Reply::staged(async move {
                    tokio::select! {
                        biased;
                        () = stopping.stopped() => {}
                        () = timer => {}
                    }
                    error_response(code)
                })
            }
            Err(code) => Reply::message(error_response(code)),
        }
    }
}

/// One partition's confirmed delivery, or its error.
type Confirmed = (SessionPartition, Result<Option<ConfirmedDelivery>, ErrorCode>);

/// A share fetch in progress.
struct PendingShareFetch {
    ctx: RequestContext,
    member: SessionMember,
    partitions: Vec<SessionPartition>,
    to_revalidate: Vec<SessionPartition>,
    limits: AcquireOptions,
    bytes_max: u32,
    bytes_min: u64,
    deadline: MonoTime,
}

impl PendingShareFetch {
    fn begin(
        ctx: &RequestContext,
        request: ShareFetchRequest,
        deadline: MonoTime,
    ) -> Result<(Self, Vec<PartitionAcks>), ErrorCode> {
        let is_renew_ack = request.is_renew_ack;
        let group = request.group_id.as_ref().map(|id| &id.0);
        let epoch = request.share_session_epoch;
        let member = SessionMember::new(ctx, group, request.member_id.as_ref(), epoch)?;
        let (added, acks) = parse_topics(request.topics);
        let forgotten = request.forgotten_topics_data.iter();
        let forgotten = forgotten.flat_map(|topic| {
            topic.partitions.iter().map(move |partition| (topic.topic_id, *partition))
        });
        let forgotten: Vec<SessionPartition> = forgotten.collect();
        let fetches = request.max_records > 0 && request.max_bytes > 0;
        if (member.opens_session() && !acks.is_empty()) || (is_renew_ack && fetches) {
            return Err(ErrorCode::InvalidRequest);
        }
        let (partitions, to_revalidate) =
            match member.update_session(ctx, &added, &forgotten, !is_renew_ack)? {
                SessionOutcome::Open { partitions, to_revalidate, .. } if !is_renew_ack => {
                    (partitions, to_revalidate)
                }
                SessionOutcome::Open { .. } | SessionOutcome::Closed => (Vec::new(), Vec::new()),
            };
        let bytes_max =
            u32::try_from(request.max_bytes).unwrap_or(0).min(ctx.services.limits.fetch_bytes_max);
        let fetching = Self {
            ctx: ctx.clone(),
            member,
            partitions,
            to_revalidate,
            limits: AcquireOptions {
                records_max: i64::from(request.max_records).max(1),
                batch_size: i64::from(request.batch_size).max(1),
                strict: request.share_acquire_mode == 1,
            },
            bytes_max: quota_accounting::share_fetch_bytes_max(ctx, bytes_max),
            bytes_min: u64::try_from(request.min_bytes).unwrap_or(0),
            deadline,
        };
        Ok((fetching, acks))
    }

    async fn run(self, acks: Vec<PartitionAcks>) -> HandlerOutput<ShareFetchResponse> {
        let (outcomes, found) = if self.partitions.is_empty() {
            (self.member.acknowledge(&self.ctx, acks).await, Vec::new())
        } else if acks.is_empty() {
            self.revalidate().await;
            (AckResults::new(), self.fetch(true).await)
        } else {
            // Acknowledgements are applied first, and the response waits for both steps. A request with
            // acknowledgements does not wait for records.
            let acknowledging = self.member.acknowledge(&self.ctx, acks);
            let fetching = async {
                self.revalidate().await;
                self.fetch(false).await
            };
            let (outcomes, found) = join(acknowledging, fetching).await;
            // The member's own records may have used up the partition's locks until now. Retrying here saves
            // a round trip per large batch.
            let has_result = found.iter().any(has_content);
            (outcomes, if has_result { found } else { self.fetch(false).await })
        };
        if self.member.closes_session() {
            self.member.leave(&self.ctx);
        }
        let found = join_all(found.into_iter().map(confirm)).await;
        if !quota_accounting::is_enabled(&self.ctx) {
            let (response, bulk) = self.respond(outcomes, found);
            return HandlerOutput::WithBulk(response, bulk);
        }
        let deliveries = found.iter().filter_map(|(_, found)| found.as_ref().ok()?.as_ref());
        let bytes = deliveries.map(ConfirmedDelivery::bytes).sum();
        let respond = move |throttle_ms| {
            let mut found = found;
            // A throttled member gets no records: their locks could expire during its pause.
            found.retain(|(_, found)| throttle_ms == 0 || found.is_err());
            self.respond(outcomes, found)
        };
        HandlerOutput::Throttleable(bytes, Box::new(respond))
    }

    async fn revalidate(&self) {
        let keys = self.to_revalidate.iter().map(|partition| self.member.key(*partition)).collect();
        self.ctx.services.share_partitions.revalidate(keys).await;
    }

    fn respond(
        self,
        mut outcomes: AckResults,
        found: Vec<Confirmed>,
    ) -> (ShareFetchResponse, StoredRecords) {
        let reads = found.iter().filter_map(|((topic, _), found)| {
            Some((*topic, found.as_ref().ok()?.as_ref().map_or(0, ConfirmedDelivery::bytes) as u64))
        });
        self.ctx.connection.client.activity.record_reads(reads, self.ctx.now.mono);
        let mut bulk = StoredRecords::default();
        let mut response = ShareFetchResponse::default();
        let mut nodes = BTreeSet::new();
        let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        let limits = self.ctx.services.share_partitions.group_config(&self.member.group).limits;
        let now = self.ctx.services.clock.now().mono;
        let send = |delivery: ConfirmedDelivery| delivery.send(now, &limits);
        response.acquisition_lock_timeout_ms =
            i32::try_from(limits.lock.as_millis()).unwrap_or(i32::MAX);
        let mut put = |key: SessionPartition, mut data: PartitionData, code: ErrorCode| {
            data.partition_index = key.1;
            if let Some((leader, epoch)) = leader_hint(&self.ctx, key, code) {
                nodes.insert(leader);
                data.current_leader =
                    LeaderIdAndEpoch::default().with_leader_id(leader.0).with_leader_epoch(epoch);
            }
            topics.entry(key.0).or_default().push(data);
        };
        for (partition, fetched) in found {
            let ack_code = outcomes.remove(&partition);
            let data = with_ack_result(ack_code);
            // A session's first response lists every partition.
            let is_listed = ack_code.is_some() || self.member.opens_session();
            match fetched.map(|delivery| delivery.map(send).unwrap_or_default()) {
                Ok(fetched) if fetched.acquired.is_empty() && !is_listed => {}
                Ok(fetched) => {
                    let data = with_records(data, fetched, &mut bulk);
                    put(partition, data, ack_code.unwrap_or(ErrorCode::None));
                }
                Err(code) => {
                    let code =
                        self.ctx.services.share_partitions.fetch_error(&self.member.group, code);
                    let data = data.with_error_code(code.code());
                    put(partition, data.with_error_message(wire::default_message(code)), code);
                }
            }
        }
        for (partition, ack_code) in outcomes {
            put(partition, with_ack_result(Some(ack_code)), ack_code);
        }
        let topics = topics.into_iter().map(|(id, partitions)| {
            ShareFetchableTopicResponse::default().with_topic_id(id).with_partitions(partitions)
        });
        response.responses = topics.collect();
        let brokers = addresses(&self.ctx, &nodes).into_iter().map(|broker| {
            NodeEndpoint::default()
                .with_node_id(broker.id.0.into())
                .with_host(wire::text(&broker.host))
                .with_port(i32::from(broker.port))
                .with_rack(broker.rack.as_deref().map(wire::text))
        });
        response.node_endpoints = brokers.collect();
        (response, bulk)
    }
}

async fn confirm((partition, found): PartitionDelivery) -> Confirmed {
    let confirmed = match found {
        Ok(Some(delivery)) => delivery.confirm().await.map(Some),
        Ok(None) => Ok(None),
        Err(code) => Err(code),
    };
    (partition, confirmed)
}

fn with_records(data: PartitionData, records: Records, bulk: &mut StoredRecords) -> PartitionData {
    let acquired = records.acquired.iter().map(|range| {
        AcquiredRecords::default()
            .with_first_offset(range.first)
            .with_last_offset(range.last)
            .with_delivery_count(range.deliveries)
    });
    let data = data.with_acquired_records(acquired.collect());
    let batches = match records.slices.is_empty() {
        true => bytes::Bytes::new(),
        false => bulk.attach(records.slices, records.home),
    };
    data.with_records(Some(batches))
}

/// Starts a partition's response with the result of its acknowledgements.
fn with_ack_result(outcome: Option<ErrorCode>) -> PartitionData {
    let code = outcome.unwrap_or(ErrorCode::None);
    let message = (code != ErrorCode::None).then(|| wire::default_message(code)).flatten();
    PartitionData::default()
        .with_acknowledge_error_code(code.code())
        .with_acknowledge_error_message(message)
        .with_records(Some(bytes::Bytes::new()))
}

/// A request's partitions and acknowledgements.
fn parse_topics(topics: Vec<FetchTopic>) -> (Vec<SessionPartition>, Vec<PartitionAcks>) {
    let (mut partitions, mut acks) = (Vec::new(), Vec::new());
    for topic in topics {
        for entry in topic.partitions {
            let partition = (topic.topic_id, entry.partition_index);
            partitions.push(partition);
            if !entry.acknowledgement_batches.is_empty() {
                let batches = entry.acknowledgement_batches.into_iter();
                let batches = batches
                    .map(|entry| (entry.first_offset, entry.last_offset, entry.acknowledge_types));
                acks.push(PartitionAcks { partition, batches: batches.collect() });
            }
        }
    }
    (partitions, acks)
}

fn error_response(code: ErrorCode) -> ShareFetchResponse {
    ShareFetchResponse::default().with_error_code(code.code())
}
