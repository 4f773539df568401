//! Simulated threads: coroutines on the simulation's one thread, which can pause in synchronous code.
//!
//! A thread pauses when it has released its last lock, or before a call that names a file, where it may hold
//! locks. [`Pauses`] decides where and for how long. A pause ends early in two cases:
//!
//! - Other code needs a lock that the thread holds. The thread then runs until it has released it.
//! - Other code has renamed or removed the file that the thread is about to use. So a race on a file takes
//!   place even if the other side never pauses:
//!
//! ```text
//!   cleaner:   plan ── pause before open(t-0/5.log) ·········· open fails ── waits for the lock ·· goes on
//!   follower:                            lock ── rename(t-0) ─┘            └─ rename(new, t-0) ── unlock
//! ```
//!
//! Invariants: a thread runs only within its host's runtime. A killed host's threads only unwind.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use ottla_replication::executor::thread_state::ThreadState;
use parking_lot::simulation::{self as locks, LockId};
use tokio::runtime::{self, Handle};
use tokio::time::Instant;

use super::pauses::Pauses;

/// As much as a main thread has. Only the used part takes memory.
const STACK_BYTES: usize = 8 << 20;

enum Pause {
    For(Duration),
    BeforeUsing(PathBuf, Duration),
    /// The lock's holder is running, and has resumed this thread.
    ForLock,
}

/// What a thread's own code needs.
struct Context {
    yielder: Cell<*const Yielder<(), Pause>>,
    pauses: RefCell<Pauses>,
}

/// A thread that is not running.
struct Thread {
    site: &'static str,
    host: runtime::Id,
    coroutine: Coroutine<(), Pause, ()>,
    context: Rc<Context>,
    state: ThreadState,
    held: Vec<LockId>,
    releases_left: u64,
    pause: Pause,
    until: Instant,
    owner: Option<Waker>,
}

thread_local! {
    static PAUSED: RefCell<BTreeMap<u64, Thread>> = const { RefCell::new(BTreeMap::new()) };
    static RUNNING: RefCell<Option<Rc<Context>>> = const { RefCell::new(None) };
    static STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
    static LAST_ID: Cell<u64> = const { Cell::new(0) };
    static IS_STEPPING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a step of the hosts. Between two steps, a thread is resumed only because its host is being killed.
pub(crate) fn step<T>(step: impl FnOnce() -> T) -> T {
    IS_STEPPING.set(true);
    let result = step();
    IS_STEPPING.set(false);
    result
}

/// A thread that has paused. Dropping this runs the thread to its end, as tokio finishes a poll before it
/// cancels a task.
pub(super) struct Paused(u64);

/// Runs `work` on a new thread, until its end or its first pause.
pub(super) fn start(
    site: &'static str,
    mut pauses: Pauses,
    work: Box<dyn FnOnce()>,
) -> Option<Paused> {
    let releases_left = pauses.releases_until_next();
    let context = Rc::new(Context { yielder: Cell::default(), pauses: RefCell::new(pauses) });
    let own = Rc::clone(&context);
    let stack = STACKS.with_borrow_mut(Vec::pop);
    let stack = stack.unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("memory is mapped"));
    let coroutine = Coroutine::with_stack(stack, move |yielder, ()| {
        own.yielder.set(yielder);
        // The panic hook has reported any panic.
        let _killed = catch_unwind(AssertUnwindSafe(work));
    });
    let id = LAST_ID.get() + 1;
    LAST_ID.set(id);
    let thread = Thread {
        site,
        host: Handle::current().id(),
        coroutine,
        context,
        state: ThreadState::default(),
        held: Vec::new(),
        releases_left,
        pause: Pause::For(Duration::ZERO),
        until: Instant::now(),
        owner: None,
    };
    run(id, thread).then(|| Paused(id))
}

/// Returns whether the thread has paused again.
fn run(id: u64, mut thread: Thread) -> bool {
    let swap = |thread: &mut Thread| {
        thread.state.swap();
        locks::swap_held(&mut thread.held);
        thread.releases_left = locks::call_after_releases(thread.releases_left);
    };
    let outer = RUNNING.replace(Some(Rc::clone(&thread.context)));
    swap(&mut thread);
    let result = thread.coroutine.resume(());
    swap(&mut thread);
    RUNNING.set(outer);
    let CoroutineResult::Yield(pause) = result else {
        STACKS.with_borrow_mut(|stacks| stacks.push(thread.coroutine.into_stack()));
        return false;
    };
    let time = match pause {
        Pause::For(time) | Pause::BeforeUsing(_, time) => time,
        Pause::ForLock => Duration::from_millis(1),
    };
    tracing::debug!(site = thread.site, ?time, "a thread pauses");
    thread.until = Instant::now() + time;
    thread.pause = pause;
    PAUSED.with_borrow_mut(|paused| paused.insert(id, thread));
    true
}

/// Ends a pause early. Returns whether the thread has paused again.
fn resume(id: u64) -> bool {
    let Some(mut thread) = PAUSED.with_borrow_mut(|paused| paused.remove(&id)) else {
        return false;
    };
    let is_at_home = !IS_STEPPING.get() || Handle::current().id() == thread.host;
    assert!(is_at_home, "another host needs a lock that {} holds", thread.site);
    let owner = thread.owner.take();
    let has_paused = run(id, thread);
    owner.into_iter().for_each(Waker::wake);
    has_paused
}

