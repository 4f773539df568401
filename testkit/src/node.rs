//! Runs one embedded broker on its own thread, stops it, and restarts it on the same ports.
//!
//! The broker has its own runtime, so a test that blocks its thread (as C clients do) cannot starve it. The
//! thread never outlives its [`Node`].
//! Invariant: when a stop returns, the broker's tasks and threads have ended and its sockets are closed.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_broker::{Broker, BrokerOptions, StartError};
use ottla_config::http_service::{ICEBERG_CATALOG, REST_API, SCHEMA_REGISTRY};
use ottla_faults::Faults;
use tokio::sync::{mpsc as async_mpsc, oneshot, watch};

use crate::ports::{self, ReservedPorts};

/// The ids and addresses of a started broker.
#[derive(Debug, Clone)]
pub struct StartedBroker {
    pub bootstrap: String,
    pub cluster_id: String,
    pub node_id: i32,
    pub http: Option<String>,
    /// The URL of the web console.
    pub console: Option<String>,
    /// The URL of the schema registry.
    pub schema_registry: Option<String>,
    /// The URL of the Iceberg catalog.
    pub iceberg_catalog: Option<String>,
    /// The URL of the REST API.
    pub rest_url: Option<String>,
    /// Every listener with its address.
    pub listeners: Vec<(String, String)>,
}

/// Why a broker is not running.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("cannot start a broker thread: {0}")]
    Thread(#[from] std::io::Error),
    /// The broker's thread exited, which is a broker bug. Its panic message is on stderr.
    #[error("the broker's thread ended unexpectedly")]
    ThreadExited,
}

/// How a broker is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopMode {
    /// Like SIGTERM: accepted requests get their responses, and logs are flushed and closed.
    Clean,
    /// At once, without a flush.
    Abrupt,
}

/// Receives the result of a broker's startup.
pub type Ready = oneshot::Receiver<Result<StartedBroker, NodeError>>;

/// A command to the broker's thread.
#[derive(Debug)]
enum NodeCommand {
    /// Acknowledges, then blocks until the second channel's sender is dropped.
    Freeze(oneshot::Sender<()>, mpsc::Receiver<()>),
    /// Runs retention and compaction for one topic as if the duration had passed.
    FastForward(String, Duration, oneshot::Sender<bool>),
}

/// One broker, running or not.
#[derive(Debug)]
pub struct Node {
    thread: Option<BrokerThread>,
    /// The options for the next start.
    pub options: BrokerOptions,
    pub started: StartedBroker,
    faults: Option<Arc<Faults>>,
    ports: ReservedPorts,
}

#[derive(Debug)]
struct BrokerThread {
    stop: Option<oneshot::Sender<StopMode>>,
    commands: async_mpsc::UnboundedSender<NodeCommand>,
    /// Dropping this sender thaws the broker.
    frozen: Option<mpsc::Sender<()>>,
    freeze_ack: Option<oneshot::Receiver<()>>,
    halted: watch::Receiver<Option<String>>,
    handle: Option<JoinHandle<()>>,
}

impl StartedBroker {
    /// Reads the ids and addresses of any broker, whether or not it runs under a test.
    #[must_use]
    pub fn from_broker(broker: &Broker) -> Self {
        let listeners = broker.listeners().iter();
        Self {
            bootstrap: broker.bootstrap(),
            cluster_id: broker.cluster_id(),
            node_id: broker.node_id().0,
            http: broker.http_address().map(|address| address.to_string()),
            console: broker.console_link(),
            schema_registry: broker.schema_registry_url(),
            iceberg_catalog: broker.iceberg_catalog_url(),
            rest_url: broker.rest_url(),
            listeners: listeners.map(|(name, at)| (name.to_string(), at.to_string())).collect(),
        }
    }

    /// The addresses that clients start from. A dedicated controller has none.
    pub fn bootstrap_of<'a>(nodes: impl IntoIterator<Item = &'a Self>) -> String {
        let addresses = nodes.into_iter().map(|node| node.bootstrap.as_str());
        addresses.filter(|address| !address.is_empty()).collect::<Vec<_>>().join(",")
    }

    /// Every address on which the broker listens.
    fn socket_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let services = [&self.http, &self.schema_registry, &self.iceberg_catalog, &self.rest_url]
            .into_iter()
            .flatten();
        let all = self.listeners.iter().map(|(_, address)| address).chain(services);
        all.filter_map(|url| ports::socket_address(url))
    }

    /// The address of the listener with this name.
    #[must_use]
    pub fn address(&self, listener: &str) -> Option<&str> {
        let entry = self.listeners.iter().find(|(name, _)| name == listener);
        entry.map(|(_, address)| address.as_str())
    }
}

