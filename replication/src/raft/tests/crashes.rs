//! Tests a replica's log and journal with a crash at every disk call. Recovery must find a prefix of the
//! appended entries, each at its index and offsets, including all durable ones.

use std::path::Path;
use std::sync::Arc;

use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use ottla_config::topic::Durability;
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{
    LeaderEpoch, MonoTime, NodeId, Now, Offset, PartitionId, Timestamp, TopicPartition,
};
use ottla_storage::flush::{FlushCoordinator, SyncPolicy};
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
use ottla_storage::{LogResources, LogSettings, OpenContext, PartitionLog, UnsyncedDamage};

use super::cluster::{GROUP, batch, dir_handle, replica, simulate};
use crate::partition::{Partition, PartitionParts, ReplicationMode};
use crate::raft::group_log::{GroupLog, GroupLogParts};
use crate::raft::journal::{EntryPosition, Journal, Record};
use crate::raft::{Batch, CommittedLeaderId, Entry, GroupId, OnDamage, Payload, TypeConfig, Vote};

pub(super) const STEPS: u64 = 14;
/// Two batches end here, with nothing in the journal between them.
const VOTED_AFTER: u64 = 12;

pub(super) fn now() -> Now {
    Now {
        mono: MonoTime::from_start(std::time::Duration::ZERO),
        wall: Timestamp(1_700_000_000_000),
    }
}

async fn open(fs: &SimFileSystem) -> Result<(Arc<GroupLog>, FlushCoordinator), String> {
    open_as(fs, Durability::Fsync).await
}

pub(super) async fn open_as(
    fs: &SimFileSystem,
    durability: Durability,
) -> Result<(Arc<GroupLog>, FlushCoordinator), String> {
    let (partition, journal, flusher) = open_partition(fs, durability, ReplicationMode::Raft)?;
    let parts = GroupLogParts {
        id: GROUP,
        me: replica(1),
        partition,
        journal,
        clock: Arc::new(now),
        on_damage: OnDamage::Truncate,
    };
    let recovered = GroupLog::recover(parts);
    let log = with_flushes(&flusher, recovered).await.map_err(|error| error.to_string())?;
    Ok((log, flusher))
}

pub(super) fn open_partition(
    fs: &SimFileSystem,
    durability: Durability,
    replication: ReplicationMode,
) -> Result<(Arc<Partition>, Arc<Journal>, FlushCoordinator), String> {
    let fs: Arc<dyn FileSystem> = Arc::new(fs.clone());
    let dir = Path::new("/data");
    // Sync file by file, so that a crash can fall between the syncs.
    let policy = SyncPolicy { always_per_file_max: 100, per_file_max: 100 };
    let flusher = FlushCoordinator::manual(Arc::clone(&fs), dir.into(), policy);
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let journal =
        Journal::open(Arc::clone(&fs), dir, dir_handle(&flusher)).map_err(|error| text(&error))?;
    let known = journal.group(GROUP).map_or(Offset::ZERO, |records| records.synced);
    let context = OpenContext {
        recovery_point: known,
        unsynced_damage: UnsyncedDamage::Truncate,
        ..OpenContext::new(now(), LogResources::new(8, 1 << 20))
    };
    let path = dir.join("topic-0");
    fs.create_dir_all(&path).map_err(|error| text(&error))?;
    let settings = LogSettings { segment_bytes: 400, ..LogSettings::default() };
    let (mut log, _) = PartitionLog::open(Arc::clone(&fs), path, settings, &context)
        .map_err(|error| text(&error))?;
    log.flush_now().map_err(|error| text(&error))?;
    fs.sync_dir(dir).map_err(|error| text(&error))?;
    let partition = Partition::new(PartitionParts {
        name: TopicPartition::new("topic", 0),
        topic_id: GROUP.topic,
        node: NodeId(1),
        epoch: log.latest_epoch().unwrap_or(LeaderEpoch(0)),
        log,
        replication,
        durability,
        dir_handle: dir_handle(&flusher),
        flush_is_free: false,
    });
    Ok((partition, journal, flusher))
}

/// The expected entry at each index. Each new term starts with a blank entry, as under real leaders.
fn points() -> Vec<EntryPosition> {
    let mut end = Offset::ZERO;
    (0..STEPS)
        .map(|index| {
            if !index.is_multiple_of(3) {
                end = end.next();
            }
            EntryPosition { index, term: index / 3 + 1, end }
        })
        .collect()
}

pub(super) fn entry(index: u64) -> Entry {
    let points = points();
    let EntryPosition { term, end, .. } = points[index as usize];
    let payload = if index.is_multiple_of(3) {
        Payload::Blank
    } else {
        let batch = batch(None, &format!("value {index}"));
        let mut bytes = batch.header.encode_at(end.plus(-1), LeaderEpoch(term as i32)).to_vec();
        bytes.extend_from_slice(&batch.payload);
        Payload::Batch(Batch::Received(bytes.into()))
    };
    Entry { term: CommittedLeaderId::new(term), index, payload }
}

