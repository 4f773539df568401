//! Keeps a broker's runtime responsive while some of its threads block or compute.
//!
//! Sizes the runtime, runs its watchdog thread, and lets a thread leave the runtime for a long step. It does
//! not detect stalled disks. On any other runtime, such as a simulation's, every step here runs in place.
//!
//! Workers read and write files themselves, because a thread switch costs more than a page cache access.
//!
//! Invariant: at least one worker is outside all file operations.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};

use ottla_platform::threads::{is_off_worker, off_worker};
use ottla_storage::activity::InFlight;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::executor::movable::{self, Registry};
use crate::executor::watchdog::{self, Sample, Watchdog};
use crate::executor::{inline_flush, inline_scope};

/// Threads start on demand. Each connection may block one until a hang is detected, and the replacement of
/// a worker comes from the same pool.
const THREADS_MAX: usize = 16_384;

thread_local! {
    static WORKERS: OnceCell<Arc<Workers>> = const { OnceCell::new() };
}

struct Workers {
    cores: usize,
    /// File operations on workers.
    inline: InFlight,
    /// A worker is blocked in a file operation, or was a moment ago.
    offload_io: AtomicBool,
    /// Threads in [`blocking`].
    blocked: AtomicUsize,
    movables: Arc<Registry>,
    computations: Arc<Semaphore>,
    computations_by_key: Mutex<BTreeMap<u128, Weak<Semaphore>>>,
}

/// Builds a runtime for brokers on `cores` cores. Its watchdog ends with it.
///
/// # Errors
/// A thread cannot be spawned.
pub fn runtime(cores: usize) -> io::Result<Runtime> {
    let workers = Arc::new(Workers {
        cores,
        inline: InFlight::default(),
        offload_io: AtomicBool::new(false),
        blocked: AtomicUsize::new(0),
        movables: Arc::default(),
        computations: Arc::new(Semaphore::new(cores * 2)),
        computations_by_key: Mutex::default(),
    });
    let shared = Arc::clone(&workers);
    let runtime = Builder::new_multi_thread()
        .worker_threads(cores + cores.div_ceil(4))
        .max_blocking_threads(THREADS_MAX)
        .thread_name("ottla")
        .on_thread_start(move || {
            WORKERS.with(|cell| cell.get_or_init(|| Arc::clone(&shared)).movables.enter());
        })
        .enable_all()
        .build()?;
    let ((alive, ended), handle) = (mpsc::channel(), runtime.handle().clone());
    runtime.spawn(async move {
        let _alive = alive;
        std::future::pending::<()>().await;
    });
    let thread = std::thread::Builder::new().name("ottla-watchdog".to_owned());
    thread.spawn(move || workers.run_watchdog(&handle, &ended))?;
    Ok(runtime)
}

impl Workers {
    fn run_watchdog(&self, runtime: &Handle, ended: &mpsc::Receiver<()>) {
        let metrics = runtime.metrics();
        let mut parks = vec![0; metrics.num_workers()];
        let (mut watchdog, mut interval) = (Watchdog::new(parks.len()), watchdog::CHECK_IDLE);
        while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            for (worker, count) in parks.iter_mut().enumerate() {
                *count = metrics.worker_park_unpark_count(worker);
            }
            let decision = watchdog.check(Sample {
                elapsed: interval,
                parks: &parks,
                io_overdue: self.inline.sample(),
                io_running: self.inline.count() > 0,
            });
            if decision.wake_worker {
                drop(runtime.spawn(async {}));
            }
            self.offload_io.store(decision.offload_io, Ordering::Relaxed);
            if decision.move_futures {
                self.movables.move_all(runtime);
            }
            interval = decision.next_check;
        }
    }
}

/// Runs a file operation, on the worker unless it `may_block` or the runtime cannot spare the worker.
pub fn file_operation<T>(may_block: bool, operation: impl FnOnce() -> T) -> T {
    WORKERS.with(|workers| {
        let Some(workers) = workers.get().filter(|_| !is_off_worker()) else { return operation() };
        if !may_block && !workers.offload_io.load(Ordering::Relaxed) {
            let _counted = workers.inline.begin();
            if workers.inline.count() <= workers.cores {
                return operation();
            }
        }
        blocking(operation)
    })
}

