//! A blocking test cluster for code without an async runtime.
//!
//! It behaves like the async cluster, but waits on the caller's thread.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use ottla_faults::{Fault, FaultHandle, Seen};
use ottla_testkit::disk::Health;
use ottla_testkit::embedded_cluster::State;
use ottla_testkit::settled::{Outcome, Settled};

use crate::builder::{Builder, TopicBuilder};
use crate::client::TestRecord;
use crate::error::HarnessError;

/// One or more brokers in this process. Dropping the cluster kills them. See [`crate::TestCluster`].
#[derive(Debug)]
pub struct TestCluster(crate::TestCluster);

impl TestCluster {
    /// Starts one in-memory broker on a free port of 127.0.0.1 and waits until it is ready.
    ///
    /// # Errors
    /// The broker fails to start.
    pub fn start() -> Result<Self, HarnessError> {
        crate::TestCluster::builder().start_blocking()
    }

    /// Returns a builder to configure the cluster. Finish with [`Builder::start_blocking`].
    #[must_use]
    pub fn builder() -> Builder {
        crate::TestCluster::builder()
    }

    pub(crate) fn launch(builder: Builder) -> Result<Self, HarnessError> {
        block_on(builder.start()).map(Self)
    }

    /// The bootstrap servers for clients: `127.0.0.1:PORT` for each broker.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        self.0.bootstrap()
    }

    /// See [`crate::TestCluster::listener_of`].
    #[must_use]
    pub fn listener_of(&self, node: i32, listener: &str) -> Option<&str> {
        self.0.listener_of(node, listener)
    }

    /// The config properties that a librdkafka or Java client needs.
    #[must_use]
    pub fn client_config(&self) -> BTreeMap<String, String> {
        self.0.client_config()
    }

    #[must_use]
    pub fn cluster_id(&self) -> &str {
        self.0.cluster_id()
    }

    /// The address of the health and metrics endpoints, if `ottla.http.listener` is set.
    #[must_use]
    pub fn http_address(&self) -> Option<&str> {
        self.0.http_address()
    }

    /// The value for `schema.registry.url`, unless the test turned the registry off. Restarts keep it.
    #[must_use]
    pub fn schema_registry_url(&self) -> Option<&str> {
        self.0.schema_registry_url()
    }

    /// The URL of the Iceberg catalog, which needs the cargo feature `iceberg`, `ottla.iceberg.store` and
    /// `ottla.iceberg.catalog.listener`. Restarts keep it.
    #[must_use]
    pub fn iceberg_catalog_url(&self) -> Option<&str> {
        self.0.iceberg_catalog_url()
    }

    /// The URL for producing and fetching over HTTP, unless the test turned that off. Restarts keep it.
    #[must_use]
    pub fn rest_url(&self) -> Option<&str> {
        self.0.rest_url()
    }

    /// The temporary directory of a cluster on disk.
    #[must_use]
    pub fn data_dir(&self) -> Option<&Path> {
        self.0.data_dir()
    }

    /// Stops the brokers cleanly and restarts them on the same data and ports.
    ///
    /// # Errors
    /// A broker fails to start.
    pub fn restart(&mut self) -> Result<(), HarnessError> {
        block_on(self.0.restart())
    }

    /// Like [`Self::restart`], but calls `meanwhile` while the brokers are stopped, for example to change
    /// their data. May be retried after a failed start.
    ///
    /// # Errors
    /// A broker fails to start.
    pub fn stop_for(&mut self, meanwhile: impl FnOnce()) -> Result<(), HarnessError> {
        self.0.stop_all();
        meanwhile();
        block_on(self.0.start_all())
    }

    /// Waits until broker 1 halts because its disks failed, and returns the reason.
    ///
    /// # Errors
    /// The broker stopped in another way.
    pub fn halted(&self) -> Result<String, HarnessError> {
        block_on(self.0.halted())
    }

    /// See [`crate::TestCluster::kill`].
    pub fn kill(&mut self, node: i32) {
        self.0.kill(node);
    }

    /// See [`crate::TestCluster::start_node`].
    ///
    /// # Errors
    /// The broker fails to start.
    pub fn start_node(&mut self, node: i32) -> Result<(), HarnessError> {
        block_on(self.0.start_node(node))
    }

    /// Produces key-value records to one partition with acks=all, and returns the first record's offset.
    ///
    /// # Errors
    /// The broker's error code.
    pub fn produce(
        &self,
        topic: &str,
        partition: i32,
        records: &[(&[u8], &[u8])],
    ) -> Result<i64, HarnessError> {
        block_on(self.0.produce(topic, partition, records))
    }

    /// All committed records of a topic, partition by partition in the order of their offsets.
    ///
    /// # Errors
    /// The broker's error code.
    pub fn records(&self, topic: &str) -> Result<Vec<TestRecord>, HarnessError> {
        block_on(self.0.records(topic))
    }

    /// See [`crate::TestCluster::stop_node`].
    pub fn stop_node(&mut self, node: i32) {
        self.0.stop_node(node);
    }

    /// See [`crate::TestCluster::freeze`].
    pub fn freeze(&mut self, node: i32) {
        self.0.freeze(node);
    }

    /// See [`crate::TestCluster::disk`].
    pub fn disk(&self, node: i32, health: Health) {
        self.0.disk(node, health);
    }

    /// See [`crate::TestCluster::fault`].
    #[must_use]
    pub fn fault(&self, fault: Fault) -> FaultHandle {
        self.0.fault(fault)
    }

    /// See [`crate::TestCluster::seen`].
    #[must_use]
    pub fn seen(&self, which: &Fault) -> Vec<Seen> {
        self.0.seen(which)
    }

    /// See [`crate::TestCluster::topic`].
    ///
    /// # Errors
    /// The broker's error.
    pub fn topic(
        &self,
        name: &str,
        make: impl FnOnce(TopicBuilder) -> TopicBuilder,
    ) -> Result<(), HarnessError> {
        block_on(self.0.topic(name, make))
    }

    /// See [`crate::TestCluster::wait_seen`].
    ///
    /// # Errors
    /// There are fewer requests after `within`.
    pub fn wait_seen(
        &self,
        which: &Fault,
        count: usize,
        within: Duration,
    ) -> Result<Vec<Seen>, HarnessError> {
        block_on(self.0.wait_seen(which, count, within))
    }

    /// See [`crate::TestCluster::wait_hits`].
    ///
    /// # Errors
    /// There are fewer hits after `within`.
    pub fn wait_hits(
        &self,
        fault: &FaultHandle,
        hits: u64,
        within: Duration,
    ) -> Result<(), HarnessError> {
        block_on(self.0.wait_hits(fault, hits, within))
    }

    /// See [`crate::TestCluster::end_test`].
    ///
    /// # Errors
    /// A fault was never hit.
    pub fn end_test(&self) -> Result<(), HarnessError> {
        self.0.end_test()
    }

    /// See [`crate::TestCluster::settled_group`].
    ///
    /// # Errors
    /// The group has not settled after `within`.
    pub fn settled_group(
        &self,
        expected: &Settled,
        within: Duration,
    ) -> Result<Outcome, HarnessError> {
        block_on(self.0.settled_group(expected, within))
    }

    /// See [`crate::TestCluster::settled`].
    ///
    /// # Errors
    /// The group has not settled after 30 s. The error describes its state.
    pub fn settled(&self, expected: &Settled) -> Result<(), HarnessError> {
        block_on(self.0.settled(expected))
    }

    /// See [`crate::TestCluster::settled_within`].
    ///
    /// # Errors
    /// The group has not settled after `within`. The error describes its state.
    pub fn settled_within(
        &self,
        expected: &Settled,
        within: Duration,
    ) -> Result<Option<String>, HarnessError> {
        block_on(self.0.settled_within(expected, within))
    }

    /// See [`crate::TestCluster::rebalance`].
    ///
    /// # Errors
    /// The group has no members.
    pub fn rebalance(&self, group: &str) -> Result<(), HarnessError> {
        block_on(self.0.rebalance(group))
    }

    /// See [`crate::TestCluster::lead`].
    ///
    /// # Errors
    /// The partition or broker does not exist, or the broker does not become leader.
    pub fn lead(&self, topic: &str, partition: i32, broker: i32) -> Result<(), HarnessError> {
        block_on(self.0.lead(topic, partition, broker))
    }

    /// See [`crate::TestCluster::later`].
    ///
    /// # Errors
    /// No running broker has the topic, or a broker has halted.
    pub fn later(&self, by: Duration, topic: &str) -> Result<(), HarnessError> {
        block_on(self.0.later(by, topic))
    }

    /// See [`crate::TestCluster::later_for_client`].
    ///
    /// # Errors
    /// The client has no session, or one with a longer timeout.
    pub fn later_for_client(&self, by: Duration, id: &str) -> Result<(), HarnessError> {
        block_on(self.0.later_for_client(by, id))
    }

    /// See [`crate::TestCluster::later_for_transaction`].
    ///
    /// # Errors
    /// The transaction is not open, or would not time out by then.
    pub fn later_for_transaction(&self, by: Duration, id: &str) -> Result<(), HarnessError> {
        block_on(self.0.later_for_transaction(by, id))
    }

    /// See [`crate::TestCluster::save`].
    ///
    /// # Errors
    /// The brokers are not in memory.
    pub fn save(&mut self) -> Result<State, HarnessError> {
        block_on(self.0.save())
    }

    /// See [`crate::TestCluster::load`].
    ///
    /// # Errors
    /// A broker fails to start.
    pub fn load(&mut self, state: &State) -> Result<(), HarnessError> {
        block_on(self.0.load(state))
    }

    /// Stops the brokers cleanly: they respond to accepted requests and close their logs. A drop does
    /// neither.
    pub fn stop(self) {
        self.0.stop();
    }
}

/// Runs a future on the caller's thread. The brokers have their own threads.
fn block_on<T>(future: impl Future<Output = Result<T, HarnessError>>) -> Result<T, HarnessError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}
