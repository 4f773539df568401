//! Lists whole topics through the filter and the merge, as the page does, and checks every row.

use bytes::BytesMut;
use kafka_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};

use super::*;
use crate::decoder::Decoder;
use crate::filter::SearchFilter;
use crate::search::SearchTerm;

const LIMIT: usize = 20;

/// The timestamps of each partition's records, and how the topic is read.
#[derive(Clone, Debug)]
struct Listing {
    times: Vec<Vec<i64>>,
    backwards: bool,
    search: &'static str,
    /// Records of a partition in one fetch.
    fetch_records: usize,
    /// Fetches after which a request times out.
    rounds: usize,
    /// Bytes of each of a record's 50 headers; 0 for none.
    header_bytes: usize,
}

/// A value that identifies its record. Every seventh one contains the search term.
fn payload(partition: usize, offset: usize) -> String {
    let word = if offset % 7 == 3 { "hit" } else { "---" };
    format!("orders/{partition:03}/{offset:06}/{word}")
}

impl Listing {
    fn new(times: Vec<Vec<i64>>, backwards: bool) -> Self {
        Self { times, backwards, search: "", fetch_records: 60, rounds: 1000, header_bytes: 0 }
    }

    /// Every combination of direction, search, fetch size and timeout.
    fn variants(times: &[Vec<i64>]) -> impl Iterator<Item = Self> {
        (0..16).map(|bits| Self {
            search: if bits & 2 == 0 { "" } else { "hit" },
            fetch_records: if bits & 4 == 0 { 60 } else { 3 },
            rounds: if bits & 8 == 0 { 1000 } else { 1 },
            ..Self::new(times.to_vec(), bits & 1 == 0)
        })
    }

    fn fetch(&self, partition: i32, span: Span) -> PartitionData {
        let header = vec![b'h'; self.header_bytes];
        let headers = vec![("name", Some(&header[..])); if header.is_empty() { 0 } else { 50 }];
        let log = self.times[partition as usize].iter().enumerate();
        let mut bytes = BytesMut::new();
        for (offset, time) in log.skip(span.next as usize).take(self.fetch_records) {
            let value = payload(partition as usize, offset);
            let (timestamp, value) = (Timestamp(*time), Some(value.as_bytes()));
            let mut batch = BatchBuilder::new(Compression::new(Codec::None, None));
            batch.push(NewRecord { timestamp, key: None, value, headers: &headers }).unwrap();
            // A batch begins with its offset.
            bytes.extend_from_slice(&(offset as i64).to_be_bytes());
            bytes.extend_from_slice(&batch.build().unwrap()[8..]);
        }
        PartitionData::default().with_partition_index(partition).with_records(Some(bytes.freeze()))
    }

    fn request(&self, cursors: BTreeMap<i32, Cursor>) -> Merged {
        let mut merge = Merge::new(cursors, self.backwards, LIMIT);
        for _ in 0..self.rounds {
            let spans = merge.next_spans(4);
            let filter = SearchFilter {
                find: SearchTerm { text: self.search.to_owned(), ..SearchTerm::default() },
                limit: LIMIT,
                backwards: self.backwards,
                is_open: false,
                uses_schemas: false,
                spans: spans.iter().copied().collect(),
            };
            for (partition, span) in &spans {
                let found = filter
                    .scan_result(
                        &self.fetch(*partition, *span),
                        spans.len(),
                        &mut Decoder::default(),
                    )
                    .unwrap();
                merge.add(*partition, *span, found);
                assert!(merge.rows <= LIMIT && merge.bytes <= RESPONSE_BYTES_MAX, "{self:?}");
            }
            if spans.is_empty() {
                break;
            }
        }
        merge.finish()
    }

    fn first_cursors(&self) -> BTreeMap<i32, Cursor> {
        let cursors = (0..).zip(&self.times).map(|(partition, times)| {
            let end = times.len() as i64;
            let span = Span { low: 0, next: 0, high: end };
            (partition, Cursor::from(if self.backwards { Span::empty_at(end) } else { span }))
        });
        cursors.collect()
    }

