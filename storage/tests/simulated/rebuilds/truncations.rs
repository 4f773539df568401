//! Tests the folders in which a truncated replica keeps its records.

use ottla_protocol::model::{PartitionId, Uuid};
use ottla_storage::leader_epoch::LeaderEpochCache;
use ottla_storage::log::{CatchUp, FolderCleanup, TruncatedFolder, TruncatedReplica};
use ottla_storage::{IntactRequest, LogError};

use super::*;

const FOLDER: &str = "/data/topic-0.00000000000000000000000000000001-stray";
const REPLICA: TruncatedReplica =
    TruncatedReplica { topic_id: Uuid::from_u128(7), epoch: LeaderEpoch(5), committed: Offset(60) };

impl Replica {
    fn truncate(&mut self, offset: Option<Offset>) -> Result<(), LogError> {
        let now = self.fixture.now();
        self.log.truncate_into_folder(&Fixture::partition(), offset, REPLICA, now).map(drop)
    }

    fn folder(&self) -> Option<TruncatedFolder> {
        TruncatedFolder::open(self.fixture.fs(), FOLDER.into(), PartitionId(0)).ok()?
    }

    fn batches_in_log(&self) -> Vec<Vec<u8>> {
        self.segment_files().values().flat_map(split).collect()
    }

    fn batches_in_folder(&self) -> Vec<Vec<u8>> {
        let mut request =
            IntactRequest { offsets: Offset(0)..Offset(999), position: 0, epochs: None };
        let mut all = Vec::new();
        while let Some(folder) = self.folder().filter(|_| !request.offsets.is_empty()) {
            let read = folder.read_intact(&request).expect("read");
            all.extend(split(&read.batches));
            request.offsets.start = read.offsets.end;
        }
        all
    }
}

fn split(bytes: &Bytes) -> Vec<Vec<u8>> {
    BatchIter::new(bytes).map(|batch| batch.expect("a batch").bytes().to_vec()).collect()
}

fn uncompacted() -> Replica {
    let mut replica = Replica::new(1, 1_000);
    for key in 0..64 {
        let record = Record { timestamp: 1_000_000, key: vec![key], value: None };
        replica.fixture.append(&mut replica.log, plain(), &[record]).expect("append");
    }
    replica.log.flush_now().expect("flush");
    replica
}

#[test]
fn power_loss_at_any_call_of_a_truncation_loses_no_batch() {
    for offset in [Some(Offset(20)), None] {
        for call in 0.. {
            let mut replica = uncompacted();
            let (sim, before) = (replica.fixture.sim.clone(), replica.batches_in_log());
            sim.power_off_at(sim.calls() + call);
            let is_done = replica.truncate(offset).is_ok();
            sim.crash();
            let mut after = [replica.batches_in_log(), replica.batches_in_folder()].concat();
            after.sort();
            after.dedup();
            assert!(after == before, "call {call} of {offset:?}");
            if is_done {
                assert_eq!(replica.log.log_end(), offset.unwrap_or_default());
                break;
            }
            assert!(call < 1_000, "the truncation never succeeds");
        }
    }
}

#[test]
fn a_folder_serves_compacted_batches_unless_their_offset_is_damaged() {
    for seed in 0..seeds() / 3 {
        let ([mut replica, ..], _, mut random) = history(seed);
        let (before, files) = (replica.batches_in_log(), Vec::from_iter(replica.segment_files()));
        replica.truncate(None).expect("truncate");
        assert!(replica.batches_in_folder() == before, "seed {seed}");
        let (name, bytes) = &files[random.below(files.len() as u64) as usize];
        let last = bytes.len() - split(bytes).last().expect("a batch").len();
        let bit = 1 << random.below(8);
        let path = PathBuf::from(FOLDER).join(name);
        replica.fixture.sim.damage(&path, |bytes| bytes[last + 7] ^= bit).expect("damage");
        let after = replica.batches_in_folder();
        assert!(after.iter().all(|batch| before.contains(batch)), "seed {seed}");
        assert_eq!(after.len(), before.len() - 1, "seed {seed}");
    }
}

#[test]
fn a_folder_keeps_each_segment_until_the_log_has_the_same_history() {
    let mut replica = uncompacted();
    let third = replica.log.segments().nth(2).expect("a segment").0.get();
    replica.truncate(None).expect("truncate");
    let folder = replica.folder().expect("a folder");
    assert_eq!(folder.replica, REPLICA);
    // A later epoch below the committed offset shows an unclean election.
    for (durable, later_epoch_at, is_complete, expected) in [
        (third - 1, 99, false, FolderCleanup::DeleteSegments(1)),
        (third, 99, false, FolderCleanup::DeleteSegments(2)),
        (99, third - 1, false, FolderCleanup::DeleteSegments(1)),
        (99, 60, true, FolderCleanup::Delete),
        (99, 59, true, FolderCleanup::SetAside),
        (59, 99, true, FolderCleanup::SetAside),
    ] {
        let mut epochs = LeaderEpochCache::default();
        epochs.assign(LeaderEpoch(5), Offset::ZERO);
        epochs.assign(LeaderEpoch(6), Offset(later_epoch_at));
        let log = CatchUp { durable: Offset(durable), epochs, is_complete, is_compacted: false };
        assert_eq!(folder.cleanup_after(&log), expected, "{log:?}");
        let expected = if is_complete { expected } else { FolderCleanup::DeleteSegments(0) };
        assert_eq!(folder.cleanup_after(&CatchUp { is_compacted: true, ..log }), expected);
    }
    folder.clean_up(FolderCleanup::DeleteSegments(2)).expect("delete");
    assert_eq!(replica.batches_in_folder().len() as i64, 64 - third);
    folder.clean_up(FolderCleanup::SetAside).expect("mark");
    let marker = folder.path.join("set-aside-after-unclean-election");
    assert!(replica.folder().is_none() && replica.fixture.sim.exists(&marker).expect("exists"));
}
