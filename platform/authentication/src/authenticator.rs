//! Authenticates the connections of one listener: TLS, then SASL, within size and time limits.
//!
//! It does not serve requests. ApiVersions, which clients may send before authentication, is passed to the
//! broker.
//! Invariants: a rejected client gets the reason if its protocol can carry one. No response reveals whether a
//! user exists; only the error that the broker logs does.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use ottla_config::security::{ListenerSecurity, SaslConfig, TlsConfig};
use ottla_platform::clock::Clock;
use ottla_platform::stream::Stream;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::{self, RequestFrame, SIZE_PREFIX};
use ottla_protocol::guard;
use ottla_protocol::model::{MonoTime, Timestamp};
use ottla_security::Principal;
use ottla_security::sasl::Mechanism;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::HostEnv;
use crate::sasl::accounts::{Credentials, NoCredentials};
use crate::sasl::failed_login::printable;
use crate::sasl::negotiation::{Negotiation, SaslIdentity};
use crate::sasl::{SaslServer, SaslSetupError};
use crate::session::AuthSession;
use crate::tls::unsupported::KEY_TYPES;
use crate::tls::{TlsError, TlsServer, UnsupportedCertificate};

mod console_login;

/// How long a connection may take to authenticate.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The most buffer space reserved for one read.
const READ_CHUNK: usize = 4 * 1024;
/// The first byte of a GSSAPI exchange (RFC 2743). No API key starts with it.
const GSSAPI_TOKEN_TAG: u8 = 0x60;

/// Turns an ApiVersions request frame into a response frame.
pub type ApiVersionsFn<'a> = &'a (dyn Fn(Bytes) -> Result<Bytes, String> + Send + Sync);

/// Why a listener's TLS or SASL cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum AuthSetupError {
    #[error("listener {listener}: {error}")]
    Tls { listener: String, error: TlsError },
    #[error("listener {listener}: {error}")]
    Sasl { listener: String, error: SaslSetupError },
}

/// Why a connection failed to authenticate.
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("SASL: {0}")]
    Sasl(String),
    #[error("the client did not authenticate in time")]
    Timeout,
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
}

impl AuthError {
    /// Whether one side rejected the other. A TCP health check only disconnects or stays silent.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        match self {
            Self::Sasl(_) => true,
            Self::Tls(error) => {
                matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::Other)
            }
            Self::Timeout | Self::Io(_) => false,
        }
    }
}

/// An authenticated connection.
#[derive(Debug)]
pub struct Authenticated {
    pub stream: Stream,
    /// The bytes of the first request that were already read.
    pub buffered: BytesMut,
    pub session: Arc<AuthSession>,
}

/// A connection after its TLS handshake, if any, and before SASL.
#[derive(Debug)]
pub struct Opened {
    pub stream: Stream,
    /// The bytes that were already read.
    pub buffered: BytesMut,
    certificate: Option<Principal>,
    deadline: MonoTime,
}

impl Opened {
    /// Reads the first `len` bytes into `buffered`, and no more.
    ///
    /// # Errors
    /// The connection ended, or its time to authenticate has passed.
    pub async fn read_first(&mut self, len: usize, clock: &Clock) -> Result<(), AuthError> {
        self.buffered.resize(len, 0);
        with_deadline(clock, self.deadline, self.stream.read_exact(&mut self.buffered)).await??;
        Ok(())
    }

    #[must_use]
    pub const fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }
}

/// The TLS and SASL authenticator of one listener.
pub struct Authenticator {
    listener: String,
    tls: Option<TlsServer>,
    sasl: Mutex<Option<(SaslConfig, Arc<SaslServer>)>>,
    /// Why the current SASL settings do not all apply.
    sasl_error: Mutex<Option<String>>,
    credentials: Arc<dyn Credentials>,
    host_env: HostEnv,
    anonymous: Arc<AuthSession>,
    failures: Arc<AtomicU64>,
}

impl std::fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authenticator").field("listener", &self.listener).finish_non_exhaustive()
    }
}

