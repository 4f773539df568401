//! Tests the indexes against the batches that they were built from.

use ottla_protocol::model::ProducerId;
use ottla_protocol::records::HEADER;
use ottla_protocol::records::attributes::Attributes;
use proptest::prelude::*;

use super::*;

/// A batch of `records` records from `base` on, `size` bytes long.
fn batch(base: i64, records: i32, time: i64, size: usize) -> Vec<u8> {
    let payload = vec![7; size.max(HEADER) - HEADER];
    let mut header = BatchHeader {
        base_offset: Offset(base),
        batch_length: (size.max(HEADER) - 12) as i32,
        leader_epoch: LeaderEpoch((base / 100) as i32),
        crc: 0,
        attributes: Attributes(0),
        last_offset_delta: records - 1,
        base_timestamp: Timestamp(time),
        max_timestamp: Timestamp(time),
        producer_id: ProducerId::NONE,
        producer_epoch: ottla_protocol::model::ProducerEpoch::NONE,
        base_sequence: -1,
        records_count: records,
    };
    header.crc = header.compute_crc(&payload);
    [&header.encode()[..], &payload].concat()
}

struct BatchInfo {
    base: i64,
    next: i64,
    time: i64,
    position: u64,
}

/// Batches from `base` on with these numbers of records, times and sizes.
fn log(base: i64, batches: &[(i32, i64, usize, i64)]) -> (Vec<u8>, Vec<BatchInfo>) {
    let (mut bytes, mut stored, mut next) = (Vec::new(), Vec::new(), base);
    for &(records, time, size, gap) in batches {
        let begin = next + gap;
        next = begin + i64::from(records);
        stored.push(BatchInfo { base: begin, next, time, position: bytes.len() as u64 });
        bytes.extend(batch(begin, records, time, size));
    }
    (bytes, stored)
}

proptest! {
    #[test]
    fn every_offset_and_time_is_found(
        base in 0i64..1_000_000,
        batches in prop::collection::vec((1i32..50, 0i64..1_000, 61usize..40_000, 0i64..3), 1..60),
        piece in 1usize..100_000,
    ) {
        let (bytes, stored) = log(base, &batches);
        let mut indexer = Indexer::new(Offset(base));
        for piece in bytes.chunks(piece) {
            indexer.feed(piece).unwrap();
        }
        let indexed = indexer.finish().unwrap();
        prop_assert_eq!(indexed.bytes, bytes.len() as u64);
        prop_assert_eq!(indexed.next.get(), stored.last().unwrap().next);
        prop_assert_eq!(indexed.max_timestamp.get(), stored.iter().map(|batch| batch.time).max().unwrap());
        for wanted in &stored {
            for offset in [wanted.base, wanted.next - 1] {
                let at = position_of(&indexed.offsets, Offset(base), Offset(offset));
                prop_assert!(at <= wanted.position, "{offset} is before {at}");
                prop_assert!(wanted.position - at <= INTERVAL + 80_000, "{offset} is far from {at}");
                prop_assert!(stored.iter().any(|batch| batch.position == at), "{at} is no batch");
            }
            let first = stored.iter().find(|batch| batch.time >= wanted.time).unwrap();
            let time = Timestamp(wanted.time);
            let at = position_of_time(&indexed.times, &indexed.offsets, Offset(base), time);
            prop_assert!(at <= first.position);
        }
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..300), base: i64, offset: i64,
    ) {
        let (base, offset) = (Offset(base), Offset(offset));
        let _ = position_of(&bytes, base, offset);
        let _ = position_of_time(&bytes, &bytes, base, Timestamp(offset.get()));
        let _ = aborted_in(&bytes, base, offset);
        let mut indexer = Indexer::new(base);
        if indexer.feed(&bytes).is_ok() {
            let _ = indexer.finish();
        }
    }
}

#[test]
fn an_invalid_log_is_rejected() {
    let (bytes, _) = log(10, &[(5, 1, 100, 0), (5, 1, 100, 0)]);
    let pass = |base, bytes: &[u8]| {
        let mut indexer = Indexer::new(Offset(base));
        indexer.feed(bytes).and_then(|()| indexer.finish().map(|indexed| indexed.next))
    };
    assert_eq!(pass(10, &bytes), Ok(Offset(20)));
    assert_eq!(pass(10, &bytes[..150]), Err(StreamError::Truncated));
    assert!(matches!(pass(11, &bytes), Err(StreamError::Order { position: 0, .. })));
    assert!(matches!(
        pass(10, &[bytes.clone(), bytes.clone()].concat()),
        Err(StreamError::Order { position: 200, .. })
    ));
    assert!(matches!(pass(10, &bytes[1..]), Err(StreamError::Batch { position: 0, .. })));
    let mut damaged = bytes;
    damaged[150] ^= 1;
    let error = pass(10, &damaged).unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");
}

#[test]
fn indexes_are_in_the_plugins_order() {
    let aborted = AbortedTxn {
        producer_id: ProducerId(1),
        first_offset: Offset(5),
        last_offset: Offset(9),
        last_stable: Offset(10),
    };
    let indexed = SegmentIndexes {
        offsets: vec![1; 8],
        times: vec![2; 12],
        bytes: 0,
        max_timestamp: Timestamp::NONE,
        epochs: None,
        next: Offset::ZERO,
        checksums: HeaderChecksums::default(),
    };
    let (bytes, sizes) = concat_indexes(&indexed, &[3; 4], &[4; 5], &[aborted]).unwrap();
    assert_eq!(bytes[..29], [vec![1; 8], vec![2; 12], vec![3; 4], vec![4; 5]].concat());
    assert_eq!(sizes, IndexSizes { offsets: 8, times: 12, producers: 4, epochs: 5, aborted: 34 });
    let found = |from, upto| aborted_in(&bytes[29..], Offset(from), Offset(upto)).len();
    assert_eq!([found(0, 5), found(0, 6), found(9, 20), found(10, 20)], [0, 1, 1, 0]);
}
