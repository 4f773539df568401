//! A running cluster, for async tests.
//!
//! Owns: the brokers, the temporary directory and what a client needs to know. Never: looks inside a
//! broker; everything goes over the socket.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_faults::{Fault, FaultHandle, Faults, Seen};
use ottla_testkit::controls::{self, ControlError};
use ottla_testkit::disk::{Disk, Health};
use ottla_testkit::fleet::{self, State};
use ottla_testkit::members;
use ottla_testkit::node::{self, End, Node};
use ottla_testkit::settled::{self, Settled};

use tempfile::TempDir;

use crate::builder::{Builder, Plan};
use crate::client::{self, TestRecord};
use crate::error::HarnessError;
use crate::topics;

/// One broker or several in this process; dropping it ends them at once, and panics where a fault was never hit:
/// its test has not tested it.
#[derive(Debug)]
pub struct TestCluster {
    // Dropped in this order: the brokers must be gone before their directories go.
    nodes: Vec<Node>,
    bootstrap: String,
    faults: Arc<Faults>,
    /// By broker; none where the file system is the caller's.
    disks: Vec<Arc<Disk>>,
    data: Data,
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let never_hit = self.never_hit();
        // A test that fails anyway says why itself.
        assert!(
            never_hit.is_empty() || std::thread::panicking(),
            "never hit: {}",
            never_hit.join("; ")
        );
    }
}

/// Where the data is, if it is on a disk.
#[derive(Debug)]
struct Data(Option<TempDir>);

impl Drop for Data {
    /// After a panic the data is evidence.
    fn drop(&mut self) {
        if let (Some(directory), true) = (self.0.take(), std::thread::panicking()) {
            let path = directory.keep();
            report(&format!("the broker's data stays in {}", path.display()));
        }
    }
}

#[allow(
    clippy::print_stderr,
    reason = "the harness installs no logger, and a test shows its stderr"
)]
fn report(line: &str) {
    eprintln!("ottla-harness: {line}");
}

impl TestCluster {
    /// One broker in memory, on a free port of 127.0.0.1, ready to be used.
    ///
    /// # Errors
    /// Whatever keeps the broker from starting.
    pub async fn start() -> Result<Self, HarnessError> {
        Self::builder().start().await
    }

