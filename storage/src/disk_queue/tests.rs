//! Tests of the disk queue, over files whose write-back advances a clock.

use std::io::{self, IoSlice};
use std::ops::Range;

use super::*;

const MIB: u64 = 1 << 20;
const PRODUCER: Writer = Writer::Producer { compacted_bytes: 0 };

/// A disk of 20 MB/s.
#[derive(Debug, Default)]
struct Disk {
    micros: AtomicU64,
    in_flight: AtomicU64,
    /// The bytes in flight whenever a write-back was awaited.
    queues: Mutex<Vec<u64>>,
}

#[derive(Debug)]
struct DirtyFile {
    disk: Arc<Disk>,
    unwritten: Mutex<Range<u64>>,
    /// Appended for each byte that is written back.
    growth: u64,
    is_supported: bool,
}

impl File for DirtyFile {
    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        unreachable!("the queue only writes back")
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        unreachable!("the queue only writes back")
    }

    fn len(&self) -> io::Result<u64> {
        unreachable!("the queue only writes back")
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        unreachable!("the queue only writes back")
    }

    fn sync_data(&self) -> io::Result<()> {
        unreachable!("the queue only writes back")
    }

    fn unwritten(&self) -> Range<u64> {
        self.unwritten.lock().clone()
    }

    fn start_write_back(&self, range: Range<u64>) -> bool {
        let mut unwritten = self.unwritten.lock();
        if self.is_supported && range.start == unwritten.start {
            *unwritten = range.end..unwritten.end + self.growth * len(&range);
        }
        self.disk.in_flight.fetch_add(len(&range), Ordering::SeqCst);
        self.is_supported
    }

    fn await_write_back(&self, range: Range<u64>) {
        self.disk.queues.lock().push(self.disk.in_flight.fetch_sub(len(&range), Ordering::SeqCst));
        self.disk.micros.fetch_add(len(&range) / 20, Ordering::SeqCst);
    }
}

fn queue_with_disk() -> (Arc<DiskQueue>, Arc<Disk>) {
    let disk = Arc::new(Disk::default());
    let timed = Arc::clone(&disk);
    let now = move || Duration::from_micros(timed.micros.load(Ordering::SeqCst));
    (DiskQueue::new(Some(Arc::new(move || MonoTime::from_start(now())))), disk)
}

fn dirty(disk: &Arc<Disk>, bytes: u64) -> DirtyFile {
    let (disk, unwritten) = (Arc::clone(disk), Mutex::new(0..bytes));
    DirtyFile { disk, unwritten, growth: 0, is_supported: true }
}

