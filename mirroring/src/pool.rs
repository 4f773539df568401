//! Combines the requests of many partitions on the connections to one source broker.
//!
//! Partitions that lag have their own connections, so that they do not delay those that are caught up. So do
//! a reversal's writes, and ListOffsets waits behind none of them.
//! Invariant: a response holds its permit and its memory until every partition has dropped its part.

mod fetcher;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ottla_client::Client;
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::batches::Fetched;
use ottla_mirroring_model::long_link::{CONNECTIONS_MAX, CONNECTIONS_MIN, Connections};
use ottla_platform::memory::Reservation;
use ottla_protocol::model::{Offset, Timestamp};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot, watch};
use tokio::task::JoinSet;

use self::fetcher::Fetcher;
use crate::budget::Budget;
use crate::context::spawn;
use crate::fetch::{self, Target};
use crate::memory::SourceShare;
use crate::offsets::Offsets;
use crate::writes::Writes;

/// For the requests of all connections of a backlog.
const BACKLOG_BYTES_MAX: usize = CONNECTIONS_MAX << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    CaughtUp,
    Backlog,
    /// A backlog's later offsets, one partition in each request.
    Ahead,
    /// With `read_committed`, for comparisons.
    Committed,
}

/// A partition's part of a response.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) fetched: Fetched,
    /// Changes with every new connection, because the source may have restarted.
    pub(crate) session: u64,
    pub(crate) queue: Queue,
    /// A time before the request was sent.
    pub(crate) asked: Timestamp,
    _permit: Arc<(Option<OwnedSemaphorePermit>, Reservation)>,
}

/// Where to fetch. The pool chooses, because the session may change while a partition waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) session: Option<u64>,
    pub(crate) next: Offset,
    /// In any other session.
    pub(crate) recheck: Offset,
    /// The partition has spent its last turn on a recheck.
    pub(crate) keeps_turn: bool,
    /// How much the partition needs, if that is known. It is raised until a batch fits.
    pub(crate) bytes: Option<usize>,
}

impl Position {
    /// The same in every session.
    pub(crate) const fn at(offset: Offset, bytes: usize) -> Self {
        Self { session: None, next: offset, recheck: offset, keeps_turn: false, bytes: Some(bytes) }
    }
}

/// A fetch that was queued. Dropping it withdraws it.
#[derive(Debug)]
pub(crate) struct Pending(oneshot::Receiver<Result<Delivery, Problem>>);

impl Pending {
    /// Can be cancelled and called again.
    pub(crate) async fn wait(&mut self) -> Result<Delivery, Problem> {
        (&mut self.0).await.map_err(fetch::local_problem)?
    }
}

#[derive(Debug)]
struct Waiter {
    target: Target,
    from: Position,
    reply: oneshot::Sender<Result<Delivery, Problem>>,
}

#[derive(Debug, Default)]
struct Waiters {
    queue: VecDeque<Waiter>,
    in_flight: usize,
    /// The last response had no space for more records.
    was_full: bool,
}

#[derive(Debug)]
struct Shared {
    budget: Arc<Budget>,
    client: Arc<Client>,
    broker: i32,
    memory: SourceShare,
    /// By [`Queue`].
    waiters: [Mutex<Waiters>; 4],
    poll_added: Notify,
    backlog_added: Notify,
    connections: watch::Sender<Connections>,
    session: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Pool {
    shared: Arc<Shared>,
    pub(crate) offsets: Offsets,
    pub(crate) writes: Writes,
    lagging: Arc<()>,
    _tasks: [JoinSet<()>; 2],
}

/// Counts a partition as lagging while it exists.
#[derive(Debug)]
pub(crate) struct Lagging {
    _count: Arc<()>,
}

impl Pool {
    pub(crate) fn new(budget: Arc<Budget>, client: Arc<Client>, broker: i32) -> Self {
        let (waiters, poll_added, backlog_added, connections, session) = Default::default();
        let parts = &budget.context.parts;
        let memory = parts.memory.add_source();
        let offsets = Offsets::new(&parts.clock, &client, broker);
        let writes = Writes::new(&parts.clock, &client, broker);
        let shared = Arc::new(Shared {
            budget,
            client,
            broker,
            memory,
            waiters,
            poll_added,
            backlog_added,
            connections,
            session,
        });
        let poll = spawn(Fetcher::new(Arc::clone(&shared), None).run());
        let _tasks = [poll, spawn(Arc::clone(&shared).run_backlog())];
        Self { shared, offsets, writes, lagging: Arc::default(), _tasks }
    }

    pub(crate) fn client(&self) -> &Arc<Client> {
        &self.shared.client
    }

    pub(crate) fn fetch(&self, queue: Queue, target: Target, from: Position) -> Pending {
        let (reply, response) = oneshot::channel();
        let push = if from.keeps_turn { VecDeque::push_front } else { VecDeque::push_back };
        push(&mut self.shared.waiters[queue as usize].lock().queue, Waiter { target, from, reply });
        self.shared.added(queue).notify_one();
        Pending(response)
    }

    pub(crate) fn add_lagging(&self) -> Lagging {
        Lagging { _count: Arc::clone(&self.lagging) }
    }

    /// How many fetches a lagging partition may have in [`Queue::Ahead`].
    pub(crate) fn fetches_ahead(&self) -> usize {
        self.shared.connections.borrow().fetches_ahead(Arc::strong_count(&self.lagging) - 1)
    }

    pub(crate) fn request_bytes(&self) -> usize {
        let budget = self.shared.backlog_bytes();
        self.shared.connections.borrow().request_bytes(budget)
    }
}

impl Shared {
    const fn added(&self, queue: Queue) -> &Notify {
        if matches!(queue, Queue::CaughtUp) { &self.poll_added } else { &self.backlog_added }
    }

    /// Under a throttle, the requests are for two thirds of a second.
    fn backlog_bytes(&self) -> usize {
        let by_rate = self.budget.rate().map_or(usize::MAX, |rate| (rate / 1.5) as usize);
        by_rate.min(CONNECTIONS_MIN * self.memory.fetch_bytes_max()).min(BACKLOG_BYTES_MAX)
    }

    fn update_connections(&self, update: impl FnOnce(&mut Connections)) {
        self.connections.send_if_modified(|connections| {
            let before = connections.count();
            update(connections);
            connections.count() != before
        });
    }

    /// Starts a fetcher for each connection that is ever wanted.
    async fn run_backlog(self: Arc<Self>) {
        let (mut wanted, mut fetchers) = (self.connections.subscribe(), Vec::new());
        while wanted.wait_for(|wanted| wanted.count() > fetchers.len()).await.is_ok() {
            fetchers.push(spawn(Fetcher::new(Arc::clone(&self), Some(fetchers.len())).run()));
        }
    }
}
