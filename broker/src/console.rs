//! Connects the web console to the broker, treating console users as Kafka clients.
//!
//! Authenticates users, and passes their Kafka requests to `user_requests`. It does not decide what the
//! console shows or what a user may do.

mod provider;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use hyper::{Request, StatusCode};
use ottla_authentication::{AuthError, AuthSession};
use ottla_config::ConsoleMode;
use ottla_config::security::{ClientAuth, ListenerSecurity, SaslConfig};
use ottla_console::{
    Caller, Console, ConsoleRequest, ConsoleSettings, Host, HostInfo, LoginMode, SchemaRegistry,
    Visibility,
};
use ottla_platform::memory::{Pool, Purpose};
use ottla_protocol::model::{MonoTime, NodeId};
use ottla_security::Principal;
use ottla_security::acl::{Authorizer, Operation};
use ottla_security::address::Network;
use ottla_security::sasl::Identity;
use ottla_user_client::{ResponseSize, UserRequest};

use crate::access_control::UserCredentials;
use crate::api::dispatch;
use crate::api::handler::RequestContext;
use crate::client_session::{ClientSession, ConnectionInfo};
use crate::cluster::BROKER_REQUEST;
use crate::platform::clock::Clock;
use crate::platform::metrics::ConsoleMetrics;
use crate::services::Services;
use crate::user_requests::{Search, UserSender, registry, response_bytes};

/// The client id of console requests in quotas and logs.
const CLIENT_ID: &str = "ottla-console";
/// The timeout of a request over a peer link.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);
/// A client needs only one bootstrap address that responds.
const BOOTSTRAP_ADDRESSES_MAX: usize = 3;

/// Creates the console of a running broker, unless it is disabled.
pub(crate) fn open(
    services: &Arc<Services>,
    listeners: Vec<(Arc<str>, SocketAddr)>,
) -> Option<Console> {
    let config = &services.configuration().broker;
    if config.console.mode == ConsoleMode::Off {
        return None;
    }
    let broker = LocalBroker { services: Arc::clone(services), listeners };
    if let Some(problem) = broker.single_sign_on_problem() {
        tracing::warn!("the console cannot use its OpenID Connect provider: {problem}");
    }
    Some(Console::new(Arc::new(broker)))
}

#[derive(Debug)]
struct LocalBroker {
    services: Arc<Services>,
    /// Every listener with the address that it is bound to.
    listeners: Vec<(Arc<str>, SocketAddr)>,
}

/// Sends requests as a console user.
#[derive(Debug)]
struct UserCaller {
    services: Arc<Services>,
    connection: Arc<ConnectionInfo>,
    login: Option<LoginSnapshot>,
}

/// The credentials and SASL config at login. The session ends if they change.
#[derive(Debug)]
struct LoginSnapshot {
    session: Arc<AuthSession>,
    credentials: UserCredentials,
    accounts: Option<SaslConfig>,
}

impl LocalBroker {
    /// The client listeners, with their security configs.
    fn client_listeners(&self) -> Vec<(String, ListenerSecurity)> {
        let config = &self.services.configuration().broker;
        let listeners = config.listeners.broker_listeners();
        let secured = listeners.filter_map(|listener| {
            Some((listener.name.clone(), config.security.listener(&listener.name)?.clone()))
        });
        secured.collect()
    }

    /// The listener that console users count as clients of: the first with SASL, or else the first that
    /// requires no client certificate.
    fn console_listener(&self) -> Option<(String, ListenerSecurity)> {
        let secured = self.client_listeners();
        let users = secured.iter().position(|(_, security)| security.has_http_logins());
        let users =
            users.or_else(|| secured.iter().position(|(_, security)| security.sasl.is_some()));
        let open = || {
            secured.iter().position(|(_, security)| {
                security.tls.as_ref().is_none_or(|tls| tls.client_auth != ClientAuth::Required)
            })
        };
        let chosen = users.or_else(open)?;
        secured.into_iter().nth(chosen)
    }

    /// The listener for console users who have a token: the first with OAUTHBEARER.
    fn token_listener(&self) -> Option<(String, ListenerSecurity)> {
        let mut listeners = self.client_listeners().into_iter();
        listeners.find(|(_, security)| provider::oauth_mechanism(security).is_some())
    }

    /// Why the listeners do not allow the configured single sign-on.
    fn single_sign_on_problem(&self) -> Option<&'static str> {
        let config = self.services.configuration();
        if config.broker.console.oidc.as_ref()?.id_token.is_none() {
            return self.token_listener().is_none().then_some(provider::NO_LISTENER);
        }
        let problem = "no listener uses SASL, so the cluster has no users";
        (self.login_mode() != LoginMode::Users).then_some(problem)
    }

    /// Responses name this broker by this address, unless the listener advertises another.
    fn local_address(&self, chosen: &str) -> Option<SocketAddr> {
        self.listeners.iter().find(|(name, _)| **name == *chosen).map(|(_, address)| *address)
    }

    fn connection(&self, peer: SocketAddr, client: ClientSession) -> Arc<ConnectionInfo> {
        let listener = self.console_listener().map(|(name, _)| name).unwrap_or_default();
        let local = self.local_address(&listener).unwrap_or(peer);
        let listener = Arc::from(listener);
        Arc::new(ConnectionInfo { id: 0, peer, local, listener, client })
    }
}

