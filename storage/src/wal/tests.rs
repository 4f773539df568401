//! The WAL against a model of its segments, with a power loss or an error at every step, and with damage.

mod cached_appends;
mod checkpoints;
mod set_aside;

use super::format::{CHUNK_BYTES, PAGE_BYTES, chunk_position};
use super::*;
use crate::fs::sim::{DiskError, FailedSyncReads, LostBlocks, OpMatcher, SimRandom};
use crate::fs::{File, OpenMode, SimFileSystem, SimOptions, bad_blocks};

const DIR: &str = "/data";
const SEGMENTS: usize = 3;

fn path(segment: usize) -> PathBuf {
    format!("{DIR}/topic-{segment}/00000000000000000000.log").into()
}

fn wal_path() -> PathBuf {
    Path::new(DIR).join(WAL_FILE)
}

fn contents(disk: &SimFileSystem, segment: usize) -> Vec<u8> {
    let file = disk.open(&path(segment), OpenMode::Read);
    file.map_or(Vec::new(), |file| file.read_bytes_at(0, usize::MAX).unwrap().into())
}

struct Fixture {
    disk: SimFileSystem,
    fs: Arc<dyn FileSystem>,
    wal: Arc<Wal>,
    files: Vec<Arc<dyn File>>,
    /// The bytes that must survive, and the segments that may have more because their change was cut short.
    durable: Vec<Vec<u8>>,
    changing: BTreeSet<usize>,
    random: SimRandom,
    seconds: u64,
    urgency: Urgency,
    logged: usize,
}

impl Fixture {
    fn new(seed: u64, options: SimOptions) -> Self {
        let disk = SimFileSystem::new(seed, options);
        let fs = WalFileSystem::new(Arc::new(disk.clone()), &[DIR.into()], |step| step());
        let wal = Arc::clone(fs.wals().next().unwrap());
        let files = (0..SEGMENTS).map(|segment| create(&*fs, segment).unwrap()).collect();
        disk.sync_disk(Path::new(DIR)).unwrap();
        let (durable, changing) = (vec![Vec::new(); SEGMENTS], BTreeSet::new());
        let random = SimRandom::new(seed);
        Self {
            disk,
            fs,
            wal,
            files,
            durable,
            changing,
            random,
            seconds: 0,
            urgency: Urgency::Periodic,
            logged: 0,
        }
    }

    /// A started WAL on a disk that loses everything unsynced.
    fn started(capacity: u64) -> Self {
        let options = SimOptions {
            keep_block_per_million: 0,
            capacity,
            trace_lines: 2_000,
            ..SimOptions::default()
        };
        let mut fixture = Self::new(1, options);
        fixture.tick(0).unwrap();
        fixture
    }

    /// The same with `count` segments.
    fn with_segments(count: usize) -> Self {
        let mut fixture = Self::started(u64::MAX);
        fixture
            .files
            .extend((SEGMENTS..count).map(|segment| create(&*fixture.fs, segment).unwrap()));
        fixture.durable.resize(count, Vec::new());
        fixture
    }

    fn tick(&mut self, seconds: u64) -> io::Result<()> {
        self.seconds += seconds;
        let settings = WalSettings {
            checkpoint_interval: Duration::from_secs(20),
            sync_interval: Duration::ZERO,
        };
        let now = MonoTime::from_start(Duration::from_secs(self.seconds));
        let (health, urgency) = (Arc::new(DirHealth::new(DIR.into())), self.urgency);
        self.wal.maintain(settings, &health, now, || Ok(self.random.next()), &|| urgency)
    }

