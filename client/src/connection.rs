//! One TCP connection to one broker, with one request at a time.
//!
//! Handles connecting, framing, correlation ids, and version negotiation with ApiVersions. It does not retry
//! and knows nothing about the cluster.
//!
//! Invariants: a connection whose request was interrupted (by an error, a timeout or a dropped future) is
//! broken and never reused. A throttled connection sends nothing until the throttle time has passed.
//! The guard checks every response before it is decoded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Message, Request, StrBytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::guard;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};

use crate::error::{ClientError, ConnectFailure, span};
use crate::handshake::{Diagnosis, Handshake, Session, Socket};
use crate::response_buffers::{LARGE_BYTES_MIN, ResponseBuffers};
use crate::{ClientOptions, Throttled};

/// The largest response that is read. Fetch responses are bounded by the requested size.
pub const MAX_RESPONSE_BYTES: usize = 512 << 20;
/// A response up to this size gets its whole buffer at once. Pages that no data reaches cost no memory.
const RESERVED_BYTES_MAX: usize = 32 << 20;
/// When an attempt to connect is reported as slow. Longer than the wait for a broker that is not needed.
const SLOW_CONNECT_AFTER: Duration = Duration::from_secs(3);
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
    stream: Socket,
    address: String,
    client_id: StrBytes,
    next_correlation: i32,
    api_versions: ApiVersionsResponse,
    versions: BTreeMap<i16, Versions>,
    is_broken: bool,
    /// Shortly before the SASL session expires.
    replace_at: Option<Instant>,
    /// The end of the throttle time from the last response.
    throttled_until: Option<Instant>,
    handshake: Option<Arc<dyn Handshake>>,
    /// Whether the broker has responded to a request other than ApiVersions.
    has_served: bool,
    buffers: Option<ResponseBuffers>,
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
        let mut stream =
            timeout(time_limit, dial(address, options)).await.unwrap_or_else(|_| {
                Err(unreachable(address, format!("no response within {}", span(time_limit)), None))
            })?;
        let mut replace_at = None;
        if let Some(handshake) = &options.handshake {
            let session = open_session(handshake, address, stream, time_limit).await?;
            stream = Socket::Custom(session.stream);
            // The margin lets a request that is sent just before this time arrive within the session.
            replace_at = session.lifetime.and_then(|all| Instant::now().checked_add(all - all / 5));
        }
        let mut connection = Self {
            stream,
            address: address.to_owned(),
            client_id: StrBytes::from_string(options.client_id.clone()),
            next_correlation: 0,
            api_versions: ApiVersionsResponse::default(),
            versions: BTreeMap::new(),
            is_broken: false,
            replace_at,
            throttled_until: None,
            handshake: options.handshake.clone(),
            has_served: false,
            buffers: None,
        };
        connection.negotiate_versions(time_limit).await?;
        Ok(connection)
    }

    /// Reads large responses into these buffers.
    #[must_use]
    pub fn with_buffers(self, buffers: ResponseBuffers) -> Self {
        Self { buffers: Some(buffers), ..self }
    }

    /// The address with which the connection was opened.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether the next request needs a new connection: one was interrupted, or the session expires soon.
    pub fn is_broken(&self) -> bool {
        let is_due = |at| Instant::now() >= at || self.throttled_until >= Some(at);
        self.is_broken || self.replace_at.is_some_and(is_due)
    }

    /// Stops using a working connection whose session expires soon. Returns true if it did.
    pub(crate) fn close_if_expiring(&mut self) -> bool {
        self.is_broken() && !std::mem::replace(&mut self.is_broken, true)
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

    /// Sends a request and waits for its response.
    pub async fn call<R: Throttled>(
        &mut self,
        version: i16,
        request: &R,
        time_limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let frame = self.frame(version, request)?;
        let header_version = R::Response::header_version(version);
        let body = self.round_trip((R::KEY, header_version), frame, time_limit).await?;
        let response = guard::decode_response::<R>(body, version)
            .map_err(|error| self.malformed(R::KEY, &error))?;
        (self.is_broken, self.has_served) = (false, true);
        let throttle = R::throttle(&response);
        self.throttled_until = (!throttle.is_zero()).then(|| Instant::now() + throttle);
        Ok(response)
    }

    /// Sends a frame and returns the body of its response. Not generic, so that it is compiled once.
    async fn round_trip(
        &mut self,
        (key, header_version): (i16, i16),
        frame: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, ClientError> {
        // Callers that share a connection may have queued behind the interrupted request.
        if self.is_broken {
            let (address, api) = (self.address.clone(), api_name(key));
            let cause = "an earlier request got no response".to_owned();
            return Err(ClientError::Closed { address, api, cause, hint: None });
        }
        self.wait_for_throttle().await;
        self.is_broken = true;
        let mut response = match timeout(time_limit, self.exchange(&frame)).await {
            Ok(response) => response.map_err(|error| self.connection_error(key, error))?,
            Err(_) => {
                return Err(ClientError::TimedOut {
                    what: self.describe_request(key),
                    after: time_limit,
                });
            }
        };
        let correlation_id = guard::take_response_header(&mut response, header_version)
            .map_err(|error| self.malformed(key, &error))?;
        if correlation_id != self.next_correlation {
            return Err(self.malformed(key, &"the correlation id does not match"));
        }
        Ok(response)
    }

    fn malformed(&self, key: i16, cause: &dyn std::fmt::Display) -> ClientError {
        let (address, api) = (self.address.clone(), api_name(key));
        ClientError::Malformed { address, api, cause: cause.to_string() }
    }

    /// Waits for the throttle time of the last response. The broker would not read a request sooner, and the
    /// wait would count towards the request timeout.
    async fn wait_for_throttle(&mut self) {
        if let Some(until) = self.throttled_until.take() {
            sleep_until(until).await;
        }
    }

    /// Sends a request that has no response (Produce with `acks=0`).
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<(), ClientError> {
        self.wait_for_throttle().await;
        let frame = self.frame(version, request)?;
        self.is_broken = true;
        let sent = async {
            self.stream.write_all(&frame).await?;
            self.stream.flush().await
        };
        sent.await.map_err(|error| self.connection_error(R::KEY, error))?;
        self.is_broken = false;
        Ok(())
    }

    fn frame<R: Request>(&mut self, version: i16, request: &R) -> Result<Bytes, ClientError> {
        self.next_correlation = self.next_correlation.wrapping_add(1);
        encode_frame(&self.client_id, self.next_correlation, version, request).map_err(|cause| {
            ClientError::Malformed {
                address: self.address.clone(),
                api: format!("{} (the request)", api_name(R::KEY)),
                cause,
            }
        })
    }

    /// Returns the bare socket, for a caller that uses blocking I/O and keeps many requests in flight.
    pub fn into_std(self) -> std::io::Result<std::net::TcpStream> {
        let Socket::Tcp(stream) = self.stream else {
            let reason = "this command supports only plaintext connections";
            return Err(std::io::Error::new(std::io::ErrorKind::Unsupported, reason));
        };
        let stream = stream.into_std()?;
        stream.set_nonblocking(false)?;
        Ok(stream)
    }

    async fn exchange(&mut self, frame: &[u8]) -> std::io::Result<Bytes> {
        self.stream.write_all(frame).await?;
        self.stream.flush().await?;
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix).await?;
        let length = u32::from_be_bytes(prefix) as usize;
        if !(4..=MAX_RESPONSE_BYTES).contains(&length) {
            let text = String::from_utf8_lossy(&prefix).into_owned();
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, text));
        }
        if let Some(buffers) = self.buffers.as_ref().filter(|_| length >= LARGE_BYTES_MIN) {
            let mut response = buffers.acquire(length)?;
            self.stream.read_exact(response.as_mut()).await?;
            return Ok(Bytes::from_owner(response));
        }
        let mut response = BytesMut::with_capacity(length.min(RESERVED_BYTES_MAX));
        let mut rest = (&mut self.stream).take(length as u64);
        while response.len() < length {
            if rest.read_buf(&mut response).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(response.freeze())
    }

    /// Sends ApiVersions in the newest version, and falls back to one that the broker supports. A broker
    /// responds to an unknown version in version 0, listing only the versions of this API (KIP-511), or none
    /// before Kafka 2.4.
    async fn negotiate_versions(&mut self, time_limit: Duration) -> Result<(), ClientError> {
        let mut version = ApiVersionsRequest::VERSIONS.max;
        let response = loop {
            let response = self.request_api_versions(version, time_limit).await?;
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
        &mut self,
        version: i16,
        time_limit: Duration,
    ) -> Result<ApiVersionsResponse, ClientError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("ottla-cli"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let frame = self.frame(version, &request)?;
        let mut response = match timeout(time_limit, self.exchange(&frame)).await {
            Ok(response) => {
                response.map_err(|error| self.connection_error(ApiVersionsRequest::KEY, error))?
            }
            Err(_) => {
                return Err(ClientError::TimedOut {
                    what: self.describe_request(ApiVersionsRequest::KEY),
                    after: time_limit,
                });
            }
        };
        if response.get_i32() != self.next_correlation {
            return Err(self.not_kafka("its first response has the wrong correlation id"));
        }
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
        if self.has_served {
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
    Ok(frame.freeze())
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

async fn open_session(
    handshake: &Arc<dyn Handshake>,
    address: &str,
    socket: Socket,
    time_limit: Duration,
) -> Result<Session, ClientError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let opened = timeout(time_limit, handshake.open_session(host, socket)).await.map_err(|_| {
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
    })?;
    opened.map_err(|error| {
        let (cause, hint) = explain(Some(handshake), &error);
        if error.kind() != std::io::ErrorKind::PermissionDenied {
            return unreachable(address, format!("handshake failed: {cause}"), hint);
        }
        let address = address.to_owned();
        let attempt =
            ConnectFailure { address, cause, hint, is_login_rejected: true, broker: None };
        ClientError::Unreachable(vec![attempt])
    })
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

/// The newest version that this client supports. Fetch and Produce stop before the versions that use topic
/// ids: the commands work with names, so a topic that was recreated in the meantime is found again.
fn max_supported_version<R: Request>() -> i16 {
    match ApiKey::try_from(R::KEY) {
        Ok(ApiKey::Fetch | ApiKey::Produce) => R::VERSIONS.max.min(12),
        // Later versions are only used between brokers.
        Ok(ApiKey::AddPartitionsToTxn) => 3,
        _ => R::VERSIONS.max,
    }
}

#[cfg(test)]
mod tests;
