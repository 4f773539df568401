//! Rebuilds logs from replicas of a random history, which are compacted and damaged independently.
//!
//! `OTTLA_REBUILD_SEEDS=100000` sets how many histories to run. A failure names its seed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchHeader, BatchIter, ControlType, EndTxnMarker, HEADER};
use ottla_storage::checkpoint::CheckpointKind;
use ottla_storage::fs::sim::{SimOptions, SimRandom};
use ottla_storage::fs::{FileSystem as _, OpenMode};
use ottla_storage::{
    CleanupPolicy, LogResources, LogSettings, MergeError, MinOneBatch, OpenContext, PartitionLog,
    RebuildError, RebuildOptions, Shutdown, TieredRange,
};

use super::fixture::{Fixture, build, plain};
use super::model::Record;

mod backups;
mod truncations;

const FUTURE: &str = "/data/topic-0.future";
const OLD: &str = "/data/topic-0.delete";

struct Replica {
    fixture: Fixture,
    log: PartitionLog,
}

impl Replica {
    fn new(seed: u64, segment_bytes: u32) -> Self {
        let settings = LogSettings {
            segment_bytes,
            cleanup: CleanupPolicy::Compact,
            ..LogSettings::default()
        };
        let fixture = Fixture::new(seed, SimOptions::default(), settings);
        Self { log: fixture.create(), fixture }
    }

    /// Each cleaning is past the delete horizons that the one before has set.
    fn clean(&mut self, times: u64) {
        for _ in 0..times {
            self.fixture.millis += 1_000;
            self.log.flush_now().expect("flush");
            self.fixture.clean(&mut self.log, Offset::ZERO).expect("clean");
        }
    }

    /// Damages a closed segment while the log is closed.
    fn damage(&mut self, random: &mut SimRandom) {
        let Self { fixture, log } = self;
        let index = random.below(log.segment_count() as u64 - 1) as usize;
        let (base, size) = log.segments().nth(index).expect("a segment");
        let (path, at) = (segment(base), random.below(size) as usize);
        log.close_clean(fixture.now()).expect("close");
        fixture.checkpoint(CheckpointKind::RecoveryPoint, log.log_end()).expect("checkpoint");
        let damaged = match random.below(6) {
            0 => fixture.sim.remove_file(&path),
            1 => fixture.sim.damage(&path, |bytes| bytes.truncate(at)),
            2 => fixture.sim.damage(&path, |bytes| bytes[at..].fill(0xee)),
            _ => fixture.sim.damage(&path, |bytes| bytes[at] ^= 0x40),
        };
        damaged.expect("damage");
        self.reopen();
    }

    fn reopen(&mut self) {
        let Self { fixture, log } = self;
        fixture.sim.sync_dir(&Fixture::dir()).expect("sync");
        let context = OpenContext {
            shutdown: Shutdown::Clean,
            recovery_point: log.log_end(),
            ..OpenContext::new(fixture.now(), LogResources::new(16, 1 << 16))
        };
        (*log, _) =
            PartitionLog::open(fixture.fs(), Fixture::dir(), fixture.settings.clone(), &context)
                .expect("open");
        let _recorded = log.first_damage(Offset::ZERO);
    }

    fn segment_files(&self) -> BTreeMap<String, Bytes> {
        let (sim, dir) = (&self.fixture.sim, Fixture::dir());
        let entries = sim.list(&dir).expect("list").into_iter();
        let files = entries.filter(|entry| entry.name.ends_with(".log")).map(|entry| {
            let file = sim.open(&dir.join(&entry.name), OpenMode::Read).expect("open");
            (entry.name, file.read_bytes_at(0, entry.len as usize).expect("read"))
        });
        files.collect()
    }
}

fn segment(base: Offset) -> PathBuf {
    Fixture::dir().join(format!("{:020}.log", base.0))
}

