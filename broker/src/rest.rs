//! Connects the REST API to the broker, treating each HTTP connection as a Kafka client of its user.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_client::clients::Acks;
use ottla_config::service_listener::ServiceListener;
use ottla_http::ListenerParts;
use ottla_protocol::model::MonoTime;
use ottla_rest::{Host, RestApi, Session, TopicRules, Usage};
use ottla_security::Principal;
use ottla_user_client::UserRequest;
use ottla_user_client::registry::SchemaRegistry;

use crate::audit::DecisionLogger;
use crate::client_session::{ClientSession, ConnectionInfo};
use crate::net::client_state::activity::{Activity, SentError};
use crate::net::client_state::client_table::Identity;
use crate::platform::sockets::BoundListener;
use crate::services::Services;
use crate::user_requests::{Search, UserSender, registry};

/// The client id in quotas, logs and the client list.
const CLIENT_ID: &str = "ottla-rest";

/// Serves until the broker stops.
pub(crate) async fn serve(listener: BoundListener, services: Arc<Services>) {
    let config = services.configuration();
    let Some(settings) = config.broker.rest.clone() else { return };
    let first = config.broker.listeners.broker_listeners().next().map(|first| first.name.clone());
    let host = LocalBroker {
        kafka_listener: settings.sasl_listener.clone().or(first).unwrap_or_default().into(),
        address: listener.address,
        settings: settings.clone(),
        services: Arc::clone(&services),
    };
    let api = RestApi {
        host: Box::new(host),
        clock: Arc::clone(&services.clock),
        random: Arc::clone(&services.random),
        stopping: services.stopping.clone(),
        metrics: Arc::clone(&services.rest_metrics),
    };
    let parts = ListenerParts {
        settings,
        authenticators: services.access.authenticators(),
        audit: Arc::new(DecisionLogger(services.access.audit_log().cloned())),
        config: Arc::clone(&services.config),
        metadata: Arc::clone(&services.metadata),
        clock: Arc::clone(&services.clock),
        memory: services.replicas.memory().clone(),
        failures: services.task_failures.clone(),
        stopping: services.stopping.clone(),
    };
    ottla_http::listen(listener, parts, Arc::new(api)).await;
}

#[derive(Debug)]
struct LocalBroker {
    services: Arc<Services>,
    settings: ServiceListener,
    address: SocketAddr,
    /// Metadata names only the brokers that have the client's listener, and not all need this API's.
    kafka_listener: Arc<str>,
}

impl Host for LocalBroker {
    fn open_session(&self, principal: Principal, peer: SocketAddr) -> Box<dyn Session> {
        let services = Arc::clone(&self.services);
        let connection = Arc::new(ConnectionInfo {
            id: services.connections.next_id(),
            peer,
            local: self.address,
            listener: Arc::clone(&self.kafka_listener),
            client: ClientSession::forwarded(principal, false),
        });
        let identity = Identity {
            user: Some(connection.client.session().user_name().to_owned()),
            peer,
            listener: self.settings.service.listener_name.into(),
            protocol: if self.settings.is_tls { "HTTPS" } else { "HTTP" },
            mechanism: None,
            opened: services.clock.mono(),
        };
        let activity = Arc::<Activity>::default();
        activity.set_client_id(CLIENT_ID);
        services.clients.insert(connection.id, identity, Arc::clone(&activity));
        let sender = UserSender { services, connection, client_id: CLIENT_ID };
        Box::new(UserSession { sender, activity })
    }

    fn topic_rules(&self, topic: &str) -> Option<TopicRules> {
        let entry = self.services.topics.by_name(topic)?;
        Some(TopicRules {
            batch_bytes_max: entry.config.max_message_bytes.to_usize(),
            requires_key: entry.config.cleanup_policy.compact,
        })
    }

    fn cluster_id(&self) -> String {
        self.services.metadata.image().cluster_id().to_owned()
    }

    fn creates_topics(&self) -> bool {
        self.services.configuration().broker.topics.auto_create
    }
}

#[derive(Debug)]
struct UserSession {
    sender: UserSender,
    /// For the client list. The handlers' own would lack the requests that went to other brokers.
    activity: Arc<Activity>,
}

impl Session for UserSession {
    fn throttled_until(&self) -> Option<MonoTime> {
        self.sender.throttled_until()
    }

    fn send(&self, request: UserRequest) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(self.sender.send(request, Search::default()))
    }

    fn registry(&self) -> Option<Arc<dyn SchemaRegistry>> {
        registry::for_user(&self.sender.services, &self.sender.connection)
    }

    fn record(&self, usage: Usage) {
        let activity = &self.activity;
        let now = self.sender.services.clock.mono();
        match usage {
            Usage::Request { bytes } => activity.record_request(bytes),
            Usage::Response { bytes } => activity.record_response(bytes),
            Usage::Write { topic, records, bytes } => {
                activity.record_write(topic, Acks::All, records as u64, bytes, now);
            }
            Usage::Read { topic, bytes } => {
                activity.record_reads(std::iter::once((topic, bytes as u64)), now);
            }
            Usage::Error { api_key, code } => {
                activity.record_error(SentError::Response(api_key, code), now);
            }
        }
    }
}

impl Drop for UserSession {
    fn drop(&mut self) {
        let UserSender { services, connection, .. } = &self.sender;
        services.clients.close(connection.id, services.clock.mono());
    }
}
