//! A reader that keeps an incremental fetch session over all partitions of a run, on a leader or a follower.
//!
//! It checks that a session reports changes: once a fetch without a session has returned records beyond the
//! high watermark that the session last sent, the session's next response must list that partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse, TopicName};
use ottla_protocol::error_code::ErrorCode;

use crate::applications::partitions;
use crate::check::Tp;
use crate::client::{Connection, FETCH_VERSION, Target, decode_records, text};
use crate::history::{Kind, Op};
use crate::random::Random;
use crate::share_groups::check_code;
use crate::workload::Workload;

const TIMEOUT: Duration = Duration::from_secs(3);
const PARTITION_BYTES: i32 = 4_000;
/// A session ends after one in so many requests, and the next one may be on another broker.
const REQUESTS_MEAN: u64 = 50;

/// Runs one fetch session after another.
#[derive(Debug)]
pub(crate) struct SessionReader {
    pub(crate) workloads: Vec<Workload>,
    pub(crate) name: String,
    pub(crate) random: Random,
}

/// The client's side of a session.
#[derive(Debug, Default)]
struct Session {
    id: i32,
    epoch: i32,
    /// The fetch offset of each partition in the session.
    offsets: BTreeMap<Tp, i64>,
    /// The high watermarks that the broker has sent. An error removes a partition's.
    high_watermarks: BTreeMap<Tp, i64>,
    /// What the next request must tell the broker.
    changed: BTreeSet<Tp>,
    forgotten: BTreeSet<Tp>,
}

impl Session {
    fn seek(&mut self, tp: &Tp, offset: i64) {
        if self.offsets.insert(tp.clone(), offset) != Some(offset) {
            self.forgotten.remove(tp);
            self.changed.insert(tp.clone());
        }
    }

    fn forget(&mut self, tp: &Tp) {
        self.offsets.remove(tp);
        self.high_watermarks.remove(tp);
        self.changed.remove(tp);
        self.forgotten.insert(tp.clone());
    }

    fn next_request(&mut self) -> FetchRequest {
        let changed = std::mem::take(&mut self.changed).into_iter().map(|tp| {
            let requested = FetchPartition::default()
                .with_partition(tp.1)
                .with_fetch_offset(self.offsets[&tp])
                .with_partition_max_bytes(PARTITION_BYTES);
            FetchTopic::default()
                .with_topic(TopicName(text(&tp.0)))
                .with_partitions(vec![requested])
        });
        let forgotten =
            std::mem::take(&mut self.forgotten).into_iter().map(|(topic, partition)| {
                let topic = ForgottenTopic::default().with_topic(TopicName(text(&topic)));
                topic.with_partitions(vec![partition])
            });
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(changed.collect())
            .with_forgotten_topics_data(forgotten.collect());
        self.epoch += 1;
        request
    }
}

impl SessionReader {
    /// Reads until the faults are over.
    pub(crate) async fn run(mut self) {
        let Some(workload) = self.workloads.first().cloned() else { return };
        while !workload.is_finishing() {
            let node = self.random.pick(&workload.nodes()).copied().unwrap_or(1);
            if let Err(error) = self.run_session(&workload, node).await {
                tracing::debug!(name = self.name, %error, "reader restarts");
            }
            tokio::time::sleep(self.random.millis(20..200)).await;
        }
    }

    async fn run_session(&mut self, workload: &Workload, node: i32) -> io::Result<()> {
        let all: Vec<Tp> = partitions(&self.workloads)
            .map(|(workload, partition)| (workload.topic.to_string(), partition))
            .collect();
        workload.rest().await;
        let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let mut session = Session::default();
        all.iter().for_each(|tp| session.seek(tp, 0));
        while !workload.is_finishing() && !self.random.one_in(REQUESTS_MEAN) {
            let Some(tp) = self.random.pick(&all) else { break };
            let is_changed = has_new_records(&mut connection, &session, tp).await?;
            let response = connection.call(FETCH_VERSION, &session.next_request(), TIMEOUT).await?;
            check_code("Fetch", response.error_code)?;
            // The broker may decline to open a session.
            if response.session_id == 0 {
                break;
            }
            session.id = response.session_id;
            if is_changed && response.throttle_time_ms == 0 && !lists(&response, tp) {
                let what = format!("{tp:?} node {node}: a fetch session omits new records");
                workload.history.record(&self.name, Kind::Ok, Op::Unexpected { what });
            }
            for topic in response.responses {
                for result in topic.partitions {
                    let tp = (topic.topic.0.to_string(), result.partition_index);
                    self.apply(&mut connection, &mut session, tp, result).await?;
                }
            }
            match session.offsets.contains_key(tp) {
                false => session.seek(tp, 0),
                true if self.random.one_in(10) => session.forget(tp),
                true => {}
            }
            tokio::time::sleep(self.random.millis(0..200)).await;
            workload.rest().await;
        }
        Ok(())
    }

    /// Records a partition's response, and continues at its end, where the session stops reading it.
    async fn apply(
        &self,
        connection: &mut Connection,
        session: &mut Session,
        tp: Tp,
        result: PartitionData,
    ) -> io::Result<()> {
        let from = *session.offsets.get(&tp).ok_or(ErrorKind::InvalidData)?;
        let target = Target { topic: &tp.0, partition: tp.1 };
        session.high_watermarks.remove(&tp);
        match ErrorCode::from_code(result.error_code) {
            ErrorCode::None => {
                let bytes = result.records.unwrap_or_default();
                let (records, _) = decode_records(target, &bytes, from, VecDeque::new())?;
                session.seek(&tp, result.high_watermark);
                session.high_watermarks.insert(tp.clone(), result.high_watermark);
                let op = Op::MultiFetch { topic: tp.0, partition: tp.1, records };
                self.workloads[0].history.record(&self.name, Kind::Ok, op);
            }
            ErrorCode::OffsetOutOfRange => match connection.latest(target).await {
                Ok(end) => session.seek(&tp, end),
                // A follower gives no end offset.
                Err(error) if error.kind() == ErrorKind::Other => session.forget(&tp),
                Err(error) => return Err(error),
            },
            _ => {}
        }
        Ok(())
    }
}

/// Whether a fetch without a session returns records at the high watermark that the session last sent.
async fn has_new_records(
    connection: &mut Connection,
    session: &Session,
    tp: &Tp,
) -> io::Result<bool> {
    let Some(&sent) = session.high_watermarks.get(tp) else { return Ok(false) };
    let target = Target { topic: &tp.0, partition: tp.1 };
    Ok(connection.fetch(target, sent, PARTITION_BYTES).await?.next > sent)
}

fn lists(response: &FetchResponse, (name, partition): &Tp) -> bool {
    let topics = response.responses.iter().filter(|topic| topic.topic.0.as_str() == name);
    topics.flat_map(|topic| &topic.partitions).any(|result| result.partition_index == *partition)
}
