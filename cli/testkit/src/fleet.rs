//! The brokers of one test: a cluster with its disks, its faults and its saved states.
//!
//! Owns: who runs, and which state everybody goes back to. Never: reads a command. Invariant: clients keep
//! their addresses through every end and start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::{BrokerOptions, Storage};
use ottla_faults::Faults;
use ottla_storage::fs::{FileSystem, MemoryFileSystem, OsFileSystem};
use parking_lot::Mutex;

use crate::controls::{ControlError, PATIENCE, refused};
use crate::disk::{Disk, Health};
use crate::node::{self, End, Node, NodeError, Started};

/// Where a broker in memory has its logs.
const MEMORY: &str = "/ottla";

/// What somebody does to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Deed {
    /// As `kill -9`.
    Kill,
    /// As SIGTERM: it hands over what it leads.
    Stop,
    /// It stands still, and its connections with it.
    Freeze,
    /// After any of the others. Where too few run to serve, nobody waits: the next ones that start do.
    Start,
}

#[derive(Debug)]
pub struct Fleet {
    nodes: tokio::sync::Mutex<Vec<Node>>,
    disks: Vec<Arc<Disk>>,
    faults: Arc<Faults>,
    saved: Mutex<BTreeMap<String, State>>,
    started: Vec<Started>,
    bootstrap: String,
}

/// Puts a disk under a broker's logs that a test can steer.
pub fn prepare(options: &mut BrokerOptions) -> Arc<Disk> {
    let disk = match &options.storage {
        Storage::Memory => {
            let values = &mut options.config.static_values;
            values.entry("log.dirs".to_owned()).or_insert_with(|| MEMORY.to_owned());
            Disk::default()
        }
        Storage::Disk => Disk::over(Arc::new(OsFileSystem::new())),
        Storage::Custom(other) => Disk::over(Arc::clone(other)),
    };
    let disk = Arc::new(disk);
    options.storage = Storage::Custom(Arc::clone(&disk) as Arc<dyn FileSystem>);
    disk
}

/// What the disks of a cluster held at one moment.
#[derive(Clone, Debug)]
pub struct State(Arc<Vec<MemoryFileSystem>>);

/// Copies the disks of brokers that stand still meanwhile.
///
/// # Errors
/// They are not in memory.
pub async fn save(nodes: &mut [Node], disks: &[Arc<Disk>]) -> Result<State, ControlError> {
    let moving: Vec<bool> = nodes.iter().map(|of| of.is_running() && !of.is_frozen()).collect();
    for node in nodes.iter_mut() {
        node.freeze();
    }
    for node in nodes.iter_mut() {
        node.stands_still().await;
    }
    let copies: Option<Vec<_>> = disks.iter().map(|disk| disk.copy()).collect();
    for (node, _) in nodes.iter_mut().zip(moving).filter(|(_, moved)| *moved) {
        node.thaw();
    }
    let copies = copies.filter(|copies| !copies.is_empty());
    Ok(State(Arc::new(copies.ok_or_else(|| refused("only brokers in memory can be saved"))?)))
}

/// Ends the brokers and starts them on what was saved.
///
/// # Errors
/// Whatever keeps one from starting.
pub async fn load(nodes: &mut [Node], disks: &[Arc<Disk>], state: &State) -> Result<(), NodeError> {
    end_all(nodes, End::Abrupt).await;
    for (disk, copy) in disks.iter().zip(state.0.iter()) {
        disk.replace(copy.copy());
    }
    node::restart_ended(nodes).await
}

/// Side by side: who hands over needs the others.
async fn end_all(nodes: &mut [Node], how: End) {
    join_all(nodes.iter_mut().map(|node| node.ended(how))).await;
}

impl From<NodeError> for ControlError {
    fn from(error: NodeError) -> Self {
        Self::Refused(error.to_string())
    }
}

impl Fleet {
    /// Starts brokers that form one cluster.
    ///
    /// # Errors
    /// Whatever keeps the first of them from starting that fails.
    pub async fn start(mut options: Vec<BrokerOptions>) -> Result<Self, NodeError> {
        let disks = options.iter_mut().map(prepare).collect();
        let faults = Arc::new(Faults::default());
        faults.begin();
        let nodes = node::start_all(options, Some(&faults)).await?;
        let started: Vec<Started> = nodes.iter().map(|node| node.started.clone()).collect();
        let all: Vec<&str> = started.iter().map(|started| &*started.bootstrap).collect();
        Ok(Self {
            bootstrap: all.join(","),
            nodes: tokio::sync::Mutex::new(nodes),
            disks,
            faults,
            saved: Mutex::default(),
            started,
        })
    }

