//! Tests that a page's requests do not grow with the number of topics, groups and transactions.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{
    self as kafka, ApiKey, describe_groups_response as members,
    describe_share_group_offsets_response as shares, describe_transactions_response as txns,
    fetch_response as fetched, list_groups_response as groups, list_offsets_response as offsets,
    list_transactions_response as listed, metadata_response as metadata,
    offset_fetch_response as commits,
};
use kafka_protocol::protocol::{Decodable, StrBytes};
use ottla_client::text;
use ottla_platform::clock::{Clock, ManualClock};
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
use ottla_security::Principal;

use crate::client::KafkaClient;
use crate::context::{QueryContext, SharedState};
use crate::host::{Caller, ConsoleRequest, Visibility};
use crate::mock::{MockHost, response_frame};
use crate::queries;
use crate::sample::GROUPS_PER_REQUEST;

/// Each query with its arguments, and a part of the response that only its own requests can supply.
const PAGES: [(&str, &str, &str); 9] = [
    ("overview", "{}", r#""waits_ms":0"#),
    ("topics", "{}", "item-1"),
    ("topic", r#"{"name":"item-1"}"#, "share-1"),
    ("groups", "{}", r#""waits_ms":0"#),
    ("group", r#"{"name":"all"}"#, r#""waits_ms":0"#),
    ("group", r#"{"name":"share-all"}"#, r#""waits_ms":0"#),
    ("group-history", r#"{"name":"all"}"#, "0]]"),
    ("reset", r#"{"group":"all","to":"end"}"#, r#""after":"1""#),
    ("transactions", "{}", r#""records":0"#),
];

/// One broker. Each item has a topic with one unread record, a group, a share group and an open transaction.
/// The groups `all` and `share-all` read every topic.
#[derive(Debug)]
struct MockBroker {
    items: Vec<String>,
    requests: AtomicUsize,
}

fn decode<Q: Decodable>(request: &ConsoleRequest) -> Q {
    Q::decode(&mut request.body.clone(), request.api_version).unwrap()
}

impl MockBroker {
    fn topics_of(&self, group: &str) -> Vec<StrBytes> {
        match group.ends_with("all") {
            true => self.items.iter().map(|name| text(name)).collect(),
            false => vec![text(&group.replace("share", "item"))],
        }
    }

    fn metadata(&self, request: kafka::MetadataRequest) -> kafka::MetadataResponse {
        let partition = metadata::MetadataResponsePartition::default()
            .with_leader_id(1.into())
            .with_replica_nodes(vec![1.into()])
            .with_isr_nodes(vec![1.into()]);
        let topics = self.items.iter().filter(|_| request.topics.is_none()).map(|name| {
            metadata::MetadataResponseTopic::default()
                .with_name(Some(text(name).into()))
                .with_partitions(vec![partition.clone()])
        });
        kafka::MetadataResponse::default()
            .with_brokers(vec![metadata::MetadataResponseBroker::default().with_node_id(1.into())])
            .with_topics(topics.collect())
    }

    fn groups(&self) -> kafka::ListGroupsResponse {
        let shares = self.items.iter().map(|name| name.replace("item", "share"));
        let names = shares.chain(self.items.clone()).chain(["all", "share-all"].map(str::to_owned));
        let groups = names.map(|name| {
            groups::ListedGroup::default()
                .with_group_type(text(if name.starts_with("share") { "share" } else { "classic" }))
                .with_group_state(text("Stable"))
                .with_group_id(text(&name).into())
        });
        kafka::ListGroupsResponse::default().with_groups(groups.collect())
    }

    fn commits(&self, request: kafka::OffsetFetchRequest) -> kafka::OffsetFetchResponse {
        let groups = request.groups.into_iter().map(|group| {
            let topics = self.topics_of(&group.group_id).into_iter().map(|name| {
                commits::OffsetFetchResponseTopics::default()
                    .with_name(name.into())
                    .with_partitions(vec![Default::default()])
            });
            commits::OffsetFetchResponseGroup::default()
                .with_topics(topics.collect())
                .with_group_id(group.group_id)
        });
        kafka::OffsetFetchResponse::default().with_groups(groups.collect())
    }

    fn shares(
        &self,
        request: kafka::DescribeShareGroupOffsetsRequest,
    ) -> kafka::DescribeShareGroupOffsetsResponse {
        let mut response = kafka::DescribeShareGroupOffsetsResponse::default();
        for group in request.groups {
            let topics = self.topics_of(&group.group_id).into_iter().map(|name| {
                let partition = shares::DescribeShareGroupOffsetsResponsePartition::default();
                shares::DescribeShareGroupOffsetsResponseTopic::default()
                    .with_topic_name(name.into())
                    .with_partitions(vec![partition.with_lag(1)])
            });
            let described = shares::DescribeShareGroupOffsetsResponseGroup::default();
            let described = described.with_topics(topics.collect()).with_group_id(group.group_id);
            response.groups.push(described);
        }
        response
    }

    fn transactions(&self) -> kafka::ListTransactionsResponse {
        let states = self.items.iter().map(|name| {
            listed::TransactionState::default().with_transactional_id(text(name).into())
        });
        kafka::ListTransactionsResponse::default().with_transaction_states(states.collect())
    }

    fn respond(&self, request: &ConsoleRequest) -> Option<Bytes> {
        let version = request.api_version;
        Some(match ApiKey::try_from(request.api_key).ok()? {
            ApiKey::Metadata => response_frame(&self.metadata(decode(request)), version),
            ApiKey::ListGroups => response_frame(&self.groups(), version),
            ApiKey::OffsetFetch => response_frame(&self.commits(decode(request)), version),
            ApiKey::DescribeShareGroupOffsets => {
                response_frame(&self.shares(decode(request)), version)
            }
            ApiKey::ListTransactions => response_frame(&self.transactions(), version),
            ApiKey::DescribeTransactions => response_frame(&open(decode(request)), version),
            ApiKey::DescribeGroups => response_frame(&members(decode(request)), version),
            ApiKey::ListOffsets => response_frame(&offsets(decode(request)), version),
            ApiKey::Fetch => response_frame(&records(decode(request)), version),
            ApiKey::DescribeConfigs => response_frame(&configs(decode(request)), version),
            _ => return None,
        })
    }
}

fn open(request: kafka::DescribeTransactionsRequest) -> kafka::DescribeTransactionsResponse {
    let states = request.transactional_ids.into_iter().map(|id| {
        let topic = txns::TopicData::default().with_topic(id.0.clone().into());
        txns::TransactionState::default()
            .with_transactional_id(id)
            .with_transaction_state(text("Ongoing"))
            .with_topics(vec![topic.with_partitions(vec![0])])
    });
    kafka::DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

fn configs(request: kafka::DescribeConfigsRequest) -> kafka::DescribeConfigsResponse {
    let results = request.resources.into_iter().map(|resource| {
        kafka::describe_configs_response::DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
    });
    kafka::DescribeConfigsResponse::default().with_results(results.collect())
}

fn members(request: kafka::DescribeGroupsRequest) -> kafka::DescribeGroupsResponse {
    let describe = |id| members::DescribedGroup::default().with_group_id(id);
    kafka::DescribeGroupsResponse::default()
        .with_groups(request.groups.into_iter().map(describe).collect())
}

fn offsets(request: kafka::ListOffsetsRequest) -> kafka::ListOffsetsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let offset = i64::from(topic.partitions[0].timestamp != ottla_client::offsets::EARLIEST);
        let found = offsets::ListOffsetsPartitionResponse::default().with_offset(offset);
        offsets::ListOffsetsTopicResponse::default()
            .with_name(topic.name)
            .with_partitions(vec![found])
    });
    kafka::ListOffsetsResponse::default().with_topics(topics.collect())
}

/// The record is newer than any sample, so its age is 0.
fn records(request: kafka::FetchRequest) -> kafka::FetchResponse {
    let mut builder = BatchBuilder::new(Compression::NONE);
    builder.push(NewRecord::at(Timestamp(1 << 50))).unwrap();
    let batch = Bytes::from(builder.build().unwrap().to_vec());
    let data = fetched::PartitionData::default().with_high_watermark(1).with_records(Some(batch));
    let topics = request.topics.into_iter().map(|topic| {
        let response = fetched::FetchableTopicResponse::default();
        response.with_topic(topic.topic).with_partitions(vec![data.clone()])
    });
    kafka::FetchResponse::default().with_responses(topics.collect())
}

impl Caller for MockBroker {
    fn principal(&self) -> Principal {
        Principal::user("ann")
    }

    fn address(&self) -> IpAddr {
        [127, 0, 0, 1].into()
    }

    fn is_authenticated(&self) -> bool {
        true
    }

    fn visibility(&self) -> Option<Visibility> {
        None
    }

    fn call(&self, request: ConsoleRequest) -> BoxFuture<'static, Result<Bytes, String>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(self.respond(&request).ok_or_else(|| "unsupported".to_owned())))
    }
}

/// The number of requests for a sample, and then for each page.
async fn count_requests(items: usize) -> (usize, Vec<usize>) {
    let items = (0..items).map(|number| format!("item-{number}")).collect();
    let broker = Arc::new(MockBroker { items, requests: AtomicUsize::new(0) });
    let clock: Clock = Arc::new(ManualClock::default());
    let client = KafkaClient::new(Arc::clone(&broker) as _, &clock);
    let host = MockHost { clock, cluster: Arc::default(), metrics: Default::default() };
    let mut context = QueryContext::new(client.clone(), None, &SharedState::new(Arc::new(host)));
    context.internal = client;
    assert!(!context.sample().await.unwrap().has_gaps());
    let (sample, mut pages) = (broker.requests.swap(0, Ordering::Relaxed), Vec::new());
    for (name, args, expected) in PAGES {
        let response = queries::query(&context, name, args).await.unwrap();
        assert!(response.contains(expected), "{name} {args} lacks {expected}: {response}");
        pages.push(broker.requests.swap(0, Ordering::Relaxed));
    }
    (sample, pages)
}

#[tokio::test]
async fn showing_1000_items_takes_about_the_requests_of_showing_10() {
    let (few, many) = (count_requests(10).await, count_requests(1_000).await);
    // Committed offsets, share offsets and members come in batches.
    assert_eq!(many.0, few.0 + 3 * (1_000 / GROUPS_PER_REQUEST));
    for (page, (few, many)) in PAGES.iter().zip(few.1.into_iter().zip(many.1)) {
        assert!(many <= few, "{page:?}: {few} requests for 10 items, and {many} for 1,000");
    }
}
