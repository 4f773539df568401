//! Tests transfers that follow an offer: the receiver keeps its own prefix or an interrupted transfer, unless
//! a deleted key or an aborted record could return.

mod producer_state;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_protocol::records::{
    Batch, BatchBuilder, BatchIter, Compression, ControlType, EndTxnMarker, HEADER, NewRecord,
};

use self::Write::{Delete, End, Put, TxnPut};
use super::{LIVE, batch, dir_in, disk, finish_replacement, log_state, now, open};
use crate::cleaner::range::CompactionSettings;
use crate::cleaner::{CleanRun, OffsetMapOptions, Unlimited};
use crate::disk_queue::DiskQueue;
use crate::fs::{FileSystem, SimFileSystem};
use crate::log::snapshot_transfer::{IncomingLog, OutgoingLog, ReplaceLogError, SnapshotOffer};
use crate::log::{OpenSegments, PartitionLog};
use crate::log_dir::DirStage;

/// A batch with one record. A segment holds three.
#[derive(Clone, Copy, Debug)]
enum Write {
    Put(i64),
    Delete(i64),
    TxnPut(i64),
    End(ControlType),
}

const PRODUCER: ProducerId = ProducerId(7);
/// The first offset of epoch 2. It is inside a segment and a transaction.
const ELECTION: i64 = 14;
const ABORT: i64 = 15;
const TOMBSTONE: i64 = 21;
const END: i64 = 30;
/// After this many cleanings, tombstones have expired. Abort markers need one more.
const EXPIRY: usize = 2;

fn history(offset: i64) -> Write {
    match offset {
        12 => TxnPut(1),
        ABORT => End(ControlType::Abort),
        16 => Put(2),
        18 => TxnPut(3),
        19 => End(ControlType::Commit),
        TOMBSTONE => Delete(0),
        _ => Put(offset),
    }
}

fn append(log: &mut PartitionLog, epoch: i32, write: Write) {
    let (base, time) = (log.log_end(), now().wall);
    let record = |builder: BatchBuilder, key: i64, is_tombstone: bool| {
        let (mut builder, key, value) = (builder, key.to_be_bytes(), base.get().to_be_bytes());
        let value = (!is_tombstone).then_some(&value[..]);
        builder.push(NewRecord { key: Some(&key[..]), value, ..NewRecord::at(time) }).unwrap();
        builder.build().unwrap()
    };
    let builder = BatchBuilder::new(Compression::NONE);
    let bytes = match write {
        Put(key) => record(builder, key, false),
        Delete(key) => record(builder, key, true),
        TxnPut(key) => {
            let builder = builder.with_producer(PRODUCER, ProducerEpoch(0), base.get() as i32);
            record(builder.with_transactional(), key, false)
        }
        End(kind) => {
            let marker = EndTxnMarker { kind, coordinator_epoch: 0 };
            marker.batch(PRODUCER, ProducerEpoch(0), time).unwrap()
        }
    };
    let mut placed =
        Batch::parse(&bytes).unwrap().header().encode_at(base, LeaderEpoch(epoch)).to_vec();
    placed.extend_from_slice(&bytes[HEADER..]);
    log.append_as_follower(&placed.into(), now()).unwrap();
}

fn extend(log: &mut PartitionLog, offsets: Range<i64>) {
    for offset in offsets {
        append(log, if offset < ELECTION { 1 } else { 2 }, history(offset));
    }
    log.flush_now().unwrap();
}

/// A replica with the history up to `end`.
fn replica(fs: &SimFileSystem, end: i64) -> PartitionLog {
    let mut log = open(fs, Offset::ZERO).unwrap();
    log.on_cleaner_scan(Offset::ZERO, Some(Offset::ZERO));
    extend(&mut log, 0..end);
    fs.sync_dir(Path::new("/data")).unwrap();
    log
}

/// The leader of epoch 1, with records that its successor lacks.
fn deposed(fs: &SimFileSystem) -> PartitionLog {
    let mut log = replica(fs, ELECTION);
    (100..105).for_each(|key| append(&mut log, 1, Put(key)));
    log.flush_now().unwrap();
    log
}

