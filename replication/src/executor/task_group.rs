//! A small executor that polls a group of tasks inline, to avoid thread wake-ups.
//!
//! A record passes through a dozen short tasks between a produce request and its response. As runtime tasks
//! each would be queued, and would wake idle threads for nothing. A task group is a single task to the
//! runtime. A thread that wakes a member inside an [`inline_scope`] runs the group itself at the end of that
//! scope. After any other wake-up, from a timer, a socket or another thread, the group runs in its host task
//! on the runtime.
//!
//! Invariants: only one thread at a time runs a group. A woken member is polled again after the wake-up.

use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::FutureExt;
use ottla_platform::preemption::{delayable, preemptible, without_pause};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::coop::has_budget_remaining;

use crate::executor::inline_scope::{self, Work};
use crate::executor::movable;

type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Returns whether a group must not run now. If so, it wakes the waker when that may have changed.
pub type Pause = Box<dyn Fn(&Waker) -> bool + Send + Sync>;

/// The maximum number of polls in one run. The host task does the rest.
const STEPS_MAX: usize = 512;

thread_local! {
    /// The group that this thread is running.
    static CURRENT: RefCell<Option<Arc<TaskGroup>>> = const { RefCell::new(None) };
}

pub(super) fn swap_current(other: &mut Option<Arc<TaskGroup>>) {
    CURRENT.with_borrow_mut(|current| std::mem::swap(current, other));
}

/// Tasks that are polled together.
pub struct TaskGroup {
    /// The runtime for the host task; `None` if the awaiting task is the host.
    runtime: Option<Handle>,
    pause: Option<Pause>,
    state: Mutex<State>,
}

impl std::fmt::Debug for TaskGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskGroup").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    members: BTreeMap<u64, Member>,
    last_id: u64,
    ready: VecDeque<u64>,
    /// A thread is running the group, and will see newly woken members.
    is_running: bool,
    has_host: bool,
    host: Option<Waker>,
    /// The host task was dropped, and all members with it.
    ended: bool,
}

struct Member {
    /// Absent while it is polled.
    future: Option<BoxedTask>,
    wake_state: Arc<MemberWaker>,
    waker: Waker,
}

/// The waker of one member.
struct MemberWaker {
    group: Weak<TaskGroup>,
    member: u64,
    /// The member is in the ready queue.
    is_queued: AtomicBool,
}

impl Wake for MemberWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel)
            && let Some(group) = self.group.upgrade()
        {
            // The code that wakes a task may hold a lock of its own.
            without_pause(|| group.schedule(self.member));
        }
    }
}

/// Why a task has no result.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    #[error("the task panicked: {0}")]
    Panicked(String),
    #[error("the task was dropped")]
    Dropped,
}

/// Resolves to a task's result. Dropping it detaches the task.
#[derive(Debug)]
pub struct TaskHandle<T>(oneshot::Receiver<Result<T, TaskError>>);

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| result.unwrap_or(Err(TaskError::Dropped)))
    }
}

/// Spawns `task` in the group that this thread is running, or else on the runtime.
pub fn spawn<F>(task: F) -> TaskHandle<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    if let Some(group) = CURRENT.with_borrow(Clone::clone) {
        return group.spawn(task);
    }
    let (task, handle) = with_handle(task);
    drop(tokio::spawn(preemptible(task)));
    handle
}

/// Wraps a task so that it sends its result to the returned handle.
fn with_handle<F>(task: F) -> (impl Future<Output = ()> + Send + 'static, TaskHandle<F::Output>)
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let (sender, receiver) = oneshot::channel();
    let task = async move {
        let done = AssertUnwindSafe(task).catch_unwind().await;
        let _ignored =
            sender.send(done.map_err(|panic| TaskError::Panicked(panic_message(&*panic))));
    };
    (task, TaskHandle(receiver))
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<&str>().map(|message| (*message).to_owned());
    message.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

/// Runs `task` as its own task group, hosted by the awaiting task. Other threads that wake it may also run
/// it. It is dropped with this future.
pub async fn run_as_group<F>(task: F) -> F::Output
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let (sender, mut receiver) = oneshot::channel();
    let group = Arc::new(TaskGroup { runtime: None, pause: None, state: Mutex::default() });
    group.add(Box::pin(async move {
        // A panic must reach the awaiting task, not the thread that happened to poll.
        let _ignored = sender.send(AssertUnwindSafe(task).catch_unwind().await);
    }));
    movable::with_inline_scope(group.run_host()).await;
    match receiver.try_recv() {
        Ok(Ok(done)) => done,
        Ok(Err(panic)) => std::panic::resume_unwind(panic),
        // Unreachable: the group becomes empty only after its member has sent the result.
        Err(_) => std::future::pending().await,
    }
}

