//! Remembers which topics have acknowledged records without a sync, so that a start after a power loss judges
//! their logs by the durability at that time, whatever it is now.
//!
//! A topic stays listed while it uses `page-cache`, and then until its replicas have what they lost. Without
//! the file, the current setting counts.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::Uuid;

use super::Replicas;
use crate::executor::lock::Mutex;
use crate::raft::GroupId;

const FILE_NAME: &str = "ottla-unsynced-topics";

#[derive(Debug, Default)]
pub(super) struct UnsyncedTopics {
    /// Each topic, and whether it was added since the last pruning began.
    topics: parking_lot::Mutex<BTreeMap<Uuid, bool>>,
    /// The contents of the file. Held while it is written.
    saved: Mutex<BTreeSet<Uuid>>,
}

impl Replicas {
    pub(super) fn read_unsynced_topics(&self) {
        let copies = self.read_state_file(FILE_NAME);
        let lines = copies.iter().flat_map(|text| text.lines());
        let topics: BTreeSet<Uuid> = lines.filter_map(|line| line.parse().ok()).collect();
        *self.unsynced_topics.topics.lock() = topics.iter().map(|id| (*id, false)).collect();
        *self.unsynced_topics.saved.lock() = topics;
    }

    /// Whether the topic may have lost acknowledged records in a power loss, because it used `page-cache`.
    #[must_use]
    pub fn is_unsynced_topic(&self, topic: Uuid) -> bool {
        self.unsynced_topics.topics.lock().contains_key(&topic)
    }

    /// Call it before these topics use `page-cache`. It may block on the disks.
    pub fn add_unsynced_topics(&self, topics: impl Iterator<Item = Uuid>) {
        let added = Vec::from_iter(topics.map(|id| (id, true)));
        if !added.is_empty() {
            self.unsynced_topics.topics.lock().extend(added);
            self.save_unsynced_topics();
        }
    }

    /// Forgets the topics that sync again or are gone, and repeats a write of the file that has failed.
    pub(super) fn prune_unsynced_topics(&self) {
        let was_empty = self.unsynced_topics.topics.lock().is_empty();
        if !was_empty {
            let needed = self.topics_with_unsynced_records();
            let keep = |id: &Uuid, is_new: &mut bool| std::mem::take(is_new) || needed.contains(id);
            self.unsynced_topics.topics.lock().retain(keep);
        }
        self.save_unsynced_topics();
    }

    fn topics_with_unsynced_records(&self) -> BTreeSet<Uuid> {
        let hosted = Vec::from_iter(self.partitions.read().values().cloned());
        let (mut needed, mut open) = (BTreeSet::new(), BTreeSet::new());
        for partition in hosted.iter().map(|hosted| &hosted.partition) {
            open.insert(GroupId {
                topic: partition.topic_id(),
                partition: partition.name().partition,
            });
            if partition.needs_syncs() != Some(true) {
                needed.insert(partition.topic_id());
            }
        }
        for directory in self.directories.all() {
            match directory.journal_if_open().filter(|_| directory.is_responsive()) {
                Some(journal) => needed.extend(journal.groups().into_iter().filter_map(|id| {
                    let is_unopened = !open.contains(&id)
                        && journal.group(id).is_some_and(|known| !known.is_removed && !known.moved);
                    (is_unopened || journal.lacks_unsynced_entries(id)).then_some(id.topic)
                })),
                // Its logs have yet to be checked.
                None if directory.partition_dir_count() > self.partitions_in(directory).len() => {
                    needed.extend(self.unsynced_topics.topics.lock().keys());
                }
                None => {}
            }
        }
        needed
    }

    fn save_unsynced_topics(&self) {
        let mut saved = self.unsynced_topics.saved.lock();
        let topics = BTreeSet::from_iter(self.unsynced_topics.topics.lock().keys().copied());
        if topics == *saved {
            return;
        }
        let text = Vec::from_iter(topics.iter().map(Uuid::to_string)).join("\n");
        match self.write_state_file(FILE_NAME, Some(&*text).filter(|text| !text.is_empty())) {
            Ok(()) => *saved = topics,
            Err(error) => {
                tracing::warn!(%error, "cannot record which topics use page-cache; retrying")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::topic::Durability;
    use ottla_storage::fs::sim::{SimFileSystem, SimOptions};

    use crate::replicas::moves::tests::{new_partition, now, open};
    use crate::replicas::{History, NewPartition};

    #[test]
    fn a_topic_is_remembered_until_its_logs_are_open_and_sync_again() {
        let sim = SimFileSystem::new(1, SimOptions::default());
        let new =
            NewPartition { durability: Durability::PageCache, ..new_partition(1, History::New) };
        let (topic, replicas) = (new.topic_id, open(&sim));
        replicas.add_unsynced_topics([topic].into_iter());
        replicas.open_partition(new, now(0)).unwrap();
        for _ in 0..2 {
            replicas.checkpoint_recovery_points();
        }
        drop(replicas);
        sim.kill_process();

        let replicas = open(&sim);
        replicas.checkpoint_recovery_points();
        assert!(replicas.is_unsynced_topic(topic));
        let new =
            NewPartition { durability: Durability::Fsync, ..new_partition(1, History::Existing) };
        replicas.open_partition(new, now(1)).unwrap();
        replicas.checkpoint_recovery_points();
        drop(replicas);
        sim.kill_process();
        assert!(!open(&sim).is_unsynced_topic(topic));
    }
}