    /// To say more: brokers, topics, settings, disk, seed.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::new()
    }

    pub(crate) async fn launch(plan: Plan) -> Result<Self, HarnessError> {
        let Plan { options, disks, topics, temporary } = plan;
        let data = Data(temporary);
        let faults = Arc::new(Faults::default());
        let nodes = node::start_all(options, Some(&faults)).await?;
        let all: Vec<&str> = nodes.iter().map(|node| &*node.started.bootstrap).collect();
        let cluster = Self { bootstrap: all.join(","), nodes, faults, disks, data };
        topics::create(cluster.address_of(1), &topics).await?;
        Ok(cluster)
    }

    /// What a client takes as its bootstrap servers: `127.0.0.1:PORT`, one for each broker.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The address of one broker, by its node id: 1 and up.
    ///
    /// # Panics
    /// There is no such broker.
    #[must_use]
    pub fn address_of(&self, node: i32) -> &str {
        &self.node(node).started.bootstrap
    }

    /// The address of one listener of a broker.
    #[must_use]
    pub fn listener_of(&self, node: i32, listener: &str) -> Option<&str> {
        self.node(node).started.address(listener)
    }

    /// Changes a static setting of one broker, from its next start on.
    pub fn configure(&mut self, node: i32, key: &str, value: &str) {
        let values = &mut self.node_mut(node).options.config.static_values;
        values.insert(key.to_owned(), value.to_owned());
    }

    /// The ids of the brokers that run.
    #[must_use]
    pub fn running(&self) -> Vec<i32> {
        (1..).zip(&self.nodes).filter(|(_, node)| node.is_running()).map(|(id, _)| id).collect()
    }

    fn node(&self, node: i32) -> &Node {
        let at = usize::try_from(node - 1).unwrap_or(usize::MAX);
        self.nodes.get(at).unwrap_or_else(|| panic!("there is no broker {node}"))
    }

    fn node_mut(&mut self, node: i32) -> &mut Node {
        let at = usize::try_from(node - 1).unwrap_or(usize::MAX);
        self.nodes.get_mut(at).unwrap_or_else(|| panic!("there is no broker {node}"))
    }

    /// The settings a librdkafka or Java client needs, by their names there.
    #[must_use]
    pub fn client_config(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("bootstrap.servers".to_owned(), self.bootstrap.clone())])
    }

    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.node(1).started.cluster_id
    }

    /// Where health and metrics of the first broker are served, when `ottla.http.listener` was set.
    #[must_use]
    pub fn http_address(&self) -> Option<&str> {
        self.http_address_of(1)
    }

    /// The same of any broker.
    #[must_use]
    pub fn http_address_of(&self, node: i32) -> Option<&str> {
        self.node(node).started.http.as_deref()
    }

    /// The temporary directory of a cluster on disk. Of several brokers each has a folder in it.
    #[must_use]
    pub fn data_dir(&self) -> Option<&Path> {
        self.data.0.as_ref().map(TempDir::path)
    }

    /// The log directory of one broker.
    #[must_use]
    pub fn data_dir_of(&self, node: i32) -> PathBuf {
        let values = &self.node(node).options.config.static_values;
        values.get("log.dirs").map(PathBuf::from).unwrap_or_default()
    }

    /// A static setting of one broker.
    #[must_use]
    pub fn config_of(&self, node: i32, key: &str) -> Option<String> {
        self.node(node).options.config.static_values.get(key).cloned()
    }

    /// Stops all brokers cleanly and starts them on the same data and ports; clients reconnect by
    /// themselves. Memory logs stay, too.
    ///
    /// # Errors
    /// Whatever keeps a broker from starting.
    pub async fn restart(&mut self) -> Result<(), HarnessError> {
        self.stop_all();
        self.start_all().await
    }

    /// Stops all brokers cleanly.
    pub fn stop_all(&mut self) {
        for node in &mut self.nodes {
            node.end(End::Clean);
        }
    }

    /// Waits until the first broker ends by itself, because its disks failed, and gives its reason.
    ///
    /// # Errors
    /// When it was ended in another way.
    pub async fn halted(&self) -> Result<String, HarnessError> {
        self.node(1).halted().await.ok_or(HarnessError::Gone)
    }

    /// Ends a broker at once, as kill -9 does: nothing is flushed, nobody is told.
    pub fn kill(&mut self, node: i32) {
        self.node_mut(node).end(End::Abrupt);
    }

    /// Ends a broker as SIGTERM does: it hands over and drains.
    pub fn stop_node(&mut self, node: i32) {
        self.node_mut(node).end(End::Clean);
    }

    /// Starts a broker that was ended, on the same data and ports, and waits until it serves.
    ///
    /// # Errors
    /// Whatever keeps it from starting.
    pub async fn start_node(&mut self, node: i32) -> Result<(), HarnessError> {
        Ok(self.node_mut(node).start().await?)
    }

    /// Starts every broker that was ended, side by side.
    ///
    /// # Errors
    /// Whatever keeps one from starting.
    pub async fn start_all(&mut self) -> Result<(), HarnessError> {
        Ok(node::restart_ended(&mut self.nodes).await?)
    }

    /// The node that leads a partition, as the running brokers say; waits until there is one.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<i32, HarnessError> {
        let any = self.any_running();
        Ok(client::leader(any, topic, partition).await?.0)
    }

    /// The node that is the active controller.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn controller(&self) -> Result<i32, HarnessError> {
        client::controller(self.any_running()).await
    }

    fn any_running(&self) -> &str {
        let running = self.nodes.iter().find(|node| node.is_running());
        running.map_or("", |node| &node.started.bootstrap)
    }

    /// Appends records (key and value) to one partition with acks=all; the first one's offset. Of several
    /// brokers, the partition's leader is asked, and found anew where it has moved: the records may then
    /// stand in the log twice. No fault concerns it, nor [`Self::records`].
    ///
    /// # Errors
    /// The broker's error code.
    pub async fn produce(
        &self,
        topic: &str,
        partition: i32,
        records: &[(&[u8], &[u8])],
    ) -> Result<i64, HarnessError> {
        if self.nodes.len() == 1 {
            return client::produce(self.address_of(1), (topic, partition), records).await;
        }
        client::produce_to_leader(self.any_running(), (topic, partition), records).await
    }

    /// All committed records of a topic, partition by partition in the order of their offsets.
    ///
    /// # Errors
    /// The broker's error code.
    pub async fn records(&self, topic: &str) -> Result<Vec<TestRecord>, HarnessError> {
        client::records(self.any_running(), topic).await
    }

    /// Has a broker stand still, as SIGSTOP does; [`Self::start_node`] lets it go on.
    pub fn freeze(&mut self, node: i32) {
        self.node_mut(node).freeze();
    }

    /// Has requests go wrong, such as `on("Produce").error(ErrorCode::NotLeaderOrFollower).times(2)`.
    ///
    /// # Panics
    /// The fault could never be hit, or would do nothing.
    #[must_use]
    pub fn fault(&self, fault: Fault) -> FaultHandle {
        let made = self.faults.add(fault);
        made.unwrap_or_else(|unsound| panic!("{unsound}"))
    }

    /// The requests like this one since the first fault or look at them: `cluster.seen(&on("Produce"))`.
    ///
    /// # Panics
    /// No request is like that.
    #[must_use]
    pub fn seen(&self, which: &Fault) -> Vec<Seen> {
        let seen = self.faults.seen(&which.which);
        if self.faults.take_missed() {
            report(
                "`seen` lacks the requests before the first `fault`, `seen` or `settled`: \
                 call `seen` once before the client starts",
            );
        }
        seen.unwrap_or_else(|unsound| panic!("{unsound}"))
    }

    /// The descriptions of faults that were made and never hit.
    #[must_use]
    pub fn never_hit(&self) -> Vec<String> {
        self.faults.never_hit()
    }

    /// Waits until a group's members have their partitions and fetch them, and for its lag if that is asked
    /// for. If a member does not fetch within 3 s, it returns with a warning on stderr.
    ///
    /// # Errors
    /// What the group is like instead, after 30 s.
    pub async fn settled(&self, expected: &Settled) -> Result<(), HarnessError> {
        if let Some(warning) = self.settled_within(expected, controls::PATIENCE).await? {
            report(&warning);
        }
        Ok(())
    }

    /// As [`Self::settled`] with another timeout. Returns the warning instead of printing it.
    ///
    /// # Errors
    /// What the group is like instead, after `within`.
    pub async fn settled_within(
        &self,
        expected: &Settled,
        within: Duration,
    ) -> Result<Option<String>, HarnessError> {
        Ok(settled::wait(self.any_running(), &self.faults, expected, within).await?.warning)
    }

    /// Begins a rebalance of a group now. Of a streams group its members have to have joined after the first
    /// fault or look at requests.
    ///
    /// # Errors
    /// It has no members.
    pub async fn rebalance(&self, group: &str) -> Result<(), HarnessError> {
        Ok(members::rebalance(self.any_running(), &self.faults, group).await?)
    }

    /// Has a broker lead a partition.
    ///
    /// # Errors
    /// There is no such partition or broker, or it does not take over.
    pub async fn lead(&self, topic: &str, partition: i32, broker: i32) -> Result<(), HarnessError> {
        Ok(controls::lead(self.any_running(), (topic, partition), broker).await?)
    }

    /// Does for one topic now what is due after so long: retention and compaction. No clock moves.
    ///
    /// # Errors
    /// No running broker has the topic, or one ended by itself.
    pub async fn later(&self, by: Duration, topic: &str) -> Result<(), HarnessError> {
        let mut is_found = false;
        for node in self.nodes.iter().filter(|node| node.is_running()) {
            is_found |= node.later(topic, by).await?;
        }
        if !is_found {
            return Err(ControlError::Refused(format!("there is no topic {topic}")).into());
        }
        Ok(())
    }

    /// Ends the sessions of a client as if it had been silent for so long.
    ///
    /// # Errors
    /// It has none, or a longer one.
    pub async fn later_for_client(&self, by: Duration, id: &str) -> Result<(), HarnessError> {
        Ok(members::expire_client(self.any_running(), &self.faults, id, by).await?)
    }

    /// Aborts a transaction as if it had been open for so long, and fences its producer.
    ///
    /// # Errors
    /// There is none, or it may take longer.
    pub async fn later_for_transaction(&self, by: Duration, id: &str) -> Result<(), HarnessError> {
        Ok(controls::expire_transaction(self.any_running(), id, by).await?)
    }

    /// Remembers all that the brokers hold, as a power cut of all at once would leave it.
    ///
    /// # Errors
    /// They are not in memory.
    pub async fn save(&mut self) -> Result<State, HarnessError> {
        Ok(fleet::save(&mut self.nodes, &self.disks).await?)
    }

    /// Goes back to what was saved: every broker starts on it, at its old address.
    ///
    /// # Errors
    /// Whatever keeps one from starting.
    pub async fn load(&mut self, state: &State) -> Result<(), HarnessError> {
        Ok(fleet::load(&mut self.nodes, &self.disks, state).await?)
    }

    /// Makes a broker's disk full, slow, failing or well again.
    ///
    /// # Panics
    /// The cluster runs on a file system of the caller's.
    pub fn disk(&self, node: i32, health: Health) {
        let at = usize::try_from(node - 1).unwrap_or(usize::MAX);
        let disk = self.disks.get(at);
        disk.unwrap_or_else(|| panic!("broker {node} has no disk of the harness")).set(health);
    }

    /// Answers what was accepted and closes the logs, then ends; a drop does neither.
    pub fn stop(mut self) {
        for node in &mut self.nodes {
            node.end(End::Clean);
        }
    }
}
