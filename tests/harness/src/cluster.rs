//! A running test cluster with an async API.
//!
//! Owns the brokers and the temporary directory, and provides the connection details for clients. It reads
//! broker state only over sockets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_faults::{Fault, FaultHandle, Faults, Seen};
use ottla_testkit::apply::apply_files;
use ottla_testkit::controls::{self, ControlError};
use ottla_testkit::disk::{Health, TestDisk};
use ottla_testkit::embedded_cluster::{self, State};
use ottla_testkit::members;
use ottla_testkit::node::{self, Node, StopMode};
use ottla_testkit::settled::{self, Outcome, Settled};

use tempfile::TempDir;

use crate::builder::{Builder, LaunchPlan, TopicBuilder};
use crate::client::{self, TestRecord};
use crate::error::HarnessError;
use crate::topics;

/// One or more brokers in this process. Dropping the cluster kills them. The drop panics if a fault was never
/// hit, because the test then did not exercise it.
#[derive(Debug)]
pub struct TestCluster {
    // Fields drop in this order: the brokers must stop before their directories are deleted.
    nodes: Vec<Node>,
    bootstrap: String,
    faults: Arc<Faults>,
    /// One per broker. Empty with a custom file system.
    disks: Vec<Arc<TestDisk>>,
    data: TempData,
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let never_hit = self.never_hit();
        // Do not hide the panic of a test that is already failing.
        assert!(
            never_hit.is_empty() || std::thread::panicking(),
            "never hit: {}",
            never_hit.join("; ")
        );
    }
}

/// The temporary data directory, if the cluster has one.
#[derive(Debug)]
struct TempData(Option<TempDir>);