impl Authenticator {
    /// Must be called on the runtime that will accept the connections.
    ///
    /// # Errors
    /// A setting is invalid, or a file that it names cannot be loaded.
    pub fn new(
        listener: &str,
        security: &ListenerSecurity,
        credentials: Arc<dyn Credentials>,
        host_env: HostEnv,
    ) -> Result<Self, AuthSetupError> {
        let name = || listener.to_owned();
        let tls = security.tls.as_ref().map(|tls| TlsServer::new(tls, host_env.clock.now().mono));
        let sasl = security.sasl.as_ref().map(|sasl| {
            let rules = SaslServer::new(listener, sasl, Arc::clone(&credentials), &host_env)?;
            Ok((sasl.clone(), Arc::new(rules)))
        });
        let tls =
            tls.transpose().map_err(|error| AuthSetupError::Tls { listener: name(), error })?;
        let sasl: Result<_, SaslSetupError> = sasl.transpose();
        let sasl = sasl.map_err(|error| AuthSetupError::Sasl { listener: name(), error })?;
        let anonymous = Arc::new(AuthSession::anonymous());
        let (sasl, sasl_error) = (Mutex::new(sasl), Mutex::default());
        let failures = Arc::default();
        Ok(Self {
            listener: name(),
            tls,
            sasl,
            sasl_error,
            credentials,
            host_env,
            anonymous,
            failures,
        })
    }

    /// A second SASL authenticator for this listener, which knows none of the cluster's users. Its failures
    /// count as the listener's.
    #[must_use]
    pub fn without_users(&self) -> Self {
        Self {
            listener: self.listener.clone(),
            tls: None,
            sasl: Mutex::default(),
            sasl_error: Mutex::default(),
            credentials: Arc::new(NoCredentials),
            host_env: self.host_env.clone(),
            anonymous: Arc::clone(&self.anonymous),
            failures: Arc::clone(&self.failures),
        }
    }