fn sender(cleanings: usize) -> PartitionLog {
    let mut log = replica(&disk(1), END);
    clean(&mut log, cleanings);
    log
}

/// Compacts the whole log. What gets its delete horizon in one cleaning expires in the next.
fn clean(log: &mut PartitionLog, times: usize) {
    let settings = CompactionSettings { delete_retention: Duration::ZERO, ..Default::default() };
    for _ in 0..times {
        log.roll(now()).unwrap();
        log.flush_now().unwrap();
        let stable = log.last_stable(log.log_end());
        let range = log.cleanable_range(None, stable, &settings, now().wall).unwrap();
        let plan = log.clean_plan(&range, &settings).unwrap();
        let memory = OffsetMapOptions { bytes: 1 << 16, seeds: [1, 2] };
        let mut run = CleanRun::start(plan, memory, now().wall, &mut Unlimited).unwrap();
        while let Some(group) = run.next_group(&mut Unlimited).unwrap() {
            log.swap_in(group, now()).unwrap();
        }
        log.on_cleaner_scan(run.report().cleaned_up_to, None);
    }
}

/// The latest value of each key, as a `read_committed` consumer finds it.
fn latest(log: &PartitionLog) -> BTreeMap<i64, i64> {
    let aborted = log.aborted_transactions(Offset::ZERO, log.log_end()).unwrap();
    let (bytes, mut latest) = (log_state(log, log.log_end()).1, BTreeMap::new());
    let number = |bytes: &[u8]| i64::from_be_bytes(bytes.try_into().unwrap());
    for batch in BatchIter::new(&bytes).map(Result::unwrap) {
        let (attributes, base) = (batch.header().attributes, batch.header().base_offset);
        let is_aborted = attributes.is_transactional()
            && aborted.iter().any(|txn| (txn.first_offset..txn.last_offset).contains(&base));
        if is_aborted || attributes.is_control() {
            continue;
        }
        for record in &batch.records(1 << 20).unwrap() {
            let record = record.unwrap();
            match (number(record.key.unwrap()), record.value) {
                (key, Some(value)) => latest.insert(key, number(value)),
                (key, None) => latest.remove(&key),
            };
        }
    }
    latest
}

/// Also after the receiver's own cleanings, in which all tombstones and markers expire.
#[track_caller]
fn assert_same_values(receiver: &mut PartitionLog, sender: &PartitionLog) {
    assert_eq!(receiver.log_end(), sender.log_end());
    assert_eq!(receiver.last_stable(receiver.log_end()), sender.log_end());
    assert_eq!(latest(receiver), latest(sender));
    clean(receiver, EXPIRY + 1);
    assert_eq!(latest(receiver), latest(sender), "after a cleaning");
}

fn offer(sender: &PartitionLog) -> SnapshotOffer {
    SnapshotOffer::decode(&sender.offer(sender.log_end()).unwrap().encode()).unwrap()
}

/// Answers an offer as a partition does. This and the next helpers return `None` after a disk error.
fn stage(log: &mut PartitionLog, offer: &SnapshotOffer) -> Option<IncomingLog> {
    let dir = dir_in(DirStage::Future);
    let Some(end) = log.reusable_end(offer, Offset::ZERO) else {
        return log.staging_context(now()).create_for(dir, offer).ok();
    };
    let prefix = log.own_prefix(offer, end, end, now()).ok()?;
    assert!(log.has_prefix(&prefix));
    prefix.stage(dir, offer, &DiskQueue::new(None)).ok()
}

fn rest_for(staged: &IncomingLog, sender: &PartitionLog) -> OutgoingLog {
    let plan = sender.plan_outgoing(staged.end(), sender.log_end(), &mut OpenSegments::default());
    plan.unwrap().finish().unwrap()
}

