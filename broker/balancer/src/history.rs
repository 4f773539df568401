//! What the balancer remembers between observations: rates, and when brokers and partitions last changed.
//!
//! Time is an argument. A new controller starts with an empty history.
//! Invariant: a broker counts as down only from the first observation that shows it, never from earlier.

use std::collections::BTreeMap;

use ottla_balancer::{
    Broker, BrokerId, BrokerState, Cluster, DiskFault, Liveness, Millis, Partition, Settings,
};
use ottla_replication::raft::GroupId;

use crate::status::NodeStatus;

/// Over a shorter time, a rate would show single batches.
const SAMPLE_MIN: Millis = 1_000;
/// A partition's write rate is averaged over about this many intervals.
const AVERAGED_INTERVALS: u64 = 6;

/// The rate of a running total.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    /// The epoch of the broker that counted, its total, and the time.
    sample: Option<(i64, u64, Millis)>,
    per_second: Option<u64>,
}

impl Rate {
    fn update(&mut self, (source, total): (i64, u64), window: Millis, now: Millis) {
        // The total of another process, or one that a topic's deletion has lowered, starts a new sample.
        if let Some((known, before, at)) = self.sample
            && known == source
            && before <= total
        {
            let elapsed = now.saturating_sub(at);
            if elapsed < SAMPLE_MIN {
                return;
            }
            let kept = self.per_second.map_or(0, |_| window.saturating_sub(elapsed));
            let old = self.per_second.unwrap_or(0).saturating_mul(kept);
            let new = (total - before).saturating_mul(1_000);
            self.per_second = Some(old.saturating_add(new) / (kept + elapsed));
        }
        self.sample = Some((source, total, now));
    }
}

/// A value, and since when it has been the same.
#[derive(Clone, Copy, Debug)]
struct ValueSince<T>(T, Millis);

impl<T: PartialEq> ValueSince<T> {
    fn since(&mut self, value: T, now: Millis) -> Millis {
        if self.0 != value {
            *self = Self(value, now);
        }
        self.1
    }
}

#[derive(Debug)]
struct BrokerHistory {
    /// The broker epoch shows a restart between two observations.
    process: ValueSince<(i64, Liveness)>,
    /// The first and the latest of a series of starts.
    starts: Option<(Millis, Millis)>,
    state: ValueSince<BrokerState>,
    disk_fault: ValueSince<Option<DiskFault>>,
    bytes_in: Rate,
    bytes_out: Rate,
}

#[derive(Debug, Default)]
struct PartitionHistory {
    written: Rate,
    copied: Option<ValueSince<u64>>,
    copy_rate: Rate,
    moved_at: Option<Millis>,
    leaderless_since: Option<Millis>,
}

#[derive(Debug)]
pub(crate) struct History {
    /// When this node started, or last became the controller.
    pub(crate) since: Millis,
    has_observed: bool,
    brokers: BTreeMap<BrokerId, BrokerHistory>,
    /// Only partitions that were written, were moved or had no leader.
    partitions: BTreeMap<GroupId, PartitionHistory>,
}

impl History {
    pub(crate) fn new(since: Millis) -> Self {
        Self { since, has_observed: false, brokers: BTreeMap::new(), partitions: BTreeMap::new() }
    }

    /// Fills in a broker's times, rates and disk fault.
    pub(crate) fn observe_broker(
        &mut self,
        broker: &mut Broker,
        epoch: i64,
        status: Option<&NodeStatus>,
        now: Millis,
    ) {
        // With balancing off, the first observation may come long after the election.
        let is_settled = !self.has_observed && broker.liveness == Liveness::Up;
        let first = if is_settled { self.since } else { now };
        let known = self.brokers.entry(broker.id).or_insert_with(|| BrokerHistory {
            process: ValueSince((epoch, broker.liveness), first),
            starts: None,
            state: ValueSince(broker.state, now),
            disk_fault: ValueSince(None, now),
            bytes_in: Rate::default(),
            bytes_out: Rate::default(),
        });
        broker.changed_at = known.process.since((epoch, broker.liveness), now);
        broker.state_since = known.state.since(broker.state, now);
        // A missed response does not restart the wait.
        broker.disk_fault = status.map_or(known.disk_fault.0, NodeStatus::disk_fault);
        broker.disk_fault_since = known.disk_fault.since(broker.disk_fault, now);
        if let Some((bytes_in, bytes_out)) = status.and_then(|status| status.traffic) {
            known.bytes_in.update((epoch, bytes_in), 0, now);
            known.bytes_out.update((epoch, bytes_out), 0, now);
            broker.bytes_in_per_second = known.bytes_in.per_second;
            broker.bytes_out_per_second = known.bytes_out.per_second;
        }
    }

    /// Fills in `restarting_since`, after [`Self::observe_broker`]. Starts within `window` form a series.
    pub(crate) fn observe_restarts(&mut self, broker: &mut Broker, window: Millis) {
        let Some(known) = self.brokers.get_mut(&broker.id) else { return };
        let started = broker.changed_at;
        if broker.liveness == Liveness::Up && started > self.since {
            let series =
                known.starts.filter(|(_, latest)| started.saturating_sub(*latest) < window);
            let first = series.map_or(started, |(first, _)| first);
            known.starts = Some((first, started));
            broker.restarting_since = (first < started).then_some(first);
        }
    }

