//! ShareFetch (key 78), versions 1-2.
//!
//! Behaviour: a member of a share group gets records that nobody else has, locked for it (KIP-932); what it
//! says of others counts first. Incremental sessions as with Fetch, by group and member; waits up to
//! `max_wait_ms` for a record that is new or that somebody lets go of. From v2 on a member may want no more
//! records than it says (KIP-1206), and keep some for longer, with a request that fetches none (KIP-1222).
//! Differences from Apache Kafka: markers of transactions, and records of aborted ones where the group reads
//! committed ones only, are passed over and given to nobody. A member whose own records fill a partition's
//! locks is answered long before `max_wait_ms`, so that it can acknowledge them; so is one that holds a
//! record while that or the next one is on its last delivery. Records are sent only if a Raft lease or a
//! majority confirms the leader, the share coordinator is available, and the client is within its quota;
//! otherwise they stay free and the delivery is not counted. A session with far more partitions than the
//! cluster has gets SHARE_SESSION_LIMIT_REACHED.

mod taking;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use kafka_protocol::messages::ShareFetchResponse as Fields;
use kafka_protocol::messages::share_fetch_request::FetchTopic;
use kafka_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_share::partition::Want;

use super::handler::{Answer, ApiHandler, Reply, RequestContext};
use super::meter;
use super::sharing::{Member, Outcomes, Said, addresses, leader_of};
use super::wire;
use crate::coordinators::sharing::sessions::{Begun, SessionPartition};
use crate::coordinators::sharing::{ConfirmedDelivery, Records, told_in_fetch};
use crate::net::response::Bulk;
use taking::{Found, is_something};

#[derive(Debug)]
pub(crate) struct ShareFetch;

impl ApiHandler for ShareFetch {
    type Request = ShareFetchRequest;
    const NAME: &'static str = "ShareFetch";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;

    fn handle(ctx: &RequestContext, request: ShareFetchRequest) -> Reply<ShareFetchResponse> {
        let wait = Duration::from_millis(u64::try_from(request.fields.max_wait_ms).unwrap_or(0));
        let deadline = ctx.now.mono.plus(wait);
        match Fetching::begin(ctx, request, deadline) {
            Ok((fetching, said)) => Reply::Staged(Box::pin(fetching.run(said))),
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
                    refused(code)
                })
            }
            Err(code) => Reply::message(refused(code)),
        }
    }
}

/// What one partition has for the response.
type Confirmed = (SessionPartition, Result<Option<ConfirmedDelivery>, ErrorCode>);

/// A fetch under way.
struct Fetching {
    ctx: RequestContext,
    member: Member,
    partitions: Vec<SessionPartition>,
    to_revalidate: Vec<SessionPartition>,
    want: Want,
    bytes_max: u32,
    bytes_min: u64,
    deadline: MonoTime,
}

impl Fetching {
    fn begin(
        ctx: &RequestContext,
        request: ShareFetchRequest,
        deadline: MonoTime,
    ) -> Result<(Self, Vec<Said>), ErrorCode> {
        let ShareFetchRequest { fields, acquire_mode, renews } = request;
        let group = fields.group_id.as_ref().map(|id| &id.0);
        let epoch = fields.share_session_epoch;
        let member = Member::of(ctx, group, fields.member_id.as_ref(), epoch)?;
        let (added, said) = asked(fields.topics);
        let forgotten = fields.forgotten_topics_data.iter();
        let forgotten = forgotten
            .flat_map(|of| of.partitions.iter().map(move |partition| (of.topic_id, *partition)));
        let forgotten: Vec<SessionPartition> = forgotten.collect();
        let fetches = fields.max_records > 0 && fields.max_bytes > 0;
        if (member.begins() && !said.is_empty()) || (renews && fetches) {
            return Err(ErrorCode::InvalidRequest);
        }
        let (partitions, to_revalidate) = match member.session(ctx, &added, &forgotten, !renews)? {
            Begun::Open { partitions, to_revalidate, .. } if !renews => (partitions, to_revalidate),
            Begun::Open { .. } | Begun::Ended => (Vec::new(), Vec::new()),
        };
        let bytes_max =
            u32::try_from(fields.max_bytes).unwrap_or(0).min(ctx.services.edge.fetch_bytes_max);
        let fetching = Self {
            ctx: ctx.clone(),
            member,
            partitions,
            to_revalidate,
            want: Want {
                records_max: i64::from(fields.max_records).max(1),
                batch_size: i64::from(fields.batch_size).max(1),
                strictly: acquire_mode == 1,
            },
            bytes_max: meter::share_fetch_bytes_max(ctx, bytes_max),
            bytes_min: u64::try_from(fields.min_bytes).unwrap_or(0),
            deadline,
        };
        Ok((fetching, said))
    }