/// Runs a long step on this thread, after handing its worker and its inline scope's work to other threads.
/// Only the calling future waits.
#[cold]
pub fn blocking<T>(step: impl FnOnce() -> T) -> T {
    let Some(workers) = current().filter(|_| !is_off_worker()) else { return step() };
    workers.blocked.fetch_add(1, Ordering::Relaxed);
    let _counted = OnDrop(|| {
        workers.blocked.fetch_sub(1, Ordering::Relaxed);
    });
    inline_flush::hand_off();
    inline_scope::hand_off();
    movable::move_current();
    tokio::task::block_in_place(|| off_worker(step))
}

/// As [`blocking`], for a step that waits for no disk.
pub fn computing<T>(step: impl FnOnce() -> T) -> T {
    blocking(|| {
        movable::set_computing(true);
        let _reset = OnDrop(|| movable::set_computing(false));
        step()
    })
}

/// How many threads are in [`blocking`].
#[must_use]
pub fn blocked_threads() -> usize {
    WORKERS.with(|workers| workers.get().map_or(0, |pool| pool.blocked.load(Ordering::Relaxed)))
}

/// Waits for a permit for an expensive computation, which bounds the threads and memory of such work. One
/// `key` gets at most half of the permits, so its backlog delays no other key. `None` on other runtimes.
pub async fn computation_permit(key: u128) -> Option<[OwnedSemaphorePermit; 2]> {
    let workers = current()?;
    let key_permits = {
        let mut by_key = workers.computations_by_key.lock();
        by_key.retain(|_, permits| permits.strong_count() > 0);
        let known = by_key.get(&key).and_then(Weak::upgrade);
        let permits = known.unwrap_or_else(|| Arc::new(Semaphore::new(workers.cores)));
        by_key.insert(key, Arc::downgrade(&permits));
        permits
    };
    let first = key_permits.acquire_owned().await.ok()?;
    Some([first, Arc::clone(&workers.computations).acquire_owned().await.ok()?])
}

fn current() -> Option<Arc<Workers>> {
    WORKERS.with(|workers| workers.get().cloned())
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;
    use crate::executor::task_group::TaskGroup;

    /// Only a failing test waits this long.
    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn more_blocked_steps_than_workers_all_begin() {
        let runtime = runtime(2).unwrap();
        let (disk, (entered, entries)) = (Arc::new(Mutex::new(())), mpsc::channel());
        let _hanging = disk.lock();
        for index in 0..16 {
            let (disk, entered) = (Arc::clone(&disk), entered.clone());
            let step = move || drop((entered.send(()), disk.lock()));
            runtime.spawn(async move {
                if index < 8 { file_operation(false, step) } else { computing(step) }
            });
        }
        (0..16).for_each(|_| entries.recv_timeout(LIMIT).unwrap());
    }

    #[test]
    fn futures_held_by_a_blocked_worker_keep_running() {
        let runtime = runtime(1).unwrap();
        let ((done, finished), (_disk, hanging)) = (mpsc::channel(), mpsc::channel::<()>());
        let ((wake_last, last), (wake_host, host)) = (oneshot::channel(), oneshot::channel());
        let last_done = done.clone();
        runtime.spawn(movable::movable(async move {
            last_done.send(()).unwrap();
            last.await.unwrap();
            last_done.send(()).unwrap();
        }));
        finished.recv_timeout(LIMIT).unwrap();
        runtime.spawn(movable::with_inline_scope(async move {
            drop(TaskGroup::new(Handle::current()).spawn(async move {
                wake_host.send(()).unwrap();
                wake_last.send(()).unwrap();
                file_operation(false, || hanging.recv().is_ok())
            }));
            host.await.unwrap();
            done.send(()).unwrap();
        }));
        (0..2).for_each(|_| finished.recv_timeout(LIMIT).unwrap());
    }

    #[test]
    fn one_key_cannot_take_all_computation_permits() {
        let runtime = runtime(1).unwrap();
        let granted = runtime.spawn(async {
            [1, 1, 2, 3]
                .map(|key| computation_permit(key).now_or_never())
                .map(|permit| permit.is_some())
        });
        assert_eq!(runtime.block_on(granted).unwrap(), [true, false, true, false]);
    }
}
