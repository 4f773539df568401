//! [`Transport`] carries the requests of the admin operations, for the CLI and for the console.
//!
//! An operation that takes a transport builds the request and reads the response. The transport chooses the
//! version, and owns timeouts and retries. An operation that ends in `_at` asks the given broker once; its
//! counterpart for a [`Client`] also finds that broker, and follows it when it changes.

use std::ops::Deref;

use futures_util::future::BoxFuture;

use crate::error::ClientError;
use crate::{Client, ConnectionKind, Throttled};

/// Where a request with the response type `A` goes.
#[derive(Debug)]
pub enum Route<A> {
    Any,
    Broker(i32),
    /// This broker, on the connection that group members use.
    GroupCoordinator(i32),
    /// The controller. The function detects NOT_CONTROLLER in a response.
    Controller(fn(&A) -> bool),
}

pub trait Transport {
    /// Operations report an error response as [`ClientError::Rejected`].
    type Error: From<ClientError>;

    /// The timeout to put into a request, so that the broker responds before the transport gives up.
    fn timeout_ms(&self) -> i32;

    /// Sends the request that `build` returns for the chosen version.
    fn send<'a, R: Throttled<Response: Send> + Send + Sync + 'static>(
        &'a self,
        route: Route<R::Response>,
        build: impl Fn(i16) -> R + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<R::Response, Self::Error>>;
}

impl Transport for Client {
    type Error = ClientError;

    fn timeout_ms(&self) -> i32 {
        let timeout = self.options.api_timeout.min(self.options.request_timeout);
        i32::try_from((timeout - timeout / 20).as_millis()).unwrap_or(i32::MAX)
    }

    fn send<'a, R: Throttled<Response: Send> + Send + Sync + 'static>(
        &'a self,
        route: Route<R::Response>,
        build: impl Fn(i16) -> R + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<R::Response, ClientError>> {
        // Boxed, so that the retry loops are compiled once per API.
        let build: Box<dyn Fn(i16) -> R + Send + Sync + 'a> = Box::new(build);
        let timeout = self.options.request_timeout;
        match route {
            Route::Any => Box::pin(self.send_any(build)),
            Route::Broker(id) => Box::pin(self.send_to(id, build)),
            Route::GroupCoordinator(id) => {
                Box::pin(self.send_on(ConnectionKind::Group, id, build, timeout))
            }
            Route::Controller(is_wrong) => Box::pin(self.send_to_controller(build, is_wrong)),
        }
    }
}

impl<P: Deref<Target: Transport>> Transport for P {
    type Error = <P::Target as Transport>::Error;

    fn timeout_ms(&self) -> i32 {
        (**self).timeout_ms()
    }

    fn send<'a, R: Throttled<Response: Send> + Send + Sync + 'static>(
        &'a self,
        route: Route<R::Response>,
        build: impl Fn(i16) -> R + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<R::Response, Self::Error>> {
        (**self).send(route, build)
    }
}
