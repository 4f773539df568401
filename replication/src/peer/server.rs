//! Serves inbound peer connections: responds to the handshake, and dispatches requests to Raft groups and to
//! the control service.
//!
//! One task runs a connection. It reads requests, passes each to its group in arrival order, and awaits all
//! of them concurrently. So each group's requests stay ordered, a slow group delays no other, and an idle
//! group costs nothing.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use crate::wire::error::{Fault, HandshakeRejection, LinkError};
use crate::wire::frame::{Frame, FrameKind, FrameReader, OutFrame};
use crate::wire::handshake::{BY_KEY, HELLO_BYTES_MAX, Hello, PeerChannel, PeerInfo, put_info};
use crate::wire::heartbeat::{Heartbeat, HeartbeatAck};
use crate::wire::primitives::{CodecError, WireReader, WireWrite};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_storage::SnapshotOffer;
use ottla_storage::disk_queue::Writer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;

use super::backlog::Backlog;
use super::connect::FIRST_SEQUENCE;
use super::control::{ControlKind, FOLLOWER_THROTTLE, SNAPSHOT_OFFER};
use super::dial::PeerStream;
use super::duplicates::Duplicates;
use super::groups::{GroupRegistry, GroupRpc, IncomingSnapshot, SnapshotSink};
use super::memory::PoolPart;
use super::outbound::{Outbound, write_all};
use super::raft_codec as codec;
use super::relay;
use super::shared::{PeerContact, PeerProblem, ProblemKind, Shared};
use crate::executor::workers;
use crate::leader_step::Role;
use crate::model::GroupId;

/// The head of a response, or an error.
type Outcome = Result<Vec<u8>, Fault>;

/// The process that currently represents each node, for detecting duplicate node ids.
#[derive(Debug, Default)]
pub(crate) struct InboundPeers {
    current: Mutex<BTreeMap<NodeId, InboundPeer>>,
    pub(super) duplicates: Mutex<Duplicates>,
    /// How many connections have sent a hello.
    greeted: AtomicU64,
}

#[derive(Debug)]
struct InboundPeer {
    incarnation: u64,
    connections: usize,
    /// When data last arrived on this process's connections. Separate from the node's contact times, which
    /// responses from a successor process also update.
    contact: Arc<PeerContact>,
}

impl InboundPeer {
    fn new(incarnation: u64) -> Self {
        Self { incarnation, connections: 0, contact: Arc::default() }
    }
}

impl InboundPeers {
    /// Admits a node after its hello. It is rejected as a duplicate if another process with the same node id
    /// is still active. A silent process is taken to be its predecessor.
    fn admit(
        &self,
        shared: &Shared,
        hello: &Hello,
    ) -> Result<Arc<PeerContact>, HandshakeRejection> {
        let (node, incarnation) = (hello.from.node, hello.from.incarnation);
        let mut peers = self.current.lock();
        let peer = peers.entry(node).or_insert_with(|| InboundPeer::new(incarnation));
        if peer.incarnation != incarnation {
            let silent = shared.silent_for(&peer.contact);
            if peer.connections > 0 && silent < shared.settings.silence_limit() {
                self.duplicates.lock().on_rejected(node, incarnation.into(), shared.now());
                return Err(HandshakeRejection::DuplicateNode { node });
            }
            self.duplicates.lock().on_accepted(node, incarnation.into());
            *peer = InboundPeer::new(incarnation);
        }
        peer.connections += 1;
        shared.record_inbound(&peer.contact);
        Ok(Arc::clone(&peer.contact))
    }

    fn leave(&self, hello: &Hello) {
        let mut peers = self.current.lock();
        let peer = peers.get_mut(&hello.from.node);
        if let Some(peer) = peer.filter(|peer| peer.incarnation == hello.from.incarnation) {
            peer.connections = peer.connections.saturating_sub(1);
        }
    }
}