impl Paused {
    /// Resumes the thread after each pause, until it ends.
    pub(super) async fn join(self) {
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        poll_fn(|cx| {
            loop {
                let until = PAUSED.with_borrow_mut(|paused| {
                    let thread = paused.get_mut(&self.0)?;
                    thread.owner = Some(cx.waker().clone());
                    Some(thread.until)
                });
                let Some(until) = until else { return Poll::Ready(()) };
                timer.as_mut().reset(until);
                std::task::ready!(timer.as_mut().poll(cx));
                resume(self.0);
            }
        })
        .await;
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        PAUSED.with_borrow(|paused| {
            paused.get(&self.0).inspect(|thread| thread.context.pauses.borrow_mut().end());
        });
        let mut attempts = 0..RESUMPTIONS_MAX;
        while resume(self.0) {
            assert!(attempts.next().is_some(), "a cancelled task waits for its canceller");
        }
    }
}

/// Whether code outside this host would have to wait for one of its locks.
pub(crate) fn holds_lock(host: runtime::Id) -> bool {
    PAUSED.with_borrow(|paused| paused.values().any(|one| one.host == host && !one.held.is_empty()))
}

/// Code outside a host may then take that host's locks, until it awaits again.
pub(crate) async fn wait_until_no_lock_is_held() {
    while PAUSED.with_borrow(|paused| paused.values().any(|thread| !thread.held.is_empty())) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn running() -> Option<Rc<Context>> {
    // A thread that unwinds must not leave the others in its state of panic.
    RUNNING.with_borrow(Clone::clone).filter(|_| !std::thread::panicking())
}

impl Context {
    #[allow(unsafe_code, reason = "the yielder cannot be passed through the broker's code")]
    fn suspend(&self, pause: Pause) {
        self.unwind_if_killed();
        // SAFETY: `RUNNING` has this context only while its coroutine runs, which the yielder outlives.
        unsafe { &*self.yielder.get() }.suspend(pause);
        self.unwind_if_killed();
    }

    fn unwind_if_killed(&self) {
        if !IS_STEPPING.get() {
            // The broker catches some panics, and then gets as far as its next lock.
            locks::call_after_releases(1);
            resume_unwind(Box::new("the process is killed"));
        }
    }
}

/// Pauses the running job.
pub(super) fn sleep(time: Duration) {
    if !time.is_zero() {
        running().expect("only a blocking job sleeps").suspend(Pause::For(time));
    }
}

/// Pauses the running thread. Code outside a thread would block the whole simulation, so it goes on at once.
pub(crate) fn try_sleep(time: Duration) -> bool {
    running().map(|context| context.suspend(Pause::For(time))).is_some()
}

pub(super) fn after_release() {
    let Some(context) = running() else { return };
    context.unwind_if_killed();
    let time = context.pauses.borrow_mut().take();
    locks::call_after_releases(context.pauses.borrow_mut().releases_until_next());
    if let Some(time) = time {
        context.suspend(Pause::For(time));
    }
}

/// Precedes each call of the file system that names a path.
pub(crate) fn before_using(path: &Path) {
    let Some(context) = running() else { return };
    context.unwind_if_killed();
    let time = context.pauses.borrow_mut().take_before_file();
    if let Some(time) = time {
        context.suspend(Pause::BeforeUsing(path.to_path_buf(), time));
    }
}

/// Follows the renaming or removal of a file or directory.
pub(crate) fn after_removing(path: &Path) {
    let Some(host) = Handle::try_current().ok().filter(|_| IS_STEPPING.get()) else { return };
    let races = |thread: &Thread| {
        thread.host == host.id()
            && matches!(&thread.pause, Pause::BeforeUsing(used, _) if used.starts_with(path))
            && thread.context.pauses.borrow_mut().ends_at_removal()
    };
    let racing: Vec<u64> = PAUSED.with_borrow(|paused| {
        paused.iter().filter(|(_, thread)| races(thread)).map(|(id, _)| *id).collect()
    });
    for id in racing {
        resume(id);
    }
}

/// A thread that still holds a lock after so many steps waits for the one that needs it.
const RESUMPTIONS_MAX: u32 = 10_000;

pub(super) fn on_contention(lock: LockId) {
    let holder = || {
        PAUSED.with_borrow_mut(|paused| {
            let (id, thread) = paused.iter_mut().find(|(_, thread)| thread.held.contains(&lock))?;
            // It may pause again as soon as it holds no lock.
            thread.releases_left = 1;
            Some(*id)
        })
    };
    for attempt in 0..RESUMPTIONS_MAX {
        match holder() {
            Some(id) => resume(id),
            None if attempt > 0 => return,
            None => break,
        };
        let is_stuck =
            |thread: &Thread| thread.held.contains(&lock) && matches!(thread.pause, Pause::ForLock);
        if PAUSED.with_borrow(|paused| paused.values().any(is_stuck)) {
            break;
        }
    }
    // The holder needs code further up this stack to go on.
    let sites = || PAUSED.with_borrow(|all| Vec::from_iter(all.values().map(|one| one.site)));
    running().unwrap_or_else(|| panic!("deadlock with {:?}", sites())).suspend(Pause::ForLock);
}
