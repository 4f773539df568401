//! Tests of offset lookups against a log and its watermarks.

use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Now};
use ottla_protocol::records::{BatchBuilder, BatchHeader, Compression, HEADER, NewRecord};
use ottla_storage::fs::MemoryFileSystem;
use ottla_storage::{
    AppendOrigin, LeaderAppend, LeaderBatch, LogResources, LogSettings, OpenContext,
};

use super::*;

#[test]
fn special_timestamps_have_a_minimum_version() {
    assert!(is_supported(0, 1));
    assert!(is_supported(EARLIEST, 1));
    assert!(!is_supported(MAX_TIMESTAMP, 6));
    assert!(is_supported(MAX_TIMESTAMP, 7));
    assert!(!is_supported(EARLIEST_PENDING_UPLOAD, 10));
    assert!(!is_supported(-7, 11));
}

const NOW: Now =
    Now { mono: MonoTime::from_start(std::time::Duration::ZERO), wall: Timestamp(5_000) };

/// Offsets 0 and 1 of epoch 3, at the times 100 and 200.
fn log() -> PartitionLog {
    let context = OpenContext::new(NOW, LogResources::new(64, 1 << 20));
    let fs = Arc::new(MemoryFileSystem::new());
    let mut log =
        PartitionLog::create(fs, "/log".into(), LogSettings::default(), &context).unwrap();
    for time in [100, 200] {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.push(NewRecord::at(Timestamp(time))).unwrap();
        let bytes = builder.build().unwrap();
        let header = BatchHeader::parse(&bytes).unwrap();
        let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
        let append = LeaderAppend {
            batches: &[batch],
            origin: AppendOrigin::Client,
            frame_bytes: bytes.len(),
        };
        log.append_as_leader(&append, LeaderEpoch(3), NOW).unwrap();
    }
    log
}

fn marks(high_watermark: Offset) -> Watermarks {
    Watermarks {
        log_start: Offset(0),
        local_start: Offset(0),
        last_stable: high_watermark,
        high_watermark,
        log_end: Offset(2),
    }
}

fn query(timestamp: i64) -> OffsetQuery {
    let (isolation, epoch) = (Isolation::ReadUncommitted, LeaderEpoch::NONE);
    OffsetQuery { timestamp, isolation, epoch, is_tiered: false }
}

/// The offset in a result; `None` if it is not known yet.
fn offset(result: LookupResult) -> Option<i64> {
    match result {
        LookupResult::Found(found) | LookupResult::Remote(_, Some(found)) => {
            Some(found.offset.get())
        }
        LookupResult::Lagging | LookupResult::Remote(_, None) => None,
    }
}

#[test]
fn a_new_leader_knows_its_end_once_its_high_watermark_has_come_to_its_epoch() {
    let mut log = log();
    let look_up = |log: &PartitionLog, timestamp, high_watermark| {
        let marks = (marks(high_watermark), None);
        offset(
            find_local(
                log,
                marks,
                LeaderEpoch(4),
                query(timestamp),
                &mut SearchMemory::unlimited(),
            )
            .unwrap(),
        )
    };
    let behind = Offset(1);
    assert_eq!(look_up(&log, LATEST, behind), None, "the leader's epoch has not begun");
    assert_eq!(look_up(&log, LATEST, Offset(2)), None, "the end is not confirmed yet");
    log.assign_epoch(LeaderEpoch(4), Offset(2));
    let look_up = |timestamp, high_watermark| look_up(&log, timestamp, high_watermark);
    assert_eq!(look_up(LATEST, behind), None, "the previous leader may have returned 2");
    assert_eq!(look_up(150, behind), None);
    assert_eq!(look_up(MAX_TIMESTAMP, behind), None);
    assert_eq!(look_up(100, behind), Some(0), "that result is final");
    assert_eq!(look_up(EARLIEST, behind), Some(0));
    assert_eq!(look_up(LATEST, Offset(2)), Some(2));
    assert_eq!(look_up(150, Offset(2)), Some(1));
    assert_eq!(look_up(300, Offset(2)), Some(-1));
    assert_eq!(lagging_error(5), ErrorCode::OffsetNotAvailable);
    assert_eq!(lagging_error(4), ErrorCode::LeaderNotAvailable);
}

#[test]
fn tiered_storage_offsets_have_special_timestamps() {
    let log = log();
    let look_up = |uploaded: Option<i64>, local_start, timestamp| {
        let marks = Watermarks { local_start: Offset(local_start), ..marks(Offset(2)) };
        find_local(
            &log,
            (marks, uploaded.map(Offset)),
            LeaderEpoch(3),
            query(timestamp),
            &mut SearchMemory::unlimited(),
        )
        .unwrap()
    };
    let places = |uploaded, local_start| {
        [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD]
            .map(|timestamp| offset(look_up(uploaded, local_start, timestamp)).unwrap())
    };
    assert_eq!(places(None, 0), [0, 0, -1, -1], "no tiered storage");
    assert_eq!(places(Some(0), 0), [0, 0, -1, 0], "nothing is uploaded yet");
    assert_eq!(places(Some(1), 1), [0, 1, 0, 1]);
    assert!(matches!(look_up(Some(1), 0, 150), LookupResult::Found(_)), "still local");
    let older = look_up(Some(1), 1, 150);
    assert!(
        matches!(older, LookupResult::Remote(Timestamp(150), Some(found)) if found.offset == Offset(1))
    );
}