/// Serves a connection whose magic was read, until it ends.
pub(crate) async fn serve(
    shared: &Arc<Shared>,
    peers: &InboundPeers,
    stream: impl PeerStream,
    on_connected: impl Fn(&PeerInfo),
) -> LinkError {
    let (mut read, mut write) = tokio::io::split(stream);
    let mut frames = FrameReader::new(HELLO_BYTES_MAX);
    let limit = shared.settings.connect_timeout;
    let (correlation, hello) = match read_hello(&mut frames, &mut read, limit).await {
        Ok(hello) => hello,
        Err(error) => return error,
    };
    if hello.channel == PeerChannel::Relay {
        return Box::pin(serve_relay(shared, (correlation, &hello), Box::new(read.unsplit(write))))
            .await;
    }
    let (me, number) = (shared.info(), peers.greeted.fetch_add(1, Ordering::Relaxed));
    let probe = hello.channel == PeerChannel::Probe;
    let admitted = match hello.check(&me) {
        _ if shared.is_stopping() => Err(HandshakeRejection::Stopping),
        Ok(()) if probe => Ok(Arc::default()),
        checked => checked.and_then(|()| peers.admit(shared, &hello)),
    };
    let written = respond_to_hello(&mut write, correlation, admitted.as_ref().map(|_| &me)).await;
    let process_contact = match admitted {
        Ok(admitted_contact) => admitted_contact,
        Err(rejection) => {
            let _closing = write.shutdown().await;
            report_rejection(shared, &hello, &rejection);
            return rejection.into();
        }
    };
    frames.set_frame_bytes_max(shared.settings.frame_bytes_max);
    let contact = shared.contact(hello.from.node);
    if !probe {
        shared.record_inbound(&contact);
        shared.on_handshake(&hello.from);
        shared.clear_problem(hello.from.node, ProblemKind::Inbound);
        on_connected(&hello.from);
    }
    let connection = InboundConnection {
        shared: Arc::clone(shared),
        from: hello.from.node,
        number,
        node_info: hello.from.node_info.clone(),
        channel: hello.channel,
        directories: me.directories,
        contact,
        process_contact,
        idle_timeout: idle_timeout(shared, hello.channel),
        running: FuturesUnordered::new(),
        backlog: Backlog::default(),
        memory: (hello.channel == PeerChannel::Bulk).then(|| shared.receive_memory.join()),
        held: None,
        sinks: BTreeMap::new(),
    };
    let error = match written {
        Err(error) => error.into(),
        Ok(()) => tokio::select! {
            biased;
            () = shared.stopped() => LinkError::Stopping,
            error = connection.run(read, write, frames) => error,
        },
    };
    if !probe {
        peers.leave(&hello);
    }
    error
}

fn report_rejection(shared: &Shared, hello: &Hello, rejection: &HandshakeRejection) {
    if *rejection != HandshakeRejection::Stopping {
        let problem = PeerProblem::Rejected(rejection.clone());
        shared.report(hello.from.node, ProblemKind::Inbound, problem);
    }
}

fn idle_timeout(shared: &Shared, channel: PeerChannel) -> Duration {
    match channel {
        PeerChannel::Requests => shared.settings.silence_timeout * 2,
        PeerChannel::Bulk | PeerChannel::Probe | PeerChannel::Relay => {
            shared.settings.bulk_idle_timeout * 2
        }
    }
}

async fn serve_relay(
    shared: &Shared,
    (correlation, hello): (u64, &Hello),
    mut caller: Box<dyn PeerStream>,
) -> LinkError {
    let target = match relay::open(shared, hello).await {
        Ok(target) => target,
        Err(error) => return error,
    };
    match respond_to_hello(&mut caller, correlation, Ok(&shared.info())).await {
        Ok(()) => relay::forward(shared, hello, caller, target).await,
        Err(error) => error.into(),
    }
}

