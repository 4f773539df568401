//! Tests of a connection against a scripted broker, in paused time.

use futures_util::future::BoxFuture;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Decodable as _;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::handshake::Dial;

/// Responds to ApiVersions, then with these bodies, and then not at all.
#[derive(Debug)]
struct MockBroker(Vec<Vec<u8>>);

impl Dial for MockBroker {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::io::Result<Socket>> {
        let versions = ApiVersionsResponse::default().with_api_keys(vec![ApiVersion::default()]);
        let versions = encoded(&versions, NEGOTIATION_VERSION);
        Box::pin(async move {
            let (near, mut far) = tokio::io::duplex(1 << 16);
            let bodies = Vec::from_iter([versions].into_iter().chain(self.0.clone()));
            tokio::spawn(async move {
                for (correlation_id, body) in (1..).zip(bodies) {
                    let length = far.read_u32().await?;
                    far.read_exact(&mut vec![0; length as usize]).await?;
                    far.write_u32(body.len() as u32 + 4).await?;
                    far.write_i32(correlation_id).await?;
                    far.write_all(&body).await?;
                }
                far.read_to_end(&mut Vec::new()).await
            });
            Ok(Socket::Custom(Box::new(near)))
        })
    }
}

fn encoded(response: &impl Encodable, version: i16) -> Vec<u8> {
    let mut body = BytesMut::new();
    response.encode(&mut body, version).unwrap();
    body.to_vec()
}

async fn connect(bodies: Vec<Vec<u8>>) -> Connection {
    let mut options = ClientOptions::to(["mock:1"]);
    options.dialer = Some(Arc::new(MockBroker(bodies)));
    Connection::open("mock:1", &options).await.unwrap()
}

async fn list_groups(connection: &Connection) -> Result<(), &'static str> {
    let response = connection.call(1, &ListGroupsRequest::default(), Duration::from_secs(1)).await;
    response.map(drop).map_err(|error| error.code())
}

#[test]
fn every_api_of_kafka_has_its_name() {
    assert_eq!(api_name(0), "Produce");
    assert_eq!(api_name(93), "StreamsGroupTopologyDescriptionUpdate");
    assert_eq!(api_name(9_999), "API 9999");
}

#[tokio::test(start_paused = true)]
async fn a_huge_count_breaks_the_connection() {
    let connection = connect(vec![vec![0, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff]]).await;
    assert_eq!(list_groups(&connection).await, Err("MALFORMED_ANSWER"));
    assert_eq!(list_groups(&connection).await, Err("CONNECTION_CLOSED"));
}

#[tokio::test(start_paused = true)]
async fn a_throttle_is_capped_and_counts_towards_the_session() {
    let body = encoded(&ListGroupsResponse::default().with_throttle_time_ms(i32::MAX), 1);
    let (mut connection, start) = (connect(vec![body; 2]).await, Instant::now());
    connection.replace_at = Some(start + Duration::from_secs(90));
    for (seconds, is_broken) in [(0, false), (60, true)] {
        list_groups(&connection).await.unwrap();
        assert_eq!((start.elapsed().as_secs(), connection.is_broken()), (seconds, is_broken));
    }
}

/// Responds to each request after a delay, and returns its correlation id as the error code.
#[derive(Debug)]
struct DistantBroker(Duration);

impl Dial for DistantBroker {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::io::Result<Socket>> {
        let (near, far) = tokio::io::duplex(1 << 20);
        let ((mut read, mut write), delay) = (tokio::io::split(far), self.0);
        let (arrived, mut requests) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok(length) = read.read_u32().await {
                let mut frame = vec![0; length as usize];
                read.read_exact(&mut frame).await.unwrap();
                arrived.send((Instant::now() + delay, (&frame[4..]).get_i32())).unwrap();
            }
        });
        tokio::spawn(async move {
            while let Some((due, id)) = requests.recv().await {
                tokio::time::sleep_until(due).await;
                let versions =
                    ApiVersionsResponse::default().with_api_keys(vec![ApiVersion::default()]);
                let body = match id {
                    1 => encoded(&versions, NEGOTIATION_VERSION),
                    _ => encoded(&ListGroupsResponse::default().with_error_code(id as i16), 1),
                };
                let length = body.len() as u32 + 4;
                drop(
                    write
                        .write_all(&[&length.to_be_bytes()[..], &id.to_be_bytes(), &body].concat())
                        .await,
                );
            }
        });
        Box::pin(async move { Ok(Socket::Custom(Box::new(near))) })
    }
}

