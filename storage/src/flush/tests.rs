//! Batching, completion, errors and threads of the flush coordinator.

use std::io::IoSlice;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::{Receiver, Sender, channel};

use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

use super::*;
use crate::fs::sim::{DiskError, Op, OpMatcher, SimOptions};
use crate::fs::{MemoryFileSystem, OpenMode, OsFileSystem, SimFileSystem};

/// A log of numbered appends to one file.
#[derive(Debug)]
struct Log {
    ticket: FlushTicket,
    file: Arc<dyn File>,
    dirs: Mutex<Vec<PathBuf>>,
    end: AtomicU64,
    done: Sender<(i64, Option<io::ErrorKind>)>,
    begins: AtomicU64,
}

type Done = Receiver<(i64, Option<io::ErrorKind>)>;

impl Log {
    fn new(fs: &dyn FileSystem, path: &Path) -> (Arc<Self>, Done) {
        let file = fs.open(path, OpenMode::CreateNew).unwrap();
        let (done, receiver) = channel();
        let dirs = Mutex::new(vec![path.parent().unwrap().to_owned()]);
        let log = Self {
            ticket: FlushTicket::new(),
            file,
            dirs,
            end: AtomicU64::new(0),
            done,
            begins: AtomicU64::new(0),
        };
        (Arc::new(log), receiver)
    }

    fn append(&self) {
        let end = self.end.load(Ordering::SeqCst);
        self.file.write_all_at(&[IoSlice::new(&[1; 100])], end * 100).unwrap();
        self.end.store(end + 1, Ordering::SeqCst);
    }
}

impl FlushTarget for Log {
    fn ticket(&self) -> &FlushTicket {
        &self.ticket
    }

    fn begin(&self) -> FlushJob {
        self.begins.fetch_add(1, Ordering::SeqCst);
        FlushJob {
            up_to: Offset(self.end.load(Ordering::SeqCst) as i64),
            files: vec![Arc::clone(&self.file)],
            dirs: std::mem::take(&mut *self.dirs.lock()),
            appended: None,
        }
    }

    fn complete(&self, job: FlushJob, result: io::Result<()>) {
        self.done.send((job.up_to.0, result.err().map(|error| error.kind()))).unwrap();
    }
}

fn simulated(seed: u64) -> (SimFileSystem, Arc<dyn FileSystem>, PathBuf) {
    let sim = SimFileSystem::new(seed, SimOptions::default());
    let root = PathBuf::from("/data");
    sim.create_dir_all(&root).unwrap();
    sim.sync_disk(&root).unwrap();
    (sim.clone(), Arc::new(sim), root)
}

fn target(log: &Arc<Log>) -> Arc<dyn FlushTarget> {
    Arc::clone(log) as Arc<dyn FlushTarget>
}

#[test]
fn a_batch_covers_all_earlier_appends() {
    let (sim, fs, root) = simulated(1);
    let flush = FlushCoordinator::manual(Arc::clone(&fs), root.clone(), SyncPolicy::default());
    let (log, done) = Log::new(&*fs, &root.join("log"));
    for _ in 0..3 {
        log.append();
        flush.request(&target(&log));
    }
    assert_eq!(flush.waiting(), 1, "a log is queued once");
    log.append();
    assert!(flush.flush_pending());
    assert_eq!(done.try_iter().collect::<Vec<_>>(), [(4, None)]);
    assert!(!flush.flush_pending(), "nothing waits");
    sim.crash();
    let file = fs.open(&root.join("log"), OpenMode::Read).unwrap();
    assert_eq!(file.len().unwrap(), 400, "data, length and name are durable");
}

