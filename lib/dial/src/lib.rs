//! Opens a TCP connection to the first of a host's addresses that responds.
//!
//! Attempts overlap as in RFC 8305, so an address that drops packets does not hide the others. Callers set
//! the timeout.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;

/// How long an attempt runs alone before the next address is tried too.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to `host:port`.
///
/// # Errors
/// The name cannot be resolved, or as [`connect_any`].
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let resolved = tokio::net::lookup_host(address).await?.collect();
    connect_any(resolved).await
}

/// Connects to one of the addresses, preferring the first.
///
/// # Errors
/// The last error, once all attempts have failed.
pub async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    first_success(addresses.into_iter().map(TcpStream::connect).collect()).await
}

async fn first_success<T>(attempts: Vec<impl Future<Output = io::Result<T>>>) -> io::Result<T> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "resolves to no address");
    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: (u64, bool) = (120_000, false);

    /// Each address responds after so many milliseconds. Returns the one that connected, and when.
    async fn winner(addresses: &[(u64, bool)]) -> (Option<usize>, u128) {
        let start = tokio::time::Instant::now();
        let attempts =
            addresses.iter().copied().enumerate().map(|(index, (millis, accepts))| async move {
                tokio::time::sleep(Duration::from_millis(millis)).await;
                if accepts { Ok(index) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
            });
        (first_success(attempts.collect()).await.ok(), start.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_address_that_accepts_is_used() {
        assert_eq!(winner(&[SILENT, SILENT, (10, true)]).await, (Some(2), 510));
        assert_eq!(winner(&[(10, false), (10, true)]).await, (Some(1), 20));
        assert_eq!(winner(&[(900, true), (10, false)]).await, (Some(0), 900));
        assert_eq!(winner(&[(10, false), (10, false)]).await, (None, 20));
        assert_eq!(winner(&[]).await, (None, 0));
    }
}
