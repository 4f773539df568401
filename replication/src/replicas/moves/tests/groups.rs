//! Tests moves of Raft replicas: a replica either remains the same voter or never votes again.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::model::{
    LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, Timestamp, Uuid,
};
use ottla_protocol::records::{BatchBuilder, BatchHeader, Compression, HEADER, NewRecord};
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
use ottla_storage::{AppendOrigin, LeaderAppend, LeaderBatch, LogManifest};

use super::{MOVE, STEP, directory, name, new_partition, now, open, other_dir, prepared};
use crate::partition::{Partition, RemoteState};
use crate::raft::UploadedLog;
use crate::raft::journal::{Journal, MoveStage, Record, UNKNOWN_TERM};
use crate::raft::reidentify::{
    BackupCheck, ElectedLog, LocalLog, NewFormation, identify, identity_of,
};
use crate::raft::{
    Group, GroupError, GroupId, GroupLog, GroupParts, GroupSettings, OnDamage, ReplicaId, Vote,
};
use crate::replicas::{History, MoveStep, Replicas};

const UNUSED_ID: Uuid = Uuid::from_u128(0xf5e5);
const OTHER: ReplicaId = ReplicaId { node: NodeId(2), directory: Uuid::from_u128(0x2222) };

pub(super) fn group() -> GroupId {
    GroupId { topic: Uuid::from_u128(7), partition: name().partition }
}

pub(super) fn block_on<T>(on: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(on)
}

pub(super) fn vote() -> Vote {
    Vote::new(9, OTHER)
}

/// Opens the partition as at startup, and returns it with its `LocalLog`.
fn local(replicas: &Replicas, epoch: i32) -> (Arc<Partition>, LocalLog) {
    let partition =
        replicas.open_partition(new_partition(epoch, History::Existing), now(0)).unwrap();
    let local = local_of(replicas, &partition);
    (partition, local)
}

pub(super) fn local_of(replicas: &Replicas, partition: &Arc<Partition>) -> LocalLog {
    LocalLog {
        id: group(),
        node: NodeId(1),
        directory: replicas.directory_of(&name()).unwrap(),
        partition: Arc::clone(partition),
        journal: replicas.journal_of(&name()).unwrap().unwrap(),
        unused_id: UNUSED_ID,
        clock: Arc::new(|| now(5_000)),
    }
}

/// Recovers the replica as at startup, and returns its id and last index.
pub(super) fn start_replica(
    local: &LocalLog,
    formed: Option<NewFormation>,
) -> Result<(ReplicaId, Option<u64>), GroupError> {
    block_on(async {
        let replica = identify(local, formed, BackupCheck::NotAhead).await?;
        let log = GroupLog::recover(local.log_parts(replica))
            .await
            .map_err(|error| GroupError::Recover(local.id, error))?;
        Ok((replica, log.with_map(|map| map.last()).map(|last| last.index)))
    })
}

/// A disk with a replica of a group that has entries, and has voted for another one.
pub(super) fn disk_with_replica(seed: u64) -> (SimFileSystem, Uuid) {
    disk_with_transactions(seed, &[])
}

/// The same, and each of these producers has a transaction open, from offset 20 on.
fn disk_with_transactions(seed: u64, producers: &[i64]) -> (SimFileSystem, Uuid) {
    let sim = SimFileSystem::new(seed, SimOptions::default());
    let replicas = prepared(&sim);
    let partition = replicas.partition(&name()).unwrap();
    producers.iter().for_each(|producer| begin_transaction(&partition, *producer));
    let local = local_of(&replicas, &partition);
    let parts = GroupParts {
        id: local.id,
        replica: ReplicaId { node: local.node, directory: local.directory },
        partition,
        journal: Arc::clone(&local.journal),
        settings: GroupSettings::new(Arc::clone(&local.clock)),
        on_damage: OnDamage::Truncate,
    };
    block_on(async {
        Group::adopt(&parts).await.unwrap();
        local.journal.commit(&[Record::Vote(local.id, vote())]).await.unwrap();
    });
    replicas.close(now(2_000));
    (sim, local.directory)
}

