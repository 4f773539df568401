//! One broker with as many listeners as a test likes, on threads of its own.
//!
//! Owns: how its listeners are reached by their names. Never: what [`ottla_harness::TestCluster`] has for tests
//! that need one listener without users.

use ottla_broker::clock::Clock;
use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, StartError, Storage};
use ottla_config::loader::{self, Sources};
use tokio::runtime::Runtime;

/// Ends with its last reference, without a flush: there is nothing on a disk.
#[derive(Debug)]
pub struct Listening {
    broker: Broker,
    runtime: Option<Runtime>,
}

impl Listening {
    /// Starts it with settings such as `listeners=PLAINTEXT://127.0.0.1:0`, and time from `clock` where there
    /// is one.
    ///
    /// # Errors
    /// What keeps the broker from starting.
    ///
    /// # Panics
    /// The settings are none.
    pub fn start(settings: &[String], clock: Option<Clock>) -> Result<Self, StartError> {
        let mut threads = tokio::runtime::Builder::new_multi_thread();
        let runtime = threads.worker_threads(2).enable_all().build().expect("threads");
        let own = ["ottla.http.listener=127.0.0.1:0", "offsets.topic.num.partitions=1"];
        let settings = own.map(str::to_owned).iter().chain(settings).cloned().collect();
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

    /// Where a listener is, as `host:port`.
    ///
    /// # Panics
    /// There is none of this name.
    #[must_use]
    pub fn address(&self, listener: &str) -> String {
        let found = self.broker.listeners().iter().find(|(name, _)| **name == *listener);
        found.expect("a listener of this name").1.to_string()
    }

    /// Where metrics are.
    ///
    /// # Panics
    /// They are not served.
    #[must_use]
    pub fn http(&self) -> String {
        self.broker.http_address().expect("it is served").to_string()
    }

    /// Does something with the broker's runtime.
    ///
    /// # Panics
    /// It is gone.
    pub fn wait<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.as_ref().expect("until it is dropped").block_on(work)
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        // Threads that wait for a clock nobody moves any more are not waited for.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
