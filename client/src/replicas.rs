//! Admin requests for partition reassignments, leader elections, adding and removing voters, and
//! unregistering brokers.
//!
//! This module builds the requests and reads the responses. It does not decide replica placement.

use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, ElectLeadersRequest, ElectLeadersResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, RemoveRaftVoterRequest,
    TopicName, UnregisterBrokerRequest,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Uuid;

use crate::admin::is_not_controller;
use crate::error::ClientError;
use crate::offsets::Partition;
use crate::transport::{Route, Transport};
use crate::{Client, text};

/// The outcome of a request for one partition.
#[derive(Clone, Debug)]
pub struct PartitionOutcome {
    pub partition: Partition,
    pub code: ErrorCode,
    pub message: Option<String>,
}

/// A partition reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    pub partition: Partition,
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

/// Starts reassignments. A replica list of `None` cancels the partition's reassignment.
pub async fn reassign(
    client: &Client,
    targets: &[(Partition, Option<Vec<i32>>)],
) -> Result<Vec<PartitionOutcome>, ClientError> {
    let timeout = client.timeout_ms();
    let topics: Vec<ReassignableTopic> = targets
        .iter()
        .map(|((topic, index), replicas)| {
            let replicas = replicas.as_ref().map(|ids| ids.iter().map(|id| (*id).into()).collect());
            let partition = ReassignablePartition::default()
                .with_partition_index(*index)
                .with_replicas(replicas);
            ReassignableTopic::default()
                .with_name(TopicName(text(topic)))
                .with_partitions(vec![partition])
        })
        .collect();
    let build = |_| {
        AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(timeout)
            .with_topics(topics.clone())
    };
    let wrong_controller =
        |response: &AlterPartitionReassignmentsResponse| is_not_controller(response.error_code);
    let response = client
        .send_to_controller::<AlterPartitionReassignmentsRequest>(build, wrong_controller)
        .await?;
    let top_level = ErrorCode::from_code(response.error_code);
    if !top_level.is_none() {
        let message = response.error_message.map(|message| message.to_string());
        let outcome = |(partition, _): &(Partition, _)| PartitionOutcome {
            partition: partition.clone(),
            code: top_level,
            message: message.clone(),
        };
        return Ok(targets.iter().map(outcome).collect());
    }
    let outcomes = response.responses.into_iter().flat_map(|topic| {
        let name = topic.name.to_string();
        topic.partitions.into_iter().map(move |partition| PartitionOutcome {
            partition: (name.clone(), partition.partition_index),
            code: ErrorCode::from_code(partition.error_code),
            message: partition.error_message.map(|message| message.to_string()),
        })
    });
    Ok(outcomes.collect())
}

/// Lists the reassignments in progress, sorted by topic and partition.
pub async fn list_reassignments<T: Transport>(
    client: &T,
) -> Result<Vec<OngoingReassignment>, T::Error> {
    let timeout = client.timeout_ms();
    let build =
        |_| ListPartitionReassignmentsRequest::default().with_timeout_ms(timeout).with_topics(None);
    let wrong_controller =
        |response: &ListPartitionReassignmentsResponse| is_not_controller(response.error_code);
    let response = client.send(Route::Controller(wrong_controller), build).await?;
    Ok(ongoing_reassignments(response)?)
}

fn ongoing_reassignments(
    response: ListPartitionReassignmentsResponse,
) -> Result<Vec<OngoingReassignment>, ClientError> {
    ClientError::check("reassignments", response.error_code, response.error_message.as_deref())?;
    let ids = |nodes: Vec<kafka_protocol::messages::BrokerId>| {
        nodes.into_iter().map(|node| node.0).collect::<Vec<i32>>()
    };
    let mut reassignments: Vec<OngoingReassignment> = response
        .topics
        .into_iter()
        .flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |partition| OngoingReassignment {
                partition: (name.clone(), partition.partition_index),
                replicas: ids(partition.replicas),
                adding: ids(partition.adding_replicas),
                removing: ids(partition.removing_replicas),
            })
        })
        .collect();
    reassignments.sort_by(|left, right| left.partition.cmp(&right.partition));
    Ok(reassignments)
}

/// The type of a leader election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionType {
    /// Elect the first replica.
    Preferred,
    /// Elect any surviving replica. Records that it lacks are lost.
    Unclean,
}

