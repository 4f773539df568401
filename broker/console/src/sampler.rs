//! Schedules and caches the cluster sample that all open pages share.
//!
//! [`Sampler`] takes a sample every two seconds, but only on demand, and caches each viewer's restricted view
//! of it.
//!
//! Invariants: the broker samples on its own behalf, and a viewer gets only the resources that the ACLs allow
//! it to describe. Sampling takes at most a twentieth of the time, and as much again for refreshes after
//! changes, unless a sample takes more than a second or two or lacks a response. The sample is released when
//! there is no viewer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::clock::Clock;
use ottla_platform::metrics::ConsoleMetrics;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};

use crate::client::KafkaClient;
use crate::error::ConsoleError;
use crate::members;
use crate::sample::{Sample, take};

/// The minimum interval between regular samples.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a sample is this many times as long as taking it was.
const PAUSE_FACTOR: u32 = 20;
/// The longest pause. A very slow sample means an unresponsive broker, which is when users need the console.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The longest pause after an incomplete sample. Its time was spent waiting, and users want the missing data.
const PAUSE_AFTER_GAPS: Duration = Duration::from_secs(5);
/// The minimum interval between early samples triggered by changes.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// How long an unused sample is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The most restricted views that are cached.
const VIEWS_MAX: usize = 16;
/// The most [`Sample::entries`] in the cached views, apart from the newest one.
const VIEW_ENTRIES_MAX: usize = 100_000;

#[derive(Debug)]
pub(crate) struct Sampler {
    clock: Clock,
    metrics: ConsoleMetrics,
    last: Arc<tokio::sync::Mutex<LastSample>>,
    schedule: Mutex<Schedule>,
    /// Counts the changes made through this console.
    changes: watch::Sender<u64>,
    /// The earliest time at which a change may trigger another early sample.
    next_refresh: tokio::sync::Mutex<MonoTime>,
    /// When a sample was last requested; `None` while none is cached.
    last_used: Mutex<Option<MonoTime>>,
}

#[derive(Debug, Default)]
struct Schedule {
    /// When the next sample is due.
    due: MonoTime,
    /// The pause that compensates for the cost of the last sample.
    pause: Duration,
}

#[derive(Debug, Default)]
struct LastSample {
    sample: Option<Arc<Sample>>,
    /// The error of the last attempt, if it failed.
    error: Option<ConsoleError>,
    /// The change count when the last attempt started.
    changes: u64,
    /// Restricted views of the sample, for viewers that may not see everything.
    views: BTreeMap<String, Arc<Sample>>,
}

impl Sampler {
    pub(crate) fn new(clock: &Clock, metrics: ConsoleMetrics) -> Arc<Self> {
        Arc::new(Self {
            clock: Arc::clone(clock),
            metrics,
            last: Arc::default(),
            schedule: Mutex::default(),
            changes: watch::Sender::new(0),
            next_refresh: tokio::sync::Mutex::default(),
            last_used: Mutex::default(),
        })
    }

    /// Returns the user's view of a recent sample. Takes a new sample if one is due.
    pub(crate) async fn current(
        self: &Arc<Self>,
        internal: &KafkaClient,
        user: &KafkaClient,
    ) -> Result<Arc<Sample>, ConsoleError> {
        self.mark_used();
        // Concurrent callers wait here and get the same sample.
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if self.is_due(&last) {
            // A separate task finishes even if the caller is cancelled. Otherwise the next caller would have
            // to restart.
            let task = tokio::spawn(Arc::clone(self).refresh(last, internal.clone()));
            last = task.await.map_err(|error| ConsoleError::unavailable(error.to_string()))?;
        }
        let sample = match (&last.error, &last.sample) {
            (None, Some(sample)) => Arc::clone(sample),
            (problem, _) => {
                let problem = problem.clone();
                return Err(problem.unwrap_or_else(|| {
                    ConsoleError::unavailable("the cluster's state is not known yet")
                }));
            }
        };
        let Some(visibility) = user.visibility() else { return Ok(sample) };
        let name = user.view_key();
        while !last.views.contains_key(&name)
            && (last.views.len() >= VIEWS_MAX
                || last.views.values().map(|view| view.entries()).sum::<usize>() > VIEW_ENTRIES_MAX)
        {
            last.views.pop_first();
        }
        let view =
            last.views.entry(name).or_insert_with(|| Arc::new(sample.restricted_to(&*visibility)));
        Ok(Arc::clone(view))
    }