/// Waits for the connecting peer's hello.
async fn read_hello<R: AsyncRead + Unpin>(
    frames: &mut FrameReader,
    read: &mut R,
    limit: Duration,
) -> Result<(u64, Hello), LinkError> {
    let first = tokio::time::timeout(limit, frames.next(read, || {})).await;
    let first = first.unwrap_or(Err(LinkError::ConnectTimeout(limit)))?;
    if first.kind != FrameKind::Hello {
        return Err(LinkError::UnexpectedFrame);
    }
    Ok((first.correlation, Hello::read(first.head)?))
}

/// Responds to a hello with this node's information or with a rejection.
async fn respond_to_hello<W: AsyncWrite + Unpin>(
    write: &mut W,
    correlation: u64,
    response: Result<&PeerInfo, &HandshakeRejection>,
) -> std::io::Result<()> {
    let mut head = OutFrame::buffer();
    let kind = match response {
        Ok(me) => {
            put_info(&mut head, me);
            FrameKind::Welcome
        }
        Err(rejection) => {
            rejection.put(&mut head);
            FrameKind::Rejected
        }
    };
    let mut buffers = OutFrame::new(kind, correlation, head, Vec::new()).into_buffers(0).collect();
    write_all(write, &mut buffers).await?;
    write.flush().await
}

/// A request in progress.
type RequestFuture = Pin<Box<dyn Future<Output = CompletedRequest> + Send>>;

struct CompletedRequest {
    correlation: u64,
    bytes: usize,
    account: usize,
    outcome: Outcome,
}

/// An inbound connection after the handshake.
struct InboundConnection {
    shared: Arc<Shared>,
    from: NodeId,
    /// A peer dials again only after it has given up a connection, so its newer one has the higher number.
    number: u64,
    /// The peer's own, from the handshake.
    node_info: Bytes,
    channel: PeerChannel,
    /// The directory ids as sent in the handshake. The peer refers to them by index.
    directories: Vec<Uuid>,
    contact: Arc<PeerContact>,
    /// The last contact with this incarnation of the peer.
    process_contact: Arc<PeerContact>,
    /// The silence after which the peer counts as dead: a machine that loses power closes no connections.
    idle_timeout: Duration,
    running: FuturesUnordered<RequestFuture>,
    backlog: Backlog,
    /// Limits a connection for large appends. The one for requests carries heartbeats, and must keep reading.
    memory: Option<PoolPart>,
    /// Closed once the last append has room on its disk. Nothing is read until then, which keeps the order.
    held: Option<oneshot::Receiver<()>>,
    /// Incoming snapshots, by correlation id.
    sinks: BTreeMap<u64, Result<Box<dyn SnapshotSink>, Fault>>,
}

/// How long a pre-vote waits for its target replica to start. A topic's replicas are not created
/// simultaneously on all brokers, and a failed candidate retries only after a backoff.
const GROUP_START_WAIT: Duration = Duration::from_millis(500);

/// The longest wait of an append for room on its disk. Well below the sender's timeout, after which it would
/// send everything again.
const BACKPRESSURE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The replica that a request is for.
#[derive(Clone, Copy)]
struct TargetReplica {
    id: GroupId,
    key: Option<Uuid>,
}

impl TargetReplica {
    fn find(&self, groups: &GroupRegistry) -> Result<Arc<dyn GroupRpc>, Fault> {
        let Some(group) = groups.get(&self.id) else {
            let reason = groups.stop_reason(&self.id);
            return Err(
                reason.map_or(Fault::NoSuchGroup, |reason| Fault::Stopped(reason.to_string()))
            );
        };
        if self.key != Some(group.replica().directory) {
            return Err(Fault::OtherDirectory);
        }
        if group.is_suspended() {
            return Err(Fault::Stopped("its disk hangs".to_owned()));
        }
        Ok(group)
    }

