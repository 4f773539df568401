//! Batches on their way: to whoever leads, as often as it takes, in requests of a bounded size.
//!
//! Owns: Produce requests, their retries, the division of batches that a topic finds too large, and the
//! identity of idempotent producers. Never: fills a batch. Invariant: of one partition there is one batch
//! under way at a time, so that retries keep the order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, TopicName, TransactionalId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_protocol::records::{self, BatchBuilder, increment_sequence};
use tokio::time::Instant;

use super::{Acks, Identity, ProduceError};
use crate::error::ClientError;
use crate::metadata::ClusterView;
use crate::offsets::Partition;
use crate::outage::Outage;
use crate::wait::Deadline;
use crate::{Client, Lane, text};

/// What one batch may expand to.
const EXPANDED_MAX: usize = 1 << 30;
/// How long leaders are believed that refuse nothing; so long it takes to notice that a topic has grown.
const BELIEVED_FOR: Duration = Duration::from_secs(1);

/// A batch that is ready to be sent.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) partition: Partition,
    pub(super) bytes: Bytes,
}

/// What came of the batches that were sent together.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) written: BTreeMap<Partition, Written>,
    /// How many partitions each topic has now.
    pub(super) partitions: BTreeMap<String, usize>,
    /// A topic takes smaller batches only.
    pub(super) was_split: bool,
    /// For the next batches.
    pub(super) leaders: Option<Leaders>,
}

/// What the metadata said a moment ago. Whoever is refused asks anew.
#[derive(Debug)]
pub(super) struct Leaders {
    view: ClusterView,
    asked_at: Instant,
}

impl Leaders {
    pub(super) const fn view(&self) -> &ClusterView {
        &self.view
    }

    /// The first of these batches' partitions for which the metadata shows an outage.
    fn outage(&self, batches: &[Batch]) -> Option<(Partition, Outage)> {
        batches.iter().find_map(|batch| {
            let outage = Outage::of(&self.view, self.view.partition(&batch.partition)?)?;
            Some((batch.partition.clone(), outage))
        })
    }
}

/// The error when the delivery timeout is over: it names the broker that is missing, where that is known.
fn timed_out(
    (topic, index): &Partition,
    outage: Option<(Partition, Outage)>,
    refusal: Option<ProduceError>,
    after: Duration,
) -> ProduceError {
    match (outage, refusal) {
        (Some(((topic, index), outage)), None) => {
            ClientError::Unavailable { partition: format!("{topic}-{index}"), outage, after }.into()
        }
        (Some((partition, outage)), Some(ProduceError::Refused { code, .. })) => {
            let (topic, partition) = partition;
            ProduceError::Refused { topic, partition, code, words: Some(outage.to_string()) }
        }
        (_, Some(refusal)) => refusal,
        (None, None) => {
            ClientError::TimedOut { what: format!("a write to {topic}-{index}"), after }.into()
        }
    }
}

/// What a partition has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Written {
    pub(super) records: i64,
    pub(super) bytes: i64,
    /// -1 with `acks=0`, as `last` is.
    pub(super) first: i64,
    pub(super) last: i64,
}

impl Outcome {
    fn note(&mut self, batch: &Batch, base: i64) {
        let records = records::Batch::parse(&batch.bytes).map_or(0, |it| it.header().records_count);
        let records = i64::from(records);
        let last = if base < 0 { -1 } else { base + records - 1 };
        let none = Written { records: 0, bytes: 0, first: base, last };
        let written = self.written.entry(batch.partition.clone()).or_insert(none);
        written.records += records;
        written.bytes += i64::try_from(batch.bytes.len()).unwrap_or(i64::MAX);
        written.last = last;
    }
}

/// How a transactional producer has to write.
#[derive(Clone, Debug)]
pub(super) struct Terms {
    pub(super) id: String,
    /// The newest version of Produce whose meaning both sides share.
    pub(super) version_max: i16,
}

/// What a broker said of one batch.
struct Answer {
    partition: Partition,
    code: ErrorCode,
    base_offset: i64,
    words: Option<String>,
}

pub(super) struct Sender {
    pub(super) client: Arc<Client>,
    pub(super) acks: Acks,
    pub(super) request_bytes: usize,
    pub(super) transaction: Option<Terms>,
}