/// An append after the job began gets another flush.
#[test]
fn a_request_during_a_flush_gets_another_flush() {
    #[derive(Debug)]
    struct Busy(Arc<Log>, FlushCoordinator, Mutex<Option<Arc<dyn FlushTarget>>>);

    impl FlushTarget for Busy {
        fn ticket(&self) -> &FlushTicket {
            self.0.ticket()
        }

        fn begin(&self) -> FlushJob {
            let job = self.0.begin();
            if let Some(itself) = self.2.lock().take() {
                self.0.append();
                self.1.request(&itself);
            }
            job
        }

        fn complete(&self, job: FlushJob, result: io::Result<()>) {
            self.0.complete(job, result);
        }
    }

    let (_, fs, root) = simulated(1);
    let flush = FlushCoordinator::manual(Arc::clone(&fs), root.clone(), SyncPolicy::default());
    let (log, done) = Log::new(&*fs, &root.join("log"));
    log.append();
    let busy = Arc::new(Busy(log, flush.clone(), Mutex::new(None)));
    let target = Arc::clone(&busy) as Arc<dyn FlushTarget>;
    *busy.2.lock() = Some(Arc::clone(&target));
    flush.request(&target);
    flush.flush_pending();
    assert_eq!(done.try_iter().collect::<Vec<_>>(), [(1, None), (2, None)]);
}

#[test]
fn few_files_use_fdatasync_and_many_use_syncfs() {
    let (sim, fs, root) = simulated(2);
    let policy = SyncPolicy { always_per_file_max: 2, ..SyncPolicy::default() };
    let flush = FlushCoordinator::manual(Arc::clone(&fs), root.clone(), policy);
    let logs: Vec<_> = (0..3).map(|n| Log::new(&*fs, &root.join(format!("log-{n}")))).collect();
    for (log, _) in &logs {
        log.dirs.lock().clear();
        log.append();
    }
    let count = |op: &str| sim.trace().iter().filter(|line| line.contains(op)).count();
    let (singly, disk) = (count("SyncData"), count("SyncDisk"));
    for (log, _) in &logs[..2] {
        flush.request(&target(log));
    }
    flush.flush_pending();
    assert_eq!((count("SyncData"), count("SyncDisk")), (singly + 2, disk));
    for (log, _) in &logs {
        flush.request(&target(log));
    }
    flush.flush_pending();
    assert_eq!((count("SyncData"), count("SyncDisk")), (singly + 3, disk + 1), "one confirms");
    assert_eq!(logs[2].1.try_iter().collect::<Vec<_>>(), [(1, None)]);
}

/// On a failed file system `syncfs` succeeds, and every `fdatasync` fails.
#[test]
fn a_syncfs_counts_only_if_a_file_sync_confirms_it() {
    for failing in [3, 1] {
        let (sim, fs, root) = simulated(2);
        let policy = SyncPolicy { always_per_file_max: 0, per_file_max: 0 };
        let flush = FlushCoordinator::manual(Arc::clone(&fs), root.clone(), policy);
        let logs: Vec<_> = (0..3).map(|n| Log::new(&*fs, &root.join(format!("log-{n}")))).collect();
        for (log, _) in &logs {
            log.append();
            flush.request(&target(log));
        }
        // Each file fails only once, so a second sync would hide its error.
        for number in 0..failing {
            sim.fail_next(OpMatcher::op(Op::SyncData).on(format!("log-{number}")), DiskError::Io);
        }
        flush.flush_pending();
        for (number, (_, done)) in logs.iter().enumerate() {
            assert_eq!(done.try_recv().unwrap().1.is_some(), number < failing, "log {number}");
        }
    }
}

#[test]
fn an_error_is_reported_to_the_affected_logs() {
    let (sim, fs, root) = simulated(3);
    let policy = SyncPolicy { always_per_file_max: 3, ..SyncPolicy::default() };
    let flush = FlushCoordinator::manual(Arc::clone(&fs), root.clone(), policy);
    let logs: Vec<_> = (0..4).map(|n| Log::new(&*fs, &root.join(format!("log-{n}")))).collect();
    for (log, _) in &logs {
        log.dirs.lock().clear();
        log.append();
    }
    let outcome = || -> Vec<Option<io::ErrorKind>> {
        logs.iter().filter_map(|(_, done)| done.try_recv().ok()).map(|done| done.1).collect()
    };
    let failed = Some(DiskError::Io.to_io().kind());
    sim.fail_next(OpMatcher::op(Op::SyncData).on("log-1"), DiskError::Io);
    for (log, _) in &logs[..3] {
        flush.request(&target(log));
    }
    flush.flush_pending();
    assert_eq!(outcome(), [None, failed, None], "a file's error fails only its log");

    // A `syncfs` error affects only some files, possibly those of other programs.
    sim.sync_dir(&root).unwrap();
    let mut all_errors = Vec::new();
    for round in 0..8 {
        sim.fail_next(OpMatcher::op(Op::SyncDisk), DiskError::Io);
        for (log, _) in &logs {
            log.append();
            flush.request(&target(log));
        }
        flush.flush_pending();
        let errors = outcome();
        let after = sim.fork(round);
        after.crash();
        for (number, (log, _)) in logs.iter().enumerate() {
            let file = after.open(&root.join(format!("log-{number}")), OpenMode::Read).unwrap();
            // A later sync may make the length durable, but not the lost data.
            let appended = vec![1_u8; log.end.load(Ordering::SeqCst) as usize * 100];
            let is_whole = file.read_bytes_at(0, appended.len()).unwrap() == appended;
            assert_eq!(errors[number].is_none(), is_whole, "log {number}, round {round}");
        }
        all_errors.extend(errors);
    }
    assert!(all_errors.contains(&None) && all_errors.contains(&failed), "both outcomes must occur");

    logs[0].0.dirs.lock().push(root);
    sim.fail_next(OpMatcher::op(Op::SyncDir), DiskError::Io);
    for (log, _) in &logs[..2] {
        flush.request(&target(log));
    }
    flush.flush_pending();
    assert_eq!(outcome(), [failed, None], "a directory's error fails only its log");
}

