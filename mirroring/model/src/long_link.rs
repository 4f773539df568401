//! Decides how many connections a backlog uses, and where a partition reads ahead.
//!
//! A connection carries one TCP window per round trip, and Kafka's default is about 200 KB. So a long link
//! needs many connections, and a partition several fetches at once.

use std::time::Duration;

use crate::batches::RawBatch;

pub const CONNECTIONS_MIN: usize = 2;
pub const CONNECTIONS_MAX: usize = 32;
/// Below this round trip, a slow response means a slow disk or CPU, which more connections do not help.
pub const LONG_ROUND_TRIP: Duration = Duration::from_millis(5);

const REQUEST_BYTES_MAX: usize = 4 << 20;
const LONG_REQUEST_BYTES_MAX: usize = 1 << 20;
/// A smaller request would spend most of its time on the round trip.
const REQUEST_BYTES_MIN: usize = 128 << 10;
/// A connection that carries less in a round trip competes with the others for the link's bandwidth.
const WINDOW_TO_GROW: f64 = (48 << 10) as f64;
const WINDOW_TO_SHRINK: f64 = (16 << 10) as f64;

/// A fetch of a backlog.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    /// The number of connections when it began.
    pub connections: usize,
    pub requested_bytes: usize,
    pub bytes: usize,
    pub took: Duration,
}

impl Transfer {
    /// Whether the source had more to send.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.bytes >= self.requested_bytes / 2
    }

    fn window(&self, round_trip: Duration) -> f64 {
        self.bytes as f64 * round_trip.div_duration_f64(self.took.max(round_trip))
    }

    /// Whether further connections would add to the rate.
    #[must_use]
    pub fn needs_connections(&self, round_trip: Duration) -> bool {
        round_trip >= LONG_ROUND_TRIP && self.is_full() && self.window(round_trip) >= WINDOW_TO_GROW
    }
}

/// The connections of a backlog to one source broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connections {
    count: usize,
    /// The source has refused more.
    allowed: usize,
    /// A response has a whole batch, however little was requested.
    response_bytes_min: usize,
    /// The shortest that a connection has seen.
    round_trip: Option<Duration>,
}

impl Default for Connections {
    fn default() -> Self {
        Self {
            count: CONNECTIONS_MIN,
            allowed: CONNECTIONS_MAX,
            response_bytes_min: REQUEST_BYTES_MIN,
            round_trip: None,
        }
    }
}

impl Connections {
    #[must_use]
    pub const fn count(&self) -> usize {
        self.count
    }

    /// `budget` is for the requests of all connections together.
    #[must_use]
    pub fn request_bytes(&self, budget: usize) -> usize {
        let is_long = self.round_trip >= Some(LONG_ROUND_TRIP);
        (budget / self.count)
            .clamp(4_096, if is_long { LONG_REQUEST_BYTES_MAX } else { REQUEST_BYTES_MAX })
    }

    pub fn on_connected(&mut self, round_trip: Duration) {
        self.round_trip = Some(self.round_trip.map_or(round_trip, |known| known.min(round_trip)));
    }

    /// The connection with this index, counted from 0, could not be opened.
    pub fn on_refused(&mut self, index: usize) {
        self.allowed = self.allowed.min(index).max(CONNECTIONS_MIN);
        self.count = self.count.min(self.allowed);
    }

    pub fn on_idle(&mut self) {
        *self = Self { round_trip: self.round_trip, ..Self::default() };
    }

    pub fn on_transfer(&mut self, transfer: Transfer, budget: usize) {
        let round_trip = self.round_trip.unwrap_or_default();
        if transfer.connections != self.count || !transfer.is_full() {
            return;
        }
        if transfer.bytes > transfer.requested_bytes {
            self.response_bytes_min = transfer.bytes.max(REQUEST_BYTES_MIN);
        }
        let wanted = if transfer.needs_connections(round_trip) {
            self.count * 4
        } else if transfer.window(round_trip) < WINDOW_TO_SHRINK {
            self.count / 2
        } else {
            self.count
        };
        self.count =
            wanted.min(self.allowed).min(budget / self.response_bytes_min).max(CONNECTIONS_MIN);
    }

