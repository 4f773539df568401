//! Tests with manifests from Aiven's plugin, and with malformed ones.

use proptest::prelude::*;

use super::*;

/// The manifest that the plugin's own tests expect, with and without aborted transactions.
const WRITTEN_BY_PLUGIN: &str = concat!(
    r#"{"version":"1","chunkIndex":{"type":"fixed","originalChunkSize":100,"originalFileSize":1000,"#,
    r#""transformedChunkSize":110,"finalTransformedChunkSize":110},"segmentIndexes":{"#,
    r#""offset":{"position":0,"size":1},"timestamp":{"position":1,"size":1},"#,
    r#""producerSnapshot":{"position":2,"size":1},"leaderEpoch":{"position":3,"size":1},"#,
    r#""transaction":TRANSACTION},"compression":false,"remoteLogSegmentMetadata":{"#,
    r#""remoteLogSegmentId":{"topicIdPartition":{"topicId":"lZ6vvmajTWKDBUTV6SQAtQ","#,
    r#""topicPartition":{"topic":"topic1","partition":42}},"id":"adh9f8BMS4anaUnD8KWfWg"},"#,
    r#""startOffset":0,"endOffset":1000,"maxTimestampMs":1000000000,"brokerId":2,"#,
    r#""eventTimestampMs":2000000000,"segmentLeaderEpochs":{"0":100,"1":200,"2":300}}}"#
);

#[test]
fn the_plugins_own_text_is_read_and_written() {
    for transaction in ["null", r#"{"position":4,"size":1}"#] {
        let text = WRITTEN_BY_PLUGIN.replace("TRANSACTION", transaction);
        let manifest = Manifest::decode(text.as_bytes()).expect("a manifest");
        assert_eq!(manifest.encode().expect("text"), text);
        assert!(!manifest.is_plain(), "the chunks are transformed");
        let sizes = manifest.indexes.sizes().expect("contiguous ranges");
        assert_eq!((sizes.epochs, sizes.aborted), (1, u32::from(transaction != "null")));
        let segment = manifest.segment.expect("records");
        assert_eq!((segment.from, segment.to), (Offset(0), Offset(1001)));
        assert_eq!(segment.epoch_range(), (LeaderEpoch(0), LeaderEpoch(2)));
    }
}

#[test]
fn invalid_manifests_report_the_reason() {
    let text = WRITTEN_BY_PLUGIN.replace("TRANSACTION", "null");
    let error_for = |text: String| Manifest::decode(text.as_bytes()).unwrap_err().to_string();
    let newer = error_for(text.replace(r#""version":"1""#, r#""version":"2""#));
    assert!(newer.contains("version 2"), "{newer}");
    let encrypted = r#""compression":false,"encryption":{"dataKey":"pair1:AAAA","aad":"CgsMDQ=="}"#;
    let encrypted = text.replace(r#""compression":false"#, encrypted);
    let manifest = Manifest::decode(encrypted.as_bytes()).unwrap();
    let wanted = Encryption { data_key: "pair1:AAAA".to_owned(), aad: vec![10, 11, 12, 13] };
    assert_eq!((manifest.encryption.as_ref(), manifest.is_plain()), (Some(&wanted), false));
    assert_eq!(manifest.encode().unwrap(), encrypted);
    let unbound = error_for(encrypted.replace("CgsMDQ==", "!"));
    assert!(unbound.contains("no base64"), "{unbound}");
    let backwards = error_for(text.replace(r#""endOffset":1000"#, r#""endOffset":-1"#));
    assert!(backwards.contains("ends before it begins"), "{backwards}");
    let huge = error_for(text.replace(r#""originalChunkSize":100"#, r#""originalChunkSize":0"#));
    assert!(huge.contains("size is zero"), "{huge}");
}

#[test]
fn non_consecutive_indexes_are_detected() {
    let sizes = IndexSizes { offsets: 8, times: 12, producers: 10, epochs: 9, aborted: 34 };
    let spans = IndexSpans::from_sizes(&sizes);
    assert_eq!(spans.sizes(), Some(sizes));
    let mut moved = spans;
    moved.leader_epoch.position += 1;
    assert_eq!(moved.sizes(), None);
    let mut vast = spans;
    vast.timestamp.size = u32::MAX;
    assert_eq!(vast.sizes(), None);
    let none = IndexSizes { aborted: 0, ..sizes };
    assert_eq!(IndexSpans::from_sizes(&none).transaction, None);
    assert_eq!(IndexSpans::from_sizes(&none).sizes(), Some(none));
}

proptest! {
    #[test]
    fn manifests_round_trip(
        sizes in prop::collection::vec(1u32..2_000, 1..20), last in 1u32..1_000, compressed: bool,
    ) {
        let size = (sizes.len() as u32 - 1) * 1_000 + last;
        let chunks = if compressed {
            ChunkIndex::variable(size, 1_000, &sizes).unwrap()
        } else {
            ChunkIndex::plain(size, 1_000).unwrap()
        };
        let manifest = Manifest {
            chunks, indexes: IndexSpans::default(), compressed, encryption: None, segment: None,
        };
        prop_assert_eq!(manifest.is_plain(), !compressed);
        let text = manifest.encode().unwrap();
        prop_assert_eq!(Manifest::decode(text.as_bytes()).unwrap(), manifest);
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(at in 0usize..900, with in ".{0,6}", length in 0usize..8) {
        let text = WRITTEN_BY_PLUGIN.replace("TRANSACTION", "null");
        let mut bytes = text.into_bytes();
        let at = at.min(bytes.len());
        let end = (at + length).min(bytes.len());
        bytes.splice(at..end, with.bytes());
        let _ = Manifest::decode(&bytes);
    }
}
