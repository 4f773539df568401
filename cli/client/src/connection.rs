//! One TCP connection to one broker, one request at a time.
//!
//! Owns: dialling, framing, correlation ids, ApiVersions and the choice of versions. Never: retries
//! or knows the cluster. Invariant: a connection whose request was cut off (error, timeout or a
//! dropped future) is broken and never used again; one whose broker asked for a pause is silent for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, StrBytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::guard;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

use crate::entry::{Entry, Explained, Link};
use crate::error::{Attempt, ClientError, span};
use crate::{ClientOptions, Throttled};

/// The largest answer that is read. Fetch answers are bounded by what we ask for.
pub const MAX_ANSWER_BYTES: usize = 512 << 20;
/// How an alert of TLS begins.
const ALERT: &str = "\u{15}\u{3}";

/// A broker's versions of one API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    pub min: i16,
    pub max: i16,
}

/// An open connection with known API versions.
#[derive(Debug)]
pub struct Connection {
    stream: Link,
    address: String,
    client_id: StrBytes,
    next_correlation: i32,
    api_versions: ApiVersionsResponse,
    versions: BTreeMap<i16, Versions>,
    broken: bool,
    /// Until then the broker does not want to hear more.
    quiet_until: Option<Instant>,
    entry: Option<Arc<dyn Entry>>,
    /// Whether it has answered more than ApiVersions.
    served: bool,
}