impl Host for LocalBroker {
    fn record_memory(&self) -> Pool {
        self.services.replicas.memory().pool(Purpose::Console).clone()
    }

    fn clock(&self) -> &Clock {
        &self.services.clock
    }

    fn metrics(&self) -> ConsoleMetrics {
        self.services.metrics.console.clone()
    }

    fn info(&self, peer: SocketAddr) -> HostInfo {
        let connection = self.connection(peer, ClientSession::default());
        let mut brokers =
            self.services.endpoints.brokers_for(&connection, &self.services.metadata.image());
        brokers.truncate(BOOTSTRAP_ADDRESSES_MAX);
        HostInfo {
            bootstrap: brokers.into_iter().map(|broker| (broker.host, broker.port)).collect(),
            node_id: self.services.node_id,
            version: env!("CARGO_PKG_VERSION"),
            cluster_id: self.services.metadata.image().cluster_id().to_owned(),
            has_mirrors: !self.services.metadata.image().mirrors().definitions().is_empty(),
        }
    }

    fn settings(&self) -> ConsoleSettings {
        let console = &self.services.configuration().broker.console;
        // The proxies were validated when the config was loaded.
        let proxies = console.proxies.iter().filter_map(|text| Network::parse(text).ok());
        ConsoleSettings {
            may_change: console.mode == ConsoleMode::On,
            cluster_name: console.cluster_name.clone(),
            url: console.url.clone(),
            trusted_proxies: proxies.collect(),
            oidc: console.oidc.clone(),
        }
    }

    fn login_mode(&self) -> LoginMode {
        match self.console_listener() {
            Some((_, security)) if security.sasl.is_some() => LoginMode::Users,
            Some(_) => LoginMode::Open,
            None => LoginMode::Closed,
        }
    }

    fn authorizer(&self) -> Option<Arc<Authorizer>> {
        self.services.access.authorizer().map(Arc::clone)
    }

    fn anonymous_caller(&self, peer: SocketAddr) -> Arc<dyn Caller> {
        let connection = self.connection(peer, ClientSession::default());
        Arc::new(UserCaller { services: Arc::clone(&self.services), connection, login: None })
    }

    fn internal_caller(&self) -> Arc<dyn Caller> {
        let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
        let connection = self.connection(unspecified, ClientSession::default());
        Arc::new(BrokerCaller { services: Arc::clone(&self.services), connection })
    }

    fn call_provider(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<(StatusCode, Bytes), String>> {
        Box::pin(async move {
            if let Some(problem) = self.single_sign_on_problem() {
                return Err(problem.to_owned());
            }
            let listener = self.token_listener();
            let mechanism =
                listener.as_ref().and_then(|(_, security)| provider::oauth_mechanism(security));
            provider::call(&self.services.host, mechanism, request).await
        })
    }

    fn authenticate(
        &self,
        peer: SocketAddr,
        name: String,
        secret: String,
    ) -> BoxFuture<'static, Result<Arc<dyn Caller>, String>> {
        let services = Arc::clone(&self.services);
        let chosen = name.is_empty().then(|| self.token_listener()).flatten();
        let chosen = chosen.or_else(|| self.console_listener());
        let local = chosen.as_ref().and_then(|(name, _)| self.local_address(name)).unwrap_or(peer);
        Box::pin(async move {
            let Some((listener, security)) = chosen else {
                return Err("no listener allows console logins".to_owned());
            };
            let authenticator = services.access.authenticator(&listener);
            let Some(authenticator) = authenticator else {
                return Err("no listener allows console logins".to_owned());
            };
            let delay = services.configuration().broker.security.failure_delay;
            let result = authenticator.authenticate_user(&security, delay, (name, secret)).await;
            if let Some(audit_log) = services.access.audit_log() {
                let outcome = result.as_ref().map(|session| session.principal());
                audit_log.record_login(
                    peer.ip(),
                    &listener,
                    outcome.as_deref().map_err(ToString::to_string),
                );
            }
            let session = result.map_err(|error| match error {
                AuthError::Sasl(message) => message,
                error => error.to_string(),
            })?;
            Ok(signed_in(services, session, (listener, security), (peer, local)))
        })
    }

    fn admit(
        &self,
        peer: SocketAddr,
        identity: Identity,
        expires: MonoTime,
    ) -> Result<Arc<dyn Caller>, String> {
        let chosen = self.token_listener().or_else(|| self.console_listener());
        let (listener, security) = chosen.ok_or("no listener allows console logins")?;
        let access = &self.services.access;
        // As on a listener: until an upgrade is finalized, forwarded requests would lose the groups.
        let groups = access.has_group_principals().then_some(identity.groups);
        let user = Principal::user(identity.user).with_groups(groups.unwrap_or_default());
        if let Some(audit_log) = access.audit_log() {
            audit_log.record_login(peer.ip(), &listener, Ok(&user));
        }
        let session = Arc::new(AuthSession::from_id_token(user, expires));
        let local = self.local_address(&listener).unwrap_or(peer);
        Ok(signed_in(Arc::clone(&self.services), session, (listener, security), (peer, local)))
    }
}