/// Stops within the first batch at or after `stop`.
fn send_until(staged: &mut IncomingLog, sender: &PartitionLog, stop: Offset) -> Option<()> {
    let (rest, mut at) = (rest_for(staged, sender), 0);
    staged.begin_stream(rest.manifest()).unwrap();
    while at < rest.bytes() && staged.end() < stop {
        let bytes = rest.read(at, 50).unwrap();
        at += bytes.len() as u64;
        staged.write(bytes, now()).ok()?;
    }
    Some(())
}

fn send_rest(staged: &mut IncomingLog, sender: &PartitionLog) -> Option<()> {
    send_until(staged, sender, Offset(i64::MAX))?;
    staged.finish(b"mark", now()).ok()
}

fn complete(log: &mut PartitionLog, mut staged: IncomingLog, sender: &PartitionLog) -> Option<()> {
    send_rest(&mut staged, sender)?;
    log.replace_with(staged, &dir_in(DirStage::Deleting), now()).ok()?.remove();
    Some(())
}

fn transfer(log: &mut PartitionLog, sender: &PartitionLog) -> Option<()> {
    let staged = stage(log, &offer(sender))?;
    complete(log, staged, sender)
}

/// An empty replica, and its transfer that has stopped at `stop`.
fn interrupted(
    fs: &SimFileSystem,
    sender: &PartitionLog,
    stop: i64,
) -> (PartitionLog, IncomingLog) {
    let mut log = replica(fs, 0);
    let mut staged = stage(&mut log, &offer(sender)).unwrap();
    send_until(&mut staged, sender, Offset(stop)).unwrap();
    (log, staged)
}

fn after_crash(fs: &SimFileSystem, log: PartitionLog) -> PartitionLog {
    let recovery_point = log.recovery_point();
    drop(log);
    fs.crash();
    open(fs, recovery_point).unwrap()
}

#[test]
fn a_follower_gets_only_the_batches_that_it_lacks() {
    let sender = sender(0);
    for end in 1..=END {
        let fs = disk(2);
        let mut log = replica(&fs, end);
        let missing = sender.size_bytes() - log.size_bytes();
        let staged = stage(&mut log, &offer(&sender)).unwrap();
        let manifest = rest_for(&staged, &sender).manifest();
        assert_eq!((manifest.first, manifest.log_bytes), (Offset(end), missing));
        complete(&mut log, staged, &sender).unwrap();
        let log = after_crash(&fs, log);
        assert_eq!(log_state(&log, Offset(END)), log_state(&sender, Offset(END)), "{end}");
    }
}

#[test]
fn an_own_prefix_and_a_compacted_rest_give_the_latest_values() {
    let sender = sender(1);
    for (end, own_cleanings) in (1..END).flat_map(|end| [(end, 0), (end, EXPIRY + 1)]) {
        let mut log = replica(&disk(2), end);
        clean(&mut log, own_cleanings);
        assert_eq!(log.reusable_end(&offer(&sender), Offset(end)), Some(Offset(end)));
        transfer(&mut log, &sender).unwrap();
        assert_same_values(&mut log, &sender);
    }
}

/// A leader records its epoch at its log end offset, and a follower at the first batch after a mirror's gap.
#[test]
fn replicas_may_differ_in_where_an_epoch_begins_within_a_gap() {
    let log_with_gap = |epoch_start: i64, end: i64| {
        let mut log = replica(&disk(1), 6);
        log.assign_epoch(LeaderEpoch(2), Offset(epoch_start));
        for offset in 10..end {
            log.append_as_follower(&batch(offset, 2, 1, None), now()).unwrap();
        }
        log.flush_now().unwrap();
        log
    };
    for (own_start, sender_start) in [(6, 10), (10, 6)] {
        let (mut log, sender) = (log_with_gap(own_start, 15), log_with_gap(sender_start, END));
        let staged = stage(&mut log, &offer(&sender)).unwrap();
        assert_eq!(staged.end(), Offset(15));
        complete(&mut log, staged, &sender).unwrap();
        assert_eq!(log_state(&log, Offset(END)).1, log_state(&sender, Offset(END)).1);
        assert_eq!(log.epoch_end_offset(LeaderEpoch(1)).1, Offset(own_start));
    }
}

