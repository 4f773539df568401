//! Implements openraft's network traits over the peer links, with one client per target replica.
//!
//! Turns a group's requests into frames and responses into results. It does not manage connections or
//! in-flight appends (`network/appends.rs`).

mod appends;

use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::wire::error::{Fault, PeerError};
use crate::wire::frame::{FrameKind, OutFrame};
use crate::wire::handshake::{BY_KEY, PeerChannel};
use crate::wire::primitives::{CodecError, WireReader, WireWrite};
use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use ottla_leaders::spare::is_spare;
use ottla_protocol::model::Offset;
use ottla_storage::SnapshotOffer;

use self::appends::{AppendStream, payload_bytes};
use super::calls::ResponseReceiver;
use super::control::{FOLLOWER_THROTTLE, SNAPSHOT_OFFER};
use super::groups::SnapshotSource;
use super::link::{Connection, await_response};
use super::links::Links;
use super::raft_codec::{self as codec, AppendPart};
use super::routing::Route;
use crate::leadership::Claim;
use crate::liveness::Liveness;
use crate::model::{Batch, GroupId, Payload, ReplicaId, TypeConfig, Vote};

/// How soon a throttled replica gets its records once another replica has failed.
const THROTTLE_RECHECK: Duration = Duration::from_millis(250);
/// Smaller reads do not take turns, which would slow the return of a broker with many partitions.
const PREFETCH_BYTES_MIN: usize = 64 << 10;

/// Makes the clients of one group. `S` is the snapshot that the group sends.
pub struct GroupNetwork<S> {
    links: Arc<Links>,
    group: GroupId,
    commit_notify_delay: Duration,
    snapshot: PhantomData<fn() -> S>,
}

/// A client of one group for one of its replicas.
pub struct ReplicaClient<S> {
    pub(super) links: Arc<Links>,
    pub(super) group: GroupId,
    target: ReplicaId,
    /// [`PeerSettings::commit_notify_delay`](super::PeerSettings::commit_notify_delay), or zero.
    pub(super) commit_notify_delay: Duration,
    /// It sends no entries.
    is_for_heartbeats: bool,
    /// The last append has failed.
    is_failing: AtomicBool,
    snapshot: PhantomData<fn() -> S>,
}

impl<S> std::fmt::Debug for GroupNetwork<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupNetwork").field("group", &self.group).finish_non_exhaustive()
    }
}

impl<S> std::fmt::Debug for ReplicaClient<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaClient")
            .field("group", &self.group)
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

impl<S> GroupNetwork<S> {
    pub(crate) fn new(links: Arc<Links>, group: GroupId) -> Self {
        let commit_notify_delay = links.shared.settings.commit_notify_delay;
        Self { links, group, commit_notify_delay, snapshot: PhantomData }
    }

    pub(super) fn client(&self, target: ReplicaId) -> ReplicaClient<S> {
        ReplicaClient {
            links: Arc::clone(&self.links),
            group: self.group,
            target,
            commit_notify_delay: self.commit_notify_delay,
            is_for_heartbeats: false,
            is_failing: AtomicBool::new(false),
            snapshot: PhantomData,
        }
    }

    /// Notifies followers of commits at once, for a group whose followers act on committed records.
    #[must_use]
    pub fn with_eager_commit_notify(self) -> Self {
        Self { commit_notify_delay: Duration::ZERO, ..self }
    }
}

impl<S: SnapshotSource> RaftNetworkFactory<TypeConfig> for GroupNetwork<S> {
    type Network = ReplicaClient<S>;

    async fn new_client(&mut self, target: ReplicaId, _node: &EmptyNode) -> ReplicaClient<S> {
        self.client(target)
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, _: &EmptyNode) -> ReplicaClient<S> {
        ReplicaClient { is_for_heartbeats: true, ..self.client(target) }
    }
}

pub(super) type RpcError = RPCError<TypeConfig>;
pub(super) type AppendResult = Result<openraft::raft::AppendResult<TypeConfig>, RpcError>;