/// A batch of the plain producer 0, or a batch or marker of one of the transactional producers 1 and 2.
fn next_batch(random: &mut SimRandom, producers: &mut [(i32, bool); 3], step: u64) -> Bytes {
    let id = random.below(3) as usize;
    let ((sequence, is_open), producer) = (&mut producers[id], ProducerId(id as i64));
    if *is_open && random.below(3) > 0 {
        *is_open = false;
        let kind = if random.below(2) == 0 { ControlType::Abort } else { ControlType::Commit };
        let marker = EndTxnMarker { kind, coordinator_epoch: 0 };
        return marker.batch(producer, ProducerEpoch(0), Timestamp(1_000_000)).expect("a marker");
    }
    let records = (0..=random.below(2)).map(|_| Record {
        timestamp: 1_000_000,
        // Keys fall out of use, or later records would hide a wrong result.
        key: vec![(step / 3 + random.below(6)) as u8],
        value: (random.below(5) > 1).then(|| vec![step as u8]),
    });
    let (records, mut builder) = (records.collect::<Vec<_>>(), plain());
    if id > 0 {
        builder = builder.with_producer(producer, ProducerEpoch(0), *sequence).with_transactional();
        (*sequence, *is_open) = (*sequence + records.len() as i32, true);
    }
    build(builder, &records)
}

/// Three replicas, and what a client must see on each.
fn history(seed: u64) -> ([Replica; 3], View, SimRandom) {
    let mut random = SimRandom::new(seed);
    let mut all = [0; 4].map(|_| Replica::new(seed, 250 + random.below(500) as u32));
    let (mut producers, last_cleanings) = ([(0, false); 3], [0; 3].map(|_| random.below(80)));
    for step in 0..50 {
        let batch = next_batch(&mut random, &mut producers, step);
        let header = BatchHeader::parse(&batch).expect("a header");
        let head = header.encode_at(all[0].log.log_end(), LeaderEpoch(step as i32 / 9));
        let batch = [&head[..], &batch[HEADER..]].concat().into();
        for Replica { fixture, log } in &mut all {
            log.append_as_follower(&batch, fixture.now()).expect("append");
            log.on_high_watermark(log.log_end());
        }
        for (replica, last) in all.iter_mut().zip(last_cleanings) {
            if step < last && random.below(12) == 0 {
                replica.clean(1 + random.below(3));
            }
        }
    }
    let [replicas @ .., uncompacted] = all;
    (replicas, View::of(&uncompacted.log), random)
}

#[derive(PartialEq, Debug)]
struct View {
    /// The offset of each key's value, if the open transactions commit.
    live: BTreeMap<Vec<u8>, Offset>,
    end: Offset,
    last_stable: Offset,
    epochs: Vec<Option<LeaderEpoch>>,
    last_batches: BTreeMap<ProducerId, Option<Offset>>,
}

impl View {
    fn of(log: &PartitionLog) -> Self {
        let (end, mut live) = (log.log_end(), BTreeMap::new());
        let aborted = log.aborted_transactions(Offset::ZERO, end).expect("the index");
        let read = log.read(log.log_start(), u32::MAX, end, MinOneBatch::Yes).expect("read");
        assert_eq!(read.next_offset, end);
        for batch in BatchIter::new(&read.to_bytes().expect("read")) {
            let batch = batch.expect("a batch");
            let header = batch.header();
            let is_aborted = aborted.iter().any(|txn| {
                txn.producer_id == header.producer_id
                    && (txn.first_offset..txn.last_offset).contains(&header.base_offset)
            });
            if is_aborted || header.attributes.is_control() {
                continue;
            }
            for record in &batch.records(1 << 20).expect("records") {
                let record = record.expect("a record");
                let key = record.key.expect("a key").to_vec();
                match record.value {
                    Some(_) => live.insert(key, record.offset),
                    None => live.remove(&key),
                };
            }
        }
        let producers = log.producers().iter();
        Self {
            epochs: live.values().chain([&end]).map(|at| log.epochs().epoch_at(*at)).collect(),
            live,
            end,
            last_stable: log.last_stable(end),
            last_batches: producers
                .map(|(id, entry)| (id, entry.last_batch().map(|batch| batch.last_offset)))
                .collect(),
        }
    }
}

/// Rebuilds the first replica. `responds` runs before each read of another.
fn rebuild(
    replicas: &mut [Replica],
    responds: impl FnMut(&mut Replica) -> bool,
) -> Result<(), RebuildError> {
    rebuild_after_purge(replicas, Offset::ZERO, responds)
}