fn begin_transaction(partition: &Arc<Partition>, producer: i64) {
    let mut builder = BatchBuilder::new(Compression::NONE)
        .with_producer(ProducerId(producer), ProducerEpoch(0), 0)
        .with_transactional();
    builder.push(NewRecord::at(Timestamp(1_000))).unwrap();
    let bytes = builder.build().unwrap();
    let header = BatchHeader::parse(&bytes).unwrap();
    let batches = &[LeaderBatch { header, payload: bytes.slice(HEADER..) }];
    let append = LeaderAppend { batches, origin: AppendOrigin::Client, frame_bytes: 0 };
    partition.append(&append, now(1_000)).unwrap();
}

/// Runs the move as the broker does, until the disk fails. Returns whether the replica has moved.
pub(super) fn run_move(replicas: &Replicas) -> bool {
    for _ in 0..10_000 {
        match replicas.advance_move(&name(), STEP, now(3_000)) {
            MoveStep::Copied(_) => {}
            MoveStep::Ready => break,
            _ => return false,
        }
    }
    let from = replicas.journal_of(&name()).unwrap().unwrap();
    let record = |stage| block_on(from.commit(&[Record::Moved(group(), stage)]));
    let partition = replicas.partition(&name()).unwrap();
    if block_on(crate::raft::reidentify::begin_departure(group(), &partition, &from)).is_err() {
        return false;
    }
    let moved = matches!(replicas.finish_group_move(&name(), now(3_000)), MoveStep::Moved { .. });
    if moved {
        let _late = record(MoveStage::Done);
    }
    moved
}

pub(super) fn stored_vote(journal: &Journal) -> Option<Vote> {
    journal.group(group()).and_then(|known| known.vote)
}

#[test]
fn a_moving_voter_keeps_its_vote_through_any_power_cut() {
    let (base, key) = disk_with_replica(21);
    let (replicas, last) = {
        let replicas = open(&base);
        let (_, local) = local(&replicas, 1);
        let (replica, last) = start_replica(&local, None).unwrap();
        assert_eq!((replica.directory, last.is_some()), (key, true));
        (replicas, last)
    };
    let to = other_dir(&directory(&replicas));
    replicas.close(now(2_000));
    drop(replicas);

    let mut between = 0;
    for call in 0..10_000 {
        let sim = base.fork(call);
        let replicas = open(&sim);
        let (_, here) = local(&replicas, 1);
        start_replica(&here, None).unwrap();
        replicas.resume_moves();
        sim.power_off_at(sim.calls() + call);
        assert_eq!(replicas.alter_directory(&name(), to, MOVE), Ok(()));
        let done = run_move(&replicas);
        drop((here, replicas));
        sim.crash();

        let replicas = open(&sim);
        let (_, here) = local(&replicas, 2);
        let context = format!("power off at call {call}, done {done}");
        let found = start_replica(&here, None).unwrap();
        assert_eq!(found, (ReplicaId { node: NodeId(1), directory: key }, last), "{context}");
        assert_eq!(stored_vote(&here.journal), Some(vote()), "{context}");
        between += u64::from(!done && directory(&replicas) == to);
        replicas.resume_moves();
        if replicas.next_move().is_some() {
            drop(here);
            assert!(run_move(&replicas), "{context}");
            let partition = replicas.partition(&name()).unwrap();
            let here = local_of(&replicas, &partition);
            assert_eq!(start_replica(&here, None).unwrap(), found, "{context}");
            assert_eq!(stored_vote(&here.journal), Some(vote()), "{context}");
            assert_eq!(directory(&replicas), to, "{context}");
        }
        if done {
            assert_eq!(directory(&replicas), to, "{context}");
            assert!(between > 0, "some power cuts fall between the renames");
            return;
        }
    }
    panic!("the move never ends");
}