#[test]
fn volatile_file_systems_flush_within_the_request() {
    let fs: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::new());
    fs.create_dir_all(Path::new("/data")).unwrap();
    let flush = FlushCoordinator::inline(Arc::clone(&fs), "/data".into());
    let (log, done) = Log::new(&*fs, Path::new("/data/log"));
    for end in 1..4 {
        log.append();
        flush.request(&target(&log));
        assert_eq!(done.try_recv().unwrap(), (end, None));
    }
}

#[test]
fn a_request_from_within_a_completion_starts_the_next_batch() {
    #[derive(Debug)]
    struct RequeueingTarget {
        ticket: FlushTicket,
        flush: FlushCoordinator,
        me: Mutex<Option<Arc<dyn FlushTarget>>>,
        completions: AtomicU64,
    }
    impl FlushTarget for RequeueingTarget {
        fn ticket(&self) -> &FlushTicket {
            &self.ticket
        }
        fn begin(&self) -> FlushJob {
            FlushJob::default()
        }
        fn complete(&self, _: FlushJob, _: io::Result<()>) {
            if self.completions.fetch_add(1, Ordering::SeqCst) < 9 {
                let me = self.me.lock().clone();
                self.flush.request(&me.unwrap());
            }
        }
    }
    let fs: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::new());
    let flush = FlushCoordinator::inline(fs, "/".into());
    let again = Arc::new(RequeueingTarget {
        ticket: FlushTicket::new(),
        flush: flush.clone(),
        me: Mutex::new(None),
        completions: AtomicU64::new(0),
    });
    *again.me.lock() = Some(Arc::clone(&again) as Arc<dyn FlushTarget>);
    flush.request(&(Arc::clone(&again) as Arc<dyn FlushTarget>));
    assert_eq!(again.completions.load(Ordering::SeqCst), 10);
    again.me.lock().take();
}

fn clock() -> Arc<dyn Fn() -> MonoTime + Send + Sync> {
    let start = std::time::Instant::now();
    Arc::new(move || MonoTime::from_start(start.elapsed()))
}

/// A clock whose steps keep growing, so the disk is always idle for longer than its last sync took.
fn idle_disk_clock() -> Arc<dyn Fn() -> MonoTime + Send + Sync> {
    let readings = AtomicU64::new(0);
    Arc::new(move || {
        let reading = readings.fetch_add(1, Ordering::SeqCst);
        MonoTime::from_start(Duration::from_nanos(reading * reading))
    })
}

#[test]
fn the_totals_count_only_batches_that_sync() {
    let (_, fs, root) = simulated(11);
    let options = FlushOptions { clock: Some(idle_disk_clock()), ..FlushOptions::default() };
    let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), options).unwrap();
    let (flush, (log, _done)) = (thread.coordinator(), Log::new(&*fs, &root.join("log")));
    for _ in 0..2 {
        log.append();
        flush.flush_all([target(&log)]);
    }
    flush.flush_together(Vec::new());
    drop(thread);
    // The clock read 0 and 1 around the first batch, and 4 and 9 around the second.
    assert_eq!(flush.totals(), FlushTotals { count: 2, time: Duration::from_nanos(6) });
}

