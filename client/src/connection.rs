//! One TCP connection to one broker. Concurrent requests are pipelined, so they share a round trip.
//!
//! Handles connecting, encoding, and version negotiation with ApiVersions. It does not retry and knows
//! nothing about the cluster.
//!
//! Invariants: a connection whose request was interrupted (by an error, a timeout or a dropped future) is
//! broken, and a pool gives it no further request. The guard checks every response before it is decoded.

mod pipeline;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request, StrBytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::guard;
use tokio::time::{Instant, timeout};

use self::pipeline::{Failure, Pipeline, Turn};
use crate::error::{ClientError, ConnectFailure, span};
use crate::handshake::{Diagnosis, Handshake, Session, Socket};
use crate::response_buffers::ResponseBuffers;
use crate::{ClientOptions, Throttled};

/// The largest response that is read. Fetch responses are bounded by the requested size.
pub const MAX_RESPONSE_BYTES: usize = 512 << 20;
/// When an attempt to connect is reported as slow. Longer than the wait for a broker that is not needed.
const SLOW_CONNECT_AFTER: Duration = Duration::from_secs(3);
/// The ApiVersions version that opens a connection. Version 5 only adds the expected broker, and would cost a
/// round trip with every broker that lacks it.
const NEGOTIATION_VERSION: i16 = 4;
/// The first bytes of a TLS alert.
const TLS_ALERT_PREFIX: &str = "\u{15}\u{3}";

/// A broker's versions of one API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    pub min: i16,
    pub max: i16,
}

/// An open connection with known API versions.
#[derive(Debug)]
pub struct Connection {
    pipeline: Pipeline,
    address: String,
    client_id: StrBytes,
    api_versions: ApiVersionsResponse,
    versions: BTreeMap<i16, Versions>,
    round_trip: Duration,
    /// Shortly before the SASL session expires.
    replace_at: Option<Instant>,
    handshake: Option<Arc<dyn Handshake>>,
    /// Whether the broker has responded to a request other than ApiVersions.
    has_served: AtomicBool,
}

impl Connection {
    /// Connects to `address` (`host:port`), trying each address that its name resolves to, and requests the
    /// API versions.
    pub async fn open(address: &str, options: &ClientOptions) -> Result<Self, ClientError> {
        let mut opening = Box::pin(Self::connect(address, options));
        if let Some(report) = options.on_slow_connect
            && options.connect_timeout > SLOW_CONNECT_AFTER
        {
            if let Ok(opened) = timeout(SLOW_CONNECT_AFTER, &mut opening).await {
                return opened;
            }
            let limit = span(options.connect_timeout);
            let other =
                options.handshake.as_ref().and_then(|handshake| handshake.explain_timeout());
            let cause = other.map_or_else(
                || format!("the broker at {address} does not respond"),
                |one| one.cause,
            );
            report(&format!("{cause}; waiting up to {limit}"));
        }
        opening.await
    }

    async fn connect(address: &str, options: &ClientOptions) -> Result<Self, ClientError> {
        let time_limit = options.connect_timeout;
        let (stream, lifetime) = open_stream(address, options).await?;
        // The margin lets a request that is sent just before this time arrive within the session.
        let replace_at = lifetime.and_then(|all| Instant::now().checked_add(all - all / 5));
        let mut connection = Self {
            pipeline: Pipeline::new(stream),
            address: address.to_owned(),
            client_id: StrBytes::from_string(options.client_id.clone()),
            api_versions: ApiVersionsResponse::default(),
            versions: BTreeMap::new(),
            round_trip: Duration::ZERO,
            replace_at,
            handshake: options.handshake.clone(),
            has_served: AtomicBool::new(false),
        };
        connection.negotiate_versions(time_limit).await?;
        Ok(connection)
    }

    /// Reads large responses into these buffers.
    #[must_use]
    pub fn with_buffers(mut self, buffers: ResponseBuffers) -> Self {
        self.pipeline.buffers = Some(buffers);
        self
    }