impl Drop for TempData {
    /// Keeps the data for debugging after a panic.
    fn drop(&mut self) {
        if let (Some(directory), true) = (self.0.take(), std::thread::panicking()) {
            let path = directory.keep();
            report(&format!("the broker's data is kept in {}", path.display()));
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
    /// Starts one in-memory broker on a free port of 127.0.0.1 and waits until it is ready.
    ///
    /// # Errors
    /// The broker fails to start.
    pub async fn start() -> Result<Self, HarnessError> {
        Self::builder().start().await
    }

    /// Returns a builder to configure brokers, topics, settings, storage and the seed.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::new()
    }

    pub(crate) async fn launch(plan: LaunchPlan) -> Result<Self, HarnessError> {
        let LaunchPlan { options, disks, topics, files, temporary, ports } = plan;
        let data = TempData(temporary);
        let faults = Arc::new(Faults::default());
        let nodes = node::start_all(options, Some(&faults)).await?;
        drop(ports);
        let all: Vec<&str> = nodes.iter().map(|node| &*node.started.bootstrap).collect();
        let cluster = Self { bootstrap: all.join(","), nodes, faults, disks, data };
        topics::create(cluster.address_of(1), &topics).await?;
        if !files.is_empty() {
            for warning in apply_files(&cluster.bootstrap, &files).await? {
                report(&warning);
            }
        }
        Ok(cluster)
    }

    /// The bootstrap servers for clients: `127.0.0.1:PORT` for each broker.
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

    /// The ids of the running brokers.
    #[must_use]
    pub fn running(&self) -> Vec<i32> {
        (1..).zip(&self.nodes).filter(|(_, node)| node.is_running()).map(|(id, _)| id).collect()
    }

    fn node(&self, node: i32) -> &Node {
        let index = usize::try_from(node - 1).unwrap_or(usize::MAX);
        self.nodes.get(index).unwrap_or_else(|| panic!("there is no broker {node}"))
    }

    fn node_mut(&mut self, node: i32) -> &mut Node {
        let index = usize::try_from(node - 1).unwrap_or(usize::MAX);
        self.nodes.get_mut(index).unwrap_or_else(|| panic!("there is no broker {node}"))
    }

    /// The config properties that a librdkafka or Java client needs.
    #[must_use]
    pub fn client_config(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("bootstrap.servers".to_owned(), self.bootstrap.clone())])
    }

    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.node(1).started.cluster_id
    }

    /// The address of broker 1's health and metrics endpoints, if `ottla.http.listener` is set.
    #[must_use]
    pub fn http_address(&self) -> Option<&str> {
        self.http_address_of(1)
    }

    /// The address of the given broker's health and metrics endpoints.
    #[must_use]
    pub fn http_address_of(&self, node: i32) -> Option<&str> {
        self.node(node).started.http.as_deref()
    }

    /// The value for `schema.registry.url`, unless the test turned the registry off. Restarts keep it.
    #[must_use]
    pub fn schema_registry_url(&self) -> Option<&str> {
        self.schema_registry_url_of(1)
    }

    /// The URL of the given broker's schema registry.
    #[must_use]
    pub fn schema_registry_url_of(&self, node: i32) -> Option<&str> {
        self.node(node).started.schema_registry.as_deref()
    }

    /// The URL of the Iceberg catalog, which needs the cargo feature `iceberg`, `ottla.iceberg.store` and
    /// `ottla.iceberg.catalog.listener`. Restarts keep it.
    #[must_use]
    pub fn iceberg_catalog_url(&self) -> Option<&str> {
        self.iceberg_catalog_url_of(1)
    }

    /// The URL of the given broker's Iceberg catalog.
    #[must_use]
    pub fn iceberg_catalog_url_of(&self, node: i32) -> Option<&str> {
        self.node(node).started.iceberg_catalog.as_deref()
    }

    /// The URL for producing and fetching over HTTP, unless the test turned that off. Restarts keep it.
    #[must_use]
    pub fn rest_url(&self) -> Option<&str> {
        self.rest_url_of(1)
    }

    /// The URL of the given broker's REST API.
    #[must_use]
    pub fn rest_url_of(&self, node: i32) -> Option<&str> {
        self.node(node).started.rest_url.as_deref()
    }

    /// The temporary directory of a cluster on disk. With several brokers, each has a subdirectory in it.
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

    /// Stops all brokers cleanly and restarts them on the same data and ports. Clients reconnect by
    /// themselves. In-memory logs are kept too.
    ///
    /// # Errors
    /// A broker fails to start.
    pub async fn restart(&mut self) -> Result<(), HarnessError> {
        self.stop_all();
        self.start_all().await
    }

    /// Stops all brokers cleanly.
    pub fn stop_all(&mut self) {
        for node in &mut self.nodes {
            node.stop_blocking(StopMode::Clean);
        }
    }

    /// Waits until broker 1 halts because its disks failed, and returns the reason.
    ///
    /// # Errors
    /// The broker stopped in another way.
    pub async fn halted(&self) -> Result<String, HarnessError> {
        self.node(1).halted().await.ok_or(HarnessError::Gone)
    }

    /// Kills a broker like `kill -9`: it flushes nothing and notifies no peer or client.
    pub fn kill(&mut self, node: i32) {
        self.node_mut(node).stop_blocking(StopMode::Abrupt);
    }

    /// Stops a broker like SIGTERM: it transfers its leaderships and drains its requests.
    pub fn stop_node(&mut self, node: i32) {
        self.node_mut(node).stop_blocking(StopMode::Clean);
    }

    /// Restarts a stopped broker on the same data and ports, and waits until it serves.
    ///
    /// # Errors
    /// The broker fails to start.
    pub async fn start_node(&mut self, node: i32) -> Result<(), HarnessError> {
        Ok(self.node_mut(node).start().await?)
    }

    /// Restarts all stopped brokers concurrently.
    ///
    /// # Errors
    /// A broker fails to start.
    pub async fn start_all(&mut self) -> Result<(), HarnessError> {
        Ok(node::restart_stopped(&mut self.nodes).await?)
    }

    /// Waits until a running broker reports a leader for the partition, and returns the leader's node id.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<i32, HarnessError> {
        let any = self.any_running();
        Ok(client::leader(any, topic, partition).await?.0)
    }

    /// The node id of the active controller.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn controller(&self) -> Result<i32, HarnessError> {
        client::controller(self.any_running()).await
    }

    fn any_running(&self) -> &str {
        let running = self.nodes.iter().find(|node| node.is_running() && !node.is_frozen());
        running.map_or("", |node| &node.started.bootstrap)
    }

    /// Produces key-value records to one partition with acks=all, and returns the first record's offset. With
    /// several brokers, the request goes to the leader and is retried if the leader changes, which may
    /// duplicate the records. Faults apply neither to this method nor to [`Self::records`].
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

    /// Creates a topic in the running cluster, as [`Builder::topic_with`] does at the start.
    ///
    /// # Errors
    /// The broker's error.
    pub async fn topic(
        &self,
        name: &str,
        make: impl FnOnce(TopicBuilder) -> TopicBuilder,
    ) -> Result<(), HarnessError> {
        topics::create(self.any_running(), &[make(TopicBuilder::new(name))]).await
    }

    /// Suspends a broker like SIGSTOP. [`Self::start_node`] resumes it.
    pub fn freeze(&mut self, node: i32) {
        self.node_mut(node).freeze();
    }

    /// Injects a fault into matching requests, such as
    /// `on("Produce").error(ErrorCode::NotLeaderOrFollower).times(2)`.
    ///
    /// # Panics
    /// The fault could never be hit, or would do nothing.
    #[must_use]
    pub fn fault(&self, fault: Fault) -> FaultHandle {
        let handle = self.faults.add(fault);
        handle.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the recorded requests that match a filter: `cluster.seen(&on("Produce"))`. Recording starts
    /// with the first call of this method, `fault` or `settled`.
    ///
    /// # Panics
    /// No request could ever match the filter.
    #[must_use]
    pub fn seen(&self, which: &Fault) -> Vec<Seen> {
        let seen = self.faults.seen(&which.which);
        if self.faults.take_missed_requests() {
            report(
                "requests are recorded only after the first call of `fault`, `seen` or \
                 `settled`: call `seen` once before the client starts",
            );
        }
        seen.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Like [`Self::seen`], after waiting until `count` matching requests have a response.
    ///
    /// # Errors
    /// There are fewer after `within`, or no request could ever match the filter.
    pub async fn wait_seen(
        &self,
        which: &Fault,
        count: usize,
        within: Duration,
    ) -> Result<Vec<Seen>, HarnessError> {
        Ok(controls::wait_for_requests(&self.faults, &which.which, count, within).await?)
    }

    /// Waits until a fault has been hit `hits` times.
    ///
    /// # Errors
    /// It has not after `within`.
    pub async fn wait_hits(
        &self,
        fault: &FaultHandle,
        hits: u64,
        within: Duration,
    ) -> Result<(), HarnessError> {
        Ok(controls::wait_for_hits(fault, hits, within).await?)
    }

    /// Removes all faults and clears the requests in [`Self::seen`], for the next test on this cluster.
    ///
    /// # Errors
    /// A fault was never hit.
    pub fn end_test(&self) -> Result<(), HarnessError> {
        let never_hit = self.never_hit();
        self.faults.end_test();
        if never_hit.is_empty() {
            return Ok(());
        }
        Err(ControlError::Refused(format!("never hit: {}", never_hit.join("; "))).into())
    }

    /// The descriptions of faults that were added but never hit.
    #[must_use]
    pub fn never_hit(&self) -> Vec<String> {
        self.faults.never_hit()
    }

    /// Waits until a group's members have their partitions and fetch them, and until any lag limit is met. If
    /// a member does not fetch within 3 s, returns with a warning on stderr.
    ///
    /// # Errors
    /// The group has not settled after 30 s. The error describes its state.
    pub async fn settled(&self, expected: &Settled) -> Result<(), HarnessError> {
        if let Some(warning) = self.settled_within(expected, controls::CONTROL_TIMEOUT).await? {
            report(&warning);
        }
        Ok(())
    }

    /// Like [`Self::settled`], with a custom timeout. Returns the warning instead of printing it.
    ///
    /// # Errors
    /// The group has not settled after `within`. The error describes its state.
    pub async fn settled_within(
        &self,
        expected: &Settled,
        within: Duration,
    ) -> Result<Option<String>, HarnessError> {
        Ok(self.settled_group(expected, within).await?.warning)
    }

    /// Like [`Self::settled_within`], and also returns the group's members with their partitions.
    ///
    /// # Errors
    /// The group has not settled after `within`. The error describes its state.
    pub async fn settled_group(
        &self,
        expected: &Settled,
        within: Duration,
    ) -> Result<Outcome, HarnessError> {
        Ok(settled::wait(self.any_running(), &self.faults, expected, within).await?)
    }

    /// Triggers a rebalance of a group. The members of a streams group must have joined after request
    /// recording started, with the first fault or query of recorded requests.
    ///
    /// # Errors
    /// The group has no members.
    pub async fn rebalance(&self, group: &str) -> Result<(), HarnessError> {
        Ok(members::rebalance(self.any_running(), &self.faults, group).await?)
    }

    /// Makes a broker the leader of a partition.
    ///
    /// # Errors
    /// The partition or broker does not exist, or the broker does not become leader.
    pub async fn lead(&self, topic: &str, partition: i32, broker: i32) -> Result<(), HarnessError> {
        let running = Node::responsive_addresses(&self.nodes);
        Ok(controls::move_leader(&running, (topic, partition), broker).await?)
    }

    /// Runs retention and compaction for one topic as if the given time had passed. No clock changes.
    ///
    /// # Errors
    /// No running broker has the topic, or a broker has halted.
    pub async fn later(&self, by: Duration, topic: &str) -> Result<(), HarnessError> {
        let mut is_found = false;
        for node in self.nodes.iter().filter(|node| node.is_running()) {
            is_found |= node.fast_forward(topic, by).await?;
        }
        if !is_found {
            return Err(ControlError::Refused(format!("there is no topic {topic}")).into());
        }
        Ok(())
    }

    /// Expires a client's group sessions as if it had been silent for the given time.
    ///
    /// # Errors
    /// The client has no session, or one with a longer timeout.
    pub async fn later_for_client(&self, by: Duration, id: &str) -> Result<(), HarnessError> {
        Ok(members::expire_client(self.any_running(), &self.faults, id, by).await?)
    }

    /// Aborts a transaction as if the given time had passed, and fences its producer.
    ///
    /// # Errors
    /// The transaction is not open, or would not time out by then.
    pub async fn later_for_transaction(&self, by: Duration, id: &str) -> Result<(), HarnessError> {
        Ok(controls::expire_transaction(self.any_running(), id, by).await?)
    }

    /// Takes a snapshot of all brokers' data, as a simultaneous power cut would leave it.
    ///
    /// # Errors
    /// The brokers are not in memory.
    pub async fn save(&mut self) -> Result<State, HarnessError> {
        Ok(embedded_cluster::save(&mut self.nodes, &self.disks).await?)
    }

    /// Restarts every broker from a snapshot, at its old address.
    ///
    /// # Errors
    /// A broker fails to start.
    pub async fn load(&mut self, state: &State) -> Result<(), HarnessError> {
        Ok(embedded_cluster::load(&mut self.nodes, &self.disks, state).await?)
    }

    /// Makes a broker's disk full, slow, failing or healthy again.
    ///
    /// # Panics
    /// The cluster runs on a custom file system.
    pub fn disk(&self, node: i32, health: Health) {
        let index = usize::try_from(node - 1).unwrap_or(usize::MAX);
        let disk = self.disks.get(index);
        disk.unwrap_or_else(|| panic!("broker {node} has no disk that the harness controls"))
            .set_health(health);
    }

    /// Stops the brokers cleanly: they respond to accepted requests and close their logs. A drop does
    /// neither.
    pub fn stop(mut self) {
        for node in &mut self.nodes {
            node.stop_blocking(StopMode::Clean);
        }
    }
}
