//! Tests the journal with a crash at every disk call, and with corruption in every byte.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::model::{NodeId, Offset, PartitionId, Uuid};
use ottla_storage::flush::{FlushCoordinator, SyncPolicy};
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimFileSystem, SimOptions};
use ottla_storage::log_dir::DirHealth;

use super::state::State;
use super::*;
use crate::partition::RemoteState;
use crate::raft::{Membership, ReplicaId, StoredMembership, Vote};

const GROUPS: i32 = 2;

fn group(partition: i32) -> GroupId {
    GroupId { topic: Uuid::from_u128(5), partition: PartitionId(partition) }
}

fn dir() -> &'static Path {
    Path::new("/data")
}

fn disk(seed: u64) -> SimFileSystem {
    let fs = SimFileSystem::new(seed, SimOptions::default());
    fs.create_dir_all(dir()).unwrap();
    fs.sync_dir(Path::new("/")).unwrap();
    fs
}

fn dir_handle(flusher: &FlushCoordinator) -> LogDirHandle {
    let health = Arc::new(DirHealth::new(dir().into()));
    LogDirHandle { flusher: flusher.clone(), health, failure_signal: Arc::default() }
}

fn open(fs: &SimFileSystem) -> Result<(Arc<Journal>, FlushCoordinator), JournalError> {
    let fs: Arc<dyn FileSystem> = Arc::new(fs.clone());
    let flusher = FlushCoordinator::manual(Arc::clone(&fs), dir().into(), SyncPolicy::default());
    Ok((Journal::open(fs, dir(), dir_handle(&flusher))?, flusher))
}

fn remote_state(generation: u64) -> Arc<RemoteState> {
    let upload_state = vec![generation as u8; 40].into();
    Arc::new(RemoteState { generation, start: Offset(1), uploaded: Offset(9), upload_state })
}

/// Generates the various record kinds in a plausible order.
fn record(step: u64) -> Record {
    let id = group((step % GROUPS as u64) as i32);
    let replica = ReplicaId { node: NodeId(1), directory: Uuid::from_u128(9) };
    let members = Membership::new_with_defaults(vec![[replica].into()], []);
    let point = EntryPosition { index: step, term: step / 10, end: Offset(step as i64 * 3) };
    let stored = StoredMembership::new(Some(point.log_id()), members.clone());
    match step % 11 {
        0 | 1 => Record::Vote(id, Vote::new(step, replica)),
        2 | 3 => {
            let kind = RecordlessKind::Membership(members);
            Record::Recordless(id, step, Recordless { term: 1, offset: point.end, kind })
        }
        4 if step.is_multiple_of(5) => {
            let kind = RecordlessKind::Remote(remote_state(step));
            Record::Recordless(id, step, Recordless { term: 1, offset: point.end, kind })
        }
        4 => {
            let kind = RecordlessKind::LogStart(Offset(3));
            Record::Recordless(id, step, Recordless { term: 1, offset: point.end, kind })
        }
        5 => Record::Anchor(id, point),
        6 => Record::Truncate(id, step.saturating_sub(4)),
        7 if step.is_multiple_of(2) => Record::LogStart(id, point.end),
        7 => Record::Synced(id, point.end),
        8 => Record::Purge(id, point, stored),
        9 if step.is_multiple_of(3) => Record::Installed(id, point, stored),
        9 if step.is_multiple_of(2) => Record::Emptied(id),
        9 => Record::EntriesLost(id, step),
        10 if step % 4 == 2 => Record::Removed(id, point),
        10 if step % 4 == 1 => Record::Remote(id, remote_state(step)),
        _ => Record::Verify(id),
    }
}

/// The groups' states after each number of records.
fn states(steps: u64) -> Vec<Vec<Option<GroupRecords>>> {
    let mut state = State::default();
    let snapshot = |state: &State| (0..GROUPS).map(|p| state.group(group(p)).cloned()).collect();
    let mut states: Vec<Vec<_>> = vec![snapshot(&state)];
    for step in 0..steps {
        state.apply(&record(step));
        states.push(snapshot(&state));
    }
    states
}

