//! openraft's view of the links: a client for each replica of a group.
//!
//! Owns: how a group's requests become frames and answers become results. Never: connections, or which
//! appends are under way (`appends.rs`).

use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use ottla_leaders::pace::Pace;
use ottla_leaders::spare::is_spare;
use ottla_wire::error::PeerError;
use ottla_wire::frame::{FrameKind, OutFrame};
use ottla_wire::hello::{BY_KEY, Lane};
use ottla_wire::primitives::{CodecError, WireReader, WireWrite};
use parking_lot::Mutex;

use super::appends::{Appends, payload_bytes};
use super::calls::Waiting;
use super::groups::SnapshotSource;
use super::link::{Connection, answer};
use super::links::Links;
use super::raft_codec::{self as codec, AppendPart};
use crate::leadership::Claim;
use crate::raft::{GroupId, ReplicaId, TypeConfig, Vote};

/// Makes the clients of one group. `S` is the snapshot that the group sends.
pub struct GroupNetwork<S> {
    links: Arc<Links>,
    group: GroupId,
    commit_news_after: Duration,
    snapshot: PhantomData<fn() -> S>,
}

/// A client of one group for one of its replicas.
pub struct ReplicaClient<S> {
    pub(super) links: Arc<Links>,
    pub(super) group: GroupId,
    target: ReplicaId,
    /// [`PeerSettings::commit_news_after`](super::PeerSettings::commit_news_after), or nothing.
    pub(super) commit_news_after: Duration,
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
        let commit_news_after = links.shared.settings.commit_news_after;
        Self { links, group, commit_news_after, snapshot: PhantomData }
    }

    /// The same for a group whose followers act on what is committed: they hear of it at once.
    #[must_use]
    pub fn telling_commits(self) -> Self {
        Self { commit_news_after: Duration::ZERO, ..self }
    }
}

impl<S: SnapshotSource> RaftNetworkFactory<TypeConfig> for GroupNetwork<S> {
    type Network = ReplicaClient<S>;

    async fn new_client(&mut self, target: ReplicaId, _node: &EmptyNode) -> ReplicaClient<S> {
        let Self { links, group, commit_news_after, .. } = &*self;
        ReplicaClient {
            links: Arc::clone(links),
            group: *group,
            target,
            commit_news_after: *commit_news_after,
            snapshot: PhantomData,
        }
    }
}

pub(super) type RpcError = RPCError<TypeConfig>;
pub(super) type AppendResult = Result<StreamAppendResult<TypeConfig>, RpcError>;

/// How openraft is to take a failure: it waits before the next attempt, since the links connect again by
/// themselves and tell the groups when they have.
pub(super) fn rpc_error(error: &PeerError) -> RpcError {
    match error {
        PeerError::Broken(_) | PeerError::Timeout(_) => RPCError::Network(NetworkError::new(error)),
        _ => RPCError::Unreachable(Unreachable::new(error)),
    }
}

impl<S: SnapshotSource> ReplicaClient<S> {
    /// The head of a request, addressed, and the connection to send it on.
    fn address(&self, connection: &Connection) -> Result<Vec<u8>, PeerError> {
        let mut head = OutFrame::buffer();
        head.put_group(&self.group);
        let place = connection.info.directories.iter().position(|id| *id == self.target.directory);
        // Most replicas go by the id of a directory that the peer has told of.
        match place.and_then(|place| u8::try_from(place).ok()).filter(|place| *place != BY_KEY) {
            Some(place) => head.push(place),
            None => {
                head.push(BY_KEY);
                head.put_uuid(self.target.directory);
            }
        }
        Ok(head)
    }

    async fn call<T>(
        &self,
        kind: FrameKind,
        put: impl FnOnce(&mut Vec<u8>),
        read: impl FnOnce(&mut WireReader) -> Result<T, CodecError>,
        allowed: Duration,
    ) -> Result<T, PeerError> {
        let connection = self.links.link(self.target.node, Lane::Requests).current()?;
        let mut head = self.address(&connection)?;
        put(&mut head);
        let shared = &self.links.shared;
        let waiting = connection.request(shared, kind, (head, Vec::new()), allowed).await?;
        Ok(read(&mut WireReader::new(answer(waiting).await?))?)
    }

