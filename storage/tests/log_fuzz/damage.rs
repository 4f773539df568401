//! Histories that end with corruption at one position of one file: a bit flip, truncation, zeros or swapped
//! bytes.

use std::path::Path;

use ottla_protocol::model::Offset;
use ottla_storage::file_name::SEGMENT_SEALS;
use ottla_storage::fs::{DirEntry, FileSystem, OpenMode, SimFileSystem};
use ottla_storage::{MinOneBatch, RecoveryReport, Shutdown, UnsyncedDamage, seal};

use crate::driver::History;
use crate::model::Model;

const DIR: &str = "/data/topic-0";

/// The kinds of corruption: a flipped bit, a truncation, zeros, and swapped bytes.
const KINDS: [&str; 4] = ["a flip", "a cut", "zeros", "a swap"];

/// Runs a history, corrupts a file and opens the log. The log must return correct data or report the damage.
pub(crate) fn history(mut history: History) {
    let Some(intact) = IntactLog::after(&mut history) else { return };
    for _ in 0..5 {
        let files = intact.files();
        if files.is_empty() {
            return;
        }
        let disk_seed = history.random.next();
        let file = &files[history.random.below(files.len() as u64) as usize];
        let at = history.random.below(file.1.len() as u64) as usize;
        let (kind, bit) = (history.random.below(4) as usize, history.random.below(8));
        intact.corrupt(&mut history, file, Corruption { disk_seed, at, kind, bit });
    }
}

/// Corrupts each of the last bytes of the last two files of every kind in turn, and returns the file names.
/// Returns `None` after a recent truncation, because recovery scans from the truncation offset until the log
/// has grown back.
pub(crate) fn corrupt_every_byte(mut history: History) -> Option<Vec<String>> {
    const LAST: usize = 200;
    let intact = IntactLog::after(&mut history).filter(|log| !log.was_truncated())?;
    let files = intact.files();
    for (index, file) in files.iter().enumerate() {
        let kind = file.0.trim_start_matches(|c: char| c.is_ascii_digit());
        if files[index..].iter().filter(|(name, _)| name.ends_with(kind)).count() > 2 {
            continue;
        }
        for at in file.1.len().saturating_sub(LAST)..file.1.len() {
            for kind in 0..KINDS.len() {
                let corruption = Corruption { disk_seed: at as u64, at, kind, bit: at as u64 % 8 };
                let (report, end) = intact.corrupt(&mut history, file, corruption);
                assert_eq!(report.torn, None, "all of it was synced");
                let reported = report.damage.is_some() || end == intact.model.end;
                assert!(reported, "the log is shorter, but no damage is reported: {report:?}");
            }
        }
    }
    Some(files.into_iter().map(|(name, _)| name).collect())
}

/// The position and kind of one corruption.
struct Corruption {
    /// The seed of the disk.
    disk_seed: u64,
    at: usize,
    kind: usize,
    bit: u64,
}

/// A log on a disk without faults, closed after its history.
struct IntactLog {
    fs: SimFileSystem,
    model: Model,
    shutdown: Shutdown,
}

impl IntactLog {
    /// Returns `None` if the disk failed during the history.
    fn after(history: &mut History) -> Option<Self> {
        for _ in 0..20 + history.random.below(40) {
            history.step();
        }
        history.cancel_power_off();
        let now = history.now();
        let clean = history.random.chance(300_000);
        let flushed = match history.log.as_mut().unwrap() {
            log if clean => log.close_clean(now),
            log => log.flush_now(),
        };
        if flushed.is_err() || history.fs.exists(Path::new("/data")).is_err() {
            return None;
        }
        let log = history.log.take().unwrap();
        history.recovery_point = log.recovery_point();
        if history.compacts() {
            // The model does not know how the records below the log start offset were compacted.
            history.log_start = log.log_start();
        }
        let shutdown = if clean { Shutdown::Clean } else { Shutdown::Unclean };
        Some(Self { fs: history.fs.clone(), model: history.model.clone(), shutdown })
    }

    /// Whether the seal file records a truncation from which the log has not grown back.
    fn was_truncated(&self) -> bool {
        self.files()
            .iter()
            .filter(|(name, _)| name == SEGMENT_SEALS)
            .any(|(_, bytes)| seal::parse(bytes).truncated_at.is_some())
    }

