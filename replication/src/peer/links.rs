//! Creates and removes this node's peer links and their tasks, independently of what they carry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::wire::handshake::PeerChannel;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::NodeId;
use ottla_protocol::token_bucket::TokenBucket;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::link::Link;
use super::shared::Shared;
use crate::executor::task_group;

/// All links, by node and channel.
pub(crate) struct Links {
    pub(crate) shared: Arc<Shared>,
    links: Mutex<BTreeMap<(NodeId, PeerChannel), Arc<Link>>>,
    bulk_limiters: Mutex<BTreeMap<NodeId, TokenBucket>>,
    bulk_permits: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    append_connections: AtomicUsize,
    runtime: tokio::runtime::Handle,
}

impl Links {
    pub(crate) fn new(shared: Arc<Shared>, runtime: tokio::runtime::Handle) -> Self {
        Self {
            shared,
            links: Mutex::default(),
            bulk_limiters: Mutex::default(),
            bulk_permits: Mutex::default(),
            append_connections: AtomicUsize::new(1),
            runtime,
        }
    }

    /// The link to a node. It is created and starts connecting on first use.
    ///
    /// A link to this node never connects. A group may still list an earlier replica of this node, which must
    /// not treat its own heartbeats as a peer's.
    pub(crate) fn link(&self, node: NodeId, channel: PeerChannel) -> Arc<Link> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(&(node, channel)) {
            return Arc::clone(link);
        }
        let link = Arc::new(Link::new(node, channel));
        if !self.shared.is_stopping() && node != self.shared.me {
            links.insert((node, channel), Arc::clone(&link));
            self.spawn(&link);
        }
        link
    }

    /// Runs a link as a task group, so that the thread that queues a frame also writes it.
    pub(super) fn spawn(&self, link: &Arc<Link>) {
        self.runtime.spawn(preemptible(task_group::run_as_group(
            Arc::clone(link).run(Arc::clone(&self.shared)),
        )));
    }

    pub(super) fn append_connections(&self) -> usize {
        self.append_connections.load(Ordering::Relaxed)
    }

    /// More connections than the limit would only take memory.
    pub(super) fn set_append_connections(&self, count: usize) {
        self.append_connections.store(count.clamp(1, 64), Ordering::Relaxed);
    }

    /// Keeps a link to each of `nodes`, and none to others.
    pub(crate) fn set_peers(&self, nodes: &[NodeId]) {
        for node in nodes.iter().filter(|node| **node != self.shared.me) {
            self.link(*node, PeerChannel::Requests).wake();
        }
        let mut links = self.links.lock();
        links.retain(|(node, _), link| {
            let stays = nodes.contains(node);
            if !stays {
                link.end();
                self.shared.forget(*node);
            }
            stays
        });
    }

    /// Called when a peer has connected to this node. If the link to that peer is down, it reconnects now.
    pub(crate) fn on_peer_connected(&self, node: NodeId) {
        let link = self.links.lock().get(&(node, PeerChannel::Requests)).cloned();
        if let Some(link) = link.filter(|link| !link.is_connected()) {
            link.wake();
        }
    }

    /// The last of this node's announcements that every peer has acknowledged.
    pub(super) fn acked_sequence(&self) -> u64 {
        let links = self.links.lock();
        let announcing = links.values().filter(|link| link.channel == PeerChannel::Requests);
        announcing.map(|link| *link.acked_sequence.lock()).min().unwrap_or(u64::MAX)
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        let links = self.links.lock();
        links.get(&(node, PeerChannel::Requests)).is_some_and(|link| link.is_connected())
    }

    /// Waits, in FIFO order, for a permit to send a snapshot to `node`. Hold the permit during the transfer.
    pub(crate) async fn acquire_bulk_permit(&self, node: NodeId) -> Option<OwnedSemaphorePermit> {
        let permits = {
            let mut permits = self.bulk_permits.lock();
            let fresh = || Arc::new(Semaphore::new(self.shared.settings.bulk_concurrency));
            Arc::clone(permits.entry(node).or_insert_with(fresh))
        };
        // The semaphore is never closed.
        permits.acquire_owned().await.ok()
    }

    /// Waits until `bytes` more may be sent to `node` in bulk.
    pub(crate) async fn throttle_bulk(&self, node: NodeId, bytes: usize) {
        let (now, rate) = (self.shared.now(), self.shared.settings.bulk_bytes_per_second);
        let full = || TokenBucket::new(rate, rate / 8, now);
        let pause =
            self.bulk_limiters.lock().entry(node).or_insert_with(full).take(bytes as u64, now);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}
