//! Sums up this node's failing tasks for its status, by task and topic.

use std::collections::BTreeMap;

use ottla_balancer::{FailingTask, quote_last_argument};
use ottla_platform::failures::{Subject, Task, TaskFailures};
use ottla_protocol::model::MonoTime;

use crate::millis;

/// The most topics that one task names. One more entry sums up the others.
const TOPICS_MAX: usize = 100;
/// Beyond this length, a cause names no further listeners or directories.
const CAUSE_BYTES_MAX: usize = 1_000;

pub(crate) fn summarize(failures: &TaskFailures, now: MonoTime) -> Vec<FailingTask> {
    let mut by_task = BTreeMap::<_, BTreeMap<Option<String>, FailingTask>>::new();
    for (task, subject, failure) in failures.failing() {
        let topics = by_task.entry(task).or_default();
        let topic = subject.topic().map(ToString::to_string);
        let topic = topic
            .filter(|name| topics.len() < TOPICS_MAX || topics.contains_key(&Some(name.clone())));
        let first = || FailingTask {
            task: task.name().to_owned(),
            action: task.action().to_owned(),
            is_error: task.is_error(),
            topic: topic.clone(),
            partitions: 0,
            cause: match &subject {
                Subject::Broker | Subject::Topic(_) => failure.cause.clone(),
                Subject::Partition(name) => format!("{name}: {}", failure.cause),
                Subject::Other(name) => format!("{name}: {}", failure.cause),
            },
            advice: failure.advice.clone().unwrap_or_else(|| task.advice().to_owned()),
            command: topic.as_deref().filter(|_| task == Task::StoreCheck).map(|topic| {
                format!("ottla partition elect --unclean --dry-run {}", quote_last_argument(topic))
            }),
            failing_ms: millis(failure.duration(now)),
        };
        let add_subject = |entry: &mut FailingTask| match &subject {
            Subject::Other(name) if entry.cause.len() < CAUSE_BYTES_MAX => {
                entry.cause += &match entry.cause.ends_with(&failure.cause) {
                    true => format!("; also {name}"),
                    false => format!("; {name}: {}", failure.cause),
                };
            }
            _ => {}
        };
        let entry = topics.entry(topic.clone()).and_modify(add_subject).or_insert_with(first);
        entry.partitions += u64::from(matches!(subject, Subject::Partition(_)));
    }
    by_task.into_values().flat_map(BTreeMap::into_values).collect()
}

#[cfg(test)]
mod tests {
    use ottla_platform::clock::SystemClock;
    use ottla_protocol::model::TopicPartition;

    use super::*;

    #[test]
    fn every_failing_listener_is_named() {
        let failures = TaskFailures::new(&SystemClock::shared());
        for (name, cause) in [("A", "no key"), ("B", "no key"), ("C", "no file")] {
            failures.of(Task::TlsReload).fail(&Subject::listener(name), &cause);
        }
        let all = summarize(&failures, MonoTime::default());
        assert_eq!(all[0].cause, "listener A: no key; also listener B; listener C: no file");
    }

    #[test]
    fn a_status_is_bounded_and_counts_every_partition() {
        let failures = TaskFailures::new(&SystemClock::shared());
        for (topic, index) in (0..300).flat_map(|topic| [(topic, 0), (topic, 1)]) {
            let name = TopicPartition::new(format!("t{topic:03}").as_str(), index);
            failures.of(Task::TopicLoad).fail(&Subject::Partition(name), &"no space");
        }
        let all = summarize(&failures, MonoTime::default());
        assert_eq!(all.len(), TOPICS_MAX + 1);
        assert_eq!(all.iter().map(|one| one.partitions).sum::<u64>(), 600);
        assert_eq!((all[1].partitions, all[1].cause.as_str()), (2, "t000-0: no space"));
    }
}
