//! What other brokers ask of this one in Kafka's protocol, and clients that come by their listeners.
//!
//! Owns: the way of such a request to its handler. Never: what it means, or how it got here
//! (`cluster::requests`, `cluster::port`).

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::ControlError;

use crate::api::dispatch;
use crate::api::forwarding::{PassedOn, answered, console};
use crate::api::handler::{Outcome, RequestContext};
use crate::cluster::edge::{Answering, Edge, refused};
use crate::connections::listener;
use crate::platform::sockets::{BoundListener, Incoming};
use crate::platform::stop::Stopping;
use crate::services::Services;
use crate::visitor::{ConnectionInfo, Visitor};

/// The listener's name in requests that came over no listener.
const LINK: &str = "link between brokers";
/// Key and version, before the body.
const HEAD: usize = 4;

impl Edge for Services {
    fn answer(self: Arc<Self>, from: NodeId, packed: Bytes) -> Answering {
        Box::pin(carry_out(self, from, packed))
    }

    fn answer_forwarded(self: Arc<Self>, packed: Bytes) -> Answering {
        Box::pin(async move {
            let passed = PassedOn::open(&self, packed)?;
            let PassedOn { ctx, key, body, takes_pause, is_for_broker, sieve } = passed;
            let dispatched = if is_for_broker {
                let known = dispatch::between_brokers(&ctx, key, body);
                known.map_err(|reason| refused(ErrorCode::UnsupportedVersion, reason))?
            } else {
                dispatch::passed_on(&ctx, key, body)
            };
            let mut outcome = dispatched.outcome().await;
            if let Some(sieve) = sieve {
                outcome = console::sifted(&self, sieve, outcome).await;
            }
            answered(&ctx, takes_pause, outcome).await
        })
    }

    fn serve_client(
        self: Arc<Self>,
        listener: Arc<BoundListener>,
        incoming: Incoming,
        begun: BytesMut,
        stopping: Stopping,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            listener::serve_one(&listener, &self, &stopping, incoming, begun).await;
        })
    }
}

async fn carry_out(
    services: Arc<Services>,
    from: NodeId,
    mut packed: Bytes,
) -> Result<Bytes, ControlError> {
    if packed.len() < HEAD {
        return Err(refused(ErrorCode::InvalidRequest, "the envelope is cut short"));
    }
    let (key, version) = (packed.get_i16(), packed.get_i16());
    let nowhere = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
    let ctx = RequestContext {
        services: Arc::clone(&services),
        connection: Arc::new(ConnectionInfo {
            id: 0,
            peer: nowhere,
            local: nowhere,
            listener: Arc::from(LINK),
            visitor: Visitor::default(),
        }),
        version,
        correlation_id: 0,
        client_id: None,
        frame_bytes: packed.len(),
        now: services.clock.now(),
        through: from,
        refused: None,
        broker: Some(from),
    };
    let dispatched = dispatch::between_brokers(&ctx, key, packed)
        .map_err(|reason| refused(ErrorCode::UnsupportedVersion, reason))?;
    match dispatched.outcome().await {
        Outcome::Write(frame) => {
            let mut answer = BytesMut::with_capacity(frame.len());
            frame.copy_to(&mut answer);
            Ok(answer.freeze())
        }
        Outcome::Silent => Ok(Bytes::new()),
        Outcome::Disconnect(reason) => Err(refused(ErrorCode::InvalidRequest, reason)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::requests::{BrokerRequests, Unanswered};
    use crate::platform::clock::ManualClock;
    use crate::platform::host::Host;
    use crate::{Broker, BrokerOptions, Storage};
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
    use kafka_protocol::messages::{DescribeClusterRequest, FetchRequest, TopicName, VoteRequest};
    use kafka_protocol::protocol::StrBytes;
    use ottla_config::loader::{self, Sources};
    use std::sync::Weak;

    const WITHIN: Duration = Duration::from_secs(5);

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

    /// Questions of a broker that knows no other.
    fn requests(broker: &Broker) -> BrokerRequests {
        let services = broker.services();
        let requests = BrokerRequests::new(services.node_id, None, &services.clock);
        let edge: Weak<Services> = Arc::downgrade(services);
        requests.answered_by(edge);
        requests
    }

    #[tokio::test]
    async fn a_broker_answers_itself_and_says_whether_to_try_again() {
        let clock = Arc::new(ManualClock::default());
        let broker = broker(clock).await;
        let (services, requests) = (broker.services(), requests(&broker));
        let me = services.node_id;
        let request = DescribeClusterRequest::default();
        let answer = requests.ask(me, 0, &request, WITHIN).await.unwrap();
        assert_eq!(answer.brokers.len(), 1);
        let strange = requests.ask(NodeId(77), 0, &request, WITHIN).await.unwrap_err();
        assert!(matches!(strange, Unanswered::Link { .. }) && strange.may_retry(), "{strange}");
        let unserved = VoteRequest::default();
        let unserved = requests.ask(me, 1, &unserved, WITHIN).await.unwrap_err();
        assert!(matches!(unserved, Unanswered::Outdated { .. }) && unserved.may_retry());
        let senseless = Bytes::from_static(&[0, 3, 0, 9, 1]);
        let senseless = Arc::clone(services).answer(NodeId(77), senseless).await.unwrap_err();
        assert_eq!(senseless.code, ErrorCode::InvalidRequest.code().unsigned_abs());
    }

    #[tokio::test]
    async fn no_answer_is_waited_for_longer_than_allowed() {
        let clock = Arc::new(ManualClock::default());
        let broker = broker(Arc::clone(&clock)).await;
        let (services, requests) = (broker.services(), requests(&broker));
        assert!(services.orders.create_missing(vec!["t".to_owned()]).await.is_empty());
        let partition = FetchPartition::default().with_partition_max_bytes(1000);
        let topic = FetchTopic::default()
            .with_topic(TopicName(StrBytes::from_static_str("t")))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_wait_ms(600_000)
            .with_min_bytes(1)
            .with_topics(vec![topic]);
        let mut asking = Box::pin(requests.ask(services.node_id, 4, &request, WITHIN));
        assert!(futures_util::poll!(&mut asking).is_pending());
        clock.advance(WITHIN);
        assert!(matches!(asking.await, Err(Unanswered::Timeout(_))));
    }
}
