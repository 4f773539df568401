//! The clients of a lasting fault. They share one host, because every host costs time at every tick.
//!
//! Owns: which clients start when, and sampling each broker's metadata. Never: injects a fault, or judges.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::MetadataResponse;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::client::{Connection, within};
use crate::disk::HostDisk;
use crate::history::{Kind, Op};
use crate::probe::Probe;
use crate::random::Random;
use crate::scenario::brokers::set_up;
use crate::scenario::replicas;
use crate::workload::{Desk, final_read};

const NEW_CLIENTS_EVERY: Duration = Duration::from_millis(2_500);
const SAMPLE_EVERY: Duration = Duration::from_millis(250);
/// A response that takes longer no longer says what the broker believes.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(100);

/// What the clients and the scenario's script share.
#[derive(Debug)]
pub(super) struct Clients {
    pub(super) desk: Desk,
    pub(super) disks: Vec<HostDisk>,
    pub(super) request_timeout: Duration,
    /// The size of the running producers' batches.
    pub(super) batch_records: Cell<u64>,
    /// Whether, in the last sample, every broker listed every replica in the ISR.
    pub(super) in_sync: Cell<bool>,
    /// The leaders that any broker named in the last sample.
    pub(super) leaders: RefCell<Vec<i32>>,
    pub(super) controller: Cell<i32>,
    pub(super) done: Cell<bool>,
}

impl Clients {
    pub(super) async fn run(self: Rc<Self>, mut random: Random) -> turmoil::Result {
        let desk = &self.desk;
        set_up(desk, 3, &mut random).await;
        spawn_local(Rc::clone(&self).sample());
        let probe = |role: &str, at| Probe::new(desk, role, at, self.request_timeout);
        let mut writers = Vec::new();
        for partition in 0..desk.partitions {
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
        // The brokers take turns, so that some client begins in each phase of a failover.
        for (number, bootstrap) in desk.nodes.iter().cycle().enumerate() {
            if desk.is_finishing() {
                break;
            }
            for partition in 0..desk.partitions {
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
        for partition in 0..desk.partitions {
            final_read(desk, partition, random.split()).await;
        }
        self.done.set(true);
        Ok(())
    }

    async fn produce(self: Rc<Self>, mut producer: Probe, mut random: Random) {
        while !self.desk.is_finishing() {
            sleep(random.millis(100..500)).await;
            producer.write(self.batch_records.get()).await;
        }
    }

    /// Records each broker's ISRs. The disks are read afterwards, so a replica is never blamed for less than
    /// it had.
    async fn sample(self: Rc<Self>) {
        let desk = &self.desk;
        loop {
            let responses = self.metadata().await;
            let mut in_sync = 0;
            self.leaders.borrow_mut().clear();
            for partition in 0..desk.partitions {
                let ends = self.disks.iter().map(|disk| replicas::log_end(desk, disk, partition));
                let log_ends: Vec<_> = (1..).zip(ends).collect();
                for (node, response) in &responses {
                    let mut all = response.topics.iter().flat_map(|topic| &topic.partitions);
                    let Some(view) = all.find(|view| view.partition_index == partition) else {
                        continue;
                    };
                    let isr: Vec<i32> = view.isr_nodes.iter().map(|id| id.0).collect();
                    let (node, leader) = (*node, view.leader_id.0);
                    in_sync += i32::from(leader > 0 && isr.len() == desk.nodes.len());
                    let (topic, log_ends) = (desk.topic.to_string(), log_ends.clone());
                    let op = Op::Isr { topic, partition, node, leader, isr, log_ends };
                    desk.history.record("observer", Kind::Ok, op);
                    self.leaders.borrow_mut().push(leader);
                    self.controller.set(response.controller_id.0);
                }
            }
            self.in_sync.set(in_sync == 3 * desk.partitions);
            sleep(SAMPLE_EVERY).await;
        }
    }

    async fn metadata(&self) -> Vec<(i32, MetadataResponse)> {
        let mut responses = Vec::new();
        for node in self.desk.nodes.iter() {
            let request = async {
                let mut connection = Connection::open(&Desk::host(*node), SAMPLE_TIMEOUT).await?;
                connection.metadata(&self.desk.topic).await
            };
            responses
                .extend(within(SAMPLE_TIMEOUT, request).await.map(|response| (*node, response)));
        }
        responses
    }
}
