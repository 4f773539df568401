//! Tests that clients stay within the memory pools, and that none stops another.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ListOffsetsRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::protocol::Request;
use ottla_protocol::guard;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Codec, NewRecord};
use tokio::io::DuplexStream;

use super::*;
use crate::connections::connection::memory::{PROGRESS_INTERVAL, READ_AHEAD_BYTES};
use crate::net::response_memory::STALLED_AFTER;

const TOPIC: TopicName = TopicName(StrBytes::from_static_str("t"));
/// All APIs that are used here have it.
const VERSION: i16 = 4;

/// A connection that has received one request.
struct Client {
    stream: DuplexStream,
    run: Pin<Box<dyn Future<Output = CloseReason>>>,
}

impl Fixture {
    async fn with_topic() -> Self {
        let fixture = Self::new().await;
        assert!(
            fixture
                .broker
                .services()
                .commands
                .create_missing(vec!["t".to_owned()])
                .await
                .is_empty()
        );
        fixture
    }

    fn used(&self, purpose: Purpose) -> usize {
        self.broker.memory().pool(purpose).usage().used
    }

    async fn send(&self, request: &impl Request) -> Client {
        self.send_bytes(&frame::encode_request(VERSION, 1, None, request).unwrap()).await
    }

    async fn send_bytes(&self, bytes: &[u8]) -> Client {
        let (services, (near, stream)) =
            (Arc::clone(self.broker.services()), tokio::io::duplex(4096));
        let (id, listener) = (services.connections.next_id(), Arc::from("PLAINTEXT"));
        let client = crate::client_session::ClientSession::default();
        let info = Arc::new(ConnectionInfo { id, listener, client, ..*self.connection.info });
        let connection =
            Connection::new(Stream::Custom(Box::new(near)), services, info, bytes.into());
        let mut run = Box::pin(connection.run(std::future::pending()));
        assert!(poll_once(&mut run).await.is_pending());
        Client { stream, run }
    }
}

impl Client {
    async fn response<R: Request>(mut self) -> R::Response {
        let read = async {
            let mut frame = vec![0; self.stream.read_u32().await.unwrap() as usize];
            self.stream.read_exact(&mut frame).await.unwrap();
            let header = 4 + usize::from(frame::is_response_header_flexible(R::KEY, VERSION));
            guard::decode_response::<R>(Bytes::from(frame).slice(header..), VERSION).unwrap()
        };
        tokio::select! {
            end = &mut self.run => panic!("{end:?}"),
            response = read => response,
        }
    }

    async fn expect_produced(self) {
        assert_eq!(
            self.response::<ProduceRequest>().await.responses[0].partition_responses[0].error_code,
            0
        );
    }
}

/// Ten records, with the timestamps 0 to 9.
fn produce(codec: Codec, bytes: usize) -> ProduceRequest {
    let (mut batch, value) = (BatchBuilder::new(codec.into()), vec![0; bytes / 10]);
    for time in 0..10 {
        batch.push(NewRecord { value: Some(&value), ..NewRecord::at(Timestamp(time)) }).unwrap();
    }
    let partition = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(TOPIC).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic])
}

fn fetch_from(offset: i64, copies: usize) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1);
    let topic = FetchTopic::default().with_topic(TOPIC).with_partitions(vec![partition; copies]);
    FetchRequest::default().with_max_wait_ms(600_000).with_min_bytes(1).with_topics(vec![topic])
}

fn metadata(topics: usize) -> MetadataRequest {
    let name = |index| TopicName(StrBytes::from_string(format!("{index:0100}")));
    let topics =
        (0..topics).map(|index| MetadataRequestTopic::default().with_name(Some(name(index))));
    MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false)
}

#[tokio::test]
async fn a_half_sent_frame_yields_its_memory_to_a_waiting_one() {
    let fixture = Fixture::with_topic().await;
    let pool = fixture.broker.memory().pool(Purpose::Requests);
    pool.set_capacity(1 << 20);
    let mut stalled = fixture.send_bytes(&frame_start(1 << 20)).await;
    let producer = fixture.send(&produce(Codec::None, 100_000)).await;
    fixture.send(&produce(Codec::None, 100)).await.expect_produced().await;
    assert_eq!(pool.usage().waiters, 1);
    for pause in [STALLED_AFTER, PROGRESS_INTERVAL] {
        fixture.clock.advance(pause);
        for _ in 0..2 {
            assert!(poll_once(&mut stalled.run).await.is_pending());
        }
    }
    assert_eq!(pool.usage().waiters, 0);
    producer.expect_produced().await;
    assert_eq!(pool.usage().used, 0);
    assert!(fixture.used(Purpose::TailCache) > 100_000);
}

#[tokio::test]
async fn a_long_poll_leaves_the_request_pool() {
    let fixture = Fixture::with_topic().await;
    let waiting = fixture.send(&fetch_from(0, 1_000)).await;
    assert_eq!(fixture.used(Purpose::Requests), 0);
    assert!(fixture.used(Purpose::Responses) > 16_000);
    drop(waiting);
    assert_eq!(fixture.used(Purpose::Responses), 0);
}

#[tokio::test]
async fn stalled_consumers_hold_at_most_a_quarter_of_the_tail_cache() {
    let (fixture, mut stalled) = (Fixture::with_topic().await, Vec::new());
    for batch in 0..40 {
        fixture.send(&produce(Codec::None, 1_000_000)).await.expect_produced().await;
        stalled.push(fixture.send(&fetch_from(10 * batch, 1)).await);
    }
    // The log itself keeps an eighth.
    let usage = fixture.broker.memory().pool(Purpose::TailCache).usage();
    assert!(usage.used <= usage.capacity / 8 * 3, "{usage:?}");
    let last = stalled.pop().unwrap().response::<FetchRequest>().await;
    let records = last.responses[0].partitions[0].records.as_ref().unwrap();
    assert!(records.len() > 1_000_000 && records.starts_with(&390_i64.to_be_bytes()));
}

