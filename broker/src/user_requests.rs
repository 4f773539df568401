//! Runs the Kafka requests that the console and the REST API send for a user: here like those of a
//! connection, and on another broker in an envelope that names the user.
//!
//! It records the user's throttle. The console then waits, and the REST API refuses the next request.

pub(crate) mod registry;

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use ottla_console::SearchFilter;
use ottla_protocol::frame;
use ottla_protocol::model::MonoTime;
use ottla_user_client::UserRequest;

use crate::api::dispatch::{self, ClientIdCache, RequestMemory};
use crate::api::forwarding::user::{limit_response, response_bytes_max, to_broker};
use crate::api::handler::Outcome;
use crate::client_session::ConnectionInfo;
use crate::platform::background::BackgroundThread;
use crate::services::Services;

/// Sends requests as one user.
#[derive(Clone, Debug)]
pub(crate) struct UserSender {
    pub(crate) services: Arc<Services>,
    pub(crate) connection: Arc<ConnectionInfo>,
    /// For quotas and logs.
    pub(crate) client_id: &'static str,
}

/// What only the console asks for. See [`ottla_console::ConsoleRequest`].
#[derive(Debug, Default)]
pub(crate) struct Search {
    pub(crate) thread: Option<BackgroundThread>,
    pub(crate) filter: Option<SearchFilter>,
}

impl UserSender {
    /// When the user's throttle ends, whichever of its sessions caused it.
    pub(crate) fn throttled_until(&self) -> Option<MonoTime> {
        let now = self.services.clock.mono();
        self.services.user_requests.throttled_until(self.client_id, self.user(), now)
    }

    /// Returns the whole response frame.
    ///
    /// # Errors
    /// The reason why there is no response.
    pub(crate) async fn send(&self, request: UserRequest, search: Search) -> Result<Bytes, String> {
        let Self { services, connection, client_id } = self;
        let _throttle = RecordThrottle(self);
        if let Some(node) = request.node.filter(|node| *node != services.node_id) {
            return to_broker(services, connection, (node, client_id), request, search.filter)
                .await;
        }
        let dispatched = dispatch::client_request(
            services,
            connection,
            &mut ClientIdCache::default(),
            encode_frame(&request, client_id),
            services.clock.now(),
            &mut RequestMemory::default(),
        );
        let bytes_max = response_bytes_max(request.response);
        drop(request);
        response_bytes(
            services,
            limit_response(dispatched.outcome().await, bytes_max),
            search.thread,
        )
        .await
    }

    fn user(&self) -> &str {
        self.connection.client.session().user_name()
    }
}

/// Passes the session's throttle to its user, also if the client has not waited for the response.
struct RecordThrottle<'a>(&'a UserSender);

impl Drop for RecordThrottle<'_> {
    fn drop(&mut self) {
        let UserSender { services, connection, client_id } = self.0;
        let end = connection.client.throttled_until();
        if let Some(end) = end.filter(|end| *end > services.clock.mono()) {
            services.user_requests.throttle_until(client_id, self.0.user(), end);
        }
    }
}

/// Encodes a request as it would arrive from a socket.
fn encode_frame(request: &UserRequest, client_id: &str) -> Bytes {
    let UserRequest { api_key, api_version, body, .. } = request;
    let mut frame = BytesMut::with_capacity(11 + client_id.len() + body.len());
    frame.put_i16(*api_key);
    frame.put_i16(*api_version);
    frame.put_i32(0);
    frame.put_i16(i16::try_from(client_id.len()).unwrap_or_default());
    frame.put_slice(client_id.as_bytes());
    if frame::is_request_header_flexible(*api_key, *api_version) {
        frame.put_u8(0);
    }
    frame.put_slice(body);
    frame.freeze()
}

pub(crate) async fn response_bytes(
    services: &Services,
    outcome: Outcome,
    thread: Option<BackgroundThread>,
) -> Result<Bytes, String> {
    let frame = match outcome {
        Outcome::Write(frame) => frame,
        Outcome::NoResponse => return Ok(Bytes::new()),
        Outcome::Disconnect(reason) => return Err(reason),
    };
    match thread.filter(|_| frame.is_large()) {
        Some(thread) => thread
            .execute(move || frame.to_bytes())
            .await
            .ok_or_else(|| "reading failed".to_owned()),
        None => frame.into_bytes(&services.host).await.map_err(|error| error.to_string()),
    }
}