/// Starts brokers concurrently, because the brokers of a cluster wait for each other.
///
/// # Errors
/// The first startup error. It is returned at once, because the other brokers would wait forever.
pub async fn start_all(
    options: Vec<BrokerOptions>,
    faults: Option<&Arc<Faults>>,
) -> Result<Vec<Node>, NodeError> {
    let (mut starting, mut ready) = (Vec::new(), Vec::new());
    for options in options {
        let mut ports = ReservedPorts::default();
        let (thread, started) = BrokerThread::spawn(options.clone(), faults.cloned(), &mut ports)?;
        starting.push((thread, options, ports));
        ready.push(started);
    }
    let started = all_started(ready).await?;
    let nodes = starting.into_iter().zip(started).map(|((thread, options, ports), started)| Node {
        thread: Some(thread),
        options,
        started,
        faults: faults.cloned(),
        ports,
    });
    Ok(nodes.collect())
}

/// Waits until all brokers have started, or one has failed.
async fn all_started(ready: Vec<Ready>) -> Result<Vec<StartedBroker>, NodeError> {
    let each =
        ready.into_iter().map(async |ready| ready.await.map_err(|_| NodeError::ThreadExited)?);
    futures_util::future::try_join_all(each).await
}

/// Restarts every stopped broker on its data and ports.
///
/// # Errors
/// A broker fails to start. The call may be retried.
pub async fn restart_stopped(nodes: &mut [Node]) -> Result<(), NodeError> {
    let (mut starting, mut readies) = (Vec::new(), Vec::new());
    for (index, node) in nodes.iter_mut().enumerate().filter(|(_, node)| node.thread.is_none()) {
        let (broker_thread, ready) =
            BrokerThread::spawn(node.restart_options(), node.faults.clone(), &mut node.ports)?;
        node.thread = Some(broker_thread);
        starting.push(index);
        readies.push(ready);
    }
    match all_started(readies).await {
        Ok(started) => {
            for (index, started) in starting.into_iter().zip(started) {
                nodes[index].started = started;
            }
            Ok(())
        }
        Err(error) => {
            for index in starting {
                nodes[index].stop(StopMode::Abrupt).await;
            }
            Err(error)
        }
    }
}