#[test]
fn an_empty_voter_whose_move_is_interrupted_keeps_its_id() {
    let (sim, key) = disk_with_replica(23);
    let replicas = open(&sim);
    let (_, here) = local(&replicas, 1);
    here.partition.reset_log(Offset::ZERO, now(3_000)).unwrap();
    block_on(crate::raft::reidentify::begin_departure(group(), &here.partition, &here.journal))
        .unwrap();
    drop((here, replicas));
    sim.crash();

    let replicas = open(&sim);
    let (_, here) = local(&replicas, 2);
    let replica = block_on(identify(&here, None, BackupCheck::NotAhead)).unwrap();
    assert_eq!((replica.directory, stored_vote(&here.journal)), (key, Some(vote())));
}

#[test]
fn a_replica_created_in_a_moved_voters_directory_gets_a_new_id() {
    let (sim, key) = disk_with_replica(22);
    let replicas = open(&sim);
    let (_, here) = local(&replicas, 1);
    start_replica(&here, None).unwrap();
    let from = here.journal.clone();
    let began = directory(&replicas);
    replicas.alter_directory(&name(), other_dir(&began), MOVE).unwrap();
    drop(here);
    assert!(run_move(&replicas));
    let partition = replicas.partition(&name()).unwrap();
    let moved_to = local_of(&replicas, &partition);
    assert_eq!(start_replica(&moved_to, None).unwrap().0.directory, key);
    assert_eq!(replicas.identity_of(&name()), Some((key, 0)));
    assert_eq!(stored_vote(&from), None, "the source directory no longer has the vote");

    // The replica is removed, and recreated in its original directory.
    replicas.delete_partition(&partition, crate::raft::journal::RemovalKind::ReplicaOnly);
    let preferred = replicas.alter_directory(&name(), &began, Uuid::from_u128(3));
    assert!(preferred.is_err(), "the replica does not exist yet");
    let mut recreated = new_partition(2, History::New);
    recreated.replication = crate::partition::ReplicationMode::Raft;
    let partition = replicas.open_partition(recreated, now(0)).unwrap();
    assert_eq!(directory(&replicas), began);
    let local = local_of(&replicas, &partition);
    assert_eq!(start_replica(&local, None).unwrap().0.directory, UNUSED_ID);
    assert_eq!(identity_of(&local.journal, group(), key), (UNUSED_ID, 0));
}

fn new_formation(leader: i32) -> Option<NewFormation> {
    let key = Some(Uuid::from_u128(0xbeef));
    let epoch = LeaderEpoch(17);
    Some(NewFormation {
        elected: None,
        elected_key: None,
        number: 1,
        key,
        leader: NodeId(leader),
        epoch,
    })
}

#[test]
fn a_new_formation_keeps_the_surviving_log_through_any_power_cut() {
    let (base, key) = disk_with_replica(23);
    for call in 0..10_000 {
        let sim = base.fork(call);
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 1);
        let before = start_replica(&here, None).unwrap().1;
        let end = partition.log_end();
        sim.power_off_at(sim.calls() + call);
        let began = start_replica(&here, new_formation(1)).is_ok();
        drop((partition, here, replicas));
        sim.crash();
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 2);
        let (me, last) = start_replica(&here, new_formation(1)).unwrap();
        assert_ne!(me.directory, key, "call {call}");
        assert_eq!((partition.log_end(), last), (end, before), "call {call}");
        let known = here.journal.group(group()).unwrap();
        let (purged, members) = known.purged.unwrap();
        assert!(purged.term > 17, "the term exceeds every known epoch: {purged:?}");
        assert_eq!(members.membership().voter_ids().collect::<Vec<_>>(), [me]);
        if began {
            assert!(call > 0, "something is written");
            return;
        }
    }
    panic!("the group never starts");
}