async fn connect_distant(delay: Duration) -> Connection {
    let mut options = ClientOptions::to(["mock:1"]);
    options.dialer = Some(Arc::new(DistantBroker(delay)));
    Connection::open("mock:1", &options).await.unwrap()
}

async fn correlation_id(connection: &Connection) -> i16 {
    let request = ListGroupsRequest::default();
    connection.call(1, &request, Duration::from_secs(1)).await.unwrap().error_code
}

#[tokio::test]
async fn a_connection_that_is_closed_while_idle_is_not_used_again() {
    let (near, far) = tokio::io::duplex(64);
    let pipeline = Pipeline::new(Socket::Custom(Box::new(near)));
    assert!(!pipeline.was_closed());
    drop(far);
    assert!(pipeline.was_closed() && pipeline.is_interrupted());
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_one_round_trip() {
    let delay = Duration::from_millis(150);
    let (connection, start) = (connect_distant(delay).await, Instant::now());
    let calls = (0..1_000).map(|_| correlation_id(&connection));
    let mut ids = futures_util::future::join_all(calls).await;
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(2..1_002));
    assert_eq!(
        (start.elapsed(), connection.round_trip(), connection.is_broken()),
        (delay, delay, false)
    );
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_gives_up_leaves_the_later_ones_their_responses() {
    let connection = connect_distant(Duration::from_millis(150)).await;
    let impatient = || timeout(Duration::from_millis(10), correlation_id(&connection));
    let (first, second, third) =
        futures_util::join!(impatient(), impatient(), correlation_id(&connection));
    assert_eq!((first.ok(), second.ok(), third, connection.is_broken()), (None, None, 4, true));
}

#[tokio::test(start_paused = true)]
async fn requests_behind_one_that_timed_out_fail_at_once() {
    let (connection, start) = (connect(Vec::new()).await, Instant::now());
    let results = futures_util::join!(list_groups(&connection), list_groups(&connection));
    assert_eq!(
        (results, start.elapsed().as_secs()),
        ((Err("TIMED_OUT"), Err("CONNECTION_CLOSED")), 1)
    );
}

#[test]
fn offsets_are_committed_and_fetched_by_topic_name() {
    assert_eq!(max_supported_version::<OffsetCommitRequest>(), 9);
    assert_eq!(max_supported_version::<OffsetFetchRequest>(), 9);
}

/// The guard protects the decoder only if both read the same layout.
fn assert_same_layout<R: Request>() {
    let mut state = 1_u64;
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state >> 33
    };
    for version in (R::VERSIONS.min..=R::VERSIONS.max).flat_map(|version| [version; 30]) {
        let name = format!("{} v{version}", api_name(R::KEY));
        let body = guard::sample::response(R::KEY, version, &mut random).expect(&name);
        let mut body = Bytes::from(body);
        guard::decode_response::<R>(body.clone(), version).expect(&name);
        R::Response::decode(&mut body, version).expect(&name);
        assert!(body.is_empty(), "{name}");
    }
}

#[test]
fn the_guard_and_the_decoder_agree_on_a_mirrors_responses() {
    assert_same_layout::<ApiVersionsRequest>();
    assert_same_layout::<ConsumerGroupDescribeRequest>();
    assert_same_layout::<CreateAclsRequest>();
    assert_same_layout::<DeleteAclsRequest>();
    assert_same_layout::<DescribeAclsRequest>();
    assert_same_layout::<DescribeClientQuotasRequest>();
    assert_same_layout::<DescribeClusterRequest>();
    assert_same_layout::<DescribeConfigsRequest>();
    assert_same_layout::<DescribeDelegationTokenRequest>();
    assert_same_layout::<DescribeGroupsRequest>();
    assert_same_layout::<DescribeLogDirsRequest>();
    assert_same_layout::<DescribeProducersRequest>();
    assert_same_layout::<DescribeQuorumRequest>();
    assert_same_layout::<DescribeUserScramCredentialsRequest>();
    assert_same_layout::<FetchRequest>();
    assert_same_layout::<FindCoordinatorRequest>();
    assert_same_layout::<ListConfigResourcesRequest>();
    assert_same_layout::<ListGroupsRequest>();
    assert_same_layout::<ListOffsetsRequest>();
    assert_same_layout::<MetadataRequest>();
    assert_same_layout::<OffsetCommitRequest>();
    assert_same_layout::<OffsetFetchRequest>();
    assert_same_layout::<ProduceRequest>();
    assert_same_layout::<SaslAuthenticateRequest>();
    assert_same_layout::<SaslHandshakeRequest>();
    assert_same_layout::<WriteTxnMarkersRequest>();
}