impl Node {
    /// The options for a restart: the same ports and a different random seed.
    fn restart_options(&self) -> BrokerOptions {
        let mut options = self.options.clone();
        let values = &mut options.config.static_values;
        // Clients reconnect to the ports that they already know.
        let listeners = values.get("listeners").map_or("", String::as_str);
        let listeners: Vec<String> = listeners
            .split(',')
            .map(|entry| {
                let name = entry.split("://").next().unwrap_or_default();
                let address = self.started.address(name);
                address.map_or_else(|| entry.to_owned(), |address| format!("{name}://{address}"))
            })
            .collect();
        values.insert("listeners".to_owned(), listeners.join(","));
        let http = self.started.http.as_ref().zip(values.get_mut("ottla.http.listener"));
        if let Some((address, configured)) = http {
            let scheme = configured.split_once("://").map(|(scheme, _)| format!("{scheme}://"));
            *configured = scheme.unwrap_or_default() + address;
            values.remove("ottla.http.port.fallback");
        }
        for (service, url) in [
            (SCHEMA_REGISTRY, &self.started.schema_registry),
            (ICEBERG_CATALOG, &self.started.iceberg_catalog),
            (REST_API, &self.started.rest_url),
        ] {
            if let Some((_, port)) = url.as_ref().and_then(|url| url.rsplit_once(':'))
                && let Some(configured) = values.get_mut(&service.key("listener"))
                && let Some((host, _)) = configured.rsplit_once(':')
            {
                *configured = format!("{host}:{port}");
                values.remove(&service.key("port.fallback"));
            }
        }
        options.seed = options.seed.map(|seed| seed.wrapping_add(1));
        options
    }

    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.thread.is_some()
    }

    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.thread.as_ref().is_some_and(|broker_thread| broker_thread.frozen.is_some())
    }

    /// The bootstrap addresses of the brokers that can respond. Metadata still lists the others for a while.
    #[must_use]
    pub fn responsive_addresses(nodes: &[Self]) -> String {
        let responsive = nodes.iter().filter(|node| node.is_running() && !node.is_frozen());
        StartedBroker::bootstrap_of(responsive.map(|node| &node.started))
    }

    /// Stops the broker if it is running, and blocks until its thread has exited.
    pub fn stop_blocking(&mut self, mode: StopMode) {
        if let Some(mut broker_thread) = self.thread.take() {
            broker_thread.stop(mode);
            self.started.socket_addresses().for_each(|at| self.ports.reserve_closed(at));
        }
    }

    /// Stops the broker if it is running, and waits for its exit without blocking the caller's thread.
    pub async fn stop(&mut self, mode: StopMode) {
        if let Some(mut broker_thread) = self.thread.take() {
            broker_thread.signal_stop(mode);
            // The channel closes when the broker's thread exits.
            while broker_thread.halted.changed().await.is_ok() {}
            broker_thread.join();
            self.started.socket_addresses().for_each(|at| self.ports.reserve_closed(at));
        }
    }

    /// Suspends the broker like SIGSTOP: its sockets accept bytes, but it does not read them.
    pub fn freeze(&mut self) {
        if let Some(broker_thread) =
            self.thread.as_mut().filter(|broker_thread| broker_thread.frozen.is_none())
        {
            let (thaw, thaw_rx) = mpsc::channel();
            let (reply, ack) = oneshot::channel();
            // An error means that the broker has just halted, so there is nothing to freeze.
            let _ignored = broker_thread.commands.send(NodeCommand::Freeze(reply, thaw_rx));
            (broker_thread.frozen, broker_thread.freeze_ack) = (Some(thaw), Some(ack));
        }
    }

    /// Completes once a freeze has reached the broker.
    pub async fn wait_frozen(&mut self) {
        if let Some(ack) =
            self.thread.as_mut().and_then(|broker_thread| broker_thread.freeze_ack.take())
        {
            // An error means that the broker has exited.
            let _ignored = ack.await;
        }
    }

    /// Resumes the broker after [`Self::freeze`].
    pub(crate) fn thaw(&mut self) {
        if let Some(broker_thread) = &mut self.thread {
            broker_thread.frozen = None;
        }
    }

    /// Restarts the broker on the same data and ports, and waits until it serves. A frozen broker is resumed
    /// instead.
    ///
    /// # Errors
    /// The broker fails to start.
    pub async fn start(&mut self) -> Result<(), NodeError> {
        if let Some(ready) = self.begin_start().await? {
            self.started = ready.await.map_err(|_| NodeError::ThreadExited)??;
        }
        Ok(())
    }

    /// Like `start`, but does not wait. Returns `None` if a frozen broker was resumed.
    pub(crate) async fn begin_start(&mut self) -> Result<Option<Ready>, NodeError> {
        if self.is_frozen() {
            self.thaw();
            return Ok(None);
        }
        self.stop(StopMode::Abrupt).await;
        let (broker_thread, ready) =
            BrokerThread::spawn(self.restart_options(), self.faults.clone(), &mut self.ports)?;
        self.thread = Some(broker_thread);
        Ok(Some(ready))
    }

    /// Runs retention and compaction for one topic as if the given time had passed. Returns false if the
    /// broker does not have the topic.
    ///
    /// # Errors
    /// The broker is not running.
    pub async fn fast_forward(&self, topic: &str, elapsed: Duration) -> Result<bool, NodeError> {
        let broker_thread = self.thread.as_ref().ok_or(NodeError::ThreadExited)?;
        let (reply, result) = oneshot::channel();
        let command = NodeCommand::FastForward(topic.to_owned(), elapsed, reply);
        broker_thread.commands.send(command).map_err(|_| NodeError::ThreadExited)?;
        result.await.map_err(|_| NodeError::ThreadExited)
    }

    /// Waits until the broker halts by itself and returns the reason, or `None` if it was stopped.
    pub async fn halted(&self) -> Option<String> {
        let mut halted = self.thread.as_ref()?.halted.clone();
        halted.wait_for(Option::is_some).await.ok()?.clone()
    }
}