    async fn run(self, said: Vec<Said>) -> Answer<ShareFetchResponse> {
        let (outcomes, found) = if self.partitions.is_empty() {
            (self.member.acknowledge(&self.ctx, said).await, Vec::new())
        } else if said.is_empty() {
            self.revalidate().await;
            (Outcomes::new(), self.fetch(true).await)
        } else {
            // Old records are let go of first, though the answer waits for both. Whoever has said something
            // does not wait for records.
            let acknowledging = self.member.acknowledge(&self.ctx, said);
            let fetching = async {
                self.revalidate().await;
                self.fetch(false).await
            };
            let (outcomes, found) = join(acknowledging, fetching).await;
            // Its own may have filled the partition's locks until now: asking again would be a round trip
            // more for each large batch.
            let has_some = found.iter().any(is_something);
            (outcomes, if has_some { found } else { self.fetch(false).await })
        };
        if self.member.ends() {
            self.member.part(&self.ctx);
        }
        let found = join_all(found.into_iter().map(confirm)).await;
        if !meter::counts(&self.ctx) {
            let (response, bulk) = self.respond(outcomes, found);
            return Answer::WithBulk(response, bulk);
        }
        let deliveries = found.iter().filter_map(|(_, found)| found.as_ref().ok()?.as_ref());
        let bytes = deliveries.map(ConfirmedDelivery::bytes).sum();
        let respond = move |throttle_ms| {
            let mut found = found;
            // A throttled member gets no records: their locks could expire during its pause.
            found.retain(|(_, found)| throttle_ms == 0 || found.is_err());
            self.respond(outcomes, found)
        };
        Answer::Weighed(bytes, Box::new(respond))
    }

    async fn revalidate(&self) {
        let keys = self.to_revalidate.iter().map(|of| self.member.key(*of)).collect();
        self.ctx.services.sharing.revalidate(keys).await;
    }

    fn respond(self, mut outcomes: Outcomes, found: Vec<Confirmed>) -> (ShareFetchResponse, Bulk) {
        let mut bulk = Bulk::default();
        let (mut response, mut nodes) = (Fields::default(), BTreeSet::new());
        let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        let limits = self.ctx.services.sharing.rules(&self.member.group).limits;
        let now = self.ctx.services.clock.now().mono;
        let send = |delivery: ConfirmedDelivery| delivery.send(now, &limits);
        response.acquisition_lock_timeout_ms =
            i32::try_from(limits.lock.as_millis()).unwrap_or(i32::MAX);
        let mut put = |of: SessionPartition, mut data: PartitionData, code: ErrorCode| {
            data.partition_index = of.1;
            if let Some((leader, epoch)) = leader_of(&self.ctx, of, code) {
                nodes.insert(leader);
                data.current_leader =
                    LeaderIdAndEpoch::default().with_leader_id(leader.0).with_leader_epoch(epoch);
            }
            topics.entry(of.0).or_default().push(data);
        };
        for (partition, fetched) in found {
            let said = outcomes.remove(&partition);
            let data = acknowledged(said);
            match fetched.map(|delivery| delivery.map(send).unwrap_or_default()) {
                Ok(fetched) if fetched.acquired.is_empty() && said.is_none() => {}
                Ok(fetched) => {
                    let data = with_records(data, fetched, &mut bulk);
                    put(partition, data, said.unwrap_or(ErrorCode::None));
                }
                Err(code) => {
                    let code = told_in_fetch(code);
                    let data = data.with_error_code(code.code());
                    put(partition, data.with_error_message(wire::words(code)), code);
                }
            }
        }
        for (partition, said) in outcomes {
            put(partition, acknowledged(Some(said)), said);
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
        (ShareFetchResponse(response), bulk)
    }
}

async fn confirm((partition, found): Found) -> Confirmed {
    let confirmed = match found {
        Ok(Some(delivery)) => delivery.confirm().await.map(Some),
        Ok(None) => Ok(None),
        Err(code) => Err(code),
    };
    (partition, confirmed)
}

fn with_records(data: PartitionData, records: Records, bulk: &mut Bulk) -> PartitionData {
    let acquired = records.acquired.iter().map(|of| {
        AcquiredRecords::default()
            .with_first_offset(of.first)
            .with_last_offset(of.last)
            .with_delivery_count(of.deliveries)
    });
    let data = data.with_acquired_records(acquired.collect());
    let batches = match records.slices.is_empty() {
        true => bytes::Bytes::new(),
        false => bulk.keep(records.slices, records.home),
    };
    data.with_records(Some(batches))
}

/// Begins the answer for a partition with what became of acknowledgements there.
fn acknowledged(outcome: Option<ErrorCode>) -> PartitionData {
    let code = outcome.unwrap_or(ErrorCode::None);
    let message = (code != ErrorCode::None).then(|| wire::words(code)).flatten();
    PartitionData::default()
        .with_acknowledge_error_code(code.code())
        .with_acknowledge_error_message(message)
        .with_records(Some(bytes::Bytes::new()))
}

/// The partitions that a request names, and what it says of records there.
fn asked(topics: Vec<FetchTopic>) -> (Vec<SessionPartition>, Vec<Said>) {
    let (mut partitions, mut said) = (Vec::new(), Vec::new());
    for topic in topics {
        for of in topic.partitions {
            let partition = (topic.topic_id, of.partition_index);
            partitions.push(partition);
            if !of.acknowledgement_batches.is_empty() {
                let batches = of.acknowledgement_batches.into_iter();
                let batches =
                    batches.map(|of| (of.first_offset, of.last_offset, of.acknowledge_types));
                said.push(Said { partition, batches: batches.collect() });
            }
        }
    }
    (partitions, said)
}

fn refused(code: ErrorCode) -> ShareFetchResponse {
    ShareFetchResponse(Fields::default().with_error_code(code.code()))
}
