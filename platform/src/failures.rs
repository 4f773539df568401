//! The reads, loads and background tasks of one broker that keep failing, with their causes.
//!
//! Each task records its outcomes through a [`TaskReporter`], and forgets the subjects that it no longer has.
//! Health, `doctor` and the metrics read [`TaskFailures::failing`]. This module neither retries nor logs.
//!
//! Invariants: there is one entry for each task and subject, with a cause of bounded length. While a task has
//! no entry, recording a success costs one atomic load.

mod supervisor;
mod task;

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_protocol::model::{MonoTime, TopicName, TopicPartition};
use parking_lot::Mutex;

pub use self::supervisor::Supervisor;
pub use self::task::Task;
use crate::clock::Clock;

const CAUSE_BYTES_MAX: usize = 600;

/// What a task failed on. It is local to the broker and never chosen by a client, which bounds the entries.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subject {
    /// The task as a whole.
    Broker,
    Topic(TopicName),
    Partition(TopicPartition),
    /// Such as a log directory or a peer.
    Other(String),
}

impl Subject {
    #[must_use]
    pub fn partition(name: &TopicPartition) -> Self {
        Self::Partition(name.clone())
    }

    #[must_use]
    pub fn listener(name: &str) -> Self {
        Self::Other(format!("listener {name}"))
    }

    #[must_use]
    pub const fn topic(&self) -> Option<&TopicName> {
        match self {
            Self::Topic(topic) | Self::Partition(TopicPartition { topic, .. }) => Some(topic),
            Self::Broker | Self::Other(_) => None,
        }
    }
}

/// Everything that failed in one round of a periodic task, with the causes.
pub type RoundFailures = Vec<(Subject, String)>;

/// The attempts of a task on one subject that have failed since its last success.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// Why the last attempt failed.
    pub cause: String,
    /// What to do, if the error says so apart from its cause.
    pub advice: Option<String>,
    first: MonoTime,
    last: MonoTime,
}

impl Failure {
    /// Only another failed attempt shows that a failure lasts, so the time since the last one does not count.
    fn keeps_failing(&self, task: Task) -> bool {
        self.last.since(self.first) >= task.grace()
    }

    #[must_use]
    pub fn duration(&self, now: MonoTime) -> Duration {
        now.since(self.first)
    }
}

#[derive(Debug, Default)]
struct Entries {
    has_any: AtomicBool,
    by_subject: Mutex<BTreeMap<Subject, Failure>>,
}

/// The failures of all tasks of one broker.
#[derive(Clone, Debug)]
pub struct TaskFailures {
    /// In the order of [`Task::ALL`].
    reporters: Arc<[TaskReporter]>,
}

impl TaskFailures {
    #[must_use]
    pub fn new(clock: &Clock) -> Self {
        let reporter = |task: &Task| TaskReporter {
            task: *task,
            entries: Arc::default(),
            clock: Arc::clone(clock),
        };
        Self { reporters: Task::ALL.iter().map(reporter).collect() }
    }

    #[must_use]
    pub fn of(&self, task: Task) -> &TaskReporter {
        &self.reporters[task as usize]
    }

    /// Everything that keeps failing, by task and subject.
    #[must_use]
    pub fn failing(&self) -> Vec<(Task, Subject, Failure)> {
        let of_task = |reporter: &TaskReporter| {
            let task = reporter.task;
            reporter.failing().into_iter().map(move |(subject, failure)| (task, subject, failure))
        };
        self.reporters.iter().flat_map(of_task).collect()
    }
}

/// Records the outcomes of one task. Clones share their entries.
#[derive(Clone)]
pub struct TaskReporter {
    task: Task,
    entries: Arc<Entries>,
    clock: Clock,
}

impl fmt::Debug for TaskReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TaskReporter").field(&self.task).finish()
    }
}

impl TaskReporter {
    /// Records the outcome of an attempt.
    pub fn record<T>(&self, subject: &Subject, result: &Result<T, impl Display>) {
        match result {
            Ok(_) => self.clear(subject),
            Err(error) => self.fail(subject, error),
        }
    }

    pub fn fail(&self, subject: &Subject, cause: &dyn Display) {
        self.fail_with_advice(subject, cause, None);
    }

    pub fn fail_with_advice(&self, subject: &Subject, cause: &dyn Display, advice: Option<&str>) {
        let (mut cause, now) = (cause.to_string(), self.clock.now().mono);
        let end = (0..=CAUSE_BYTES_MAX).rfind(|at| cause.is_char_boundary(*at));
        cause.truncate(end.unwrap_or(0));
        let advice = advice.map(str::to_owned);
        self.change(|all| {
            let first = all
                .get(subject)
                .filter(|before| !self.has_expired(before))
                .map_or(now, |before| before.first);
            all.insert(subject.clone(), Failure { cause, advice, first, last: now });
        });
    }

    /// An attempt has succeeded, or there is nothing left to attempt.
    pub fn clear(&self, subject: &Subject) {
        if self.has_failures() {
            self.change(|all| drop(all.remove(subject)));
        }
    }

    /// Forgets the subjects that are gone. `exists` must not use this reporter.
    pub fn retain(&self, exists: impl Fn(&Subject) -> bool) {
        if self.has_failures() {
            self.change(|all| all.retain(|subject, _| exists(subject)));
        }
    }