    /// What the brokers told at their first start, which holds for all later ones.
    #[must_use]
    pub fn started(&self) -> &[Started] {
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

    fn at(&self, broker: i32) -> Result<usize, ControlError> {
        let at = self.started.iter().position(|started| started.node_id == broker);
        at.ok_or_else(|| refused(format!("there is no broker {broker}")))
    }

    /// # Errors
    /// There is no such broker, or it does not start.
    pub async fn act(&self, broker: i32, deed: Deed) -> Result<(), ControlError> {
        let at = self.at(broker)?;
        let mut nodes = self.nodes.lock().await;
        let node = &mut nodes[at];
        let ready = match deed {
            Deed::Kill => {
                node.ended(End::Abrupt).await;
                None
            }
            Deed::Stop => {
                node.ended(End::Clean).await;
                None
            }
            Deed::Freeze => {
                node.freeze();
                node.stands_still().await;
                None
            }
            Deed::Start => node.begin().await?,
        };
        let run = nodes.iter().filter(|node| node.is_running() && !node.is_frozen()).count();
        let Some(ready) = ready.filter(|_| 2 * run > nodes.len()) else { return Ok(()) };
        // Whoever starts or ends another one meanwhile does not wait for this one.
        drop(nodes);
        let late = |_| refused(format!("broker {broker} does not serve after {PATIENCE:?}"));
        tokio::time::timeout(PATIENCE, ready)
            .await
            .map_err(late)?
            .map_err(|_| NodeError::Gone)??;
        Ok(())
    }

    /// # Errors
    /// There is no such broker.
    pub fn set_disk(&self, broker: i32, health: Health) -> Result<(), ControlError> {
        self.disks[self.at(broker)?].set(health);
        Ok(())
    }

    /// Does for one topic now what would be due after so long: retention and compaction.
    ///
    /// # Errors
    /// No broker has it.
    pub async fn later(&self, topic: &str, by: Duration) -> Result<(), ControlError> {
        let nodes = self.nodes.lock().await;
        let mut any = false;
        for node in nodes.iter().filter(|node| node.is_running() && !node.is_frozen()) {
            any |= node.later(topic, by).await?;
        }
        if any { Ok(()) } else { Err(refused(format!("there is no topic {topic}"))) }
    }

    /// Remembers everything that the brokers hold, as a power cut of all at once would leave it.
    ///
    /// # Errors
    /// They keep their data on a disk.
    pub async fn save(&self, name: &str) -> Result<(), ControlError> {
        let state = save(&mut self.nodes.lock().await, &self.disks).await?;
        self.saved.lock().insert(name.to_owned(), state);
        Ok(())
    }

    /// Goes back to what was saved under a name: every broker starts on it, at its old address.
    ///
    /// # Errors
    /// Nothing was, or a broker does not start.
    pub async fn load(&self, name: &str) -> Result<(), ControlError> {
        let state = self.saved.lock().get(name).cloned();
        let state = state.ok_or_else(|| refused(format!("nothing was saved as {name}")))?;
        Ok(load(&mut self.nodes.lock().await, &self.disks, &state).await?)
    }

    /// Ends all brokers: cleanly where they keep data, at once where it is gone with them.
    pub async fn end(&self) {
        let mut nodes = self.nodes.lock().await;
        let in_memory = self.disks.iter().all(|disk| disk.is_memory());
        end_all(&mut nodes, if in_memory { End::Abrupt } else { End::Clean }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    use ottla_broker::host::Host;
    use ottla_config::ConfigLayers;

    /// Three that are one cluster; the first has an HTTP port.
    fn three() -> Vec<BrokerOptions> {
        let free = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let doors = free.each_ref().map(|of| of.local_addr().expect("bound"));
        let voters: Vec<_> = (1..).zip(doors).map(|(id, at)| format!("{id}@{at}")).collect();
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
        (1..).zip(doors).map(one).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn brokers_start_one_after_the_other_where_they_were() {
        let fleet = Fleet::start(three()).await.expect("a cluster");
        for deed in [Deed::Kill, Deed::Start] {
            for broker in 1..=3 {
                fleet.act(broker, deed).await.expect("carried out");
            }
        }
        let http = fleet.started()[0].http.as_ref().expect("an HTTP port");
        TcpStream::connect(http).expect("the address that the test was told");
        // Alone it waits for the others, and neither a freeze nor the end waits with it.
        for broker in 1..=3 {
            fleet.act(broker, Deed::Kill).await.expect("carried out");
        }
        for deed in [Deed::Start, Deed::Freeze] {
            fleet.act(1, deed).await.expect("carried out");
        }
        fleet.end().await;
    }
}
