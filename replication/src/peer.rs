//! Communication between brokers: peer links, Raft transport, failure detection and the election driver.
//!
//! The embedding broker defines the control calls and supplies the addresses. Raft decisions are made by the
//! groups.
//!
//! ```text
//!   openraft ──> ReplicaClient ─┐                                       ┌─> GroupRegistry ──> a group
//!   broker ────> Peers::call ───┼─> Link ──one TCP connection──> server ┼─> ControlService
//!   heartbeats ─────────────────┘   (calls)    each way                 └─> LeadershipTable
//! ```
//!
//! Each broker connects to every other broker, and uses that connection for its requests and their responses.
//! A second connection carries snapshots while there are any. The sender of requests connects, so that a
//! one-way network cut shows on the affected side.
//!
//! Invariants: one leader's requests for one group arrive in the order in which they were sent. Every call
//! ends: with a response, at its deadline, or with its connection.

mod backlog;
mod calls;
mod connect;
pub mod control;
pub mod dial;
mod driver;
mod duplicates;
mod fan_out;
mod first_election;
pub mod groups;
mod leader_facts;
mod link;
mod links;
mod memory;
mod monitor;
pub mod network;
mod outbound;
mod raft_codec;
mod relay;
mod routing;
mod server;
pub mod settings;
mod shared;
mod traffic;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::executor::task_group;
use crate::wire::frame::{FrameKind, OutFrame};
use crate::wire::handshake::PeerChannel;
use crate::wire::primitives::WireWrite;
use bytes::Bytes;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_storage::activity::DiskActivity;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use crate::wire::error::{Fault, HandshakeRejection, LinkError, PeerError};
pub use crate::wire::handshake::{MAGIC, PeerInfo};
pub use crate::wire::primitives::CodecError;
pub use control::{ControlError, ControlKind, ControlService};
pub use dial::{AddressBook, Dial, PeerStream, TcpDial};
pub use groups::{
    GroupFault, GroupFuture, GroupLeadership, GroupRegistry, GroupRpc, GroupStarter,
    IncomingSnapshot, IsrReview, SnapshotSink, SnapshotSource, VoterSet, WitnessUse,
};
pub use network::GroupNetwork;
pub use ottla_leaders::move_throttle::{MoveThrottle, NewReplica};
pub use ottla_leaders::throttle::{Throttle, ThrottleSettings, ThrottledReplicas};
pub use raft_codec::SnapshotMeta;
pub use settings::PeerSettings;
pub use shared::{PeerProblem, WallClock};
pub use traffic::Traffic;

use self::calls::PendingCalls;
use self::connect::{Connected, FIRST_SEQUENCE, connect};
use self::driver::ElectionDriver;
use self::links::Links;
use self::outbound::Outbound;
use self::server::InboundPeers;
use self::shared::{Shared, SharedParts};
use crate::condition::{Condition, Resource};
use crate::fitness::Fitness;
use crate::leader_step::{Majority, Step, next_step};
use crate::leadership::LeadershipTable;
use crate::liveness::Liveness;
use crate::model::GroupId;

/// The constructor arguments of [`Peers`].
pub struct PeerParts {
    pub me: NodeId,
    /// None until the cluster is formed or joined.
    pub cluster: Option<String>,
    pub directories: Vec<Uuid>,
    /// Differs for each start of the process.
    pub incarnation: u64,
    /// Seeds the jitter of delays.
    pub seed: u64,
    pub dial: Arc<dyn Dial>,
    pub addresses: Arc<dyn AddressBook>,
    pub groups: Arc<GroupRegistry>,
    pub control: Arc<dyn ControlService>,
    /// Restarts stopped groups.
    pub starter: Option<Arc<dyn GroupStarter>>,
    pub wall: WallClock,
    pub settings: PeerSettings,
}

impl fmt::Debug for PeerParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerParts").field("me", &self.me).finish_non_exhaustive()
    }
}

/// This broker's links to the other brokers, and its view of them.
pub struct Peers {
    shared: Arc<Shared>,
    runtime: Handle,
    links: Arc<Links>,
    inbound: InboundPeers,
    /// Held while the links are matched to the address book.
    updating: Mutex<()>,
    driver_task: Mutex<Option<JoinHandle<()>>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("me", &self.shared.me).finish_non_exhaustive()
    }
}

