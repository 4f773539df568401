//! Records why replicas are not served and which topics have conflicting configs, and forgets that for those
//! that this broker no longer has.

use std::sync::Arc;

use ottla_config::TopicConfig;
use ottla_coordinator::metadata::{MetadataDelta, MetadataImage, TopicImage};
use ottla_platform::failures::{Subject, Task, TaskReporter};
use ottla_protocol::model::TopicPartition;
use ottla_replication::replicas::OpenError;

use super::TopicLoader;

impl TopicLoader {
    pub(super) fn load_failures(&self) -> &TaskReporter {
        self.failures.of(Task::TopicLoad)
    }

    pub(super) fn record_open<T>(&self, name: &TopicPartition, opened: &Result<T, OpenError>) {
        match opened {
            // Health reports the failed or missing disk once, for all of its replicas.
            Err(OpenError::Offline { .. }) => self.load_failures().clear(&Subject::partition(name)),
            _ => self.load_failures().record(&Subject::partition(name), opened),
        }
    }

    /// Only a broker with a replica reports a topic's conflicts. It logs them when they change.
    pub(super) fn report_conflicts(&self, topic: &TopicImage, config: &TopicConfig) {
        let reporter = self.failures.of(Task::TopicConfig);
        let subject = Subject::Topic(Arc::clone(&topic.name));
        if config.conflicts.is_empty()
            || !topic.iter().any(|(_, one)| one.replicas.contains(&self.me))
        {
            return reporter.clear(&subject);
        }
        let cause = || reporter.failure(&subject).map(|failure| failure.cause);
        let (before, conflicts) = (cause(), config.conflicts.join("; "));
        reporter.fail(&subject, &conflicts);
        if cause() != before {
            tracing::warn!(
                topic = %topic.name,
                conflicts,
                "topic configs conflict with this broker's defaults; change either of them"
            );
        }
    }

    pub(super) fn forget_removed_failures(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let is_deleted = |subject: &Subject| {
            delta.deleted_topics.iter().any(|old| subject.topic() == Some(&old.name))
        };
        self.failures.of(Task::TopicConfig).retain(|subject| !is_deleted(subject));
        self.load_failures().retain(|subject| match subject {
            _ if is_deleted(subject) => false,
            Subject::Partition(name) => {
                image.partition(name).is_some_and(|state| state.replicas.contains(&self.me))
            }
            _ => true,
        });
    }
}
