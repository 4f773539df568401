//! Records why replicas are not served, and forgets that for those that this broker no longer has.

use ottla_coordinator::metadata::{MetadataDelta, MetadataImage};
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

    pub(super) fn forget_removed_failures(&self, image: &MetadataImage, delta: &MetadataDelta) {
        self.load_failures().retain(|subject| match subject {
            _ if delta.deleted_topics.iter().any(|old| subject.topic() == Some(&old.name)) => false,
            Subject::Partition(name) => {
                image.partition(name).is_some_and(|state| state.replicas.contains(&self.me))
            }
            _ => true,
        });
    }
}
