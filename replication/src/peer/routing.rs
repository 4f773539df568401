//! Chooses the connection for a group's appends, so that a busy partition does not delay the others.
//!
//! Light traffic shares the request connection with votes and heartbeats. The rest takes append connections,
//! where its queues, socket buffers and retransmissions are in nobody else's way. To the peer these are
//! snapshot connections, on which every release accepts appends.

use std::sync::Arc;
use std::time::Duration;

use super::link::{Connection, Link};
use super::links::Links;
use crate::model::GroupId;

/// How long appends wait for a new connection. After that they use the request connection until it works.
const CONNECT_WAIT: Duration = Duration::from_millis(500);

/// Whether a group with `own` bytes in flight may use the request connection, which has `total` in flight.
/// A group gets a quarter of the unused budget, so the more groups are busy, the sooner each one leaves.
const fn is_light(own: usize, total: usize, budget: usize) -> bool {
    own <= budget / 256 || own <= budget.saturating_sub(total) / 4
}

/// Where an append should go.
pub(super) enum Route {
    Ready(Arc<Connection>),
    Connecting { link: Arc<Link>, wait: Duration, fallback: Arc<Connection> },
}

impl Route {
    /// `bytes` includes what the group has in flight to this peer.
    pub(super) fn choose(
        links: &Links,
        requests: Arc<Connection>,
        group: GroupId,
        bytes: usize,
    ) -> Self {
        if is_light(bytes, requests.bytes_in_flight(), links.shared.settings.priority_bytes) {
            return Self::Ready(requests);
        }
        // Hashed, because one broker may lead every third or fourth partition.
        let hash = crc32c::crc32c_append(
            group.topic.as_u128() as u32,
            &group.partition.get().to_le_bytes(),
        );
        let index = (hash.wrapping_mul(0x9e37_79b9) >> 16) as usize % links.append_connections();
        let link = requests.append_link(index, |link| links.spawn(link));
        match link.demand(links.shared.now()) {
            Ok(connection) => Self::Ready(connection),
            Err(waited) if waited >= CONNECT_WAIT => Self::Ready(requests),
            Err(waited) => {
                Self::Connecting { link, wait: CONNECT_WAIT - waited, fallback: requests }
            }
        }
    }

    pub(super) fn is(&self, connection: &Arc<Connection>) -> bool {
        matches!(self, Self::Ready(ready) if Arc::ptr_eq(ready, connection))
    }

    pub(super) async fn connection(self) -> Arc<Connection> {
        match self {
            Self::Ready(connection) => connection,
            Self::Connecting { link, wait, fallback } => {
                Box::pin(link.connected(wait)).await.unwrap_or(fallback)
            }
        }
    }
}
