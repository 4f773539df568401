//! Implements openraft's network traits for the witness, and passes all other targets on to the real network.
//!
//! A silent witness lets a request for entries wait without a timer and without reading the log, so an idle
//! group never wakes up for it. Under a grant the leader answers here, for entries that are durable in its
//! own log. Votes go to the controller.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use ottla_planted_bugs::PlantedBug;
use ottla_quorum::witness::{WitnessCommand, WitnessReply};

use super::{Signal, Witness};
use crate::raft::role::abstention;
use crate::raft::{LogId, ReplicaId, Snapshot, SnapshotContent, TypeConfig, Vote};

type RpcError = RPCError<TypeConfig>;
type AppendResult = Result<openraft::raft::AppendResult<TypeConfig>, RpcError>;
type Request = AppendEntriesRequest<TypeConfig>;

/// Each failure is followed by one retry, which then waits.
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
/// A witness that lacks more durable entries than this skips them, so that Raft does not read them.
const SKIP_ENTRIES_MIN: u64 = 64;

fn silent() -> RpcError {
    RPCError::Unreachable(Unreachable::from_string("the witness does not respond"))
}

/// Makes the clients of one group.
pub(in crate::raft) struct Network<N> {
    pub(in crate::raft) replicas: N,
    pub(in crate::raft) witness: Arc<Witness>,
}

pub(in crate::raft) enum Client<C> {
    Replica(C),
    Witness(WitnessClient),
}

pub(in crate::raft) struct WitnessClient {
    witness: Arc<Witness>,
    is_for_heartbeats: bool,
    /// [`Signal::interruptions`] at the last failure.
    interruptions: u64,
}

impl<N> Network<N> {
    fn witness_client<C>(&self, is_for_heartbeats: bool) -> Client<C> {
        let interruptions = self.witness.signal.borrow().interruptions;
        let witness = Arc::clone(&self.witness);
        Client::Witness(WitnessClient { witness, is_for_heartbeats, interruptions })
    }
}

impl<N> RaftNetworkFactory<TypeConfig> for Network<N>
where
    N: RaftNetworkFactory<TypeConfig>,
    N::Network: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotContent>,
{
    type Network = Client<N::Network>;

    async fn new_client(&mut self, target: ReplicaId, node: &EmptyNode) -> Self::Network {
        match target.is_witness() {
            true => self.witness_client(false),
            false => Client::Replica(self.replicas.new_client(target, node).await),
        }
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, node: &EmptyNode) -> Self::Network {
        match target.is_witness() {
            true => self.witness_client(true),
            false => Client::Replica(self.replicas.new_heartbeat_client(target, node).await),
        }
    }
}

