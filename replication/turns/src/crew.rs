//! Tasks that work for each other, as one.
//!
//! Owns: which of them have something to do, and on which thread they do it. Never: what they do.
//!
//! A record passes a dozen short tasks between its producer's request and the answer. As tasks of the runtime
//! each of them would be queued, and idle threads woken to help where there is nothing to help with. A crew
//! is one task to the runtime. Whoever calls one of its members within a [`turn`] runs the crew itself at the
//! end of the turn; called otherwise, by a timer, a socket or another thread, it runs at home, as a task.
//!
//! Invariants: one thread at a time runs a crew; a member that is called runs again after the call.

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
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::coop::has_budget_remaining;

use crate::movable;
use crate::turn::{self, Work};

type Running = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Says whether a crew must not run now. If so, it wakes the waker when that may have changed.
pub type Pause = Box<dyn Fn(&Waker) -> bool + Send + Sync>;

/// Steps of its members that a thread takes at once; more are left to the crew's home.
const STEPS_MAX: usize = 512;

thread_local! {
    /// The crew that this thread runs.
    static CURRENT: RefCell<Option<Arc<Crew>>> = const { RefCell::new(None) };
}

/// The tasks.
pub struct Crew {
    /// Where its home is made; none for the crew of a task that is its home.
    runtime: Option<Handle>,
    pause: Option<Pause>,
    state: Mutex<State>,
}

impl std::fmt::Debug for Crew {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Crew").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    members: BTreeMap<u64, Member>,
    last: u64,
    called: VecDeque<u64>,
    /// A thread runs it, and sees whoever is called.
    runs: bool,
    has_home: bool,
    home: Option<Waker>,
    /// Its home is gone, and all members with it.
    ended: bool,
}

struct Member {
    /// Absent while it is polled.
    running: Option<Running>,
    call: Arc<Call>,
    waker: Waker,
}

/// How a member is called.
struct Call {
    crew: Weak<Crew>,
    member: u64,
    /// It waits to be run.
    waits: AtomicBool,
}

impl Wake for Call {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.waits.swap(true, Ordering::AcqRel)
            && let Some(crew) = self.crew.upgrade()
        {
            crew.call(self.member);
        }
    }
}

/// Why a task has no result.
#[derive(Debug, thiserror::Error)]
pub enum Lost {
    #[error("the task panicked: {0}")]
    Panicked(String),
    #[error("the task was dropped")]
    Dropped,
}

/// The result of a task. Dropping it leaves the task alone.
#[derive(Debug)]
pub struct Joined<T>(oneshot::Receiver<Result<T, Lost>>);

impl<T> Future for Joined<T> {
    type Output = Result<T, Lost>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|told| told.unwrap_or(Err(Lost::Dropped)))
    }
}

/// Runs `task` with the crew that this thread runs, or else as a task of the runtime.
pub fn spawn<F>(task: F) -> Joined<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    if let Some(crew) = CURRENT.with_borrow(Clone::clone) {
        return crew.spawn(task);
    }
    let (task, joined) = told(task);
    drop(tokio::spawn(task));
    joined
}

/// The task, which tells what it came to.
fn told<F>(task: F) -> (impl Future<Output = ()> + Send + 'static, Joined<F::Output>)
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let (tell, told) = oneshot::channel();
    let task = async move {
        let done = AssertUnwindSafe(task).catch_unwind().await;
        let _gone = tell.send(done.map_err(|panic| Lost::Panicked(words_of(&*panic))));
    };
    (task, Joined(told))
}

fn words_of(panic: &(dyn Any + Send)) -> String {
    let words = panic.downcast_ref::<&str>().map(|words| (*words).to_owned());
    words.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

/// Runs `task` as a crew of its own, at home in the task that awaits this: other threads that call it may run
/// it, too. It ends with this future.
pub async fn alone<F>(task: F) -> F::Output
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let (tell, mut told) = oneshot::channel();
    let crew = Arc::new(Crew { runtime: None, pause: None, state: Mutex::default() });
    crew.add(Box::pin(async move {
        // Whose thread it was has nothing to do with its end.
        let _gone = tell.send(AssertUnwindSafe(task).catch_unwind().await);
    }));
    movable::with_turns(crew.at_home()).await;
    match told.try_recv() {
        Ok(Ok(done)) => done,
        Ok(Err(panic)) => std::panic::resume_unwind(panic),
        // The crew has no member left only once that one has told.
        Err(_) => std::future::pending().await,
    }
}

