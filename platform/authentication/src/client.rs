//! The client side of TLS and SASL, for tools and inter-broker connections.
//!
//! Also derives a broker's client credentials from its listener settings. The caller opens the connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::{HeaderVersion as _, Request, StrBytes};
use ottla_config::security::{ListenerSecurity, PeerConfig, SaslConfig};
use ottla_platform::stream::Stream;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::{frame, guard};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::{ClientError, Login, LoginExchange};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::authenticator::AuthSetupError;
use crate::diagnosis::SecurityProblem;
use crate::file_stamps::FileStamps;
use crate::kerberos::{ClientExchange, KerberosClient};
use crate::sasl::negotiation::nonce;
use crate::sasl::{SaslSetupError, jaas_key, parse_login_module};
use crate::tls::{HostCheck, TlsClient, TlsError, stamps};

/// The size limit of a SASL response.
const RESPONSE_BYTES_MAX: u32 = 1 << 20;

/// A client's TLS settings and SASL credentials.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    pub tls: Option<TlsClient>,
    pub login: Option<ClientLogin>,
}

#[derive(Clone, Debug)]
pub enum ClientLogin {
    /// A password or a token.
    Secret(Login),
    Kerberos(Arc<KerberosClient>),
}

impl From<Login> for ClientLogin {
    fn from(login: Login) -> Self {
        Self::Secret(login)
    }
}

impl ClientLogin {
    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        match self {
            Self::Secret(login) => login.mechanism,
            Self::Kerberos(_) => Mechanism::Gssapi,
        }
    }

    /// Empty if only a token or a ticket names the user.
    #[must_use]
    pub fn user(&self) -> &str {
        match self {
            Self::Secret(login) => &login.user,
            Self::Kerberos(client) => client.login().principal.as_deref().unwrap_or_default(),
        }
    }

    /// Returns the first message too.
    async fn begin(&self, host: &str) -> io::Result<(Exchange, Vec<u8>)> {
        match self {
            Self::Secret(login) => {
                let nonce = nonce().ok_or_else(|| {
                    io::Error::other("the system's random number generator failed")
                })?;
                let (exchange, message) = LoginExchange::begin(login, nonce);
                Ok((Exchange::Secret(login.mechanism, exchange), message))
            }
            Self::Kerberos(client) => match Box::pin(client.begin(host)).await {
                Ok((exchange, message)) => Ok((Exchange::Kerberos(exchange), message)),
                Err(error) => {
                    Err(io_error(SecurityProblem::no_ticket(client.login(), host, &error)))
                }
            },
        }
    }
}

enum Exchange {
    Secret(Mechanism, LoginExchange),
    Kerberos(ClientExchange),
}

impl Exchange {
    fn step(&mut self, response: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let wrong_server = |cause: String| {
            let hint = "check that you are connecting to the right server";
            io_error(SecurityProblem::new(cause, hint))
        };
        match self {
            Self::Secret(mechanism, exchange) => {
                exchange.step(response).map_err(|error| match (error, *mechanism) {
                    (ClientError::Token, Mechanism::OAuthBearer) => {
                        login_rejected(*mechanism, &error.to_string())
                    }
                    _ => wrong_server(error.to_string()),
                })
            }
            Self::Kerberos(exchange) => {
                exchange.step(response).map_err(|error| wrong_server(error.to_string()))
            }
        }
    }
}

/// The security settings for connecting to other brokers, whose listeners are configured like this broker's.
#[derive(Debug)]
pub struct PeerSecurity {
    listener: String,
    security: ListenerSecurity,
    peers: PeerConfig,
    /// Key stores are slow to decrypt, so they are reloaded only when a file has changed.
    cached: Mutex<CachedSecurity>,
}

#[derive(Debug)]
struct CachedSecurity {
    stamps: FileStamps,
    client: ClientSecurity,
    /// Why the latest reload failed, if it did.
    error: Option<AuthSetupError>,
}