    fn is_due(&self, last: &LastSample) -> bool {
        let is_known = last.sample.is_some() || last.error.is_some();
        !is_known
            || last.changes != *self.changes.borrow()
            || self.schedule.lock().due <= self.clock.now().mono
    }

    async fn refresh(
        self: Arc<Self>,
        mut last: OwnedMutexGuard<LastSample>,
        internal: KafkaClient,
    ) -> OwnedMutexGuard<LastSample> {
        let changes = *self.changes.borrow();
        let began = self.clock.now().mono;
        self.metrics.count_sample();
        let mut taken = take(&internal).await;
        if let Ok(sample) = &mut taken {
            members::add_subscriptions(&internal, sample).await;
            sample.add_lag();
        }
        let now = self.clock.now();
        let has_gaps = taken.as_ref().is_ok_and(Sample::has_gaps);
        let longest = if has_gaps { PAUSE_AFTER_GAPS } else { PAUSE_MAX };
        let pause = longest.min(now.mono.since(began) * PAUSE_FACTOR);
        // Failed attempts are rate limited too.
        *self.schedule.lock() = Schedule { due: now.mono.plus(INTERVAL.max(pause)), pause };
        last.changes = changes;
        match taken {
            Ok(taken) => {
                let sample = taken.carry_over(last.sample.as_deref(), now.wall.get());
                (last.sample, last.error) = (Some(Arc::new(sample)), None);
                last.views.clear();
            }
            Err(error) => last.error = Some(error),
        }
        last
    }

    /// Invalidates the sample after a change. When this returns, the next sample includes the change and
    /// waiting streams are notified. Frequent changes are rate limited here.
    pub(crate) async fn invalidate(self: Arc<Self>) {
        let before = *self.changes.borrow();
        let mut next_refresh = self.next_refresh.lock().await;
        if *self.changes.borrow() != before {
            // Another change held the lock, and its invalidation covers this one too.
            return;
        }
        self.clock.sleep_until(*next_refresh).await;
        self.changes.send_modify(|count| *count += 1);
        *next_refresh =
            self.clock.now().mono.plus(REFRESH_INTERVAL_MIN.max(self.schedule.lock().pause));
    }

    /// Like [`invalidate`](Self::invalidate), but waits only briefly, because the user would mistake a late
    /// response for a failed change. After the timeout the invalidation continues in the background.
    pub(crate) async fn invalidate_with_timeout(self: &Arc<Self>) {
        let deadline = self.clock.now().mono.plus(INTERVAL);
        let task = tokio::spawn(Arc::clone(self).invalidate());
        tokio::select! {
            _done = task => {}
            () = self.clock.sleep_until(deadline) => {}
        }
    }

    /// Subscribes to change notifications.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Waits until a new sample is due, but at least until `earliest`. Returns true, at once, if a change is
    /// made through this console.
    pub(crate) async fn wait_for_update(
        &self,
        changes: &mut watch::Receiver<u64>,
        earliest: MonoTime,
    ) -> bool {
        let due = earliest.max(self.schedule.lock().due);
        tokio::select! {
            () = self.clock.sleep_until(due) => false,
            // Cannot fail: the sampler outlives its subscribers.
            _changed = changes.changed() => true,
        }
    }

    fn mark_used(self: &Arc<Self>) {
        let mut last_used = self.last_used.lock();
        if last_used.is_none() {
            tokio::spawn(Arc::clone(self).release_when_idle());
        }
        *last_used = Some(self.clock.now().mono);
    }