/// On an idle disk the requesting thread flushes without a thread switch.
#[test]
fn a_deferred_flush_runs_inline_on_an_idle_disk() {
    let (_, fs, root) = simulated(8);
    let options = FlushOptions {
        clock: Some(idle_disk_clock()),
        on_stall: Some(Arc::new(|| {})),
        ..FlushOptions::default()
    };
    let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), options).unwrap();
    let flush = thread.coordinator();
    let (log, done) = Log::new(&*fs, &root.join("log"));
    let (mut end, mut inline) = (0, 0);
    while inline < 10 {
        log.append();
        end += 1;
        // The flush thread runs the flush while it is awake, and the first time, when there is no
        // measurement.
        if let Some(deferred) = flush.request_deferred(&target(&log), 1) {
            deferred.flush();
            if end > 1 {
                assert_eq!(done.try_recv(), Ok((end, None)));
                inline += 1;
                continue;
            }
        }
        assert_eq!(done.recv(), Ok((end, None)));
        std::thread::yield_now();
    }
}

#[test]
fn a_large_flush_runs_on_the_flush_thread_even_on_an_idle_disk() {
    let (_, fs, root) = simulated(10);
    let by_others = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&by_others);
    let options = FlushOptions {
        clock: Some(idle_disk_clock()),
        on_stall: Some(Arc::new(|| {})),
        on_batch: Some(Arc::new(move |_| {
            let is_other = std::thread::current().name() != Some("flush");
            count.fetch_add(u64::from(is_other), Ordering::SeqCst);
        })),
        ..FlushOptions::default()
    };
    let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), options).unwrap();
    let (flush, (log, done)) = (thread.coordinator(), Log::new(&*fs, &root.join("log")));
    let mut passed = 0;
    while passed < 10 {
        log.append();
        if let Some(deferred) = flush.request_deferred(&target(&log), APPEND_BYTES_MAX + 1) {
            deferred.flush();
            passed += 1;
        }
        done.recv().unwrap();
        std::thread::yield_now();
    }
    assert_eq!(by_others.load(Ordering::SeqCst), 0);
}

/// Other threads serve the clients of a thread that is blocked on a stalled disk.
#[test]
fn a_stalled_inline_flush_triggers_the_stall_callback() {
    /// Flushes are fast, except those that block until the stall callback runs.
    #[derive(Debug)]
    struct Stalling {
        ticket: FlushTicket,
        file: Arc<dyn File>,
        relieved: Mutex<Receiver<()>>,
        stalls: AtomicBool,
        kept: AtomicU64,
    }
    impl FlushTarget for Stalling {
        fn ticket(&self) -> &FlushTicket {
            &self.ticket
        }
        fn begin(&self) -> FlushJob {
            let is_ours = std::thread::current().name() != Some("flush");
            if is_ours && self.stalls.load(Ordering::SeqCst) {
                self.relieved.lock().recv().unwrap();
                self.kept.fetch_add(1, Ordering::SeqCst);
            }
            FlushJob { files: vec![Arc::clone(&self.file)], ..FlushJob::default() }
        }
        fn complete(&self, _: FlushJob, _: io::Result<()>) {}
    }
    let (_, fs, root) = simulated(9);
    let (relief, relieved) = channel();
    let options = FlushOptions {
        clock: Some(idle_disk_clock()),
        // The receiver may already be dropped.
        on_stall: Some(Arc::new(move || {
            let _gone = relief.send(());
        })),
        ..FlushOptions::default()
    };
    let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), options).unwrap();
    let flush = thread.coordinator();
    let file = fs.open(&root.join("log"), OpenMode::Create).unwrap();
    let log = Arc::new(Stalling {
        ticket: FlushTicket::new(),
        file,
        relieved: Mutex::new(relieved),
        stalls: AtomicBool::new(false),
        kept: AtomicU64::new(0),
    });
    let target: Arc<dyn FlushTarget> = Arc::<Stalling>::clone(&log);
    flush.flush_all([Arc::clone(&target)]);
    log.stalls.store(true, Ordering::SeqCst);
    while log.kept.load(Ordering::SeqCst) < 3 {
        match flush.request_deferred(&target, 1) {
            Some(deferred) => deferred.flush(),
            None => std::thread::yield_now(),
        }
    }
}

