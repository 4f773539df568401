//! A cluster in discrete time: moves copy at the throttled rate, sizes rise and fall with retention, replicas
//! catch up after a restart, and a new controller knows nothing at first. Every plan is checked.

use ottla_balancer::*;

use crate::builder::{apply, partitions, partitions_mut};
use crate::invariants::{check_plan, has_majority};

pub(crate) const TICK_MS: Millis = 10_000;
pub(crate) const HOUR: usize = 360;
const RETENTION_TICKS: u64 = 40;

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) now: Millis,
    /// Every step so far, except leadership transfers.
    pub(crate) steps: Vec<Step>,
    pub(crate) blockers: Vec<Blocker>,
    /// Each partition's lowest size and write rate.
    base: Vec<(u64, u64)>,
    /// Until then the controller has no reports from the brokers.
    uninformed_until: Millis,
}

impl World {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let base = partitions(&cluster)
            .map(|one| (one.size_bytes.unwrap(), one.written_bytes_per_second))
            .collect();
        Self { cluster, now: 0, steps: Vec::new(), blockers: Vec::new(), base, uninformed_until: 0 }
    }

    pub(crate) fn set_liveness(&mut self, id: BrokerId, liveness: Liveness) {
        let broker = &mut self.cluster.brokers[id as usize];
        (broker.liveness, broker.changed_at) = (liveness, self.now);
    }

    pub(crate) fn fail_over(&mut self) {
        let cluster = &mut self.cluster;
        let mut up = cluster
            .voters
            .iter()
            .copied()
            .filter(|id| cluster.brokers[*id as usize].liveness == Liveness::Up);
        cluster.controller = up.next_back();
        (cluster.observed_since, self.uninformed_until) = (self.now, self.now + 5 * TICK_MS);
        partitions_mut(cluster).for_each(|one| one.moved_at = None);
    }

    pub(crate) fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.now += TICK_MS;
            self.copy();
            self.replicate();
            self.measure();
            self.control();
        }
    }

    fn copy(&mut self) {
        let Cluster { brokers, topics, .. } = &mut self.cluster;
        let per_tick = Settings::default().bytes_per_second * TICK_MS / 1_000;
        let mut left: Vec<u64> = brokers
            .iter()
            .map(|one| if one.liveness == Liveness::Up { per_tick } else { 0 })
            .collect();
        for one in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let Some(moving) = one.reassignment.as_mut().filter(|_| one.leader.is_some()) else {
                continue;
            };
            let allowed =
                moving.adding.iter().map(|id| left[*id as usize]).min().unwrap_or(u64::MAX);
            let missing = one.size_bytes.unwrap().saturating_sub(moving.copied_bytes);
            moving.adding.iter().for_each(|id| left[*id as usize] -= allowed.min(missing));
            if allowed > missing {
                one.replicas = one.target().collect();
                (one.reassignment, one.moved_at) = (None, Some(self.now));
            } else if allowed > 0 {
                (moving.copied_bytes, moving.progressed_at) =
                    (moving.copied_bytes + allowed, self.now);
            }
        }
    }

    fn replicate(&mut self) {
        let Cluster { brokers, topics, .. } = &mut self.cluster;
        for broker in brokers.iter_mut() {
            broker.metadata_lagging =
                broker.liveness == Liveness::Down || self.now < broker.changed_at + 5 * TICK_MS;
        }
        for one in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let isr: Vec<_> =
                one.original().filter(|id| !brokers[*id as usize].metadata_lagging).collect();
            let leader = one.leader.filter(|id| isr.contains(id)).or_else(|| isr.first().copied());
            one.leader = leader.filter(|_| isr.len() * 2 > one.original().count());
            one.isr = one.leader.map(|_| isr);
        }
    }

    fn measure(&mut self) {
        let mut used = vec![0; self.cluster.brokers.len()];
        for (number, (one, (size, rate))) in
            (0..).zip(partitions_mut(&mut self.cluster).zip(&self.base))
        {
            let phase = (self.now / TICK_MS + number * 7) % RETENTION_TICKS;
            let size = size + size * phase / RETENTION_TICKS / 4;
            (one.size_bytes, one.written_bytes_per_second) =
                (Some(size), rate + rate * (phase % 5) / 20);
            one.original().for_each(|id| used[id as usize] += size);
            if let Some(moving) = &one.reassignment {
                moving.adding.iter().for_each(|id| used[*id as usize] += moving.copied_bytes);
            }
        }
        for (broker, used) in self.cluster.brokers.iter_mut().zip(used) {
            broker.disk.as_mut().unwrap().used_bytes = used;
        }
    }

    fn control(&mut self) {
        let cluster = &self.cluster;
        let leads = |id| cluster.voters.contains(&id) && has_majority(cluster, &[id]);
        if !has_majority(cluster, &cluster.voters) || !cluster.controller.is_some_and(leads) {
            return self.fail_over();
        }
        let uninformed = (self.now < self.uninformed_until).then(|| {
            let mut view = cluster.clone();
            partitions_mut(&mut view)
                .step_by(2)
                .for_each(|one| (one.isr, one.size_bytes) = (None, None));
            view.brokers.iter_mut().step_by(2).for_each(|one| one.disk = None);
            view
        });
        let view = uninformed.as_ref().unwrap_or(cluster);
        let plan = plan(view, &Settings::default(), self.now);
        check_plan(view, &plan, self.now);
        self.blockers = plan.blockers;
        for step in plan.steps {
            apply(&mut self.cluster, &step, self.now);
            if !matches!(step.action, Action::TransferLeader { .. }) {
                self.steps.push(step);
            }
        }
    }
}