#[test]
fn a_diverged_tail_is_left_out() {
    let (sender, mut log) = (sender(0), deposed(&disk(2)));
    assert!(log.segments().all(|(base, _)| base != Offset(ELECTION)), "no segment is copied");
    let staged = stage(&mut log, &offer(&sender)).unwrap();
    assert_eq!(staged.end(), Offset(ELECTION));
    complete(&mut log, staged, &sender).unwrap();
    assert_eq!(log_state(&log, Offset(END)), log_state(&sender, Offset(END)));
}

#[test]
fn an_own_prefix_is_refused_if_a_tombstone_after_it_has_expired() {
    let sender = sender(EXPIRY);
    assert!(!latest(&sender).contains_key(&0));
    for (end, is_kept) in [(TOMBSTONE, false), (TOMBSTONE + 1, true)] {
        let mut log = replica(&disk(2), end);
        assert_eq!(log.reusable_end(&offer(&sender), Offset::ZERO).is_some(), is_kept, "{end}");
        transfer(&mut log, &sender).unwrap();
        assert_same_values(&mut log, &sender);
    }
}

#[test]
fn an_own_prefix_is_refused_if_a_marker_after_it_has_expired() {
    let mut sender = replica(&disk(1), TOMBSTONE);
    clean(&mut sender, EXPIRY + 1);
    for (end, is_kept) in [(ABORT, false), (ABORT + 1, true)] {
        let mut log = replica(&disk(2), end);
        assert_eq!(log.reusable_end(&offer(&sender), Offset::ZERO).is_some(), is_kept, "{end}");
        transfer(&mut log, &sender).unwrap();
        assert_eq!(latest(&log)[&1], 1, "the aborted value has returned");
        assert_same_values(&mut log, &sender);
    }
}

#[test]
fn nothing_is_kept_after_an_unclean_election_has_lost_records() {
    let mut other = replica(&disk(3), ELECTION);
    (200..220).for_each(|key| append(&mut other, 3, Put(key)));
    let (log, offer) = (replica(&disk(2), 20), offer(&other));
    assert_eq!(log.reusable_end(&offer, Offset(ELECTION)), Some(Offset(ELECTION)));
    assert_eq!(log.reusable_end(&offer, Offset(ELECTION + 1)), None);
    // Both have these offsets, but the first sender has removed a record in favour of a lost one.
    let (_log, mut staged) = interrupted(&disk(2), &sender(1), 9);
    assert!(!staged.continue_with(&offer, now()).unwrap());
}

#[test]
fn an_interrupted_transfer_continues_from_any_sender() {
    let senders = [sender(0), sender(1)];
    for (first, second) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        for stop in 1..END {
            let (mut log, mut staged) = interrupted(&disk(2), &senders[first], stop);
            let (end, sender) = (staged.end(), &senders[second]);
            assert!(staged.continue_with(&offer(sender), now()).unwrap(), "{stop}");
            assert_eq!(staged.end(), end);
            complete(&mut log, staged, sender).unwrap();
            assert_same_values(&mut log, sender);
        }
    }
}

#[test]
fn an_interrupted_transfer_continues_after_a_restart() {
    let (first, second) = (sender(0), sender(1));
    for (stop, loses_power) in (9..END).flat_map(|stop| [(stop, false), (stop, true)]) {
        let fs = disk(stop.unsigned_abs());
        let (log, mut staged) = interrupted(&fs, &first, stop);
        let mut kept = Offset(stop - 4);
        if loses_power {
            // Only an offer syncs the record of the progress.
            assert!(staged.continue_with(&offer(&first), now()).unwrap());
            fs.sync_dir(staged.dir()).and_then(|()| fs.sync_dir(Path::new("/data"))).unwrap();
            kept = Offset(stop);
        }
        staged.leave();
        drop(log);
        if loses_power {
            fs.crash()
        } else {
            fs.kill_process()
        }
        let mut log = open(&fs, Offset::ZERO).unwrap();
        let needed_until = IncomingLog::resumable_end(&fs, &dir_in(DirStage::Future));
        assert_eq!(needed_until, Some(Offset(END)));
        let mut staged = log.staging_context(now()).reopen(dir_in(DirStage::Future)).unwrap();
        assert!(staged.continue_with(&offer(&second), now()).unwrap(), "{stop}");
        assert!(staged.end() >= kept, "{} of {stop} are left", staged.end());
        complete(&mut log, staged, &second).unwrap();
        assert!(log.is_replacement());
        assert_same_values(&mut log, &second);
    }
}

