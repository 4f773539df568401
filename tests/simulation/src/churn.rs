//! A simulated operator that reassigns partitions, elects leaders and changes metadata voters during a run.
//!
//! At the end it assigns every partition to all nodes. It checks nothing, and eventually retries requests
//! that were rejected or have an unknown outcome.

pub(crate) mod voters;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::ErrorCode;

use crate::client::Connection;
use crate::faults::NODE_LOSS_AT;
use crate::history::History;
use crate::random::Random;
use crate::workload::Workload;

const TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between polls of a reassignment's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The final reassignment is requested again after this time.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an abandoned reassignment may still take effect. Like Kafka, a broker tries for a minute to
/// forward a request to the controller, even if the client has left. Without faults it succeeds once the
/// broken links have timed out, after five seconds, and reconnected.
const LATE_REQUEST_WINDOW: Duration = Duration::from_secs(8);
const REASSIGN_VERSION: i16 = 0;
const ELECT_VERSION: i16 = 2;

/// What an operator changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Churn {
    Nothing,
    /// The partitions' replicas and leaders.
    Replicas,
    /// The metadata voters too.
    ReplicasAndVoters,
}

/// Repeatedly reassigns the partitions.
#[derive(Debug)]
pub struct ChurnTask {
    pub workload: Workload,
    pub random: Random,
    pub churn: Churn,
    /// A node that fails permanently at [`NODE_LOSS_AT`]. The others must stay available, whichever changes
    /// are accepted.
    pub lost_node: Option<i32>,
}

/// The minimum number of metadata voters during the run, and at its end.
const VOTERS_MIN: usize = 2;
const VOTERS_FINAL: usize = 3;

impl ChurnTask {
    /// Runs until the workload finishes, and then until every node has a replica of every partition.
    pub async fn run(mut self) {
        let mut outcome_unknown = false;
        if self.lost_node.is_some() {
            // Waits for the failure, because a group of two replicas cannot be expected to survive it.
            tokio::time::sleep(Duration::from_millis(NODE_LOSS_AT)).await;
        }
        while !self.workload.is_finishing() {
            let pause = self.random.millis(50..900);
            tokio::time::sleep(pause).await;
            let partition = self.random_partition();
            let done = match self.random.below(6) {
                0 => self.elect(partition).await,
                1 | 2 if self.churn == Churn::ReplicasAndVoters => self.change_voters().await,
                _ => {
                    let replicas = self.random_replicas();
                    self.reassign(partition, replicas).await
                }
            };
            if let Err(error) = done {
                tracing::debug!(%error, "the admin operation failed");
                outcome_unknown = true;
            }
        }
        let late = tokio::time::Instant::now() + LATE_REQUEST_WINDOW;
        self.settle_all().await;
        if outcome_unknown {
            tokio::time::sleep_until(late).await;
            self.settle_all().await;
        }
    }

    async fn settle_all(&mut self) {
        for partition in 0..self.workload.partitions {
            self.settle(partition).await;
        }
        if self.churn == Churn::ReplicasAndVoters {
            self.settle_voters().await;
        }
    }

    /// Removes or adds a metadata voter.
    async fn change_voters(&mut self) -> io::Result<ErrorCode> {
        let mut connection = self.open().await?;
        let (voters, observers) = voters::describe(&mut connection).await?;
        let removes = voters.len() > VOTERS_MIN && self.random.one_in(2);
        let from = if removes { &voters } else { &observers };
        let Some(voter) = self.random.pick(from).copied() else { return Ok(ErrorCode::None) };
        let what = format!(
            "{} n{} as a metadata voter",
            if removes { "remove" } else { "add" },
            voter.node
        );
        let code = match removes {
            true => voters::remove(&mut connection, voter).await?,
            false => voters::add(&mut connection, voter).await?,
        };
        Ok(record_result(&self.workload.history, &what, code))
    }