/// Converts a failure for openraft, which backs off before retrying. The links reconnect by themselves and
/// then notify the groups.
pub(super) fn rpc_error(error: &PeerError) -> RpcError {
    match error {
        PeerError::Broken(_) | PeerError::Timeout(_) => RPCError::Network(NetworkError::new(error)),
        _ => RPCError::Unreachable(Unreachable::new(error)),
    }
}

impl<S> ReplicaClient<S> {
    /// Starts a request's head with the target group and replica.
    fn request_head(&self, connection: &Connection) -> Result<Vec<u8>, PeerError> {
        let mut head = OutFrame::buffer();
        self.put_target(&mut head, connection);
        Ok(head)
    }

    fn put_target(&self, head: &mut Vec<u8>, connection: &Connection) {
        head.put_group(&self.group);
        let index = connection.info.directories.iter().position(|id| *id == self.target.directory);
        // Most replicas are identified by a directory id that the peer sent in its handshake.
        match index.and_then(|index| u8::try_from(index).ok()).filter(|index| *index != BY_KEY) {
            Some(index) => head.push(index),
            None => {
                head.push(BY_KEY);
                head.put_uuid(self.target.directory);
            }
        }
    }

    async fn call<T>(
        &self,
        kind: FrameKind,
        put: impl FnOnce(&mut Vec<u8>),
        read: impl FnOnce(&mut WireReader) -> Result<T, CodecError>,
        timeout: Duration,
    ) -> Result<T, PeerError> {
        let connection = self.links.link(self.target.node, PeerChannel::Requests).current()?;
        let mut head = self.request_head(&connection)?;
        put(&mut head);
        let shared = &self.links.shared;
        let waiting = connection.request(shared, kind, (head, Vec::new()), timeout).await?;
        Ok(read(&mut WireReader::new(await_response(waiting).await?))?)
    }