/// Writes until the power fails. Returns how many records were durable and how many were written.
fn write(fs: &SimFileSystem, steps: u64) -> (usize, usize) {
    let Ok((journal, flusher)) = open(fs) else { return (0, 0) };
    let (mut durable, mut written) = (0, 0);
    let mut positions = Vec::new();
    for step in 0..steps {
        let Ok(position) = journal.write(&[record(step)]) else { break };
        written += 1;
        positions.push(position);
        if step % 4 == 3 {
            flusher.flush_pending();
        }
        let known = positions
            .iter()
            .filter(|position| matches!(journal.check_durable(**position), Some(Ok(()))));
        durable = known.count();
    }
    (durable, written)
}

#[test]
fn durable_records_survive_a_crash_at_every_call() {
    const STEPS: u64 = 90;
    let states = states(STEPS);
    let calls = {
        let fs = disk(0);
        let before = fs.calls();
        assert_eq!(write(&fs, STEPS), (88, 90), "the script runs to its end");
        fs.calls() - before
    };
    let mut rewritten = false;
    for call in 0..calls {
        for seed in 0..4 {
            let fs = disk(seed ^ call << 8);
            fs.power_off_at(fs.calls() + call);
            let (durable, written) = write(&fs, STEPS);
            fs.crash();
            let (journal, _) =
                open(&fs).unwrap_or_else(|error| panic!("call {call}, seed {seed}: {error}"));
            let found: Vec<_> = (0..GROUPS).map(|p| journal.group(group(p))).collect();
            // One more record may have reached the disk intact, although its write returned an error.
            let upto = (written + 1).min(STEPS as usize);
            let at = (durable..=upto).find(|count| states[*count] == found);
            assert!(
                at.is_some(),
                "call {call}, seed {seed}: {durable} durable of {written}, found {found:?}"
            );
            rewritten |=
                fs.open(&dir().join(FILE_NAME), OpenMode::Read).unwrap().len().unwrap() < 3000;
        }
    }
    assert!(rewritten, "the file was rewritten on the way");
}

#[test]
fn a_flipped_durable_bit_never_drops_records_silently() {
    let fs = disk(1);
    let (journal, flusher) = open(&fs).unwrap();
    for step in 0..12 {
        journal.write(&[record(step)]).unwrap();
        flusher.flush_pending();
    }
    drop(journal);
    let expected: Vec<_> = {
        let (journal, _) = open(&fs).unwrap();
        (0..GROUPS).map(|p| journal.group(group(p))).collect()
    };
    let path = dir().join(FILE_NAME);
    let len = fs.open(&path, OpenMode::Read).unwrap().len().unwrap();
    fs.remove_file(&dir().join(COPY_NAME)).unwrap();
    let (mut rejected, mut whole) = (0, 0);
    for bit in (0..len * 8).step_by(5) {
        let fs = fs.fork(bit);
        fs.flip_bit(&path, bit).unwrap();
        match open(&fs) {
            Err(JournalError::Damaged { .. }) => rejected += 1,
            Err(error) => panic!("bit {bit}: {error}"),
            Ok((journal, _)) => {
                let found: Vec<_> = (0..GROUPS).map(|p| journal.group(group(p))).collect();
                // Only flips in the padding and in the final sync marker are tolerated.
                assert_eq!(found, expected, "bit {bit}");
                whole += 1;
            }
        }
    }
    assert!(rejected > whole, "{rejected} refused, {whole} read");
}