fn is_admitted(waiter: &Waiter) -> bool {
    waiter.poll_admitted(&Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn a_commit_finds_one_short_step_ahead_of_it() {
    let (queue, disk) = queue_with_disk();
    let files = [30 * MIB, 100, 0, 20 * MIB].map(|bytes| dirty(&disk, bytes));
    assert!(queue.write_back(Priority::Appends, &files.each_ref().map(|file| file as &dyn File)));
    let queues = disk.queues.lock();
    assert!(queues.iter().all(|bytes| *bytes <= MIB), "{queues:?}");
    assert!(queues[4..].iter().all(|bytes| *bytes <= 320_000), "16 ms of the disk: {queues:?}");
    assert!(files.iter().map(|file| len(&file.unwritten())).sum::<u64>() <= 301_000);
}

#[test]
fn a_small_flush_is_left_to_its_sync() {
    let (queue, disk) = queue_with_disk();
    assert!(!queue.write_back(Priority::Appends, &[&dirty(&disk, MIB / 2)]));
}

#[test]
fn write_back_ends_if_appends_outrun_it_or_the_system_lacks_it() {
    let (queue, disk) = queue_with_disk();
    let growing = DirtyFile { growth: 2, ..dirty(&disk, 5 * MIB) };
    assert!(queue.write_back(Priority::Appends, &[&growing]));
    assert!(growing.unwritten().start < 11 * MIB);
    let unsupported = DirtyFile { is_supported: false, ..dirty(&disk, 5 * MIB) };
    assert!(!queue.write_back(Priority::Appends, &[&unsupported]));
}

#[test]
fn background_work_advances_beside_a_backlog_and_a_commit_that_hangs() {
    let (queue, disk) = queue_with_disk();
    queue.on_flush_requested(100 * MIB);
    let background = Priority::Background(Work::Other);
    let _commit = queue.begin_commit();
    let _other = queue.begin_step(background);
    let file = dirty(&disk, 2 * MIB);
    assert!(queue.write_back(background, &[&file]));
    assert!(len(&file.unwritten()) <= MIB);
}

#[test]
fn a_limit_holds_heavy_producers_on_an_idle_disk_until_the_reports_end() {
    let (queue, disk) = queue_with_disk();
    let pass = |seconds: u64| disk.micros.fetch_add(seconds * 1_000_000, Ordering::SeqCst);
    for _ in 0..3 {
        queue.report_catch_up(ottla_protocol::model::NodeId(2), MIB, MIB);
        queue.count_heavy_write(MIB, false);
        drop(queue.enqueue(PRODUCER, 0));
        queue.on_flush_requested(MIB);
        queue.on_flushed(MIB);
        pass(1);
    }
    assert!(queue.must_wait(MIB) && !queue.must_wait(LIGHT_BYTES_MAX));
    let first = queue.enqueue(PRODUCER, 3 * MIB);
    let mut second = queue.enqueue(PRODUCER, MIB);
    assert!(is_admitted(&first) && !is_admitted(&second));
    assert!(is_admitted(&queue.enqueue(Writer::Follower, 1)));
    pass(3);
    second.recheck();
    assert!(is_admitted(&second) && !queue.must_wait(MIB));
}

#[test]
fn a_background_read_counts_only_the_disk_time_that_it_needed() {
    let (queue, disk) = queue_with_disk();
    let millis_after = |micros| {
        let read = || disk.micros.fetch_add(micros, Ordering::SeqCst);
        queue.run_in_background(Work::Other, 2 * MIB, read);
        queue.state.lock().pauses[Work::Other as usize].as_millis()
    };
    assert_eq!([200, 10_000, 5_000_000].map(millis_after), [0, 40, 120]);
}

#[test]
fn heavy_writes_wait_for_room_and_light_ones_never_do() {
    let queue = DiskQueue::new(None);
    queue.fix_limit(Some(2 * MIB));
    assert!(!queue.must_wait(100 * MIB), "a write of any size passes an idle disk");
    queue.on_flush_requested(2 * MIB);
    assert!(queue.must_wait(LIGHT_BYTES_MAX + 1) && !queue.must_wait(LIGHT_BYTES_MAX));
    let waiters = [MIB; 3].map(|bytes| queue.enqueue(PRODUCER, bytes));
    assert_eq!(waiters.each_ref().map(is_admitted), [false; 3]);
    queue.on_flushed(2 * MIB);
    assert_eq!(waiters.each_ref().map(is_admitted), [true, true, false]);
    assert!(queue.must_wait(MIB), "no write overtakes one that waits");
    queue.on_flush_requested(MIB);
    queue.on_flushed(MIB);
    assert!(is_admitted(&waiters[2]) && !queue.must_wait(MIB));
    assert_eq!(queue.status().waits, 3);
}

#[test]
fn a_write_that_never_happens_blocks_nobody() {
    let queue = DiskQueue::new(None);
    queue.fix_limit(Some(MIB));
    let [_rejected, mut next, cancelled] = [MIB; 3].map(|n| queue.enqueue(PRODUCER, n));
    assert!(!is_admitted(&next));
    next.recheck();
    assert!(is_admitted(&next) && !is_admitted(&cancelled));
    drop(cancelled);
    assert!(!queue.must_wait(MIB));
}

#[cfg(target_os = "linux")]
#[test]
fn a_real_file_is_written_back_in_steps() {
    use crate::fs::{FileSystem as _, OpenMode, OsFileSystem};
    let (dir, (queue, _)) = (tempfile::tempdir().unwrap(), queue_with_disk());
    let file = OsFileSystem::new().open(&dir.path().join("0.log"), OpenMode::CreateNew).unwrap();
    file.write_all_at(&[IoSlice::new(&vec![1; 3 << 20])], 0).unwrap();
    assert_eq!(file.unwritten(), 0..3 * MIB);
    assert!(queue.write_back(Priority::Appends, &[&*file]));
    assert!(len(&file.unwritten()) <= MIB);
    file.sync_data().unwrap();
}

#[test]
fn a_synced_append_counts_for_half_a_minute() {
    let seconds = Arc::new(AtomicU64::new(100));
    let clock = Arc::clone(&seconds);
    let now = move || MonoTime::from_start(Duration::from_secs(clock.load(Ordering::Relaxed)));
    let queue = DiskQueue::new(Some(Arc::new(now)));
    assert!(!queue.has_synced_appends());
    queue.on_synced_append();
    for (second, expected) in [(129, true), (130, false)] {
        seconds.store(second, Ordering::Relaxed);
        assert_eq!(queue.has_synced_appends(), expected);
    }
}
