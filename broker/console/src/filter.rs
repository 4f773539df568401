//! Filters fetched batches by a search term, on the broker that stores them.
//!
//! Selects the matching records of each partition, and defines the format in which a leader sends only those
//! to the console's broker. So a search does not send whole logs over the peer links that replication needs.
//!
//! This module does not fetch or authorize: its input is the response to the user's own Fetch.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use ottla_platform::background::BackgroundThread;
use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{BatchIter, ReadCommittedFilter, Visibility};
use serde::{Deserialize, Serialize};

use crate::cursor::Span;
use crate::decoder::Decoder;
use crate::frame;
use crate::preview::{RecordPreview, TxnStatus};
use crate::registry::SchemaRegistry;
use crate::schema_loader::SchemaLoader;
use crate::search::{Matcher, SearchTerm};

/// The version of the Fetch responses that are filtered.
pub(crate) const FETCH_VERSION: i16 = 12;
/// The tagged field that holds a partition's matches instead of its records.
const SCAN_RESULT_TAG: i32 = ottla_protocol::extensions::SEARCH_RESULT.tag();
/// About the size of all matches of one Fetch response.
const FOUND_BYTES_MAX: usize = 1024 * 1024;
/// The minimum row limit of a partition, however many partitions share the limit: a single odd timestamp
/// should not decide the partition's position in the list.
const PARTITION_ROWS_MIN: usize = 4;
/// The maximum decompressed size of a batch.
pub(crate) const BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Selects records from a Fetch response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchFilter {
    pub(crate) find: SearchTerm,
    /// The limit on matches, shared by the partitions of one response.
    pub(crate) limit: usize,
    /// Keeps the last matches of a span instead of the first.
    pub(crate) backwards: bool,
    /// Whether the records are beyond the last stable offset.
    pub(crate) is_open: bool,
    pub(crate) spans: BTreeMap<i32, Span>,
    /// Whether records are decoded with the schema registry.
    #[serde(default)]
    pub(crate) uses_schemas: bool,
}

/// The result of scanning one partition's batches.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ScanResult {
    /// In offset order.
    pub(crate) records: Vec<RecordPreview>,
    /// Earlier matches were dropped to keep the last ones.
    pub(crate) has_older: bool,
    /// The timestamps of the first and the last record scanned.
    pub(crate) first_time: Option<i64>,
    pub(crate) last_time: Option<i64>,
    /// The number of records scanned, and their bytes.
    pub(crate) seen: u64,
    pub(crate) bytes: usize,
    /// The next offset to scan.
    pub(crate) next: i64,
    /// The first reason why the search could not decode a record.
    pub(crate) undecoded: Option<String>,
}

/// Whether a partition's response has batches, or a scan result in their place.
pub(crate) fn has_records(data: &PartitionData) -> bool {
    data.unknown_tagged_fields.contains_key(&SCAN_RESULT_TAG)
        || data.records.as_ref().is_some_and(|records| !records.is_empty())
}

/// How many partitions of a response have records, and so share its limits.
pub(crate) fn partitions_with_records(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.filter(|data| has_records(data)).count()
}

/// The matches of one partition, within its part of the limits.
struct Matches {
    rows: VecDeque<RecordPreview>,
    bytes: usize,
    rows_max: usize,
    bytes_max: usize,
}

impl Matches {
    fn new(limit: usize, partitions: usize) -> Self {
        let partitions = partitions.max(1);
        let rows_max = (limit / partitions).max(PARTITION_ROWS_MIN.min(limit));
        Self { rows: VecDeque::new(), bytes: 0, rows_max, bytes_max: FOUND_BYTES_MAX / partitions }
    }

    fn is_full(&self) -> bool {
        !self.rows.is_empty() && (self.rows.len() >= self.rows_max || self.bytes >= self.bytes_max)
    }

    /// Returns whether older matches were dropped.
    fn push(&mut self, row: RecordPreview) -> bool {
        let was_full = self.is_full();
        while self.is_full() {
            self.bytes -= self.rows.pop_front().map_or(0, |oldest| oldest.json_size());
        }
        self.bytes += row.json_size();
        self.rows.push_back(row);
        was_full
    }
}

impl SearchFilter {
    /// Whether the filter only searches stored bytes. A release that can do no more must not get any other
    /// filter: it would ignore the rest and return the wrong records.
    #[must_use]
    pub const fn is_byte_search(&self) -> bool {
        !self.uses_schemas && self.find.field.is_none() && !self.combines_fields()
    }

