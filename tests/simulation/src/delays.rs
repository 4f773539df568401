//! Random delays inside the brokers' operations: at each `await`, lock release and file name.
//!
//! No list names the places. Every spawned task and every blocking job has a *site*, which is the type of its
//! future or closure. The seed draws which sites are delayed, how often and for how long. So one run has a slow
//! cleaner, another a slow Raft core, and a third neither. `threads` pauses the code.

mod pauses;
pub(crate) mod threads;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ottla_platform::preemption::{self, Job, Scheduler};
use parking_lot::simulation::{self as locks, Hooks};
use tokio::runtime::{self, Handle};
use tokio::time::Instant;

use self::pauses::Pauses;
use crate::clock;
use crate::history::fnv1a;
use crate::random::Random;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The longest delay of a job. It is shorter than the time after which a disk counts as hanging.
pub(crate) const JOB_MILLIS_MAX: u64 = 3_000;

/// A run's delays.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delays {
    seed: u64,
    /// How many of the sites are delayed.
    task_percent: u64,
    job_percent: u64,
    /// After a delay, a task runs undisturbed for so many times as long.
    rest_factor: u64,
}

impl Delays {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let mut one_of = |values: &[u64]| random.pick(values).copied().unwrap_or_default();
        Self {
            task_percent: one_of(&[0, 5, 20, 100]),
            job_percent: one_of(&[0, 50, 100, 100, 100]),
            rest_factor: one_of(&[5, 30, 200]),
            seed: random.next(),
        }
    }
}

impl fmt::Display for Delays {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { task_percent, job_percent, rest_factor, .. } = self;
        write!(f, "tasks={task_percent}% jobs={job_percent}% rest={rest_factor}")
    }
}

/// The longest delays of a phase of the run, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub task_millis: u64,
    pub job_millis: u64,
}

#[derive(Clone, Copy)]
struct Site {
    /// Of the polls of a task, or of the runs of a job.
    one_in: u64,
    millis_max: u64,
}

struct State {
    delays: Delays,
    limits: Limits,
    random: Random,
    /// By the name's address, because names are long.
    sites: BTreeMap<(usize, usize), u64>,
    /// The broker whose jobs wait for a thread, and until when.
    starved: Option<(runtime::Id, Duration)>,
    count: u64,
}

thread_local! {
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
}

fn with_state<T>(work: impl FnOnce(&mut State) -> T) -> T {
    STATE.with_borrow_mut(|state| work(state.as_mut().expect("the delays are installed")))
}

/// Takes over the tasks, jobs and locks of this thread.
pub(crate) fn install(delays: Delays) {
    let limits = Limits { task_millis: 0, job_millis: 0 };
    let random = Random::new(delays.seed);
    STATE.set(Some(State {
        delays,
        limits,
        random,
        sites: BTreeMap::new(),
        starved: None,
        count: 0,
    }));
    locks::set_hooks(Some(Hooks {
        after_release: threads::after_release,
        on_contention: threads::on_contention,
        sleep: threads::try_sleep,
    }));
    preemption::set_scheduler(Some(Scheduler {
        preemptible: |name, task| wrap(name, task, Polls::Pausable),
        delayable: |name, task| wrap(name, task, Polls::Atomic),
        run_blocking,
        sleep: threads::sleep,
        pause_after_releases: locks::call_after_releases,
    }));
}

/// Applies to the delays that begin from now on.
pub(crate) fn set_limits(limits: Limits) {
    with_state(|state| state.limits = limits);
}

/// For this long, the jobs that a broker starts get no thread. They then start together, and are all slow.
pub(crate) fn starve(broker: runtime::Id, time: Duration) {
    with_state(|state| state.starved = Some((broker, clock::elapsed() + time)));
}

/// How many polls and jobs were chosen for a delay.
pub(crate) fn count() -> u64 {
    with_state(|state| state.count)
}

impl State {
    /// A generator that is the same whenever this run asks for this site.
    fn random_of(&mut self, name: &'static str) -> Random {
        let hash = self.sites.entry((name.as_ptr().addr(), name.len()));
        Random::new(*hash.or_insert_with(|| fnv1a(self.delays.seed, name.as_bytes())))
    }

    fn task_site(&mut self, name: &'static str) -> Option<Site> {
        let mut random = self.random_of(name);
        let site = Site { one_in: 2 << random.below(7), millis_max: 2 << random.below(10) };
        (random.below(100) < self.delays.task_percent).then_some(site)
    }

