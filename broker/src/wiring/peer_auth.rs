//! Configures authentication on the peer links between brokers.
//!
//! Chooses what the peer listener requires and how this broker authenticates to others: by the listener's own
//! settings, the cluster secret, or accounts that all brokers share. `incoming` checks incoming connections.
//! Invariant: with an authorizer only `super.users` count as brokers, because a client may have a certificate
//! from the same CA. This does not apply to the cluster secret or to shared accounts.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_authentication::{Authenticator, PeerSecurity, SecurityProblem};
use ottla_config::listener::ListenerRole;
use ottla_config::security::{ClusterSecretConfig, ListenerSecurity};
use ottla_config::{BrokerConfig, Secret};
use ottla_replication::peer::{Dial, PeerStream};
use ottla_security::{Principal, cluster_secret};

use self::incoming::{AuthPolicy, IncomingPeerAuth};
use super::StartError;
use crate::access_control::{AccessControl, AccessError};
use crate::cluster::peer_listener::PeerAuthenticator;
use crate::platform::clock::Clock;
use crate::platform::host::Host;
use crate::platform::log_limiter::LogLimiter;

mod accounts;
mod incoming;

/// How this node opens and accepts peer links.
pub(super) struct PeerAuthSetup {
    pub(super) dial: Arc<dyn Dial>,
    pub(super) acceptor: Option<Arc<dyn PeerAuthenticator>>,
    /// Why this node must not form a new cluster. It may still restart in, or join, one that exists.
    pub(super) formation_error: Option<String>,
}

/// The authentication that both ends of a link use.
struct AuthScheme {
    configured: ListenerSecurity,
    /// One per account with which this broker can authenticate to a peer.
    connectors: Vec<Arc<PeerSecurity>>,
    policy: AuthPolicy,
    is_implicit: bool,
}

impl PeerAuthSetup {
    /// Sets up incoming and outgoing authentication for the peer listener.
    pub(super) fn new(
        config: &BrokerConfig,
        port: Option<&(Arc<str>, SocketAddr)>,
        host: &Host,
        access: &AccessControl,
        clock: &Clock,
    ) -> Result<Self, StartError> {
        let Some((name, address)) = port else { return Ok(Self::unauthenticated(host)) };
        let name = name.to_string();
        let Some(security) = config.security.listener(&name) else {
            return Ok(Self::unauthenticated(host));
        };
        let mut listeners = config.listeners.listeners.iter();
        let is_shared = !listeners.any(|listener| listener.role == ListenerRole::Controller);
        if is_shared && !security.is_plaintext() {
            return Err(StartError::SharedPeerListener(name));
        }
        let Some(authenticator) = access.authenticator(&name) else {
            return Ok(Self::unauthenticated(host));
        };
        let accounts = accounts::secret_lines(config, access.authorizer().map(|config| &**config));
        let scheme = match &config.security.peers.secret {
            Some(secret) => AuthScheme::from_secret(config, &name, security, (secret, accounts))?,
            None if security.requires_auth() => AuthScheme::configured(config, &name, security)?,
            None if !is_shared && !accounts.is_empty() => {
                AuthScheme::from_accounts(config, &name, security, &accounts)?
            }
            None if !security.is_plaintext() => return Err(StartError::UnauthenticatedPeers(name)),
            None => {
                let formation_error = formation_error(config, &name, access);
                if formation_error.is_some()
                    || (accounts::clients_are_restricted(config) && !address.ip().is_loopback())
                {
                    tracing::warn!(%address, "{}", open_listener_warning(&name));
                }
                return Ok(Self { formation_error, ..Self::unauthenticated(host) });
            }
        };
        let listener = (authenticator, security.clone(), *address);
        Ok(Self::authenticated(config, scheme, listener, host, access, clock))
    }

