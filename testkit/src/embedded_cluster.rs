//! The embedded cluster of one test, with its disks, faults and saved states.
//!
//! Starts and stops the brokers, and restores all of them to a saved state. It does not parse control
//! requests.
//! Invariant: the addresses that clients use stay the same across restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::{BrokerOptions, Storage};
use ottla_faults::Faults;
use ottla_storage::fs::{FileSystem, MemoryFileSystem, OsFileSystem};
use parking_lot::Mutex;

use crate::controls::{CONTROL_TIMEOUT, ControlError, rejected};
use crate::disk::{Health, TestDisk};
use crate::node::{self, Node, NodeError, StartedBroker, StopMode};

/// The log directory of an in-memory broker.
const MEMORY_LOG_DIR: &str = "/ottla";

/// An action that a test applies to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeAction {
    /// Like `kill -9`.
    Kill,
    /// Like SIGTERM: the broker first transfers its leaderships.
    Stop,
    /// Suspends the broker, so that its connections hang.
    Freeze,
    /// Restarts or resumes the broker. Waits until it serves only if a majority is running; otherwise a later
    /// start does the waiting.
    Start,
}

#[derive(Debug)]
pub struct EmbeddedCluster {
    nodes: tokio::sync::Mutex<Vec<Node>>,
    disks: Vec<Arc<TestDisk>>,
    faults: Arc<Faults>,
    saved: Mutex<BTreeMap<String, State>>,
    started: Vec<StartedBroker>,
    bootstrap: String,
}

/// Puts a broker's logs on a disk that the test controls.
pub fn attach_test_disk(options: &mut BrokerOptions) -> Arc<TestDisk> {
    let disk = match &options.storage {
        Storage::Memory => {
            let values = &mut options.config.static_values;
            values.entry("log.dirs".to_owned()).or_insert_with(|| MEMORY_LOG_DIR.to_owned());
            TestDisk::default()
        }
        Storage::Disk => TestDisk::wrap(Arc::new(OsFileSystem::new())),
        Storage::Custom(other) => TestDisk::wrap(Arc::clone(other)),
    };
    let disk = Arc::new(disk);
    options.storage = Storage::Custom(Arc::clone(&disk) as Arc<dyn FileSystem>);
    disk
}

/// A snapshot of all disks of a cluster.
#[derive(Clone, Debug)]
pub struct State(Arc<Vec<MemoryFileSystem>>);

/// Freezes the brokers, copies their disks, and resumes those that were running.
///
/// # Errors
/// The disks are not in memory.
pub async fn save(nodes: &mut [Node], disks: &[Arc<TestDisk>]) -> Result<State, ControlError> {
    let active: Vec<bool> =
        nodes.iter().map(|node| node.is_running() && !node.is_frozen()).collect();
    for node in nodes.iter_mut() {
        node.freeze();
    }
    for node in nodes.iter_mut() {
        node.wait_frozen().await;
    }
    let snapshots: Option<Vec<_>> = disks.iter().map(|disk| disk.snapshot()).collect();
    for (node, _) in nodes.iter_mut().zip(active).filter(|(_, was_active)| *was_active) {
        node.thaw();
    }
    let snapshots = snapshots.filter(|snapshots| !snapshots.is_empty());
    Ok(State(Arc::new(snapshots.ok_or_else(|| rejected("only brokers in memory can be saved"))?)))
}

/// Kills the brokers and restarts them from a saved state.
///
/// # Errors
/// A broker fails to start.
pub async fn load(
    nodes: &mut [Node],
    disks: &[Arc<TestDisk>],
    state: &State,
) -> Result<(), NodeError> {
    stop_all(nodes, StopMode::Abrupt).await;
    for (disk, copy) in disks.iter().zip(state.0.iter()) {
        disk.replace(copy.copy());
    }
    node::restart_stopped(nodes).await
}

/// Stops the brokers concurrently, because a leadership transfer needs the other brokers.
async fn stop_all(nodes: &mut [Node], mode: StopMode) {
    join_all(nodes.iter_mut().map(|node| node.stop(mode))).await;
}

impl From<NodeError> for ControlError {
    fn from(error: NodeError) -> Self {
        Self::Refused(error.to_string())
    }
}

impl EmbeddedCluster {
    /// Starts brokers that form one cluster.
    ///
    /// # Errors
    /// The error of the first broker that fails to start.
    pub async fn start(mut options: Vec<BrokerOptions>) -> Result<Self, NodeError> {
        let disks = options.iter_mut().map(attach_test_disk).collect();
        let faults = Arc::new(Faults::default());
        faults.start_recording();
        let nodes = node::start_all(options, Some(&faults)).await?;
        let started: Vec<StartedBroker> = nodes.iter().map(|node| node.started.clone()).collect();
        Ok(Self {
            bootstrap: StartedBroker::bootstrap_of(&started),
            nodes: tokio::sync::Mutex::new(nodes),
            disks,
            faults,
            saved: Mutex::default(),
            started,
        })
    }

    /// The brokers' ids and addresses from their first start. Restarts do not change them.
    #[must_use]
    pub fn started(&self) -> &[StartedBroker] {
        &self.started
    }

    #[must_use]
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    #[must_use]
    pub const fn faults(&self) -> &Arc<Faults> {
        &self.faults
    }

    pub(crate) async fn responsive_addresses(&self) -> String {
        Node::responsive_addresses(&self.nodes.lock().await)
    }

    fn index_of(&self, broker: i32) -> Result<usize, ControlError> {
        let at = self.started.iter().position(|started| started.node_id == broker);
        at.ok_or_else(|| rejected(format!("there is no broker {broker}")))
    }