    fn job_site(&mut self, name: &'static str) -> Option<Site> {
        let mut random = self.random_of(name);
        let site = Site {
            one_in: 1 << random.below(2),
            millis_max: [30, 500, 4_000, 4_000][random.below(4) as usize],
        };
        (random.below(100) < self.delays.job_percent).then_some(site)
    }

    /// How long a job that the running broker starts now waits for a thread.
    fn starvation(&self) -> Option<Duration> {
        let (_, until) = self.starved.filter(|(broker, _)| *broker == Handle::current().id())?;
        until.checked_sub(clock::elapsed())
    }

    /// The milliseconds by which this poll or job is delayed, usually 0.
    fn draw_millis(&mut self, site: Site, limit: u64) -> u64 {
        if limit == 0 || !self.random.one_in(site.one_in) {
            return 0;
        }
        self.count += 1;
        1 + self.random.below(site.millis_max.min(limit))
    }
}

fn run_blocking(name: &'static str, job: Job) -> Task {
    let starvation = with_state(|state| state.starvation());
    let (random, millis) = with_state(|state| {
        let limit = state.limits.job_millis;
        let millis = match starvation {
            Some(_) => JOB_MILLIS_MAX,
            None => state.job_site(name).map_or(0, |site| state.draw_millis(site, limit)),
        };
        (state.random.split(), millis)
    });
    let mut own = random.clone().split();
    // A job also waits for a thread, and its result for the task that has asked.
    let [before, after] = [0, 1].map(|_| if own.one_in(4) { own.below(millis / 2) } else { 0 });
    let work = move || {
        threads::sleep(starvation.unwrap_or_else(|| Duration::from_millis(before)));
        job();
        threads::sleep(Duration::from_millis(after));
    };
    let pauses = Pauses::draw(random, millis - before - after);
    let running = threads::start(name, pauses, Box::new(work)).map(|one| tokio::spawn(one.join()));
    Box::pin(async move {
        if let Some(running) = running {
            let _killed = running.await;
        }
    })
}

/// Runs `work` on a thread that may sleep, without random pauses.
pub(crate) async fn run_on_thread(name: &'static str, work: impl FnOnce() + Send + 'static) {
    if let Some(paused) = threads::start(name, Pauses::draw(Random::new(0), 0), Box::new(work)) {
        paused.join().await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Polls {
    Atomic,
    Pausable,
}

fn wrap(name: &'static str, task: Task, polls: Polls) -> Task {
    match with_state(|state| state.task_site(name)) {
        Some(site) => Box::pin(run_with_delays(name, site, task, polls)),
        None => task,
    }
}

async fn run_with_delays(name: &'static str, site: Site, mut task: Task, polls: Polls) {
    let mut rests_until = Instant::now();
    loop {
        let draw = |state: &mut State| state.draw_millis(site, state.limits.task_millis);
        let next_delay =
            poll_fn(|cx| match if Instant::now() < rests_until { 0 } else { with_state(draw) } {
                0 => task.as_mut().poll(cx).map(|()| None),
                millis => Poll::Ready(Some((millis, cx.waker().clone()))),
            });
        let Some((millis, waker)) = next_delay.await else { return };
        let began = Instant::now();
        let mut random = with_state(|state| state.random.split());
        if polls == Polls::Pausable && random.one_in(2) {
            let polled = poll_on_thread(name, Pauses::draw(random, millis), task, waker);
            let Some(unfinished) = polled.await else { return };
            task = unfinished;
        } else {
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
        let factor = with_state(|state| state.delays.rest_factor);
        let rest = began.elapsed().max(Duration::from_millis(1)) * factor as u32;
        rests_until = Instant::now() + rest;
    }
}

/// Polls the task once, and returns it unless it has ended.
async fn poll_on_thread(
    name: &'static str,
    pauses: Pauses,
    mut task: Task,
    waker: Waker,
) -> Option<Task> {
    let slot = Arc::new(Mutex::new(None));
    let unfinished = Arc::clone(&slot);
    let poll = move || {
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            *unfinished.lock().expect("nothing panics under this lock") = Some(task);
        }
    };
    if let Some(paused) = threads::start(name, pauses, Box::new(poll)) {
        paused.join().await;
    }
    slot.lock().ok()?.take()
}