/// The caller for a user who counts as a client of this listener.
fn signed_in(
    services: Arc<Services>,
    session: Arc<AuthSession>,
    (listener, security): (String, ListenerSecurity),
    (peer, local): (SocketAddr, SocketAddr),
) -> Arc<dyn Caller> {
    let credentials = services.access.user_credentials(session.user_name());
    let client =
        ClientSession::forwarded(Principal::clone(&session.principal()), session.may_delegate());
    let connection = ConnectionInfo { id: 0, peer, local, listener: Arc::from(listener), client };
    let login = Some(LoginSnapshot { session, credentials, accounts: security.sasl });
    Arc::new(UserCaller { services, connection: Arc::new(connection), login })
}

impl Caller for UserCaller {
    fn principal(&self) -> Principal {
        (*self.connection.client.session().principal()).clone()
    }

    fn address(&self) -> IpAddr {
        self.connection.peer.ip()
    }

    fn is_authenticated(&self) -> bool {
        let Some(LoginSnapshot { session, credentials, accounts }) = &self.login else {
            return true;
        };
        let config = &self.services.configuration().broker;
        let security = config.security.listener(&self.connection.listener);
        !session.is_expired(self.services.clock.now().mono)
            && security.is_some_and(|security| security.sasl == *accounts)
            && self.services.access.user_credentials(session.user_name()) == *credentials
    }

    fn visibility(&self) -> Option<Visibility> {
        let image = self.services.metadata.image();
        let (acls, host) = (image.security().acls(), self.connection.peer.ip());
        let permissions = self.services.access.permissions(&self.connection.client, acls, host)?;
        if permissions.skips_checks() {
            return None;
        }
        Some(Box::new(move |resource, name| permissions.may(Operation::Describe, resource, name)))
    }

    fn schema_registry(&self) -> Option<Arc<dyn SchemaRegistry>> {
        registry::for_user(&self.services, &self.connection)
    }

    fn call(&self, request: ConsoleRequest) -> BoxFuture<'static, Result<Bytes, String>> {
        let sender = UserSender {
            services: Arc::clone(&self.services),
            connection: Arc::clone(&self.connection),
            client_id: CLIENT_ID,
        };
        Box::pin(async move {
            // A user over quota is throttled here, as on a client connection.
            if let Some(end) = sender.throttled_until() {
                sender.services.clock.sleep_until(end).await;
            }
            let ConsoleRequest { node, api_key, api_version, body, thread, filter } = request;
            let request =
                UserRequest { node, api_key, api_version, body, response: ResponseSize::Small };
            sender.send(request, Search { thread, filter }).await
        })
    }
}

/// Sends requests on the broker's own behalf.
#[derive(Debug)]
struct BrokerCaller {
    services: Arc<Services>,
    connection: Arc<ConnectionInfo>,
}

impl Caller for BrokerCaller {
    fn principal(&self) -> Principal {
        Principal::anonymous()
    }

    fn address(&self) -> IpAddr {
        self.connection.peer.ip()
    }

    fn is_authenticated(&self) -> bool {
        true
    }

    fn visibility(&self) -> Option<Visibility> {
        None
    }

    fn call(&self, request: ConsoleRequest) -> BoxFuture<'static, Result<Bytes, String>> {
        let (services, connection) = (Arc::clone(&self.services), Arc::clone(&self.connection));
        Box::pin(async move {
            let ConsoleRequest { node, api_key, api_version, body, thread, .. } = request;
            if let Some(node) = node.filter(|node| *node != services.node_id) {
                let cluster = services.cluster().ok_or("there is no other broker")?;
                let mut packed = BytesMut::with_capacity(4 + body.len());
                packed.put_i16(api_key);
                packed.put_i16(api_version);
                packed.put_slice(&body);
                let called =
                    cluster.peers.call(node, BROKER_REQUEST, packed.freeze(), PEER_TIMEOUT).await;
                return called.map_err(|error| error.to_string());
            }
            let ctx = context(&services, connection, api_version, body.len());
            let dispatched = dispatch::broker_request(&ctx, api_key, body)?;
            response_bytes(&services, dispatched.outcome().await, thread).await
        })
    }
}

fn context(
    services: &Arc<Services>,
    connection: Arc<ConnectionInfo>,
    version: i16,
    frame_bytes: usize,
) -> RequestContext {
    let me: NodeId = services.node_id;
    RequestContext {
        services: Arc::clone(services),
        connection,
        version,
        correlation_id: 0,
        client_id: None,
        frame_bytes,
        frame_memory: std::sync::Weak::new(),
        now: services.clock.now(),
        origin_node: me,
        controller_error: None,
        retry: None,
        from_broker: Some(me),
    }
}