#[test]
fn each_copy_repairs_the_other() {
    let (intact, expected) = (disk(1), states(88).pop().unwrap());
    assert_eq!(write(&intact, 88), (88, 88));
    let len = intact.open(&dir().join(FILE_NAME), OpenMode::Read).unwrap().len().unwrap() as usize;
    for (at, kind) in (0..len - 24).step_by(13).flat_map(|at| (0..4).map(move |kind| (at, kind))) {
        let fs = intact.fork(at as u64);
        for path in [FILE_NAME, COPY_NAME, FILE_NAME].map(|name| dir().join(name)) {
            match kind {
                0 => fs.damage(&path, |bytes| bytes[at] ^= 4),
                1 => fs.damage(&path, |bytes| bytes[at..].fill(0)),
                2 => fs.damage(&path, |bytes| bytes.truncate(at)),
                _ => fs.remove_file(&path),
            }
            .unwrap();
            let (journal, _) = open(&fs).unwrap();
            let found: Vec<_> = (0..GROUPS).map(|p| journal.group(group(p))).collect();
            assert_eq!(found, expected, "damage {kind} at {at} in {path:?}");
            fs.crash();
        }
    }
}

#[test]
fn a_failed_sync_ends_the_journal() {
    let fs = disk(2);
    let (journal, flusher) = open(&fs).unwrap();
    let position = journal.write(&[record(0)]).unwrap();
    fs.power_off_at(fs.calls());
    flusher.flush_pending();
    assert!(matches!(journal.check_durable(position), Some(Err(_))));
    assert!(journal.write(&[record(1)]).is_err(), "nothing is written after it");
    assert!(journal.dir_handle.health.is_offline(), "the log directory goes offline");
}

#[test]
fn a_journal_whose_directory_failed_writes_nothing_into_its_successor() {
    let fs = disk(4);
    let (old, _) = open(&fs).unwrap();
    old.write(&[record(0)]).unwrap();
    let late = old.begin();
    old.dir_handle.fail(&ottla_storage::DiskFault::of(&DiskError::Io.to_io()).unwrap());
    let (new, flusher) = open(&fs).unwrap();
    let position = new.write(&(1..9).map(record).collect::<Vec<_>>()).unwrap();
    flusher.flush_pending();
    assert!(matches!(new.check_durable(position), Some(Ok(()))));
    old.complete(late, Ok(()));
    assert!(old.write(&[record(0)]).is_err());
    drop((old, new));
    let (found, _) = open(&fs).unwrap();
    let found: Vec<_> = (0..GROUPS).map(|partition| found.group(group(partition))).collect();
    assert_eq!(Some(&found), states(9).last());
}

#[test]
fn a_forgotten_group_is_gone() {
    let fs = disk(3);
    let (journal, flusher) = open(&fs).unwrap();
    journal.write(&[record(0), record(1)]).unwrap();
    journal.write(&[Record::Forget(group(0))]).unwrap();
    flusher.flush_pending();
    fs.crash();
    let (journal, _) = open(&fs).unwrap();
    assert_eq!(journal.groups(), [group(1)]);
}

#[test]
fn cached_data_of_a_failed_sync_is_not_trusted() {
    let fs = disk(4);
    let (journal, flusher) = open(&fs).unwrap();
    journal.write(&[record(0)]).unwrap();
    flusher.flush_pending();
    let position = journal.write(&[record(1)]).unwrap();
    fs.fail_next(OpMatcher::op(Op::SyncData), DiskError::Io);
    flusher.flush_pending();
    assert!(matches!(journal.check_durable(position), Some(Err(_))));
    drop(journal);
    fs.kill_process();
    let believed = open(&fs).unwrap().0.groups();
    fs.crash();
    let found = open(&fs).unwrap().0.groups();
    assert_eq!(found, believed, "startup used records that were not durable");
}