impl Acks {
    const fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

impl Sender {
    /// Sends batches until each is acknowledged, or one of them is refused. What was written by then is
    /// told either way.
    pub(super) async fn send(
        self,
        ready: Vec<Batch>,
        leaders: Option<Leaders>,
    ) -> (Outcome, Result<(), ProduceError>) {
        // Without acknowledgements nobody would say that a leader has moved.
        let leaders = leaders.filter(|_| self.acks != Acks::None);
        let mut outcome = Outcome { leaders, ..Outcome::default() };
        let ended = self.deliver(ready, &mut outcome).await;
        (outcome, ended)
    }

    async fn deliver(
        &self,
        mut ready: Vec<Batch>,
        outcome: &mut Outcome,
    ) -> Result<(), ProduceError> {
        let endurance = self.client.options().endurance;
        let mut deadline = match &self.transaction {
            // The transaction before may take some more milliseconds to end.
            Some(_) => Deadline::of_brief_pauses(endurance),
            None => Deadline::after(endurance),
        };
        loop {
            let mut refusal = None;
            let by_leader = match self.by_leader(&ready, outcome).await {
                Err(error) if error.retriable() => {
                    refusal = Some(error.into());
                    BTreeMap::new()
                }
                other => other?,
            };
            let waiting = ready.len();
            for (leader, batches) in by_leader {
                for request in requests(batches, self.request_bytes) {
                    match self.send_to(leader, &request).await {
                        Ok(answers) => {
                            let refused = take(answers, &mut ready, outcome)?;
                            refusal = refused.or(refusal);
                        }
                        Err(error) if error.retriable() => {
                            refusal = Some(error.into());
                            // Its other requests would wait as long for nothing.
                            break;
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            if ready.is_empty() {
                return Ok(());
            }
            if refusal.is_none() && ready.len() != waiting {
                // The next parts of what had to be split.
                continue;
            }
            let leaders = outcome.leaders.take();
            if !deadline.pause().await {
                let outage = leaders.and_then(|leaders| leaders.outage(&ready));
                return Err(timed_out(&ready[0].partition, outage, refusal, endurance));
            }
        }
    }

    /// The next batch of each partition, by whom it goes to.
    async fn by_leader(
        &self,
        ready: &[Batch],
        outcome: &mut Outcome,
    ) -> Result<BTreeMap<i32, Vec<Batch>>, ClientError> {
        let mut topics: Vec<&str> = ready.iter().map(|batch| batch.partition.0.as_str()).collect();
        topics.dedup();
        let is_of_use = |known: &Leaders| {
            known.asked_at.elapsed() < BELIEVED_FOR
                && topics.iter().all(|topic| known.view.topic(topic).is_some())
        };
        let leaders = match outcome.leaders.take().filter(is_of_use) {
            Some(known) => known,
            None => {
                let asked_at = Instant::now();
                Leaders { view: self.client.metadata(Some(&topics)).await?, asked_at }
            }
        };
        let view = &outcome.leaders.insert(leaders).view;
        let mut by_leader: BTreeMap<i32, Vec<Batch>> = BTreeMap::new();
        let mut under_way = BTreeSet::new();
        for batch in ready.iter().filter(|batch| under_way.insert(&batch.partition)) {
            let (name, index) = &batch.partition;
            let Some(topic) = view.topic(name) else { continue };
            outcome.partitions.insert(name.clone(), topic.partitions.len());
            let leader = topic.partition(*index).map_or(-1, |partition| partition.leader);
            if leader >= 0 {
                by_leader.entry(leader).or_default().push(batch.clone());
            }
        }
        Ok(by_leader)
    }

    async fn send_to(&self, leader: i32, batches: &[Batch]) -> Result<Vec<Answer>, ClientError> {
        let timeout = self.client.options().request_patience;
        let request = self.request(batches, timeout);
        let shared = self.client.connection(Lane::Requests, leader).await?;
        let mut connection = shared.lock().await;
        let mut version = connection.version_of::<ProduceRequest>()?;
        if let Some(terms) = &self.transaction {
            version = version.min(terms.version_max);
        }
        if self.acks == Acks::None {
            connection.send(version, &request).await?;
            let unknown = |batch: &Batch| Answer {
                partition: batch.partition.clone(),
                code: ErrorCode::None,
                base_offset: -1,
                words: None,
            };
            return Ok(batches.iter().map(unknown).collect());
        }
        let patience = timeout + Duration::from_secs(1);
        let response = connection.call(version, &request, patience).await?;
        let answers = response.responses.into_iter().flat_map(|topic| {
            let name = topic.name.0.to_string();
            topic.partition_responses.into_iter().map(move |answer| Answer {
                partition: (name.clone(), answer.index),
                code: ErrorCode::from_code(answer.error_code),
                base_offset: answer.base_offset,
                words: answer.error_message.map(|words| words.to_string()),
            })
        });
        Ok(answers.collect())
    }

    fn request(&self, batches: &[Batch], timeout: Duration) -> ProduceRequest {
        let mut topics: BTreeMap<&str, Vec<PartitionProduceData>> = BTreeMap::new();
        for batch in batches {
            topics.entry(&batch.partition.0).or_default().push(
                PartitionProduceData::default()
                    .with_index(batch.partition.1)
                    .with_records(Some(batch.bytes.clone())),
            );
        }
        let topics = topics.into_iter().map(|(name, data)| {
            TopicProduceData::default().with_name(TopicName(text(name))).with_partition_data(data)
        });
        let id = self.transaction.as_ref().map(|terms| TransactionalId(text(&terms.id)));
        ProduceRequest::default()
            .with_transactional_id(id)
            .with_acks(self.acks.code())
            .with_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
            .with_topic_data(topics.collect())
    }
}

/// Takes what is done out of `ready`, and puts the halves of what is too large in its place; answers a
/// refusal that may pass.
fn take(
    answers: Vec<Answer>,
    ready: &mut Vec<Batch>,
    outcome: &mut Outcome,
) -> Result<Option<ProduceError>, ProduceError> {
    let (mut refusal, mut end) = (None, None);
    for Answer { partition, code, base_offset, words } in answers {
        let Some(at) = ready.iter().position(|batch| batch.partition == partition) else {
            continue;
        };
        // A retried batch that had arrived after all is no failure.
        if code.is_none() || code == ErrorCode::DuplicateSequenceNumber {
            outcome.note(&ready.remove(at), base_offset);
            continue;
        }
        if code == ErrorCode::MessageTooLarge
            && let Some(halves) = halves(&ready[at])
        {
            outcome.was_split = true;
            ready.splice(at..=at, halves);
            continue;
        }
        let (topic, partition) = partition;
        let error = ProduceError::Refused { topic, partition, code, words };
        // The answers behind it count as well.
        *(if code.retriable() { &mut refusal } else { &mut end }) = Some(error);
    }
    end.map_or(Ok(refusal), Err)
}

/// A batch as two, which follow each other as its records did; `None` where it has only one record.
fn halves(batch: &Batch) -> Option<[Batch; 2]> {
    let whole = records::Batch::parse(&batch.bytes).ok()?;
    let header = *whole.header();
    let middle = header.records_count / 2;
    if middle == 0 {
        return None;
    }
    let expanded = whole.records(EXPANDED_MAX).ok()?;
    let part = |from: i32, until: i32| {
        let mut part = BatchBuilder::new(header.attributes.codec()?.into());
        if header.producer_id != ProducerId::NONE {
            let sequence = increment_sequence(header.base_sequence, from);
            part = part.with_producer(header.producer_id, header.producer_epoch, sequence);
        }
        if header.attributes.is_transactional() {
            part = part.with_transactional();
        }
        for (record, place) in expanded.iter().zip(0..until).filter(|(_, place)| *place >= from) {
            part.push_record(place - from, &record.ok()?).ok()?;
        }
        Some(Batch { partition: batch.partition.clone(), bytes: part.build().ok()? })
    };
    Some([part(0, middle)?, part(middle, header.records_count)?])
}

/// Divides batches into requests that hold at most `most` bytes of them, and one at least.
fn requests(batches: Vec<Batch>, most: usize) -> Vec<Vec<Batch>> {
    let mut requests: Vec<Vec<Batch>> = Vec::new();
    let mut left = 0;
    for batch in batches {
        let size = batch.bytes.len();
        match requests.last_mut() {
            Some(request) if size <= left => request.push(batch),
            _ => {
                requests.push(vec![batch]);
                left = most.max(size);
            }
        }
        left -= size;
    }
    requests
}

/// A new producer id, `None` where the broker has no idempotent producers.
pub(super) async fn identity(client: &Client) -> Result<Option<Identity>, ClientError> {
    let mut deadline = client.deadline();
    loop {
        let answer = client
            .any::<InitProducerIdRequest>(|_| {
                InitProducerIdRequest::default()
                    .with_transactional_id(None)
                    .with_transaction_timeout_ms(60_000)
            })
            .await;
        let response = match answer {
            Err(ClientError::Unsupported { .. }) => return Ok(None),
            other => other?,
        };
        let code = ErrorCode::from_code(response.error_code);
        if code.is_none() {
            let epoch = ProducerEpoch(response.producer_epoch);
            return Ok(Some(Identity { id: ProducerId(response.producer_id.0), epoch }));
        }
        if !code.retriable() || !deadline.pause().await {
            return Err(ClientError::refused("a producer id", code));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(index: i32, size: usize) -> Batch {
        Batch { partition: ("t".to_owned(), index), bytes: vec![0; size].into() }
    }

    /// A batch of an idempotent producer with these values, from sequence 7 on.
    fn filled(values: &[&str]) -> Batch {
        let mut builder = BatchBuilder::new(records::Codec::Gzip.into()).with_transactional();
        for value in values {
            let record = records::NewRecord {
                value: Some(value.as_bytes()),
                ..records::NewRecord::at(ottla_protocol::model::Timestamp(3))
            };
            builder.push(record).expect("small");
        }
        let builder = builder.with_producer(ProducerId(5), ProducerEpoch(1), 7);
        Batch { partition: ("t".to_owned(), 0), bytes: builder.build().expect("built") }
    }

    #[test]
    fn a_batch_that_is_too_large_goes_in_halves() {
        let answer = |code, base_offset| Answer {
            partition: ("t".to_owned(), 0),
            code,
            base_offset,
            words: None,
        };
        let mut ready = vec![filled(&["a", "b", "c"])];
        let mut outcome = Outcome::default();
        let mut take = |answer| take(vec![answer], &mut ready, &mut outcome).map(|_| ready.len());
        assert_eq!(take(answer(ErrorCode::MessageTooLarge, -1)).expect("split"), 2);
        assert_eq!(take(answer(ErrorCode::None, 40)).expect("written"), 1);
        assert_eq!(take(answer(ErrorCode::MessageTooLarge, -1)).expect("split"), 2);
        assert_eq!(take(answer(ErrorCode::None, 50)).expect("written"), 1);
        take(answer(ErrorCode::MessageTooLarge, -1)).expect_err("a single record");
        let rest = records::Batch::parse(&ready[0].bytes).expect("a batch");
        assert_eq!((rest.header().base_sequence, rest.header().records_count), (9, 1));
        assert!(rest.header().attributes.is_transactional());
        let written = outcome.written[&("t".to_owned(), 0)];
        assert_eq!((written.records, written.first, written.last), (2, 40, 50));
    }

    #[test]
    fn requests_hold_no_more_than_they_may_and_one_batch_at_least() {
        let sizes = [40, 60, 1, 300, 99, 1, 1];
        let batches = sizes.into_iter().zip(0..).map(|(size, index)| batch(index, size)).collect();
        let sent: Vec<Vec<usize>> = requests(batches, 100)
            .iter()
            .map(|request| request.iter().map(|batch| batch.bytes.len()).collect())
            .collect();
        assert_eq!(sent, [vec![40, 60], vec![1], vec![300], vec![99, 1], vec![1]]);
        assert!(requests(Vec::new(), 100).is_empty());
    }

    #[test]
    fn an_answer_ends_a_batch_unless_it_may_pass() {
        let mut ready = vec![batch(0, 1), batch(1, 1), batch(2, 1)];
        let mut outcome = Outcome::default();
        let answer = |index: i32, code| Answer {
            partition: ("t".to_owned(), index),
            code,
            base_offset: 7,
            words: None,
        };
        let answers = vec![
            answer(0, ErrorCode::None),
            answer(1, ErrorCode::NotLeaderOrFollower),
            answer(2, ErrorCode::DuplicateSequenceNumber),
        ];
        let refusal = take(answers, &mut ready, &mut outcome).expect("nothing final");
        assert!(matches!(refusal, Some(ProduceError::Refused { partition: 1, .. })));
        assert_eq!(ready.len(), 1);
        assert_eq!(outcome.written.len(), 2);
        ready.push(batch(2, 1));
        let last = vec![answer(1, ErrorCode::MessageTooLarge), answer(2, ErrorCode::None)];
        assert!(take(last, &mut ready, &mut outcome).is_err());
        assert_eq!(ready.len(), 1, "what is answered behind a refusal counts, too");
    }
}
