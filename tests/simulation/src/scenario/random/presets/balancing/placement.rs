//! Reads where replicas, leaders and metadata voters are, and checks whether that is balanced.
//!
//! It uses only Kafka's requests, and shares no code with the planner.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use kafka_protocol::messages::{ListPartitionReassignmentsRequest, MetadataRequest};

use crate::client::Connection;
use crate::voters;

const TIMEOUT: Duration = Duration::from_millis(500);
const METADATA_VERSION: i16 = 9;
const LIST_VERSION: i16 = 0;
const REPLICATION_FACTOR: usize = 3;

#[derive(Clone, PartialEq, Eq, Debug)]
struct Partition {
    index: i32,
    replicas: Vec<i32>,
    in_sync: usize,
    leader: i32,
    /// Shows a leadership that left and returned between two polls.
    leader_epoch: i32,
}

/// One broker's view of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Placement {
    pub(super) controller: i32,
    voters: BTreeSet<i32>,
    pub(super) reassignments: usize,
    topics: BTreeMap<String, Vec<Partition>>,
}

pub(super) async fn describe(connection: &mut Connection) -> io::Result<Placement> {
    let voters = voters::describe(connection).await?.0.iter().map(|voter| voter.node).collect();
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    let moving = connection.call(LIST_VERSION, &request, TIMEOUT).await?;
    if moving.error_code != 0 {
        return Err(io::Error::other(format!("ListPartitionReassignments: {}", moving.error_code)));
    }
    let reassignments = moving.topics.iter().map(|topic| topic.partitions.len()).sum();
    let request = MetadataRequest::default().with_topics(None);
    let metadata = connection.call(METADATA_VERSION, &request, TIMEOUT).await?;
    let topics = metadata.topics.iter().filter_map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| Partition {
            index: partition.partition_index,
            replicas: partition.replica_nodes.iter().map(|node| node.0).collect(),
            in_sync: partition.isr_nodes.len(),
            leader: partition.leader_id.0,
            leader_epoch: partition.leader_epoch,
        });
        Some((topic.name.as_ref()?.0.to_string(), partitions.collect::<Vec<_>>()))
    });
    let topics = topics.collect();
    Ok(Placement { controller: metadata.controller_id.0, voters, reassignments, topics })
}

impl Placement {
    fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.topics.values().flatten()
    }

    pub(super) fn brokers_with_replicas(&self) -> BTreeSet<i32> {
        self.partitions().flat_map(|partition| &partition.replicas).copied().collect()
    }

    /// Checks that this many topics exist, with all replicas in sync and no reassignment.
    pub(super) fn check_replicated(&self, topics: usize) -> Result<(), String> {
        if self.topics.len() < topics {
            return Err("a topic is missing".to_owned());
        }
        if self.reassignments != 0 {
            return Err("a reassignment is still running".to_owned());
        }
        let is_replicated = |partition: &Partition| {
            partition.replicas.len() == REPLICATION_FACTOR
                && partition.in_sync == REPLICATION_FACTOR
        };
        if !self.partitions().all(is_replicated) {
            return Err("a partition is not fully replicated".to_owned());
        }
        Ok(())
    }

    /// Checks what the planner promises for brokers without racks and topics with one replication factor.
    pub(super) fn check_balanced(&self, live: &[i32]) -> Result<(), String> {
        let are_live = |nodes: &BTreeSet<i32>| nodes.iter().all(|node| live.contains(node));
        if !are_live(&self.brokers_with_replicas()) {
            return Err("the lost broker has a replica".to_owned());
        }
        if !are_live(&self.voters) {
            return Err("the lost broker is a voter".to_owned());
        }
        let voters = if live.len() >= 5 { 5 } else { 3 };
        if self.voters.len() != voters {
            return Err(format!("there are not {voters} voters"));
        }
        let is_preferred =
            |partition: &Partition| partition.replicas.first() == Some(&partition.leader);
        if !self.partitions().all(is_preferred) {
            return Err("a preferred replica does not lead".to_owned());
        }
        for (name, partitions) in &self.topics {
            check_even(name, partitions, live)?;
        }
        for (pool, is_internal) in [("the internal topics", true), ("users' topics", false)] {
            let topics =
                self.topics.iter().filter(|(name, _)| name.starts_with("__") == is_internal);
            let partitions: Vec<Partition> = topics.flat_map(|(_, all)| all.clone()).collect();
            check_even(pool, &partitions, live)?;
        }
        Ok(())
    }
}

/// Checks that the brokers' replica counts differ by one at most, and likewise their leader counts.
fn check_even(scope: &str, partitions: &[Partition], live: &[i32]) -> Result<(), String> {
    let replicas: Vec<i32> =
        partitions.iter().flat_map(|partition| &partition.replicas).copied().collect();
    let leaders: Vec<i32> = partitions.iter().map(|partition| partition.leader).collect();
    for (role, nodes) in [("replicas", replicas), ("leaders", leaders)] {
        let count = |broker: &i32| nodes.iter().filter(|node| **node == *broker).count();
        let counts: Vec<usize> = live.iter().map(count).collect();
        let least = counts.iter().copied().min().unwrap_or(0);
        if counts.iter().any(|count| *count > least + 1) {
            return Err(format!("brokers {live:?} have {counts:?} {role} of {scope}"));
        }
    }
    Ok(())
}