    /// The address with which the connection was opened.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether the next request needs a new connection: one was interrupted, the session expires soon, or the
    /// broker has closed this one.
    pub fn is_broken(&self) -> bool {
        let is_due = |at| Instant::now() >= at || self.pipeline.throttled_until() >= Some(at);
        self.pipeline.is_interrupted()
            || self.replace_at.is_some_and(is_due)
            || self.pipeline.was_closed()
    }

    /// How long the broker took for ApiVersions, which is close to the network's round trip.
    pub const fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// The broker's ApiVersions response.
    pub fn api_versions(&self) -> &ApiVersionsResponse {
        &self.api_versions
    }

    /// The highest version of `R` that both sides know.
    pub fn version_of<R: Request>(&self) -> Result<i16, ClientError> {
        self.common_version(
            R::KEY,
            Versions { min: R::VERSIONS.min, max: max_supported_version::<R>() },
        )
    }

    fn common_version(&self, key: i16, ours: Versions) -> Result<i16, ClientError> {
        let unsupported = |offered: String| ClientError::Unsupported {
            address: self.address.clone(),
            api: api_name(key),
            offered,
        };
        let theirs = self.versions.get(&key).ok_or_else(|| unsupported(String::new()))?;
        let version = ours.max.min(theirs.max);
        if version < ours.min.max(theirs.min) {
            return Err(unsupported(format!(
                " in a supported version: the broker has versions {} to {}, this client {} to {}",
                theirs.min, theirs.max, ours.min, ours.max
            )));
        }
        Ok(version)
    }

    /// Sends a request and waits for its response. The time that earlier requests take does not count.
    pub async fn call<R: Throttled>(
        &self,
        version: i16,
        request: &R,
        time_limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let frame = self.frame(version, request)?;
        let header_version = R::Response::header_version(version);
        let (body, turn) = self.exchange((R::KEY, header_version), frame, time_limit).await?;
        let response = guard::decode_response::<R>(body, version)
            .map_err(|error| self.malformed(R::KEY, &error))?;
        self.has_served.store(true, Ordering::Relaxed);
        turn.finish(R::throttle(&response));
        Ok(response)
    }

    /// Sends a frame and returns the body of its response. Not generic, so that it is compiled once.
    async fn exchange(
        &self,
        (key, header_version): (i16, i16),
        frame: BytesMut,
        time_limit: Duration,
    ) -> Result<(Bytes, Turn<'_>), ClientError> {
        let exchanged = self.pipeline.exchange(frame, time_limit).await;
        let (mut response, turn) = exchanged.map_err(|failure| match failure {
            Failure::WrongId => self.malformed(key, &"the correlation id does not match"),
            other => self.request_error(key, other, time_limit),
        })?;
        guard::take_response_header(&mut response, header_version)
            .map_err(|error| self.malformed(key, &error))?;
        Ok((response, turn))
    }

    fn request_error(&self, key: i16, failure: Failure, after: Duration) -> ClientError {
        match failure {
            Failure::Io(error) => self.connection_error(key, error),
            Failure::TimedOut => ClientError::TimedOut { what: self.describe_request(key), after },
            Failure::WrongId => self.not_kafka("its first response has the wrong correlation id"),
            Failure::Earlier => {
                let (address, api) = (self.address.clone(), api_name(key));
                let cause = "an earlier request got no response".to_owned();
                ClientError::Closed { address, api, cause, hint: None }
            }
        }
    }

    fn malformed(&self, key: i16, cause: &dyn std::fmt::Display) -> ClientError {
        let (address, api) = (self.address.clone(), api_name(key));
        ClientError::Malformed { address, api, cause: cause.to_string() }
    }