#[test]
fn every_append_of_many_threads_becomes_durable() {
    let dir = tempfile::tempdir().unwrap();
    let fs: Arc<dyn FileSystem> = Arc::new(OsFileSystem::new());
    for spins in [0, 1000] {
        let root = dir.path().join(spins.to_string());
        fs.create_dir_all(&root).unwrap();
        let batches = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&batches);
        let options = FlushOptions {
            spins,
            on_batch: Some(Arc::new(move |report| {
                assert!(report.logs > 0 && report.failed == 0, "{report:?}");
                seen.fetch_add(1, Ordering::SeqCst);
            })),
            clock: Some(clock()),
            on_stall: Some(Arc::new(|| {})),
            ..FlushOptions::default()
        };
        let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), options).unwrap();
        let flush = thread.coordinator();
        std::thread::scope(|scope| {
            for n in 0..4 {
                let (fs, flush, root) = (Arc::clone(&fs), flush.clone(), root.clone());
                scope.spawn(move || {
                    let (log, done) = Log::new(&*fs, &root.join(format!("log-{n}")));
                    for end in 1..=50 {
                        log.append();
                        if n == 2 {
                            if let Some(deferred) = flush.request_deferred(&target(&log), 1) {
                                deferred.flush();
                            }
                        } else {
                            flush.request(&target(&log));
                        }
                        if n == 3 {
                            // One writer also flushes on its own thread.
                            flush.flush_pending();
                        }
                        while done.recv().unwrap().0 < end {}
                    }
                });
            }
        });
        assert!(batches.load(Ordering::SeqCst) > 0);
        drop(thread);
    }
}

/// A caller that closes many logs waits for all of them, whichever thread flushes.
#[test]
fn flush_all_returns_after_every_log_is_flushed() {
    let (_, fs, root) = simulated(6);
    let options = FlushOptions::default();
    let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), options).unwrap();
    let manual = FlushCoordinator::manual(Arc::clone(&fs), root.clone(), SyncPolicy::default());
    for (name, flush) in [("manual", manual), ("thread", thread.coordinator())] {
        let logs: Vec<(Arc<Log>, Done)> =
            (0..50).map(|n| Log::new(&*fs, &root.join(format!("{name}-{n}")))).collect();
        for end in 1..=20 {
            logs.iter().for_each(|(log, _)| log.append());
            // One log is already queued or being flushed.
            flush.request(&target(&logs[end as usize].0));
            flush.flush_all(logs.iter().map(|(log, _)| target(log)));
            for (n, (_, done)) in logs.iter().enumerate() {
                let last = done.try_iter().last();
                assert_eq!(last, Some((end, None)), "{name}-{n}");
            }
        }
    }
}

/// A batch on another caller's thread must wake the waiter when it ends, because nothing else would.
#[test]
fn flush_all_waits_for_a_batch_on_another_thread() {
    #[derive(Debug)]
    struct Slow {
        ticket: FlushTicket,
        begun: Sender<()>,
        go_on: Mutex<Receiver<()>>,
        complete: AtomicBool,
    }
    impl FlushTarget for Slow {
        fn ticket(&self) -> &FlushTicket {
            &self.ticket
        }
        fn begin(&self) -> FlushJob {
            self.begun.send(()).unwrap();
            self.go_on.lock().recv().unwrap();
            FlushJob::default()
        }
        fn complete(&self, _: FlushJob, _: io::Result<()>) {
            self.complete.store(true, Ordering::SeqCst);
        }
    }
    let (_, fs, root) = simulated(7);
    let thread = FlushThread::spawn(fs, root, FlushOptions::default()).unwrap();
    for round in 0..50 {
        let ((begun, begins), (go_on, goes_on)) = (channel(), channel());
        let (ticket, complete) = (FlushTicket::new(), AtomicBool::new(false));
        let slow = Arc::new(Slow { ticket, begun, go_on: Mutex::new(goes_on), complete });
        let target: Arc<dyn FlushTarget> = Arc::<Slow>::clone(&slow);
        let (one, other) = (thread.coordinator(), thread.coordinator());
        // The batch usually runs on this thread, because the flush thread takes longer to wake.
        std::thread::spawn(move || {
            one.request(&target);
            one.flush_pending()
        });
        begins.recv().unwrap();
        let (done, waited) = channel();
        std::thread::spawn(move || {
            other.flush_all([]);
            done.send(slow.complete.load(Ordering::SeqCst)).unwrap();
        });
        (0..round * 20).for_each(|_| std::thread::yield_now());
        go_on.send(()).unwrap();
        let end = waited.recv_timeout(std::time::Duration::from_secs(20));
        assert_eq!(end, Ok(true), "round {round}: the flush completed too early, or never");
    }
}

