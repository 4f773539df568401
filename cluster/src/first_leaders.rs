//! Lets a description of a topic wait for the first elections of its new partitions.
//!
//! In Kafka a partition has a leader from its creation. Some clients rely on that, and cache a response
//! without one for longer than they retry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::metadata::{MetadataImage, TopicImage};
use ottla_platform::clock::Clock;
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_quorum::QuorumRule;
use ottla_replication::raft::GroupId;
use parking_lot::Mutex;

use crate::Cluster;

/// For how long after its creation a partition delays responses. It covers the second replica's campaign.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The topics that have just got partitions, with the end of their wait.
#[derive(Debug, Default)]
pub(crate) struct NewTopics(Mutex<BTreeMap<Uuid, MonoTime>>);

impl NewTopics {
    pub(crate) fn add(&self, topic: Uuid, now: MonoTime) {
        let mut topics = self.0.lock();
        // Only when the map doubles, so that creating many topics takes linear time.
        if topics.len().is_power_of_two() {
            topics.retain(|_, until| *until > now);
        }
        topics.insert(topic, now.plus(WAIT_MAX));
    }

    fn current(&self, now: MonoTime) -> BTreeMap<Uuid, MonoTime> {
        let mut topics = self.0.lock();
        topics.retain(|_, until| *until > now);
        topics.clone()
    }
}

/// The first elections that a response waits for.
#[derive(Debug)]
pub struct FirstElections {
    cluster: Arc<Cluster>,
    groups: Vec<GroupId>,
    until: MonoTime,
}

impl FirstElections {
    /// Those of the requested topics that are running and can be won; `None` if there are none.
    pub fn running(
        cluster: &Arc<Cluster>,
        image: &MetadataImage,
        is_requested: &dyn Fn(&TopicImage) -> bool,
        now: MonoTime,
    ) -> Option<Self> {
        let (mut groups, mut until) = (Vec::new(), now);
        for (id, end) in cluster.new_topics.current(now) {
            let Some(topic) = image.topic_by_id(id).filter(|topic| is_requested(topic)) else {
                continue;
            };
            for (partition, state) in topic.iter().filter(|(_, state)| state.replicas.len() > 1) {
                let group = GroupId { topic: id, partition };
                let alive =
                    || state.replicas.iter().filter(|node| cluster.is_alive(**node)).count();
                let rule = QuorumRule::majority_of(state.replicas.len())
                    .with_witness(image.has_initial_witness(id, partition));
                if !was_led(cluster, &group) && rule.is_met_by(alive()) {
                    groups.push(group);
                    until = until.max(end);
                }
            }
        }
        (!groups.is_empty()).then(|| Self { cluster: Arc::clone(cluster), groups, until })
    }

    /// Returns once each partition has had a leader, or is no longer new.
    pub async fn wait(mut self, clock: &Clock) {
        let mut claims = self.cluster.peers.leaderships().subscribe();
        let mut timeout = clock.sleep_until(self.until);
        loop {
            while self.groups.pop_if(|group| was_led(&self.cluster, group)).is_some() {}
            if self.groups.is_empty() {
                return;
            }
            tokio::select! {
                biased;
                () = &mut timeout => return,
                changed = claims.changed() => if changed.is_err() { return },
            }
        }
    }
}

fn was_led(cluster: &Cluster, group: &GroupId) -> bool {
    cluster.peers.leaderships().last_known(group).is_some()
}