#[test]
fn a_full_disk_postpones_the_rewrite() {
    const STEPS: u64 = 400;
    let fs = disk(5);
    let (journal, flusher) = open(&fs).unwrap();
    let fresh = dir().join(TEMP_FILE_NAME);
    let len = || fs.open(&dir().join(FILE_NAME), OpenMode::Read).unwrap().len().unwrap();
    fs.fail_always(OpMatcher::op(Op::Write).on(TEMP_FILE_NAME), DiskError::NoSpace);
    for step in 0..STEPS {
        let position = journal.write(&[record(step)]).unwrap();
        flusher.flush_pending();
        assert!(matches!(journal.check_durable(position), Some(Ok(()))), "step {step}");
        assert!(!fs.exists(&fresh).unwrap(), "the temporary file remains on a full disk");
    }
    assert!(len() > 2 * REWRITE_BYTES);
    fs.clear_faults();
    let before = len();
    for step in STEPS..STEPS + 40 {
        journal.write(&[record(step)]).unwrap();
        flusher.flush_pending();
    }
    assert!(len() < before, "the journal is rewritten once there is space");
    fs.crash();
    let (journal, _) = open(&fs).unwrap();
    let found: Vec<_> = (0..GROUPS).map(|p| journal.group(group(p))).collect();
    assert_eq!(states(STEPS + 40).pop(), Some(found));
}

#[test]
fn multi_record_writes_are_atomic() {
    const STEPS: u64 = 45;
    let states = states(STEPS);
    let write = |fs: &SimFileSystem| -> usize {
        let Ok((journal, flusher)) = open(fs) else { return 0 };
        let mut durable = 0;
        for step in (0..STEPS).step_by(3) {
            let records: Vec<_> = (step..step + 3).map(record).collect();
            let Ok(position) = journal.write(&records) else { break };
            flusher.flush_pending();
            if let Some(Ok(())) = journal.check_durable(position) {
                durable = step as usize + 3;
            }
        }
        durable
    };
    let torn = |seed| {
        let options = SimOptions {
            keep_block_per_million: 900_000,
            torn_block_per_million: 900_000,
            ..SimOptions::default()
        };
        let fs = SimFileSystem::new(seed, options);
        fs.create_dir_all(dir()).unwrap();
        fs.sync_dir(Path::new("/")).unwrap();
        fs
    };
    let calls = {
        let fs = torn(0);
        let before = fs.calls();
        assert_eq!(write(&fs), STEPS as usize);
        fs.calls() - before
    };
    for call in 0..calls {
        for seed in 0..8 {
            let fs = torn(seed ^ call << 8);
            fs.power_off_at(fs.calls() + call);
            let durable = write(&fs);
            fs.crash();
            let (journal, _) = open(&fs).unwrap();
            let found: Vec<_> = (0..GROUPS).map(|p| journal.group(group(p))).collect();
            let at = (durable..=durable + 3).step_by(3).find(|at| states.get(*at) == Some(&found));
            assert!(at.is_some(), "call {call}, seed {seed}: {durable} durable, found {found:?}");
        }
    }
}

/// Some disks report a lack of space only at sync time.
#[test]
fn a_sync_that_runs_out_of_space_is_retried() {
    let fs = disk(51);
    let (journal, flusher) = open(&fs).unwrap();
    journal.write(&[record(0)]).unwrap();
    flusher.flush_pending();
    fs.fail_always(OpMatcher::op(Op::SyncData), DiskError::NoSpace);
    let position = journal.write(&[record(1)]).unwrap();
    journal.when_durable(position, |told| assert_eq!(told, Ok(())));
    for _ in 0..3 {
        flusher.flush_pending();
        assert!(journal.check_durable(position).is_none(), "neither durable nor lost");
        journal.retry_flush();
    }
    journal.write_lazily(&[record(2)]).unwrap();
    fs.clear_faults();
    flusher.flush_pending();
    assert!(matches!(journal.check_durable(position), Some(Ok(()))));
    assert_eq!(journal.dir_handle.health.reason(), None);
    fs.crash();
    let (journal, _) = open(&fs).unwrap();
    let found: Vec<_> = (0..GROUPS).map(|number| journal.group(group(number))).collect();
    assert_eq!(found, states(3)[3]);
}

