//! When the cluster is looked at: once for everybody who has a page open.
//!
//! Owns: [`Sampler`], one look every two seconds, and what each viewer may see of it. Never: runs by itself.
//! Invariants: the broker looks on its own behalf, and nobody gets more of that than the ACLs let them
//! describe; it takes at most a twentieth of the time, and as much again for those who change things, unless
//! a look takes longer than a second or two, or lacks an answer; without a viewer it is let go.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::clock::Clock;
use ottla_platform::metrics::ConsoleMetrics;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};

use crate::ask::User;
use crate::problem::Problem;
use crate::sample::{Sample, take};

/// How long one is shown, at least.
const EVERY: Duration = Duration::from_secs(2);
/// Taking them costs no more than one part of so many.
const SHARE: u32 = 20;
/// No pause is longer: what takes very long is a broker that does not answer, and then people look.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// After one that a broker left unanswered: its time was spent waiting, and people want the rest.
const PAUSE_AFTER_GAPS: Duration = Duration::from_secs(5);
/// Between two that changes ask for before their time, at least.
const APART: Duration = Duration::from_millis(100);
/// How long one is kept that nobody asks for.
const KEPT: Duration = Duration::from_secs(60);
/// What is left for viewers with other rights is kept for so many.
const VIEWS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Sampler {
    clock: Clock,
    metrics: ConsoleMetrics,
    last: Arc<tokio::sync::Mutex<Last>>,
    pace: Mutex<Pace>,
    /// How often something was changed here.
    changes: watch::Sender<u64>,
    /// When the next change may be shown before its time.
    turn: tokio::sync::Mutex<MonoTime>,
    /// When somebody last wanted one; `None` while none is kept.
    heard: Mutex<Option<MonoTime>>,
}

#[derive(Debug, Default)]
struct Pace {
    /// When the next one is due.
    due: MonoTime,
    /// What the last one cost has to be made up for by so long a pause.
    pause: Duration,
}

#[derive(Debug, Default)]
struct Last {
    sample: Option<Arc<Sample>>,
    /// Why there is no newer one.
    problem: Option<Problem>,
    /// Up to which change it knows everything.
    changes: u64,
    /// What is left of it for whoever may not see everything.
    views: BTreeMap<String, Arc<Sample>>,
}

impl Sampler {
    pub(crate) fn new(clock: &Clock, metrics: ConsoleMetrics) -> Arc<Self> {
        Arc::new(Self {
            clock: Arc::clone(clock),
            metrics,
            last: Arc::default(),
            pace: Mutex::default(),
            changes: watch::Sender::new(0),
            turn: tokio::sync::Mutex::default(),
            heard: Mutex::default(),
        })
    }

    /// What the user sees now, or saw a moment ago.
    pub(crate) async fn current(
        self: &Arc<Self>,
        itself: &User,
        user: &User,
    ) -> Result<Arc<Sample>, Problem> {
        self.hear();
        // Whoever comes meanwhile waits, and gets the same.
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if self.is_due(&last) {
            // To its end, even if whoever asked is gone: others would only begin anew.
            let look = tokio::spawn(Arc::clone(self).look(last, itself.clone()));
            last = look.await.map_err(|error| Problem::silent(error.to_string()))?;
        }
        let sample = match (&last.problem, &last.sample) {
            (None, Some(sample)) => Arc::clone(sample),
            (problem, _) => {
                let problem = problem.clone();
                return Err(problem.unwrap_or_else(|| Problem::silent("nothing is known yet")));
            }
        };
        let Some(sight) = user.sight() else { return Ok(sample) };
        let name = user.view();
        if last.views.len() >= VIEWS_MAX && !last.views.contains_key(&name) {
            last.views.pop_first();
        }
        let view = last.views.entry(name).or_insert_with(|| Arc::new(sample.within(&*sight)));
        Ok(Arc::clone(view))
    }

    fn is_due(&self, last: &Last) -> bool {
        let is_known = last.sample.is_some() || last.problem.is_some();
        !is_known
            || last.changes != *self.changes.borrow()
            || self.pace.lock().due <= self.clock.now().mono
    }

