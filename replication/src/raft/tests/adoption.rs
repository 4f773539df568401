//! Tests converting an unreplicated log into a Raft group. A power cut at any disk call leaves an adoptable
//! log with all acknowledged records.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use ottla_config::topic::Durability;
use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId, Uuid};
use ottla_storage::flush::FlushCoordinator;
use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
use ottla_storage::fs::{FileSystem, OpenMode};
use ottla_storage::{AppendOrigin, LogSettings};

use super::cluster::{GROUP, batch, replica, simulate};
use super::crashes::{disk_of, now, open_partition, with_flushes};
use crate::partition::{AckLevel, Outcome, ReplicationMode, SubmittedBatch};
use crate::raft::group_log::{GroupLog, GroupLogParts};
use crate::raft::journal::{EntryPosition, Record};
use crate::raft::{
    Group, GroupId, GroupParts, GroupSettings, Membership, OnDamage, StoredMembership, Vote,
};

const RECORDS: i64 = 6;
/// The leader epoch in the metadata at the time of the adoption.
const EPOCH: LeaderEpoch = LeaderEpoch(3);

/// A disk that keeps most unsynced data, torn at some sector.
fn tearing_disk(seed: u64) -> SimFileSystem {
    disk_of(
        seed,
        SimOptions {
            keep_block_per_million: 900_000,
            torn_block_per_million: 900_000,
            ..SimOptions::default()
        },
    )
}

/// Writes unreplicated records, and journal records of `others` other groups.
async fn fill(fs: &SimFileSystem, others: u32) {
    let (partition, journal, flusher) =
        open_partition(fs, Durability::Fsync, ReplicationMode::Single).unwrap();
    for index in 0..RECORDS {
        if index == 2 {
            partition.reconfigure(
                LogSettings { segment_bytes: 400, ..LogSettings::default() },
                Durability::Fsync,
                EPOCH,
            );
        }
        let batch = batch(None, &format!("value {index}"));
        let submitted = SubmittedBatch { batch, origin: AppendOrigin::Client, frame_bytes: 200 };
        let submission = partition.submit(submitted, now(), AckLevel::Committed, None);
        while flusher.waiting() > 0 {
            flusher.flush_pending();
        }
        assert!(matches!(submission.outcome(), Outcome::Committed(_)));
    }
    for other in 0..others {
        let group = GroupId { topic: Uuid::from_u128(5), partition: PartitionId(other as i32) };
        journal.write(&[Record::Vote(group, Vote::new(1, replica(2)))]).unwrap();
    }
    with_flushes(&flusher, journal.commit(&[])).await.unwrap();
}

/// A partition with one replica, before it gets more.
struct Unreplicated {
    parts: GroupParts,
    flusher: FlushCoordinator,
}

impl Unreplicated {
    fn open(fs: &SimFileSystem) -> Self {
        let (partition, journal, flusher) =
            open_partition(fs, Durability::Fsync, ReplicationMode::Single).unwrap();
        let settings = GroupSettings::new(Arc::new(now));
        let parts = GroupParts {
            id: GROUP,
            replica: replica(1),
            partition,
            journal,
            settings,
            on_damage: OnDamage::Truncate,
        };
        Self { parts, flusher }
    }

    /// Adopts the log, as a broker does when the replication factor is raised.
    async fn adopt(self) -> Result<Arc<GroupLog>, String> {
        let Self { parts, flusher } = self;
        let adopted = with_flushes(&flusher, Group::adopt(&parts)).await;
        adopted.map_err(|error| error.to_string())?;
        let GroupParts { id, replica, partition, journal, .. } = parts;
        let log_parts = GroupLogParts {
            id,
            me: replica,
            partition,
            journal,
            clock: Arc::new(now),
            on_damage: OnDamage::Truncate,
        };
        let recovered = GroupLog::recover(log_parts);
        with_flushes(&flusher, recovered).await.map_err(|error| error.to_string())
    }
}

/// Asserts that all records are present and that the replica may campaign.
fn check(log: &GroupLog, at: &str) {
    assert!(log.may_vote(), "{at}: the replica may not vote");
    let last = log.with_map(|map| map.last()).unwrap();
    let expected =
        EntryPosition { index: RECORDS as u64, term: EPOCH.get() as u64, end: Offset(RECORDS) };
    assert_eq!(last, expected, "{at}");
    assert_eq!(
        log.partition.high_watermark(),
        Offset(RECORDS),
        "{at}: committed records stay committed"
    );
    assert_eq!(log.vote().unwrap().leader_id.term, expected.term, "{at}");
}

#[test]
fn a_power_cut_at_any_call_of_an_adoption_leaves_a_log_that_can_be_adopted() {
    simulate(async {
        // Varies where the adoption's journal write crosses a sector boundary.
        for others in [0, 3, 4, 5] {
            let filled = tearing_disk(u64::from(others));
            fill(&filled, others).await;
            let cut_at = async |call: u64, seed: u64| {
                let fs = filled.fork(seed ^ call << 8);
                let unreplicated = Unreplicated::open(&fs);
                let before = fs.calls();
                fs.power_off_at(before + call);
                let adopted = unreplicated.adopt().await;
                let calls = fs.calls() - before;
                fs.crash();
                let at = format!("{others} others, call {call}, seed {seed}");
                let again = Unreplicated::open(&fs).adopt().await;
                check(&again.unwrap_or_else(|error| panic!("{at}: {error}")), &at);
                (adopted.is_ok(), calls)
            };
            let (whole, calls) = cut_at(1000, 0).await;
            assert!(whole && calls < 50, "{calls} calls");
            for call in 0..calls {
                for seed in 0..6 {
                    cut_at(call, seed).await;
                }
            }
        }
    });
}

#[test]
fn a_partly_journaled_adoption_is_repeated() {
    simulate(async {
        let fs = tearing_disk(1);
        fill(&fs, 0).await;
        {
            let (_, journal, flusher) =
                open_partition(&fs, Durability::Fsync, ReplicationMode::Single).unwrap();
            let start = EntryPosition { index: 0, term: 0, end: Offset::ZERO };
            let voters = Membership::new_with_defaults(vec![[replica(1)].into()], []);
            let members = StoredMembership::new(Some(start.log_id()), voters);
            // As left by an older version, which wrote the records one by one.
            let first = [Record::Purge(GROUP, start, members)];
            with_flushes(&flusher, journal.commit(&first)).await.unwrap();
        }
        check(&Unreplicated::open(&fs).adopt().await.unwrap(), "after the first record");
    });
}

#[test]
fn a_log_with_messages_of_an_old_format_is_not_adopted_without_them() {
    simulate(async {
        let (fs, folder) = (tearing_disk(1), Path::new("/data/topic-0"));
        // Offset, size, checksum, magic and attributes, and a null key and value.
        let message = [&[0; 11][..], &[14], &0xa7ec_6803_u32.to_be_bytes(), &[0; 2], &[0xff; 8]];
        fs.create_dir_all(folder).unwrap();
        let file = fs.open(&folder.join(format!("{:020}.log", 0)), OpenMode::Create).unwrap();
        file.write_all_at(&message.map(IoSlice::new), 0).unwrap();
        let mut unreplicated = Unreplicated::open(&fs);
        unreplicated.parts.on_damage = OnDamage::StayOffline;
        let error = unreplicated.adopt().await.err();
        assert_eq!(file.len().unwrap(), 26);
        assert!(error.unwrap().contains("stays offline"));
    });
}