fn rebuild_after_purge(
    replicas: &mut [Replica],
    purged: Offset,
    mut responds: impl FnMut(&mut Replica) -> bool,
) -> Result<(), RebuildError> {
    let (now, zero) = (replicas[0].fixture.now(), Offset::ZERO);
    let mut options = RebuildOptions {
        sources: replicas.len(),
        purged: Some(purged),
        deleted_below: zero,
        backup: None,
    };
    let mut rebuild = replicas[0].log.begin_rebuild(FUTURE.into(), options, now)?;
    while let Some((index, request)) = rebuild.wanted() {
        let is_up = index == 0 || responds(&mut replicas[index]);
        let read = replicas[index].log.locate_intact(&request)?.read()?;
        match rebuild.supply(is_up.then_some(read), now) {
            Err(RebuildError::Deleted(start)) => {
                drop(rebuild);
                options.deleted_below = start;
                rebuild = replicas[0].log.begin_rebuild(FUTURE.into(), options, now)?;
            }
            supplied => supplied?,
        }
    }
    let (end, log) = (replicas[0].log.stored_end(), &mut replicas[0].log);
    while rebuild.append_tail(log.locate_intact(&rebuild.tail_request(end))?.read()?, end, now)? {}
    let new = log.finish_rebuild(rebuild, now)?;
    log.replace_with(new, OLD.as_ref(), now)
        .or(Err(RebuildError::Unfit("the swap failed")))?
        .remove();
    log.on_high_watermark(log.log_end());
    Ok(())
}

fn seeds() -> u64 {
    std::env::var("OTTLA_REBUILD_SEEDS").map_or(300, |text| text.parse().expect("a number"))
}

fn check(replica: &mut Replica, expected: &View, seed: u64) {
    assert_eq!(&View::of(&replica.log), expected, "seed {seed}");
    replica.clean(seed % 4);
    assert_eq!(&View::of(&replica.log), expected, "seed {seed}, after further cleanings");
}

#[test]
fn damaged_replicas_rebuild_each_other_without_a_change_that_clients_see() {
    let (mut repaired, mut unproven) = (0, 0);
    for seed in 0..seeds() {
        let (mut replicas, expected, mut random) = history(seed);
        let replicas = &mut replicas[..if seed % 5 == 0 { 2 } else { 3 }];
        replicas.iter_mut().for_each(|replica| replica.damage(&mut random));
        for round in 0..replicas.len() {
            let before = replicas[0].segment_files();
            match rebuild(replicas, |_| true) {
                Ok(()) => check(&mut replicas[0], &expected, seed),
                // After the first round, one replica is intact.
                Err(RebuildError::Merge(
                    error @ (MergeError::NoCopy(_) | MergeError::Unproven(_)),
                )) if round == 0 => {
                    unproven += u64::from(matches!(error, MergeError::Unproven(_)));
                    assert!(replicas[0].segment_files() == before, "seed {seed}");
                    break;
                }
                Err(error) => panic!("seed {seed}, round {round}: {error}"),
            }
            repaired += u64::from(round == 0);
            replicas.rotate_left(1);
        }
    }
    assert!(repaired > seeds() / 2 && unproven > 0, "{repaired} repaired, {unproven} unproven");
}

#[test]
fn a_source_that_compacts_or_dies_meanwhile_leaves_the_old_log_or_a_right_one() {
    let (mut changed, mut died) = (0, 0);
    for seed in 0..seeds() {
        let (mut replicas, expected, mut random) = history(seed);
        replicas[0].damage(&mut random);
        let before = replicas[0].segment_files();
        let result = rebuild(&mut replicas[..2], |source| {
            source.clean(if random.below(4) == 0 { 3 } else { 0 });
            random.below(6) > 0
        });
        match result {
            Ok(()) => {
                check(&mut replicas[0], &expected, seed);
                continue;
            }
            Err(RebuildError::Changed) => changed += 1,
            Err(RebuildError::Merge(MergeError::NoCopy(_) | MergeError::Unproven(_))) => died += 1,
            Err(error) => panic!("seed {seed}: {error}"),
        }
        assert!(replicas[0].segment_files() == before, "seed {seed}");
        assert!(!replicas[0].fixture.sim.exists(FUTURE.as_ref()).expect("exists"), "seed {seed}");
    }
    assert!(changed > 0 && died > 0, "{changed} {died}");
}