impl Crew {
    /// A crew that makes itself a home on `runtime` while it has members.
    pub fn new(runtime: Handle) -> Arc<Self> {
        Arc::new(Self { runtime: Some(runtime), pause: None, state: Mutex::default() })
    }

    /// As [`Self::new`], for a crew that does not run while `pause` says so.
    pub fn pausable(runtime: Handle, pause: Pause) -> Arc<Self> {
        Arc::new(Self { runtime: Some(runtime), pause: Some(pause), state: Mutex::default() })
    }

    pub fn spawn<F>(self: &Arc<Self>, task: F) -> Joined<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let (task, joined) = told(task);
        self.add(Box::pin(task));
        joined
    }

    fn add(self: &Arc<Self>, task: Running) {
        let mut state = self.state.lock();
        if state.ended && self.runtime.is_none() {
            return;
        }
        state.ended = false;
        state.last += 1;
        let member = state.last;
        let call =
            Arc::new(Call { crew: Arc::downgrade(self), member, waits: AtomicBool::new(true) });
        let waker = Waker::from(Arc::clone(&call));
        state.members.insert(member, Member { running: Some(task), call, waker });
        let homeless = !std::mem::replace(&mut state.has_home, true);
        drop(state);
        if homeless && let Some(runtime) = &self.runtime {
            drop(runtime.spawn(movable::with_turns(Arc::clone(self).at_home())));
        }
        self.call(member);
    }

    fn call(self: &Arc<Self>, member: u64) {
        let mut state = self.state.lock();
        state.called.push_back(member);
        if state.runs {
            return;
        }
        drop(state);
        if !turn::join(self) {
            self.call_home();
        }
    }

    fn call_home(&self) {
        let home = self.state.lock().home.clone();
        if let Some(home) = home {
            home.wake();
        }
    }

    /// Runs the crew wherever nobody else does, until it has no members.
    async fn at_home(self: Arc<Self>) {
        let mut home = Home(Some(self));
        poll_fn(|cx| {
            let Some(crew) = &home.0 else { return Poll::Ready(()) };
            {
                let mut state = crew.state.lock();
                if !state.home.as_ref().is_some_and(|home| home.will_wake(cx.waker())) {
                    let State { home, called, members, .. } = &mut *state;
                    // The crew has moved: a blocked worker may hold wake-ups that tokio deferred.
                    if home.replace(cx.waker().clone()).is_some() {
                        called.extend(members.keys());
                    }
                }
            }
            turn::taken(|| crew.run());
            let mut state = crew.state.lock();
            if !state.members.is_empty() {
                return Poll::Pending;
            }
            state.has_home = false;
            drop(state);
            home.0 = None;
            Poll::Ready(())
        })
        .await;
    }

    /// Runs all who are called, unless another thread does.
    fn run(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let pause = self.pause.as_ref().zip(state.home.as_ref());
        if pause.is_some_and(|(pause, home)| pause(home))
            || std::mem::replace(&mut state.runs, true)
        {
            return;
        }
        // What the crew of a connection asks a group to do must not end with the connection.
        let here = self.runtime.is_some().then(|| Arc::clone(self));
        let before = CURRENT.replace(here);
        for _ in 0..STEPS_MAX {
            let Some(id) = state.called.pop_front() else { break };
            let Some(member) = state.members.get_mut(&id) else { continue };
            let Some(mut running) = member.running.take() else { continue };
            let waker = member.waker.clone();
            // Whoever calls from here on has it run once more. Who called before, and found it waiting, has
            // what it did seen now: that takes a read of what it wrote there, not only a write.
            member.call.waits.swap(false, Ordering::AcqRel);
            drop(state);
            let is_done = running.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
            state = self.state.lock();
            if let Some(member) = state.members.get_mut(&id).filter(|_| !is_done) {
                member.running = Some(running);
            } else {
                let member = state.members.remove(&id);
                drop(state);
                drop((running, member));
                state = self.state.lock();
            }
            if !has_budget_remaining() {
                break;
            }
        }
        state.runs = false;
        let home =
            (!state.called.is_empty() || state.members.is_empty()).then(|| state.home.clone());
        drop(state);
        CURRENT.replace(before);
        if let Some(home) = home.flatten() {
            home.wake();
        }
    }
}