    /// Reads to the end. Checks that every match comes once, under its own partition and offset.
    fn pages(&self) -> Vec<Vec<RecordPreview>> {
        let (mut cursors, mut pages) = (self.first_cursors(), Vec::new());
        loop {
            let merged = self.request(cursors);
            cursors = merged.cursors;
            pages.push(merged.records);
            assert!(pages.len() < 5000, "the list makes no progress: {self:?}");
            if merged.is_exhausted {
                break;
            }
        }
        let mut listed = Vec::new();
        for row in pages.iter().flatten() {
            let value = serde_json::json!(row)["value"]["text"].as_str().unwrap().to_owned();
            assert_eq!(value, payload(row.partition as usize, row.offset as usize));
            listed.push(value);
        }
        listed.sort();
        let stored = self.times.iter().enumerate().flat_map(|(partition, times)| {
            (0..times.len()).map(move |offset| payload(partition, offset))
        });
        let stored: Vec<_> = stored.filter(|value| value.contains(self.search)).collect();
        assert_eq!(listed, stored, "{self:?}");
        pages
    }
}

fn spaced_times(step: i64, count: i64) -> Vec<i64> {
    (0..count).map(|index| 1000 + index * step).collect()
}

#[test]
fn no_record_is_missing_between_the_first_and_the_last_row() {
    let times = [
        spaced_times(1, 300),
        spaced_times(10, 30),
        Vec::new(),
        spaced_times(0, 25),
        spaced_times(70, 9),
    ];
    for listing in Listing::variants(&times) {
        let rows = listing.pages().concat();
        assert!(rows.is_sorted_by_key(|row| rank(row.time, listing.backwards)), "{listing:?}");
    }
}

#[test]
fn a_response_has_one_budget_for_all_partitions() {
    for backwards in [false, true] {
        let listing =
            Listing { search: "orders", ..Listing::new(vec![spaced_times(3, 30); 60], backwards) };
        let merged = listing.request(listing.first_cursors());
        assert_eq!((merged.records.len(), merged.is_full), (LIMIT, true));
    }
    // Rows of 25 KB: the bytes are used up before the rows.
    let listing =
        Listing { header_bytes: 500, ..Listing::new(vec![spaced_times(1, 4); 30], false) };
    let mut merge = Merge::new(listing.first_cursors(), false, 500);
    let spans: BTreeMap<_, _> = merge.next_spans(4).into_iter().collect();
    let find = SearchTerm::default();
    let filter = SearchFilter {
        find,
        limit: 500,
        backwards: false,
        is_open: false,
        uses_schemas: false,
        spans: spans.clone(),
    };
    for (partition, span) in spans {
        merge.add(
            partition,
            span,
            filter
                .scan_result(&listing.fetch(partition, span), 1, &mut Decoder::default())
                .unwrap(),
        );
    }
    let bytes = serde_json::to_vec(&merge.finish().records).unwrap().len();
    assert!((RESPONSE_BYTES_MAX / 2..RESPONSE_BYTES_MAX * 11 / 10).contains(&bytes), "{bytes}");
}

#[test]
fn timestamps_in_any_order_lose_no_record() {
    let scattered = |seed: i64| (0..80).map(|index| (index * index * seed + 17) % 101).collect();
    for times in [
        vec![spaced_times(-1, 90)],
        vec![spaced_times(-1, 90), spaced_times(-2, 60), spaced_times(1, 50)],
        vec![scattered(7), scattered(31), scattered(53)],
        vec![vec![-1; 50], vec![1_700_000_000_000_000_000; 50], spaced_times(1, 50)],
    ] {
        for listing in Listing::variants(&times) {
            listing.pages();
        }
    }
}

#[test]
fn a_timestamp_that_is_no_date_does_not_hold_back_its_partition() {
    for (backwards, time) in [(false, 1_700_000_000_000_000_000), (true, -1)] {
        let mut odd = spaced_times(1, 100);
        odd[if backwards { 90..100 } else { 0..10 }].fill(time);
        let rows = Listing::new(vec![odd, spaced_times(1, 100)], backwards).pages().concat();
        let dated: Vec<_> = rows.iter().filter(|row| is_date(row.time)).collect();
        assert!(dated.is_sorted_by_key(|row| rank(row.time, backwards)));
    }
}

#[test]
fn an_idle_partition_does_not_hold_back_live_records() {
    let listing = Listing::new(vec![spaced_times(1, 5), Vec::new()], false);
    let live = Span { low: 0, next: 0, high: UNBOUNDED };
    let cursors = BTreeMap::from([(0, Cursor::from(live)), (1, Cursor::from(live))]);
    assert_eq!(Listing { rounds: 1, ..listing }.request(cursors).records.len(), 5);
}