    async fn look(
        self: Arc<Self>,
        mut last: OwnedMutexGuard<Last>,
        itself: User,
    ) -> OwnedMutexGuard<Last> {
        let changes = *self.changes.borrow();
        let began = self.clock.now().mono;
        self.metrics.count_look();
        let taken = take(&itself).await;
        let now = self.clock.now();
        let has_gaps = taken.as_ref().is_ok_and(Sample::has_gaps);
        let longest = if has_gaps { PAUSE_AFTER_GAPS } else { PAUSE_MAX };
        let pause = longest.min(now.mono.since(began) * SHARE);
        // One that failed is not tried again and again either.
        *self.pace.lock() = Pace { due: now.mono.plus(EVERY.max(pause)), pause };
        last.changes = changes;
        match taken {
            Ok(taken) => {
                let sample = taken.after(last.sample.as_deref(), now.wall.get());
                (last.sample, last.problem) = (Some(Arc::new(sample)), None);
                last.views.clear();
            }
            Err(problem) => last.problem = Some(problem),
        }
        last
    }

    /// Something was changed: once this completes the next sample has it, and whoever waits for one hears of
    /// it. Who changes things again and again waits here.
    pub(crate) async fn changed(self: Arc<Self>) {
        let before = *self.changes.borrow();
        let mut turn = self.turn.lock().await;
        if *self.changes.borrow() != before {
            // Another one has waited, and told it for both.
            return;
        }
        self.clock.sleep_until(*turn).await;
        self.changes.send_modify(|count| *count += 1);
        *turn = self.clock.now().mono.plus(APART.max(self.pace.lock().pause));
    }

    /// As [`changed`](Self::changed), for whoever waits for an answer: a late one would be taken for a change
    /// that failed. After a moment the change is told without them.
    pub(crate) async fn show_change(self: &Arc<Self>) {
        let end = self.clock.now().mono.plus(EVERY);
        let told = tokio::spawn(Arc::clone(self).changed());
        tokio::select! {
            _told = told => {}
            () = self.clock.sleep_until(end) => {}
        }
    }

    /// To hear by that something was changed.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Completes when there may be something new, but not before a moment; true where it was changed here.
    pub(crate) async fn next(
        &self,
        changes: &mut watch::Receiver<u64>,
        earliest: MonoTime,
    ) -> bool {
        let due = earliest.max(self.pace.lock().due);
        tokio::select! {
            () = self.clock.sleep_until(due) => false,
            // The sampler outlives whoever listens to it.
            _changed = changes.changed() => true,
        }
    }

    fn hear(self: &Arc<Self>) {
        let mut heard = self.heard.lock();
        if heard.is_none() {
            tokio::spawn(Arc::clone(self).let_go());
        }
        *heard = Some(self.clock.now().mono);
    }

