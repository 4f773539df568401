//! Tests producer state where compaction has removed its evidence, and logs that 0.5.0 has left with a wrong one.

use ottla_planted_bugs::PlantedBug;

use super::*;
use crate::file_name::{FileKind, SegmentFileName};
use crate::log::snapshot_transfer::IncomingLogError;
use crate::log::{MinOneBatch, TxnCheckOutcome};

/// The first offset of the aborted transaction, whose batch would replace the value of key 1.
const OPEN: Offset = Offset(12);
/// A snapshot ends here, within that transaction.
const WITHIN: Offset = Offset(ELECTION);

/// It has removed the aborted batch, and has no producer snapshot at [`WITHIN`].
fn compacted_sender() -> PartitionLog {
    let sender = sender(1);
    assert!(!sender.snapshots.contains(&WITHIN));
    sender
}

/// Receives the snapshot that ends at `next`, as far as the installation.
fn receive(
    log: &mut PartitionLog,
    sender: &PartitionLog,
    next: Offset,
) -> Result<IncomingLog, IncomingLogError> {
    let mut staged = stage(log, &sender.offer(next).unwrap()).unwrap();
    let plan = sender.plan_outgoing(staged.end(), next, &mut OpenSegments::default());
    let rest = plan.unwrap().finish().unwrap();
    staged.begin_stream(rest.manifest()).unwrap();
    let mut at = 0;
    while at < rest.bytes() {
        let bytes = rest.read(at, 50).unwrap();
        at += bytes.len() as u64;
        staged.write(bytes, now())?;
    }
    staged.finish(b"mark", now()).map(|()| staged)
}

/// A replica as 0.5.0 leaves it after a snapshot whose state lacks the open transaction.
fn misled(fs: &SimFileSystem) -> PartitionLog {
    let _bug = PlantedBug::StateFromCompactedLog.activate();
    let mut log = replica(fs, OPEN.get() + 1);
    let staged = receive(&mut log, &compacted_sender(), WITHIN).unwrap();
    log.replace_with(staged, &dir_in(DirStage::Deleting), now()).unwrap().remove();
    log
}

/// Restarts the log with the seals that 0.5.0 writes.
fn upgraded(fs: &SimFileSystem, mut log: PartitionLog) -> PartitionLog {
    log.seals.cleaner.has_checked_txns = false;
    log.seals.write_bounds(&log.dir, log.seals.compacted).unwrap().sync_data().unwrap();
    after_crash(fs, log)
}

fn check(log: &mut PartitionLog) -> TxnCheckOutcome {
    assert!(log.needs_txn_check());
    let check = log.plan_txn_check(&mut OpenSegments::default()).unwrap();
    log.finish_txn_check(check.run(&mut Unlimited).unwrap())
}

/// Where a `read_committed` read of the whole log ends, and the first offsets of its aborted transactions.
fn read_committed(log: &PartitionLog) -> (Offset, Vec<Offset>) {
    let stable = log.last_stable(log.log_end());
    let (read, aborted) =
        log.locate_committed(Offset::ZERO, 1 << 20, stable, MinOneBatch::Yes).unwrap();
    (read.next_offset(), aborted.iter().map(|txn| txn.first_offset).collect())
}

fn is_exact(log: &PartitionLog, next: Offset) -> bool {
    let plan = log.plan_outgoing(Offset::ZERO, next, &mut OpenSegments::default());
    plan.unwrap().has_exact_state()
}

#[test]
fn a_sender_knows_that_retention_has_removed_the_evidence_of_a_state() {
    let mut log = sender(0);
    let start = log.segments().map(|(base, _)| base).find(|base| *base > WITHIN).unwrap();
    log.advance_log_start(start).unwrap();
    assert!(is_exact(&log, WITHIN), "the segments are still there");
    log.delete_old_segments(now(), start).unwrap();
    assert!(!is_exact(&log, WITHIN));
    assert!(is_exact(&log, start));
}