    pub(super) async fn request_pre_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let put = |head: &mut Vec<u8>| codec::put_vote_request(head, request);
        self.call(FrameKind::PreVote, put, codec::read_vote_response, timeout).await
    }

    /// A replica that catches up waits for the throttle and for the leader's disk, but only while producers
    /// do not wait for it.
    pub(super) async fn throttle(&self, part: &AppendPart<'_>) {
        let bytes: usize = part.entries.iter().map(payload_bytes).sum();
        if bytes == 0 || self.is_needed() {
            return;
        }
        self.wait_until_needed(Box::pin(async {
            self.throttle_replica(bytes).await;
            self.throttle_move(bytes).await;
            self.prefetch(part, bytes).await;
        }))
        .await;
    }

    async fn wait_until_needed(&self, mut wait: impl Future<Output = ()> + Unpin) {
        while !self.is_needed() && tokio::time::timeout(THROTTLE_RECHECK, &mut wait).await.is_err()
        {
        }
    }

    /// Waits for Kafka's throttle configs.
    async fn throttle_replica(&self, bytes: usize) {
        let (shared, to) = (&self.links.shared, (&self.group, self.target.node));
        let ask = |bytes| self.ask_follower_throttle(bytes);
        shared.throttle.wait(to, bytes as u64, || shared.now(), ask).await;
    }

    async fn ask_follower_throttle(&self, bytes: u64) -> Option<Duration> {
        let connection = self.links.link(self.target.node, PeerChannel::Requests).current().ok()?;
        let (mut head, payload) = super::control_request(FOLLOWER_THROTTLE, Bytes::new());
        head.put_varint(bytes);
        let (shared, request) = (&self.links.shared, (head, payload));
        let timeout = shared.settings.append_timeout;
        let waiting =
            connection.request(shared, FrameKind::Control, request, timeout).await.ok()?;
        let response = await_response(waiting).await.ok()?;
        WireReader::new(response).varint("a wait").ok().map(Duration::from_micros)
    }

    async fn prefetch(&self, part: &AppendPart<'_>, bytes: usize) {
        let stored = part.entries.iter().filter_map(|entry| match entry.payload {
            Payload::Batch(Batch::Stored { base, end, .. }) => Some((base, end)),
            _ => None,
        });
        let range = stored.reduce(|(base, _), (_, end)| (base, end));
        let group = self.links.shared.groups.get(&self.group);
        if let Some(((base, end), group)) = range.zip(group).filter(|_| bytes >= PREFETCH_BYTES_MIN)
        {
            group.prefetch(base, end, bytes).await;
        }
    }

    /// Whether the replica is in sync, or is a voter of a group whose ISR is too small. A new leader has no
    /// ISR before its first commit.
    fn is_needed(&self) -> bool {
        let (shared, node) = (&self.links.shared, self.target.node);
        let (is_in_sync, isr_size) =
            shared.table.with_claim(&self.group, |claim: Option<&Claim>| {
                claim.map_or((false, 0), |claim| (claim.isr.contains(&node), claim.isr.len()))
            });
        // For a moment the ISR still names the node of a removed replica, which may be back as a learner.
        shared.groups.get(&self.group).is_some_and(|group| {
            group.is_voter(self.target)
                && (is_in_sync
                    || !group.leadership().leads_here
                    || isr_size < group.required_replicas())
        })
    }

    async fn throttle_move(&self, bytes: usize) {
        let (shared, to) = (&self.links.shared, (self.group, self.target.node));
        let appended = shared.groups.get(&self.group).and_then(|group| group.appended_bytes());
        shared.move_throttle.wait(to, bytes as u64, appended, || shared.now()).await;
    }

    /// How long records may be held for a spare follower: zero if followers act on committed records.
    pub(super) fn spare_linger(&self) -> Duration {
        let is_eager = self.commit_notify_delay.is_zero();
        if is_eager { Duration::ZERO } else { self.links.shared.settings.spare_linger }
    }

    /// Whether the group commits without this replica, and has another one to succeed the leader.
    pub(super) fn is_spare(&self) -> bool {
        let (shared, node) = (&self.links.shared, self.target.node);
        let in_sync =
            shared.table.with_claim(&self.group, |claim| claim.map(|claim| claim.isr.clone()));
        let group = shared.groups.get(&self.group).zip(in_sync);
        group.is_some_and(|(group, in_sync)| {
            is_spare(node, shared.me, &group.preference(), &in_sync, group.required_replicas())
        })
    }

    /// See [`PeerSettings::near_round_trip`](super::PeerSettings::near_round_trip).
    pub(super) fn is_near(&self) -> bool {
        let connection = self.links.link(self.target.node, PeerChannel::Requests).current();
        connection.is_ok_and(|connection| {
            connection.min_round_trip() < self.links.shared.settings.near_round_trip
        })
    }

    /// See [`Route::choose`].
    pub(super) fn route(&self, bytes: usize) -> Result<Route, PeerError> {
        let requests = self.links.link(self.target.node, PeerChannel::Requests).current()?;
        Ok(Route::choose(&self.links, requests, self.group, bytes))
    }

    /// Sends one append, or a part of one. See [`Connection::append`].
    pub(super) async fn send_append(
        &self,
        connection: &Connection,
        after: u64,
        part: &AppendPart<'_>,
    ) -> Result<(u64, ResponseReceiver), PeerError> {
        let shared = &self.links.shared;
        let group = || {
            shared.groups.get(&self.group).ok_or_else(|| io::Error::other("the group has stopped"))
        };
        let encode = || {
            let (mut head, mut payload) = (self.request_head(connection)?, Vec::new());
            codec::put_append(&mut head, &mut payload, part, |base, end| {
                group()?.batches(base, end)
            })
            .map_err(|error| PeerError::Unsendable(error.to_string()))?;
            shared.count_append();
            Ok((head, payload))
        };
        connection.append(shared, after, part.entries.iter().map(payload_bytes).sum(), encode).await
    }
}

