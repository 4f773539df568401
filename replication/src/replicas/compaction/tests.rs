//! Tests compaction as the broker drives it, for topics whose appends do not flush.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::topic::Durability;
use ottla_protocol::model::{
    LeaderEpoch, MonoTime, NodeId, Now, Offset, Timestamp, TopicPartition, Uuid,
};
use ottla_protocol::records::{Batch, BatchBuilder, Compression, HEADER, NewRecord};
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{OffsetMapOptions, Unlimited};
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimFileSystem, SimOptions};
use ottla_storage::{AppendOrigin, CleanupPolicy, LeaderAppend, LeaderBatch, LogSettings};

use crate::partition::Partition;
use crate::replicas::{CleanerScan, History, NewPartition, NodeIdentity, Replicas};

fn now(millis: i64) -> Now {
    let mono = MonoTime::from_start(Duration::from_millis(millis as u64));
    Now { mono, wall: Timestamp(millis) }
}

fn compacted() -> NewPartition {
    NewPartition {
        name: TopicPartition::new("compacted", 0),
        topic_id: Uuid::from_u128(7),
        settings: LogSettings {
            segment_bytes: 1_000,
            cleanup: CleanupPolicy::Compact,
            ..LogSettings::default()
        },
        durability: Durability::PageCache,
        epoch: LeaderEpoch(0),
        replication: crate::partition::ReplicationMode::Single,
        directory: Uuid::nil(),
        history: History::New,
    }
}

fn append(partition: &Arc<Partition>, key: &str) {
    let mut builder = BatchBuilder::new(Compression::NONE);
    let record = NewRecord {
        key: Some(key.as_bytes()),
        value: Some(&[1; 200]),
        ..NewRecord::at(Timestamp(1_000))
    };
    builder.push(record).unwrap();
    let bytes = builder.build().unwrap();
    let header = *Batch::parse(&bytes).unwrap().header();
    let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
    let append = LeaderAppend { batches: &[batch], origin: AppendOrigin::Client, frame_bytes: 0 };
    partition.append(&append, now(1_000)).unwrap();
}

/// Waits for a flush that was already requested.
fn await_flush(partition: &Partition, wanted: impl Fn(&ottla_storage::PartitionLog) -> bool) {
    for _ in 0..100_000_000_u64 {
        if partition.inspect(|log, _| wanted(log)).unwrap() {
            return;
        }
        std::thread::yield_now();
    }
    panic!("no flush was requested");
}

fn replicas(sim: &SimFileSystem) -> Replicas {
    let fs: Arc<dyn FileSystem> = Arc::new(sim.clone());
    let identity =
        NodeIdentity { node: NodeId(1), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
    let mut ids = 2..;
    let new_id = || Uuid::from_u128(ids.next().unwrap());
    Replicas::open(fs, &identity, &[PathBuf::from("/data")], FlushOptions::default(), new_id)
        .unwrap()
}

fn settings(_: &TopicPartition) -> Option<CompactionSettings> {
    Some(CompactionSettings { dirty_ratio_min: 0.1, ..CompactionSettings::default() })
}

const MEMORY: OffsetMapOptions = OffsetMapOptions { bytes: 1 << 12, seeds: [1, 2] };

/// The records below the old checkpoint are new. If they counted as clean, their tombstones would be removed
/// too early.
#[test]
fn resetting_a_log_resets_its_cleaner_checkpoint() {
    let sim = SimFileSystem::new(2, SimOptions::default());
    let fill = |partition: &Arc<Partition>, records: usize| {
        (0..records).for_each(|_| append(partition, "a"));
        partition.maintain(|log, _| log.roll(now(1_500)).and_then(|()| log.flush_now()))
    };
    let first = replicas(&sim);
    let partition = first.open_partition(compacted(), now(0)).unwrap();
    fill(&partition, 10).unwrap().unwrap();
    assert!(first.compact_one(settings, MEMORY, now(2_000), &mut Unlimited));
    assert_eq!(first.cleaned_up_to(partition.name()), Some(Offset(10)));
    partition.reset_log(Offset::ZERO, now(2_000)).unwrap();
    // The log grows beyond its old end before the cleaner checks it.
    fill(&partition, 12).unwrap().unwrap();
    let before = partition.inspect(|log, _| log.size_bytes()).unwrap();
    let mut stopped = |_| std::ops::ControlFlow::Break(());
    assert!(!first.compact_one(settings, MEMORY, now(3_000), &mut stopped));
    assert_eq!(first.cleaned_up_to(partition.name()), None);
    // The process is killed, and the next one finds the same.
    drop((first, partition));
    let second = replicas(&sim);
    let partition = second.open_partition(compacted(), now(4_000)).unwrap();
    assert_eq!(second.cleaned_up_to(partition.name()), None);
    assert!(second.compact_one(settings, MEMORY, now(5_000), &mut Unlimited));
    assert!(partition.inspect(|log, _| log.size_bytes()).unwrap() < before / 5);
}

#[test]
fn the_cleaner_reports_dirty_and_uncleanable_logs() {
    let sim = SimFileSystem::new(3, SimOptions::default());
    let replicas = replicas(&sim);
    let partition = replicas.open_partition(compacted(), now(0)).unwrap();
    (0..10).for_each(|_| append(&partition, "a"));
    let rolled = partition.maintain(|log, _| log.roll(now(1_500)).and_then(|()| log.flush_now()));
    rolled.unwrap().unwrap();
    sim.fail_next(OpMatcher::op(Op::Write).on(".cleaned"), DiskError::NoSpace);
    for (step, millis, dirty_ratio_max, uncleanable) in [
        ("fails", 2_000, 1.0, 1),
        ("skips the log", 3_000, 0.0, 1),
        ("retries", 70_000, 1.0, 0),
        ("finds no work", 71_000, 0.0, 0),
    ] {
        replicas.compact_one(settings, MEMORY, now(millis), &mut Unlimited);
        let scan = CleanerScan { at: now(millis).mono, dirty_ratio_max };
        let count: usize = replicas.uncleanable_counts().map(|(_, count)| count).sum();
        assert_eq!((replicas.cleaner_scan(), count), (scan, uncleanable), "the cleaner {step}");
    }
}

#[test]
fn a_page_cache_topic_is_flushed_when_it_rolls_and_compacted() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = replicas(&sim);
    let partition = replicas.open_partition(compacted(), now(0)).unwrap();
    let mut end = 0;
    while partition.inspect(|log, _| log.segment_count()).unwrap() < 4 {
        append(&partition, ["a", "b"][end % 2]);
        end += 1;
        // Visible at once, before any flush.
        assert_eq!(partition.high_watermark(), Offset(end as i64));
    }
    // Only the rolls requested a flush.
    await_flush(&partition, |log| !log.closed_needs_flush());
    let before = partition.inspect(|log, _| log.size_bytes()).unwrap();
    // A full disk is a transient error.
    sim.fail_next(OpMatcher::op(Op::Write).on(".cleaned"), DiskError::NoSpace);
    assert!(!replicas.compact_one(settings, MEMORY, now(2_000), &mut Unlimited));
    assert!(
        !replicas.compact_one(settings, MEMORY, now(2_001), &mut Unlimited),
        "no immediate retry"
    );
    assert!(
        replicas.compact_one(settings, MEMORY, now(70_000), &mut Unlimited),
        "the compaction was never retried"
    );
    assert!(partition.inspect(|log, _| log.size_bytes()).unwrap() < before);

    // After a roll without a later append, compaction requests the flush itself, and the next run cleans.
    append(&partition, "a");
    partition.maintain(|log, _| log.roll(now(73_000))).unwrap().unwrap();
    let cleaned = replicas.cleaned_up_to(partition.name());
    assert!(partition.inspect(|log, _| log.closed_needs_flush()).unwrap());
    replicas.compact_one(settings, MEMORY, now(73_000), &mut Unlimited);
    await_flush(&partition, |log| !log.closed_needs_flush());
    replicas.compact_one(settings, MEMORY, now(73_000), &mut Unlimited);
    assert!(replicas.cleaned_up_to(partition.name()) > cleaned);
}