#[test]
fn dropping_the_thread_flushes_queued_logs() {
    let (_, fs, root) = simulated(4);
    let thread =
        FlushThread::spawn(Arc::clone(&fs), root.clone(), FlushOptions::default()).unwrap();
    let flush = thread.coordinator();
    let (log, done) = Log::new(&*fs, &root.join("log"));
    log.append();
    flush.request(&target(&log));
    drop(thread);
    assert_eq!(done.try_recv().unwrap(), (1, None));
    log.append();
    flush.request(&target(&log));
    assert!(flush.flush_pending(), "a caller can still flush by itself");
    assert_eq!(done.try_recv().unwrap(), (2, None));
}

#[test]
fn a_panicking_target_does_not_stop_the_others() {
    #[derive(Debug, Default)]
    struct Broken(FlushTicket);
    impl FlushTarget for Broken {
        fn ticket(&self) -> &FlushTicket {
            &self.0
        }
        fn begin(&self) -> FlushJob {
            panic!("expected by this test")
        }
        fn complete(&self, _: FlushJob, _: io::Result<()>) {}
    }
    let (_, fs, root) = simulated(5);
    let flush = FlushCoordinator::manual(Arc::clone(&fs), root.clone(), SyncPolicy::default());
    let (log, done) = Log::new(&*fs, &root.join("log"));
    flush.request(&(Arc::new(Broken::default()) as Arc<dyn FlushTarget>));
    log.append();
    flush.request(&target(&log));
    flush.flush_pending();
    assert_eq!(done.try_recv().unwrap(), (1, None));
}

/// A log whose flushes each announce their start, and then wait for the test.
#[derive(Debug)]
struct Gated {
    ticket: FlushTicket,
    began: Sender<()>,
    gate: Mutex<Receiver<()>>,
}

impl FlushTarget for Gated {
    fn ticket(&self) -> &FlushTicket {
        &self.ticket
    }

    fn begin(&self) -> FlushJob {
        self.began.send(()).unwrap();
        let _opened = self.gate.lock().recv();
        FlushJob::default()
    }

    fn complete(&self, _: FlushJob, _: io::Result<()>) {}
}

#[test]
fn a_small_flush_completes_while_a_large_one_runs() {
    let (_, fs, root) = simulated(1);
    let thread =
        FlushThread::spawn(Arc::clone(&fs), root.clone(), FlushOptions::default()).unwrap();
    let ((began, has_begun), (_open, gate)) = (channel(), channel());
    let busy: Arc<dyn FlushTarget> =
        Arc::new(Gated { ticket: FlushTicket::new(), began, gate: Mutex::new(gate) });
    busy.ticket().set_bytes(1 << 20);
    thread.coordinator().request(&busy);
    has_begun.recv().unwrap();
    let (quiet, done) = Log::new(&*fs, &root.join("quiet"));
    quiet.ticket.set_bytes(100);
    for end in 1..=3 {
        quiet.append();
        thread.coordinator().request(&target(&quiet));
        assert_eq!(done.recv_timeout(Duration::from_secs(60)), Ok((end, None)));
    }
}