/// Runs `action` while the flush thread works.
pub(super) async fn with_flushes<T>(
    flusher: &FlushCoordinator,
    action: impl Future<Output = T>,
) -> T {
    let flushing = async {
        loop {
            flusher.flush_pending();
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        done = action => done,
        () = flushing => unreachable!("the flush loop never ends"),
    }
}

/// Makes the journal, which all groups of a disk share, the next file to be synced.
async fn journal_first(log: &GroupLog, flusher: &FlushCoordinator) -> bool {
    let other = GroupId { partition: PartitionId(1), ..GROUP };
    let record = [Record::Vote(other, Vote::new(1, replica(2)))];
    with_flushes(flusher, log.journal.commit(&record)).await.is_ok()
        && log.journal.write(&record).is_ok()
}

/// Saves a vote after entries that are not durable yet. openraft then treats them as durable.
async fn vote(log: &Arc<GroupLog>, flusher: &FlushCoordinator) -> bool {
    with_flushes(flusher, log.save_vote(&Vote::new(STEPS, replica(2)))).await.is_ok()
}

/// Appends until the power fails. Returns how many entries were reported to Raft as durable.
async fn append(fs: &SimFileSystem) -> u64 {
    let Ok((log, flusher)) = open(fs).await else { return 0 };
    let mut receivers = Vec::new();
    let (mut index, mut voted) = (0, 0);
    while index < STEPS {
        if index == VOTED_AFTER - 2 && !journal_first(&log, &flusher).await {
            break;
        }
        // A request brings two entries.
        let upto = (index + 2).min(STEPS);
        let (sender, receiver) = TypeConfig::oneshot();
        receivers.push((upto, receiver));
        let appending = log.append((index..upto).map(entry), IOFlushed::signal(sender));
        let flushing = async {
            // A while later, so that writes wait for each other.
            tokio::task::yield_now().await;
            loop {
                flusher.flush_pending();
                tokio::task::yield_now().await;
            }
        };
        let appended = tokio::select! {
            biased;
            appended = appending => appended,
            () = flushing => unreachable!("the flush loop never ends"),
        };
        if appended.is_err() {
            break;
        }
        index = upto;
        if index == VOTED_AFTER && vote(&log, &flusher).await {
            voted = index;
        }
    }
    flusher.flush_pending();
    let mut durable = voted;
    for (upto, mut receiver) in receivers {
        if let Ok(Ok(())) = receiver.try_recv() {
            durable = durable.max(upto);
        }
    }
    durable
}

/// Crashes at every disk call, and returns the first violation.
fn crash_everywhere() -> Result<(), String> {
    simulate(async {
        let calls = {
            let fs = disk(0);
            let before = fs.calls();
            assert_eq!(append(&fs).await, STEPS);
            fs.calls() - before
        };
        for call in 0..calls {
            for seed in 0..4 {
                let fs = disk(seed ^ call << 8);
                fs.power_off_at(fs.calls() + call);
                let durable = append(&fs).await;
                fs.crash();
                let at = format!("call {call}, seed {seed}, {durable} durable");
                let (log, _) = open(&fs).await.map_err(|error| format!("{at}: {error}"))?;
                let found: Vec<EntryPosition> = log
                    .with_map(|map| (0..map.next_index()).filter_map(|i| map.point(i)).collect());
                if !points().starts_with(&found) {
                    return Err(format!("{at}: {found:?}"));
                }
                if (found.len() as u64) < durable {
                    return Err(format!("{at}: only {} are left", found.len()));
                }
                if log.journal.group(GROUP).is_some_and(|records| records.lost_term.is_some()) {
                    return Err(format!("{at}: an undamaged log is marked as having lost entries"));
                }
            }
        }
        Ok(())
    })
}

pub(super) fn disk(seed: u64) -> SimFileSystem {
    disk_of(seed, SimOptions::default())
}

pub(super) fn disk_of(seed: u64, options: SimOptions) -> SimFileSystem {
    let fs = SimFileSystem::new(seed, options);
    fs.create_dir_all(Path::new("/data")).unwrap();
    fs.sync_dir(Path::new("/")).unwrap();
    fs
}

#[test]
fn every_entry_is_at_its_index_after_a_crash_at_every_call() {
    crash_everywhere().unwrap();
}

#[test]
fn a_recordless_entry_that_is_not_waited_for_is_found() {
    let _bug = PlantedBug::RecordlessNotSynced.activate();
    let found = crash_everywhere();
    assert!(found.is_err(), "the crash tests miss the planted bug");
}

#[test]
fn a_vote_that_overtakes_entries_is_found() {
    let _bug = PlantedBug::VoteOvertakes.activate();
    let found = crash_everywhere();
    assert!(found.is_err(), "the crash tests miss the planted bug");
}

#[test]
fn an_acknowledgement_before_the_sync_is_found() {
    let _bug = PlantedBug::AckBeforeFsync.activate();
    let found = crash_everywhere();
    assert!(found.is_err(), "the crash tests miss the planted bug");
}

#[test]
fn corruption_below_a_truncation_is_not_taken_for_a_torn_tail() {
    simulate(async {
        let fs = disk(1);
        assert_eq!(append(&fs).await, STEPS);
        {
            let (log, flusher) = open(&fs).await.unwrap();
            let end = log.with_map(|map| map.end());
            let synced = [Record::Synced(GROUP, end)];
            with_flushes(&flusher, log.journal.commit(&synced)).await.unwrap();
            with_flushes(&flusher, log.truncate(STEPS - 3)).await.unwrap();
            let left = log.with_map(|map| map.end());
            assert!(left < end);
            assert_eq!(log.journal.group(GROUP).unwrap().synced, left);
        }
        fs.crash();
        // In the payload of the last batch that is left.
        let dir = Path::new("/data/topic-0");
        let logs = fs.list(dir).unwrap().into_iter();
        let mut logs = logs;
        let last = logs.rfind(|file| file.name.ends_with(".log") && file.len > 0).unwrap();
        fs.flip_bit(&dir.join(last.name), (last.len - 2) * 8).unwrap();
        let (log, _) = open(&fs).await.unwrap();
        assert!(!log.may_vote(), "corruption was mistaken for a torn tail");
    });
}

#[test]
fn a_truncation_and_a_purge_are_durable_when_they_return() {
    simulate(async {
        for seed in 0..8 {
            let fs = disk(seed);
            assert_eq!(append(&fs).await, STEPS);
            let (log, flusher) = open(&fs).await.unwrap();
            // Truncate at an entry without a batch, whose removal only the journal records.
            with_flushes(&flusher, log.truncate(STEPS - 2)).await.unwrap();
            fs.crash();
            drop(log);
            let (log, flusher) = open(&fs).await.unwrap();
            let next = log.with_map(|map| map.next_index());
            assert_eq!(next, STEPS - 2, "seed {seed}: truncated entries reappeared");
            let upto = log.with_map(|map| map.log_id(4)).unwrap();
            with_flushes(&flusher, log.purge(&upto)).await.unwrap();
            fs.crash();
            drop(log);
            let (log, _) = open(&fs).await.unwrap();
            let purged = log.with_map(|map| map.purged()).map(|point| point.index);
            assert_eq!(purged, Some(4), "seed {seed}: purged entries reappeared");
        }
    });
}

/// Truncates the log's last entries, unless the power fails first.
async fn truncate_tail(fs: &SimFileSystem) -> Result<(), String> {
    let (log, flusher) = open(fs).await?;
    let cut = with_flushes(&flusher, log.truncate(STEPS - 3)).await;
    cut.map_err(|error| error.to_string())
}

#[test]
fn a_crash_during_truncation_is_not_taken_for_data_loss() {
    simulate(async {
        let filled = disk(3);
        assert_eq!(append(&filled).await, STEPS);
        {
            let (log, flusher) = open(&filled).await.unwrap();
            let synced = [Record::Synced(GROUP, log.with_map(|map| map.end()))];
            with_flushes(&flusher, log.journal.commit(&synced)).await.unwrap();
        }
        let calls = {
            let fs = filled.fork(0);
            let before = fs.calls();
            truncate_tail(&fs).await.unwrap();
            fs.calls() - before
        };
        let mut between = 0;
        for call in 0..calls {
            for seed in 0..4 {
                let fs = filled.fork(seed ^ call << 8);
                fs.power_off_at(fs.calls() + call);
                let _cut = truncate_tail(&fs).await;
                fs.crash();
                let at = format!("call {call}, seed {seed}");
                let journal = open_partition(&fs, Durability::Fsync, ReplicationMode::Raft);
                let synced = journal.unwrap().1.group(GROUP).unwrap().synced;
                let (log, _) = open(&fs).await.unwrap_or_else(|error| panic!("{at}: {error}"));
                assert!(log.may_vote(), "{at}: a truncation was mistaken for data loss");
                let (next, end) = log.with_map(|map| (map.next_index(), map.end()));
                assert!((STEPS - 3..=STEPS).contains(&next), "{at}: {next} entries are left");
                between += u32::from(synced > end);
                let known = log.journal.group(GROUP).unwrap();
                assert!(known.synced <= end && known.lost_term.is_none(), "{at}: {known:?}");
            }
        }
        assert!(between > 0, "no crash fell between the truncation and its journal record");
    });
}
