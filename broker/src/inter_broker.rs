//! Dispatches Kafka requests from other brokers, and serves clients that connect to the inter-broker
//! listener.
//!
//! The handlers interpret the requests. The transport is in `cluster::requests` and `cluster::peer_listener`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{ControlError, ControlKind};

use crate::api::dispatch;
use crate::api::forwarding::{ForwardedRequest, encode_response, user};
use crate::api::handler::{Outcome, RequestContext};
use crate::client_session::{ClientSession, ConnectionInfo};
use crate::cluster::request_handler::{
    AcceptedClient, RequestHandler, ResponseFuture, control_error,
};
use crate::connections::listener;
use crate::platform::failures::{Subject, Task};
use crate::platform::sockets::BoundListener;
use crate::platform::stop::StopSignal;
use crate::services::Services;

/// The listener name for requests that arrive over a peer link.
const PEER_LINK_LISTENER: &str = "link between brokers";
/// The size of the API key and version that precede the body.
const HEADER_BYTES: usize = 4;

impl RequestHandler for Services {
    fn handle_request(self: Arc<Self>, from: NodeId, packed: Bytes) -> ResponseFuture {
        Box::pin(handle_broker_request(self, from, packed))
    }

    fn handle_forwarded(self: Arc<Self>, packed: Bytes) -> ResponseFuture {
        Box::pin(async move {
            let forwarded = ForwardedRequest::decode(&self, packed)?;
            let ForwardedRequest {
                ctx,
                key,
                body,
                supports_throttle,
                is_for_broker,
                filter,
                response_bytes_max,
            } = forwarded;
            let dispatched = if is_for_broker {
                let known = dispatch::broker_request(&ctx, key, body);
                known.map_err(|reason| control_error(ErrorCode::UnsupportedVersion, reason))?
            } else {
                dispatch::forwarded_request(&ctx, key, body)
            };
            let mut outcome = user::limit_response(dispatched.outcome().await, response_bytes_max);
            if let Some(filter) = filter {
                let registry = crate::user_requests::registry::for_user(&self, &ctx.connection);
                outcome = user::apply_filter(&self, filter, registry, outcome).await;
            }
            encode_response(&ctx, supports_throttle, outcome).await
        })
    }

    fn handle_balancer_call(self: Arc<Self>, kind: ControlKind, body: Bytes) -> ResponseFuture {
        Arc::clone(&self.balancer).serve(kind, body)
    }

    fn handle_registry_call(self: Arc<Self>, call: Bytes) -> ResponseFuture {
        Box::pin(async move {
            let reply = self.registry.serve_peer(call).await;
            reply.ok_or_else(|| {
                control_error(ErrorCode::UnsupportedVersion, "unknown registry call")
            })
        })
    }

    fn count_refused_connection(&self) {
        self.metrics.rejected_connections.inc();
    }

    fn report_accept_failure(&self, listener: &str, cause: &dyn std::fmt::Display) {
        self.task_failures.of(Task::Accept).fail(&Subject::listener(listener), cause);
    }

    fn serve_client(
        self: Arc<Self>,
        listener: Arc<BoundListener>,
        client: AcceptedClient,
        stopping: StopSignal,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            listener::serve_one(&listener, &self, &stopping, client).await;
        })
    }
}