/// The witness's futures are boxed, so that they add nothing to the size of a replica's.
impl<C> RaftNetworkV2<TypeConfig> for Client<C>
where
    C: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotContent>,
{
    type SnapshotData = SnapshotContent;

    async fn append_entries(&mut self, request: Request, option: RPCOption) -> AppendResult {
        match self {
            Self::Replica(client) => client.append_entries(request, option).await,
            // Raft sends everything through `stream_append`.
            Self::Witness(_) => Err(silent()),
        }
    }

    fn stream_append<'s, I>(
        &'s mut self,
        input: I,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RpcError>>
    where
        I: Stream<Item = Request> + Send + Unpin + 'static,
    {
        match self {
            Self::Replica(client) => client.stream_append(input, option),
            Self::Witness(client) => Box::pin(client.open(input.boxed())),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self {
            Self::Replica(client) => client.vote(request, option).await,
            Self::Witness(client) => Box::pin(client.vote(request, false)).await,
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self {
            Self::Replica(client) => client.pre_vote(request, option).await,
            Self::Witness(client) => Box::pin(client.vote(request, true)).await,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        match self {
            Self::Replica(client) => client.transfer_leader(request, option).await,
            Self::Witness(_) => Err(silent()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        match self {
            Self::Replica(client) => client.full_snapshot(vote, snapshot, cancel, option).await,
            Self::Witness(client) => {
                // A snapshot has only committed entries, so it needs no reading.
                drop(snapshot);
                Box::pin(client.answer_snapshot(vote, cancel)).await
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        match self {
            Self::Replica(client) => client.backoff(),
            Self::Witness(_) => Some(Backoff::new(std::iter::repeat(RETRY_BACKOFF))),
        }
    }
}

impl WitnessClient {
    fn answers(&self, vote: &Vote) -> bool {
        self.witness.signal.borrow().answering == Some(vote.leader_id.term)
    }

    async fn open(
        &mut self,
        input: BoxStream<'static, Request>,
    ) -> Result<BoxStream<'_, AppendResult>, RpcError> {
        if self.is_for_heartbeats {
            let answer = |heartbeat: Request| match self.answers(&heartbeat.vote) {
                true => Ok(Ok(heartbeat.prev_log_id)),
                false => Err(silent()),
            };
            return Ok(input.map(answer).boxed());
        }
        let mut signal = self.witness.signal.subscribe();
        let seen = self.interruptions;
        let is_due =
            |now: &Signal| now.answering.is_some() || now.is_stopped || now.interruptions != seen;
        let now = *signal.wait_for(is_due).await.map_err(|_| silent())?;
        self.interruptions = now.interruptions;
        if now.answering.is_none() {
            return Err(silent());
        }
        let client = &*self;
        // After a skip the session ends, because its input would go on with the skipped entries.
        let answers =
            futures_util::stream::unfold(Some((input, false)), move |session| async move {
                let (mut input, may_skip) = session?;
                let request = input.next().await?;
                Some(match client.answer(&request, may_skip).await {
                    Some((matched, false)) => (Ok(Ok(matched)), Some((input, true))),
                    Some((matched, true)) => (Ok(Ok(matched)), None),
                    None => (Err(silent()), None),
                })
            });
        Ok(answers.boxed())
    }

    /// What the witness has after a request, and whether that skips entries; `None` once the grant has ended.
    /// A session's first request may be a probe, and Raft takes no answer beyond a probe's entries.
    async fn answer(&self, request: &Request, may_skip: bool) -> Option<(Option<LogId>, bool)> {
        let sent = request.entries.last().map(|last| LogId::new(last.term, last.index));
        let sent = sent.or(request.prev_log_id);
        let (mut metrics, me) =
            self.witness.group().map(|group| (group.raft.metrics(), group.replica()))?;
        let mut signal = self.witness.signal.subscribe();
        loop {
            let durable =
                metrics.borrow_watched().replication.as_ref().and_then(|all| *all.get(&me)?);
            // Checked after the entry is known, so that the floor of a later `Close` covers it.
            if !self.answers(&request.vote) {
                return None;
            }
            if durable >= sent || PlantedBug::AnswerBeforeSync.is_active() {
                let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
                let skips = may_skip && index(durable) > index(sent) + SKIP_ENTRIES_MIN;
                return Some((if skips { durable } else { sent }, skips));
            }
            tokio::select! {
                biased;
                changed = signal.changed() => changed.ok()?,
                changed = metrics.changed() => changed.ok()?,
            }
        }
    }

    async fn answer_snapshot(
        &self,
        vote: Vote,
        cancel: impl Future<Output = ReplicationClosed>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut signal = self.witness.signal.subscribe();
        let term = Some(vote.leader_id.term);
        let is_answered = async { signal.wait_for(|now| now.answering == term).await.is_ok() };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            true = is_answered => Ok(SnapshotResponse::new(vote)),
        }
    }

    async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        is_pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let term = request.vote.leader_id.term;
        let last = request.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        let command = match is_pre_vote {
            true => WitnessCommand::PreVote { term, last },
            false => WitnessCommand::Vote { term, last },
        };
        let group = self.witness.group().filter(|group| group.asks_witness());
        let reply = group.map(|group| group.send_to_witness(command)).ok_or_else(silent)?;
        match reply.await {
            Some(WitnessReply::Accepted) => Ok(VoteResponse::new(request.vote, None, true)),
            // The candidate adopts that term, and so tries a later one next.
            Some(WitnessReply::Refused { term: current }) if current >= term => {
                Ok(VoteResponse::new(abstention(current), None, false))
            }
            _ => Err(silent()),
        }
    }
}
