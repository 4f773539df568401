//! [`Combiner`]: collects the calls of many partitions, so that one request to the source carries them all.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ottla_client::Client;
use ottla_mirroring_model::admin::Problem;
use ottla_platform::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use crate::context::spawn;
use crate::fetch::local_problem;

/// Requests that are not full follow each other after a quarter of a round trip, within these limits.
const SPACING: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(50);

/// What one partition adds to a request.
pub(crate) trait Query: Sized + Send + Sync + 'static {
    type Answer: Send + 'static;
    /// Each slot has one request in flight.
    const SLOTS: Range<u8>;
    /// A request has at least one query, and further ones up to this weight.
    const WEIGHT_MAX: usize;

    fn weight(&self) -> usize;

    /// Returns a result for each call.
    fn send<'a>(
        to: Destination<'a>,
        calls: &'a [Call<Self>],
    ) -> BoxFuture<'a, Vec<Result<Self::Answer, Problem>>>;
}

#[derive(Clone, Copy)]
pub(crate) struct Destination<'a> {
    pub(crate) client: &'a Client,
    pub(crate) broker: i32,
    pub(crate) slot: u8,
}

pub(crate) struct Call<Q: Query> {
    pub(crate) query: Q,
    reply: oneshot::Sender<Result<Q::Answer, Problem>>,
}

impl<Q: Query> Call<Q> {
    /// The query, unless its worker has stopped, as after a leader change.
    pub(crate) fn if_wanted(&self) -> Option<&Q> {
        (!self.reply.is_closed()).then_some(&self.query)
    }
}

struct Waiting<Q: Query> {
    calls: Mutex<VecDeque<Call<Q>>>,
    added: Notify,
}

pub(crate) struct Combiner<Q: Query> {
    waiting: Arc<Waiting<Q>>,
    _task: JoinSet<()>,
}

impl<Q: Query> std::fmt::Debug for Combiner<Q> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Combiner").finish_non_exhaustive()
    }
}

impl<Q: Query> Combiner<Q> {
    pub(crate) fn new(clock: &Clock, client: &Arc<Client>, broker: i32) -> Self {
        let waiting = Arc::new(Waiting { calls: Mutex::default(), added: Notify::new() });
        let (shared, clock, client) = (Arc::clone(&waiting), Arc::clone(clock), Arc::clone(client));
        Self { waiting, _task: spawn(async move { shared.serve(&clock, &client, broker).await }) }
    }

    pub(crate) async fn call(&self, query: Q) -> Result<Q::Answer, Problem> {
        let (reply, answer) = oneshot::channel();
        self.waiting.calls.lock().push_back(Call { query, reply });
        self.waiting.added.notify_one();
        answer.await.map_err(local_problem)?
    }
}

impl<Q: Query> Waiting<Q> {
    async fn serve(&self, clock: &Clock, client: &Client, broker: i32) {
        let (mut running, mut free) = (FuturesUnordered::new(), BTreeSet::from_iter(Q::SLOTS));
        let mut due = clock.mono();
        loop {
            let ready = async {
                while self.calls.lock().is_empty() {
                    self.added.notified().await;
                }
                clock.sleep_until(due).await;
            };
            tokio::select! {
                biased;
                Some(slot) = running.next() => drop(free.insert(slot)),
                () = ready, if !free.is_empty() => {
                    let (calls, is_full) = self.take();
                    let slot = free.pop_first().unwrap_or_default();
                    let destination = Destination { client, broker, slot };
                    running.push(answer(destination, calls).map(move |()| slot));
                    let spacing = (client.latency() / 4).clamp(SPACING.start, SPACING.end);
                    due = clock.mono().plus(if is_full { Duration::ZERO } else { spacing });
                }
            }
        }
    }

    /// Also returns whether calls are left.
    fn take(&self) -> (Vec<Call<Q>>, bool) {
        let (mut calls, mut weight) = (self.calls.lock(), 0);
        let fitting = calls.iter().take_while(|call| {
            weight += call.query.weight();
            weight <= Q::WEIGHT_MAX
        });
        let count = fitting.count().max(1);
        (calls.drain(..count).collect(), !calls.is_empty())
    }
}

async fn answer<Q: Query>(to: Destination<'_>, calls: Vec<Call<Q>>) {
    let results = Q::send(to, &calls).await;
    for (call, result) in calls.into_iter().zip(results) {
        drop(call.reply.send(result));
    }
}