    /// A replica that catches up waits for the throttle; one that is in sync never does.
    pub(super) async fn hold_back(&self, part: &AppendPart<'_>) {
        let bytes: usize = part.entries.iter().map(payload_bytes).sum();
        let (shared, node) = (&self.links.shared, self.target.node);
        let in_sync = |claim: Option<&Claim>| claim.is_some_and(|it| it.isr.contains(&node));
        if bytes == 0 || shared.table.look(&self.group, in_sync) {
            return;
        }
        shared.throttle.wait(&self.group, node, bytes as u64, || shared.now()).await;
    }

    /// For how long records may wait: not at all where followers act on what is committed.
    pub(super) fn gather_for(&self) -> Duration {
        let is_told = self.commit_news_after.is_zero();
        if is_told { Duration::ZERO } else { self.links.shared.settings.gather_for }
    }

    /// Whether the group commits without this replica, and has another to take the leader's place.
    pub(super) fn is_spare(&self) -> bool {
        let (shared, node) = (&self.links.shared, self.target.node);
        let in_sync = shared.table.look(&self.group, |claim| claim.map(|it| it.isr.clone()));
        let group = shared.groups.get(&self.group).zip(in_sync);
        group.is_some_and(|(group, in_sync)| {
            is_spare(node, shared.me, &group.preference(), &in_sync, group.copies_wanted())
        })
    }

    /// See [`PeerSettings::near_below`](super::PeerSettings::near_below).
    pub(super) fn is_near(&self) -> bool {
        let connection = self.links.link(self.target.node, Lane::Requests).current();
        connection.is_ok_and(|it| it.least_round_trip() < self.links.shared.settings.near_below)
    }

    /// Sends one append, or a part of one.
    pub(super) async fn send_append(&self, part: &AppendPart<'_>) -> Result<Waiting, PeerError> {
        let shared = &self.links.shared;
        let connection = self.links.link(self.target.node, Lane::Requests).current()?;
        let mut head = self.address(&connection)?;
        let mut payload = Vec::new();
        let group = || {
            shared.groups.get(&self.group).ok_or_else(|| io::Error::other("the group has stopped"))
        };
        codec::put_append(&mut head, &mut payload, part, |base, end| group()?.batches(base, end))
            .map_err(|error| PeerError::Unsendable(error.to_string()))?;
        let allowed = shared.settings.append_timeout;
        shared.note_append();
        connection.request(shared, FrameKind::Append, (head, payload), allowed).await
    }
}

impl<S: SnapshotSource> RaftNetworkV2<TypeConfig> for ReplicaClient<S> {
    type SnapshotData = S;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let input = futures_util::stream::iter([request]);
        let mut answers = self.stream_append(input, option).await?;
        let mut last = AppendEntriesResponse::Success;
        while let Some(answer) = answers.next().await {
            last = answer?.into();
        }
        Ok(last)
    }

    /// The deadline of `option` is that of a heartbeat; a disk that is slow for a moment must not make
    /// the leader send everything again, so appends have one of their own.
    fn stream_append<'s, I>(
        &'s mut self,
        input: I,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RpcError>>
    where
        I: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let appends = Appends::new(self, input);
        let stream = futures_util::stream::unfold(appends, |mut appends| async move {
            let result = appends.next().await?;
            Some((result, appends))
        });
        Box::pin(std::future::ready(Ok(stream.boxed())))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let put = |head: &mut Vec<u8>| codec::put_vote_request(head, &request);
        self.call(FrameKind::Vote, put, codec::vote_answer, option.hard_ttl())
            .await
            .map_err(|error| rpc_error(&error))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let put = |head: &mut Vec<u8>| codec::put_vote_request(head, &request);
        self.call(FrameKind::PreVote, put, codec::vote_answer, option.hard_ttl())
            .await
            .map_err(|error| rpc_error(&error))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let put = |head: &mut Vec<u8>| codec::put_transfer(head, &request);
        self.call(FrameKind::Transfer, put, codec::transfer_answer, option.soft_ttl())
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
        sent.map_err(|error| rpc_error(&error).into())
    }

    /// Short, and then longer: when the link comes back, the groups are told and do not wait it out.
    fn backoff(&self) -> Option<Backoff> {
        let waits = [50, 100, 200, 400, 800, 1_600].map(Duration::from_millis);
        Some(Backoff::new(waits.into_iter().chain(std::iter::repeat(Duration::from_secs(3)))))
    }
}