    /// As `find`, but waits for a replica that may be about to start.
    async fn wait_for(&self, groups: &GroupRegistry) -> Result<Arc<dyn GroupRpc>, Fault> {
        let mut changes = groups.subscribe();
        let found = async {
            loop {
                match self.find(groups) {
                    Err(Fault::NoSuchGroup) if changes.changed().await.is_ok() => {}
                    found => return found,
                }
            }
        };
        tokio::time::timeout(GROUP_START_WAIT, found).await.unwrap_or(Err(Fault::NoSuchGroup))
    }
}

/// The maximum number of concurrent incoming snapshots per connection. Further ones are rejected
/// individually.
const SINKS_MAX: usize = 64;

impl InboundConnection {
    async fn run<R, W>(mut self, mut read: R, mut write: W, mut frames: FrameReader) -> LinkError
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let out = Outbound::new(1);
        let shared = Arc::clone(&self.shared);
        let (recorder, contact, probe) =
            (Arc::clone(&shared), Arc::clone(&self.contact), self.channel == PeerChannel::Probe);
        let last = Arc::new(PeerContact::default());
        shared.record_inbound(&last);
        let (process_contact, last_read) = (Arc::clone(&self.process_contact), Arc::clone(&last));
        let on_read = move || {
            recorder.record_inbound(&last_read);
            if !probe {
                recorder.record_inbound(&process_contact);
                recorder.record_inbound(&contact);
            }
        };
        let silence = wait_for_idle_timeout(Arc::clone(&shared), last, self.idle_timeout);
        let unanswered = AtomicUsize::new(0);
        let serving = async {
            loop {
                unanswered.store(self.running.len(), Ordering::Relaxed);
                let bytes_max = self.backlog_bytes_max();
                let (full, is_held) = (self.backlog.is_full(bytes_max), self.held.is_some());
                tokio::select! {
                    biased;
                    Some(done) = self.running.next(), if !self.running.is_empty() => {
                        *self.backlog.bytes(done.account) -= done.bytes;
                        push_response(&out, done.correlation, done.outcome);
                    }
                    Some(_) = OptionFuture::from(self.held.as_mut()) => self.held = None,
                    frame = frames.next(&mut read, &on_read), if !full && !is_held => {
                        match frame {
                            Ok(frame) => {
                                if let Err(error) = self.on_frame(&out, frame).await {
                                    return error;
                                }
                            }
                            Err(error) => return error,
                        }
                    }
                    () = self.backlog.unblocked(bytes_max), if full => {}
                    () = tokio::time::sleep(shared.settings.stall_timeout), if full => {
                        return LinkError::Stalled(shared.settings.stall_timeout);
                    }
                }
            }
        };
        tokio::select! {
            biased;
            error = serving => error,
            end = out.write(&mut write, FIRST_SEQUENCE, || unanswered.load(Ordering::Relaxed)) => {
                end.err().map_or(LinkError::Closed, LinkError::Io)
            }
            silence = silence => LinkError::Silent(silence),
        }
    }

    fn backlog_bytes_max(&self) -> usize {
        let memory = self.memory.as_ref().map_or(usize::MAX, PoolPart::bytes);
        memory.min(self.shared.settings.inflight_bytes_max)
    }

    async fn on_frame(&mut self, out: &Outbound, frame: Frame) -> Result<(), LinkError> {
        let (correlation, bytes) = (frame.correlation, frame.size());
        let allowed = self.channel != PeerChannel::Probe || frame.kind == FrameKind::Control;
        let mut account = self.backlog.account(None);
        let running = match frame.kind {
            _ if !allowed => return Err(LinkError::UnexpectedFrame),
            FrameKind::Heartbeat => {
                let outcome = self.on_heartbeat(frame.head)?;
                push_response(out, correlation, Ok(outcome));
                return Ok(());
            }
            FrameKind::SnapshotBegin => {
                if let Err(fault) = self.on_snapshot_begin(frame)? {
                    push_response(out, correlation, Err(fault));
                }
                return Ok(());
            }
            FrameKind::SnapshotChunk => {
                self.on_snapshot_chunk(correlation, frame.payload);
                return Ok(());
            }
            FrameKind::SnapshotCancel => {
                self.sinks.remove(&correlation);
                return Ok(());
            }
            FrameKind::SnapshotEnd => self.on_snapshot_end(correlation),
            FrameKind::Control => self.on_control(frame.head)?,
            FrameKind::Append | FrameKind::Vote | FrameKind::PreVote | FrameKind::Transfer => {
                self.on_raft(frame, &mut account)?
            }
            FrameKind::Hello
            | FrameKind::Welcome
            | FrameKind::Rejected
            | FrameKind::Response
            | FrameKind::Fault => return Err(LinkError::UnexpectedFrame),
        };
        let memory = self.shared.receive_memory.charge(bytes);
        let mut running: RequestFuture = Box::pin(async move {
            let _memory = memory;
            CompletedRequest { correlation, bytes, account, outcome: running.await }
        });
        // The first poll passes the request to its group, before the next request is read.
        match poll_fn(|cx| Poll::Ready(running.as_mut().poll(cx))).await {
            Poll::Ready(done) => push_response(out, correlation, done.outcome),
            Poll::Pending => {
                *self.backlog.bytes(account) += bytes;
                self.running.push(running);
            }
        }
        Ok(())
    }

    fn on_heartbeat(&self, head: Bytes) -> Result<Vec<u8>, LinkError> {
        let Heartbeat { wall, announcements, resumed_groups, inbound_silence_ms, condition } =
            Heartbeat::read(head)?;
        self.shared.record_peer_read(&self.contact, Duration::from_millis(inbound_silence_ms));
        self.shared.check_clock(self.from, wall);
        // Only their order tells which ISR of an epoch is the latest. A heartbeat that waited behind a
        // snapshot would replace newer claims, which the leader does not send again.
        if self.channel == PeerChannel::Requests {
            if !self.shared.on_announcements(self.from, self.number, announcements.changes) {
                return Err(LinkError::Closed);
            }
            self.shared.on_condition(self.from, condition);
        }
        self.shared.on_resumed_count(self.from, resumed_groups);
        let mut head = OutFrame::buffer();
        HeartbeatAck { wall: self.shared.wall(), upto: announcements.upto }.put(&mut head);
        Ok(head)
    }

    /// Decodes the target replica of a request.
    fn read_target(&self, read: &mut WireReader) -> Result<TargetReplica, CodecError> {
        let id = read.group()?;
        let key = match read.u8("a directory")? {
            BY_KEY => Some(read.uuid()?),
            index => self.directories.get(usize::from(index)).copied(),
        };
        Ok(TargetReplica { id, key })
    }

    /// Sets `account` for a request that waits for a disk.
    fn on_raft(
        &mut self,
        frame: Frame,
        account: &mut usize,
    ) -> Result<BoxFuture<'static, Outcome>, CodecError> {
        let mut read = WireReader::new(frame.head);
        let target = self.read_target(&mut read)?;
        if matches!(frame.kind, FrameKind::Vote | FrameKind::PreVote)
            && !self.shared.control.may_elect(target.id, &self.node_info)
        {
            return Ok(reject(Fault::Stopped("the candidate's release is too old".to_owned())));
        }
        let group = match target.find(&self.shared.groups) {
            Ok(group) => group,
            Err(Fault::NoSuchGroup) if frame.kind == FrameKind::PreVote => {
                let request = codec::read_vote_request(&mut read)?;
                let groups = Arc::clone(&self.shared.groups);
                return Ok(Box::pin(async move {
                    let group = target.wait_for(&groups).await?;
                    encode_response(group.pre_vote(request), codec::put_vote_response).await
                }));
            }
            Err(fault) => return Ok(reject(fault)),
        };
        Ok(match frame.kind {
            FrameKind::Append => {
                *account = self.backlog.account(group.disk());
                if *self.backlog.bytes(*account) >= self.backlog_bytes_max() {
                    return Ok(reject(Fault::Stopped("its disk is too far behind".to_owned())));
                }
                let bytes = frame.payload.len();
                let request = codec::read_append(&mut read, frame.payload)?;
                read.finish()?;
                let append = group.append_entries(request);
                let append = encode_response(append, codec::put_append_response);
                self.with_backpressure(&*group, bytes, append)
            }
            FrameKind::Vote => {
                let request = codec::read_vote_request(&mut read)?;
                encode_response(group.vote(request), codec::put_vote_response)
            }
            FrameKind::PreVote => {
                let request = codec::read_vote_request(&mut read)?;
                let term = request.vote.leader_id.term;
                // A winner that cannot commit ends its term by itself. On slow disks it only needs time.
                let has_won = group.role() == Role::Elected;
                if has_won || self.shared.vouches_for_leader(&target.id, self.from, term) {
                    return Ok(reject(Fault::Stopped("its leader responds".to_owned())));
                }
                encode_response(group.pre_vote(request), codec::put_vote_response)
            }
            _ => {
                let request = codec::read_transfer(&mut read)?;
                encode_response(group.transfer_leader(request), codec::put_transfer_response)
            }
        })
    }

    /// Makes a large append wait for room on its disk. The connection for requests never waits, because it
    /// carries heartbeats, votes and small appends.
    fn with_backpressure(
        &mut self,
        group: &dyn GroupRpc,
        bytes: usize,
        append: BoxFuture<'static, Outcome>,
    ) -> BoxFuture<'static, Outcome> {
        let may_wait = self.channel == PeerChannel::Bulk && bytes > 0;
        let Some(disk) = may_wait.then(|| group.busy_disk(bytes)).flatten() else { return append };
        // A voter that is behind must gain on this broker's own producers.
        let is_voter = group.is_voter(group.replica());
        let writer = if is_voter { Writer::Follower } else { Writer::CatchUp };
        let (holding, held) = oneshot::channel();
        self.held = Some(held);
        Box::pin(async move {
            disk.wait(writer, bytes, BACKPRESSURE_WAIT_MAX).await;
            drop(holding);
            append.await
        })
    }

    fn on_control(&self, head: Bytes) -> Result<BoxFuture<'static, Outcome>, CodecError> {
        let mut read = WireReader::new(head);
        let kind =
            u16::try_from(read.varint("a kind")?).map_err(|_| CodecError::Overflow("a kind"))?;
        if ControlKind(kind) == FOLLOWER_THROTTLE {
            let (shared, bytes) = (&self.shared, read.varint("a length")?);
            let wait = shared.throttle.take_as_follower(shared.me, bytes, shared.now());
            let mut head = OutFrame::buffer();
            head.put_varint(u64::try_from(wait.as_micros()).unwrap_or(u64::MAX));
            return Ok(Box::pin(std::future::ready(Ok(head))));
        }
        if ControlKind(kind) == SNAPSHOT_OFFER {
            return self.on_snapshot_offer(read);
        }
        let call = self.shared.control.handle(self.from, ControlKind(kind), read.rest());
        // A separate task does not block other requests, and completes even if the caller disconnects.
        let task = self.shared.runtime.spawn(preemptible(call));
        Ok(Box::pin(async move {
            match task.await {
                Ok(Ok(body)) => {
                    let mut head = OutFrame::buffer();
                    head.put_raw(&body);
                    Ok(head)
                }
                Ok(Err(error)) => Err(Fault::Control { code: error.code, message: error.message }),
                Err(error) => Err(Fault::Stopped(error.to_string())),
            }
        }))
    }

    fn on_snapshot_offer(
        &self,
        mut read: WireReader,
    ) -> Result<BoxFuture<'static, Outcome>, CodecError> {
        let (group, term) =
            (self.read_target(&mut read)?.find(&self.shared.groups), read.varint("a term")?);
        let offer = SnapshotOffer::decode(&read.rest());
        let task = self.shared.runtime.spawn(preemptible(async move {
            let (group, offer) =
                (group?, offer.ok_or_else(|| Fault::Snapshot("the offer is invalid".to_owned()))?);
            let from = workers::blocking(|| group.accept_offer(term, &offer));
            let mut head = OutFrame::buffer();
            head.put_varint(
                from.map_err(|error| Fault::Snapshot(error.to_string()))?.get().unsigned_abs(),
            );
            Ok(head)
        }));
        Ok(Box::pin(async {
            task.await.unwrap_or_else(|error| Err(Fault::Stopped(error.to_string())))
        }))
    }

    fn on_snapshot_begin(&mut self, frame: Frame) -> Result<Result<(), Fault>, LinkError> {
        if self.sinks.contains_key(&frame.correlation) {
            return Err(LinkError::UnexpectedFrame);
        }
        if self.sinks.len() >= SINKS_MAX {
            return Ok(Err(Fault::Snapshot(format!(
                "{SINKS_MAX} other snapshots are being received"
            ))));
        }
        let mut read = WireReader::new(frame.head);
        let group = self.read_target(&mut read)?.find(&self.shared.groups);
        let snapshot = IncomingSnapshot {
            vote: codec::read_vote(&mut read)?,
            meta: codec::read_snapshot_meta(&mut read)?,
            bytes: read.varint("a length")?,
            head: read.bytes("the head of a snapshot")?,
        };
        read.finish()?;
        let sink = group.and_then(|group| {
            group.snapshot_sink(snapshot).map_err(|error| Fault::Snapshot(error.to_string()))
        });
        self.sinks.insert(frame.correlation, sink);
        Ok(Ok(()))
    }

    fn on_snapshot_chunk(&mut self, correlation: u64, chunk: Bytes) {
        // An unknown snapshot gets its error response at its end frame.
        let Some(slot) = self.sinks.get_mut(&correlation) else { return };
        if let Err(error) = slot.as_mut().map_or(Ok(()), |sink| sink.write(chunk)) {
            *slot = Err(Fault::Snapshot(error.to_string()));
        }
    }

    fn on_snapshot_end(&mut self, correlation: u64) -> BoxFuture<'static, Outcome> {
        match self.sinks.remove(&correlation) {
            Some(Ok(sink)) => encode_response(sink.finish(), codec::put_snapshot_response),
            Some(Err(fault)) => reject(fault),
            None => reject(Fault::Snapshot("the transfer was never started".to_owned())),
        }
    }
}