    fn append(&mut self, segments: std::ops::Range<usize>, len: usize) -> io::Result<()> {
        let (bytes, mut appends) = (vec![1 + self.random.below(100) as u8; len], Vec::new());
        let parts = [IoSlice::new(&bytes)];
        self.changing.extend(segments.clone());
        for segment in segments.clone() {
            let (file, end) = (&self.files[segment], self.durable[segment].len() as u64);
            file.write_all_at(&parts, end)?;
            // Segment 1 stands for a log whose tail cache was evicted.
            let cached = if segment == 1 { Vec::new() } else { vec![bytes.clone().into()] };
            let range = Appended::at(end).extended(&parts);
            let file = file.wal_id().unwrap();
            appends.extend(range.map(|range| (segment, PendingAppend { file, range, cached })));
        }
        let numbered = appends.iter().map(|(segment, append)| (*segment, append));
        let commit = self.wal.commit(&self.wal.own_appends(numbered))?;
        self.logged += commit.durable.len();
        for segment in segments {
            if !commit.durable.contains(&segment) {
                self.files[segment].sync_data()?;
            }
            self.durable[segment].extend(&bytes);
            self.changing.remove(&segment);
        }
        Ok(())
    }

    /// Truncates, overwrites, replaces or deletes a segment, through other handles than the appending one.
    fn change(&mut self, segment: usize, kind: u64) -> io::Result<()> {
        let (fs, path, len) = (&*self.fs, path(segment), self.durable[segment].len());
        let dir = path.parent().unwrap();
        self.changing.insert(segment);
        self.durable[segment].truncate(if kind < 2 { len / 2 } else { 0 });
        match kind {
            0 => fs.open(&path, OpenMode::ReadWrite)?.set_len(len as u64 / 2)?,
            1 => {
                let bytes = vec![200; len - len / 2];
                let file = fs.open(&path, OpenMode::ReadWrite)?;
                file.write_all_at(&[IoSlice::new(&bytes)], len as u64 / 2)?;
                file.sync_data()?;
                self.durable[segment].extend(bytes);
            }
            2 => {
                let swap = path.with_extension("log.swap");
                self.files[segment] = fs.open(&swap, OpenMode::Create)?;
                fs.rename(&swap, &path).and_then(|()| fs.sync_dir(dir))?;
            }
            _ => {
                match kind {
                    3 => fs.remove_file(&path),
                    4 => fs.remove_dir_all(dir),
                    _ => fs.rename(dir, &dir.with_extension(self.random.next().to_string())),
                }?;
                self.files[segment] = create(fs, segment)?;
            }
        }
        self.files[segment].sync_data()?;
        self.changing.remove(&segment);
        Ok(())
    }

    fn run(&mut self) -> io::Result<()> {
        self.tick(0)?;
        for _ in 0..24 {
            let segment = self.random.below(SEGMENTS as u64) as usize;
            match self.random.below(24) {
                kind @ 0..6 => self.change(segment, kind),
                6 => self.tick(20),
                7 => self.wal.erase(),
                8 => self.tick(1),
                9 => self.wal.close().and_then(|()| self.tick(1)),
                10 => self.append(segment..segment + 1, 40_000),
                size => self.append(segment..SEGMENTS, size as usize * 101),
            }?;
        }
        Ok(())
    }

    fn check(&self, disk: &SimFileSystem, case: &str) {
        for (segment, durable) in self.durable.iter().enumerate() {
            let found = contents(disk, segment);
            assert!(found.starts_with(durable), "{case}: segment {segment} lost bytes");
            let is_exact = found.len() == durable.len() || self.changing.contains(&segment);
            assert!(is_exact, "{case}: segment {segment} got removed bytes back");
        }
    }

    /// The second crash shows that the replay has synced its writes.
    fn recover(&self, disk: &SimFileSystem, case: &str) {
        replay(disk, Path::new(DIR)).unwrap_or_else(|error| panic!("{case}: {error}"));
        disk.crash();
        self.check(disk, case);
    }
}

fn create(fs: &dyn FileSystem, segment: usize) -> io::Result<Arc<dyn File>> {
    let path = path(segment);
    fs.create_dir_all(path.parent().unwrap())?;
    let file = fs.open(&path, OpenMode::CreateNew)?;
    fs.sync_dir(path.parent().unwrap())?;
    fs.sync_dir(Path::new(DIR)).map(|()| file)
}