    /// Records a round over all subjects: those that it does not name have succeeded or are gone. Failures
    /// that expire stay until then.
    pub fn record_round(&self, failed: RoundFailures) {
        let failed = BTreeMap::from_iter(failed);
        if self.task.expiry().is_none() {
            self.retain(|subject| failed.contains_key(subject));
        }
        for (subject, cause) in &failed {
            self.fail(subject, cause);
        }
    }

    /// Whether the last attempt failed on any subject, however recently the failures began.
    #[must_use]
    pub fn has_failures(&self) -> bool {
        self.entries.has_any.load(Ordering::Relaxed)
    }

    /// The subject's failure, if it keeps failing.
    #[must_use]
    pub fn failure(&self, subject: &Subject) -> Option<Failure> {
        let all = self.entries.by_subject.lock();
        all.get(subject).filter(|failure| self.is_reported(failure)).cloned()
    }

    /// The subjects that keep failing, in order. It forgets the failures that have expired.
    #[must_use]
    pub fn failing(&self) -> Vec<(Subject, Failure)> {
        self.change(|all| all.retain(|_, failure| !self.has_expired(failure)));
        let all = self.entries.by_subject.lock();
        let failing = all.iter().filter(|(_, failure)| self.is_reported(failure));
        failing.map(|(subject, failure)| (subject.clone(), failure.clone())).collect()
    }

    fn is_reported(&self, failure: &Failure) -> bool {
        failure.keeps_failing(self.task) && !self.has_expired(failure)
    }

    fn has_expired(&self, failure: &Failure) -> bool {
        self.task.expiry().is_some_and(|span| self.clock.now().mono.since(failure.last) >= span)
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<Subject, Failure>)) {
        let mut all = self.entries.by_subject.lock();
        change(&mut all);
        self.entries.has_any.store(!all.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;
    use crate::clock::ManualClock;

    fn failures() -> (Arc<ManualClock>, TaskFailures) {
        let clock = Arc::new(ManualClock::default());
        (Arc::clone(&clock), TaskFailures::new(&(clock as Clock)))
    }

    fn causes(failures: &TaskFailures) -> Vec<String> {
        failures.failing().into_iter().map(|(_, _, failure)| failure.cause).collect()
    }

    #[test]
    fn a_failure_is_reported_once_it_repeats_after_the_grace_period_and_until_a_success() {
        let (clock, failures) = failures();
        let (uploads, grace) = (failures.of(Task::RemoteUpload), Task::RemoteUpload.grace());
        uploads.fail(&Subject::Broker, &"first");
        clock.advance(grace * 10);
        assert!(causes(&failures).is_empty(), "one failure, however old, may be an accident");
        uploads.fail(&Subject::Broker, &"second");
        assert_eq!(causes(&failures), ["second"]);
        uploads.record(&Subject::Broker, &Ok::<(), String>(()));
        assert!(!uploads.has_failures());
        uploads.fail(&Subject::Broker, &"third");
        clock.advance(grace / 2);
        uploads.fail(&Subject::Broker, &"fourth");
        assert!(causes(&failures).is_empty(), "a success restarts the grace period");
    }

    #[test]
    fn a_round_keeps_only_the_subjects_that_failed_again() {
        let (clock, failures) = failures();
        let failed = |topic: &str| (Subject::Topic(topic.into()), topic.to_owned());
        failures.of(Task::Retention).record_round(vec![failed("a"), failed("b")]);
        clock.advance(Task::Retention.grace());
        failures.of(Task::Retention).record_round(vec![failed("b"), failed("c")]);
        assert_eq!(causes(&failures), ["b"]);
        failures.of(Task::Retention).record_round(Vec::new());
        assert!(causes(&failures).is_empty());
    }

    #[test]
    fn an_occasional_failure_is_reported_until_it_expires() {
        let (clock, failures) = failures();
        let cache = failures.of(Task::RemoteCache);
        for _ in 0..2 {
            cache.fail(&Subject::Broker, &"full");
            clock.advance(Task::RemoteCache.grace());
            cache.record_round(Vec::new());
        }
        assert_eq!(causes(&failures), ["full"]);
        clock.advance(Task::RemoteCache.expiry().unwrap());
        assert!(causes(&failures).is_empty());
        assert!(!cache.has_failures(), "the entry is freed");
        cache.fail(&Subject::Broker, &"again");
        assert!(causes(&failures).is_empty(), "the grace period begins again");
    }

    #[test]
    fn a_long_cause_is_cut_between_characters() {
        let (_, failures) = failures();
        failures.of(Task::TopicLoad).fail(&Subject::Broker, &format!("a{}", "é".repeat(1_000)));
        assert_eq!(causes(&failures)[0].len(), CAUSE_BYTES_MAX - 1);
    }

    #[tokio::test]
    async fn a_task_that_panics_is_reported_and_one_that_ends_is_not() {
        let ((_, failures), mut tasks) = (failures(), JoinSet::new());
        let mut supervisor = Supervisor::new(&mut tasks, &failures);
        supervisor.spawn(Task::Retention, |_| async { panic!("a bug") });
        supervisor.spawn(Task::Scrub, |_| async {});
        while tasks.join_next().await.is_some() {}
        let found: Vec<_> =
            failures.failing().into_iter().map(|(task, subject, _)| (task, subject)).collect();
        assert_eq!(found, [(Task::Background, Subject::Other("retention".to_owned()))]);
    }
}