impl Peers {
    /// Starts connecting to all brokers in the address book, and starts the election driver. Must be called
    /// within a tokio runtime.
    #[must_use]
    pub fn start(parts: PeerParts) -> Arc<Self> {
        let runtime = Handle::current();
        let shared = Arc::new(Shared::new(SharedParts {
            me: parts.me,
            cluster: parts.cluster,
            directories: parts.directories,
            incarnation: parts.incarnation,
            seed: parts.seed,
            dial: parts.dial,
            addresses: parts.addresses,
            groups: parts.groups,
            control: parts.control,
            wall: parts.wall,
            settings: parts.settings,
            runtime: runtime.clone(),
        }));
        let links = Arc::new(Links::new(Arc::clone(&shared), runtime.clone()));
        let driver = ElectionDriver::new(Arc::clone(&links), parts.starter);
        let task = runtime.spawn(preemptible(crate::executor::movable::movable(driver.run())));
        let peers = Arc::new(Self {
            shared,
            runtime,
            links,
            inbound: InboundPeers::default(),
            updating: Mutex::default(),
            driver_task: Mutex::new(Some(task)),
        });
        peers.addresses_changed();
        peers
    }

    /// Starts measuring this node, and comparing it with its peers. Call it once.
    pub fn monitor(&self, disks: Vec<Arc<DiskActivity>>) {
        let monitor = monitor::run(Arc::clone(&self.shared), disks);
        self.runtime.spawn(preemptible(crate::executor::movable::movable(monitor)));
    }

    /// How fit a node is to lead. After its first failure it waits for `wait`.
    #[must_use]
    pub fn fitness(&self, node: NodeId, wait: Duration) -> Fitness {
        self.shared.fitness.lock().fitness(node, wait, self.shared.now())
    }

    /// How late the slowest of these nodes is that a majority of them needs.
    #[must_use]
    pub fn majority_delay(&self, nodes: &[NodeId]) -> Duration {
        self.shared.fitness.lock().majority_delay(nodes)
    }

    /// Whether `node` has sent all its leadership claims, or is suspected and will send none.
    #[must_use]
    pub fn knows_claims_of(&self, node: NodeId) -> bool {
        let status = self.shared.liveness.lock().status(node);
        node == self.shared.me
            || self.shared.has_claims_from(node)
            || matches!(status, crate::liveness::Liveness::Suspected { .. })
    }

    /// What this node reports in its heartbeats.
    #[must_use]
    pub fn condition(&self) -> Condition {
        self.shared.fitness.lock().condition(self.shared.me).unwrap_or_default()
    }

    /// What makes this node much slower than its peers, whenever that changes.
    #[must_use]
    pub fn slow_changes(&self) -> watch::Receiver<Option<Resource>> {
        self.shared.slow.subscribe()
    }

    /// What a group's leader does while this node is slow, and the `eligible` nodes that are better off.
    #[must_use]
    pub fn step_while_slow(
        &self,
        (id, group): (&GroupId, &dyn GroupRpc),
        eligible: &dyn Fn(NodeId) -> bool,
        has_transfer_failed: bool,
    ) -> (Step, Vec<NodeId>) {
        let isr = self.shared.table.last_claim(id).map(|claim| claim.isr).unwrap_or_default();
        let may_lead = |node| isr.contains(&node) && eligible(node);
        let (facts, better) = leader_facts::gather(
            &self.shared,
            group,
            (Majority::Confirmed, has_transfer_failed),
            &may_lead,
        );
        (next_step(facts), better)
    }

    /// The silence after which each peer is suspected now.
    #[must_use]
    pub fn timeouts(&self) -> Vec<(NodeId, Duration)> {
        self.shared.liveness.lock().timeouts().collect()
    }

    /// Sets over how many connections to each peer the appends of busy groups are spread.
    pub fn set_append_connections(&self, count: usize) {
        self.links.set_append_connections(count);
    }

    /// The runtime that serves the links.
    #[must_use]
    pub const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Serves an inbound peer connection until it ends. The caller has already read [`MAGIC`].
    pub async fn accept(self: &Arc<Self>, stream: impl PeerStream) {
        let peers = Arc::clone(self);
        let serving = async move {
            let on_connected = |peer: &PeerInfo| {
                peers.shared.addresses.on_peer_connected(peer);
                peers.addresses_changed();
                peers.links.on_peer_connected(peer.node);
            };
            server::serve(&peers.shared, &peers.inbound, stream, on_connected).await
        };
        let error = task_group::run_as_group(serving).await;
        tracing::debug!(%error, "a connection from a peer ended");
    }