#[test]
fn a_new_formation_aborts_each_open_transaction_once_through_any_power_cut() {
    let (base, _) = disk_with_transactions(29, &[5, 6]);
    for call in 0..10_000 {
        let sim = base.fork(call);
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 1);
        let before = start_replica(&here, None).unwrap().1.unwrap();
        sim.power_off_at(sim.calls() + call);
        let is_done = start_replica(&here, new_formation(1)).is_ok();
        drop((partition, here, replicas));
        sim.crash();
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 2);
        assert!(!is_done || partition.log_end() == Offset(24), "call {call}: not durable");
        let (_, last) = start_replica(&here, new_formation(1)).unwrap();
        assert_eq!(last, Some(before + 2), "call {call}: each marker is an entry");
        let found = partition.inspect(|log, _| {
            let aborted = log.aborted_transactions(Offset(3), log.log_end()).unwrap();
            let aborted = aborted.iter().map(|txn| (txn.first_offset.0, txn.last_offset.0));
            (aborted.collect::<Vec<_>>(), log.epoch_end_offset(LeaderEpoch(17)).1)
        });
        // Consumers that have read lost records find the truncation before the markers.
        assert_eq!(found.unwrap(), (vec![(20, 22), (21, 23)], Offset(22)), "call {call}");
        if is_done {
            return;
        }
    }
    panic!("the group never starts");
}

/// Otherwise a replica that loses its folder would help to elect a log that lacks its last records.
#[test]
fn a_clean_stop_journals_how_far_the_log_is_durable() {
    let (sim, _) = disk_with_replica(25);
    let replicas = open(&sim);
    let (partition, here) = local(&replicas, 1);
    let end = partition.log_end();
    block_on(here.journal.commit(&[Record::Synced(group(), end.plus(-1))])).unwrap();
    replicas.close(now(3_000));
    drop((partition, here, replicas));
    sim.crash();
    let replicas = open(&sim);
    assert_eq!(local(&replicas, 1).1.journal.group(group()).unwrap().synced, end);
}

#[test]
fn a_new_formation_begins_after_a_loss_of_an_unknown_term() {
    let replicas = open(&disk_with_replica(24).0);
    let (_, here) = local(&replicas, 1);
    block_on(here.journal.commit(&[Record::EntriesLost(group(), UNKNOWN_TERM)])).unwrap();
    start_replica(&here, new_formation(1)).unwrap();
    let known = here.journal.group(group()).unwrap();
    let term = known.purged.unwrap().0.term;
    assert!(known.lost_term < Some(term), "it could never vote: {:?}", known.lost_term);
}

#[test]
fn transactions_stay_open_if_nothing_is_lost_or_the_group_has_started() {
    let replicas = open(&disk_with_transactions(30, &[5]).0);
    let (partition, here) = local(&replicas, 1);
    let elected = Some(ElectedLog::Complete);
    let lossless = new_formation(1).map(|formed| NewFormation { elected, ..formed });
    let (me, _) = start_replica(&here, lossless).unwrap();
    assert_eq!(partition.log_end(), Offset(21));

    let first_election = Vote::new(stored_vote(&here.journal).unwrap().leader_id.term + 1, me);
    block_on(here.journal.commit(&[Record::Vote(group(), first_election)])).unwrap();
    start_replica(&here, new_formation(1)).unwrap();
    assert_eq!(partition.log_end(), Offset(21));
}

fn begin_download(partition: &Partition) -> ottla_storage::IncomingLog {
    let first = Offset(3);
    let manifest = LogManifest {
        first,
        log_start: first,
        next: Offset(31),
        producer_bytes: 0,
        epoch_bytes: 0,
        log_bytes: 0,
    };
    partition.begin_incoming_log(manifest, now(0)).unwrap()
}