    fn authenticated(
        config: &BrokerConfig,
        AuthScheme { configured, connectors, policy, is_implicit }: AuthScheme,
        (authenticator, security, address): (Arc<Authenticator>, ListenerSecurity, SocketAddr),
        host: &Host,
        access: &AccessControl,
        clock: &Clock,
    ) -> Self {
        let name = authenticator.listener();
        access.set_peer_clients(&connectors);
        let is_optional = matches!(policy, AuthPolicy::Configured { is_required: false });
        if is_optional && !is_implicit {
            tracing::warn!(%address, "{}", optional_auth_warning(name));
        }
        let formation_error = (is_optional && requires_authentication(config, access))
            .then(|| format!("{FORMATION_ERROR}: {}", optional_auth_warning(name)));
        let policy = Arc::new(policy);
        let has_secret = is_implicit || config.security.peers.secret.is_some();
        let guard = IncomingPeerAuth {
            // No user of the cluster may pass for a broker that knows the secret or a shared account.
            broker_authenticator: if has_secret {
                Arc::new(authenticator.without_users())
            } else {
                Arc::clone(&authenticator)
            },
            broker_sasl: configured.sasl,
            authenticator,
            security,
            failure_delay: config.security.failure_delay,
            authorizer: access.authorizer().filter(|_| !has_secret).cloned(),
            audit_log: access.audit_log().cloned(),
            policy: Arc::clone(&policy),
            is_implicit,
            clock: Arc::clone(clock),
            log_limiter: LogLimiter::default(),
        };
        let dial = Arc::new(AuthenticatingDial {
            host: host.clone(),
            connectors,
            policy,
            clock: Arc::clone(clock),
            log_limiter: LogLimiter::default(),
        });
        Self { dial, acceptor: Some(Arc::new(guard)), formation_error }
    }

    fn unauthenticated(host: &Host) -> Self {
        Self { dial: Arc::new(host.clone()), acceptor: None, formation_error: None }
    }
}

impl AuthScheme {
    /// Uses the listener's own security settings.
    fn configured(
        config: &BrokerConfig,
        name: &str,
        security: &ListenerSecurity,
    ) -> Result<Self, StartError> {
        Ok(Self {
            connectors: vec![build_connector(config, name, security)?],
            configured: security.clone(),
            policy: AuthPolicy::Configured { is_required: true },
            is_implicit: false,
        })
    }

    /// Uses the cluster secret. While it is optional, brokers can still connect with shared accounts, and
    /// without TLS.
    fn from_secret(
        config: &BrokerConfig,
        name: &str,
        listener: &ListenerSecurity,
        (secret, accounts): (&ClusterSecretConfig, Vec<String>),
    ) -> Result<Self, StartError> {
        let invalid = |reason| StartError::Secret { path: secret.path.clone(), reason };
        let text =
            std::fs::read_to_string(&secret.path).map_err(|error| invalid(error.to_string()))?;
        cluster_secret::jaas_line(&text).map_err(|error| invalid(error.to_string()))?;
        let mut lines = vec![format!("{text}\n")];
        if !secret.is_required {
            lines.extend(accounts);
        }
        let mut scheme = Self::from_lines(config, name, listener, &lines)?;
        if !secret.is_required && listener.tls.is_some() {
            let plain = ListenerSecurity { tls: None, ..listener.clone() };
            for security in rotations(&plain, &lines).skip(1) {
                scheme.connectors.push(build_connector(config, name, &security)?);
            }
        }
        scheme.policy = AuthPolicy::Configured { is_required: secret.is_required };
        Ok(scheme)
    }

    /// Uses the accounts that all brokers share, when no peer authentication is configured.
    fn from_accounts(
        config: &BrokerConfig,
        name: &str,
        listener: &ListenerSecurity,
        accounts: &[String],
    ) -> Result<Self, StartError> {
        let mut scheme = Self::from_lines(config, name, listener, accounts)?;
        if let Some(is_required) = config.security.peers.is_auth_required {
            scheme.policy = AuthPolicy::Configured { is_required };
        }
        scheme.is_implicit = true;
        Ok(scheme)
    }

    fn from_lines(
        config: &BrokerConfig,
        name: &str,
        listener: &ListenerSecurity,
        lines: &[String],
    ) -> Result<Self, StartError> {
        let all: Vec<ListenerSecurity> = rotations(listener, lines).collect();
        let connectors = all
            .iter()
            .map(|security| build_connector(config, name, security))
            .collect::<Result<_, _>>()?;
        // The listener's own settings are for clients, and must never stand in for the secret.
        let security = all.into_iter().next();
        let security = security.ok_or_else(|| StartError::UnauthenticatedPeers(name.to_owned()))?;
        Ok(Self {
            configured: security,
            connectors,
            policy: AuthPolicy::from_cluster(),
            is_implicit: false,
        })
    }
}