    /// Kills, stops, freezes or starts a broker.
    ///
    /// # Errors
    /// The broker does not exist, or fails to start.
    pub async fn apply(&self, broker: i32, action: NodeAction) -> Result<(), ControlError> {
        let index = self.index_of(broker)?;
        let mut nodes = self.nodes.lock().await;
        let node = &mut nodes[index];
        let ready = match action {
            NodeAction::Kill => {
                node.stop(StopMode::Abrupt).await;
                None
            }
            NodeAction::Stop => {
                node.stop(StopMode::Clean).await;
                None
            }
            NodeAction::Freeze => {
                node.freeze();
                node.wait_frozen().await;
                None
            }
            NodeAction::Start => node.begin_start().await?,
        };
        let running = nodes.iter().filter(|node| node.is_running() && !node.is_frozen()).count();
        let Some(ready) = ready.filter(|_| 2 * running > nodes.len()) else { return Ok(()) };
        // Release the lock, so that other brokers can be started or stopped during the wait.
        drop(nodes);
        let timed_out =
            |_| rejected(format!("broker {broker} is not ready after {CONTROL_TIMEOUT:?}"));
        tokio::time::timeout(CONTROL_TIMEOUT, ready)
            .await
            .map_err(timed_out)?
            .map_err(|_| NodeError::ThreadExited)??;
        Ok(())
    }

    /// # Errors
    /// There is no such broker.
    pub fn set_disk(&self, broker: i32, health: Health) -> Result<(), ControlError> {
        self.disks[self.index_of(broker)?].set_health(health);
        Ok(())
    }

    /// Runs retention and compaction for one topic as if the given time had passed.
    ///
    /// # Errors
    /// No running broker has the topic.
    pub async fn fast_forward(&self, topic: &str, elapsed: Duration) -> Result<(), ControlError> {
        let nodes = self.nodes.lock().await;
        let mut is_found = false;
        for node in nodes.iter().filter(|node| node.is_running() && !node.is_frozen()) {
            is_found |= node.fast_forward(topic, elapsed).await?;
        }
        if is_found { Ok(()) } else { Err(rejected(format!("there is no topic {topic}"))) }
    }

    /// Saves all brokers' data under a name, as a simultaneous power cut would leave it.
    ///
    /// # Errors
    /// The brokers are not in memory.
    pub async fn save(&self, name: &str) -> Result<(), ControlError> {
        let state = save(&mut self.nodes.lock().await, &self.disks).await?;
        self.saved.lock().insert(name.to_owned(), state);
        Ok(())
    }

    /// Restarts every broker from the state saved under a name, at its old address.
    ///
    /// # Errors
    /// No state has that name, or a broker fails to start.
    pub async fn load(&self, name: &str) -> Result<(), ControlError> {
        let state = self.saved.lock().get(name).cloned();
        let state = state.ok_or_else(|| rejected(format!("nothing was saved as {name}")))?;
        Ok(load(&mut self.nodes.lock().await, &self.disks, &state).await?)
    }

    /// Stops all brokers: cleanly if their data persists, abruptly if it is in memory.
    pub async fn stop(&self) {
        let mut nodes = self.nodes.lock().await;
        let in_memory = self.disks.iter().all(|disk| disk.is_memory());
        stop_all(&mut nodes, if in_memory { StopMode::Abrupt } else { StopMode::Clean }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    use ottla_broker::host::Host;
    use ottla_config::ConfigLayers;

    /// Options for a cluster of three brokers. The first has an HTTP port.
    fn three_brokers(ports: &mut crate::ReservedPorts) -> Vec<BrokerOptions> {
        let reserve =
            |()| std::net::SocketAddr::from(([127, 0, 0, 1], ports.reserve().expect("a port")));
        let addresses = [(); 3].map(reserve);
        let voters: Vec<_> = (1..).zip(addresses).map(|(id, at)| format!("{id}@{at}")).collect();
        let one = |(id, at)| {
            let values = [
                ("node.id", format!("{id}")),
                ("listeners", format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{at}")),
                ("controller.listener.names", "CONTROLLER".to_owned()),
                ("controller.quorum.voters", voters.join(",")),
                ("ottla.http.listener", if id == 1 { "127.0.0.1:0" } else { "" }.to_owned()),
            ];
            let values = values.map(|(key, value)| (key.to_owned(), value));
            BrokerOptions {
                config: ConfigLayers::from_static(values.into()),
                storage: Storage::Memory,
                seed: None,
                clock: None,
                host: Host::System,
                log_filter: None,
            }
        };
        (1..).zip(addresses).map(one).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn brokers_restart_one_by_one_on_the_same_addresses() {
        let mut ports = crate::ReservedPorts::default();
        let cluster = EmbeddedCluster::start(three_brokers(&mut ports)).await.expect("a cluster");
        for action in [NodeAction::Kill, NodeAction::Start] {
            for broker in 1..=3 {
                cluster.apply(broker, action).await.expect("carried out");
            }
        }
        let http = cluster.started()[0].http.as_ref().expect("an HTTP port");
        TcpStream::connect(http).expect("the HTTP address survives a restart");
        // A lone broker's startup waits for the others. That must not block freezing or stopping it.
        for broker in 1..=3 {
            cluster.apply(broker, NodeAction::Kill).await.expect("carried out");
        }
        for action in [NodeAction::Start, NodeAction::Freeze] {
            cluster.apply(1, action).await.expect("carried out");
        }
        cluster.stop().await;
    }
}
