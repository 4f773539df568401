//! Rebuilds a log without a group from a backup: another compaction, which may end earlier.

use ottla_storage::BackupEnd;

use super::*;

/// Ends the log after a random batch, unless it is compacted beyond that.
fn make_backup(replica: &mut Replica, random: &mut SimRandom) -> BackupEnd {
    let Replica { fixture, log } = replica;
    let first = if log.was_compacted() { log.active_base() } else { Offset(3) };
    let end = first.plus(random.below(log.log_end().since(first) as u64 + 4) as i64);
    let offset = log.truncate_to(end, fixture.now()).expect("truncate");
    BackupEnd { offset, epoch: log.epochs().epoch_at(offset.plus(-1)) }
}

/// `meanwhile` runs just before the swap.
fn rebuild_from(
    own: &mut Replica,
    (backup, end): (&PartitionLog, BackupEnd),
    meanwhile: impl FnOnce(&mut PartitionLog),
) -> Result<(), RebuildError> {
    let (now, log) = (own.fixture.now(), &mut own.log);
    let options =
        RebuildOptions { sources: 2, purged: None, deleted_below: Offset::ZERO, backup: Some(end) };
    let mut rebuild = log.begin_rebuild(FUTURE.into(), options, now)?;
    while let Some((index, mut request)) = rebuild.wanted() {
        request.epochs = None;
        rebuild.supply(Some([&*log, backup][index].locate_intact(&request)?.read()?), now)?;
    }
    meanwhile(log);
    let new = log.finish_rebuild(rebuild, now)?;
    log.replace_with(new, OLD.as_ref(), now).expect("swap").remove();
    log.on_high_watermark(log.log_end());
    Ok(())
}

#[test]
fn a_backup_rebuilds_a_log_without_a_change_that_clients_see() {
    let mut repaired = 0;
    for seed in 0..seeds() / 3 {
        let ([mut own, mut backup, _], mut expected, mut random) = history(seed);
        let end = make_backup(&mut backup, &mut random);
        own.damage(&mut random);
        let (now, is_covered) = (own.fixture.now(), end.offset >= own.log.active_base());
        let is_covered = is_covered && own.log.is_writable();
        let append = |log: &mut PartitionLog| {
            let epoch = log.latest_epoch().unwrap_or_default();
            let builder = plain().with_base_offset(expected.end).with_leader_epoch(epoch);
            let tombstone = Record { timestamp: 1_000_000, key: vec![255], value: None };
            if log.append_as_follower(&build(builder, &[tombstone]), now).is_ok() {
                expected.last_stable.0 += i64::from(expected.last_stable == expected.end);
                expected.end = expected.end.next();
            }
        };
        match rebuild_from(&mut own, (&backup.log, end), append) {
            Ok(()) => check(&mut own, &expected, seed),
            Err(RebuildError::Merge(MergeError::NoCopy(_) | MergeError::Unproven(_)))
                if !is_covered =>
            {
                continue;
            }
            Err(error) => panic!("seed {seed}: {error}"),
        }
        repaired += 1;
    }
    assert!(repaired > seeds() / 6, "{repaired}");
}

#[test]
fn a_backup_of_another_history_is_refused() {
    for seed in 0..10 {
        let ([mut own, backup, _], _, mut random) = history(seed);
        own.damage(&mut random);
        let (offset, epoch) = (backup.log.log_end(), backup.log.latest_epoch());
        for (offset, epoch) in [(offset.next(), epoch), (offset, Some(LeaderEpoch(1)))] {
            let result = rebuild_from(&mut own, (&backup.log, BackupEnd { offset, epoch }), |_| {});
            assert!(matches!(result, Err(RebuildError::BackupDiffers)), "seed {seed}: {result:?}");
        }
    }
}

#[test]
fn a_log_without_its_last_segments_stays_damaged_only_after_the_end_of_its_backup() {
    let (mut whole, mut partial) = (0, 0);
    for seed in 0..seeds() / 3 {
        let ([mut own, mut backup, _], expected, mut random) = history(seed);
        let end = make_backup(&mut backup, &mut random);
        own.log.close_clean(own.fixture.now()).expect("close");
        // Its first segments may lack values whose successors are after the backup's end.
        let kept = if end.offset == expected.end { random.below(2) as usize } else { 0 };
        for (base, _) in own.log.segments().skip(kept) {
            own.fixture.sim.remove_file(&segment(base)).expect("remove");
        }
        if kept == 0 {
            own.fixture.sim.remove_dir_all(&Fixture::dir()).expect("remove");
            own.fixture.sim.create_dir_all(&Fixture::dir()).expect("create");
        }
        own.reopen();
        rebuild_from(&mut own, (&backup.log, end), |_| {})
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(View::of(&own.log).live, View::of(&backup.log).live, "seed {seed}");
        if end.offset == expected.end {
            assert!(own.log.is_writable(), "seed {seed}");
            whole += 1;
            continue;
        }
        let mut inspection = own.log.inspect(own.log.offsets_to_inspect()[0]).expect("inspect");
        inspection.advance(u64::MAX).expect("read");
        let ranges = own.log.finish_inspection(inspection).expect("inspect");
        assert_eq!(ranges[0].offsets(), end.offset..expected.end, "seed {seed}");
        partial += 1;
    }
    assert!(whole > 5 && partial > 5, "{whole} {partial}");
}