/// A compacted backup with the offsets 10, 20 and 30, of a transaction that is still open.
fn download(partition: &Partition) -> BackupCheck {
    let mut log = begin_download(partition);
    for offset in [10, 20, 30].map(Offset) {
        let mut batch = BatchBuilder::new(Compression::NONE)
            .with_producer(ProducerId(5), ProducerEpoch(0), offset.get() as i32)
            .with_transactional()
            .with_base_offset(offset)
            .with_leader_epoch(LeaderEpoch(40));
        batch.push(NewRecord::at(Timestamp(1_000))).unwrap();
        log.append(batch.build().unwrap(), now(0)).unwrap();
    }
    BackupCheck::Ahead(Box::new(log))
}

#[test]
fn a_formation_from_a_compacted_backup_keeps_only_the_producers_with_open_transactions() {
    let replicas = open(&disk_with_replica(28).0);
    let (partition, here) = local(&replicas, 1);
    let mut log = begin_download(&partition);
    for (offset, producer) in [(20, 4), (30, 5)] {
        let batch = BatchBuilder::new(Compression::NONE)
            .with_producer(ProducerId(producer), ProducerEpoch(0), 0)
            .with_base_offset(Offset(offset))
            .with_leader_epoch(LeaderEpoch(40));
        let mut batch = if producer == 5 { batch.with_transactional() } else { batch };
        batch.push(NewRecord::at(Timestamp(1_000))).unwrap();
        log.append(batch.build().unwrap(), now(0)).unwrap();
    }
    block_on(identify(&here, new_formation(1), BackupCheck::Ahead(Box::new(log)))).unwrap();
    start_replica(&here, new_formation(1)).unwrap();
    assert_eq!(partition.inspect(|log, _| log.producers().len()).unwrap(), 1);
}

#[test]
fn a_formation_after_the_uploaded_records_aborts_and_forgets_their_producers() {
    let replicas = open(&disk_with_replica(31).0);
    let (partition, here) = local(&replicas, 1);
    let BackupCheck::Ahead(log) = download(&partition) else { panic!("no log") };
    let upload_state = bytes::Bytes::new();
    let state = RemoteState { generation: 1, start: Offset(3), uploaded: Offset(31), upload_state };
    let uploaded = BackupCheck::Uploaded(log, UploadedLog { state, diverged_from: None });
    block_on(identify(&here, new_formation(1), uploaded)).unwrap();
    start_replica(&here, new_formation(1)).unwrap();
    let found = partition.inspect(|log, _| {
        let aborted = log.aborted_transactions(Offset(3), log.log_end()).unwrap();
        (log.log_end(), aborted.len(), log.producers().len())
    });
    assert_eq!(found.unwrap(), (Offset(32), 1, 0));
}

#[test]
fn a_new_formation_has_the_old_log_or_the_whole_backup_after_any_power_cut() {
    let (base, _) = disk_with_replica(28);
    for call in 0..10_000 {
        let sim = base.fork(call);
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 1);
        let (before, backup) = (super::contents(&partition), download(&partition));
        sim.power_off_at(sim.calls() + call);
        let is_done = block_on(identify(&here, new_formation(1), backup)).is_ok();
        drop((partition, here, replicas));
        sim.crash();
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 2);
        if let Err(error) = block_on(identify(&here, new_formation(1), BackupCheck::Unknown)) {
            assert!(
                matches!(error, GroupError::AwaitsBackup(_)) && !is_done,
                "call {call}: {error}"
            );
            assert_eq!(super::contents(&partition), before, "call {call}");
            block_on(identify(&here, new_formation(1), download(&partition))).unwrap();
        }
        let (me, _) = start_replica(&here, new_formation(1)).unwrap();
        let offsets: Vec<_> = super::contents(&partition).iter().map(|batch| batch.0).collect();
        let (purged, members) = here.journal.group(group()).unwrap().purged.unwrap();
        assert_eq!((offsets, purged.term), (vec![10, 20, 30, 31], 41), "call {call}");
        let aborted = partition.inspect(|log, _| log.aborted_transactions(Offset(3), Offset(32)));
        assert_eq!(aborted.unwrap().unwrap()[0].first_offset, Offset(10), "call {call}");
        assert_eq!(members.membership().voter_ids().collect::<Vec<_>>(), [me]);
        if is_done {
            return;
        }
    }
    panic!("the group never starts");
}