impl BrokerThread {
    fn spawn(
        mut options: BrokerOptions,
        faults: Option<Arc<Faults>>,
        ports: &mut ReservedPorts,
    ) -> Result<(Self, Ready), NodeError> {
        ports.assign(&mut options);
        let (stop, stop_rx) = oneshot::channel();
        let (halt, halted) = watch::channel(None);
        let (commands, command_rx) = async_mpsc::unbounded_channel();
        let (reply, ready) = oneshot::channel();
        // A single-threaded runtime keeps the number of idle threads per test low.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread =
            std::thread::Builder::new().name("ottla-test".to_owned()).spawn(move || {
                let reason = runtime.block_on(serve(options, faults, reply, (stop_rx, command_rx)));
                // Dropping the runtime closes the sockets, so they are closed before the halt is reported.
                drop(runtime);
                // There may be no receiver.
                let _ignored = halt.send(reason);
            })?;
        let broker_thread = Self {
            stop: Some(stop),
            commands,
            frozen: None,
            freeze_ack: None,
            halted,
            handle: Some(thread),
        };
        Ok((broker_thread, ready))
    }

    /// Stops the broker and blocks until its thread has exited.
    fn stop(&mut self, mode: StopMode) {
        self.signal_stop(mode);
        self.join();
    }

    fn signal_stop(&mut self, mode: StopMode) {
        if let Some(stop) = self.stop.take() {
            // An error means that the thread has ended by itself, because the start failed.
            let _ignored = stop.send(mode);
        }
        // Thaw after signalling, so that the broker sees the stop first, as a suspended process sees SIGKILL.
        self.frozen = None;
    }

    fn join(&mut self) {
        if let Some(thread) = self.handle.take() {
            // A panic of the broker's thread was printed there and must not hide the test's own.
            let _panicked = thread.join();
        }
    }
}

impl Drop for BrokerThread {
    fn drop(&mut self) {
        self.stop(StopMode::Abrupt);
    }
}

type Receivers = (oneshot::Receiver<StopMode>, async_mpsc::UnboundedReceiver<NodeCommand>);

/// Runs a broker until it stops. Returns the reason if it halted by itself.
async fn serve(
    options: BrokerOptions,
    faults: Option<Arc<Faults>>,
    ready: oneshot::Sender<Result<StartedBroker, NodeError>>,
    (mut stop_rx, mut command_rx): Receivers,
) -> Option<String> {
    // A broker in a cluster waits for the others during startup, and may be stopped or frozen meanwhile.
    let mut starting = Box::pin(Broker::start_with_faults(options, faults));
    let broker = loop {
        tokio::select! {
            started = &mut starting => match started {
                Ok(broker) => break broker,
                Err(error) => {
                    let _ignored = ready.send(Err(error.into()));
                    return None;
                }
            },
            _ = &mut stop_rx => return None,
            Some(command) = command_rx.recv() => match command {
                NodeCommand::Freeze(reply, thaw_rx) => block_until_thawed(reply, &thaw_rx),
                NodeCommand::FastForward(_, _, reply) => {
                    let _ignored = reply.send(false);
                }
            },
        }
    };
    drop(starting);
    broker.allow_local_console_access();
    let _ignored = ready.send(Ok(StartedBroker::from_broker(&broker)));
    loop {
        tokio::select! {
            biased;
            mode = &mut stop_rx => {
                if let Ok(StopMode::Clean) = mode {
                    broker.shutdown().await;
                }
                return None;
            }
            // Exit immediately, as the process would.
            reason = broker.halted() => return Some(reason),
            Some(command) = command_rx.recv() => match command {
                NodeCommand::Freeze(reply, thaw_rx) => block_until_thawed(reply, &thaw_rx),
                NodeCommand::FastForward(topic, elapsed, reply) => {
                    let _ignored = reply.send(broker.run_maintenance_ahead(&topic, elapsed).await);
                }
            },
        }
    }
}

/// Blocks the thread, and with it all of the broker's tasks.
fn block_until_thawed(reply: oneshot::Sender<()>, thaw_rx: &mpsc::Receiver<()>) {
    let _ignored = reply.send(());
    // Thawing drops the sender, which makes this return an error.
    let _thawed = thaw_rx.recv();
}