#[tokio::test]
async fn unread_responses_beyond_the_pool_close_their_connections() {
    let (fixture, mut stalled) = (Fixture::new().await, Vec::new());
    fixture.broker.memory().pool(Purpose::Responses).set_capacity(1 << 20);
    for _ in 0..30 {
        stalled.push(fixture.send(&metadata(1_000)).await);
        fixture.clock.advance(Duration::from_secs(1));
    }
    let reader = fixture.send(&metadata(1_000)).await;
    assert_eq!(reader.response::<MetadataRequest>().await.topics.len(), 1_000);
    fixture.clock.advance(STALLED_AFTER);
    let services = fixture.broker.services();
    services.limits.responses.close_stalled(services.clock.mono());
    for client in &mut stalled {
        assert!(matches!(
            poll_once(&mut client.run).await,
            Poll::Pending | Poll::Ready(CloseReason::Evicted)
        ));
    }
    assert!((500_000..1_200_000).contains(&fixture.used(Purpose::Responses)));
}

#[tokio::test]
async fn expensive_work_waits_for_memory_and_completes_in_any_pool() {
    let fixture = Fixture::with_topic().await;
    let pool = fixture.broker.memory().pool(Purpose::Decompression);
    pool.set_capacity(0);
    let taken = pool.charge(1);
    fixture.send(&produce(Codec::Gzip, 100_000)).await.expect_produced().await;
    let partition = ListOffsetsPartition::default().with_timestamp(7);
    let topic = ListOffsetsTopic::default().with_name(TOPIC).with_partitions(vec![partition]);
    let lookup = fixture.send(&ListOffsetsRequest::default().with_topics(vec![topic])).await;
    let producer = fixture.send(&produce(Codec::Gzip, 10_000_000)).await;
    let many_topics = fixture.send(&metadata(20_000)).await;
    assert_eq!(pool.usage().waiters, 3);
    drop(taken);
    assert_eq!(lookup.response::<ListOffsetsRequest>().await.topics[0].partitions[0].offset, 7);
    producer.expect_produced().await;
    assert_eq!(many_topics.response::<MetadataRequest>().await.topics.len(), 20_000);
    assert_eq!(pool.usage().used, 0);
}

#[tokio::test]
async fn a_slow_sender_keeps_its_reservation_while_others_wait() {
    let fixture = Fixture::with_topic().await;
    let pool = fixture.broker.memory().pool(Purpose::Requests);
    pool.set_capacity(1 << 20);
    let mut slow = fixture.send_bytes(&frame_start(1 << 20)).await;
    let _waiting = fixture.send(&produce(Codec::None, 100_000)).await;
    for _ in 0..20 {
        slow.stream.write_all(&[0; 100]).await.unwrap();
        assert!(poll_once(&mut slow.run).await.is_pending());
        fixture.clock.advance(PROGRESS_INTERVAL);
        for _ in 0..2 {
            assert!(poll_once(&mut slow.run).await.is_pending());
        }
        assert!(pool.usage().waiters == 1 && pool.usage().used > 1 << 20);
    }
}

#[tokio::test]
async fn a_small_request_does_not_wait_behind_large_frames() {
    let fixture = Fixture::with_topic().await;
    let memory = fixture.broker.memory();
    let _slow_senders = memory.pool(Purpose::LargeRequests).charge(memory.total());
    let _waiting = fixture.send_bytes(&frame_start(900_000)).await;
    assert_eq!(memory.pool(Purpose::LargeRequests).usage().waiters, 1);
    fixture.send(&produce(Codec::None, 100_000)).await.expect_produced().await;
}

#[tokio::test]
async fn a_large_response_is_built_only_with_a_reservation() {
    let fixture = Fixture::with_topic().await;
    let pool = fixture.broker.memory().pool(Purpose::Decompression);
    pool.set_capacity(0);
    let taken = pool.charge(1);
    let configs = |topics| {
        let topic =
            DescribeConfigsResource::default().with_resource_type(2).with_resource_name(TOPIC.0);
        DescribeConfigsRequest::default().with_resources(vec![topic; topics])
    };
    let many = fixture.send(&configs(400)).await;
    fixture.send(&configs(1)).await.response::<DescribeConfigsRequest>().await;
    assert_eq!(pool.usage().waiters, 1);
    drop(taken);
    assert_eq!(many.response::<DescribeConfigsRequest>().await.results.len(), 400);
    assert_eq!(pool.usage().used, 0);
}

#[tokio::test]
async fn a_connection_stops_reading_far_ahead_of_its_appends() {
    let (pool, mut read_ahead) = (crate::platform::memory::Pool::unlimited(), ReadAhead::default());
    let mut queued = VecDeque::new();
    let cx = &mut Context::from_waker(std::task::Waker::noop());
    while read_ahead.poll_room(cx).is_ready() {
        queued.push_back(Arc::new(pool.charge(1 << 20)));
        read_ahead.record(&queued[queued.len() - 1]);
        assert!(pool.usage().used <= 2 * READ_AHEAD_BYTES);
    }
    queued.drain(..queued.len() / 2);
    assert!(read_ahead.poll_room(cx).is_ready());
}