impl<S: SnapshotSource> ReplicaClient<S> {
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, S>,
        allowed: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError> {
        let shared = &self.links.shared;
        // No time is allowed for it: the others are timed.
        let _turn = self.links.bulk_turn(self.target.node).await;
        let link = self.links.link(self.target.node, Lane::Bulk);
        let connection = link.connected(allowed).await?;
        let mut source = snapshot.snapshot;
        source.open().map_err(|error| PeerError::Unsendable(error.to_string()))?;
        let bytes = source.bytes();
        let mut head = self.address(&connection)?;
        codec::put_vote(&mut head, &vote);
        codec::put_snapshot_meta(&mut head, &snapshot.meta);
        head.put_varint(bytes);
        head.put_bytes(&source.head());
        // The answer comes after the last byte: what is allowed is the time without progress, below.
        let (correlation, waiting) =
            connection.begin(shared, FrameKind::SnapshotBegin, head, SNAPSHOT_MAX).await?;
        let mut sending = Sending { connection: &connection, correlation, whole: false };
        let mut at = 0;
        while at < bytes {
            let chunk = source
                .read(at, shared.settings.bulk_chunk_bytes)
                .map_err(|error| PeerError::Unsendable(error.to_string()))?;
            if chunk.is_empty() {
                return Err(PeerError::Unsendable(
                    "the snapshot is shorter than it said".to_owned(),
                ));
            }
            at += chunk.len() as u64;
            self.links.pace_bulk(self.target.node, chunk.len()).await;
            link.touch(shared.now());
            let step = connection.follow_up(FrameKind::SnapshotChunk, correlation, chunk);
            tokio::time::timeout(allowed, step)
                .await
                .map_err(|_| PeerError::Timeout(allowed))??;
        }
        connection.follow_up(FrameKind::SnapshotEnd, correlation, Bytes::new()).await?;
        sending.whole = true;
        link.touch(shared.now());
        let head = tokio::time::timeout(SNAPSHOT_INSTALL_MAX.max(allowed), answer(waiting))
            .await
            .map_err(|_| PeerError::Timeout(allowed))??;
        Ok(codec::snapshot_answer(&mut WireReader::new(head))?)
    }
}

/// A snapshot of any size is through by then, at any sensible rate.
const SNAPSHOT_MAX: Duration = Duration::from_secs(6 * 3_600);
/// For the last pieces to arrive, which may wait behind a whole queue, and for all to be synced to the disk.
/// A peer that is gone is noticed by silence.
const SNAPSHOT_INSTALL_MAX: Duration = Duration::from_secs(600);

/// A snapshot on its way. At its end nobody waits for an answer any more, and the peer is told where no more
/// of it will come.
struct Sending<'a> {
    connection: &'a Connection,
    correlation: u64,
    whole: bool,
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.connection.forget(self.correlation);
        if !self.whole {
            self.connection.cancel(FrameKind::SnapshotCancel, self.correlation);
        }
    }
}

/// The pace of snapshots to one peer.
#[derive(Debug)]
pub(crate) struct BulkPace(Mutex<Pace>);

impl BulkPace {
    pub(crate) fn new(pace: Pace) -> Self {
        Self(Mutex::new(pace))
    }

    pub(crate) async fn wait(&self, bytes: usize, now: ottla_protocol::model::MonoTime) {
        let pause = self.0.lock().take(bytes as u64, now);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}