impl PeerSecurity {
    /// # Errors
    /// A setting is invalid, or a file that it names cannot be loaded.
    pub fn new(
        listener: String,
        security: ListenerSecurity,
        peers: PeerConfig,
    ) -> Result<Self, AuthSetupError> {
        let stamps = security.tls.as_ref().map(stamps).unwrap_or_default();
        let client = ClientSecurity::for_peer(&listener, &security, &peers)?;
        let cached = Mutex::new(CachedSecurity { stamps, client, error: None });
        Ok(Self { listener, security, peers, cached })
    }

    /// Returns the client settings, reloading changed files. Keeps the previous settings if reloading fails.
    #[must_use]
    pub fn current(&self) -> ClientSecurity {
        self.reload().client.clone()
    }

    /// Reloads changed files, and returns why that fails, if it does. It may wait for a disk.
    #[must_use]
    pub fn refresh(&self) -> Option<String> {
        Some(match self.reload().error.as_ref()? {
            AuthSetupError::Tls { error, .. } => error.to_string(),
            other => other.to_string(),
        })
    }

    fn reload(&self) -> MutexGuard<'_, CachedSecurity> {
        let mut cached = self.cached.lock();
        let has_changed = cached.stamps.have_changed();
        // A read can fail for a reason that no stamp shows, such as a lack of file descriptors.
        let was_unreadable =
            matches!(cached.error, Some(AuthSetupError::Tls { error: TlsError::File { .. }, .. }));
        if has_changed || was_unreadable {
            cached.stamps = self.security.tls.as_ref().map(stamps).unwrap_or_default();
            let loaded = ClientSecurity::for_peer(&self.listener, &self.security, &self.peers);
            cached.error = loaded.map(|client| cached.client = client).err();
            if has_changed && let Some(error) = &cached.error {
                tracing::error!(%error, "cannot reload the inter-broker certificates; keeping the previous ones");
            }
        }
        cached
    }
}

impl ClientSecurity {
    fn for_peer(
        listener: &str,
        security: &ListenerSecurity,
        peers: &PeerConfig,
    ) -> Result<Self, AuthSetupError> {
        let name = || listener.to_owned();
        let host = if peers.verifies_hostname { HostCheck::Strict } else { HostCheck::Off };
        let tls = security.tls.as_ref().map(|tls| TlsClient::new(tls, host)).transpose();
        let tls = tls.map_err(|error| AuthSetupError::Tls { listener: name(), error })?;
        let login = security.sasl.as_ref().map(|sasl| login(listener, sasl, &peers.mechanism));
        let login = login.transpose();
        let login = login.map_err(|error| AuthSetupError::Sasl { listener: name(), error })?;
        Ok(Self { tls, login: login.map(ClientLogin::Secret) })
    }

    /// Runs the TLS and SASL handshakes, after which the connection is ready for requests.
    ///
    /// # Errors
    /// Either side rejects the other. The error gives the reason.
    pub async fn handshake(&self, host: &str, stream: Stream) -> io::Result<Stream> {
        Ok(self.open_session(host, stream).await?.0)
    }

    /// Like [`Self::handshake`], and also returns the lifetime of a session that expires (KIP-368).
    ///
    /// # Errors
    /// Either side rejects the other.
    pub async fn open_session(
        &self,
        host: &str,
        mut stream: Stream,
    ) -> io::Result<(Stream, Option<Duration>)> {
        if let Some(tls) = &self.tls {
            stream = tls.connect(host, stream).await?;
        }
        let Some(login) = &self.login else { return Ok((stream, None)) };
        let lifetime = authenticate(login, host, &mut stream, self.tls.is_some()).await?;
        Ok((stream, lifetime))
    }

    /// Runs the SASL exchange, which follows TLS.
    ///
    /// # Errors
    /// The listener rejects the credentials or does not use SASL. [`SecurityProblem::from_io_error`] suggests
    /// a fix.
    pub async fn log_in(&self, host: &str, stream: &mut Stream) -> io::Result<()> {
        match &self.login {
            Some(login) => authenticate(login, host, stream, self.tls.is_some()).await.map(drop),
            None => Ok(()),
        }
    }
}