/// A replica that has kept its own prefix, and was restarted after it had received batches up to `stop`.
fn restarted_in_partial_copy(
    fs: &SimFileSystem,
    mut log: PartitionLog,
    stop: i64,
    meanwhile: impl FnOnce(&mut PartitionLog),
) -> (PartitionLog, Option<IncomingLog>) {
    let sender = sender(0);
    let mut staged = stage(&mut log, &offer(&sender)).unwrap();
    send_until(&mut staged, &sender, Offset(stop)).unwrap();
    assert!(staged.continue_with(&offer(&sender), now()).unwrap());
    fs.sync_dir(staged.dir()).and_then(|()| fs.sync_dir(Path::new("/data"))).unwrap();
    staged.leave();
    meanwhile(&mut log);
    log.flush_now().unwrap();
    let log = after_crash(fs, log);
    let staged = log.staging_context(now()).reopen(dir_in(DirStage::Future));
    (log, staged)
}

#[test]
fn a_partial_copy_continues_after_a_restart_and_the_own_logs_compaction() {
    let sender = sender(1);
    for (case, cleanings) in [(0, 0), (0, EXPIRY + 1), (1, 0)] {
        for stop in ELECTION..END {
            let fs = disk(stop.unsigned_abs());
            let (mut log, staged) =
                restarted_in_partial_copy(&fs, receiver(case, &fs), stop, |log| {
                    clean(log, cleanings)
                });
            let mut staged = staged.unwrap();
            assert!(staged.continue_with(&offer(&sender), now()).unwrap());
            assert_eq!(staged.end(), Offset(stop));
            complete(&mut log, staged, &sender).unwrap();
            assert_same_values(&mut log, &sender);
        }
    }
}

#[test]
fn a_partial_copy_is_dropped_at_a_restart_if_a_shared_segment_was_written_again() {
    // A segment that ends at 12 or 14 gets shorter, stays open, gets its size again, and gets longer.
    let cases = [(11, 1, 0, true), (13, 1, 1, false), (13, 3, 1, true), (13, 3, 2, true)];
    for (end, epoch, keys, is_closed) in cases {
        let (fs, mut expected) = (disk(2), None);
        let mut log = replica(&fs, ELECTION);
        // From now on, a gap is no sign of damage.
        clean(&mut log, 1);
        let (log, staged) = restarted_in_partial_copy(&fs, log, 20, |log| {
            log.truncate_to(Offset(end), now()).unwrap();
            (0..keys).for_each(|_| append(log, epoch, Put(end)));
            if is_closed {
                log.roll(now()).unwrap();
                (100..104).for_each(|key| append(log, 3, Put(key)));
                log.roll(now()).unwrap();
            }
            expected = Some(log_state(log, log.log_end()).1);
        });
        assert!(staged.is_none(), "{keys} batches in epoch {epoch}");
        assert_eq!(Some(log_state(&log, log.log_end()).1), expected);
    }
}

#[test]
fn an_expired_tombstone_ends_a_transfer_only_if_that_may_have_its_key() {
    let later = sender(EXPIRY);
    let (_log, mut staged) = interrupted(&disk(2), &sender(0), 9);
    assert!(!staged.continue_with(&offer(&later), now()).unwrap());
    let (mut log, mut staged) = interrupted(&disk(2), &sender(1), 9);
    assert!(staged.continue_with(&offer(&later), now()).unwrap());
    complete(&mut log, staged, &later).unwrap();
    assert_same_values(&mut log, &later);
}

