//! The console's viewers, as clients of this broker.
//!
//! Owns: who somebody is that looks at the page, and the way of a viewer's Kafka requests: here as a client's
//! from a connection, to other brokers in an envelope that names the user. Never: what is shown, or a right.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ottla_config::ConsoleMode;
use ottla_config::security::{ClientAuth, ListenerSecurity, SaslConfig};
use ottla_console::{Caller, Console, Entry, Facts, Host, Question, Sight, Terms};
use ottla_gate::{Refused, Session};
use ottla_protocol::frame;
use ottla_protocol::model::NodeId;
use ottla_security::Principal;
use ottla_security::acl::{Authorizer, Operation};
use ottla_security::address::Network;

use crate::access::Passwords;
use crate::api::dispatch::{self, ClientIds};
use crate::api::forwarding;
use crate::api::handler::{Outcome, RequestContext};
use crate::cluster::ASK;
use crate::platform::clock::Clock;
use crate::platform::lane::Lane;
use crate::platform::metrics::ConsoleMetrics;
use crate::services::Services;
use crate::visitor::{ConnectionInfo, Visitor};

/// By which quotas and logs know these requests.
const CLIENT_ID: &str = "ottla-console";
/// For an answer over a link between brokers.
const WITHIN: Duration = Duration::from_secs(30);

/// Makes the console of a broker that serves, where there is to be one.
pub(crate) fn open(services: &Arc<Services>, bootstrap: String) -> Option<Console> {
    let config = &services.configuration().broker;
    if config.console.mode == ConsoleMode::Off {
        return None;
    }
    Some(Console::new(Arc::new(Broker { services: Arc::clone(services), bootstrap })))
}

#[derive(Debug)]
struct Broker {
    services: Arc<Services>,
    bootstrap: String,
}

/// Somebody who looks.
#[derive(Debug)]
struct Viewer {
    services: Arc<Services>,
    connection: Arc<ConnectionInfo>,
    proof: Option<Proof>,
}

/// What has to stay as it was for a session to go on.
#[derive(Debug)]
struct Proof {
    session: Arc<Session>,
    passwords: Passwords,
    accounts: Option<SaslConfig>,
}

impl Broker {
    /// The listeners of clients, with what each asks for.
    fn doors(&self) -> Vec<(String, ListenerSecurity)> {
        let config = &self.services.configuration().broker;
        let listeners = config.listeners.of_brokers();
        let doors = listeners
            .filter_map(|of| Some((of.name.clone(), config.security.listener(&of.name)?.clone())));
        doors.collect()
    }

    /// The listener that viewers are treated as clients of: where users are, or else the first open one.
    fn door(&self) -> Option<(String, ListenerSecurity)> {
        let doors = self.doors();
        let users = doors.iter().position(|(_, asked)| asked.sasl.is_some());
        let open = || {
            doors.iter().position(|(_, asked)| {
                asked.tls.as_ref().is_none_or(|tls| tls.client_auth != ClientAuth::Required)
            })
        };
        let chosen = users.or_else(open)?;
        doors.into_iter().nth(chosen)
    }

    fn connection(&self, peer: SocketAddr, visitor: Visitor) -> Arc<ConnectionInfo> {
        let listener = self.door().map(|(name, _)| name).unwrap_or_default();
        // Answers name this broker by the address that a client would have reached.
        let local = self.bootstrap.parse().unwrap_or(peer);
        let listener = Arc::from(listener);
        Arc::new(ConnectionInfo { id: 0, peer, local, listener, visitor })
    }
}

impl Host for Broker {
    fn clock(&self) -> &Clock {
        &self.services.clock
    }

    fn metrics(&self) -> ConsoleMetrics {
        self.services.metrics.console.clone()
    }

    fn facts(&self) -> Facts {
        Facts {
            bootstrap: self.bootstrap.clone(),
            node_id: self.services.node_id,
            version: env!("CARGO_PKG_VERSION"),
            cluster_id: self.services.metadata.image().cluster_id().to_owned(),
        }
    }

    fn terms(&self) -> Terms {
        let console = &self.services.configuration().broker.console;
        // They were checked when the settings were read.
        let proxies = console.proxies.iter().filter_map(|text| Network::parse(text).ok());
        Terms {
            may_change: console.mode == ConsoleMode::On,
            url: console.url.clone(),
            proxies: proxies.collect(),
        }
    }

    fn entry(&self) -> Entry {
        match self.door() {
            Some((_, asked)) if asked.sasl.is_some() => Entry::Users,
            Some(_) => Entry::Open,
            None => Entry::Closed,
        }
    }

    fn authorizer(&self) -> Option<Arc<Authorizer>> {
        self.services.access.authorizer().map(Arc::clone)
    }

    fn guest(&self, peer: SocketAddr) -> Arc<dyn Caller> {
        let connection = self.connection(peer, Visitor::default());
        Arc::new(Viewer { services: Arc::clone(&self.services), connection, proof: None })
    }

    fn itself(&self) -> Arc<dyn Caller> {
        let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
        let connection = self.connection(nowhere, Visitor::default());
        Arc::new(Itself { services: Arc::clone(&self.services), connection })
    }