    /// Sends a request that has no response (Produce with `acks=0`).
    pub async fn send<R: Request>(
        &self,
        version: i16,
        request: &R,
        time_limit: Duration,
    ) -> Result<(), ClientError> {
        let sent = self.pipeline.send(self.frame(version, request)?, time_limit).await;
        sent.map_err(|failure| self.request_error(R::KEY, failure, time_limit))
    }

    /// The pipeline sets the correlation id.
    fn frame<R: Request>(&self, version: i16, request: &R) -> Result<BytesMut, ClientError> {
        encode(&self.client_id, 0, version, request).map_err(|cause| ClientError::Malformed {
            address: self.address.clone(),
            api: format!("{} (the request)", api_name(R::KEY)),
            cause,
        })
    }

    /// Returns the bare socket, for a caller that uses blocking I/O and keeps many requests in flight.
    pub fn into_std(self) -> std::io::Result<std::net::TcpStream> {
        let Socket::Tcp(stream) = self.pipeline.into_socket() else {
            let reason = "this command supports only plaintext connections";
            return Err(std::io::Error::new(std::io::ErrorKind::Unsupported, reason));
        };
        let stream = stream.into_std()?;
        stream.set_nonblocking(false)?;
        Ok(stream)
    }

    /// Sends ApiVersions, and falls back to a version that the broker supports. A broker responds to an
    /// unknown version in version 0, listing only the versions of this API (KIP-511), or none before Kafka
    /// 2.4.
    async fn negotiate_versions(&mut self, time_limit: Duration) -> Result<(), ClientError> {
        let mut version = NEGOTIATION_VERSION;
        let response = loop {
            let began = Instant::now();
            let response = self.request_api_versions(version, time_limit).await?;
            self.round_trip = began.elapsed();
            if version == 0 || response.error_code != ErrorCode::UnsupportedVersion.code() {
                break response;
            }
            let known = response.api_keys.iter().find(|api| api.api_key == ApiVersionsRequest::KEY);
            version = known.map_or(0, |api| api.max_version).clamp(0, version - 1);
        };
        if response.api_keys.is_empty() {
            return Err(self.not_kafka("it lists no API"));
        }
        for api in &response.api_keys {
            let versions = Versions { min: api.min_version, max: api.max_version };
            self.versions.insert(api.api_key, versions);
        }
        self.api_versions = response;
        Ok(())
    }

    async fn request_api_versions(
        &self,
        version: i16,
        time_limit: Duration,
    ) -> Result<ApiVersionsResponse, ClientError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("ottla-cli"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let exchanged = self.pipeline.exchange(self.frame(version, &request)?, time_limit).await;
        let (mut response, turn) = exchanged
            .map_err(|failure| self.request_error(ApiVersionsRequest::KEY, failure, time_limit))?;
        turn.finish(Duration::ZERO);
        response.advance(size_of::<i32>());
        let is_unsupported = response.len() >= 2
            && i16::from_be_bytes([response[0], response[1]])
                == ErrorCode::UnsupportedVersion.code();
        let version = if is_unsupported { 0 } else { version };
        guard::decode_response::<ApiVersionsRequest>(response, version).map_err(|error| {
            self.not_kafka(&format!("cannot decode its ApiVersions response: {error}"))
        })
    }

    fn not_kafka(&self, cause: &str) -> ClientError {
        let (address, cause) = (self.address.clone(), cause.to_owned());
        ClientError::NotKafka { address, cause, hint: None }
    }

    fn describe_request(&self, key: i16) -> String {
        format!("{} of {}", api_name(key), self.address)
    }

