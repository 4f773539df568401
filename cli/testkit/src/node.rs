//! One broker on a thread of its own.
//!
//! Owns: the thread and its runtime, so that a test that blocks its own thread (as C clients do) can't
//! starve the broker; its end, and its start on the same ports. Never: outlives its [`Node`].
//! Invariant: when an end returns, the broker's tasks, threads and sockets are gone.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_broker::{Broker, BrokerOptions, StartError};
use ottla_faults::Faults;
use tokio::sync::{mpsc as orders, oneshot, watch};

/// What a started broker tells about itself.
#[derive(Debug, Clone)]
pub struct Started {
    pub bootstrap: String,
    pub cluster_id: String,
    pub node_id: i32,
    pub http: Option<String>,
    /// A link to the console, for people.
    pub console: Option<String>,
    /// Every listener with its address.
    pub listeners: Vec<(String, String)>,
}

/// Why a broker does not run.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("no thread for a broker: {0}")]
    Thread(#[from] std::io::Error),
    /// The broker's thread is gone, which is a bug of the broker: its panic message is on stderr.
    #[error("the broker's thread ended unexpectedly")]
    Gone,
}

/// How a broker ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// As SIGTERM: what was accepted is answered, logs are flushed and closed.
    Clean,
    /// At once, without a flush.
    Abrupt,
}

/// Tells of a start, once.
pub type Ready = oneshot::Receiver<Result<Started, NodeError>>;

/// What a running broker is asked to do.
#[derive(Debug)]
enum Order {
    /// Say so, and stand still until the other end is dropped.
    Freeze(oneshot::Sender<()>, mpsc::Receiver<()>),
    /// For one topic, what is due after so long.
    Later(String, Duration, oneshot::Sender<bool>),
}

/// One broker, running or not.
#[derive(Debug)]
pub struct Node {
    host: Option<Host>,
    /// What it is started with the next time.
    pub options: BrokerOptions,
    pub started: Started,
    faults: Option<Arc<Faults>>,
}

#[derive(Debug)]
struct Host {
    end: Option<oneshot::Sender<End>>,
    orders: orders::UnboundedSender<Order>,
    /// Dropped, it ends a freeze.
    frozen: Option<mpsc::Sender<()>>,
    still: Option<oneshot::Receiver<()>>,
    halted: watch::Receiver<Option<String>>,
    thread: Option<JoinHandle<()>>,
}

impl Started {
    /// What a broker in any process tells.
    #[must_use]
    pub fn of(broker: &Broker) -> Self {
        let listeners = broker.listeners().iter();
        Self {
            bootstrap: broker.bootstrap(),
            cluster_id: broker.cluster_id(),
            node_id: broker.node_id().0,
            http: broker.http_address().map(|address| address.to_string()),
            console: broker.console_link(),
            listeners: listeners.map(|(name, at)| (name.to_string(), at.to_string())).collect(),
        }
    }

    /// Where the listener of this name is.
    #[must_use]
    pub fn address(&self, listener: &str) -> Option<&str> {
        let of = self.listeners.iter().find(|(name, _)| name == listener);
        of.map(|(_, address)| address.as_str())
    }
}

/// Starts brokers side by side, since those that form a cluster wait for each other.
///
/// # Errors
/// Whatever keeps the first of them from starting that fails: the others would wait for it for ever.
pub async fn start_all(
    options: Vec<BrokerOptions>,
    faults: Option<&Arc<Faults>>,
) -> Result<Vec<Node>, NodeError> {
    let spawned = options.iter().map(|options| Host::spawn(options.clone(), faults.cloned()));
    let (hosts, ready): (Vec<_>, Vec<_>) =
        spawned.collect::<Result<Vec<_>, _>>()?.into_iter().unzip();
    let started = all_started(ready).await?;
    let nodes = hosts.into_iter().zip(options).zip(started).map(|((host, options), started)| {
        Node { host: Some(host), options, started, faults: faults.cloned() }
    });
    Ok(nodes.collect())
}

/// The first that fails ends the wait.
async fn all_started(ready: Vec<Ready>) -> Result<Vec<Started>, NodeError> {
    let each = ready.into_iter().map(async |ready| ready.await.map_err(|_| NodeError::Gone)?);
    futures_util::future::try_join_all(each).await
}