#[test]
fn a_sender_knows_that_compaction_has_removed_the_evidence_of_a_state() {
    assert!(is_exact(&sender(0), WITHIN));
    assert!(is_exact(&compacted_sender(), Offset(END)));
    assert!(!is_exact(&compacted_sender(), WITHIN));
}

#[test]
fn a_receiver_refuses_a_state_that_drops_its_open_transaction() {
    let mut log = replica(&disk(2), OPEN.get() + 1);
    let refused = receive(&mut log, &compacted_sender(), WITHIN).unwrap_err();
    assert!(refused.to_string().ends_with("transaction at offset 12"), "{refused}");
    // Without the aborted batch, the same state fits.
    receive(&mut replica(&disk(3), 0), &compacted_sender(), WITHIN).unwrap();
}

#[test]
fn a_receiver_refuses_a_state_that_reopens_its_ended_transaction() {
    let mut sender = replica(&disk(1), ABORT);
    sender.append_as_follower(&batch(ABORT, 2, 3, None), now()).unwrap();
    sender.flush_now().unwrap();
    let mut log = replica(&disk(2), ABORT + 1);
    log.roll(now()).unwrap();
    let mut staged = stage(&mut log, &offer(&self::sender(0))).unwrap();
    // The stream has no batches, and the state of a log without the marker.
    let next = Offset(ABORT + 1);
    let rest = sender.plan_outgoing(next, next, &mut OpenSegments::default()).unwrap();
    let rest = rest.finish().unwrap();
    staged.begin_stream(rest.manifest()).unwrap();
    staged.write(rest.read(0, 1 << 20).unwrap(), now()).unwrap();
    let refused = staged.finish(b"mark", now()).unwrap_err();
    assert!(refused.to_string().ends_with("transaction at offset 12"), "{refused}");
}

#[test]
fn a_misled_replica_serves_and_compacts_no_aborted_record_after_its_upgrade() {
    let fs = disk(2);
    let mut log = misled(&fs);
    extend(&mut log, ELECTION..END);
    assert_eq!(latest(&log)[&1], OPEN.get(), "the fault that the upgrade must repair");
    let mut log = upgraded(&fs, log);
    assert_eq!(read_committed(&log), (Offset(END), vec![OPEN]));
    let size = log.size_bytes();
    clean(&mut log, 1);
    assert_eq!(log.size_bytes(), size, "an unchecked log was cleaned");

    assert_eq!(check(&mut log), TxnCheckOutcome::Contradicted(OPEN));
    assert_eq!(read_committed(&log), (Offset(END), vec![OPEN]));
    let mut log = after_crash(&fs, log);
    assert_eq!(check(&mut log), TxnCheckOutcome::Contradicted(OPEN), "it is found again");
    assert_same_values(&mut log, &sender(0));
    assert_eq!(read_committed(&log).1, [], "a correction has outlived its marker");

    log.flush_now().unwrap();
    let mut log = after_crash(&fs, log);
    assert_eq!(check(&mut log), TxnCheckOutcome::Consistent);
    log.close_clean(now()).unwrap();
    assert!(!after_crash(&fs, log).needs_txn_check());
}

#[test]
fn a_misled_replica_waits_for_a_marker_that_is_still_to_come() {
    let fs = disk(2);
    let mut log = upgraded(&fs, misled(&fs));
    assert_eq!(log.last_stable(WITHIN), WITHIN);
    assert_eq!(read_committed(&log), (OPEN, vec![]));
    assert_eq!(check(&mut log), TxnCheckOutcome::Undecided(OPEN));
    extend(&mut log, ELECTION..END);
    assert_eq!(check(&mut log), TxnCheckOutcome::Contradicted(OPEN));
    log.truncate_to(Offset(ABORT), now()).unwrap();
    assert_eq!(check(&mut log), TxnCheckOutcome::Undecided(OPEN), "its marker is truncated");
}

