//! Tests logs that have lost their end while their broker was down.

use std::path::PathBuf;

use ottla_config::topic::Durability;
use ottla_protocol::model::{NodeId, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{Batch, BatchBuilder, Compression, HEADER, NewRecord};
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
use ottla_storage::{
    AppendOrigin, CleanupPolicy, LeaderAppend, LeaderBatch, MinOneBatch, ReadError,
};

use super::*;
use crate::partition::{Isolation, Partition, PartitionError, ReadPlan, ReplicationMode};
use crate::raft::journal::Record;
use crate::raft::{ReplicaId, Vote};
use crate::replicas::History;
use crate::replicas::moves::tests::{append, new_partition, now, open};

fn first_segment(partition: &Partition) -> PathBuf {
    partition.inspect(|log, _| log.dir().join(format!("{:020}.log", 0))).unwrap()
}

/// A kill can only cut the last write short. Zeros mean that a complete write is gone.
#[test]
fn a_page_cache_replica_that_lost_a_complete_write_loses_its_vote() {
    for is_zeroed in [false, true] {
        let sim = SimFileSystem::new(1, SimOptions::default());
        let spec = |history| NewPartition {
            durability: Durability::PageCache,
            ..new_partition(1, history)
        };
        let replicas = open(&sim);
        let partition = replicas.open_partition(spec(History::New), now(0)).unwrap();
        for sequence in 1..4 {
            append(&partition, sequence - 1);
        }
        let (name, path) = (partition.name().clone(), first_segment(&partition));
        let id = GroupId { topic: partition.topic_id(), partition: name.partition };
        let vote = Vote::new(3, ReplicaId { node: NodeId(1), directory: Uuid::nil() });
        replicas.journal_of(&name).unwrap().unwrap().write(&[Record::Vote(id, vote)]).unwrap();
        drop((partition, replicas));
        sim.kill_process();
        let damage = |bytes: &mut Vec<u8>| {
            let len = bytes.len();
            bytes.truncate(len.saturating_sub(100));
            if is_zeroed {
                bytes.resize(len, 0);
            }
        };
        sim.damage(&path, damage).unwrap();
        let replicas = open(&sim);
        let spec = NewPartition { replication: ReplicationMode::Raft, ..spec(History::Existing) };
        assert_eq!(replicas.open_partition(spec, now(2_000)).unwrap().log_end(), Offset(2));
        let known = replicas.journal_of(&name).unwrap().unwrap().group(id).unwrap();
        assert_eq!(known.lost_term, is_zeroed.then_some(3));
    }
}

/// The lost part may have the marker, so the consumer must not wait silently at the transaction's start.
#[test]
fn a_committed_read_fails_at_a_transaction_that_is_open_at_a_damaged_end() {
    let sim = SimFileSystem::new(2, SimOptions::default());
    let replicas = open(&sim);
    let partition = replicas.open_partition(new_partition(1, History::New), now(0)).unwrap();
    append(&partition, 0);
    let mut builder = BatchBuilder::new(Compression::NONE)
        .with_producer(ProducerId(5), ProducerEpoch(0), 0)
        .with_transactional();
    builder.push(NewRecord::at(Timestamp(1_000))).unwrap();
    let bytes = builder.build().unwrap();
    let batch = LeaderBatch {
        header: *Batch::parse(&bytes).unwrap().header(),
        payload: bytes.slice(HEADER..),
    };
    partition
        .append(
            &LeaderAppend { batches: &[batch], origin: AppendOrigin::Client, frame_bytes: 0 },
            now(1_000),
        )
        .unwrap();
    append(&partition, 1);
    let path = first_segment(&partition);
    replicas.close(now(2_000));
    drop((partition, replicas));
    sim.damage(&path, |bytes| bytes.truncate(bytes.len() - 100)).unwrap();

    let replicas = open(&sim);
    let partition =
        replicas.open_partition(new_partition(1, History::Existing), now(3_000)).unwrap();
    let read = |from, isolation| {
        let plan = ReadPlan {
            from: Offset(from),
            bytes_max: 1 << 20,
            isolation,
            min_one: MinOneBatch::Yes,
        };
        partition.read_for_client(plan, None).map(|read| read.read.next_offset.get())
    };
    assert_eq!(read(0, Isolation::ReadCommitted).unwrap(), 1);
    assert_eq!(read(1, Isolation::ReadUncommitted).unwrap(), 2);
    let stuck = read(1, Isolation::ReadCommitted);
    assert!(
        matches!(stuck, Err(PartitionError::Read(ReadError::Log(LogError::Damaged(_))))),
        "{stuck:?}"
    );
}

#[test]
fn a_gap_counts_as_kafkas_only_in_a_log_that_the_journal_does_not_know() {
    for is_known in [true, false] {
        let sim = SimFileSystem::new(3, SimOptions::default());
        let spec = |history| {
            let mut new = new_partition(1, history);
            new.settings.cleanup = CleanupPolicy::Compact;
            new
        };
        let replicas = open(&sim);
        let partition = replicas.open_partition(spec(History::New), now(0)).unwrap();
        for sequence in 0..30 {
            append(&partition, sequence);
        }
        let bases: Vec<_> =
            partition.inspect(|log, _| log.segments().map(|(base, _)| base).collect()).unwrap();
        if is_known {
            let id = GroupId { topic: partition.topic_id(), partition: partition.name().partition };
            let vote = Vote::new(1, ReplicaId { node: NodeId(1), directory: Uuid::nil() });
            let journal = replicas.journal_of(partition.name()).unwrap().unwrap();
            journal.write(&[Record::Vote(id, vote)]).unwrap();
        }
        let first = first_segment(&partition);
        replicas.close(now(2_000));
        drop((partition, replicas));
        for name in [&format!("{:020}.log", bases[1].get()), "segment-seals", "segments-from-0"] {
            sim.remove_file(&first.with_file_name(name)).unwrap();
        }

        let replicas = open(&sim);
        let partition = replicas.open_partition(spec(History::Existing), now(3_000)).unwrap();
        let read = partition.inspect(|log, _| {
            log.read(bases[1], u32::MAX, log.log_end(), MinOneBatch::Yes)
                .map(|read| read.first_offset)
        });
        assert_eq!(read.unwrap().ok(), (!is_known).then_some(bases[2]));
    }
}