/// Completes once nothing has been received for `limit`.
async fn wait_for_idle_timeout(
    shared: Arc<Shared>,
    last: Arc<PeerContact>,
    limit: Duration,
) -> Duration {
    loop {
        let silent = shared.silent_for(&last);
        if silent >= limit {
            return silent;
        }
        tokio::time::sleep(limit - silent).await;
    }
}

fn encode_response<T: Send + 'static>(
    response: super::groups::GroupFuture<T>,
    put: fn(&mut Vec<u8>, &T),
) -> BoxFuture<'static, Outcome> {
    Box::pin(async move {
        let response = response.await.map_err(|fault| Fault::Stopped(fault.0))?;
        let mut head = OutFrame::buffer();
        put(&mut head, &response);
        Ok(head)
    })
}

fn reject(fault: Fault) -> BoxFuture<'static, Outcome> {
    Box::pin(std::future::ready(Err(fault)))
}

fn push_response(out: &Outbound, correlation: u64, outcome: Outcome) {
    let (kind, head) = match outcome {
        Ok(head) => (FrameKind::Response, head),
        Err(fault) => {
            let mut head = OutFrame::buffer();
            fault.put(&mut head);
            (FrameKind::Fault, head)
        }
    };
    out.push_bounded(OutFrame::new(kind, correlation, head, Vec::new()));
}