    /// The listener's name.
    #[must_use]
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// When the listener's certificate expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn certificate_expiry(&self) -> Option<i64> {
        self.tls.as_ref().map(TlsServer::not_after)
    }

    /// Reloads changed certificates, and may wait for a disk. `security` replaces the settings, if given.
    pub fn refresh_certificates(&self, security: Option<&ListenerSecurity>) {
        if let Some(tls) = &self.tls {
            tls.refresh(security.and_then(|security| security.tls.as_ref()));
        }
    }

    /// Why clients could not authenticate with these settings. It may wait for a disk.
    #[must_use]
    pub fn problems(&self, security: &ListenerSecurity, now: Timestamp) -> Vec<String> {
        let tls = security.tls.as_ref().and_then(|tls| TlsServer::check(tls, now).err());
        let mut found = Vec::from_iter(tls.map(|error| error.to_string()));
        let current = self.sasl.lock().as_ref().map(|(_, rules)| Arc::clone(rules));
        if let Some((current, sasl)) = current.zip(security.sasl.as_ref()) {
            let (rules, errors) = current.updated(&self.listener, sasl, &self.host_env);
            found.extend(errors.iter().map(ToString::to_string));
            found.extend(rules.missing_signing_keys());
            if errors.is_empty() && rules.mechanism_names().is_empty() {
                found.push("sasl.enabled.mechanisms has no supported mechanism".to_owned());
            }
        }
        found.iter().map(|problem| format!("listener {}: {problem}", self.listener)).collect()
    }

    /// Applies changed SASL settings without a login, and tries again the mechanisms that are not offered.
    /// It may wait for a disk.
    pub fn refresh_sasl(&self, config: &SaslConfig) {
        let has_failed = self.sasl_error.lock().is_some();
        self.rules_after(config, has_failed);
    }

    /// Why the listener's TLS settings keep it closed, if they do. It may wait for a disk.
    #[must_use]
    pub fn closed_because(&self) -> Option<String> {
        self.tls.as_ref()?.closed_because()
    }

    /// Whether the listener keeps its previous certificates, because it cannot load the current ones.
    #[must_use]
    pub fn has_failed_tls_reload(&self) -> bool {
        self.tls.as_ref().is_some_and(TlsServer::has_failed_reload)
    }

    /// Why the latest reload of the certificates failed, if it did. It may wait for a disk.
    #[must_use]
    pub fn tls_reload_error(&self) -> Option<String> {
        self.tls.as_ref()?.reload_error()
    }

    /// Why the keys that sign OAuth tokens could not be updated the last time, if so.
    #[must_use]
    pub fn signing_key_error(&self) -> Option<String> {
        self.sasl.try_lock()?.as_ref()?.1.signing_key_error()
    }

    /// Why Kerberos logins fail, if the broker's files or keys are the cause. It may wait for a disk.
    #[must_use]
    pub fn kerberos_error(&self) -> Option<String> {
        let rules = Arc::clone(&self.sasl.lock().as_ref()?.1);
        rules.kerberos_error()
    }

    /// Why an enabled mechanism is not offered, if so.
    #[must_use]
    pub fn sasl_error(&self) -> Option<String> {
        self.sasl_error.lock().clone()
    }

    /// How many logins and TLS handshakes were rejected.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Counts a failed authentication. Callers report only re-authentications, which the session handles.
    pub fn count_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    /// Authenticates a connection with the current settings.
    ///
    /// # Errors
    /// Authentication failed or timed out.
    pub async fn authenticate(
        &self,
        security: &ListenerSecurity,
        failure_delay: Duration,
        stream: Stream,
        context: (&Clock, ApiVersionsFn<'_>),
    ) -> Result<Authenticated, AuthError> {
        if security.is_plaintext() {
            let session = Arc::clone(&self.anonymous);
            return Ok(Authenticated { stream, buffered: BytesMut::new(), session });
        }
        let opened = self.open(security.tls.as_ref(), stream, context.0).await?;
        self.log_in(security.sasl.as_ref(), failure_delay, opened, context).await
    }

    /// The first half of [`Self::authenticate`], for a listener whose SASL settings depend on the caller.
    ///
    /// # Errors
    /// The TLS handshake failed or timed out.
    pub async fn open(
        &self,
        tls: Option<&TlsConfig>,
        stream: Stream,
        clock: &Clock,
    ) -> Result<Opened, AuthError> {
        let deadline = clock.now().mono.plus(HANDSHAKE_TIMEOUT);
        let (stream, certificate) = match self.tls.as_ref().zip(tls) {
            Some((server, config)) => {
                let accept = server.accept(config, clock.now().mono, stream);
                with_deadline(clock, deadline, accept)
                    .await?
                    .map_err(|error| self.counted(AuthError::Tls(explain_tls_error(error))))?
            }
            None => (stream, None),
        };
        Ok(Opened { stream, buffered: BytesMut::new(), certificate, deadline })
    }

    /// The second half of [`Self::authenticate`]. Without SASL, the certificate names the principal.
    ///
    /// # Errors
    /// Authentication failed or timed out.
    pub async fn log_in(
        &self,
        sasl: Option<&SaslConfig>,
        failure_delay: Duration,
        opened: Opened,
        context: (&Clock, ApiVersionsFn<'_>),
    ) -> Result<Authenticated, AuthError> {
        let Some(sasl) = sasl else {
            let Opened { stream, buffered, certificate, .. } = opened;
            let session = AuthSession::new(certificate.unwrap_or_else(Principal::anonymous));
            return Ok(Authenticated { stream, buffered, session: Arc::new(session) });
        };
        let result = self.exchange(sasl, failure_delay, opened, context).await;
        result.map_err(|error| self.counted(error))
    }

    fn counted(&self, error: AuthError) -> AuthError {
        if error.is_rejection() {
            self.count_failure();
        }
        error
    }

    /// Handles SaslHandshake on an authenticated connection, with the current settings (KIP-368).
    #[must_use]
    pub fn begin_reauthentication(
        &self,
        security: &ListenerSecurity,
        session: &AuthSession,
        mechanism: &str,
    ) -> kafka_protocol::messages::SaslHandshakeResponse {
        session.handshake(mechanism, security.sasl.as_ref().and_then(|sasl| self.rules(sasl)))
    }

    async fn exchange(
        &self,
        sasl: &SaslConfig,
        failure_delay: Duration,
        Opened { mut stream, buffered: buffer, deadline, .. }: Opened,
        (clock, versions): (&Clock, ApiVersionsFn<'_>),
    ) -> Result<Authenticated, AuthError> {
        let Some(rules) = self.rules(sasl) else {
            return Err(AuthError::Sasl("the listener's SASL settings are invalid".to_owned()));
        };
        let mut connection = SaslConnection {
            stream: &mut stream,
            buffer,
            negotiation: Negotiation::new(rules, None),
            versions,
            clock,
        };
        let result = with_deadline(clock, deadline, connection.run()).await;
        let SaslConnection { buffer: buffered, negotiation, .. } = connection;
        // A client may disconnect or stall after its token is rejected. The rejection is the cause to log.
        let rejection = negotiation.token_rejection().map(AuthError::Sasl);
        let result = match result {
            Ok(result) => result,
            Err(timeout) => return Err(rejection.unwrap_or(timeout)),
        };
        match result {
            Ok(identity) => {
                let session = Arc::new(AuthSession::sasl(identity));
                Ok(Authenticated { stream, buffered, session })
            }
            Err(SaslFailure { response: reply, error: refused }) => {
                // Delay the response to slow down password guessing.
                clock.sleep_until(clock.now().mono.plus(failure_delay)).await;
                let respond = async {
                    stream.write_all(&reply).await?;
                    stream.shutdown().await
                };
                let _sent =
                    with_deadline(clock, clock.now().mono.plus(HANDSHAKE_TIMEOUT), respond).await;
                Err(match refused {
                    AuthError::Sasl(error) => AuthError::Sasl(negotiation.log_reason(&error)),
                    other => rejection.unwrap_or(other),
                })
            }
        }
    }

    /// The SASL setup for `config`, without the mechanisms that cannot be set up.
    fn rules(&self, config: &SaslConfig) -> Option<Arc<SaslServer>> {
        self.rules_after(config, false)
    }

    fn rules_after(&self, config: &SaslConfig, is_retry: bool) -> Option<Arc<SaslServer>> {
        let mut cached = self.sasl.lock();
        if is_retry || cached.as_ref().is_none_or(|(applied, _)| applied != config) {
            let (listener, credentials) = (&self.listener, Arc::clone(&self.credentials));
            let (server, errors) = match cached.as_ref() {
                Some((_, previous)) => previous.updated(listener, config, &self.host_env),
                None => {
                    let new = SaslServer::new(listener, config, credentials, &self.host_env);
                    (
                        new.inspect_err(
                            |error| tracing::error!(listener, %error, "invalid SASL settings"),
                        )
                        .ok()?,
                        Vec::new(),
                    )
                }
            };
            let error = errors.first().map(ToString::to_string);
            let mut known = self.sasl_error.lock();
            if error == *known && cached.as_ref().is_some_and(|(applied, _)| applied == config) {
                // The working mechanisms keep their state, such as downloaded keys.
                return cached.as_ref().map(|(_, rules)| Arc::clone(rules));
            }
            for error in &errors {
                tracing::error!(listener, %error, "invalid SASL settings; the mechanism is not offered");
            }
            *known = error;
            *cached = Some((config.clone(), Arc::new(server)));
        }
        cached.as_ref().map(|(_, rules)| Arc::clone(rules))
    }
}

async fn with_deadline<T>(
    clock: &Clock,
    deadline: MonoTime,
    work: impl Future<Output = T>,
) -> Result<T, AuthError> {
    tokio::select! {
        biased;
        done = work => Ok(done),
        () = clock.sleep_until(deadline) => Err(AuthError::Timeout),
    }
}

/// Replaces common TLS errors with their likely cause and fix.
pub(crate) fn explain_tls_error(error: io::Error) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidMessage(_)) => io::Error::other(
            "the client does not use TLS: set security.protocol=SSL or SASL_SSL in the client",
        ),
        Some(rustls::Error::NoCertificatesPresented) => io::Error::other(format!(
            "the client sent no certificate: it needs one from a trusted CA, whose key is {KEY_TYPES}"
        )),
        _ => match inner.and_then(UnsupportedCertificate::in_error) {
            Some(problem) => io::Error::other(problem.to_string()),
            None => error,
        },
    }
}