    /// Adds metadata voters until there are at least three.
    async fn settle_voters(&mut self) {
        loop {
            let settled = async {
                let mut connection = self.open().await?;
                let (voters, mut observers) = voters::describe(&mut connection).await?;
                observers.retain(|observer| Some(observer.node) != self.lost_node);
                if voters.len() < VOTERS_FINAL
                    && let Some(voter) = self.random.pick(&observers).copied()
                {
                    let code = voters::add(&mut connection, voter).await?;
                    record_result(
                        &self.workload.history,
                        &format!("finally add n{} as a metadata voter", voter.node),
                        code,
                    );
                }
                Ok::<_, io::Error>(voters.len() >= VOTERS_FINAL)
            };
            if matches!(settled.await, Ok(true)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Assigns the partition to all live nodes and waits until all of them report that. Retries if an
    /// earlier, abandoned reassignment arrives late and overrides this one.
    async fn settle(&mut self, partition: i32) {
        let is_alive = |node: &i32| Some(*node) != self.lost_node;
        let all: Vec<i32> = self.workload.nodes().iter().copied().filter(is_alive).collect();
        loop {
            match self.reassign(partition, all.clone()).await {
                Ok(ErrorCode::None) if self.converges(&all, partition).await => return,
                Ok(code) => tracing::debug!(?code, partition, "retrying the reassignment"),
                Err(error) => tracing::debug!(%error, partition, "retrying the reassignment"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether every node reports all replicas in sync before the timeout. After that, a late reassignment
    /// that needs the lost node may be blocking progress.
    async fn converges(&self, nodes: &[i32], partition: i32) -> bool {
        let known = async {
            for node in nodes {
                loop {
                    match self.replica_counts(*node, partition).await {
                        Some((_, in_sync)) if in_sync == nodes.len() => break,
                        Some((replicas, _)) if replicas < nodes.len() => return false,
                        _ => tokio::time::sleep(POLL_INTERVAL).await,
                    }
                }
            }
            true
        };
        tokio::time::timeout(SETTLE_TIMEOUT, known).await.unwrap_or(false)
    }

    fn random_partition(&mut self) -> i32 {
        let count = u64::try_from(self.workload.partitions).unwrap_or(1);
        i32::try_from(self.random.below(count)).unwrap_or(0)
    }

    /// Two or more nodes, in any order.
    fn random_replicas(&mut self) -> Vec<i32> {
        let mut left: Vec<i32> = self.workload.nodes();
        let most = left.len() as u64;
        let count = 2 + self.random.below(most.saturating_sub(1));
        let mut chosen = Vec::new();
        while (chosen.len() as u64) < count && !left.is_empty() {
            let at = usize::try_from(self.random.below(left.len() as u64)).unwrap_or(0);
            chosen.push(left.swap_remove(at));
        }
        chosen
    }

    fn topic(&self) -> TopicName {
        TopicName(StrBytes::from_string(self.workload.topic.to_string()))
    }

    async fn open(&mut self) -> io::Result<Connection> {
        let node = self.random.pick(&self.workload.nodes()).copied();
        Connection::open(&Workload::host(node.unwrap_or(1)), TIMEOUT).await
    }

    async fn reassign(&mut self, partition: i32, replicas: Vec<i32>) -> io::Result<ErrorCode> {
        let mut connection = self.open().await?;
        let named = format!("{replicas:?}");
        let wanted = ReassignablePartition::default()
            .with_partition_index(partition)
            .with_replicas(Some(replicas.into_iter().map(BrokerId).collect()));
        let topic =
            ReassignableTopic::default().with_name(self.topic()).with_partitions(vec![wanted]);
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(2_000)
            .with_topics(vec![topic]);
        let response = connection.call(REASSIGN_VERSION, &request, TIMEOUT).await?;
        let each = response.responses.iter().flat_map(|topic| &topic.partitions);
        let code = each.map(|result| result.error_code).next().unwrap_or(response.error_code);
        Ok(record_result(
            &self.workload.history,
            &format!("partition {partition} to {named}"),
            code,
        ))
    }

    async fn elect(&mut self, partition: i32) -> io::Result<ErrorCode> {
        const PREFERRED: i8 = 0;
        let mut connection = self.open().await?;
        let topic =
            TopicPartitions::default().with_topic(self.topic()).with_partitions(vec![partition]);
        let request = ElectLeadersRequest::default()
            .with_election_type(PREFERRED)
            .with_topic_partitions(Some(vec![topic]))
            .with_timeout_ms(2_000);
        let response = connection.call(ELECT_VERSION, &request, TIMEOUT).await?;
        let each =
            response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        let code = each.map(|result| result.error_code).next().unwrap_or(response.error_code);
        Ok(record_result(
            &self.workload.history,
            &format!("partition {partition} to its preferred leader"),
            code,
        ))
    }

    /// How many replicas `node` knows of, and how many of them are in sync.
    async fn replica_counts(&self, node: i32, partition: i32) -> Option<(usize, usize)> {
        let topic = Arc::clone(&self.workload.topic);
        let request = async {
            let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
            connection.metadata(&topic).await
        };
        let metadata = request.await.ok()?;
        let mut found = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let found = found.find(|found| found.partition_index == partition)?;
        Some((found.replica_nodes.len(), found.isr_nodes.len()))
    }
}

fn record_result(history: &History, what: &str, code: i16) -> ErrorCode {
    let code = ErrorCode::from_code(code);
    history.note(format!("move {what}: {code:?}"));
    code
}