    fn connection_error(&self, key: i16, error: std::io::Error) -> ClientError {
        let (address, api) = (self.address.clone(), api_name(key));
        let (cause, hint) = explain(self.handshake.as_ref(), &error);
        if hint.is_some() || error.kind() != std::io::ErrorKind::InvalidData {
            let hint = hint.or_else(|| self.security_hint(key));
            return ClientError::Closed { address, api, cause, hint };
        }
        let begun = error.to_string();
        if begun.starts_with(TLS_ALERT_PREFIX) {
            let hint = "set security.protocol=SSL, or SASL_SSL if it also requires SASL";
            let (cause, hint) = ("it speaks TLS".to_owned(), Some(hint.to_owned()));
            return ClientError::NotKafka { address, cause, hint };
        }
        let cause = format!("its response begins with {begun:?}");
        ClientError::NotKafka { address, cause, hint: None }
    }

    /// The likely fix when a connection without SASL closes before any request was served.
    fn security_hint(&self, api: i16) -> Option<String> {
        if self.has_served.load(Ordering::Relaxed) {
            return None;
        }
        if let Some(handshake) = &self.handshake {
            // A SASL listener answers ApiVersions before the login.
            let may_need_sasl = handshake.is_tls_only() && api != ApiVersionsRequest::KEY;
            let hint = "the listener may require SASL authentication: set \
                        security.protocol=SASL_SSL, sasl.mechanism, sasl.username and \
                        sasl.password";
            return may_need_sasl.then(|| hint.to_owned());
        }
        let hint = if api == ApiVersionsRequest::KEY {
            "the listener may require TLS: set security.protocol=SSL, or SASL_SSL if it also \
             requires SASL; or the broker may have reached a connection limit, such as \
             max.connections.per.ip: check its log"
        } else {
            "the listener may require SASL authentication: set security.protocol=SASL_PLAINTEXT, \
             sasl.mechanism, sasl.username and sasl.password"
        };
        Some(hint.to_owned())
    }
}

/// Returns the cause of an error, and a fix if the handshake knows one.
fn explain(
    handshake: Option<&Arc<dyn Handshake>>,
    error: &std::io::Error,
) -> (String, Option<String>) {
    match handshake.and_then(|handshake| handshake.explain(error)) {
        Some(Diagnosis { cause, hint }) => (cause, Some(hint)),
        None => (cause_text(error), None),
    }
}

/// Encodes a request as a wire frame.
pub fn encode_frame<R: Request>(
    client_id: &str,
    correlation: i32,
    version: i16,
    request: &R,
) -> Result<Bytes, String> {
    encode(client_id, correlation, version, request).map(BytesMut::freeze)
}

fn encode<R: Request>(
    client_id: &str,
    correlation: i32,
    version: i16,
    request: &R,
) -> Result<BytesMut, String> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(StrBytes::from_string(client_id.to_owned())));
    let mut frame = BytesMut::with_capacity(4096);
    frame.put_i32(0);
    header
        .encode(&mut frame, R::header_version(version))
        .and_then(|()| request.encode(&mut frame, version))
        .map_err(|error| error.to_string())?;
    let length = u32::try_from(frame.len() - 4).unwrap_or(u32::MAX);
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

async fn dial(address: &str, options: &ClientOptions) -> Result<Socket, ClientError> {
    let failed = |error| unreachable(address, cause_text(&error), None);
    if let Some(dialer) = &options.dialer {
        return dialer.dial(address).await.map_err(failed);
    }
    let resolved = tokio::net::lookup_host(address)
        .await
        .map_err(|error| unreachable(address, format!("cannot be resolved ({error})"), None))?;
    let stream = ottla_dial::connect_any(resolved.collect()).await.map_err(failed)?;
    // A failure to switch Nagle's algorithm off costs latency only.
    stream.set_nodelay(true).ok();
    Ok(Socket::Tcp(stream))
}