impl Connection {
    /// Dials `address` (`host:port`), trying each address its name resolves to, and asks for the
    /// API versions.
    pub async fn open(address: &str, options: &ClientOptions) -> Result<Self, ClientError> {
        let patience = options.dial_patience;
        let stream = timeout(patience, dial(address)).await.unwrap_or_else(|_| {
            Err(unreachable(address, format!("no answer within {}", span(patience)), None))
        })?;
        // A failure to switch Nagle's algorithm off costs latency only.
        stream.set_nodelay(true).ok();
        let stream = match &options.entry {
            None => Link::Plain(stream),
            Some(entry) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                let host = host.trim_start_matches('[').trim_end_matches(']');
                let entered = timeout(patience, entry.enter(host, stream)).await;
                let entered = entered.map_err(|_| {
                    let cause = format!("does not let this client in within {}", span(patience));
                    unreachable(address, cause, None)
                })?;
                let entered = entered.map_err(|error| {
                    let (cause, cure) = explain(Some(entry), &error);
                    if error.kind() == std::io::ErrorKind::PermissionDenied {
                        let address = address.to_owned();
                        let attempt = Attempt { address, cause, cure, is_login_refused: true };
                        return ClientError::Unreachable(vec![attempt]);
                    }
                    let cause = format!("does not let this client in: {cause}");
                    unreachable(address, cause, cure)
                })?;
                Link::Secured(entered)
            }
        };
        let mut connection = Self {
            stream,
            address: address.to_owned(),
            client_id: StrBytes::from_string(options.client_id.clone()),
            next_correlation: 0,
            api_versions: ApiVersionsResponse::default(),
            versions: BTreeMap::new(),
            broken: false,
            quiet_until: None,
            entry: options.entry.clone(),
            served: false,
        };
        connection.ask_versions(patience).await?;
        Ok(connection)
    }

    /// Where it leads, as it was dialled.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn broken(&self) -> bool {
        self.broken
    }

    /// The broker's answer to ApiVersions.
    pub fn api_versions(&self) -> &ApiVersionsResponse {
        &self.api_versions
    }

    /// The highest version of `R` that both sides know.
    pub fn version_of<R: Request>(&self) -> Result<i16, ClientError> {
        self.common_version(R::KEY, Versions { min: R::VERSIONS.min, max: our_maximum::<R>() })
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
                " in a version known here: versions {} to {}, not {} to {}",
                theirs.min, theirs.max, ours.min, ours.max
            )));
        }
        Ok(version)
    }

    /// Sends a request and waits for its answer.
    pub async fn call<R: Throttled>(
        &mut self,
        version: i16,
        request: &R,
        patience: Duration,
    ) -> Result<R::Response, ClientError> {
        let frame = self.frame(version, request)?;
        let header_version = R::Response::header_version(version);
        let mut body = self.round_trip((R::KEY, header_version), frame, patience).await?;
        let response = R::Response::decode(&mut body, version)
            .map_err(|error| self.malformed(R::KEY, &error))?;
        (self.broken, self.served) = (false, true);
        let throttle = R::throttle(&response);
        self.quiet_until = (!throttle.is_zero()).then(|| Instant::now() + throttle);
        Ok(response)
    }

    /// Sends a frame and returns the body of its response. Not generic, so that it is compiled once.
    async fn round_trip(
        &mut self,
        (key, header_version): (i16, i16),
        frame: Bytes,
        patience: Duration,
    ) -> Result<Bytes, ClientError> {
        self.be_quiet().await;
        self.broken = true;
        let mut answer = match timeout(patience, self.exchange(&frame)).await {
            Ok(answer) => answer.map_err(|error| self.lost(key, error))?,
            Err(_) => return Err(ClientError::TimedOut { what: self.what(key), after: patience }),
        };
        let header = ResponseHeader::decode(&mut answer, header_version)
            .map_err(|error| self.malformed(key, &error))?;
        if header.correlation_id != self.next_correlation {
            return Err(self.malformed(key, &"it belongs to another request"));
        }
        Ok(answer)
    }

    fn malformed(&self, key: i16, cause: &dyn std::fmt::Display) -> ClientError {
        let (address, api) = (self.address.clone(), api_name(key));
        ClientError::Malformed { address, api, cause: cause.to_string() }
    }

    /// Waits as long as the last answer asked for: the broker would not read sooner, and the time would
    /// count as its silence.
    async fn be_quiet(&mut self) {
        if let Some(until) = self.quiet_until.take() {
            sleep_until(until).await;
        }
    }

    /// Sends a request that has no answer (produce with `acks=0`).
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<(), ClientError> {
        self.be_quiet().await;
        let frame = self.frame(version, request)?;
        self.broken = true;
        let sent = async {
            self.stream.write_all(&frame).await?;
            self.stream.flush().await
        };
        sent.await.map_err(|error| self.lost(R::KEY, error))?;
        self.broken = false;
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

    /// The socket alone, for a caller that blocks and keeps many requests under way.
    pub fn into_std(self) -> std::io::Result<std::net::TcpStream> {
        let Link::Plain(stream) = self.stream else {
            let reason = "this command speaks plain text only";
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
        if !(4..=MAX_ANSWER_BYTES).contains(&length) {
            let text = String::from_utf8_lossy(&prefix).into_owned();
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, text));
        }
        let mut answer = BytesMut::with_capacity(length.min(1 << 20));
        let mut rest = (&mut self.stream).take(length as u64);
        while answer.len() < length {
            if rest.read_buf(&mut answer).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(answer.freeze())
    }

    /// Asks in the newest version, and then in one that the broker knows: it answers an unknown one in
    /// version 0, with the versions of this API alone (KIP-511), or before 2.4 with none.
    async fn ask_versions(&mut self, patience: Duration) -> Result<(), ClientError> {
        let mut version = ApiVersionsRequest::VERSIONS.max;
        let response = loop {
            let response = self.ask_versions_in(version, patience).await?;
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

    async fn ask_versions_in(
        &mut self,
        version: i16,
        patience: Duration,
    ) -> Result<ApiVersionsResponse, ClientError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("ottla-cli"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let frame = self.frame(version, &request)?;
        let mut answer = match timeout(patience, self.exchange(&frame)).await {
            Ok(answer) => answer.map_err(|error| self.lost(ApiVersionsRequest::KEY, error))?,
            Err(_) => {
                return Err(ClientError::TimedOut {
                    what: self.what(ApiVersionsRequest::KEY),
                    after: patience,
                });
            }
        };
        if answer.get_i32() != self.next_correlation {
            return Err(self.not_kafka("its first answer carries another request's number"));
        }
        let is_refused = answer.len() >= 2
            && i16::from_be_bytes([answer[0], answer[1]]) == ErrorCode::UnsupportedVersion.code();
        ApiVersionsResponse::decode(&mut answer, if is_refused { 0 } else { version })
            .map_err(|error| self.not_kafka(&format!("ApiVersions cannot be read, {error}")))
    }

    fn not_kafka(&self, cause: &str) -> ClientError {
        let (address, cause) = (self.address.clone(), cause.to_owned());
        ClientError::NotKafka { address, cause, cure: None }
    }

    fn what(&self, key: i16) -> String {
        format!("{} of {}", api_name(key), self.address)
    }

    fn lost(&self, key: i16, error: std::io::Error) -> ClientError {
        let (address, api) = (self.address.clone(), api_name(key));
        let (cause, cure) = explain(self.entry.as_ref(), &error);
        if cure.is_some() || error.kind() != std::io::ErrorKind::InvalidData {
            let cure = cure.or_else(|| self.usual_cure(key));
            return ClientError::Closed { address, api, cause, cure };
        }
        let begun = error.to_string();
        if begun.starts_with(ALERT) {
            let cure = "set security.protocol=SSL, or SASL_SSL where it asks for a password";
            let (cause, cure) = ("it speaks TLS".to_owned(), Some(cure.to_owned()));
            return ClientError::NotKafka { address, cause, cure };
        }
        let cause = format!("its answer begins with {begun:?}");
        ClientError::NotKafka { address, cause, cure: None }
    }

    /// Of a plain connection that ends before anything was served on it.
    fn usual_cure(&self, api: i16) -> Option<String> {
        if self.served || self.entry.is_some() {
            return None;
        }
        let cure = if api == ApiVersionsRequest::KEY {
            "a listener that speaks TLS ends plain connections like this: set security.protocol=SSL, or \
             SASL_SSL where it asks for a password"
        } else {
            "a listener that asks for a password ends connections like this: set \
             security.protocol=SASL_PLAINTEXT, sasl.mechanism, sasl.username and sasl.password"
        };
        Some(cure.to_owned())
    }
}

/// What an error means, and what to do about it where the way into the listener knows that.
fn explain(entry: Option<&Arc<dyn Entry>>, error: &std::io::Error) -> (String, Option<String>) {
    match entry.and_then(|entry| entry.explain(error)) {
        Some(Explained { cause, cure }) => (cause, Some(cure)),
        None => (cause_text(error), None),
    }
}

/// A whole request as it goes over the wire.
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

async fn dial(address: &str) -> Result<TcpStream, ClientError> {
    let resolved = tokio::net::lookup_host(address)
        .await
        .map_err(|error| unreachable(address, format!("cannot be resolved ({error})"), None))?;
    let mut last = "resolves to no address".to_owned();
    for target in resolved {
        match TcpStream::connect(target).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = cause_text(&error),
        }
    }
    Err(unreachable(address, last, None))
}

/// What the system says about a failed connection, without numbers.
pub fn cause_text(error: &std::io::Error) -> String {
    use std::io::ErrorKind as K;
    match error.kind() {
        K::ConnectionRefused => "refuses connections".to_owned(),
        K::ConnectionReset => "reset the connection".to_owned(),
        K::UnexpectedEof => "the connection ended".to_owned(),
        K::TimedOut => "did not answer".to_owned(),
        K::HostUnreachable | K::NetworkUnreachable => "has no route to it".to_owned(),
        _ => error.to_string(),
    }
}

fn unreachable(address: &str, cause: String, cure: Option<String>) -> ClientError {
    let address = address.to_owned();
    ClientError::Unreachable(vec![Attempt { address, cause, cure, is_login_refused: false }])
}

/// The API's name, or its number when it is newer than this program.
pub fn api_name(key: i16) -> String {
    guard::shape(key).map_or_else(|| format!("API {key}"), |shape| shape.name().to_owned())
}

/// The newest version this client speaks. Fetch and Produce stop where topics are named by id:
/// the commands are about names, and a topic that was replaced in between is found again.
fn our_maximum<R: Request>() -> i16 {
    match ApiKey::try_from(R::KEY) {
        Ok(ApiKey::Fetch | ApiKey::Produce) => R::VERSIONS.max.min(12),
        // Later ones are for brokers among themselves.
        Ok(ApiKey::AddPartitionsToTxn) => 3,
        _ => R::VERSIONS.max,
    }
}

#[cfg(test)]
mod tests {
    use super::api_name;

    #[test]
    fn every_api_of_kafka_has_its_name() {
        assert_eq!(api_name(0), "Produce");
        assert_eq!(api_name(93), "StreamsGroupTopologyDescriptionUpdate");
        assert_eq!(api_name(9_999), "API 9999");
    }
}
