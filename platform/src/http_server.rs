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

/// The limits for a request's head.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeadLimits {
    /// Includes the time for which the connection is idle.
    pub timeout: Option<Duration>,
    /// Defaults to about 400 KiB.
    pub bytes_max: Option<usize>,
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
    if let Some(bytes_max) = limits.bytes_max {
        builder.max_buf_size(bytes_max);
    }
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