/// Starts every broker again that was ended, on its data and ports.
///
/// # Errors
/// Whatever keeps one from starting; it may be tried again.
pub async fn restart_ended(nodes: &mut [Node]) -> Result<(), NodeError> {
    let (mut starting, mut readies) = (Vec::new(), Vec::new());
    for (at, node) in nodes.iter_mut().enumerate().filter(|(_, node)| node.host.is_none()) {
        let (host, ready) = Host::spawn(node.again(), node.faults.clone())?;
        node.host = Some(host);
        starting.push(at);
        readies.push(ready);
    }
    match all_started(readies).await {
        Ok(started) => {
            for (at, started) in starting.into_iter().zip(started) {
                nodes[at].started = started;
            }
            Ok(())
        }
        Err(error) => {
            for at in starting {
                nodes[at].ended(End::Abrupt).await;
            }
            Err(error)
        }
    }
}

impl Node {
    /// The options for a start after the first one: the same port, and other random values.
    fn again(&self) -> BrokerOptions {
        let mut options = self.options.clone();
        let values = &mut options.config.static_values;
        // Clients come back to the port that they know.
        let listeners = values.get("listeners").map_or("", String::as_str);
        let listeners: Vec<String> = listeners
            .split(',')
            .map(|of| {
                let name = of.split("://").next().unwrap_or_default();
                let address = self.started.address(name);
                address.map_or_else(|| of.to_owned(), |address| format!("{name}://{address}"))
            })
            .collect();
        values.insert("listeners".to_owned(), listeners.join(","));
        let http = self.started.http.as_ref().zip(values.get_mut("ottla.http.listener"));
        if let Some((address, asked)) = http {
            let scheme = asked.split_once("://").map(|(scheme, _)| format!("{scheme}://"));
            *asked = scheme.unwrap_or_default() + address;
        }
        options.seed = options.seed.map(|seed| seed.wrapping_add(1));
        options
    }

    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.host.is_some()
    }

    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.host.as_ref().is_some_and(|host| host.frozen.is_some())
    }

    /// Ends it, where it runs, and waits until it is gone.
    pub fn end(&mut self, how: End) {
        if let Some(mut host) = self.host.take() {
            host.end(how);
        }
    }

    /// The same for whoever runs beside others: no thread stands still meanwhile.
    pub async fn ended(&mut self, how: End) {
        if let Some(mut host) = self.host.take() {
            host.tell(how);
            // Whoever would tell of a halt is gone with the broker's thread.
            while host.halted.changed().await.is_ok() {}
            host.join();
        }
    }

    /// Has it stand still, as SIGSTOP does: its sockets take bytes and nobody reads them.
    pub fn freeze(&mut self) {
        if let Some(host) = self.host.as_mut().filter(|host| host.frozen.is_none()) {
            let (thaw, until) = mpsc::channel();
            let (tell, still) = oneshot::channel();
            // One that has just ended by itself stands still anyway.
            let _gone = host.orders.send(Order::Freeze(tell, until));
            (host.frozen, host.still) = (Some(thaw), Some(still));
        }
    }

    /// Completes once a freeze has reached the broker.
    pub async fn stands_still(&mut self) {
        if let Some(still) = self.host.as_mut().and_then(|host| host.still.take()) {
            // An error means that it has ended.
            let _gone = still.await;
        }
    }

    /// Lets it go on after [`Self::freeze`].
    pub(crate) fn thaw(&mut self) {
        if let Some(host) = &mut self.host {
            host.frozen = None;
        }
    }

    /// Starts it again after any end, on the same data and ports, and waits until it serves. One that
    /// stands still goes on.
    ///
    /// # Errors
    /// Whatever keeps it from starting.
    pub async fn start(&mut self) -> Result<(), NodeError> {
        if let Some(ready) = self.begin().await? {
            self.started = ready.await.map_err(|_| NodeError::Gone)??;
        }
        Ok(())
    }

    /// The same without the wait; `None` where it goes on.
    pub(crate) async fn begin(&mut self) -> Result<Option<Ready>, NodeError> {
        if self.is_frozen() {
            self.thaw();
            return Ok(None);
        }
        self.ended(End::Abrupt).await;
        let (host, ready) = Host::spawn(self.again(), self.faults.clone())?;
        self.host = Some(host);
        Ok(Some(ready))
    }

    /// Does for one topic now what would be due after so long; false where it has none of that name.
    ///
    /// # Errors
    /// The broker does not run.
    pub async fn later(&self, topic: &str, by: Duration) -> Result<bool, NodeError> {
        let host = self.host.as_ref().ok_or(NodeError::Gone)?;
        let (tell, told) = oneshot::channel();
        let order = Order::Later(topic.to_owned(), by, tell);
        host.orders.send(order).map_err(|_| NodeError::Gone)?;
        told.await.map_err(|_| NodeError::Gone)
    }

    /// Completes when the broker ended by itself, with its reason; `None` when it was ended.
    pub async fn halted(&self) -> Option<String> {
        let mut halted = self.host.as_ref()?.halted.clone();
        halted.wait_for(Option::is_some).await.ok()?.clone()
    }
}

