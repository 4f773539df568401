//! Logs leader and ISR changes of partitions.
//!
//! Compares the current client-visible state with the previous one and summarizes the difference. It makes no
//! decisions.
//! Invariant: partitions with the same change share one line, so the number of lines does not grow with the
//! number of partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::MetadataImage;
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, PartitionId, Uuid};
use tracing::info;

use crate::leaders::{Leaders, PartitionView};

/// Changes within this time are logged together: the elections after a broker's failure come one by one.
const BATCH_WINDOW: Duration = Duration::from_secs(1);
/// The maximum number of partitions that a line names. Its count includes all.
const NAMES_MAX: usize = 10;

type Views = BTreeMap<(Uuid, PartitionId), PartitionView>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Event {
    LeaderLost { previous: NodeId },
    LeaderElected { leader: NodeId },
    LeaderChanged { previous: NodeId, leader: NodeId },
    LeftIsr { broker: NodeId },
    JoinedIsr { broker: NodeId },
}

/// The partitions that one event happened to.
#[derive(Default, PartialEq, Eq, Debug)]
struct Affected {
    count: usize,
    names: Vec<String>,
}

/// Compares the last view of each partition with the next.
#[derive(Default, Debug)]
struct Comparison {
    /// Only partitions that have had a leader: neither the first election of a new partition nor the first
    /// claim received after this broker's start counts as a change.
    views: Views,
    events: BTreeMap<Event, Affected>,
}

impl Comparison {
    fn add(&mut self, last: &Views, topic: (&str, Uuid), index: PartitionId, now: PartitionView) {
        let key = (topic.1, index);
        let before = last.get(&key);
        for event in before.map(|before| events(before, &now)).unwrap_or_default() {
            let affected = self.events.entry(event).or_default();
            affected.count += 1;
            if affected.names.len() < NAMES_MAX {
                affected.names.push(format!("{}-{index}", topic.0));
            }
        }
        if before.is_some() || now.leader.is_some() {
            self.views.insert(key, now);
        }
    }

    fn compute(leaders: &Leaders, image: &MetadataImage, last: &Views) -> Self {
        let mut comparison = Self::default();
        let mut topics: Vec<_> = image.topics().collect();
        topics.sort_by_key(|topic| is_listed_last(&topic.name));
        for topic in topics {
            for (index, state) in topic.iter() {
                let now = leaders.view(topic.id, index, state);
                comparison.add(last, (&topic.name, topic.id), index, now);
            }
        }
        comparison
    }
}

/// Internal topics, including `_schemas`, would otherwise take all the names of a line.
fn is_listed_last(topic: &str) -> bool {
    topic.starts_with('_')
}

fn events(before: &PartitionView, now: &PartitionView) -> Vec<Event> {
    let leader = match (before.leader, now.leader) {
        (Some(previous), None) => Some(Event::LeaderLost { previous }),
        (None, Some(leader)) => Some(Event::LeaderElected { leader }),
        (Some(previous), Some(leader)) if previous != leader => {
            Some(Event::LeaderChanged { previous, leader })
        }
        _ => None,
    };
    let left = before.isr.iter().filter(|broker| !now.isr.contains(broker));
    let joined = now.isr.iter().filter(|broker| !before.isr.contains(broker));
    let left = left.map(|&broker| Event::LeftIsr { broker });
    leader
        .into_iter()
        .chain(left)
        .chain(joined.map(|&broker| Event::JoinedIsr { broker }))
        .collect()
}

fn log(event: Event, affected: &Affected) {
    let more = if affected.count > affected.names.len() { ", ..." } else { "" };
    let (count, partitions) = (affected.count, affected.names.join(", ") + more);
    match event {
        Event::LeaderLost { previous } => {
            info!(previous = previous.0, count, partitions, "partitions lost their leader");
        }
        Event::LeaderElected { leader } => {
            info!(leader = leader.0, count, partitions, "partitions have a leader again");
        }
        Event::LeaderChanged { previous, leader } => {
            let (previous, leader) = (previous.0, leader.0);
            info!(previous, leader, count, partitions, "partitions changed their leader");
        }
        Event::LeftIsr { broker } => {
            info!(broker = broker.0, count, partitions, "broker left the ISR of partitions");
        }
        Event::JoinedIsr { broker } => {
            info!(broker = broker.0, count, partitions, "broker joined the ISR of partitions");
        }
    }
}

/// Logs changes until the broker stops. On a standalone node the only change is a failed log directory, which
/// is logged elsewhere.
pub async fn run(
    leaders: Arc<Leaders>,
    metadata: Arc<MetadataService>,
    clock: Clock,
    mut stopping: StopSignal,
) {
    let Some(cluster) = leaders.cluster() else { return };
    let mut claims = cluster.peers.leaderships().subscribe();
    let mut last = Views::new();
    loop {
        claims.mark_unchanged();
        let image = metadata.image();
        if tracing::enabled!(tracing::Level::INFO) {
            let comparison = Comparison::compute(&leaders, &image, &last);
            comparison.events.iter().for_each(|(event, affected)| log(*event, affected));
            last = comparison.views;
        } else {
            last.clear();
        }
        let seen = image.end();
        drop(image);
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            () = metadata.await_change_after(seen) => {}
            Ok(()) = claims.changed() => {}
        }
        if stopping.pause(&clock, BATCH_WINDOW).await.is_break() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::LeaderEpoch;

    use super::*;

    /// Every one of 10,000 partitions is in this state now.
    fn all(last: &Views, leader: Option<i32>, isr: &[i32]) -> Comparison {
        let isr = isr.iter().copied().map(NodeId).collect();
        let view = PartitionView { leader: leader.map(NodeId), epoch: LeaderEpoch(1), isr };
        let mut comparison = Comparison::default();
        for index in 0..10_000 {
            comparison.add(last, ("t", Uuid::nil()), PartitionId(index), view.clone());
        }
        comparison
    }

    fn kinds(comparison: &Comparison) -> Vec<Event> {
        comparison.events.keys().copied().collect()
    }

    #[test]
    fn user_topics_are_named_first() {
        let mut topics = ["__consumer_offsets", "_schemas", "orders", "payments"];
        topics.sort_by_key(|topic| is_listed_last(topic));
        assert_eq!(topics, ["orders", "payments", "__consumer_offsets", "_schemas"]);
    }

    #[test]
    fn the_first_election_is_no_change() {
        let new = all(&Views::new(), None, &[1, 2]);
        let led = all(&new.views, Some(1), &[1, 2]);
        assert_eq!((kinds(&new), kinds(&led)), (vec![], vec![]));
        assert_eq!(kinds(&all(&led.views, Some(1), &[2, 1])), [], "ISR order is ignored");
    }

    #[test]
    fn partitions_with_the_same_change_share_a_line() {
        let (one, two) = (NodeId(1), NodeId(2));
        let led = all(&Views::new(), Some(1), &[1, 2]);
        let lost = all(&led.views, None, &[2]);
        let left = Event::LeftIsr { broker: one };
        assert_eq!(kinds(&lost), [Event::LeaderLost { previous: one }, left]);
        assert_eq!((lost.events[&left].count, lost.events[&left].names.len()), (10_000, NAMES_MAX));
        let elected = all(&lost.views, Some(2), &[2]);
        assert_eq!(kinds(&elected), [Event::LeaderElected { leader: two }]);
        let back = all(&elected.views, Some(1), &[1, 2]);
        let changed = Event::LeaderChanged { previous: two, leader: one };
        assert_eq!(kinds(&back), [changed, Event::JoinedIsr { broker: one }]);
    }
}