/// Runs each seed's operations once for each of their disk calls.
fn at_every_step(seeds: std::ops::Range<u64>, run: impl Fn(Fixture, u64, &str)) {
    for seed in seeds {
        let options = SimOptions {
            lost_blocks: [LostBlocks::Zeros, LostBlocks::Garbage][usize::from(seed % 4 == 0)],
            failed_sync_reads: [FailedSyncReads::AsOnDisk, FailedSyncReads::AsWritten]
                [seed as usize % 2],
            trace_lines: 0,
            ..SimOptions::default()
        };
        let mut whole = Fixture::new(seed, options);
        let first = whole.disk.calls();
        whole.run().unwrap();
        assert!(whole.logged > 0, "seed {seed}");
        for step in 0..=whole.disk.calls() - first {
            run(Fixture::new(seed, options), step, &format!("seed {seed}, step {step}"));
        }
    }
}

#[test]
fn a_power_loss_at_any_step_keeps_the_acknowledged_bytes_and_no_removed_ones() {
    at_every_step(0..4, |mut fixture, step, case| {
        fixture.disk.power_off_at(fixture.disk.calls() + step);
        let _interrupted = fixture.run();
        fixture.disk.crash();
        fixture.recover(&fixture.disk, case);
    });
}

#[test]
fn an_error_at_any_step_loses_nothing_even_if_a_checkpoint_follows() {
    for (seeds, error) in [(4..6, DiskError::Io), (6..8, DiskError::NoSpace)] {
        at_every_step(seeds, |mut fixture, step, case| {
            fixture.disk.fail_next(OpMatcher::any().after(step), error);
            let _failed = (fixture.run(), fixture.tick(20));
            fixture.disk.clear_faults();
            fixture.disk.kill_process();
            fixture.recover(&fixture.disk, case);
        });
    }
}

#[test]
fn no_change_to_a_segment_is_undone_by_a_replay() {
    for kind in 0..6 {
        let mut fixture = Fixture::started(u64::MAX);
        for _ in 0..2 {
            fixture.append(0..SEGMENTS, 1000).unwrap();
            fixture.change(1, kind).unwrap();
        }
        fixture.append(0..SEGMENTS, 10).unwrap();
        assert_eq!(fixture.logged, 3 * SEGMENTS, "change {kind}");
        fixture.disk.crash();
        fixture.recover(&fixture.disk, &format!("change {kind}"));
    }
}

/// Three commits of one page each, a truncation and a power loss.
fn crashed() -> Fixture {
    let mut fixture = Fixture::started(u64::MAX);
    (0..3).for_each(|_| fixture.append(0..SEGMENTS, 1000).unwrap());
    fixture.change(2, 0).unwrap();
    fixture.disk.crash();
    fixture
}

#[test]
fn a_replay_can_be_interrupted_at_any_step() {
    let fixture = crashed();
    let pending = |disk| pending_segments(disk, Path::new(DIR)).unwrap();
    assert_eq!(pending(&fixture.disk), BTreeSet::from([path(0), path(1)]));
    for step in 0.. {
        let disk = fixture.disk.fork(step);
        disk.power_off_at(disk.calls() + step);
        let is_complete = replay(&disk, Path::new(DIR)).is_ok();
        disk.crash();
        fixture.recover(&disk, &format!("step {step}"));
        if is_complete {
            return assert!(!disk.exists(&wal_path()).unwrap());
        }
    }
}

#[test]
fn damage_within_a_page_is_harmless_or_shows_in_the_segment() {
    let (fixture, mut shown) = (crashed(), 0);
    let flips = (0..7 * PAGE_BYTES).step_by(97).map(|at| at..at + 1);
    for range in flips.chain((0..7).map(|page| page * PAGE_BYTES..(page + 1) * PAGE_BYTES)) {
        let disk = fixture.disk.fork(0);
        disk.damage(&wal_path(), |bytes| {
            bytes[range.clone()].iter_mut().for_each(|byte| *byte ^= 4)
        })
        .unwrap();
        replay(&disk, Path::new(DIR)).unwrap();
        for (segment, durable) in fixture.durable.iter().enumerate() {
            let found = contents(&disk, segment);
            assert_eq!(found.len(), durable.len(), "{range:?}");
            for (found, _) in found.chunks(1000).zip(durable.chunks(1000)).filter(|(a, b)| a != b) {
                assert!(segment < 2 && found == [bad_blocks::FILLER; 1000], "{range:?}");
                shown += 1;
            }
        }
    }
    assert!(shown > 0);
}

