//! Starts the clients of the lasting faults, and samples each broker's metadata.
//!
//! They inject no faults and check nothing.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::MetadataResponse;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::applications::create_topic;
use crate::client::{Connection, with_timeout};
use crate::disk::HostDisk;
use crate::history::{Kind, Op};
use crate::probe::Probe;
use crate::random::Random;
use crate::scenario::replicas;
use crate::workload::{Workload, final_read};

const NEW_CLIENTS_EVERY: Duration = Duration::from_millis(2_500);
const SAMPLE_EVERY: Duration = Duration::from_millis(250);
/// A slower response may no longer reflect the broker's view.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(100);

/// The state that the clients share with the preset.
#[derive(Debug)]
pub(super) struct Clients {
    pub(super) workload: Workload,
    pub(super) replicas: i16,
    pub(super) disks: Vec<HostDisk>,
    pub(super) request_timeout: Duration,
    /// The size of the running producers' batches.
    pub(super) batch_records: Cell<u64>,
    /// Whether, in the last sample, every broker listed every replica in the ISR.
    pub(super) in_sync: Cell<bool>,
    /// The leaders that any broker named in the last sample.
    pub(super) leaders: RefCell<Vec<i32>>,
    pub(super) controller: Cell<i32>,
}

impl Clients {
    pub(super) async fn run(self: Rc<Self>, mut random: Random) -> io::Result<()> {
        let workload = &self.workload;
        create_topic(workload, self.replicas, &mut random).await;
        spawn_local(Rc::clone(&self).sample());
        let probe = |role: &str, at| Probe::new(workload, role, at, self.request_timeout);
        let mut writers = Vec::new();
        for partition in 0..workload.partitions {
            let producer = probe("producer", (1, partition));
            writers.push(spawn_local(Rc::clone(&self).produce(producer, random.split())));
            let mut consumer = probe("consumer", (1, partition));
            spawn_local(async move {
                let mut from = 0;
                loop {
                    from = consumer.read(from).await;
                }
            });
        }
        // Bootstraps at the brokers round-robin, so that some client starts in each phase of a failover.
        for (number, bootstrap) in workload.nodes().iter().cycle().enumerate() {
            if workload.is_finishing() {
                break;
            }
            for partition in 0..workload.partitions {
                let mut client = probe(&format!("new{number}"), (*bootstrap, partition));
                writers.push(spawn_local(async move {
                    let offset = client.write(1).await;
                    client.read(offset).await;
                }));
            }
            sleep(NEW_CLIENTS_EVERY / 3).await;
        }
        for writer in writers {
            writer.await?;
        }
        for partition in 0..workload.partitions {
            final_read(workload, partition, random.split()).await;
        }
        Ok(())
    }

    async fn produce(self: Rc<Self>, mut producer: Probe, mut random: Random) {
        while !self.workload.is_finishing() {
            sleep(random.millis(100..500)).await;
            producer.write(self.batch_records.get()).await;
        }
    }

    /// Records each broker's ISRs. The disks are read afterwards, so a replica's log end is never
    /// underestimated.
    async fn sample(self: Rc<Self>) {
        let workload = &self.workload;
        loop {
            let responses = self.metadata().await;
            let mut in_sync = 0;
            self.leaders.borrow_mut().clear();
            for partition in 0..workload.partitions {
                let ends =
                    self.disks.iter().map(|disk| replicas::log_end(workload, disk, partition));
                let log_ends: Vec<_> = (1..).zip(ends).collect();
                for (node, response) in &responses {
                    let mut all = response.topics.iter().flat_map(|topic| &topic.partitions);
                    let Some(view) = all.find(|view| view.partition_index == partition) else {
                        continue;
                    };
                    let isr: Vec<i32> = view.isr_nodes.iter().map(|id| id.0).collect();
                    let (node, leader) = (*node, view.leader_id.0);
                    in_sync += i32::from(leader > 0 && isr.len() == self.replicas as usize);
                    let (topic, log_ends) = (workload.topic.to_string(), log_ends.clone());
                    let op = Op::Isr { topic, partition, node, leader, isr, log_ends };
                    workload.history.record("observer", Kind::Ok, op);
                    self.leaders.borrow_mut().push(leader);
                    self.controller.set(response.controller_id.0);
                }
            }
            self.in_sync.set(in_sync == 3 * workload.partitions);
            sleep(SAMPLE_EVERY).await;
        }
    }

    async fn metadata(&self) -> Vec<(i32, MetadataResponse)> {
        let mut responses = Vec::new();
        for node in self.workload.nodes().iter() {
            let request = async {
                let mut connection =
                    Connection::open(&Workload::host(*node), SAMPLE_TIMEOUT).await?;
                connection.metadata(&self.workload.topic).await
            };
            responses.extend(
                with_timeout(SAMPLE_TIMEOUT, request).await.map(|response| (*node, response)),
            );
        }
        responses
    }
}