impl TaskGroup {
    /// Creates a group that has a host task on `runtime` while it has members.
    pub fn new(runtime: Handle) -> Arc<Self> {
        Arc::new(Self { runtime: Some(runtime), pause: None, state: Mutex::default() })
    }

    /// As [`Self::new`], for a group that does not run while `pause` returns true.
    pub fn pausable(runtime: Handle, pause: Pause) -> Arc<Self> {
        Arc::new(Self { runtime: Some(runtime), pause: Some(pause), state: Mutex::default() })
    }

    pub fn spawn<F>(self: &Arc<Self>, task: F) -> TaskHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let (task, handle) = with_handle(task);
        self.add(Box::pin(delayable(task)));
        handle
    }

    fn add(self: &Arc<Self>, task: BoxedTask) {
        let mut state = self.state.lock();
        if state.ended && self.runtime.is_none() {
            return;
        }
        state.ended = false;
        state.last_id += 1;
        let member = state.last_id;
        let wake_state = Arc::new(MemberWaker {
            group: Arc::downgrade(self),
            member,
            is_queued: AtomicBool::new(true),
        });
        let waker = Waker::from(Arc::clone(&wake_state));
        state.members.insert(member, Member { future: Some(task), wake_state, waker });
        let needs_host = !std::mem::replace(&mut state.has_host, true);
        drop(state);
        if needs_host && let Some(runtime) = &self.runtime {
            let host = movable::with_inline_scope(Arc::clone(self).run_host());
            drop(runtime.spawn(preemptible(host)));
        }
        self.schedule(member);
    }

    fn schedule(self: &Arc<Self>, member: u64) {
        let mut state = self.state.lock();
        state.ready.push_back(member);
        if state.is_running {
            return;
        }
        drop(state);
        if !inline_scope::defer(self) {
            self.wake_host();
        }
    }

    fn wake_host(&self) {
        let host = self.state.lock().host.clone();
        if let Some(host) = host {
            host.wake();
        }
    }

    /// The host task: runs the group when no other thread does, until it has no members.
    async fn run_host(self: Arc<Self>) {
        let mut host = HostGuard(Some(self));
        poll_fn(|cx| {
            let Some(group) = &host.0 else { return Poll::Ready(()) };
            {
                let mut state = group.state.lock();
                if !state.host.as_ref().is_some_and(|host| host.will_wake(cx.waker())) {
                    let State { host, ready, members, .. } = &mut *state;
                    // The host has moved to another task: a blocked worker may hold wake-ups that tokio
                    // deferred.
                    if host.replace(cx.waker().clone()).is_some() {
                        ready.extend(members.keys());
                    }
                }
            }
            inline_scope::run(|| group.run());
            let mut state = group.state.lock();
            if !state.members.is_empty() {
                return Poll::Pending;
            }
            state.has_host = false;
            drop(state);
            host.0 = None;
            Poll::Ready(())
        })
        .await;
    }

    /// Polls all ready members, unless another thread is doing so.
    fn run(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let pause = self.pause.as_ref().zip(state.host.as_ref());
        if pause.is_some_and(|(pause, host)| pause(host))
            || std::mem::replace(&mut state.is_running, true)
        {
            return;
        }
        // Tasks that a connection spawns for a Raft group must not end with the connection.
        let current = self.runtime.is_some().then(|| Arc::clone(self));
        let before = CURRENT.replace(current);
        for _ in 0..STEPS_MAX {
            let Some(id) = state.ready.pop_front() else { break };
            let Some(member) = state.members.get_mut(&id) else { continue };
            let Some(mut future) = member.future.take() else { continue };
            let waker = member.waker.clone();
            // A wake-up from here on queues the member again. Earlier wakers found it already queued, and
            // this poll must see their writes. That needs an acquiring swap, not only a store.
            member.wake_state.is_queued.swap(false, Ordering::AcqRel);
            drop(state);
            let is_done = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
            state = self.state.lock();
            if let Some(member) = state.members.get_mut(&id).filter(|_| !is_done) {
                member.future = Some(future);
            } else {
                let member = state.members.remove(&id);
                drop(state);
                drop((future, member));
                state = self.state.lock();
            }
            if !has_budget_remaining() {
                break;
            }
        }
        state.is_running = false;
        let host =
            (!state.ready.is_empty() || state.members.is_empty()).then(|| state.host.clone());
        drop(state);
        CURRENT.replace(before);
        if let Some(host) = host.flatten() {
            host.wake();
        }
    }
}