/// A failure, with the response to send before closing the connection.
struct SaslFailure {
    response: Bytes,
    error: AuthError,
}

impl From<io::Error> for SaslFailure {
    fn from(error: io::Error) -> Self {
        Self { response: Bytes::new(), error: AuthError::Io(error) }
    }
}

fn reject(reason: impl Into<String>) -> SaslFailure {
    SaslFailure { response: Bytes::new(), error: AuthError::Sasl(reason.into()) }
}

/// How the client's next bytes are to be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expecting {
    /// ApiVersions or SaslHandshake.
    Handshake,
    /// SaslAuthenticate (KIP-152).
    Authenticate,
    /// SASL tokens without a Kafka request header, as sent after SaslHandshake v0.
    RawToken,
}

/// A connection during its initial SASL exchange.
struct SaslConnection<'a> {
    stream: &'a mut Stream,
    buffer: BytesMut,
    negotiation: Negotiation,
    versions: ApiVersionsFn<'a>,
    clock: &'a Clock,
}

impl SaslConnection<'_> {
    async fn run(&mut self) -> Result<SaslIdentity, SaslFailure> {
        let mut expecting = Expecting::Handshake;
        loop {
            let message = self.next_frame().await?;
            // Kerberos predates SaslHandshake, and some clients still leave that out.
            if expecting == Expecting::Handshake
                && message.first() == Some(&GSSAPI_TOKEN_TAG)
                && self.negotiation.begin(Mechanism::Gssapi.name())
            {
                expecting = Expecting::RawToken;
            }
            let (reply, identity) = match expecting {
                Expecting::Handshake => {
                    let (reply, next) = self.on_request(message)?;
                    expecting = next;
                    (reply, None)
                }
                Expecting::Authenticate => self.on_authenticate(message).await?,
                Expecting::RawToken => {
                    let mut reply =
                        self.negotiation.step(&message, self.clock).await.map_err(reject)?;
                    // The last message of GSSAPI has no response, not even an empty one.
                    if let Some(identity) =
                        reply.identity.take_if(|done| done.mechanism == Mechanism::Gssapi)
                    {
                        return Ok(identity);
                    }
                    let mut frame = BytesMut::with_capacity(SIZE_PREFIX + reply.bytes.len());
                    frame.put_u32(u32::try_from(reply.bytes.len()).unwrap_or_default());
                    frame.extend_from_slice(&reply.bytes);
                    (frame.freeze(), reply.identity)
                }
            };
            self.stream.write_all(&reply).await?;
            self.stream.flush().await?;
            if let Some(identity) = identity {
                return Ok(identity);
            }
        }
    }

    async fn next_frame(&mut self) -> Result<Bytes, SaslFailure> {
        let max = self.negotiation.rules().message_bytes_max;
        loop {
            let mut wanted = SIZE_PREFIX;
            if let Some(prefix) = self.buffer.first_chunk::<SIZE_PREFIX>() {
                let size = i32::from_be_bytes(*prefix);
                let allowed = usize::try_from(size).ok().filter(|size| *size <= max);
                let size = allowed.ok_or_else(|| reject(invalid_size_message(*prefix, max)))?;
                wanted += size;
                if self.buffer.len() >= wanted {
                    self.buffer.advance(SIZE_PREFIX);
                    return Ok(self.buffer.split_to(size).freeze());
                }
            }
            // Allocate for the bytes received, not for the announced size.
            self.buffer.reserve((wanted - self.buffer.len()).clamp(1, READ_CHUNK));
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    /// Handles a request that arrives before the mechanism is chosen.
    fn on_request(&mut self, frame: Bytes) -> Result<(Bytes, Expecting), SaslFailure> {
        let RequestFrame { head, body } = parse(&frame)?;
        if head.api_key == frame::API_VERSIONS {
            return Ok(((self.versions)(frame).map_err(reject)?, Expecting::Handshake));
        }
        let (key, version) = (head.api_key, head.api_version);
        if key != SaslHandshakeRequest::KEY {
            let name = guard::shape(key).map_or("unknown", guard::RequestShape::name);
            return Err(reject(format!(
                "Unexpected Kafka request of type {name} during SASL handshake: the client must \
                 set security.protocol to SASL_PLAINTEXT or SASL_SSL"
            )));
        }
        let request: SaslHandshakeRequest = decode(key, version, body)?;
        let is_enabled = self.negotiation.begin(&request.mechanism);
        let code = if is_enabled { ErrorCode::None } else { ErrorCode::UnsupportedSaslMechanism };
        let response = SaslHandshakeResponse::default()
            .with_error_code(code.code())
            .with_mechanisms(self.negotiation.rules().mechanism_names());
        let reply = encode(&response, version, head.correlation_id)?;
        if !is_enabled {
            let reason = format!("Unsupported SASL mechanism {}", printable(&request.mechanism));
            return Err(SaslFailure { response: reply, error: AuthError::Sasl(reason) });
        }
        Ok((reply, if version == 0 { Expecting::RawToken } else { Expecting::Authenticate }))
    }

    async fn on_authenticate(
        &mut self,
        frame: Bytes,
    ) -> Result<(Bytes, Option<SaslIdentity>), SaslFailure> {
        let RequestFrame { head, body } = parse(&frame)?;
        let (key, version) = (head.api_key, head.api_version);
        if key != SaslAuthenticateRequest::KEY {
            let mut failure = reject("unexpected request during SASL authentication");
            if key == frame::API_VERSIONS {
                let code = ErrorCode::IllegalSaslState.code();
                let response = ApiVersionsResponse::default().with_error_code(code);
                failure.response = encode(&response, version, head.correlation_id)?;
            }
            return Err(failure);
        }
        let request: SaslAuthenticateRequest = decode(key, version, body)?;
        let response = SaslAuthenticateResponse::default();
        match self.negotiation.step(&request.auth_bytes, self.clock).await {
            Ok(reply) => {
                let response = response.with_auth_bytes(reply.bytes);
                let response = match version {
                    0 => response,
                    _ => response.with_session_lifetime_ms(reply.lifetime_ms),
                };
                Ok((encode(&response, version, head.correlation_id)?, reply.identity))
            }
            Err(reason) if self.negotiation.is_retriable() => Err(reject(reason)),
            Err(reason) => {
                let response = response
                    .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                    .with_error_message(Some(StrBytes::from_string(reason.clone())));
                let reply = encode(&response, version, head.correlation_id)?;
                Err(SaslFailure { response: reply, error: AuthError::Sasl(reason) })
            }
        }
    }
}

fn invalid_size_message(prefix: [u8; SIZE_PREFIX], max: usize) -> String {
    if let [0x16, 3, ..] = prefix {
        return "the client speaks TLS, and this listener does not: set \
                security.protocol=SASL_PLAINTEXT in the client"
            .to_owned();
    }
    let size = i32::from_be_bytes(prefix);
    format!("a message of {size} bytes is above sasl.server.max.receive.size={max}")
}

fn parse(frame: &Bytes) -> Result<RequestFrame, SaslFailure> {
    frame::parse_request(frame).map_err(|error| reject(format!("request header: {error}")))
}

/// Checks a body with the guard, then decodes it.
fn decode<R: Decodable>(key: i16, version: i16, mut body: Bytes) -> Result<R, SaslFailure> {
    guard::check(key, version, &body).map_err(|error| reject(error.to_string()))?;
    R::decode(&mut body, version).map_err(|error| reject(error.to_string()))
}

fn encode<R: Encodable + HeaderVersion>(
    response: &R,
    version: i16,
    correlation_id: i32,
) -> Result<Bytes, SaslFailure> {
    let mut frame = BytesMut::with_capacity(128);
    frame.put_u32(0);
    let flexible = R::header_version(version) >= 1;
    frame::ResponseHead { correlation_id, flexible }.put(&mut frame);
    response.encode(&mut frame, version).map_err(|error| reject(error.to_string()))?;
    let size = u32::try_from(frame.len() - SIZE_PREFIX).unwrap_or_default();
    frame[..SIZE_PREFIX].copy_from_slice(&size.to_be_bytes());
    Ok(frame.freeze())
}

#[cfg(test)]
mod tests;
