//! Readers that ask for all partitions of several topics in one request, with Fetch and with ShareFetch.
//!
//! Owns: those requests. Never: judges, or acknowledges a record.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Error, ErrorKind};
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::share_fetch_request::{
    FetchPartition as SharePartition, FetchTopic as ShareTopic,
};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, GroupId, IncrementalAlterConfigsRequest, MetadataRequest,
    ShareFetchRequest as ShareFields, ShareGroupHeartbeatRequest, TopicName,
};
use ottla_protocol::messages::ShareFetchRequest;
use ottla_protocol::model::Uuid;

use crate::client::{Connection, FETCH_VERSION, Target, records_of, text};
use crate::history::{Kind, Op};
use crate::queues::{GROUP_RESOURCE, SHARE_VERSION, checked};
use crate::random::Random;
use crate::transactions::KeyKind;
use crate::workload::Desk;

const DEADLINE: Duration = Duration::from_secs(3);
const GROUP: &str = "all-topics";
/// A few records: partitions often answer with as many bytes as their neighbours.
const PARTITION_BYTES: i32 = 800;

/// Which request a reader uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Api {
    Fetch,
    ShareFetch,
}

/// Reads all topics of a run at once.
#[derive(Debug)]
pub struct MultiTopicReader {
    pub desks: Vec<Desk>,
    pub name: String,
    pub api: Api,
    pub random: Random,
}

impl MultiTopicReader {
    /// Reads until the faults are over.
    pub async fn run(mut self) {
        let Some(desk) = self.desks.first().cloned() else { return };
        let mut ranges = BTreeMap::new();
        while !desk.is_finishing() {
            let node = self.random.pick(&desk.nodes).copied().unwrap_or(1);
            let read = match self.api {
                Api::Fetch => self.fetch(node, &mut ranges).await,
                Api::ShareFetch => self.share_fetch(node).await,
            };
            if let Err(error) = read {
                tracing::debug!(name = self.name, %error, "reader begins again");
            }
            let pause = self.random.millis(20..200);
            tokio::time::sleep(pause).await;
        }
    }

    /// One request, at random offsets within the `ranges` that earlier responses gave.
    async fn fetch(
        &mut self,
        node: i32,
        ranges: &mut BTreeMap<(String, i32), (i64, i64)>,
    ) -> io::Result<()> {
        let (mut topics, mut asked) = (Vec::new(), BTreeMap::new());
        for desk in &self.desks {
            let mut topic = FetchTopic::default().with_topic(TopicName(text(&desk.topic)));
            for partition in 0..desk.partitions {
                let key = (desk.topic.to_string(), partition);
                let (start, end) = ranges.get(&key).copied().unwrap_or_default();
                let from = start.saturating_add_unsigned(self.random.below(end.abs_diff(start)));
                asked.insert(key, from);
                let wanted = FetchPartition::default().with_partition(partition);
                topic
                    .partitions
                    .push(wanted.with_fetch_offset(from).with_partition_max_bytes(PARTITION_BYTES));
            }
            topics.push(topic);
        }
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_topics(topics);
        let mut connection = Connection::open(&Desk::host(node), DEADLINE).await?;
        for of_topic in connection.call(FETCH_VERSION, &request, DEADLINE).await?.responses {
            for answer in of_topic.partitions {
                let key = (of_topic.topic.0.to_string(), answer.partition_index);
                let from = *asked.get(&key).ok_or(ErrorKind::InvalidData)?;
                let (log_start, high_watermark) = (answer.log_start_offset, answer.high_watermark);
                if answer.error_code != 0 {
                    // Retention may have passed the range.
                    ranges.entry(key).and_modify(|range| range.0 = range.1);
                    continue;
                }
                ranges.insert(key.clone(), (log_start, high_watermark));
                let (topic, partition) = key;
                let (of, bytes) =
                    (Target { topic: &topic, partition }, answer.records.unwrap_or_default());
                let (records, _) = records_of(of, &bytes, from, VecDeque::new())?;
                let op = Op::MultiFetch { topic, partition, records };
                self.desks[0].history.record(&self.name, Kind::Ok, op);
            }
        }
        Ok(())
    }

    /// A share session of a few requests. Its records are released with it, and come again.
    async fn share_fetch(&mut self, node: i32) -> io::Result<()> {
        let mut connection = Connection::open(&Desk::host(node), DEADLINE).await?;
        let mut topics = self.join(&mut connection).await?;
        let all = MetadataRequest::default().with_topics(None);
        let all = connection.call(12, &all, DEADLINE).await?.topics.into_iter();
        let names: BTreeMap<Uuid, String> =
            all.filter_map(|topic| Some((topic.topic_id, topic.name?.0.to_string()))).collect();
        for epoch in 0..8 {
            let records = i32::try_from(self.random.between(3..30)).unwrap_or(3);
            let fields = ShareFields::default()
                .with_group_id(Some(GroupId(text(GROUP))))
                .with_member_id(Some(text(&self.name)))
                .with_share_session_epoch(epoch)
                .with_max_wait_ms(50)
                .with_min_bytes(1)
                .with_max_bytes(64 << 10)
                .with_max_records(records)
                .with_batch_size(records)
                .with_topics(std::mem::take(&mut topics));
            let request = ShareFetchRequest { fields, acquire_mode: 0, renews: false };
            let response = connection.call(SHARE_VERSION, &request, DEADLINE).await?.0;
            checked("ShareFetch", response.error_code)?;
            for of_topic in response.responses {
                let topic = names.get(&of_topic.topic_id).ok_or(ErrorKind::NotFound)?;
                for answer in of_topic.partitions {
                    let (partition, bytes) =
                        (answer.partition_index, answer.records.unwrap_or_default());
                    let (records, _) =
                        records_of(Target { topic, partition }, &bytes, 0, VecDeque::new())?;
                    let op = Op::ShareRead { topic: topic.clone(), partition, records };
                    self.desks[0].history.record(&self.name, Kind::Ok, op);
                }
            }
        }
        Ok(())
    }

    /// Joins the share group, which starts at the oldest records; returns its assignment.
    async fn join(&self, connection: &mut Connection) -> io::Result<Vec<ShareTopic>> {
        let earliest = AlterableConfig::default()
            .with_name(text("share.auto.offset.reset"))
            .with_value(Some(text("earliest")));
        let group = AlterConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(GROUP))
            .with_configs(vec![earliest]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![group]);
        connection.call(1, &request, DEADLINE).await?;
        let found = connection.find_coordinator(GROUP, KeyKind::Group).await;
        let node = found.map_err(|refused| Error::other(refused.to_string()))?;
        let names = self.desks.iter().map(|desk| TopicName(text(&desk.topic)));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(text(&self.name))
            .with_subscribed_topic_names(Some(names.collect()));
        let mut coordinator = Connection::open(&Desk::host(node), DEADLINE).await?;
        let response = coordinator.call(1, &request, DEADLINE).await?;
        checked("ShareGroupHeartbeat", response.error_code)?;
        let assigned = response.assignment.into_iter().flat_map(|of| of.topic_partitions);
        let topics = assigned.map(|of| {
            let partitions = of.partitions.iter();
            let partitions =
                partitions.map(|index| SharePartition::default().with_partition_index(*index));
            ShareTopic::default().with_topic_id(of.topic_id).with_partitions(partitions.collect())
        });
        Ok(topics.collect())
    }
}
