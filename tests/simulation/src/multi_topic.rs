//! Readers that fetch all partitions of several topics in one Fetch or ShareFetch request.
//!
//! They check nothing and acknowledge no records.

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
    ShareFetchRequest, ShareGroupHeartbeatRequest, TopicName,
};
use ottla_protocol::model::Uuid;

use crate::client::{Connection, FETCH_VERSION, Target, decode_records, text};
use crate::history::{Kind, Op};
use crate::random::Random;
use crate::share_groups::{GROUP_RESOURCE, SHARE_VERSION, check_code};
use crate::transactions::CoordinatorType;
use crate::workload::Workload;

const TIMEOUT: Duration = Duration::from_secs(3);
const GROUP: &str = "all-topics";
/// Only a few records, so that neighbouring partitions often return the same number of bytes.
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
    pub workloads: Vec<Workload>,
    pub name: String,
    pub api: Api,
    pub random: Random,
}

impl MultiTopicReader {
    /// Reads until the faults are over.
    pub async fn run(mut self) {
        let Some(workload) = self.workloads.first().cloned() else { return };
        let mut ranges = BTreeMap::new();
        while !workload.is_finishing() {
            workload.rest().await;
            let node = self.random.pick(&workload.nodes()).copied().unwrap_or(1);
            let read = match self.api {
                Api::Fetch => self.fetch(node, &mut ranges).await,
                Api::ShareFetch => self.share_fetch(node).await,
            };
            if let Err(error) = read {
                tracing::debug!(name = self.name, %error, "reader restarts");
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
        let (mut topics, mut fetch_offsets) = (Vec::new(), BTreeMap::new());
        for workload in &self.workloads {
            let mut topic = FetchTopic::default().with_topic(TopicName(text(&workload.topic)));
            for partition in 0..workload.partitions {
                let key = (workload.topic.to_string(), partition);
                let (start, end) = ranges.get(&key).copied().unwrap_or_default();
                let from = start.saturating_add_unsigned(self.random.below(end.abs_diff(start)));
                fetch_offsets.insert(key, from);
                let requested = FetchPartition::default().with_partition(partition);
                topic.partitions.push(
                    requested.with_fetch_offset(from).with_partition_max_bytes(PARTITION_BYTES),
                );
            }
            topics.push(topic);
        }
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_topics(topics);
        let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        for topic_response in connection.call(FETCH_VERSION, &request, TIMEOUT).await?.responses {
            for result in topic_response.partitions {
                let key = (topic_response.topic.0.to_string(), result.partition_index);
                let from = *fetch_offsets.get(&key).ok_or(ErrorKind::InvalidData)?;
                let (log_start, high_watermark) = (result.log_start_offset, result.high_watermark);
                if result.error_code != 0 {
                    // Retention may have passed the range.
                    ranges.entry(key).and_modify(|range| range.0 = range.1);
                    continue;
                }
                ranges.insert(key.clone(), (log_start, high_watermark));
                let (topic, partition) = key;
                let (target, bytes) =
                    (Target { topic: &topic, partition }, result.records.unwrap_or_default());
                let (records, _) = decode_records(target, &bytes, from, VecDeque::new())?;
                let op = Op::MultiFetch { topic, partition, records };
                self.workloads[0].history.record(&self.name, Kind::Ok, op);
            }
        }
        Ok(())
    }

    /// Runs a share session of a few requests. Its records are released when it ends, and redelivered.
    async fn share_fetch(&mut self, node: i32) -> io::Result<()> {
        let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let mut topics = self.join(&mut connection).await?;
        let all = MetadataRequest::default().with_topics(None);
        let all = connection.call(12, &all, TIMEOUT).await?.topics.into_iter();
        let names: BTreeMap<Uuid, String> =
            all.filter_map(|topic| Some((topic.topic_id, topic.name?.0.to_string()))).collect();
        for epoch in 0..8 {
            let records = i32::try_from(self.random.between(3..30)).unwrap_or(3);
            let request = ShareFetchRequest::default()
                .with_group_id(Some(GroupId(text(GROUP))))
                .with_member_id(Some(text(&self.name)))
                .with_share_session_epoch(epoch)
                .with_max_wait_ms(50)
                .with_min_bytes(1)
                .with_max_bytes(64 << 10)
                .with_max_records(records)
                .with_batch_size(records)
                .with_topics(std::mem::take(&mut topics));
            let response = connection.call(SHARE_VERSION, &request, TIMEOUT).await?;
            check_code("ShareFetch", response.error_code)?;
            for topic_response in response.responses {
                let topic = names.get(&topic_response.topic_id).ok_or(ErrorKind::NotFound)?;
                for result in topic_response.partitions {
                    let (partition, bytes) =
                        (result.partition_index, result.records.unwrap_or_default());
                    let (records, _) =
                        decode_records(Target { topic, partition }, &bytes, 0, VecDeque::new())?;
                    let op = Op::ShareRead { topic: topic.clone(), partition, records };
                    self.workloads[0].history.record(&self.name, Kind::Ok, op);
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
        connection.call(1, &request, TIMEOUT).await?;
        let found = connection.find_coordinator(GROUP, CoordinatorType::Group).await;
        let node = found.map_err(|error| Error::other(error.to_string()))?;
        let names = self.workloads.iter().map(|workload| TopicName(text(&workload.topic)));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(text(&self.name))
            .with_subscribed_topic_names(Some(names.collect()));
        let mut coordinator = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let response = coordinator.call(1, &request, TIMEOUT).await?;
        check_code("ShareGroupHeartbeat", response.error_code)?;
        let assigned =
            response.assignment.into_iter().flat_map(|assignment| assignment.topic_partitions);
        let topics = assigned.map(|entry| {
            let partitions = entry.partitions.iter();
            let partitions =
                partitions.map(|index| SharePartition::default().with_partition_index(*index));
            ShareTopic::default()
                .with_topic_id(entry.topic_id)
                .with_partitions(partitions.collect())
        });
        Ok(topics.collect())
    }
}