/// Elects leaders.
pub async fn elect(
    client: &Client,
    election: ElectionType,
    partitions: &[Partition],
) -> Result<Vec<PartitionOutcome>, ClientError> {
    let timeout = client.timeout_ms();
    let topics: Vec<TopicPartitions> = partitions
        .iter()
        .map(|(topic, index)| {
            TopicPartitions::default()
                .with_topic(TopicName(text(topic)))
                .with_partitions(vec![*index])
        })
        .collect();
    let build = |_| {
        ElectLeadersRequest::default()
            .with_election_type(i8::from(election == ElectionType::Unclean))
            .with_timeout_ms(timeout)
            .with_topic_partitions(Some(topics.clone()))
    };
    let wrong_controller = |response: &ElectLeadersResponse| is_not_controller(response.error_code);
    let response =
        client.send_to_controller::<ElectLeadersRequest>(build, wrong_controller).await?;
    election_outcomes(response)
}

fn election_outcomes(response: ElectLeadersResponse) -> Result<Vec<PartitionOutcome>, ClientError> {
    let code = ErrorCode::from_code(response.error_code);
    // A response that lists partitions repeats the error for each of them.
    if !code.is_none() && response.replica_election_results.is_empty() {
        return Err(ClientError::rejected("leader election", code));
    }
    let outcomes = response.replica_election_results.into_iter().flat_map(|topic| {
        let name = topic.topic.to_string();
        topic.partition_result.into_iter().map(move |partition| PartitionOutcome {
            partition: (name.clone(), partition.partition_id),
            code: ErrorCode::from_code(partition.error_code),
            message: partition.error_message.map(|message| message.to_string()),
        })
    });
    Ok(outcomes.collect())
}

/// Unregisters a broker from the cluster.
pub async fn unregister(
    client: &Client,
    id: i32,
) -> Result<(ErrorCode, Option<String>), ClientError> {
    let response = client
        .send_to_controller::<UnregisterBrokerRequest>(
            |_| UnregisterBrokerRequest::default().with_broker_id(id.into()),
            |response| is_not_controller(response.error_code),
        )
        .await?;
    let message = response.error_message.map(|message| message.to_string());
    Ok((ErrorCode::from_code(response.error_code), message))
}

/// A node with the directory that holds its metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voter {
    pub node: i32,
    pub directory: Uuid,
}

/// Adds a voter to the metadata quorum. `listener` is a name, a host and a port.
pub async fn add_voter(
    client: &Client,
    voter: Voter,
    cluster: Option<String>,
    listener: Option<(String, String, u16)>,
) -> Result<(ErrorCode, Option<String>), ClientError> {
    let listeners: Vec<Listener> = listener
        .map(|(name, host, port)| {
            Listener::default().with_name(text(&name)).with_host(text(&host)).with_port(port)
        })
        .into_iter()
        .collect();
    let build = |_| {
        AddRaftVoterRequest::default()
            .with_cluster_id(cluster.as_deref().map(text))
            .with_timeout_ms(client.timeout_ms())
            .with_voter_id(voter.node)
            .with_voter_directory_id(voter.directory)
            .with_listeners(listeners.clone())
            .with_ack_when_committed(true)
    };
    let wrong_controller = |response: &AddRaftVoterResponse| is_not_controller(response.error_code);
    let response =
        client.send_to_controller::<AddRaftVoterRequest>(build, wrong_controller).await?;
    let message = response.error_message.map(|message| message.to_string());
    Ok((ErrorCode::from_code(response.error_code), message))
}

/// Removes a voter from the metadata quorum.
pub async fn remove_voter(
    client: &Client,
    voter: Voter,
) -> Result<(ErrorCode, Option<String>), ClientError> {
    let response = client
        .send_to_controller::<RemoveRaftVoterRequest>(
            |_| {
                RemoveRaftVoterRequest::default()
                    .with_cluster_id(None)
                    .with_voter_id(voter.node)
                    .with_voter_directory_id(voter.directory)
            },
            |response| is_not_controller(response.error_code),
        )
        .await?;
    let message = response.error_message.map(|message| message.to_string());
    Ok((ErrorCode::from_code(response.error_code), message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_top_level_error_is_not_an_empty_result() {
        let code = ErrorCode::ClusterAuthorizationFailed;
        let listed = ListPartitionReassignmentsResponse::default().with_error_code(code.code());
        assert_eq!(ongoing_reassignments(listed).unwrap_err().code(), code.name());
        let elected = ElectLeadersResponse::default().with_error_code(code.code());
        assert_eq!(election_outcomes(elected).unwrap_err().code(), code.name());
    }
}
