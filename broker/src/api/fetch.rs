//! Fetch (key 1), versions 4-18.
//!
//! Behaviour: reads whole batches from each partition in request order, up to `max_bytes`. The first
//! partition with data always returns at least one batch. The request waits up to `max_wait_ms` for
//! `min_bytes`. A session reads and lists only changes (KIP-227). Versions 13 and up use topic ids (KIP-516).
//! A diverging `last_fetched_epoch` returns the point of divergence (KIP-595). A consumer with a rack is
//! redirected to an in-sync replica there, and followers serve records that they know to be committed
//! (KIP-392). Records are not copied: memory slices and file ranges go to the socket. A client over its quota
//! gets no records. Reads from tiered storage may take `remote.fetch.max.wait.ms` (KIP-1018), and are omitted
//! after that.
//! Differences from Apache Kafka: an unknown isolation level gets INVALID_REQUEST, not -1. Beyond its log end
//! a follower returns OFFSET_NOT_AVAILABLE; Kafka's OFFSET_OUT_OF_RANGE resets the offset of a consumer that
//! still takes the follower for the leader. A newly elected leader reports its log end offset where Kafka
//! reports the high watermark that it knew as a follower.

mod leader_hints;
mod long_poll;
mod params;
mod read;
mod replica_selector;
mod session;
mod tiered;

use std::time::Duration;

use kafka_protocol::messages::fetch_request::FetchRequest;
use kafka_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_replication::partition::PendingFlush;

use self::params::{
    FetcherKind, client_hash, deadline, forgotten_partitions, max_bytes, min_bytes, replica_id,
    requested_partitions,
};
use self::read::{PartitionFetch, ReadLimits, ServingReplica, group_by_topic, total_bytes};
use self::replica_selector::RackSelector;
use self::session::SessionFetch;
use super::handler::{ApiHandler, HandlerOutput, Reply, RequestContext};
use super::quota_accounting;
use crate::cluster::leader_change::await_new_leaders;
use crate::net::client_state::fetch_sessions::{RequestedPartition, SessionMode, SessionRequest};
use crate::net::response::StoredRecords;
use crate::net::response_memory::UNCOUNTED_MAX;

/// From this version on topics are named by id.
const IDS_FROM: i16 = 13;
/// From this version on there are sessions.
const SESSIONS_FROM: i16 = 7;

/// From this version on a follower may serve a fetch (KIP-392).
const FOLLOWERS_FROM: i16 = 11;

/// What a waiting fetch keeps for each partition: its parameters, and its watch there.
const WAIT_BYTES: usize = size_of::<RequestedPartition>() + 64;
/// A fetch without the memory to wait responds at once, and the connection pauses this long instead.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Fetch;

impl ApiHandler for Fetch {
    type Request = FetchRequest;
    const NAME: &'static str = "Fetch";
    const VERSIONS: std::ops::RangeInclusive<i16> = 4..=18;

    fn handle(ctx: &RequestContext, request: FetchRequest) -> Reply<FetchResponse> {
        let Some(isolation) = super::wire::isolation(request.isolation_level) else {
            return Reply::message(error_response(ErrorCode::InvalidRequest));
        };
        let by_id = ctx.version >= IDS_FROM;
        let session = SessionRequest {
            id: if ctx.version >= SESSIONS_FROM { request.session_id } else { 0 },
            epoch: if ctx.version >= SESSIONS_FROM { request.session_epoch } else { -1 },
            uses_ids: by_id,
        };
        let wanted = requested_partitions(&request.topics, by_id);
        let forgotten = forgotten_partitions(&request);
        let new_id = ctx.services.random.next_u32().cast_signed();
        let begun =
            ctx.services.fetch_sessions.begin(session, wanted, &forgotten, ctx.now.mono, new_id);
        let mode = match begun {
            Ok(mode) => mode,
            Err(code) => return Reply::message(error_response(code)),
        };
        let replica_id = replica_id(&request, ctx.version);
        let reader = FetcherKind::from_replica_id(replica_id);
        let bytes_max = max_bytes(request.max_bytes, ctx.services.limits.fetch_bytes_max);
        let bytes_max = quota_accounting::fetch_bytes_max(ctx, bytes_max);
        let bytes_min = min_bytes(request.min_bytes, bytes_max, &mode);
        let in_session = mode.session().map(|session| SessionFetch::begin(&session.lock()));
        let fetch = PendingFetch {
            ctx: ctx.clone(),
            mode,
            in_session,
            replica_id,
            rack: RackSelector::for_request(ctx, &request, reader),
            limits: ReadLimits {
                isolation,
                bytes_max,
                cached_max: 0,
                by_id,
                reader,
                client: client_hash(ctx),
                replica: if ctx.version >= FOLLOWERS_FROM {
                    ServingReplica::Any
                } else {
                    ServingReplica::Leader
                },
            },
            bytes_min,
            deadline: deadline(ctx, request.max_wait_ms),
        };
        fetch.start()
    }
}

