//! Runs a worker for each mirrored partition that this broker leads, for as long as its epoch lasts.
//!
//! Invariant: a worker starts only after the broker has all metadata that was committed before its election.
//! So it never copies into a partition that an earlier leader has opened to clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_broker_metadata::topics::TopicEntry;
use ottla_mirroring_model::admin::{Findings, Phase};
use ottla_protocol::model::{LeaderEpoch, Uuid};
use ottla_replication::partition::Partition;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::calls::{self, Intent, Poll, Polled};
use crate::context::{Context, spawn};
use crate::link::Link;
use crate::worker::{Assignment, Worker};

type Key = (Uuid, i32);
type Running = (Arc<Worker>, JoinSet<()>);

#[derive(Debug, Default)]
pub(crate) struct Workers {
    running: Mutex<BTreeMap<Key, Running>>,
    links: Mutex<BTreeMap<String, Arc<Link>>>,
}

struct Led {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    assignment: Assignment,
}

impl Workers {
    pub(crate) async fn reconcile(&self, context: &Arc<Context>) {
        let mut new = led_partitions(context);
        self.running.lock().retain(|key, (worker, task)| {
            let is_same = new.get(key).is_some_and(|led| {
                led.epoch == worker.epoch
                    && Arc::ptr_eq(&led.partition, &worker.partition)
                    && led.assignment.state.mirror == worker.link.budget.mirror
            });
            // A worker ends only by a panic, and must not keep reporting.
            let continues = is_same && task.try_join_next().is_none();
            if let Some(led) = continues.then(|| new.remove(key)).flatten() {
                worker.assign(led.assignment);
            }
            continues
        });
        self.links.lock().retain(|_, link| Arc::strong_count(link) > 1);
        if new.is_empty() || !calls::catch_up(&context.parts).await {
            return;
        }
        for (key, Led { partition, epoch, assignment }) in led_partitions(context) {
            if new.get(&key).is_some_and(|before| before.epoch == epoch) {
                let (mut links, mirror) = (self.links.lock(), &assignment.state.mirror);
                let link = links
                    .entry(mirror.clone())
                    .or_insert_with(|| Arc::new(Link::new(context, mirror)));
                let worker = Worker::new(Arc::clone(link), partition, epoch, assignment);
                self.running.lock().insert(key, (Arc::clone(&worker), spawn(worker.run())));
            }
        }
    }

    pub(crate) async fn stop(&self) {
        let running = std::mem::take(&mut *self.running.lock());
        for (_, mut task) in running.into_values() {
            task.shutdown().await;
        }
    }

    pub(crate) async fn preview(&self, topics: &[(u128, Intent)]) -> Vec<((u128, i32), Findings)> {
        let mut previews = Vec::new();
        for (topic, intent) in topics {
            let id = Uuid::from_u128(*topic);
            for ((_, index), (worker, _)) in self.running.lock().range((id, 0)..=(id, i32::MAX)) {
                let (key, worker) = ((*topic, *index), Arc::clone(worker));
                previews.push(async move { (key, worker.preview(intent).await) });
            }
        }
        join_all(previews).await
    }

    pub(crate) fn poll(&self, poll: &Poll) -> Polled {
        let demand = self.links.lock().get(&poll.mirror).map(|link| {
            link.budget.buffers.release_if_idle();
            link.budget.exchange(poll.share)
        });
        let workers = Vec::from_iter(
            self.running.lock().iter().map(|(key, (worker, _))| (*key, Arc::clone(worker))),
        );
        let own =
            workers.into_iter().filter(|(_, worker)| worker.link.budget.mirror == poll.mirror);
        let reports = own.filter_map(|((topic, index), worker)| {
            if let Some((id, topics)) = &poll.verify
                && topics.contains(&topic.as_u128())
            {
                worker.request_verification(*id);
            }
            Some((topic.as_u128(), index, worker.report()?))
        });
        Polled { demand, reports: reports.collect() }
    }
}

fn led_partitions(context: &Context) -> BTreeMap<Key, Led> {
    let image = context.parts.metadata.image();
    let attached = image.mirrors().topics().filter(|(_, state)| state.phase != Phase::Detached);
    let mut all = BTreeMap::new();
    for entry in attached.filter_map(|(id, _)| context.parts.topics.by_id(id)) {
        let indexes = (0..).take(entry.mirror.as_ref().map_or(0, |state| state.partitions.len()));
        all.extend(indexes.filter_map(|index| Some(((entry.id, index), led(&entry, index)?))));
    }
    all
}

/// `None` also while a leader does not know its high watermark, or has to raise its epoch.
fn led(entry: &Arc<TopicEntry>, index: i32) -> Option<Led> {
    let (partition, state) = (entry.leader_partition(index).ok()?, entry.mirror.clone()?);
    let epoch = match partition.group() {
        Some(group) => {
            let epoch = Some(group.leadership()).filter(|now| now.leads_here)?.epoch;
            group.raise_epoch(state.first_epoch);
            epoch
        }
        None => partition.leader_epoch(),
    };
    let is_raised = epoch >= state.first_epoch;
    is_raised.then(|| Led {
        partition,
        epoch,
        assignment: Assignment { entry: Arc::clone(entry), state },
    })
}
