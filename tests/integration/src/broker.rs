//! A single test broker with any number of named listeners, on a dedicated runtime.
//!
//! Tests that need only one listener and no users should use [`ottla_harness::TestCluster`].

use ottla_broker::clock::Clock;
use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, StartError, Storage};
use ottla_config::loader::{self, Sources};
use tokio::runtime::Runtime;

/// An in-memory broker. It stops without flushing when it is dropped.
#[derive(Debug)]
pub struct TestBroker {
    broker: Broker,
    runtime: Option<Runtime>,
}

impl TestBroker {
    /// Starts a broker with settings such as `listeners=PLAINTEXT://127.0.0.1:0`, and optionally a custom
    /// clock.
    ///
    /// # Errors
    /// The broker fails to start.
    ///
    /// # Panics
    /// The settings are invalid.
    pub fn start(settings: &[String], clock: Option<Clock>) -> Result<Self, StartError> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_all().build().expect("threads");
        let defaults = ["ottla.http.listener=127.0.0.1:0", "offsets.topic.num.partitions=1"];
        let settings = defaults.map(str::to_owned).iter().chain(settings).cloned().collect();
        let loaded = loader::load(&Sources { settings, ..Sources::default() }).expect("settings");
        let options = BrokerOptions {
            config: loaded.layers(),
            storage: Storage::Memory,
            seed: Some(1),
            clock,
            host: Host::System,
            log_filter: None,
        };
        let broker = runtime.block_on(Broker::start(options))?;
        Ok(Self { broker, runtime: Some(runtime) })
    }

    /// A listener's `host:port`.
    ///
    /// # Panics
    /// There is no listener with this name.
    #[must_use]
    pub fn address(&self, listener: &str) -> String {
        let found = self.broker.listeners().iter().find(|(name, _)| **name == *listener);
        found.expect("a listener of this name").1.to_string()
    }

    /// The address of the HTTP listener, which serves the metrics.
    ///
    /// # Panics
    /// The HTTP listener is disabled.
    #[must_use]
    pub fn http_address(&self) -> String {
        self.broker.http_address().expect("the HTTP listener is enabled").to_string()
    }

    /// Runs a future on the broker's runtime.
    ///
    /// # Panics
    /// The runtime has been shut down.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime
            .as_ref()
            .expect("the runtime exists until the broker is dropped")
            .block_on(work)
    }
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        // Does not join the threads, which may be waiting for a manual clock that no longer advances.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