    /// The log's non-empty files.
    fn files(&self) -> Vec<(String, Vec<u8>)> {
        let entries = self.fs.list(Path::new(DIR)).unwrap().into_iter();
        let read = |entry: DirEntry| {
            let file = self.fs.open(&Path::new(DIR).join(&entry.name), OpenMode::Read).unwrap();
            (entry.name, file.read_bytes_at(0, 1 << 20).unwrap().to_vec())
        };
        entries.filter(|entry| entry.len > 0).map(read).collect()
    }

    /// Applies one corruption to a fresh copy of the intact disk, and checks the log.
    fn corrupt(
        &self,
        history: &mut History,
        (name, intact): &(String, Vec<u8>),
        corruption: Corruption,
    ) -> (RecoveryReport, Offset) {
        let Corruption { disk_seed, at, kind, bit } = corruption;
        history.fs = self.fs.fork(disk_seed);
        history.model = self.model.clone();
        let corrupt = |bytes: &mut Vec<u8>| match kind {
            // The durable content may be shorter than the cached content.
            _ if at >= bytes.len() => {}
            0 => bytes[at] ^= 1 << bit,
            1 => bytes.truncate(at),
            2 => bytes.iter_mut().skip(at).take(64).for_each(|byte| *byte = 0),
            _ => bytes.swap(at, at / 2),
        };
        history.fs.damage(&Path::new(DIR).join(name), corrupt).unwrap();
        let what = format!("{} at {at} of {name}", KINDS[kind]);
        let found = check(history, self.shutdown, name, &what, intact);
        history.log = None;
        found
    }
}

fn check(
    history: &mut History,
    shutdown: Shutdown,
    name: &str,
    what: &str,
    intact: &[u8],
) -> (RecoveryReport, Offset) {
    let (log, report) = history.open(shutdown, UnsyncedDamage::Report);
    let end = log.log_end();
    log.validate().unwrap();
    // Without its later records, the seal file makes a segment that was compacted look shortened.
    let is_reported =
        report.damage.is_some() || (name == SEGMENT_SEALS && !log.known_damage().is_empty());
    if is_reported || name.ends_with(".log") {
        // The data before the damage is correct. Where only headers were checked, the consumer's CRC check
        // detects it.
        let mut at = log.log_start();
        while at < end {
            let Ok(read) = log.read(at, 700, end, MinOneBatch::Yes) else { break };
            let Ok(bytes) = read.to_bytes() else { break };
            let mut wrong = false;
            for batch in ottla_protocol::records::BatchIter::new(&bytes) {
                let Ok(batch) = batch else {
                    wrong = true;
                    break;
                };
                let known = history
                    .model
                    .batches
                    .iter()
                    .find(|known| known.base() == batch.header().base_offset);
                let same = known.is_some_and(|known| known.bytes == batch.bytes());
                wrong |= !same;
                let noticed = batch.check_crc().is_err() || outside_crc(intact, &batch);
                assert!(same || noticed || report.damage.is_some(), "{what}: not noticed");
            }
            if wrong || read.next_offset <= at {
                break;
            }
            at = read.next_offset;
        }
        // A lookup that fails on damaged batches must fail again when it is repeated.
        let now = history.now();
        let latest = [0, 1].map(|_| log.offset_of_max_timestamp().is_ok());
        let old = [0, 1].map(|_| log.retention_end(now, end).is_ok());
        assert!(latest != [false, true] && old != [false, true], "{what}: {latest:?} {old:?}");
        return (report, end);
    }
    assert_eq!(end, history.model.end, "{what}: {report:?}");
    history.model.start = log.log_start();
    history.log = Some(log);
    if let Err(difference) = history.difference() {
        panic!("{what}: {difference}");
    }
    (report, end)
}

/// The CRC does not cover the base offset and leader epoch. In synced data nothing checks them before a
/// consumer reads them. `ottla log verify` detects such damage.
fn outside_crc(intact: &[u8], batch: &ottla_protocol::records::Batch<'_>) -> bool {
    let covered = &batch.bytes()[16..];
    intact.windows(covered.len()).any(|there| there == covered)
}