#[test]
fn a_transfer_goes_back_before_a_transaction_whose_marker_may_have_expired() {
    let mut sender = sender(1);
    let (mut log, mut staged) = interrupted(&disk(2), &sender, 19);
    assert_eq!(staged.abortable_transactions().len(), 1);
    // The open transaction's record is superseded, so its commit marker expires.
    for write in [Put(3), TxnPut(40), End(ControlType::Commit)] {
        append(&mut sender, 2, write);
    }
    clean(&mut sender, EXPIRY + 1);
    assert!(staged.continue_with(&offer(&sender), now()).unwrap());
    assert_eq!(staged.end(), Offset(18));
    complete(&mut log, staged, &sender).unwrap();
    assert_same_values(&mut log, &sender);
}

/// A follower that keeps its whole log, one with a diverged tail, and one that needs a whole copy.
fn receiver(case: usize, fs: &SimFileSystem) -> PartitionLog {
    if case == 1 { deposed(fs) } else { replica(fs, ELECTION) }
}

#[test]
fn a_crash_at_any_call_leaves_the_old_log_or_the_new_one() {
    for (case, sender) in [sender(1), sender(1), sender(EXPIRY)].iter().enumerate() {
        let fs = disk(0);
        let mut log = receiver(case, &fs);
        let (end, before) = (log.log_end(), log_state(&log, log.log_end()));
        let start = fs.calls();
        transfer(&mut log, sender).unwrap();
        let (mut old, mut new, mut resumed) = (0, 0, 0);
        for call in 0..=fs.calls() - start {
            let (fs, at) = (disk(call), format!("case {case}, call and seed {call}"));
            let mut log = receiver(case, &fs);
            let recovery_point = log.recovery_point();
            fs.power_off_at(fs.calls() + call);
            let is_done = transfer(&mut log, sender).is_some();
            drop(log);
            fs.crash();
            let other = fs.fork(call);
            finish_replacement(&fs);
            let mut log = open(&fs, recovery_point).unwrap();
            assert!(log.is_writable(), "{at}");
            if log.snapshot_marker().unwrap().is_some() {
                assert_eq!((log.log_end(), latest(&log)), (Offset(END), latest(sender)), "{at}");
                assert_eq!(log.is_replacement(), case == 2, "{at}");
                assert_eq!(log.deletions_from(), sender.deletions_from(), "{at}");
                new += 1;
                continue;
            }
            assert!(!is_done, "{at}: a completed install was lost");
            assert_eq!((log.log_end(), &log_state(&log, end)), (end, &before), "{at}");
            old += 1;
            if call.is_multiple_of(8) {
                transfer(&mut log, sender).unwrap();
                assert_eq!(latest(&log), latest(sender), "{at}, in the next transfer");
            }
            if let Some(log) = resume_after_crash(&other, recovery_point, sender) {
                assert_eq!(latest(&log), latest(sender), "{at}, resumed");
                resumed += 1;
            }
        }
        assert!(old > 10 && new > 3, "case {case}: {old} old, {new} new");
        assert!(resumed > 0, "case {case}");
    }
}

fn resume_after_crash(
    fs: &SimFileSystem,
    recovery_point: Offset,
    sender: &PartitionLog,
) -> Option<PartitionLog> {
    assert!(fs.exists(Path::new(LIVE)).unwrap());
    let mut log = open(fs, recovery_point).unwrap();
    let mut staged = log.staging_context(now()).reopen(dir_in(DirStage::Future))?;
    staged.continue_with(&offer(sender), now()).unwrap().then_some(())?;
    complete(&mut log, staged, sender).unwrap();
    Some(log)
}

#[test]
fn a_staged_log_that_is_dropped_leaves_the_old_one_unchanged() {
    let sender = sender(1);
    for case in 0..2 {
        let fs = disk(2);
        let mut log = receiver(case, &fs);
        let (end, before) = (log.log_end(), log_state(&log, log.log_end()));
        let mut staged = stage(&mut log, &offer(&sender)).unwrap();
        send_rest(&mut staged, &sender).unwrap();
        drop(staged);
        assert!(!fs.exists(&dir_in(DirStage::Future)).unwrap());
        assert_eq!(log_state(&log, end), before);
        let log = after_crash(&fs, log);
        assert_eq!((log.log_end(), log_state(&log, end)), (end, before));
    }
}