impl Host {
    fn spawn(
        options: BrokerOptions,
        faults: Option<Arc<Faults>>,
    ) -> Result<(Self, Ready), NodeError> {
        let (end, ended) = oneshot::channel();
        let (halt, halted) = watch::channel(None);
        let (orders, ordered) = orders::unbounded_channel();
        let (tell, ready) = oneshot::channel();
        // One worker beside the thread itself: no more idle threads than a test can afford.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread =
            std::thread::Builder::new().name("ottla-test".to_owned()).spawn(move || {
                let reason = runtime.block_on(serve(options, faults, tell, (ended, ordered)));
                // Its sockets are closed with the runtime: whoever is told finds nobody there.
                drop(runtime);
                // Nobody may wait for it.
                let _unheard = halt.send(reason);
            })?;
        let host = Self {
            end: Some(end),
            orders,
            frozen: None,
            still: None,
            halted,
            thread: Some(thread),
        };
        Ok((host, ready))
    }

    /// Ends the broker and waits until it is gone.
    fn end(&mut self, how: End) {
        self.tell(how);
        self.join();
    }

    fn tell(&mut self, how: End) {
        if let Some(end) = self.end.take() {
            // An error means that the thread has ended by itself, because the start failed.
            let _gone = end.send(how);
        }
        // It hears of its end before anything else, as a stopped process does of SIGKILL.
        self.frozen = None;
    }

    fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            // A panic of the broker's thread was printed there and must not hide the test's own.
            let _panicked = thread.join();
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.end(End::Abrupt);
    }
}

type Told = (oneshot::Receiver<End>, orders::UnboundedReceiver<Order>);

/// Runs a broker to its end; gives the reason when it ended by itself.
async fn serve(
    options: BrokerOptions,
    faults: Option<Arc<Faults>>,
    ready: oneshot::Sender<Result<Started, NodeError>>,
    (mut ended, mut ordered): Told,
) -> Option<String> {
    // A broker of several waits for the others as it starts, and may be ended or frozen meanwhile.
    let mut starting = Box::pin(Broker::start_under_test(options, faults));
    let broker = loop {
        tokio::select! {
            started = &mut starting => match started {
                Ok(broker) => break broker,
                Err(error) => {
                    let _unheard = ready.send(Err(error.into()));
                    return None;
                }
            },
            _ = &mut ended => return None,
            Some(order) = ordered.recv() => match order {
                Order::Freeze(tell, until) => stand_still(tell, &until),
                Order::Later(_, _, tell) => {
                    let _unheard = tell.send(false);
                }
            },
        }
    };
    drop(starting);
    broker.allow_local_console_access();
    let _unheard = ready.send(Ok(Started::of(&broker)));
    loop {
        tokio::select! {
            biased;
            how = &mut ended => {
                if let Ok(End::Clean) = how {
                    broker.shutdown().await;
                }
                return None;
            }
            // As the process would end: at once.
            reason = broker.halted() => return Some(reason),
            Some(order) = ordered.recv() => match order {
                Order::Freeze(tell, until) => stand_still(tell, &until),
                Order::Later(topic, by, tell) => {
                    let _unheard = tell.send(broker.later(&topic, by).await);
                }
            },
        }
    }
}

/// The thread stands still, and all that the broker has to do with it.
fn stand_still(tell: oneshot::Sender<()>, until: &mpsc::Receiver<()>) {
    let _unheard = tell.send(());
    // An error is how it ends.
    let _thawed = until.recv();
}
