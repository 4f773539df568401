//! The client's handshake for each `security.protocol`. `ottla_authentication` implements the protocols.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_authentication::tls::TlsClient;
use ottla_authentication::{ClientSecurity, SecurityProblem, Stream};
use ottla_client::handshake::{Diagnosis, Handshake, HandshakeFuture, Session, Socket};
use ottla_platform::host::Host;
use tokio::net::TcpStream;

use crate::msk_iam;
use crate::sasl::Credentials;
use crate::tls::tls_client;
use crate::values::{SettingsError, Values};

/// TLS, SASL or both.
#[derive(Debug)]
pub struct Connector {
    tls: Option<TlsClient>,
    credentials: Option<Credentials>,
    /// Errors omit the user name, which may be an API key, and the reason, which may quote the login.
    hides_login: bool,
}

impl Connector {
    /// For a command, whose errors go to the owner of the credentials. `None` for PLAINTEXT.
    pub fn for_tool(settings: &dyn Values) -> Result<Option<Self>, SettingsError> {
        let connector = Self::for_broker(settings, Host::System)?;
        Ok(connector.map(|connector| Self { hides_login: false, ..connector }))
    }

    /// For a broker, whose errors are logged and shown to others. `None` for PLAINTEXT.
    pub fn for_broker(settings: &dyn Values, host: Host) -> Result<Option<Self>, SettingsError> {
        let protocol = settings.get("security.protocol").unwrap_or("PLAINTEXT").to_uppercase();
        let (tls, sasl) = match protocol.as_str() {
            "PLAINTEXT" => return Ok(None),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            other => {
                let message = format!("security.protocol={other}: there is no such protocol");
                return Err(
                    SettingsError::new(message).fix("PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
                );
            }
        };
        Ok(Some(Self {
            tls: tls.then(|| tls_client(settings)).transpose()?,
            credentials: sasl.then(|| Credentials::new(settings, host)).transpose()?,
            hides_login: true,
        }))
    }

    /// The TLS settings and the login for a new connection. Fetches an OAuth token if one is due.
    pub async fn security(&self) -> Result<ClientSecurity, SecurityProblem> {
        let login = match &self.credentials {
            Some(credentials) => Some(credentials.login().await?),
            None => None,
        };
        Ok(ClientSecurity { tls: self.tls.clone(), login })
    }
}

impl Handshake for Connector {
    fn perform<'a>(&'a self, host: &'a str, stream: TcpStream) -> HandshakeFuture<'a> {
        Box::pin(async move { Ok(self.open_session(host, Socket::Tcp(stream)).await?.stream) })
    }

    fn open_session<'a>(
        &'a self,
        host: &'a str,
        socket: Socket,
    ) -> BoxFuture<'a, io::Result<Session>> {
        let stream = match socket {
            Socket::Tcp(stream) => Stream::Tcp(stream),
            Socket::Custom(stream) => Stream::Custom(Box::new(stream)),
        };
        Box::pin(async move {
            let security = self.security().await.map_err(io::Error::other)?;
            let opened = security.open_session(host, stream).await;
            if let (Err(_), Some(Credentials::Fetched { tokens, .. })) =
                (&opened, &self.credentials)
            {
                tokens.renew_early().await;
            }
            opened.map(|(stream, lifetime)| Session { stream: Box::new(stream), lifetime })
        })
    }

    fn explain(&self, error: &io::Error) -> Option<Diagnosis> {
        let SecurityProblem { cause, hint } = SecurityProblem::from_io_error(error)?;
        if error.kind() != io::ErrorKind::PermissionDenied {
            return Some(Diagnosis { cause, hint });
        }
        if msk_iam::is_throttled(&cause) {
            return Some(msk_iam::throttled());
        }
        let is_iam = matches!(self.credentials, Some(Credentials::Iam(_)));
        let hint = if is_iam { msk_iam::CHECK_POLICY.to_owned() } else { hint };
        let cause = match &self.credentials {
            _ if self.hides_login => "authentication failed".to_owned(),
            Some(Credentials::Fixed(login)) if !login.user.is_empty() => {
                let reason = cause.strip_prefix("Authentication failed: ").unwrap_or(&cause);
                format!("authentication failed for user {}: {reason}", login.user)
            }
            _ => cause,
        };
        Some(Diagnosis { cause, hint })
    }

    fn retry_after(&self, error: &io::Error) -> Option<Duration> {
        let problem = SecurityProblem::from_io_error(error)?;
        msk_iam::is_throttled(&problem.cause).then_some(msk_iam::THROTTLE_PAUSE)
    }

    fn explain_timeout(&self) -> Option<Diagnosis> {
        let Some(Credentials::Kerberos(client)) = &self.credentials else { return None };
        let SecurityProblem { cause, hint } =
            client.is_waiting_for_kdc().then(SecurityProblem::silent_kdc)?;
        Some(Diagnosis { cause, hint })
    }

    fn user(&self) -> Option<&str> {
        match &self.credentials {
            Some(Credentials::Fixed(login)) if !login.is_delegated && !login.user.is_empty() => {
                Some(&login.user)
            }
            _ => None,
        }
    }

    fn is_tls_only(&self) -> bool {
        self.credentials.is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::sync::Arc;

    use ottla_client::ClientOptions;
    use ottla_client::connection::Connection;
    use ottla_client::error::ClientError;

    use super::*;

    fn respond(client: &mut std::net::TcpStream, body: &[u8]) {
        let mut size = [0; 4];
        client.read_exact(&mut size).unwrap();
        let mut request = vec![0; u32::from_be_bytes(size) as usize];
        client.read_exact(&mut request).unwrap();
        let size = u32::try_from(4 + body.len()).unwrap().to_be_bytes();
        client.write_all(&[&size, &request[4..8], body].concat()).unwrap();
    }

    /// Connects as a mirror does, to a broker that refuses one login for each of the reasons.
    async fn refused(reasons: &'static [&str], timeout: Duration) -> (String, bool) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let broker = std::thread::spawn(move || {
            for reason in reasons {
                let (mut client, _) = listener.accept().unwrap();
                respond(&mut client, b"\0\0\0\0\0\x01\0\x05PLAIN");
                let head = [0, 58, 0, u8::try_from(reason.len()).unwrap()];
                respond(&mut client, &[&head, reason.as_bytes(), &[0; 12]].concat());
            }
        });
        let settings = vec![
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", "ann"),
            ("sasl.password", "secret"),
        ];
        let connector = Connector::for_broker(&settings, Host::System).unwrap().unwrap();
        let options = ClientOptions {
            handshake: Some(Arc::new(connector)),
            connect_timeout: timeout,
            ..ClientOptions::to([&address])
        };
        let error = Connection::open(&address, &options).await.unwrap_err();
        let ClientError::Unreachable(attempts) = error else { panic!("{error}") };
        assert!(attempts[0].is_login_rejected || reasons.len() == 1, "{attempts:?}");
        broker.join().unwrap();
        (attempts[0].cause.clone(), attempts[0].is_login_rejected)
    }

    #[tokio::test]
    async fn a_throttled_login_is_repeated_and_named() {
        const THROTTLED: &str = "[0a1b2c3d]: Too many connects";
        let second = refused(&[THROTTLED, "Access denied"], Duration::from_secs(60)).await;
        assert_eq!(second, ("authentication failed".to_owned(), true));
        let (cause, is_rejected) = refused(&[THROTTLED], msk_iam::THROTTLE_PAUSE).await;
        assert!(cause.contains("Too many connects") && !is_rejected, "{cause}");
    }
}