#[test]
fn an_undamaged_source_is_enough_after_it_has_deleted_its_first_segments() {
    let mut shortened = 0;
    for seed in 0..seeds() / 3 {
        let (mut replicas, mut expected, mut random) = history(seed);
        replicas[0].damage(&mut random);
        let start = Offset(random.below(expected.last_stable.0 as u64 + 1) as i64);
        let Replica { fixture, log } = &mut replicas[1];
        log.flush_now().expect("flush");
        log.advance_log_start(start).expect("trim");
        log.delete_old_segments(fixture.now(), start).expect("delete");
        rebuild(&mut replicas[..2], |_| true)
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let log = &replicas[0].log;
        assert!(log.log_start() <= start, "seed {seed}");
        expected.live.retain(|_, offset| *offset >= log.log_start());
        assert_eq!(View::of(log).live, expected.live, "seed {seed}");
        shortened += u64::from(log.log_start() > Offset::ZERO);
    }
    assert!(shortened > seeds() / 30, "{shortened}");
}

#[test]
fn power_loss_at_any_call_of_a_rebuild_leaves_the_old_log_or_the_new_one() {
    let (mut old, mut new) = (0, 0);
    for call in 0.. {
        let (mut replicas, expected, mut random) = history(7);
        replicas[0].damage(&mut random);
        let (sim, before) = (replicas[0].fixture.sim.clone(), replicas[0].segment_files());
        sim.power_off_at(sim.calls() + call);
        let is_done = rebuild(&mut replicas, |_| true).is_ok();
        sim.crash();
        // As the broker does at startup.
        if !sim.exists(&Fixture::dir()).expect("exists") {
            sim.rename(FUTURE.as_ref(), &Fixture::dir()).expect("rename");
        }
        if !is_done && replicas[0].segment_files() == before {
            old += 1;
            assert!(old < 5_000, "the rebuild never succeeds");
            continue;
        }
        let (mut log, report) = replicas[0].fixture.open(Shutdown::Unclean).expect("open");
        log.on_high_watermark(log.log_end());
        assert_eq!((report.damage, View::of(&log)), (None, expected), "call {call}");
        new += 1;
        if is_done {
            break;
        }
    }
    assert!(old > 30 && new > 1, "{old} {new}");
}

#[test]
fn a_rebuilt_log_knows_where_a_transaction_began_in_tiered_storage() {
    let (id, epoch, first) = (ProducerId(1), ProducerEpoch(0), Offset(1));
    let record = Record { timestamp: 1_000_000, key: vec![0], value: Some(vec![0]) };
    let begin = build(plain().with_producer(id, epoch, 0).with_transactional(), &[record]);
    let abort = EndTxnMarker { kind: ControlType::Abort, coordinator_epoch: 0 };
    let abort = abort.batch(id, epoch, Timestamp(1_000_000)).expect("a marker");
    let mut replicas = [0; 2].map(|_| Replica::new(0, 1_000));
    for Replica { fixture, log } in &mut replicas {
        for batch in [&begin, &abort] {
            let head = BatchHeader::parse(batch)
                .expect("a header")
                .encode_at(log.log_end(), LeaderEpoch(0));
            log.append_as_follower(&[&head[..], &batch[HEADER..]].concat().into(), fixture.now())
                .expect("append");
            log.roll(fixture.now()).expect("roll");
        }
        log.advance_log_start(first).expect("trim");
        log.set_tiered_range(Some(TieredRange { start: Offset::ZERO, uploaded: first }));
        log.flush_now().expect("flush");
        log.delete_old_segments(fixture.now(), log.log_end()).expect("delete");
    }
    let Replica { fixture, log } = &mut replicas[0];
    assert_eq!(log.segment_count(), 2);
    fixture.sim.damage(&segment(first), |bytes| bytes[HEADER] ^= 0x40).expect("damage");
    let _recorded = log.first_damage(first);
    rebuild_after_purge(&mut replicas, first, |_| true).expect("rebuild");
    let aborted = replicas[0].log.aborted_transactions(first, first).expect("the index");
    assert_eq!(Vec::from_iter(aborted.iter().map(|txn| txn.first_offset)), [Offset::ZERO]);
}