    /// Drops the last one once nobody looks any more.
    async fn let_go(self: Arc<Self>) {
        loop {
            self.clock.sleep_until(self.clock.now().mono.plus(KEPT)).await;
            let mut last = self.last.lock().await;
            let mut heard = self.heard.lock();
            if heard.is_none_or(|at| self.clock.now().mono.since(at) >= KEPT) {
                (*heard, *last) = (None, Last::default());
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pretended::Cluster;
    use ottla_platform::clock::ManualClock;

    /// A clock that stands still, a cluster, and whoever looks at it.
    fn stage() -> (Arc<ManualClock>, Arc<Sampler>, Arc<Cluster>, User) {
        let manual = Arc::new(ManualClock::default());
        let (clock, cluster): (Clock, _) = (manual.clone(), Arc::new(Cluster::default()));
        let ann = User::new(cluster.clone(), &clock);
        (manual, Sampler::new(&clock, ConsoleMetrics::default()), cluster, ann)
    }

    #[tokio::test]
    async fn everybody_shares_one_look_at_the_cluster() {
        let (manual, sampler, cluster, ann) = stage();
        let look = async || {
            let all = futures_util::future::join_all((0..10).map(|_| sampler.current(&ann, &ann)));
            let all: Vec<_> = all.await.into_iter().map(Result::unwrap).collect();
            assert!(all.iter().all(|sample| Arc::ptr_eq(sample, &all[0])));
        };
        look().await;
        assert_eq!(cluster.looks(), 1);
        let mut changes = sampler.changes();
        {
            let mut next = std::pin::pin!(sampler.next(&mut changes, MonoTime::default()));
            assert!(futures_util::poll!(&mut next).is_pending());
            manual.advance(EVERY);
            assert!(!next.await);
        }
        look().await;
        assert_eq!(cluster.looks(), 2);
        // Whoever changed something sees it at once.
        {
            let mut next = std::pin::pin!(sampler.next(&mut changes, MonoTime::default()));
            assert!(futures_util::poll!(&mut next).is_pending());
            Arc::clone(&sampler).changed().await;
            assert!(next.await);
        }
        look().await;
        assert_eq!((cluster.looks(), sampler.metrics.looks()), (3, 3));
    }

    #[tokio::test]
    async fn a_change_is_seen_even_if_the_look_after_it_fails() {
        let (manual, sampler, cluster, ann) = stage();
        let look = async || sampler.current(&ann, &ann).await;
        let before = look().await.unwrap();
        Arc::clone(&sampler).changed().await;
        cluster.fall_silent(true);
        look().await.unwrap_err();
        look().await.unwrap_err();
        assert_eq!(cluster.looks(), 2, "nobody asks a silent cluster again and again");
        cluster.fall_silent(false);
        manual.advance(EVERY);
        assert!(!Arc::ptr_eq(&before, &look().await.unwrap()));
        // Nor if whoever asked for it went away.
        Arc::clone(&sampler).changed().await;
        cluster.hold(true);
        {
            let mut gone = std::pin::pin!(look());
            assert!(futures_util::poll!(&mut gone).is_pending());
            until(|| cluster.looks() == 4).await;
        }
        cluster.hold(false);
        look().await.unwrap();
        assert_eq!(cluster.looks(), 4, "the look went on without them");
    }

    #[tokio::test]
    async fn a_broker_that_does_not_answer_keeps_nobody_waiting_for_long() {
        let (manual, sampler, cluster, ann) = stage();
        cluster.hold(true);
        {
            let mut look = std::pin::pin!(sampler.current(&ann, &ann));
            assert!(futures_util::poll!(&mut look).is_pending());
            until(|| cluster.looks() == 1).await;
            manual.advance(PAUSE_MAX);
            cluster.hold(false);
            look.await.unwrap();
        }
        let now = ann.clock().now().mono;
        assert_eq!(sampler.pace.lock().due, now.plus(PAUSE_MAX));
        sampler.show_change().await;
        {
            let mut answer = std::pin::pin!(sampler.show_change());
            assert!(futures_util::poll!(&mut answer).is_pending());
            manual.advance(EVERY);
            answer.await;
        }
        assert_eq!(*sampler.changes.borrow(), 1, "the second one waits for its turn");
        manual.advance(PAUSE_MAX);
        until(|| *sampler.changes.borrow() == 2).await;
    }

    async fn until(is_so: impl Fn() -> bool) {
        while !is_so() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn whoever_changes_things_all_the_time_does_not_make_looks_without_a_pause() {
        let (manual, sampler, cluster, ann) = stage();
        sampler.current(&ann, &ann).await.unwrap();
        Arc::clone(&sampler).changed().await;
        sampler.current(&ann, &ann).await.unwrap();
        let mut others: Vec<_> =
            (0..100).map(|_| Box::pin(Arc::clone(&sampler).changed())).collect();
        for other in &mut others {
            assert!(futures_util::poll!(other).is_pending());
        }
        sampler.current(&ann, &ann).await.unwrap();
        assert_eq!(cluster.looks(), 2);
        manual.advance(APART);
        futures_util::future::join_all(others).await;
        sampler.current(&ann, &ann).await.unwrap();
        assert_eq!(cluster.looks(), 3, "one for all of them");
    }
}