    /// Traffic counters for this node's requests to its peers.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.shared.traffic.snapshot()
    }

    /// Sends a control request to another broker.
    ///
    /// # Errors
    /// The broker is not connected, did not respond in time, or returned an error.
    pub async fn call(
        &self,
        to: NodeId,
        kind: ControlKind,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        if self.shared.addresses.address(to).is_none() {
            return Err(PeerError::NoAddress(to));
        }
        let connection = self.links.link(to, PeerChannel::Requests).current()?;
        let request = control_request(kind, body);
        let waiting =
            connection.request(&self.shared, FrameKind::Control, request, timeout).await?;
        link::await_response(waiting).await
    }

    /// As [`Self::call`], for a retriable request. It fails early when the peer is down, so that the caller
    /// can retry at the peer's successor.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn call_unless_down(
        &self,
        to: NodeId,
        kind: ControlKind,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let began = self.shared.now();
        let down = async {
            loop {
                tokio::time::sleep(self.shared.settings.heartbeat_interval * 2).await;
                if self.is_down(to) {
                    return PeerError::Timeout(self.shared.now().since(began));
                }
            }
        };
        tokio::select! {
            biased;
            response = self.call(to, kind, body, timeout) => response,
            error = down => Err(error),
        }
    }

    /// Sends a control request to the broker at `address`, whose node id need not be known.
    ///
    /// # Errors
    /// As [`Self::call`], or the handshake is rejected.
    pub async fn call_at(
        &self,
        address: &str,
        kind: ControlKind,
        body: Bytes,
        timeout: Duration,
    ) -> Result<(PeerInfo, Bytes), PeerError> {
        let request = async {
            let connected = self.connect_to(address).await?;
            let Connected { info, mut read, mut write, mut frames } = connected;
            let (out, calls) = (Outbound::new(usize::MAX), PendingCalls::default());
            let (correlation, waiting) =
                calls.begin(FrameKind::Control, self.shared.now(), timeout, None)?;
            let (head, payload) = control_request(kind, body);
            out.push_bounded(OutFrame::new(FrameKind::Control, correlation, head, payload));
            let reading = async {
                let frame = frames.next(&mut read, || {}).await?;
                calls.complete(frame)
            };
            let done = tokio::select! {
                biased;
                done = reading => done,
                end = out.write(&mut write, FIRST_SEQUENCE, || 0) => end.map_err(LinkError::Io),
            };
            done.map_err(|error| PeerError::Broken(Arc::new(error)))?;
            Ok((info, link::await_response(waiting).await?))
        };
        let result = tokio::time::timeout(timeout, request).await;
        result.unwrap_or(Err(PeerError::Timeout(timeout)))
    }

    /// Identifies the broker at `address`.
    ///
    /// # Errors
    /// No broker responds, or the handshake is rejected.
    pub async fn probe(&self, address: &str, timeout: Duration) -> Result<PeerInfo, PeerError> {
        let result = tokio::time::timeout(timeout, self.connect_to(address)).await;
        result.unwrap_or(Err(PeerError::Timeout(timeout))).map(|connected| connected.info)
    }

    async fn connect_to(&self, address: &str) -> Result<Connected, PeerError> {
        connect(&self.shared, address, None, PeerChannel::Probe).await.map_err(
            |error| match error {
                LinkError::Rejected(refusal) => PeerError::Rejected(refusal),
                error => PeerError::Broken(Arc::new(error)),
            },
        )
    }

    /// Updates the links after the nodes or addresses in the address book have changed.
    pub fn addresses_changed(&self) {
        let _no_stale_list = self.updating.lock();
        self.links.set_peers(&self.shared.addresses.nodes());
    }

    /// Sets the cluster id once the cluster is formed or joined.
    pub fn set_cluster(&self, id: impl Into<String>) {
        self.shared.set_cluster(id.into());
    }

    /// Sets the ids of the log directories. Peers learn them with their next connection.
    pub fn set_directories(&self, ids: Vec<Uuid>) {
        self.shared.set_directories(ids);
    }

    #[must_use]
    pub fn me(&self) -> NodeId {
        self.shared.me
    }

    /// The liveness of a node. The local node is always alive.
    #[must_use]
    pub fn liveness(&self, node: NodeId) -> Liveness {
        if node == self.shared.me { Liveness::Alive } else { self.shared.liveness(node) }
    }

    /// For how long a peer has been silent, in either direction.
    #[must_use]
    pub fn silent_for(&self, node: NodeId) -> Duration {
        let pulse = self.shared.contact(node);
        self.shared.silent_for(&pulse).max(self.shared.since_last_response(&pulse))
    }

    /// Whether a peer has been suspected for longer than a short pause explains.
    #[must_use]
    pub fn is_down(&self, node: NodeId) -> bool {
        let (now, after) = (self.shared.now(), self.shared.settings.down_after);
        matches!(self.liveness(node), Liveness::Suspected { since } if now.since(since) >= after)
    }

    /// Whether all leadership claims of a peer have been received.
    #[must_use]
    pub fn has_claims_from(&self, node: NodeId) -> bool {
        self.shared.has_claims_from(node)
    }

    /// Whether a peer announced this log directory; `None` while it is not connected.
    #[must_use]
    pub fn has_directory(&self, node: NodeId, directory: Uuid) -> Option<bool> {
        let connection = self.links.link(node, PeerChannel::Requests).current().ok()?;
        Some(connection.info.directories.contains(&directory))
    }

    /// Whether a peer is connected, and this node would vote for it in `group`.
    #[must_use]
    pub fn may_elect(&self, group: GroupId, node: NodeId) -> bool {
        let connection = self.links.link(node, PeerChannel::Requests).current();
        connection.is_ok_and(|one| self.shared.control.may_elect(group, &one.info.node_info))
    }

    /// Whether requests can be sent to a peer now.
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.links.is_connected(node)
    }

    /// Whether requests to a peer are relayed by a third node.
    #[must_use]
    pub fn is_relayed(&self, node: NodeId) -> bool {
        self.relay_to(node).is_some()
    }

    /// The third node that relays the requests to a peer.
    #[must_use]
    pub fn relay_to(&self, node: NodeId) -> Option<NodeId> {
        self.shared.contact(node).relay()
    }

    /// The throttle for replicas that catch up.
    #[must_use]
    pub fn throttle(&self) -> &Throttle {
        &self.shared.throttle
    }

    /// The throttle for the balancer's moves.
    #[must_use]
    pub fn move_throttle(&self) -> &MoveThrottle {
        &self.shared.move_throttle
    }

    /// The latest heartbeat round-trip time of each peer.
    #[must_use]
    pub fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        self.shared.round_trips()
    }

    /// The current problems that need an operator's attention.
    #[must_use]
    pub fn problems(&self) -> Vec<PeerProblem> {
        self.shared.problems()
    }

    /// The random id of the last process of each node that has had a link with this one.
    #[must_use]
    pub fn incarnations(&self) -> Vec<(NodeId, u64)> {
        self.shared.incarnations.lock().iter().map(|(node, id)| (*node, *id)).collect()
    }

    /// Records whether the controller has accepted a process, or has taken it for a duplicate.
    pub fn on_registration(&self, node: NodeId, incarnation: Uuid, is_duplicate: bool) {
        let mut duplicates = self.inbound.duplicates.lock();
        match is_duplicate {
            true => duplicates.on_rejected(node, incarnation.as_u128(), self.shared.now()),
            false => duplicates.on_accepted(node, incarnation.as_u128()),
        }
    }

    /// The node ids that a second process has recently tried to use.
    #[must_use]
    pub fn duplicate_nodes(&self) -> std::collections::BTreeSet<NodeId> {
        self.inbound.duplicates.lock().nodes(self.shared.now())
    }

    /// The network of one group, for openraft. `S` is the group's snapshot.
    #[must_use]
    pub fn network<S: SnapshotSource>(&self, group: GroupId) -> GroupNetwork<S> {
        GroupNetwork::new(Arc::clone(&self.links), group)
    }

    #[must_use]
    pub fn leaderships(&self) -> &Arc<LeadershipTable> {
        &self.shared.table
    }

    #[must_use]
    pub fn groups(&self) -> &Arc<GroupRegistry> {
        &self.shared.groups
    }

    /// Prepares for shutdown: no local replica campaigns from now on.
    pub fn stop_campaigning(&self) {
        self.shared.begin_shutdown();
    }

    /// Ends all links and the driver. Connections from peers end by themselves.
    pub async fn stop(&self) {
        self.shared.stop();
        let driver = self.driver_task.lock().take();
        if let Some(task) = driver {
            let _ended = task.await;
        }
    }
}

fn control_request(kind: ControlKind, body: Bytes) -> (Vec<u8>, Vec<Bytes>) {
    let mut head = OutFrame::buffer();
    head.put_varint(u64::from(kind.0));
    head.put_raw(&body);
    (head, Vec::new())
}

#[cfg(test)]
mod tests;