    fn sign_in(
        &self,
        peer: SocketAddr,
        name: String,
        secret: String,
    ) -> BoxFuture<'static, Result<Arc<dyn Caller>, String>> {
        let services = Arc::clone(&self.services);
        let (door, local) = (self.door(), self.bootstrap.parse().unwrap_or(peer));
        Box::pin(async move {
            let Some((listener, asked)) = door else { return Err("nobody may come in".to_owned()) };
            let entrance = services.access.entrance(&listener);
            let Some(entrance) = entrance else { return Err("nobody may come in".to_owned()) };
            let delay = services.configuration().broker.security.failure_delay;
            let proven = entrance.sign_in(&asked, delay, (name, secret)).await;
            if let Some(trail) = services.access.trail() {
                let who = proven.as_ref().map(|session| &**session.principal());
                trail.login(peer.ip(), &listener, who.map_err(ToString::to_string));
            }
            let session = proven.map_err(|error| match error {
                Refused::Sasl(words) => words,
                error => error.to_string(),
            })?;
            let principal = session.principal();
            let names = (principal.kind.clone(), principal.name.clone());
            let passwords = services.access.passwords(&names.1);
            let visitor = Visitor::spoken_for(names, session.may_delegate());
            let listener = Arc::from(listener);
            let connection = ConnectionInfo { id: 0, peer, local, listener, visitor };
            let proof = Some(Proof { session, passwords, accounts: asked.sasl });
            let viewer: Arc<dyn Caller> =
                Arc::new(Viewer { services, connection: Arc::new(connection), proof });
            Ok(viewer)
        })
    }
}

impl Caller for Viewer {
    fn principal(&self) -> Principal {
        (**self.connection.visitor.session().principal()).clone()
    }

    fn address(&self) -> IpAddr {
        self.connection.peer.ip()
    }

    fn is_known(&self) -> bool {
        let Some(Proof { session, passwords, accounts }) = &self.proof else { return true };
        let config = &self.services.configuration().broker;
        let asked = config.security.listener(&self.connection.listener);
        !session.is_expired(self.services.clock.now().mono)
            && asked.is_some_and(|asked| asked.sasl == *accounts)
            && self.services.access.passwords(&session.principal().name) == *passwords
    }

    fn sight(&self) -> Option<Sight> {
        let image = self.services.metadata.image();
        let (acls, host) = (image.security().acls(), self.connection.peer.ip());
        let rights = self.services.access.rights(&self.connection.visitor, acls, host)?;
        if rights.are_unasked() {
            return None;
        }
        Some(Box::new(move |resource, name| rights.may(Operation::Describe, resource, name)))
    }

    fn call(&self, question: Question) -> BoxFuture<'static, Result<Bytes, String>> {
        let (services, connection) = (Arc::clone(&self.services), Arc::clone(&self.connection));
        Box::pin(async move {
            // Whoever used more than its quota waits here, as a client's connection does.
            if let Some(end) = connection.visitor.paused_until() {
                services.clock.sleep_until(end).await;
            }
            if let Some(node) = question.node.filter(|node| *node != services.node_id) {
                return forwarding::console::to_broker(
                    &services,
                    &connection,
                    (node, CLIENT_ID),
                    question,
                )
                .await;
            }
            let (mut ids, now) = (ClientIds::default(), services.clock.now());
            let frame = framed(&question);
            let asked = dispatch::request(&services, &connection, &mut ids, frame, now);
            answer(&services, asked.outcome().await, question.lane).await
        })
    }
}

/// The broker, on its own behalf.
#[derive(Debug)]
struct Itself {
    services: Arc<Services>,
    connection: Arc<ConnectionInfo>,
}

impl Caller for Itself {
    fn principal(&self) -> Principal {
        Principal::anonymous()
    }

    fn address(&self) -> IpAddr {
        self.connection.peer.ip()
    }

    fn is_known(&self) -> bool {
        true
    }

    fn sight(&self) -> Option<Sight> {
        None
    }

    fn call(&self, question: Question) -> BoxFuture<'static, Result<Bytes, String>> {
        let (services, connection) = (Arc::clone(&self.services), Arc::clone(&self.connection));
        Box::pin(async move {
            let Question { node, api_key, api_version, body, lane, .. } = question;
            if let Some(node) = node.filter(|node| *node != services.node_id) {
                let cluster = services.cluster().ok_or("there is no other broker")?;
                let mut packed = BytesMut::with_capacity(4 + body.len());
                packed.put_i16(api_key);
                packed.put_i16(api_version);
                packed.put_slice(&body);
                let called = cluster.peers.call(node, ASK, packed.freeze(), WITHIN).await;
                return called.map_err(|error| error.to_string());
            }
            let ctx = context(&services, connection, api_version, body.len());
            let dispatched = dispatch::between_brokers(&ctx, api_key, body)?;
            answer(&services, dispatched.outcome().await, lane).await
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
        now: services.clock.now(),
        through: me,
        refused: None,
        broker: Some(me),
    }
}

/// A request as it would come from a socket.
fn framed(question: &Question) -> Bytes {
    let Question { api_key, api_version, body, .. } = question;
    let mut frame = BytesMut::with_capacity(11 + CLIENT_ID.len() + body.len());
    frame.put_i16(*api_key);
    frame.put_i16(*api_version);
    frame.put_i32(0);
    frame.put_i16(i16::try_from(CLIENT_ID.len()).unwrap_or_default());
    frame.put_slice(CLIENT_ID.as_bytes());
    if frame::is_request_header_flexible(*api_key, *api_version) {
        frame.put_u8(0);
    }
    frame.put_slice(body);
    frame.freeze()
}

async fn answer(
    services: &Services,
    outcome: Outcome,
    lane: Option<Lane>,
) -> Result<Bytes, String> {
    let frame = match outcome {
        Outcome::Write(frame) => frame,
        Outcome::Silent => return Ok(Bytes::new()),
        Outcome::Disconnect(reason) => return Err(reason),
    };
    match lane.filter(|_| frame.is_long()) {
        Some(lane) => {
            lane.work(move || frame.to_bytes()).await.ok_or_else(|| "reading failed".to_owned())
        }
        None => frame.into_bytes(&services.host).await.map_err(|error| error.to_string()),
    }
}