    /// Drops the cached sample once no viewer uses it.
    async fn release_when_idle(self: Arc<Self>) {
        loop {
            self.clock.sleep_until(self.clock.now().mono.plus(IDLE_TIMEOUT)).await;
            let mut last = self.last.lock().await;
            let mut last_used = self.last_used.lock();
            if last_used.is_none_or(|at| self.clock.now().mono.since(at) >= IDLE_TIMEOUT) {
                (*last_used, *last) = (None, LastSample::default());
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::MockCluster;
    use ottla_platform::clock::ManualClock;

    /// A manual clock, a sampler, a mock cluster and a viewer.
    fn fixture() -> (Arc<ManualClock>, Arc<Sampler>, Arc<MockCluster>, KafkaClient) {
        let manual = Arc::new(ManualClock::default());
        let (clock, cluster): (Clock, _) = (manual.clone(), Arc::new(MockCluster::default()));
        let ann = KafkaClient::new(cluster.clone(), &clock);
        (manual, Sampler::new(&clock, ConsoleMetrics::default()), cluster, ann)
    }

    #[tokio::test]
    async fn all_viewers_share_one_sample() {
        let (manual, sampler, cluster, ann) = fixture();
        let look = async || {
            let all = futures_util::future::join_all((0..10).map(|_| sampler.current(&ann, &ann)));
            let all: Vec<_> = all.await.into_iter().map(Result::unwrap).collect();
            assert!(all.iter().all(|sample| Arc::ptr_eq(sample, &all[0])));
        };
        look().await;
        assert_eq!(cluster.metadata_requests(), 1);
        let mut changes = sampler.changes();
        {
            let mut next =
                std::pin::pin!(sampler.wait_for_update(&mut changes, MonoTime::default()));
            assert!(futures_util::poll!(&mut next).is_pending());
            manual.advance(INTERVAL);
            assert!(!next.await);
        }
        look().await;
        assert_eq!(cluster.metadata_requests(), 2);
        // A change is visible at once.
        {
            let mut next =
                std::pin::pin!(sampler.wait_for_update(&mut changes, MonoTime::default()));
            assert!(futures_util::poll!(&mut next).is_pending());
            Arc::clone(&sampler).invalidate().await;
            assert!(next.await);
        }
        look().await;
        assert_eq!((cluster.metadata_requests(), sampler.metrics.samples()), (3, 3));
    }

    #[tokio::test]
    async fn a_change_is_seen_even_if_the_next_sample_fails() {
        let (manual, sampler, cluster, ann) = fixture();
        let sample = async || sampler.current(&ann, &ann).await;
        let before = sample().await.unwrap();
        Arc::clone(&sampler).invalidate().await;
        cluster.set_failing(true);
        sample().await.unwrap_err();
        sample().await.unwrap_err();
        assert_eq!(cluster.metadata_requests(), 2, "an unresponsive cluster is not polled");
        cluster.set_failing(false);
        manual.advance(INTERVAL);
        assert!(!Arc::ptr_eq(&before, &sample().await.unwrap()));
        // The change is also seen if the caller that started the sample is cancelled.
        Arc::clone(&sampler).invalidate().await;
        cluster.hold_responses(true);
        {
            let mut cancelled = std::pin::pin!(sample());
            assert!(futures_util::poll!(&mut cancelled).is_pending());
            yield_until(|| cluster.metadata_requests() == 4).await;
        }
        cluster.hold_responses(false);
        sample().await.unwrap();
        assert_eq!(cluster.metadata_requests(), 4, "sampling outlives its callers");
    }

    #[tokio::test]
    async fn an_unresponsive_broker_does_not_delay_viewers_for_long() {
        let (manual, sampler, cluster, ann) = fixture();
        cluster.hold_responses(true);
        {
            let mut sample = std::pin::pin!(sampler.current(&ann, &ann));
            assert!(futures_util::poll!(&mut sample).is_pending());
            yield_until(|| cluster.metadata_requests() == 1).await;
            manual.advance(PAUSE_MAX);
            cluster.hold_responses(false);
            sample.await.unwrap();
        }
        let now = ann.clock().now().mono;
        assert_eq!(sampler.schedule.lock().due, now.plus(PAUSE_MAX));
        sampler.invalidate_with_timeout().await;
        {
            let mut answer = std::pin::pin!(sampler.invalidate_with_timeout());
            assert!(futures_util::poll!(&mut answer).is_pending());
            manual.advance(INTERVAL);
            answer.await;
        }
        assert_eq!(*sampler.changes.borrow(), 1, "the second sample is delayed");
        manual.advance(PAUSE_MAX);
        yield_until(|| *sampler.changes.borrow() == 2).await;
    }

    async fn yield_until(condition: impl Fn() -> bool) {
        while !condition() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn constant_changes_do_not_cause_constant_sampling() {
        let (manual, sampler, cluster, ann) = fixture();
        sampler.current(&ann, &ann).await.unwrap();
        Arc::clone(&sampler).invalidate().await;
        sampler.current(&ann, &ann).await.unwrap();
        let mut others: Vec<_> =
            (0..100).map(|_| Box::pin(Arc::clone(&sampler).invalidate())).collect();
        for other in &mut others {
            assert!(futures_util::poll!(other).is_pending());
        }
        sampler.current(&ann, &ann).await.unwrap();
        assert_eq!(cluster.metadata_requests(), 2);
        manual.advance(REFRESH_INTERVAL_MIN);
        futures_util::future::join_all(others).await;
        sampler.current(&ann, &ann).await.unwrap();
        assert_eq!(cluster.metadata_requests(), 3, "viewers share one sample");
    }
}
