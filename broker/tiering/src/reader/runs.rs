//! One request for all that is left of a segment, where the store is quicker than readers are.
//!
//! A request for each piece costs such a store more than the bytes do, and some send only whole objects
//! without copying them. From any other store several requests at once bring more than one.
//!
//! Owns: which pieces come by a request that is open already, and finding out that this does not pay. Never:
//! tries again: a piece that a run does not bring is fetched by itself. Invariant: no more is taken from a
//! request than was ordered.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Uuid};
use ottla_remote::ObjectKind;
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

use super::Parts;
use super::cache::Piece;
use super::layout::Layout;
use super::pieces::{self, Request};

/// What a run has to bring: about what a consumer takes of one partition. A cloud gives a fifth of it.
const BYTES_PER_SECOND_MIN: f64 = 500e6;
/// How far it may be behind that at its beginning, and at most once it was ahead.
const SLACK_FIRST: Duration = Duration::from_millis(25);
const SLACK_MAX: Duration = Duration::from_millis(100);
/// How long it waits for the next order.
const STAYS: Duration = Duration::from_secs(1);
/// A request that is left costs its connection and what was under way: after one, none is begun for so long.
const REST: Duration = Duration::from_secs(30);

/// A piece that somebody wants of a run.
#[derive(Debug)]
struct Order {
    range: Range<u64>,
    done: oneshot::Sender<Piece>,
}

/// Those that are under way.
#[derive(Debug, Default)]
pub(super) struct Runs(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    open: Vec<Open>,
    rests_until: MonoTime,
}

#[derive(Debug)]
struct Open {
    segment: Uuid,
    /// Where what was ordered ends.
    next: u64,
    orders: UnboundedSender<Order>,
}

impl Runs {
    /// Orders a piece of the run that comes to it next, or of a new one. Where there is none, or it ends
    /// without the piece, the receiver is told nothing.
    pub(super) fn order(
        parts: &Arc<Parts>,
        layout: &Arc<Layout>,
        range: Range<u64>,
    ) -> oneshot::Receiver<Piece> {
        let (done, piece) = oneshot::channel();
        let (segment, most) = (layout.segment.id, parts.source.runs_max());
        if most == 0 || layout.stored.is_some() || parts.cache.range(segment, range.start).is_some()
        {
            return piece;
        }
        let mut known = parts.runs.0.lock();
        known.open.retain(|run| !run.orders.is_closed());
        let (is_resting, count) = (parts.source.now() < known.rests_until, known.open.len());
        let leads_here = |run: &&mut Open| (run.segment, run.next) == (segment, range.start);
        if let Some(run) = known.open.iter_mut().find(leads_here) {
            run.next = range.end;
            let _ended = run.orders.send(Order { range, done });
        } else if !is_resting && count < most && range.end < layout.segment.bytes {
            let (orders, ordered) = mpsc::unbounded_channel();
            known.open.push(Open { segment, next: range.end, orders });
            tokio::spawn(run(
                Arc::clone(parts),
                Arc::clone(layout),
                Order { range, done },
                ordered,
            ));
        }
        piece
    }

    fn rest(&self, now: MonoTime) {
        self.0.lock().rests_until = now.plus(REST);
    }
}

/// Brings what is ordered, up to the end of the segment or for as long as it goes well.
async fn run(
    parts: Arc<Parts>,
    layout: Arc<Layout>,
    mut order: Order,
    mut ordered: UnboundedReceiver<Order>,
) {
    let (source, size) = (&parts.source, layout.segment.bytes);
    let name = layout.segment.name(ObjectKind::Log);
    let (mut request, mut slack) = (Request::up_to(&name, size), SLACK_FIRST);
    loop {
        let (Order { range, done }, begun) = (order, source.now());
        let takes =
            Duration::from_secs_f64((range.end - range.start) as f64 / BYTES_PER_SECOND_MIN);
        let (due, is_last) = (begun.plus(slack + takes), range.end >= size);
        let mut coming = pin!(pieces::take_from(&parts, &layout, &mut request, range));
        let piece = tokio::select! {
            biased;
            piece = &mut coming => piece,
            () = source.sleep_until(due) => {
                // Those that wait behind it are quicker by themselves.
                parts.runs.rest(due);
                ordered.close();
                while ordered.try_recv().is_ok() {}
                coming.await
            }
        };
        let Some(piece) = piece else { break };
        let now = source.now();
        parts.trails.fetched_in(now.since(begun));
        let _gone = done.send(piece);
        if is_last {
            return;
        }
        slack = due.since(now).min(SLACK_MAX);
        order = tokio::select! {
            biased;
            next = ordered.recv() => match next {
                Some(next) => next,
                None => break,
            },
            () = source.sleep_until(now.plus(STAYS)) => break,
        };
    }
    parts.runs.rest(source.now());
}