impl<S: SnapshotSource> RaftNetworkV2<TypeConfig> for ReplicaClient<S> {
    type SnapshotData = S;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendResult {
        let input = futures_util::stream::iter([request]);
        let mut responses = self.stream_append(input, option).await?;
        let mut last = Ok(None);
        while let Some(response) = responses.next().await {
            last = response?;
        }
        Ok(last)
    }

    /// The timeout in the options is meant for heartbeats. Appends have their own, so that a briefly slow
    /// disk does not make the leader resend everything.
    fn stream_append<'s, I>(
        &'s mut self,
        input: I,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RpcError>>
    where
        I: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let group = self.is_for_heartbeats.then(|| self.links.shared.groups.get(&self.group));
        if group.flatten().is_some_and(|group| group.answer_heartbeat_locally(self.target)) {
            let answers = input.map(|heartbeat| Ok(Ok(heartbeat.prev_log_id)));
            return Box::pin(std::future::ready(Ok(answers.boxed())));
        }
        let appends = AppendStream::new(self, input);
        let stream = futures_util::stream::unfold(appends, |mut appends| async move {
            let result = appends.next().await?;
            Some((result, appends))
        });
        Box::pin(std::future::ready(Ok(stream.boxed())))
    }

    /// A vote waits for a sync, and openraft counts a late one.
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let put = |head: &mut Vec<u8>| codec::put_vote_request(head, &request);
        let timeout = self.links.shared.settings.append_timeout;
        self.call(FrameKind::Vote, put, codec::read_vote_response, timeout)
            .await
            .map_err(|error| rpc_error(&error))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.request_pre_vote(&request, option.hard_ttl()).await.map_err(|error| rpc_error(&error))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let put = |head: &mut Vec<u8>| codec::put_transfer(head, &request);
        self.call(FrameKind::Transfer, put, codec::read_transfer_response, option.soft_ttl())
            .await
            .map_err(|error| rpc_error(&error))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, S>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = Box::pin(self.send_snapshot(vote, snapshot, option.soft_ttl()));
        let sent = match select(sending, std::pin::pin!(cancel)).await {
            Either::Left((sent, _)) => sent,
            Either::Right((closed, _)) => return Err(closed.into()),
        };
        sent.inspect_err(|error| self.log_snapshot_error(error))
            .map_err(|error| rpc_error(&error).into())
    }

    /// An exponential backoff. It is cut short when the link reconnects. A broker that is down gets no early
    /// retries, which thousands of groups would make in the middle of their failover.
    fn backoff(&self) -> Option<Backoff> {
        let (links, node) = (Arc::clone(&self.links), self.target.node);
        let mut early = [50, 100, 200, 400, 800, 1_600].into_iter();
        Some(Backoff::new(std::iter::repeat_with(move || {
            let status = links.shared.liveness.lock().status(node);
            let is_down = matches!(status, Liveness::Suspected { .. }) && !links.is_connected(node);
            let millis = if is_down { None } else { early.next() };
            Duration::from_millis(millis.unwrap_or(3_000))
        })))
    }
}

impl<S: SnapshotSource> ReplicaClient<S> {
    /// The links report an unreachable peer themselves.
    fn log_snapshot_error(&self, error: &PeerError) {
        let (shared, node) = (&self.links.shared, self.target.node);
        let is_reported = matches!(
            error,
            PeerError::Unsendable(_) | PeerError::Fault(Fault::Snapshot(_) | Fault::Stopped(_))
        );
        if is_reported && let Some(suppressed) = shared.snapshot_errors.record(node, shared.now()) {
            tracing::warn!(group = %self.group, %node, %error, suppressed, "cannot copy the log to a replica; will retry");
        }
    }