#[test]
fn a_batch_whose_marker_may_have_expired_blocks_no_consumer() {
    let fs = disk(2);
    let mut log = misled(&fs);
    extend(&mut log, ELECTION..ABORT + 3);
    clean(&mut log, EXPIRY + 1);
    let mut log = upgraded(&fs, log);
    assert_eq!(read_committed(&log).0, log.log_end(), "the cleaner may be switched off");
    assert_eq!(check(&mut log), TxnCheckOutcome::Contradicted(OPEN));
    assert_eq!(read_committed(&log).0, log.log_end());
    assert_eq!(log.contradicted_transaction(), Some(OPEN));
}

#[test]
fn a_healthy_log_passes_its_check_at_every_stage_of_compaction() {
    for (end, cleanings) in (1..END).flat_map(|end| (1..=EXPIRY + 1).map(move |n| (end, n))) {
        let fs = disk(2);
        let mut log = replica(&fs, end);
        clean(&mut log, cleanings);
        log.flush_now().unwrap();
        let expected = read_committed(&log).0;
        let mut log = upgraded(&fs, log);
        assert_eq!(read_committed(&log).0, expected);
        if log.compacted_end() > Offset::ZERO {
            assert_eq!(check(&mut log), TxnCheckOutcome::Consistent, "{end}, {cleanings}");
        }
    }
}

#[test]
fn lost_producer_snapshots_reopen_no_transaction_whose_marker_has_expired() {
    let fs = disk(2);
    let mut log = replica(&fs, ELECTION);
    log.roll(now()).unwrap();
    extend(&mut log, ELECTION..ABORT + 3);
    // Without its producer, the cleaner keeps neither the last batch nor the marker.
    log.expire_producers(ottla_protocol::model::Timestamp(i64::MAX));
    log.settings.segment_bytes = 100;
    clean(&mut log, EXPIRY + 1);
    log.flush_now().unwrap();
    assert!(log.stored_producers(WITHIN).unwrap().unwrap().oldest_open().is_some());
    for at in log.snapshots.range(WITHIN.next()..) {
        let name = SegmentFileName::live(*at, FileKind::ProducerSnapshot);
        fs.remove_file(&log.dir.path(name)).unwrap();
    }
    fs.sync_dir(log.dir()).unwrap();
    let log = after_crash(&fs, log);
    assert_eq!(log.last_stable(log.log_end()), log.log_end());
}

#[test]
fn a_sender_with_rebuilt_epochs_lets_no_follower_keep_a_compacted_part() {
    let fs = disk(1);
    let mut sender = replica(&fs, END);
    clean(&mut sender, 1);
    sender.flush_now().unwrap();
    let follower = deposed(&disk(2));
    assert!(follower.reusable_end(&offer(&sender), Offset::ZERO).is_some());
    fs.remove_file(&sender.dir().join(crate::file_name::LEADER_EPOCH_CHECKPOINT)).unwrap();
    fs.sync_dir(sender.dir()).unwrap();
    let sender = after_crash(&fs, sender);
    assert_eq!(follower.reusable_end(&offer(&sender), Offset::ZERO), None);
}

#[test]
fn raft_may_truncate_a_deposed_leader_to_its_commit_point_before_the_swap() {
    let sender = sender(0);
    let offer = offer(&sender);
    for committed in (0..=ELECTION).map(Offset) {
        let mut log = deposed(&disk(2));
        let end = log.reusable_end(&offer, committed).unwrap();
        let prefix = log.own_prefix(&offer, end, committed, now()).unwrap();
        let staged = prefix.stage(dir_in(DirStage::Future), &offer, &DiskQueue::new(None));
        let mut staged = staged.unwrap();
        assert!(log.has_prefix(&prefix));
        send_rest(&mut staged, &sender).unwrap();
        log.truncate_to(committed, now()).unwrap();
        log.replace_with(staged, &dir_in(DirStage::Deleting), now()).unwrap().remove();
        assert_eq!(log_state(&log, Offset(END)), log_state(&sender, Offset(END)), "{committed}");
    }
}