impl Work for TaskGroup {
    fn run_inline(self: Arc<Self>) {
        self.run();
    }

    fn wake_on_runtime(self: Arc<Self>) {
        self.wake_host();
    }

    fn runtime(&self) -> Option<&Handle> {
        self.runtime.as_ref()
    }
}

/// Drops a group's members when its host task is dropped.
struct HostGuard(Option<Arc<TaskGroup>>);

impl Drop for HostGuard {
    fn drop(&mut self) {
        let Some(group) = &self.0 else { return };
        let mut state = group.state.lock();
        state.ended = true;
        state.has_host = false;
        state.host = None;
        let members = std::mem::take(&mut state.members);
        drop(state);
        drop(members);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::thread::{ThreadId, current};

    use tokio::sync::{Notify, mpsc};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_wake_in_an_inline_scope_runs_the_group_on_that_thread() {
        let group = TaskGroup::new(Handle::current());
        let (asked, answered) = (Arc::new(Notify::new()), Arc::new(Mutex::new(None::<ThreadId>)));
        let (ask, answer) = (Arc::clone(&asked), Arc::clone(&answered));
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let (first, second) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        // One task wakes the other, which would cost a thread wake-up on the runtime.
        let hand_on = Arc::clone(&second);
        let waits = Arc::clone(&first);
        drop(group.spawn(async move {
            loop {
                waits.notified().await;
                hand_on.notify_one();
            }
        }));
        drop(group.spawn(async move {
            loop {
                second.notified().await;
                *answer.lock() = Some(current().id());
                ask.notify_one();
                let _ignored = sender.send(());
            }
        }));
        first.notify_one();
        receiver.recv().await.expect("the group runs on its own task");
        // The host task may still be finishing its run.
        while group.state.lock().is_running {
            tokio::task::yield_now().await;
        }
        *answered.lock() = None;
        inline_scope::run(|| {
            first.notify_one();
            assert_eq!(*answered.lock(), None, "nothing runs within the call");
        });
        assert_eq!(*answered.lock(), Some(current().id()));
    }

    /// Each side waits for the other's message, so a missed wake-up hangs the test.
    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn no_wake_is_missed() {
        const ROUNDS: usize = 20_000;
        let groups = [0, 1].map(|_| TaskGroup::new(Handle::current()));
        let (ping, mut pinged) = mpsc::channel(1);
        let (pong, mut ponged) = mpsc::channel(1);
        let one = groups[0].spawn(async move {
            for round in 0..ROUNDS {
                ping.send(round).await.expect("the other task is running");
                assert_eq!(ponged.recv().await, Some(round));
            }
        });
        let other = groups[1].spawn(async move {
            while let Some(round) = pinged.recv().await {
                if pong.send(round).await.is_err() {
                    return;
                }
            }
        });
        one.await.expect("every ping is answered");
        other.await.expect("it ends");
    }

    #[tokio::test]
    async fn a_single_task_group_ends_with_its_caller() {
        struct Counted(Arc<AtomicUsize>);
        impl Drop for Counted {
            fn drop(&mut self) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let ended = Arc::new(AtomicUsize::new(0));
        let counted = Counted(Arc::clone(&ended));
        let task = tokio::spawn(run_as_group(async move {
            let _counted = counted;
            std::future::pending::<()>().await;
        }));
        tokio::task::yield_now().await;
        assert_eq!(ended.load(Ordering::Relaxed), 0);
        task.abort();
        assert!(task.await.is_err_and(|error| error.is_cancelled()));
        assert_eq!(ended.load(Ordering::Relaxed), 1);
        assert_eq!(run_as_group(async { 7 }).await, 7);
        let panicked = tokio::spawn(run_as_group(async { panic!("as asked") })).await;
        assert!(panicked.is_err_and(|error| error.is_panic()));
    }

    #[tokio::test]
    async fn an_emptied_group_accepts_new_tasks() {
        let group = TaskGroup::new(Handle::current());
        for round in 0..3 {
            assert_eq!(group.spawn(async move { round }).await.expect("it ends"), round);
            tokio::task::yield_now().await;
        }
        let lost = group.spawn(async { panic!("as asked") }).await;
        assert!(matches!(lost, Err(TaskError::Panicked(message)) if message == "as asked"));
    }
}