    /// Whether the filter has fields that release 0.3 would ignore.
    #[must_use]
    pub const fn combines_fields(&self) -> bool {
        !self.find.fields.is_empty()
    }

    /// Replaces the batches in a Fetch response frame with their matches, which `thread` finds. What cannot
    /// be scanned is left unchanged, so that the requesting broker scans it or reports the error.
    pub async fn filter_frame(
        self,
        frame: Bytes,
        thread: &BackgroundThread,
        registry: Option<Arc<dyn SchemaRegistry>>,
    ) -> Bytes {
        Arc::new(self).try_filter_frame(frame.clone(), thread, registry).await.unwrap_or(frame)
    }

    async fn try_filter_frame(
        self: Arc<Self>,
        frame: Bytes,
        thread: &BackgroundThread,
        registry: Option<Arc<dyn SchemaRegistry>>,
    ) -> Option<Bytes> {
        let registry = if self.uses_schemas { Some(registry?) } else { None };
        let (header, mut response): (_, FetchResponse) =
            frame::decode(frame, FETCH_VERSION).ok()?;
        let sharing = partitions_with_records(&response);
        // A search reads one topic.
        let topic = response.responses.first_mut()?;
        let mut schemas = SchemaLoader::new(registry, topic.topic.as_str());
        for data in &mut topic.partitions {
            if !has_records(data) {
                continue;
            }
            let (filter, fetched) = (Arc::clone(&self), data.clone());
            let scan = move |decoder: &mut Decoder| {
                serde_json::to_vec(&filter.scan(&fetched, sharing, decoder).ok()?).ok()
            };
            let Some(result) = schemas.run(thread, scan).await? else { continue };
            data.unknown_tagged_fields.insert(SCAN_RESULT_TAG, result.into());
            (data.records, data.aborted_transactions) = (None, None);
        }
        frame::encode(&header, &response, FETCH_VERSION)
    }

    /// Returns a partition's matches. Scans the batches unless the leader already has; a leader that is this
    /// broker, or runs an older release, has not. The error says why the data is unreadable. `sharing` is
    /// [`partitions_with_records`].
    pub(crate) fn scan_result(
        &self,
        data: &PartitionData,
        sharing: usize,
        decoder: &mut Decoder,
    ) -> Result<ScanResult, String> {
        match data.unknown_tagged_fields.get(&SCAN_RESULT_TAG) {
            Some(result) => serde_json::from_slice(result).map_err(|error| error.to_string()),
            None => self.scan(data, sharing, decoder),
        }
    }

    fn scan(
        &self,
        data: &PartitionData,
        sharing: usize,
        decoder: &mut Decoder,
    ) -> Result<ScanResult, String> {
        let partition = data.partition_index;
        let span = self.spans.get(&partition).ok_or("the partition was not requested")?;
        let (matcher, bytes) = (Matcher::new(&self.find), data.records.clone().unwrap_or_default());
        let aborted = data.aborted_transactions.iter().flatten();
        let mut filter = ReadCommittedFilter::new(
            aborted.map(|txn| (ProducerId(txn.producer_id.0), Offset(txn.first_offset))),
        );
        let mut result = ScanResult { next: span.next, ..ScanResult::default() };
        let mut matches = Matches::new(self.limit, sharing);
        for batch in BatchIter::new(&bytes) {
            let batch = batch.map_err(|error| error.to_string())?;
            let header = batch.header();
            let last = header.base_offset.get() + i64::from(header.last_offset_delta);
            let status = match filter.classify(header) {
                _ if !header.attributes.is_transactional() => None,
                _ if self.is_open => Some(TxnStatus::Open),
                Visibility::Aborted => Some(TxnStatus::Aborted),
                Visibility::Visible | Visibility::Control => Some(TxnStatus::Committed),
            };
            if header.attributes.is_control() || last < result.next {
                result.next = result.next.max(last + 1);
                continue;
            }
            result.bytes += batch.bytes().len();
            let records = batch.records(BATCH_BYTES_MAX).map_err(|error| error.to_string())?;
            for record in &records {
                let record = record.map_err(|error| error.to_string())?;
                let offset = record.offset.get();
                if offset < result.next {
                    continue;
                }
                let is_full = !self.backwards && matches.is_full();
                if offset >= span.high || is_full || decoder.is_over_budget(sharing) {
                    let (records, next) = (matches.rows.into(), offset.min(span.high));
                    return Ok(ScanResult { records, next, ..result });
                }
                result.next = offset + 1;
                result.seen += 1;
                result.last_time = Some(record.timestamp.get());
                result.first_time = result.first_time.or(result.last_time);
                if matcher.as_ref().is_none_or(|matcher| matcher.matches(&record, decoder))
                    && self.find.matches_field(&record, decoder)
                {
                    let preview = RecordPreview::new(partition, &batch, &record, status, decoder);
                    result.has_older |= matches.push(preview);
                }
                result.undecoded = result.undecoded.or_else(|| decoder.failure.take());
            }
            result.next = result.next.max(last + 1);
        }
        Ok(ScanResult { records: matches.rows.into(), next: result.next.min(span.high), ..result })
    }
}