#[test]
fn a_new_formation_continues_after_the_uploaded_records() {
    let (sim, _) = disk_with_replica(25);
    let end = {
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 1);
        start_replica(&here, None).unwrap();
        let uploaded = partition.log_end().plus(7);
        let upload_state = bytes::Bytes::new();
        let remote = RemoteState { generation: 1, start: Offset(3), uploaded, upload_state };
        block_on(here.journal.commit(&[Record::Remote(group(), Arc::new(remote))])).unwrap();
        // The formation is in the journal, but the rest may not be durable.
        start_replica(&here, new_formation(1)).unwrap();
        uploaded
    };
    sim.crash();
    let replicas = open(&sim);
    let (partition, here) = local(&replicas, 2);
    start_replica(&here, new_formation(1)).unwrap();
    let marks = partition.watermarks();
    assert_eq!((marks.log_start, marks.local_start, marks.log_end), (Offset(3), end, end));
    assert_eq!(here.journal.group(group()).unwrap().lost_term, None, "nothing is lost");
}

#[test]
fn a_replica_of_an_earlier_formation_discards_its_log() {
    let (sim, key) = disk_with_replica(24);
    let replicas = open(&sim);
    let (partition, here) = local(&replicas, 1);
    let (me, last) = start_replica(&here, new_formation(2)).unwrap();
    assert_ne!(me.directory, key);
    assert_eq!((partition.log_end(), last), (Offset::ZERO, None));
    assert_eq!(start_replica(&here, new_formation(2)).unwrap(), (me, last), "once");
    assert_eq!(stored_vote(&here.journal), Some(vote()), "the vote is preserved");
}

#[test]
fn only_a_log_that_is_ahead_of_the_elected_one_is_set_aside() {
    let partial = |term, end| ElectedLog::Partial { term, end: Offset(end), committed: Offset(1) };
    for (elected, folders) in [(ElectedLog::Complete, 0), (partial(99, 1), 0), (partial(0, 1), 1)] {
        let replicas = open(&disk_with_replica(26).0);
        let formed =
            new_formation(2).map(|formed| NewFormation { elected: Some(elected), ..formed });
        start_replica(&local(&replicas, 1).1, formed).unwrap();
        assert_eq!(replicas.set_aside_logs().len(), folders, "{elected:?}");
    }
}

#[test]
fn records_are_set_aside_through_any_power_cut() {
    let (base, _) = disk_with_replica(27);
    for call in 0..10_000 {
        let sim = base.fork(call);
        let replicas = open(&sim);
        let (partition, here) = local(&replicas, 1);
        let (size, _) = partition.size_and_appended_bytes().unwrap();
        sim.power_off_at(sim.calls() + call);
        let is_done = start_replica(&here, new_formation(2)).is_ok();
        drop((partition, here, replicas));
        sim.crash();
        let replicas = open(&sim);
        assert_eq!(
            start_replica(&local(&replicas, 2).1, new_formation(2)).unwrap().1,
            None,
            "call {call}"
        );
        let files =
            replicas.set_aside_logs().into_iter().flat_map(|log| sim.list(&log.path).unwrap());
        let files: BTreeSet<_> = files.map(|file| (file.name, file.len)).collect();
        assert_eq!(files.iter().map(|(_, len)| len).sum::<u64>(), size, "call {call}: {files:?}");
        if is_done {
            return assert!(size > 0);
        }
    }
    panic!("the group never starts");
}