#[test]
fn a_file_that_lost_its_durable_end_is_damaged_and_not_torn() {
    let (fs, path) = (disk(1), dir().join(FILE_NAME));
    let (journal, flusher) = open(&fs).unwrap();
    for step in 0..6 {
        journal.write(&[record(step)]).unwrap();
        flusher.flush_pending();
    }
    let len = fs.open(&path, OpenMode::Read).unwrap().len().unwrap() as usize;
    // The last frame is a sync marker, and the one before it may end in zeros.
    for (end, zeroes) in (24..len - 100).flat_map(|end| [(end, false), (end, true)]) {
        let copy = fs.fork(0);
        let cut =
            |bytes: &mut Vec<u8>| if zeroes { bytes[end..].fill(0) } else { bytes.truncate(end) };
        copy.damage(&path, cut).unwrap();
        copy.damage(&dir().join(COPY_NAME), cut).unwrap();
        assert!(
            matches!(open(&copy), Err(JournalError::Damaged { .. })),
            "at {end}, zeroes: {zeroes}"
        );
    }
}

#[test]
fn queued_records_share_one_write_and_one_flush() {
    let fs = disk(60);
    let (journal, flusher) = open(&fs).unwrap();
    let start = journal.write_lazily(&[record(0), record(1)]).unwrap();
    (0..GROUPS).for_each(|number| journal.queue(Record::Synced(group(number), Offset(9))).unwrap());
    journal.write_queued();
    assert_eq!(journal.inner.lock().written.0, start.0 + 1);
    flusher.flush_pending();
    fs.crash();
    let (journal, _) = open(&fs).unwrap();
    assert!((0..GROUPS).all(|number| journal.group(group(number)).unwrap().synced == Offset(9)));
}

/// After a truncation, a higher durable offset would make a torn tail look like damage.
#[test]
fn a_queued_record_is_recovered_before_a_later_one() {
    let fs = disk(61);
    let (journal, flusher) = open(&fs).unwrap();
    journal.write(&[record(0)]).unwrap();
    journal.queue(Record::Synced(group(0), Offset(9))).unwrap();
    journal.write(&[Record::Synced(group(0), Offset(4))]).unwrap();
    journal.write_queued();
    flusher.flush_pending();
    fs.crash();
    assert_eq!(open(&fs).unwrap().0.group(group(0)).unwrap().synced, Offset(4));
}

#[test]
fn a_large_journal_is_rewritten_outside_its_flush_and_keeps_the_later_records() {
    let vote = |term| {
        Record::Vote(
            group(0),
            Vote::new(term, ReplicaId { node: NodeId(1), directory: Uuid::from_u128(9) }),
        )
    };
    let len = |fs: &SimFileSystem| {
        fs.open(&dir().join(FILE_NAME), OpenMode::Read).unwrap().len().unwrap()
    };
    for power_off_after in 0.. {
        let fs = disk(power_off_after);
        let (journal, flusher) = open(&fs).unwrap();
        journal.write(&Vec::from_iter((0..9_000).map(vote))).unwrap();
        flusher.flush_pending();
        assert!(len(&fs) > 256 << 10, "the flush thread leaves it alone");
        fs.power_off_at(fs.calls() + power_off_after);
        journal.prepare_rewrite();
        let position = journal.write(&[vote(9_000)]);
        flusher.flush_pending();
        let is_durable =
            position.is_ok_and(|position| matches!(journal.check_durable(position), Some(Ok(()))));
        fs.crash();
        let term = open(&fs).unwrap().0.group(group(0)).unwrap().vote.unwrap().leader_id.term;
        assert!(term >= 8_999 + u64::from(is_durable), "term {term} after {power_off_after} calls");
        if is_durable {
            return assert!(len(&fs) < 1_000);
        }
    }
}