/// A fetch in progress.
struct PendingFetch {
    ctx: RequestContext,
    mode: SessionMode,
    in_session: Option<SessionFetch>,
    replica_id: i32,
    limits: ReadLimits,
    /// Set if the consumer may be redirected to a replica in its rack.
    rack: Option<RackSelector>,
    bytes_min: u32,
    /// `None` when the client does not wait.
    deadline: Option<MonoTime>,
}

impl PendingFetch {
    fn start(self) -> Reply<FetchResponse> {
        let results = self.read();
        if !self.may_wait() {
            // Even a client that waits for no new records expects the acknowledged ones.
            let at_end = results.iter().filter(|result| !result.has_more());
            let flushes: Vec<_> =
                at_end.filter_map(|result| result.partition.as_ref()?.pending_flush()).collect();
            if !flushes.is_empty() {
                return Reply::Held(Box::pin(async move {
                    PendingFlush::wait_all(flushes).await;
                    let results = self.read();
                    self.reply(results)
                }));
            }
        }
        self.reply(results)
    }

    fn reply(self, results: Vec<PartitionFetch>) -> Reply<FetchResponse> {
        if results.iter().any(PartitionFetch::is_remote) {
            return Reply::Staged(Box::pin(self.with_remote_reads(results)));
        }
        let Some(deadline) = self.deadline.filter(|_| !self.can_complete(&results)) else {
            if self.leaderless(&results).is_empty() {
                return Reply::Done(self.respond(results));
            }
            return Reply::Staged(Box::pin(self.complete(results)));
        };
        // A session has reserved this memory already.
        let watched = if self.mode.session().is_some() { 0 } else { results.len() };
        let (bytes, mut memory) = (watched * WAIT_BYTES, None);
        if bytes > UNCOUNTED_MAX / 2 {
            memory = self.ctx.services.limits.responses.try_reserve_optional(bytes);
            if memory.is_none() {
                self.ctx
                    .connection
                    .client
                    .throttle_until(deadline.min(self.ctx.now.mono.plus(POLL_INTERVAL)));
                return Reply::Done(self.respond(results));
            }
        }
        // A fetch behind another one is polled late, and must not keep records until then.
        let watching = self.watch(results);
        Reply::Staged(Box::pin(self.wait(watching, deadline, memory)))
    }

    const fn may_wait(&self) -> bool {
        self.deadline.is_some() && self.bytes_min > 0
    }

    fn read(&self) -> Vec<PartitionFetch> {
        let permissions = self.ctx.permissions();
        let client = (self.rack.as_ref(), permissions.as_deref());
        let cached_max = self.ctx.services.limits.responses.cached_bytes_left();
        let limits = ReadLimits { cached_max, ..self.limits };
        let read = |wanted: &[_]| read::all_partitions(&self.ctx.services, wanted, limits, client);
        match &self.mode {
            SessionMode::Sessionless(wanted) => read(wanted),
            _ if self.is_superseded() => Vec::new(),
            SessionMode::Opened(session) | SessionMode::Incremental(session) => {
                let view = self.session_view(permissions.as_ref());
                let due = session.lock().due_partitions(view);
                read(&due)
            }
        }
    }