/// Queries a listener's SASL mechanisms. Returns `None` if it does not use SASL.
///
/// # Errors
/// The listener does not respond.
pub async fn probe_mechanisms(stream: &mut Stream) -> io::Result<Option<Vec<String>>> {
    let response = send_request(stream, 1, &SaslHandshakeRequest::default()).await?;
    let has_sasl = ErrorCode::from_code(response.error_code) != ErrorCode::IllegalSaslState;
    Ok(has_sasl.then(|| response.mechanisms.iter().map(|name| name.to_string()).collect()))
}

/// The broker's credentials: the `username` and `password` in a mechanism's JAAS config.
fn login(listener: &str, sasl: &SaslConfig, wanted: &str) -> Result<Login, SaslSetupError> {
    let mut usable =
        sasl.mechanisms.iter().filter(|config| config.name != Mechanism::Gssapi.name());
    let config = usable.clone().find(|config| config.name == wanted).or_else(|| usable.next());
    if config.is_none() && !sasl.mechanisms.is_empty() {
        return Err(SaslSetupError::KerberosBetweenNodes);
    }
    let mechanism =
        config.and_then(|config| Mechanism::from_name(&config.name)).unwrap_or(Mechanism::Plain);
    let key = jaas_key(listener, mechanism);
    let module = config.map(|config| parse_login_module(config, &key)).transpose()?.flatten();
    let option = |name: &str| module.as_ref()?.options.get(name).cloned();
    match (option("username"), option("password")) {
        (Some(user), Some(secret)) => Ok(Login { mechanism, user, secret, is_delegated: false }),
        _ => Err(SaslSetupError::NoLogin { key }),
    }
}

/// Returns the lifetime of a session that expires.
async fn authenticate(
    login: &ClientLogin,
    host: &str,
    stream: &mut Stream,
    is_encrypted: bool,
) -> io::Result<Option<Duration>> {
    let mechanism = StrBytes::from_static_str(login.mechanism().name());
    let handshake = SaslHandshakeRequest::default().with_mechanism(mechanism);
    let response = send_request(stream, 1, &handshake).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        ErrorCode::IllegalSaslState => {
            return Err(io_error(SecurityProblem::sasl_disabled(is_encrypted)));
        }
        _ => {
            let enabled: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
            return Err(io_error(SecurityProblem::unsupported_mechanism(
                login.mechanism(),
                &enabled,
            )));
        }
    }
    let (mut exchange, mut message) = login.begin(host).await?;
    loop {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        // The oldest version with the session lifetime, so that Kafka 2.2 understands it.
        let response = send_request(stream, 1, &request).await?;
        if response.error_code != 0 {
            let code = ErrorCode::from_code(response.error_code);
            let reason = response.error_message.as_deref().unwrap_or_else(|| code.message());
            if let ClientLogin::Kerberos(client) = login {
                client.discard_tickets();
            }
            return Err(login_rejected(login.mechanism(), reason));
        }
        match exchange.step(&response.auth_bytes)? {
            Some(next) => message = next,
            None => {
                let millis = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
                return Ok((millis > 0).then(|| Duration::from_millis(millis)));
            }
        }
    }
}

/// Callers tell a rejected login from an unreachable server by the error's kind.
fn login_rejected(mechanism: Mechanism, reason: &str) -> io::Error {
    let problem = SecurityProblem::authentication_failed(mechanism, reason);
    io::Error::new(io::ErrorKind::PermissionDenied, problem)
}

fn io_error(problem: SecurityProblem) -> io::Error {
    io::Error::other(problem)
}

async fn send_request<R: Request>(
    stream: &mut Stream,
    version: i16,
    request: &R,
) -> io::Result<R::Response> {
    let frame = frame::encode_request(version, 0, Some("ottla"), request);
    stream.write_all(&frame.map_err(io::Error::other)?).await?;
    stream.flush().await?;
    let size = stream.read_u32().await?;
    if size > RESPONSE_BYTES_MAX {
        return Err(io_error(SecurityProblem::from_frame_length(size)));
    }
    let mut response = vec![0; size as usize];
    stream.read_exact(&mut response).await?;
    let mut response = Bytes::from(response);
    guard::take_response_header(&mut response, R::Response::header_version(version))
        .map_err(io::Error::other)?;
    guard::decode_response::<R>(response, version).map_err(io::Error::other)
}