async fn handle_broker_request(
    services: Arc<Services>,
    from: NodeId,
    mut packed: Bytes,
) -> Result<Bytes, ControlError> {
    if packed.len() < HEADER_BYTES {
        return Err(control_error(ErrorCode::InvalidRequest, "the envelope is truncated"));
    }
    let (key, version) = (packed.get_i16(), packed.get_i16());
    let unspecified = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
    let ctx = RequestContext {
        services: Arc::clone(&services),
        connection: Arc::new(ConnectionInfo {
            id: 0,
            peer: unspecified,
            local: unspecified,
            listener: Arc::from(PEER_LINK_LISTENER),
            client: ClientSession::default(),
        }),
        version,
        correlation_id: 0,
        client_id: None,
        frame_bytes: packed.len(),
        frame_memory: std::sync::Weak::new(),
        now: services.clock.now(),
        origin_node: from,
        controller_error: None,
        retry: None,
        from_broker: Some(from),
    };
    let dispatched = dispatch::broker_request(&ctx, key, packed)
        .map_err(|reason| control_error(ErrorCode::UnsupportedVersion, reason))?;
    match dispatched.outcome().await {
        Outcome::Write(frame) => Ok(dispatch::frame_bytes(&frame)),
        Outcome::NoResponse => Ok(Bytes::new()),
        Outcome::Disconnect(reason) => Err(control_error(ErrorCode::InvalidRequest, reason)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::broker_client::{BrokerClient, BrokerRequestError};
    use crate::platform::clock::ManualClock;
    use crate::platform::host::Host;
    use crate::{Broker, BrokerOptions, Storage};
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
    use kafka_protocol::messages::{DescribeClusterRequest, FetchRequest, TopicName, VoteRequest};
    use kafka_protocol::protocol::StrBytes;
    use ottla_config::loader::{self, Sources};
    use std::sync::Weak;

    const TIMEOUT: Duration = Duration::from_secs(5);

    async fn broker(clock: Arc<ManualClock>) -> Broker {
        let settings = ["listeners=PLAINTEXT://127.0.0.1:0", "ottla.http.listener="];
        let settings = settings.map(str::to_owned).to_vec();
        let config = loader::load(&Sources { settings, ..Sources::default() }).unwrap().layers();
        let (storage, host) = (Storage::Memory, Host::System);
        let options = BrokerOptions {
            config,
            storage,
            seed: Some(1),
            clock: Some(clock),
            host,
            log_filter: None,
        };
        Broker::start(options).await.unwrap()
    }

    /// A request client for a broker without peers.
    fn requests(broker: &Broker) -> BrokerClient {
        let services = broker.services();
        let requests = BrokerClient::new(services.node_id, None, &services.clock);
        let edge: Weak<Services> = Arc::downgrade(services);
        requests.set_handler(edge);
        requests
    }

    #[tokio::test]
    async fn a_broker_handles_its_own_requests_and_marks_retriable_errors() {
        let clock = Arc::new(ManualClock::default());
        let broker = broker(clock).await;
        let (services, requests) = (broker.services(), requests(&broker));
        let me = services.node_id;
        let request = DescribeClusterRequest::default();
        let response = requests.send(me, 0, &request, TIMEOUT).await.unwrap();
        assert_eq!(response.brokers.len(), 1);
        let strange = requests.send(NodeId(77), 0, &request, TIMEOUT).await.unwrap_err();
        assert!(
            matches!(strange, BrokerRequestError::Link { .. }) && strange.may_retry(),
            "{strange}"
        );
        let unserved = VoteRequest::default();
        let unserved = requests.send(me, 1, &unserved, TIMEOUT).await.unwrap_err();
        assert!(matches!(unserved, BrokerRequestError::Outdated { .. }) && unserved.may_retry());
        let senseless = Bytes::from_static(&[0, 3, 0, 9, 1]);
        let senseless =
            Arc::clone(services).handle_request(NodeId(77), senseless).await.unwrap_err();
        assert_eq!(senseless.code, ErrorCode::InvalidRequest.code().unsigned_abs());
    }

    #[tokio::test]
    async fn a_marker_that_its_retry_has_overtaken_is_refused() {
        use kafka_protocol::messages::WriteTxnMarkersRequest;
        use kafka_protocol::messages::write_txn_markers_request::{
            WritableTxnMarker, WritableTxnMarkerTopic,
        };

        use crate::coordinators::transactions::marker_fence::SenderEpoch;

        let broker = broker(Arc::new(ManualClock::default())).await;
        let (services, requests) = (broker.services(), requests(&broker));
        assert!(services.commands.create_missing(vec!["t".to_owned()]).await.is_empty());
        let topic = WritableTxnMarkerTopic::default()
            .with_name(TopicName(StrBytes::from_static_str("t")))
            .with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default().with_topics(vec![topic]);
        for (epoch, code) in [(1, ErrorCode::None), (0, ErrorCode::NotLeaderOrFollower)] {
            let mut request = WriteTxnMarkersRequest::default().with_markers(vec![marker.clone()]);
            SenderEpoch(epoch).write(&mut request.unknown_tagged_fields);
            let response = requests.send(services.node_id, 2, &request, TIMEOUT).await.unwrap();
            assert_eq!(response.markers[0].topics[0].partitions[0].error_code, code.code());
            assert_eq!(SenderEpoch::read(&response.unknown_tagged_fields), Some(SenderEpoch(1)));
        }
    }

    #[tokio::test]
    async fn a_request_fails_after_its_timeout() {
        let clock = Arc::new(ManualClock::default());
        let broker = broker(Arc::clone(&clock)).await;
        let (services, requests) = (broker.services(), requests(&broker));
        assert!(services.commands.create_missing(vec!["t".to_owned()]).await.is_empty());
        let partition = FetchPartition::default().with_partition_max_bytes(1000);
        let topic = FetchTopic::default()
            .with_topic(TopicName(StrBytes::from_static_str("t")))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_wait_ms(600_000)
            .with_min_bytes(1)
            .with_topics(vec![topic]);
        let mut asking = Box::pin(requests.send(services.node_id, 4, &request, TIMEOUT));
        assert!(futures_util::poll!(&mut asking).is_pending());
        clock.advance(TIMEOUT);
        assert!(matches!(asking.await, Err(BrokerRequestError::Timeout(_))));
    }
}
