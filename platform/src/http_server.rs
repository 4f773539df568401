//! Serves one HTTP/1 connection, with the timeouts that protect every HTTP port from slow clients.
//!
//! Accepting, TLS and connection limits are the caller's.

use std::convert::Infallible;
use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};

use crate::clock::Clock;
use crate::stream::Stream;
use crate::write_timeout::WriteTimeout;

/// The size limit of a request's head on every HTTP port.
///
/// A login accepts 2,048 groups with 64 KiB of names, which take 94 KiB of a Bearer token. The rest is for
/// the other claims and headers. It is no larger because a client can fill it before it has authenticated.
pub const HEAD_BYTES_MAX: usize = 128 << 10;

/// The limits for a request's head.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeadLimits {
    /// Includes the time for which the connection is idle.
    pub timeout: Option<Duration>,
}

/// Serves until the client disconnects, or until `drain` completes and the current request has its response.
///
/// # Errors
/// The connection fails, or the client breaks the protocol or a limit.
pub async fn serve<B, F>(
    stream: Stream,
    clock: Clock,
    limits: HeadLimits,
    drain: impl Future<Output = ()>,
    respond: impl Fn(Request<Incoming>) -> F,
) -> hyper::Result<()>
where
    B: Body<Error: Error + Send + Sync> + 'static,
    F: Future<Output = Response<B>>,
{
    let mut builder = http1::Builder::new();
    // Without `writev`, hyper may copy a response into a buffer of its own, outside any memory budget.
    builder.timer(TokioTimer::new()).header_read_timeout(limits.timeout).writev(true);
    builder.max_buf_size(HEAD_BYTES_MAX);
    let service = service_fn(move |request| respond(request).map(Ok::<_, Infallible>));
    let stream = TokioIo::new(WriteTimeout::new(stream, clock));
    let mut serving = pin!(builder.serve_connection(stream, service));
    tokio::select! {
        biased;
        result = serving.as_mut() => return result,
        () = drain => serving.as_mut().graceful_shutdown(),
    }
    serving.await
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;
    use crate::clock::SystemClock;

    async fn response_to_token(bytes: usize) -> String {
        let (mut client, server) = duplex(4_096);
        let (stream, clock) = (Stream::Custom(Box::new(server)), SystemClock::shared());
        let respond = |_: Request<Incoming>| ready(Response::new(String::new()));
        let serving = Box::pin(serve(stream, clock, HeadLimits::default(), pending(), respond));
        let requesting = async {
            let token = "a".repeat(bytes);
            let head = "GET / HTTP/1.1\r\nConnection: close\r\nAuthorization: Bearer";
            let request = format!("{head} {token}\r\n\r\n");
            // The server does not read all of a head that is too long.
            let _closed = client.write_all(request.as_bytes()).await;
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            response
        };
        let (_ended, response) = tokio::join!(serving, requesting);
        response
    }

    #[tokio::test]
    async fn a_token_with_the_most_groups_fits_in_a_head() {
        // JSON adds two quotes and a comma to each name, and base64 a third to all claims.
        let (groups, other_claims) = (65_536 + 3 * 2_048, 16_384);
        let response = response_to_token((groups + other_claims) * 4 / 3).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }

    #[tokio::test]
    async fn a_longer_head_is_refused() {
        let response = response_to_token(2 * HEAD_BYTES_MAX).await;
        assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    }
}