impl Work for Crew {
    fn go_on(self: Arc<Self>) {
        self.run();
    }

    fn go_home(self: Arc<Self>) {
        self.call_home();
    }
}

/// The task that a crew lives in: its members end with that.
struct Home(Option<Arc<Crew>>);

impl Drop for Home {
    fn drop(&mut self) {
        let Some(crew) = &self.0 else { return };
        let mut state = crew.state.lock();
        state.ended = true;
        state.has_home = false;
        state.home = None;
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
    async fn whoever_calls_within_a_turn_runs_the_crew() {
        let crew = Crew::new(Handle::current());
        let (asked, answered) = (Arc::new(Notify::new()), Arc::new(Mutex::new(None::<ThreadId>)));
        let (ask, answer) = (Arc::clone(&asked), Arc::clone(&answered));
        let (tell, mut told) = mpsc::unbounded_channel();
        let (first, second) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        // One hands on to the other, which is what costs wake-ups elsewhere.
        let hand_on = Arc::clone(&second);
        let waits = Arc::clone(&first);
        drop(crew.spawn(async move {
            loop {
                waits.notified().await;
                hand_on.notify_one();
            }
        }));
        drop(crew.spawn(async move {
            loop {
                second.notified().await;
                *answer.lock() = Some(current().id());
                ask.notify_one();
                let _gone = tell.send(());
            }
        }));
        first.notify_one();
        told.recv().await.expect("the crew runs at home");
        // Its home may be about to go to rest.
        while crew.state.lock().runs {
            tokio::task::yield_now().await;
        }
        *answered.lock() = None;
        turn::taken(|| {
            first.notify_one();
            assert_eq!(*answered.lock(), None, "nothing runs within the call");
        });
        assert_eq!(*answered.lock(), Some(current().id()));
    }

    /// Each waits for the other's last word: a call that is missed stands still for ever.
    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn no_call_is_missed() {
        const ROUNDS: usize = 20_000;
        let crews = [0, 1].map(|_| Crew::new(Handle::current()));
        let (ping, mut pinged) = mpsc::channel(1);
        let (pong, mut ponged) = mpsc::channel(1);
        let one = crews[0].spawn(async move {
            for round in 0..ROUNDS {
                ping.send(round).await.expect("the other is there");
                assert_eq!(ponged.recv().await, Some(round));
            }
        });
        let other = crews[1].spawn(async move {
            while let Some(round) = pinged.recv().await {
                if pong.send(round).await.is_err() {
                    return;
                }
            }
        });
        one.await.expect("all is answered");
        other.await.expect("it ends");
    }

    #[tokio::test]
    async fn what_runs_alone_ends_with_who_awaits_it() {
        struct Counted(Arc<AtomicUsize>);
        impl Drop for Counted {
            fn drop(&mut self) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let ended = Arc::new(AtomicUsize::new(0));
        let counted = Counted(Arc::clone(&ended));
        let task = tokio::spawn(alone(async move {
            let _counted = counted;
            std::future::pending::<()>().await;
        }));
        tokio::task::yield_now().await;
        assert_eq!(ended.load(Ordering::Relaxed), 0);
        task.abort();
        assert!(task.await.is_err_and(|error| error.is_cancelled()));
        assert_eq!(ended.load(Ordering::Relaxed), 1);
        assert_eq!(alone(async { 7 }).await, 7);
        let panicked = tokio::spawn(alone(async { panic!("as asked") })).await;
        assert!(panicked.is_err_and(|error| error.is_panic()));
    }

    #[tokio::test]
    async fn a_crew_that_was_left_by_all_takes_others() {
        let crew = Crew::new(Handle::current());
        for round in 0..3 {
            assert_eq!(crew.spawn(async move { round }).await.expect("it ends"), round);
            tokio::task::yield_now().await;
        }
        let lost = crew.spawn(async { panic!("as asked") }).await;
        assert!(matches!(lost, Err(Lost::Panicked(words)) if words == "as asked"));
    }
}