    /// How many fetches each of so many lagging partitions may have besides its next one.
    #[must_use]
    pub fn fetches_ahead(&self, partitions: usize) -> usize {
        if self.count == CONNECTIONS_MIN { 0 } else { self.count.div_ceil(partitions.max(1)) - 1 }
    }
}

/// The distance between a partition's concurrent fetches, and the size of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stride {
    pub offsets: i64,
    pub bytes: usize,
}

impl Stride {
    /// Assumes that the next batches are like these. Fetches overlap a little, because a gap between two
    /// costs a further fetch.
    #[must_use]
    pub fn after(batches: &[RawBatch], request_bytes: usize) -> Option<Self> {
        let offsets =
            batches.last()?.header.next_offset().since(batches.first()?.header.base_offset);
        let batch_bytes =
            batches.iter().map(|one| one.header.size()).sum::<usize>() / batches.len();
        let fitting = (request_bytes / batch_bytes).max(1);
        let stride = if fitting < 4 { fitting } else { fitting - 1 - fitting / 16 };
        // Kafka fills a response with a part of the next batch, but always sends the first one whole.
        let bytes = if fitting == 1 { 1 } else { fitting * batch_bytes / 32 * 33 };
        Some(Self { offsets: (offsets * stride as i64 / batches.len() as i64).max(1), bytes })
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Offset;

    use super::*;
    use crate::batches::tests::fetched;

    const BUDGET: usize = 32 << 20;

    /// The connections after some transfers over a link with this bandwidth, from a Kafka with its defaults.
    fn settle(
        round_trip_ms: u64,
        bytes_per_second: f64,
        batch_bytes: usize,
        budget: usize,
    ) -> usize {
        let (mut connections, round_trip) =
            (Connections::default(), Duration::from_millis(round_trip_ms));
        connections.on_connected(round_trip);
        for _ in 0..10 {
            let (count, requested_bytes) = (connections.count(), connections.request_bytes(budget));
            let rate = (bytes_per_second / count as f64).min(180e3 / round_trip.as_secs_f64());
            let bytes = requested_bytes.max(batch_bytes);
            let took = round_trip + Duration::from_secs_f64(bytes as f64 / rate);
            connections
                .on_transfer(Transfer { connections: count, requested_bytes, bytes, took }, budget);
        }
        connections.count()
    }

    #[test]
    fn connections_are_added_only_while_the_window_is_the_limit() {
        assert_eq!(settle(150, 1e9, 1, BUDGET), CONNECTIONS_MAX);
        assert_eq!(settle(150, 2e6, 1, BUDGET), 8, "the bandwidth is used up");
        assert_eq!(settle(150, 2e5, 1, BUDGET), CONNECTIONS_MIN);
        assert_eq!(settle(1, 1e9, 1, BUDGET), CONNECTIONS_MIN);
    }

    #[test]
    fn the_responses_of_all_connections_fit_the_budget() {
        assert_eq!(settle(150, 1e9, 1, 2 << 20), 16);
        assert_eq!(settle(150, 1e9, 1 << 20, 8 << 20), 8);
    }

    #[test]
    fn a_refused_connection_is_not_tried_again_before_the_backlog_ends() {
        let mut connections = Connections::default();
        connections.on_connected(Duration::from_millis(150));
        let took = Duration::from_millis(500);
        let full =
            |connections| Transfer { connections, requested_bytes: 1 << 20, bytes: 1 << 20, took };
        connections.on_transfer(full(2), BUDGET);
        connections.on_refused(5);
        connections.on_transfer(full(5), BUDGET);
        assert_eq!((connections.count(), connections.fetches_ahead(2)), (5, 2));
        connections.on_idle();
        assert_eq!((connections.count(), connections.fetches_ahead(1)), (2, 0));
    }

    #[test]
    fn fetches_ahead_overlap_unless_each_has_few_batches() {
        let batches = fetched("0:a=1 1:b=2 2:c=3", 3).batches(Offset(0)).unwrap();
        let size = batches[0].header.size();
        assert_eq!(Stride::after(&batches, size / 2), Some(Stride { offsets: 1, bytes: 1 }));
        assert_eq!(Stride::after(&batches, 3 * size).unwrap().offsets, 3);
        assert_eq!(Stride::after(&batches, 64 * size).unwrap().offsets, 59);
        assert_eq!(Stride::after(&[], size), None);
    }
}