/// One listener config per secret line. Each sends its own line and accepts all of them.
fn rotations(
    listener: &ListenerSecurity,
    lines: &[String],
) -> impl Iterator<Item = ListenerSecurity> {
    (0..lines.len()).filter_map(|first| {
        let text = [&lines[first..], &lines[..first]].concat().concat();
        // Every line has already been parsed successfully.
        let line = cluster_secret::jaas_line(&text).ok()?;
        Some(listener.with_peer_auth(Secret::new(line)))
    })
}

fn build_connector(
    config: &BrokerConfig,
    name: &str,
    security: &ListenerSecurity,
) -> Result<Arc<PeerSecurity>, StartError> {
    let connector =
        PeerSecurity::new(name.to_owned(), security.clone(), config.security.peers.clone());
    Ok(Arc::new(connector.map_err(AccessError::from)?))
}

const FORMATION_ERROR: &str = "refusing to form a new cluster whose ACLs anyone could bypass";

/// Whether an open controller listener would defeat the authorizer. It does not where anonymous clients are
/// super users anyway.
fn requires_authentication(config: &BrokerConfig, access: &AccessControl) -> bool {
    let restricts = access
        .authorizer()
        .is_some_and(|config| !config.super_users.contains(&Principal::anonymous()));
    restricts && !config.security.peers.allows_unauthenticated
}

fn formation_error(
    config: &BrokerConfig,
    listener: &str,
    access: &AccessControl,
) -> Option<String> {
    requires_authentication(config, access).then(|| {
        format!(
            "{FORMATION_ERROR}: {}. If a firewall protects the listener, set \
             ottla.cluster.allow.unauthenticated=true instead",
            open_listener_warning(listener)
        )
    })
}

fn open_listener_warning(listener: &str) -> String {
    format!(
        "the controller listener {listener} has no authentication, so anyone who reaches it can join as a \
         broker with all permissions. Run `ottla cluster secret FILE`, copy the file to every node, and set \
         ottla.cluster.secret.file=FILE"
    )
}

fn optional_auth_warning(listener: &str) -> String {
    format!(
        "with ottla.cluster.secret.required=false anyone who reaches the controller listener {listener} can \
         join as a broker. The setting is for the rolling restart of an existing cluster; remove it"
    )
}

/// What to check after a failed handshake. The problem's own hint is about a client's settings.
fn handshake_hint(error: &io::Error) -> &'static str {
    let cause = SecurityProblem::from_io_error(error).map(|problem| problem.cause);
    if cause.is_some_and(|cause| cause.contains("certificate") || cause.contains("TLS")) {
        "both need TLS on this listener, with a valid certificate whose CA is in the other's \
         trust store (ssl.truststore.location)"
    } else if error.kind() == io::ErrorKind::ConnectionReset {
        "unless it is stopping, check that both have the same protocol and secret on this listener"
    } else {
        "both need the same cluster secret, or a super user with the same password in their \
         settings"
    }
}

struct AuthenticatingDial {
    host: Host,
    connectors: Vec<Arc<PeerSecurity>>,
    policy: Arc<AuthPolicy>,
    clock: Clock,
    log_limiter: LogLimiter<String>,
}

impl Dial for AuthenticatingDial {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let mut last_error = None;
            for connector in &self.connectors {
                let stream = self.host.dial(address).await?;
                match connector.current().handshake(host, stream).await {
                    Ok(stream) => return Ok(Box::new(stream) as Box<dyn PeerStream>),
                    Err(error) => last_error = Some(error),
                }
            }
            let allows_plain = self.policy.dials_unauthenticated();
            if let Some(error) = last_error {
                let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
                if (is_denied || !allows_plain)
                    && self.log_limiter.record(address.to_owned(), self.clock.mono()).is_some()
                {
                    tracing::warn!(
                        address, %error,
                        "cannot authenticate to another broker: {}", handshake_hint(&error)
                    );
                }
                if !allows_plain {
                    return Err(error);
                }
            }
            // During a rolling restart, a peer that has not restarted yet still uses plaintext.
            Ok(Box::new(self.host.dial(address).await?) as Box<dyn PeerStream>)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tls_failure_names_the_trust_store_and_a_failed_login_the_secret() {
        for (cause, expected) in [
            ("its certificate is not signed by a trusted CA", "ssl.truststore.location"),
            ("Authentication failed: Invalid username or password", "cluster secret"),
        ] {
            let problem = SecurityProblem { cause: cause.to_owned(), hint: String::new() };
            assert!(handshake_hint(&io::Error::other(problem)).contains(expected), "{cause}");
        }
    }
}