#[test]
fn a_log_is_never_in_the_main_and_the_large_batch() {
    let (_, fs, root) = simulated(1);
    let [busy, quiet] = ["busy", "quiet"].map(|name| target(&Log::new(&*fs, &root.join(name)).0));
    let mut queue = FlushQueue::default();
    let request = |queue: &mut FlushQueue, log: &Arc<dyn FlushTarget>, bytes| {
        log.ticket().release();
        log.ticket().set_bytes(bytes);
        queue.enqueue(Arc::clone(log));
    };
    let is_only = |batch: Option<Vec<Arc<dyn FlushTarget>>>, log: &Arc<dyn FlushTarget>| matches!(batch.as_deref(), Some([only]) if Arc::ptr_eq(only, log));
    request(&mut queue, &busy, 1 << 20);
    assert!(queue.take_small_batch().is_none() && is_only(queue.take_large_batch(), &busy));
    request(&mut queue, &busy, 100);
    request(&mut queue, &quiet, 100);
    assert!(is_only(queue.take_small_batch(), &quiet));
    request(&mut queue, &quiet, 1 << 20);
    queue.finish_large();
    assert!(queue.is_running() && queue.take_large_batch().is_none());
    queue.finish();
    assert!(is_only(queue.take_small_batch(), &busy) && is_only(queue.take_large_batch(), &quiet));
}

/// A segment whose every flush is of one append.
#[derive(Debug)]
struct Segment(Arc<Log>, Mutex<Option<PendingAppend>>);

impl FlushTarget for Segment {
    fn ticket(&self) -> &FlushTicket {
        self.0.ticket()
    }

    fn begin(&self) -> FlushJob {
        FlushJob { appended: self.1.lock().take(), dirs: Vec::new(), ..self.0.begin() }
    }

    fn complete(&self, job: FlushJob, result: io::Result<()>) {
        self.0.complete(job, result);
    }
}

#[test]
fn default_batches_beside_other_commits_leave_the_write_ahead_log() {
    const BYTES: u64 = 16 << 10;
    let (sim, disk, root) = simulated(1);
    let fs = crate::wal::WalFileSystem::new(disk, std::slice::from_ref(&root), |step| step());
    let (wal, path) = (fs.wals().next().unwrap(), root.join("t-0/00000000000000000000.log"));
    fs.create_dir_all(path.parent().unwrap()).unwrap();
    let (log, done) = Log::new(&*fs, &path);
    sim.sync_disk(&root).unwrap();
    let never = Duration::MAX;
    let settings = crate::wal::WalSettings { checkpoint_interval: never, sync_interval: never };
    let health = Arc::new(crate::log_dir::DirHealth::new(root.clone()));
    wal.maintain(settings, &health, MonoTime::default(), || Ok(1), &|| {
        crate::wal::Urgency::Periodic
    })
    .unwrap();

    let (millis, logged) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let (time, count) = (Arc::clone(&millis), Arc::clone(&logged));
    let options = FlushOptions {
        wals: vec![Arc::clone(wal)],
        clock: Some(Arc::new(move || {
            MonoTime::from_start(Duration::from_millis(time.load(Ordering::SeqCst)))
        })),
        on_batch: Some(Arc::new(move |report| {
            count.fetch_add(report.logged as u64, Ordering::SeqCst);
        })),
        ..FlushOptions::default()
    };
    let thread = FlushThread::spawn(fs.clone(), root, options).unwrap();
    let ((began, has_begun), (open, gate)) = (channel(), channel());
    let other: Arc<dyn FlushTarget> =
        Arc::new(Gated { ticket: FlushTicket::new(), began, gate: Mutex::new(gate) });
    let segment = Arc::new(Segment(Arc::clone(&log), Mutex::default()));
    let bytes = vec![1; BYTES as usize];
    for round in 0..30 {
        millis.store(10 * round, Ordering::SeqCst);
        log.file.write_all_at(&[IoSlice::new(&bytes)], round * BYTES).unwrap();
        let range = crate::wal::Appended::at(round * BYTES).extended(&[IoSlice::new(&bytes)]);
        let file = log.file.wal_id().unwrap();
        *segment.1.lock() = range.map(|range| PendingAppend { file, range, cached: Vec::new() });
        log.ticket.set_bytes(BYTES);
        thread.coordinator().request(&other);
        has_begun.recv().unwrap();
        thread.coordinator().request(&(Arc::clone(&segment) as Arc<dyn FlushTarget>));
        open.send(()).unwrap();
        assert_eq!(done.recv().unwrap().1, None);
    }
    drop(thread);
    assert_eq!(logged.load(Ordering::SeqCst), 10, "only until the rate is known");
    sim.crash();
    assert_eq!(sim.open(&path, OpenMode::Read).unwrap().len().unwrap(), 30 * BYTES);
}