#[test]
fn damage_that_hides_entries_stops_the_replay() {
    let damages: [fn(&mut Vec<u8>); 4] = [
        Vec::clear,
        |bytes| bytes[..2 * PAGE_BYTES].fill(0),
        |bytes| bytes[2 * PAGE_BYTES..4 * PAGE_BYTES].fill(0),
        |bytes| bytes.truncate(5 * PAGE_BYTES),
    ];
    for damage in damages {
        let Fixture { disk, .. } = crashed();
        disk.damage(&wal_path(), damage).unwrap();
        assert!(matches!(replay(&disk, Path::new(DIR)), Err(ReplayError::Damaged)));
        assert!(disk.exists(&wal_path()).unwrap());
    }
}

#[test]
fn a_missing_wal_stops_the_replay_until_its_marker_is_deleted() {
    let Fixture { disk, .. } = crashed();
    disk.remove_file(&wal_path()).unwrap();
    assert!(matches!(replay(&disk, Path::new(DIR)), Err(ReplayError::Damaged)));
    assert!(matches!(pending_segments(&disk, Path::new(DIR)), Err(ReplayError::Damaged)));
    disk.remove_file(&Path::new(DIR).join(crate::file_name::WAL_MARKER_FILE)).unwrap();
    replay(&disk, Path::new(DIR)).unwrap();
}

#[test]
fn a_wal_from_an_earlier_copy_of_the_directory_is_not_replayed() {
    let mut fixture = Fixture::started(u64::MAX);
    fixture.append(0..SEGMENTS, 1000).unwrap();
    let open = |disk: &SimFileSystem| disk.open(&wal_path(), OpenMode::Create).unwrap();
    let earlier = open(&fixture.disk).read_bytes_at(0, usize::MAX).unwrap();
    fixture.change(1, 4).unwrap();
    fixture.append(0..SEGMENTS, 10).unwrap();
    fixture.wal.close().unwrap();
    open(&fixture.disk).write_all_at(&[IoSlice::new(&earlier)], 0).unwrap();
    fixture.recover(&fixture.disk, "an earlier copy");
}

#[test]
fn a_full_wal_leaves_syncs_to_the_segments_and_reuses_its_space() {
    let mut fixture = Fixture::started(2 * CHUNK_BYTES as u64 * DISK_SHARE_DIVISOR);
    for round in 1..=3 {
        (0..6).for_each(|_| fixture.append(0..SEGMENTS, 30_000).unwrap());
        assert_eq!(fixture.logged, round * 4 * SEGMENTS, "a chunk holds two commits");
        let fallbacks = fixture.wal.status().fallback_appends(FallbackCause::LogFull);
        assert_eq!(fallbacks as usize, round * 2 * SEGMENTS);
        let reported = [(); 2].map(|()| fixture.wal.take_fallback());
        assert_eq!(reported, [Some(FallbackCause::LogFull), None]);
        if round == 1 { fixture.tick(1) } else { fixture.change(0, 0) }.unwrap();
        let disk = fixture.disk.fork(0);
        disk.crash();
        assert_eq!(
            disk.open(&wal_path(), OpenMode::Read).unwrap().len().unwrap(),
            chunk_position(2)
        );
        fixture.recover(&disk, &format!("round {round}"));
    }
}

#[test]
fn segments_are_complete_without_the_file_after_closing() {
    let mut fixture = Fixture::started(u64::MAX);
    fixture.append(0..SEGMENTS, 1000).unwrap();
    fixture.wal.close().unwrap();
    assert!(!fixture.disk.exists(&wal_path()).unwrap());
    fixture.disk.crash();
    fixture.check(&fixture.disk, "closed");
}

#[test]
fn only_live_segments_of_topics_have_entries() {
    let name = |dir| format!("{dir}/00000000000000000000.log");
    assert!(format::is_segment(&name("a.b-0")));
    for other in
        [name(".."), name(""), name("a-0/../b-0"), name("__cluster_metadata-0"), "a-0/x".into()]
    {
        assert!(!format::is_segment(&other), "{other}");
    }
}
