//! Tests of a connection against a scripted broker, in paused time.

use futures_util::future::BoxFuture;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Decodable as _;

use super::*;
use crate::handshake::Dial;

/// Responds to ApiVersions, then with these bodies, and then not at all.
#[derive(Debug)]
struct MockBroker(Vec<Vec<u8>>);

impl Dial for MockBroker {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::io::Result<Socket>> {
        let versions = ApiVersionsResponse::default().with_api_keys(vec![ApiVersion::default()]);
        let versions = encoded(&versions, ApiVersionsRequest::VERSIONS.max);
        Box::pin(async move {
            let (near, mut far) = tokio::io::duplex(1 << 16);
            for (correlation_id, body) in (1..).zip([&versions].into_iter().chain(&self.0)) {
                far.write_u32(body.len() as u32 + 4).await?;
                far.write_i32(correlation_id).await?;
                far.write_all(body).await?;
            }
            tokio::spawn(async move { far.read_to_end(&mut Vec::new()).await });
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

async fn list_groups(connection: &mut Connection) -> Result<(), &'static str> {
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
    let mut connection = connect(vec![vec![0, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff]]).await;
    assert_eq!(list_groups(&mut connection).await, Err("MALFORMED_ANSWER"));
    assert_eq!(list_groups(&mut connection).await, Err("CONNECTION_CLOSED"));
}

#[tokio::test(start_paused = true)]
async fn a_throttle_is_capped_and_counts_towards_the_session() {
    let body = encoded(&ListGroupsResponse::default().with_throttle_time_ms(i32::MAX), 1);
    let (mut connection, start) = (connect(vec![body; 2]).await, Instant::now());
    connection.replace_at = Some(start + Duration::from_secs(90));
    for (seconds, is_broken) in [(0, false), (60, true)] {
        list_groups(&mut connection).await.unwrap();
        assert_eq!((start.elapsed().as_secs(), connection.is_broken()), (seconds, is_broken));
    }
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
