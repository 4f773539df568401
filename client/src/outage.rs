//! Diagnoses why a partition is unavailable, and limits how long a command retries it.
//!
//! An [`Outage`] is derived from the metadata, and each client tracks how long it has already waited. This
//! module sends no requests and reads no clock. Invariant: a command waits for an outage once, however many
//! requests it makes.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_quorum::QuorumRule;
use tokio::time::Instant;

use crate::metadata::{ClusterView, Partition, PartitionView};

/// How long to retry when too few replicas are online to elect a leader. This allows for slightly stale
/// metadata, and for Apache Kafka, which needs no majority.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The same if a witness may elect one. The metadata does not show whether the partition has one.
const WITNESS_GRACE_PERIOD: Duration = Duration::from_secs(8);
/// A failure that comes this long after the last retry starts a new wait.
const RESET_AFTER: Duration = Duration::from_secs(5);

/// The state of an unavailable partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    pub has_leader: bool,
    /// Brokers that hold a replica and are not in the cluster now.
    pub brokers_down: Vec<i32>,
    /// Brokers that run, but whose replica is offline, as after a disk failure.
    pub replicas_offline: Vec<i32>,
    /// Too few replicas are online for an election, so the outage lasts until a broker returns.
    pub needs_broker: bool,
    /// That does not hold if the partition has a witness, because half of the replicas are online.
    pub has_half: bool,
}

impl Outage {
    /// The partition's outage, or `None` if the metadata shows no reason for a failure.
    #[must_use]
    pub fn detect(view: &ClusterView, partition: &PartitionView) -> Option<Self> {
        let is_running = |id: &i32| view.brokers.iter().any(|broker| broker.id == *id);
        let (mut brokers_down, mut replicas_offline) = (Vec::new(), Vec::new());
        for id in &partition.replicas {
            if !is_running(id) {
                brokers_down.push(*id);
            } else if partition.offline.contains(id) {
                replicas_offline.push(*id);
            }
        }
        brokers_down.sort_unstable();
        replicas_offline.sort_unstable();
        let lost = brokers_down.len() + replicas_offline.len();
        let has_leader = partition.leader >= 0;
        let rule = QuorumRule::majority_of(partition.replicas.len());
        let needs_broker = lost > rule.with_witness(has_leader).tolerated_failures();
        (!has_leader || needs_broker).then_some(Self {
            has_half: rule.is_half(lost),
            has_leader,
            brokers_down,
            replicas_offline,
            needs_broker,
        })
    }

    /// The partition's outage, but only if it has no leader and cannot elect one.
    #[must_use]
    pub fn offline(view: &ClusterView, partition: &PartitionView) -> Option<Self> {
        Self::detect(view, partition).filter(|outage| !outage.has_leader && outage.needs_broker)
    }

    /// The cause as text, such as `broker 3 is down`.
    #[must_use]
    pub fn cause(&self) -> String {
        let list = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
        let down = match &self.brokers_down[..] {
            [] => None,
            [id] => Some(format!("broker {id} is down")),
            ids => Some(format!("brokers {} are down", list(ids))),
        };
        let offline = match &self.replicas_offline[..] {
            [] => None,
            [id] => Some(format!("the replica on broker {id} is offline")),
            ids => Some(format!("the replicas on brokers {} are offline", list(ids))),
        };
        let election = (!self.needs_broker).then(|| "an election is in progress".to_owned());
        [down, offline, election].into_iter().flatten().collect::<Vec<_>>().join(", and ")
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.has_leader { "no majority of replicas" } else { "no leader" };
        write!(f, "{state}: {}", self.cause())
    }
}

/// Tracks how long one client has already retried each outage.
#[derive(Debug, Default)]
pub(crate) struct RetryTracker {
    /// The times of the first and last attempt, keyed by the unavailable brokers.
    waits: BTreeMap<Vec<i32>, (Instant, Instant)>,
    /// Partitions whose leader kept rejecting requests for lack of a majority, with the last error and its
    /// time.
    given_up: BTreeMap<Partition, (ErrorCode, Instant)>,
}