    /// Fills in a partition's times and rate. `appended` is its leader's broker epoch and running total.
    pub(crate) fn observe_partition(
        &mut self,
        id: GroupId,
        partition: &mut Partition,
        appended: Option<(i64, u64)>,
        settings: &Settings,
        now: Millis,
    ) {
        let is_idle = partition.reassignment.is_none() && appended.is_none_or(|(_, all)| all == 0);
        if is_idle && partition.leader.is_some() && !self.partitions.contains_key(&id) {
            return;
        }
        let known = self.partitions.entry(id).or_default();
        if let Some(appended) = appended {
            known.written.update(appended, settings.interval_ms * AVERAGED_INTERVALS, now);
        }
        if let Some(moving) = &mut partition.reassignment {
            let copied = known.copied.get_or_insert(ValueSince(moving.copied_bytes, now));
            moving.progressed_at = copied.since(moving.copied_bytes, now);
            known.copy_rate.update((0, moving.copied_bytes), settings.interval_ms, now);
            moving.bytes_per_second = known.copy_rate.per_second;
        } else if known.copied.take().is_some() {
            known.copy_rate = Rate::default();
            known.moved_at = Some(now);
        }
        partition.written_bytes_per_second = known.written.per_second.unwrap_or(0);
        partition.moved_at = known.moved_at;
        match partition.leader {
            Some(_) => known.leaderless_since = None,
            None => {
                partition.leaderless_ms =
                    now.saturating_sub(*known.leaderless_since.get_or_insert(now))
            }
        }
    }

    /// Ends an observation, and forgets removed brokers and deleted partitions.
    pub(crate) fn finish(&mut self, cluster: &Cluster, exists: impl Fn(&GroupId) -> bool) {
        self.has_observed = true;
        self.brokers.retain(|id, _| cluster.brokers.iter().any(|broker| broker.id == *id));
        self.partitions.retain(|id, _| exists(id));
    }

    /// Records a change of the assignment, which may be complete before the next observation.
    pub(crate) fn record_move(&mut self, id: GroupId, now: Millis) {
        let known = self.partitions.entry(id).or_default();
        (known.copied, known.moved_at) = (None, Some(now));
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{PartitionId, Uuid};

    use super::*;

    #[test]
    fn a_rate_is_averaged_and_survives_a_change_of_leader() {
        let mut rate = Rate::default();
        let mut update = |source, total, now| {
            rate.update((source, total), 4_000, now);
            rate.per_second
        };
        assert_eq!(update(1, 500, 0), None);
        assert_eq!(update(1, 900, 1_000), Some(400));
        assert_eq!(update(2, 1 << 40, 2_000), Some(400));
        assert_eq!(update(2, 1 << 40, 3_000), Some(300));
        assert_eq!(update(2, 1 << 40, 9_000), Some(0));
    }

    #[test]
    fn an_absence_counts_from_its_first_observation_and_a_restart_ends_it() {
        let mut history = History::new(0);
        let mut down_since = |epoch, now| {
            let mut broker = Broker { liveness: Liveness::Down, ..Broker::default() };
            history.observe_broker(&mut broker, epoch, None, now);
            broker.changed_at
        };
        assert_eq!([down_since(1, 50), down_since(1, 60), down_since(2, 70)], [50, 50, 70]);
    }

    #[test]
    fn a_disk_hangs_until_its_broker_reports_otherwise() {
        let mut history = History::new(0);
        let mut since = |hanging: Option<usize>, now| {
            let mut broker = Broker::default();
            let status = hanging
                .map(|count| NodeStatus { hanging_directories: count, ..NodeStatus::default() });
            history.observe_broker(&mut broker, 1, status.as_ref(), now);
            broker.disk_fault.map(|_| broker.disk_fault_since)
        };
        let seen = [since(Some(1), 5), since(None, 6), since(Some(0), 7), since(Some(1), 8)];
        assert_eq!(seen, [Some(5), Some(5), None, Some(8)]);
    }

    #[test]
    fn an_election_ends_the_time_without_a_leader() {
        let mut history = History::new(0);
        let id = GroupId { topic: Uuid::nil(), partition: PartitionId(0) };
        let mut time = |leader, now| {
            let mut partition = Partition { leader, ..Partition::default() };
            history.observe_partition(id, &mut partition, None, &Settings::default(), now);
            partition.leaderless_ms
        };
        assert_eq!([time(None, 5), time(None, 7), time(Some(1), 8), time(None, 9)], [0, 2, 0, 0]);
    }

    #[test]
    fn restarts_form_a_series_until_a_long_pause() {
        let mut history = History::new(0);
        let starts = [(1, 0), (2, 10), (3, 90), (3, 95), (4, 180), (5, 280)];
        let seen = starts.map(|(epoch, now)| {
            let mut broker = Broker::default();
            history.observe_broker(&mut broker, epoch, None, now);
            history.observe_restarts(&mut broker, 100);
            broker.restarting_since
        });
        assert_eq!(seen, [None, None, Some(10), Some(10), Some(10), None]);
    }
}
