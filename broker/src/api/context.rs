//! The context that every handler receives with its request.
//!
//! [`RequestContext`] holds the client's identity, the API version and the broker's services. It has no API
//! logic.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use ottla_authorization::Permissions;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::{Extension, Permission};
use ottla_protocol::model::{NodeId, Now, Uuid};
use ottla_security::acl::Operation;

use super::active_controller::{ActiveController, RetryFlag};
use crate::client_session::ConnectionInfo;
use crate::endpoints::BrokerAddress;
use crate::platform::memory::Reservation;
use crate::services::Services;

/// The sender and time of a request, and the services that its handler can use.
#[derive(Clone, Debug)]
pub(crate) struct RequestContext {
    pub services: Arc<Services>,
    pub connection: Arc<ConnectionInfo>,
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<Arc<str>>,
    /// Length of the request frame. Any slice of the frame keeps all of it in memory.
    pub frame_bytes: usize,
    /// The frame's reservation. It ends when the request takes effect, unless the handler keeps it.
    pub frame_memory: Weak<Reservation>,
    /// The monotonic and wall time at which the request was dispatched.
    pub now: Now,
    /// The broker that the client is connected to: this one, unless the request was forwarded.
    pub origin_node: NodeId,
    /// Set if no controller responded. The handler must return this code in its API's response format, and
    /// gets it through [`Self::controller`].
    pub controller_error: Option<ErrorCode>,
    /// Only for a request that was forwarded to the controller.
    pub retry: Option<RetryFlag>,
    /// Set if a broker sent the request on its own behalf, over a peer link.
    pub from_broker: Option<NodeId>,
}

impl RequestContext {
    /// The controller that executes metadata changes.
    pub(crate) fn controller(&self) -> ActiveController {
        ActiveController::new(&self.services, self.controller_error, self.retry.clone(), self.now)
    }

    /// Counts the bytes that this request writes to or reads from each partition, by topic id and index.
    #[inline]
    pub(crate) fn record_traffic(&self, partitions: impl Iterator<Item = ((Uuid, i32), u64)>) {
        let client = (self.client_id.as_ref(), self.connection.peer.ip());
        self.services.hot_partitions.record(client, partitions);
    }

    /// Whether the client is connected to a controller listener (KIP-919).
    pub(crate) fn is_on_controller_listener(&self) -> bool {
        self.services.configuration().broker.listeners.is_controller(&self.connection.listener)
    }

    /// The broker that the client is connected to; `None` if it uses a controller listener.
    pub(crate) fn receiving_broker(&self) -> Option<NodeId> {
        (!self.is_on_controller_listener()).then_some(self.origin_node)
    }

    /// The client's permissions; `None` if the request needs no authorization.
    pub(crate) fn permissions(&self) -> Option<Arc<Permissions>> {
        if self.from_broker.is_some() {
            return None;
        }
        let (image, connection) = (self.services.metadata.image(), &self.connection);
        let (acls, host) = (image.security().acls(), connection.peer.ip());
        self.services.access.permissions(&connection.client, acls, host)
    }

    /// Whether the sender may use an extension that needs more than its API does.
    pub(crate) fn may_use(&self, extension: &Extension) -> bool {
        let operation = match extension.permission {
            Permission::DescribeCluster => Operation::Describe,
            Permission::AlterCluster => Operation::Alter,
            Permission::None => return true,
            Permission::Broker => return self.from_broker.is_some(),
            // Only the code that knows the resource's name can grant these.
            Permission::DescribeGroup
            | Permission::ReadTopic
            | Permission::DeleteTopic
            | Permission::Registry => {
                return false;
            }
        };
        self.permissions().is_none_or(|permissions| permissions.may_cluster(operation))
    }

    /// Notes for the client list that the sender uses this group.
    pub(crate) fn record_group(&self, group: &str) {
        self.connection.client.activity.record_group(group, self.now.mono);
    }

    /// The addresses of those `nodes` that the client can reach. Responses carry them with a new leader's id
    /// (KIP-951).
    pub(crate) fn broker_addresses(&self, nodes: &BTreeSet<NodeId>) -> Vec<BrokerAddress> {
        if nodes.is_empty() {
            return Vec::new();
        }
        let image = self.services.metadata.image();
        let mut brokers = self.services.endpoints.brokers_for(&self.connection, &image);
        brokers.retain(|broker| nodes.contains(&broker.id));
        brokers
    }
}