/// Connects and logs in, and repeats that within the connect timeout while the broker throttles logins. Also
/// returns the lifetime of the session.
async fn open_stream(
    address: &str,
    options: &ClientOptions,
) -> Result<(Socket, Option<Duration>), ClientError> {
    let time_limit = options.connect_timeout;
    let began = Instant::now();
    loop {
        let socket = timeout(time_limit, dial(address, options)).await.unwrap_or_else(|_| {
            Err(unreachable(address, format!("no response within {}", span(time_limit)), None))
        })?;
        let Some(handshake) = &options.handshake else { return Ok((socket, None)) };
        let error = match open_session(handshake, address, socket, time_limit).await? {
            Ok(session) => return Ok((Socket::Custom(session.stream), session.lifetime)),
            Err(error) => error,
        };
        match handshake.retry_after(&error) {
            Some(pause) if began.elapsed() + pause < time_limit => tokio::time::sleep(pause).await,
            _ => return Err(handshake_failure(handshake, address, &error)),
        }
    }
}

/// The outer error is a timeout.
async fn open_session(
    handshake: &Arc<dyn Handshake>,
    address: &str,
    socket: Socket,
    time_limit: Duration,
) -> Result<std::io::Result<Session>, ClientError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    timeout(time_limit, handshake.open_session(host, socket)).await.map_err(|_| {
        let limit = span(time_limit);
        match handshake.explain_timeout() {
            Some(Diagnosis { cause, hint }) => unreachable(
                address,
                format!("handshake failed: {cause} within {limit}"),
                Some(hint),
            ),
            None => {
                unreachable(address, format!("did not complete the handshake within {limit}"), None)
            }
        }
    })
}

fn handshake_failure(
    handshake: &Arc<dyn Handshake>,
    address: &str,
    error: &std::io::Error,
) -> ClientError {
    let (cause, hint) = explain(Some(handshake), error);
    let is_throttled = handshake.retry_after(error).is_some();
    if error.kind() != std::io::ErrorKind::PermissionDenied || is_throttled {
        return unreachable(address, format!("handshake failed: {cause}"), hint);
    }
    let address = address.to_owned();
    let attempt = ConnectFailure { address, cause, hint, is_login_rejected: true, broker: None };
    ClientError::Unreachable(vec![attempt])
}

/// Describes a connection failure without the operating system's error number.
pub fn cause_text(error: &std::io::Error) -> String {
    use std::io::ErrorKind as K;
    match error.kind() {
        K::ConnectionRefused => "refuses connections".to_owned(),
        K::ConnectionReset => "reset the connection".to_owned(),
        K::UnexpectedEof => "the connection ended".to_owned(),
        K::TimedOut => "did not respond".to_owned(),
        K::HostUnreachable | K::NetworkUnreachable => "no route to host".to_owned(),
        _ => error.to_string(),
    }
}

fn unreachable(address: &str, cause: String, hint: Option<String>) -> ClientError {
    let address = address.to_owned();
    ClientError::Unreachable(vec![ConnectFailure {
        address,
        cause,
        hint,
        is_login_rejected: false,
        broker: None,
    }])
}

/// The API's name, or its number when it is newer than this program.
pub fn api_name(key: i16) -> String {
    guard::shape(key).map_or_else(|| format!("API {key}"), |shape| shape.name().to_owned())
}

/// The newest version that this client supports.
#[must_use]
pub fn max_supported_version<R: Request>() -> i16 {
    match ApiKey::try_from(R::KEY) {
        // Later versions use topic ids. The commands work with names, so a topic that was recreated in the
        // meantime is found again.
        Ok(ApiKey::Fetch | ApiKey::Produce) => 12,
        Ok(ApiKey::OffsetCommit | ApiKey::OffsetFetch) => 9,
        // Later versions add nothing that this client uses.
        Ok(ApiKey::ListOffsets) => 10,
        Ok(ApiKey::DescribeLogDirs) => 4,
        Ok(ApiKey::DeleteGroups) => 2,
        Ok(ApiKey::WriteTxnMarkers) => 1,
        // Later versions are only used between brokers.
        Ok(ApiKey::AddPartitionsToTxn) => 3,
        _ => R::VERSIONS.max,
    }
}

#[cfg(test)]
mod tests;