#[test]
fn a_staged_log_is_refused_if_its_shared_files_were_truncated() {
    let (sender, mut log) = (sender(1), replica(&disk(2), ELECTION));
    let mut staged = stage(&mut log, &offer(&sender)).unwrap();
    send_rest(&mut staged, &sender).unwrap();
    log.truncate_to(Offset(10), now()).unwrap();
    let error = log.replace_with(staged, &dir_in(DirStage::Deleting), now()).unwrap_err();
    assert!(matches!(error, ReplaceLogError::Unchanged(_)), "{error}");
    assert_eq!(log.log_end(), Offset(10));
}

#[test]
fn a_log_is_a_replacement_until_the_cleaners_checkpoint_was_reset() {
    let sender = sender(1);
    // The checkpoint is valid for an own prefix, unless the cleaner has moved it during the transfer.
    for (end, cleanings, expected) in [(0, 0, true), (20, 0, false), (20, 1, true)] {
        let fs = disk(2);
        let mut log = replica(&fs, end);
        let staged = stage(&mut log, &offer(&sender)).unwrap();
        clean(&mut log, cleanings);
        complete(&mut log, staged, &sender).unwrap();
        let mut log = after_crash(&fs, log);
        assert_eq!(log.is_replacement(), expected, "{end}, {cleanings}");
        log.on_cleaner_reset();
        assert_same_values(&mut log, &sender);
        assert!(!after_crash(&fs, log).is_replacement());
    }
}

#[test]
fn an_expiry_is_remembered_after_a_crash_and_by_every_copy() {
    let (fs, expected) = (disk(1), Some(Offset(TOMBSTONE + 1)));
    let mut sender = replica(&fs, END);
    clean(&mut sender, EXPIRY);
    let sender = after_crash(&fs, sender);
    assert_eq!(sender.deletions_from(), expected);
    for end in [0, TOMBSTONE + 1] {
        let fs = disk(2);
        let mut log = replica(&fs, end);
        transfer(&mut log, &sender).unwrap();
        assert_eq!(after_crash(&fs, log).deletions_from(), expected, "{end}");
    }
}

#[test]
fn a_log_that_does_not_know_its_expired_deletions_makes_no_offer() {
    let mut log = open(&disk(1), Offset::ZERO).unwrap();
    extend(&mut log, 0..END);
    clean(&mut log, EXPIRY);
    assert_eq!(log.offer(Offset(END)), None);
}

/// A partition runs these under its lock without steps, because every later append has to follow them.
#[test]
fn truncating_starting_reopening_and_replacing_a_log_read_none_of_its_old_segments() {
    let costs = |end: i64| {
        let (fs, sender) = (disk(2), replica(&disk(1), end + 5));
        let (mut log, mut costs) = (replica(&fs, end), Vec::new());
        let mut measure = |work: &mut dyn FnMut()| {
            let before = (fs.calls(), fs.bytes_read());
            work();
            costs.push((fs.calls() - before.0, fs.bytes_read() - before.1));
        };
        measure(&mut || assert!(log.truncate_to(Offset(end - 4), now()).is_ok()));
        measure(&mut || log.reload_unreplicated_txns(Offset(end - 8)).unwrap());
        log.flush_now().unwrap();
        measure(&mut || log = log.reopen(now()).unwrap());
        let mut staged = stage(&mut log, &offer(&sender));
        send_rest(staged.as_mut().unwrap(), &sender).unwrap();
        let old_dir = dir_in(DirStage::Deleting);
        measure(&mut || drop(log.replace_with(staged.take().unwrap(), &old_dir, now()).unwrap()));
        costs
    };
    // Opening reads the seal of each of the 180 further segments.
    let seals = 180 * 100;
    for (few, many) in costs(60).into_iter().zip(costs(600)) {
        assert!(many.0 <= few.0 + 4 && many.1 <= few.1 + seals, "{few:?} and {many:?}");
    }
}