#[cfg(test)]
mod schema_tests;

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
    use ottla_platform::background::ThreadPriority;
    use ottla_protocol::model::Timestamp;
    use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};

    use super::*;
    use crate::mock::response_frame;

    /// 3,000 records of 1,000 bytes, of which every 1,000th is `y`s and the others are `x`s.
    fn log() -> PartitionData {
        let mut batch = BatchBuilder::new(Compression::new(Codec::None, None));
        for offset in 0..3000 {
            let value = [if offset % 1000 == 7 { b'y' } else { b'x' }; 1000];
            batch.push(NewRecord { value: Some(&value), ..NewRecord::at(Timestamp(1)) }).unwrap();
        }
        PartitionData::default().with_records(Some(batch.build().unwrap()))
    }

    fn filter_for(text: &str) -> SearchFilter {
        let find = SearchTerm { text: text.to_owned(), ..SearchTerm::default() };
        let spans = BTreeMap::from([(0, Span { low: 0, next: 8, high: 2500 })]);
        SearchFilter {
            find,
            limit: 5000,
            backwards: false,
            is_open: false,
            spans,
            uses_schemas: false,
        }
    }

    /// Returns the data that a leader sends after filtering `data`, and the size of the frame.
    async fn filtered_by_leader(
        filter: &SearchFilter,
        data: PartitionData,
    ) -> (PartitionData, usize) {
        let topic = FetchableTopicResponse::default().with_partitions(vec![data]);
        let frame =
            response_frame(&FetchResponse::default().with_responses(vec![topic]), FETCH_VERSION);
        let thread = BackgroundThread::new(ThreadPriority::Low);
        let frame = filter.clone().filter_frame(frame, &thread, None).await;
        let (_, mut response): (_, FetchResponse) =
            frame::decode(frame.clone(), FETCH_VERSION).unwrap();
        (response.responses.remove(0).partitions.remove(0), frame.len())
    }

    #[tokio::test]
    async fn a_leader_sends_only_the_matches() {
        let filter = filter_for("yyy");
        let (data, bytes) = filtered_by_leader(&filter, log()).await;
        let result = filter.scan_result(&data, 1, &mut Decoder::default()).unwrap();
        let offsets: Vec<i64> = result.records.iter().map(|record| record.offset).collect();
        assert_eq!(offsets, [1007, 2007]);
        assert_eq!((result.seen, result.next), (2492, 2500));
        assert!(has_records(&data) && bytes < 3000, "{bytes}");
        assert_eq!(
            filter.scan_result(&log(), 1, &mut Decoder::default()),
            Ok(result),
            "remote filtering matches local filtering"
        );
    }

    #[tokio::test]
    async fn many_matches_are_split_across_responses() {
        let filter = filter_for("xxx");
        let (data, bytes) = filtered_by_leader(&filter, log()).await;
        let result = filter.scan_result(&data, 1, &mut Decoder::default()).unwrap();
        assert!((FOUND_BYTES_MAX / 2..FOUND_BYTES_MAX * 11 / 10).contains(&bytes), "{bytes}");
        assert_eq!(result.records.last().unwrap().offset, result.next - 1);
    }

    #[tokio::test]
    async fn a_corrupt_batch_is_reported_by_the_requesting_broker() {
        let mut batch = log().records.unwrap().to_vec();
        // The batch's magic byte.
        batch[16] = 9;
        let (data, _) =
            filtered_by_leader(&filter_for("yyy"), log().with_records(Some(batch.into()))).await;
        assert!(filter_for("yyy").scan_result(&data, 1, &mut Decoder::default()).is_err());
    }
}
