//! The handles that mirroring needs from the broker.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_cluster::Cluster;
use ottla_broker_cluster::broker_client::BrokerClient;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_coordinators::groups::GroupService;
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_protocol::model::NodeId;

use crate::memory::MirrorMemory;

/// Constructor arguments of [`Mirroring`](crate::Mirroring).
#[derive(Debug)]
pub struct MirroringParts {
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    /// `None` on a standalone broker.
    pub cluster: Option<Arc<Cluster>>,
    pub leaders: Arc<Leaders>,
    pub topics: Arc<Topics>,
    pub groups: Arc<GroupService>,
    pub requests: Arc<BrokerClient>,
    pub has_object_store: bool,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
    pub host: Host,
    pub memory: MirrorMemory,
}

impl MirroringParts {
    pub(crate) fn controller(&self) -> Option<NodeId> {
        self.cluster.as_ref().map_or(Some(self.me), |cluster| cluster.controller().node)
    }

    pub(crate) fn is_controller(&self) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| cluster.controller().is_local)
    }

    pub(crate) async fn sleep(&self, span: Duration) {
        self.clock.sleep_until(self.clock.now().mono.plus(span)).await;
    }
}
