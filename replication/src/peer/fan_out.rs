//! Sends a request to many Raft groups at a limited rate.
//!
//! Thousands of heartbeats at once would queue on the peer links until all of them time out, and would delay
//! the brokers' own heartbeats until the brokers suspect each other.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};

const BATCH_SIZE: usize = 128;
const BATCH_PAUSE: Duration = Duration::from_millis(25);
/// A group on a hanging disk must not delay the next batches for longer.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the requests in batches, the first one immediately.
pub(super) async fn in_batches(mut requests: Vec<BoxFuture<'static, ()>>) {
    for (index, batch) in requests.chunks_mut(BATCH_SIZE).enumerate() {
        if index > 0 {
            tokio::time::sleep(BATCH_PAUSE).await;
        }
        let _timed_out = tokio::time::timeout(BATCH_TIMEOUT, join_all(batch)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_are_spread_over_time_and_a_stuck_one_stops_no_others() {
        let start = tokio::time::Instant::now();
        let (sender, times) = mpsc::channel();
        let mut requests = vec![std::future::pending().boxed()];
        for sender in vec![sender; 2 * BATCH_SIZE] {
            requests.push(async move { sender.send(start.elapsed()).unwrap() }.boxed());
        }
        in_batches(requests).await;
        let times: Vec<Duration> = times.iter().collect();
        let batches: Vec<usize> = times.chunk_by(Duration::eq).map(<[_]>::len).collect();
        assert_eq!(batches, [BATCH_SIZE - 1, BATCH_SIZE, 1]);
    }
}