    fn can_complete(&self, results: &[PartitionFetch]) -> bool {
        results.is_empty() && (self.in_session.is_none() || self.is_superseded())
            || results.iter().any(PartitionFetch::must_report)
            || total_bytes(results) >= self.bytes_min.into()
            // Whole batches rarely fill a limit exactly, so without this a consumer with a backlog would wait
            // on every fetch.
            || total_bytes(results) > 0 && results.iter().any(PartitionFetch::has_more)
    }

    /// Responds. During a leader change it first waits for the new leader, so that the response can name it.
    async fn complete(self, results: Vec<PartitionFetch>) -> HandlerOutput<FetchResponse> {
        let (services, leaderless) = (&self.ctx.services, self.leaderless(&results));
        await_new_leaders(
            &services.leaders,
            &services.clock,
            &leaderless,
            services.clock.now().mono,
        )
        .await;
        self.respond(results)
    }

    /// The partitions without a known leader.
    fn leaderless(&self, results: &[PartitionFetch]) -> Vec<(Uuid, i32)> {
        let services = &self.ctx.services;
        let leaderless = |(topic, partition): &(Uuid, i32)| {
            let view = services.leaders.current(*topic, *partition);
            view.is_some_and(|view| view.leader.is_none())
        };
        let misdirected = results.iter().filter_map(PartitionFetch::needing_leader_hint);
        misdirected.filter(leaderless).collect()
    }

    /// Builds the response. A client over its quota gets a throttle time and no records.
    fn respond(self, results: Vec<PartitionFetch>) -> HandlerOutput<FetchResponse> {
        if !quota_accounting::is_enabled(&self.ctx) {
            let (response, bulk) = self.full_response(results);
            return HandlerOutput::WithBulk(response, bulk);
        }
        let bytes = usize::try_from(total_bytes(&results)).unwrap_or(usize::MAX);
        let make = move |throttle_ms| {
            if throttle_ms > 0 { self.throttled_response() } else { self.full_response(results) }
        };
        HandlerOutput::Throttleable(bytes, Box::new(make))
    }

    /// An empty response. The session is unchanged, so a later response reports the pending changes.
    fn throttled_response(self) -> (FetchResponse, StoredRecords) {
        let mut response = FetchResponse::default();
        match &self.mode {
            SessionMode::Sessionless(_) => {}
            // The client gets no session id, and will request a new session.
            SessionMode::Opened(session) => {
                let id = session.lock().id();
                self.ctx.services.fetch_sessions.remove(id);
            }
            SessionMode::Incremental(session) => response.session_id = session.lock().id(),
        }
        (response, StoredRecords::default())
    }

    fn full_response(self, results: Vec<PartitionFetch>) -> (FetchResponse, StoredRecords) {
        let reads = results.iter().filter_map(PartitionFetch::topic_and_bytes);
        self.ctx.connection.client.activity.record_reads(reads, self.ctx.now.mono);
        self.ctx.record_traffic(results.iter().filter_map(PartitionFetch::traffic));
        let mut response = FetchResponse::default();
        let mut bulk = StoredRecords::default();
        let (leaders, version) =
            (leader_hints::current_leaders(&self.ctx, &results), self.ctx.version);
        let topics = &mut response.responses;
        if let Some(session) = self.mode.session() {
            let is_full = matches!(self.mode, SessionMode::Opened(_));
            response.session_id = session.lock().id();
            group_by_topic(topics, &mut bulk, results, version, |result| {
                let update = result.session_update();
                let has_changed = session.lock().record_response(&result.key, update);
                if update.is_at_end {
                    self.keep_watching(session, result);
                }
                has_changed || is_full
            });
        } else {
            group_by_topic(topics, &mut bulk, results, version, |_| true);
        }
        leader_hints::add_to_response(&self.ctx, &mut response, leaders);
        (response, bulk)
    }
}

fn error_response(code: ErrorCode) -> FetchResponse {
    FetchResponse::default().with_error_code(code.code())
}