impl RetryTracker {
    pub(crate) fn give_up(&mut self, partition: Partition, code: ErrorCode, now: Instant) {
        self.given_up.insert(partition, (code, now));
    }

    /// The partition's last error, if the client recently gave up on it.
    pub(crate) fn given_up(&self, partition: &Partition, now: Instant) -> Option<ErrorCode> {
        let (code, at) = self.given_up.get(partition)?;
        (now.saturating_duration_since(*at) < RESET_AFTER).then_some(*code)
    }

    /// Records a failed attempt that ran from `started` to `now`, and returns whether to retry. An election,
    /// or a failure without a visible cause, is retried for `timeout`.
    pub(crate) fn allow(
        &mut self,
        outage: Option<&Outage>,
        (started, now): (Instant, Instant),
        timeout: Duration,
    ) -> bool {
        let lasting = outage.filter(|outage| outage.needs_broker);
        let missing =
            lasting.map(|outage| [&outage.brokers_down[..], &outage.replicas_offline[..]].concat());
        let (first, last) = self.waits.entry(missing.unwrap_or_default()).or_insert((started, now));
        if started.saturating_duration_since(*last) > RESET_AFTER {
            *first = started;
        }
        *last = now;
        let grace =
            |outage: &Outage| if outage.has_half { WITNESS_GRACE_PERIOD } else { GRACE_PERIOD };
        let limit = lasting.map_or(timeout, grace).min(timeout);
        now.saturating_duration_since(*first) < limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::BrokerView;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// The outage of a partition in a cluster where brokers 1 and 2 are running.
    fn outage(leader: i32, replicas: &[i32], offline: &[i32]) -> Option<Outage> {
        let broker = |id| BrokerView { id, host: "h".to_owned(), port: id, rack: None };
        let view = ClusterView { brokers: vec![broker(1), broker(2)], ..ClusterView::default() };
        let (replicas, offline) = (replicas.to_vec(), offline.to_vec());
        Outage::detect(
            &view,
            &PartitionView { leader, replicas, offline, ..PartitionView::default() },
        )
    }

    #[test]
    fn an_outage_names_the_brokers_that_the_partition_waits_for() {
        let text = |leader, replicas: &[i32], offline: &[i32]| {
            outage(leader, replicas, offline).map(|outage| outage.to_string()).unwrap_or_default()
        };
        assert_eq!(text(1, &[1, 2, 3], &[3]), "");
        assert_eq!(text(-1, &[3], &[3]), "no leader: broker 3 is down");
        assert_eq!(text(-1, &[4, 1, 3], &[]), "no leader: brokers 3, 4 are down");
        assert_eq!(text(-1, &[2], &[2]), "no leader: the replica on broker 2 is offline");
        assert_eq!(text(1, &[1, 3], &[3]), "", "the leader may have a witness");
        assert_eq!(text(1, &[1, 3, 4], &[3]), "no majority of replicas: brokers 3, 4 are down");
        assert_eq!(text(-1, &[1, 2], &[]), "no leader: an election is in progress");
    }

    #[test]
    fn an_election_is_waited_for_and_a_dead_broker_is_not() {
        let (election, dead) = (outage(-1, &[1, 2, 3], &[3]), outage(-1, &[3], &[3]));
        let (start, mut retries) = (Instant::now(), RetryTracker::default());
        let mut allow = |outage: &Option<Outage>, seconds: u64| {
            let now = start + Duration::from_secs(seconds);
            retries.allow(outage.as_ref(), (now, now), TIMEOUT)
        };
        assert!(allow(&dead, 0));
        assert!(!allow(&dead, 1));
        assert!(!allow(&dead, 2), "the command's next request does not wait again");
        assert!((2..32).all(|second| allow(&election, second)));
        assert!(!allow(&election, 32));
        assert!(allow(&election, 60), "a later election is a new one");
    }
}
