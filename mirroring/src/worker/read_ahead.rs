//! [`ReadAhead`]: a lagging partition's fetches of later offsets, which let it use several connections.
//!
//! Their offsets are guesses. Invariant: a response is used only if it is from the cursor's session, begins
//! at or before the cursor's position and has a batch after it. It then equals a fetch at that position.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::batches::RawBatch;
use ottla_mirroring_model::long_link::Stride;
use ottla_platform::clock::Clock;
use ottla_protocol::model::Offset;

use crate::link::Located;
use crate::pool::{Delivery, Lagging, Pending, Position, Queue};

/// A fetch that takes this long may be waiting for the memory that later responses hold.
const STALL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    fetches: VecDeque<(Offset, Pending)>,
    stride: Option<Stride>,
    source_start: Offset,
    source_end: Offset,
    lagging: Option<Lagging>,
}

impl ReadAhead {
    /// Takes what the last response had. `source` is the range of the source's log.
    pub(super) fn observe(
        &mut self,
        located: &Located,
        batches: &[RawBatch],
        source: std::ops::Range<Offset>,
    ) {
        let pool = &located.pool;
        self.lagging.get_or_insert_with(|| pool.add_lagging());
        self.stride = Stride::after(batches, pool.request_bytes()).or(self.stride);
        (self.source_start, self.source_end) = (source.start, source.end);
    }

    /// Queues fetches beyond the one for `position`.
    fn extend(&mut self, source: &Located, position: Offset) {
        let Some(Stride { offsets, bytes }) = self.stride else { return };
        for _ in self.fetches.len()..source.pool.fetches_ahead() {
            let from =
                self.fetches.back().map_or(position, |(last, _)| position.max(*last)).plus(offsets);
            if from >= self.source_end {
                return;
            }
            let fetch =
                source.pool.fetch(Queue::Ahead, source.target.clone(), Position::at(from, bytes));
            self.fetches.push_back((from, fetch));
        }
    }

    /// Waits for the fetch at `position`, and meanwhile for later ones.
    pub(super) async fn wait(
        &mut self,
        (source, clock): (&Located, &Clock),
        position: Offset,
        mut fetch: Pending,
    ) -> Result<Delivery, Problem> {
        self.extend(source, position);
        if !self.fetches.is_empty()
            && let Some(delivery) = clock.timeout(STALL, fetch.wait()).await
        {
            return delivery;
        }
        self.fetches.clear();
        fetch.wait().await
    }

    /// A response that continues at `position`, if one was guessed.
    pub(super) async fn take(
        &mut self,
        on: (&Located, &Clock),
        position: Offset,
        session: Option<u64>,
    ) -> Option<Delivery> {
        let passed = self.fetches.iter().take_while(|(from, _)| *from <= position).count();
        let (from, fetch) = self.fetches.drain(..passed).next_back()?;
        let delivery = self.wait(on, from, fetch).await.ok()?;
        if Some(delivery.session) != session {
            self.fetches.clear();
            return None;
        }
        // An older log start offset would look like that of a recreated topic.
        let fetched = &delivery.fetched;
        let is_current = fetched.error.is_none() && fetched.log_start >= self.source_start;
        (is_current && fetched.batches(position).is_ok_and(|found| !found.is_empty()))
            .then_some(delivery)
    }
}