#[test]
fn a_request_waits_for_its_records_and_is_done_only_when_all_are_compacted() {
    use super::CompactionProgress::{Done, Failed, Waiting};
    let replicas = replicas(&SimFileSystem::new(4, SimOptions::default()));
    let partition = replicas.open_partition(compacted(), now(0)).unwrap();
    let (requests, name) = (replicas.compaction_requests(), partition.name());
    let attempt = |id, lag_min| {
        requests.add(id, name.clone(), Offset(42), now(2_000).mono);
        let settings =
            CompactionSettings { lag_min, dirty_ratio_min: 1.0, ..CompactionSettings::default() };
        // Too small for the 21 keys.
        let memory = OffsetMapOptions { bytes: 16 * ottla_storage::cleaner::SLOT_BYTES, ..MEMORY };
        partition.maintain(|log, _| log.flush_now()).unwrap().unwrap();
        replicas.compact_requested(|_| Some(settings), memory, now(2_000), &mut Unlimited);
        requests.progress(id, name.clone(), now(2_000).mono).unwrap()
    };
    assert_eq!(attempt(1, Duration::ZERO), Waiting("the replica to catch up"));
    (0..42).for_each(|n| append(&partition, &(n % 21).to_string()));
    assert!(
        matches!(attempt(1, Duration::from_mins(1)), Failed(text) if text.contains("min.compaction.lag.ms"))
    );
    let done = attempt(2, Duration::ZERO);
    assert!(
        matches!(done, Done { bytes_before, bytes_after } if bytes_after < bytes_before * 6 / 10),
        "{done:?}"
    );
    assert_eq!(replicas.cleaned_up_to(name), Some(Offset(42)));
    assert_eq!(attempt(2, Duration::ZERO), done, "a repeated request does nothing");
    requests.add(3, name.clone(), Offset(99), now(2_000).mono);
    assert!(requests.is_waiting(now(3_000).mono) && !requests.is_waiting(now(99_000).mono));
}

#[test]
fn a_second_cleaner_takes_another_log() {
    let replicas = replicas(&SimFileSystem::new(9, SimOptions::default()));
    let names = [0, 1].map(|index| TopicPartition::new("compacted", index));
    for name in names.clone() {
        let partition =
            replicas.open_partition(NewPartition { name, ..compacted() }, now(0)).unwrap();
        (0..20).for_each(|_| append(&partition, "key"));
        await_flush(&partition, |log| !log.closed_needs_flush());
    }
    let cleaned = || names.iter().filter_map(|name| replicas.cleaned_up_to(name)).count();
    let mut meanwhile = |_bytes| {
        while replicas.compact_one(settings, MEMORY, now(2_000), &mut Unlimited) {}
        assert_eq!((cleaned(), replicas.running_cleanings()), (1, 1));
        std::ops::ControlFlow::Continue(())
    };
    assert!(replicas.compact_one(settings, MEMORY, now(2_000), &mut meanwhile));
    assert_eq!((cleaned(), replicas.running_cleanings()), (2, 0));
}