    /// Returns where the transfer should begin, or `None` for a release that knows no offers.
    async fn send_offer(
        &self,
        connection: &Connection,
        vote: Vote,
        offer: &SnapshotOffer,
    ) -> Result<Option<Offset>, PeerError> {
        let (mut head, payload) = super::control_request(SNAPSHOT_OFFER, Bytes::new());
        self.put_target(&mut head, connection);
        head.put_varint(vote.leader_id.term);
        head.put_raw(&offer.encode());
        let (shared, request) = (&self.links.shared, (head, payload));
        let waiting = connection
            .request(shared, FrameKind::Control, request, SNAPSHOT_INSTALL_TIMEOUT)
            .await?;
        match await_response(waiting).await {
            Err(PeerError::Fault(Fault::Control { .. })) => Ok(None),
            response => {
                Ok(Some(Offset(WireReader::new(response?).varint("an offset")?.cast_signed())))
            }
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, S>,
        timeout: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError> {
        let shared = &self.links.shared;
        // This wait needs no timeout, because the transfers that hold permits have their own.
        let _permit = self.links.acquire_bulk_permit(self.target.node).await;
        let link = self.links.link(self.target.node, PeerChannel::Bulk);
        let connection = link.connected(timeout).await?;
        let mut source = snapshot.snapshot;
        let accepted = match source.offer() {
            Some(offer) => {
                self.send_offer(&connection, vote, &offer).await?.map(|from| (offer, from))
            }
            None => None,
        };
        let kept =
            accepted.as_ref().and_then(|(offer, from)| (*from > offer.first).then_some(*from));
        let skipped =
            source.open(accepted).map_err(|error| PeerError::Unsendable(error.to_string()))?;
        let _running =
            shared.groups.get(&self.group).map(|group| group.begin_transfer(self.target, kept));
        let bytes = source.bytes();
        let mut head = self.request_head(&connection)?;
        codec::put_vote(&mut head, &vote);
        codec::put_snapshot_meta(&mut head, &snapshot.meta);
        head.put_varint(bytes);
        head.put_bytes(&source.head());
        // The response follows the last byte, so `timeout` limits only the time without progress, below.
        let (correlation, waiting) =
            connection.begin(shared, FrameKind::SnapshotBegin, head, SNAPSHOT_TIMEOUT).await?;
        let mut sending = TransferGuard { connection: &connection, correlation, complete: false };
        let mut at = 0;
        while at < bytes {
            let chunk = source
                .read(at, shared.settings.bulk_chunk_bytes)
                .map_err(|error| PeerError::Unsendable(error.to_string()))?;
            if chunk.is_empty() {
                return Err(PeerError::Unsendable(
                    "the snapshot is shorter than its announced size".to_owned(),
                ));
            }
            at += chunk.len() as u64;
            self.wait_until_needed(Box::pin(self.throttle_replica(chunk.len()))).await;
            self.throttle_move(chunk.len()).await;
            shared.move_throttle.set_snapshot_bytes(&(self.group, self.target.node), skipped + at);
            self.links.throttle_bulk(self.target.node, chunk.len()).await;
            link.touch(shared.now());
            let step = connection.send_continuation(FrameKind::SnapshotChunk, correlation, chunk);
            tokio::time::timeout(timeout, step)
                .await
                .map_err(|_| PeerError::Timeout(timeout))??;
        }
        connection.send_continuation(FrameKind::SnapshotEnd, correlation, Bytes::new()).await?;
        sending.complete = true;
        link.touch(shared.now());
        let head =
            tokio::time::timeout(SNAPSHOT_INSTALL_TIMEOUT.max(timeout), await_response(waiting))
                .await
                .map_err(|_| PeerError::Timeout(timeout))??;
        Ok(codec::read_snapshot_response(&mut WireReader::new(head))?)
    }
}

/// Long enough for a snapshot of any size at any sensible rate.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// The time for the last chunks to arrive, possibly behind a full queue, and for the snapshot to be synced.
/// Heartbeats detect a dead peer.
const SNAPSHOT_INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Guards a snapshot transfer. On drop it stops waiting for the response, and cancels an incomplete transfer
/// at the peer.
struct TransferGuard<'a> {
    connection: &'a Connection,
    correlation: u64,
    complete: bool,
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.connection.forget(self.correlation);
        if !self.complete {
            self.connection.cancel(FrameKind::SnapshotCancel, self.correlation);
        }
    }
}
