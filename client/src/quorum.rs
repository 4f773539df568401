//! Describes the metadata quorum with DescribeQuorum, and checks whether a majority of its voters is
//! available.
//!
//! Adding and removing voters is in `replicas`. Invariant: timestamps are compared with the newest timestamp
//! of the same response, so the client's clock does not matter.

use std::time::Duration;

use kafka_protocol::messages::describe_quorum_request::{
    PartitionData as RequestedPartition, TopicData,
};
use kafka_protocol::messages::describe_quorum_response::{Listener, PartitionData, ReplicaState};
use kafka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse, TopicName};
use ottla_protocol::error_code::ErrorCode;
use ottla_quorum::QuorumRule;

use crate::error::ClientError;
use crate::metadata::host_and_port;
use crate::transport::{Route, Transport};
use crate::{Client, text};

/// A voter is in sync if it was caught up within this time.
const MAX_LAG_MS: i64 = 10_000;
/// A voter is unresponsive after this long without contact. Voters make contact several times a second, and
/// at least twice a second in Apache Kafka.
const UNRESPONSIVE_AFTER_MS: i64 = 2_000;
/// How long a request runs before each quorum check. A slower request may be waiting for unavailable voters.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The status of a replica of the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaStatus {
    InSync,
    /// The replica responds, but has not caught up.
    Lagging,
    Unresponsive,
}

/// The quorum as the responding broker sees it.
#[derive(Clone, Debug)]
pub struct Quorum {
    pub partition: PartitionData,
    /// The newest caught-up timestamp of any replica, on the responding broker's clock.
    pub now: i64,
}

impl Quorum {
    fn new(partition: PartitionData) -> Self {
        let states = partition.current_voters.iter().chain(&partition.observers);
        let now = states.map(|state| state.last_caught_up_timestamp).max().unwrap_or(-1);
        Self { partition, now }
    }

    pub fn status(&self, state: &ReplicaState) -> ReplicaStatus {
        let within = |at: i64, max_age: i64| at >= 0 && self.now.saturating_sub(at) <= max_age;
        if !within(state.last_fetch_timestamp, UNRESPONSIVE_AFTER_MS) {
            ReplicaStatus::Unresponsive
        } else if !self.has_leader() || within(state.last_caught_up_timestamp, MAX_LAG_MS) {
            // Without a leader, the lag is unknown.
            ReplicaStatus::InSync
        } else {
            ReplicaStatus::Lagging
        }
    }

    pub fn has_leader(&self) -> bool {
        self.partition.leader_id.0 >= 0
    }

    pub fn voter(&self, node: i32) -> Option<&ReplicaState> {
        self.partition.current_voters.iter().find(|state| state.replica_id.0 == node)
    }

    /// Whether a majority of these voters is in sync.
    pub fn has_majority(&self, voters: &[&ReplicaState]) -> bool {
        let in_sync =
            voters.iter().filter(|state| self.status(state) == ReplicaStatus::InSync).count();
        QuorumRule::majority_of(voters.len()).is_met_by(in_sync)
    }

    /// An error that names the unresponsive voters, if the remaining voters are not a majority.
    pub fn no_majority_error(&self) -> Option<ClientError> {
        let voters = &self.partition.current_voters;
        let silent =
            voters.iter().filter(|state| self.status(state) == ReplicaStatus::Unresponsive);
        let silent: Vec<i32> = silent.map(|state| state.replica_id.0).collect();
        // Version 0 has no timestamps.
        (self.now >= 0
            && !QuorumRule::majority_of(voters.len()).is_met_by(voters.len() - silent.len()))
        .then_some(ClientError::NoMajority { silent, voters: voters.len() })
    }
}

pub fn request() -> DescribeQuorumRequest {
    let topic = TopicData::default()
        .with_topic_name(TopicName(text("__cluster_metadata")))
        .with_partitions(vec![RequestedPartition::default()]);
    DescribeQuorumRequest::default().with_topics(vec![topic])
}

/// Extracts the quorum from a response. An Ottla broker that finds no metadata leader returns the voters
/// along with the error.
fn parse_response(response: DescribeQuorumResponse) -> Result<Quorum, ClientError> {
    let words = |message: Option<kafka_protocol::protocol::StrBytes>| {
        message.map(|words| words.to_string()).filter(|words| !words.is_empty())
    };
    let what = || "the metadata quorum".to_owned();
    let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
    let code = ErrorCode::from_code(response.error_code);
    match partition {
        Some(data) if data.error_code != 0 => {
            let (code, message) =
                (ErrorCode::from_code(data.error_code), words(data.error_message));
            Err(ClientError::Rejected { what: what(), code, message })
        }
        Some(data) if !data.current_voters.is_empty() => Ok(Quorum::new(data)),
        _ => {
            let message = words(response.error_message);
            Err(ClientError::Rejected { what: what(), code, message })
        }
    }
}

/// Describes the quorum as its leader sees it, or as a broker sees it if there is no leader.
pub async fn describe<T: Transport>(client: &T) -> Result<Quorum, T::Error> {
    Ok(parse_response(client.send(Route::Any, |_| request()).await?)?)
}

/// The ids and addresses of the voting controllers. Empty if the cluster does not report them.
pub async fn controllers(client: &Client) -> Result<Vec<(i32, String)>, ClientError> {
    let response = client.send_any::<DescribeQuorumRequest>(|_| request()).await?;
    let address = |listener: &Listener| host_and_port(&listener.host, listener.port.into());
    let nodes = response.nodes.iter();
    let known = nodes.filter_map(|node| Some((node.node_id.0, address(node.listeners.first()?))));
    Ok(known.collect())
}

/// Polls the metadata quorum, and returns once it has no majority. This lets a request fail early: the broker
/// would wait for a majority longer than a user wants to.
pub(crate) async fn wait_for_majority_loss(client: &Client) -> ClientError {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let check = async {
            let connection = client.connect_any().await?;
            let version = connection.version_of::<DescribeQuorumRequest>()?;
            parse_response(
                connection.call(version, &request(), client.options().api_timeout).await?,
            )
        };
        if let Ok(quorum) = check.await
            && let Some(error) = quorum.no_majority_error()
        {
            return error;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 50_000;

    fn state(node: i32, last_fetch: i64, caught_up: i64) -> ReplicaState {
        ReplicaState::default()
            .with_replica_id(node.into())
            .with_last_fetch_timestamp(last_fetch)
            .with_last_caught_up_timestamp(caught_up)
    }

    fn quorum(leader: i32, voters: Vec<ReplicaState>) -> Quorum {
        let partition = PartitionData::default().with_leader_id(leader.into());
        Quorum::new(partition.with_current_voters(voters))
    }

    #[test]
    fn a_majority_of_the_voters_must_be_in_sync() {
        let fresh = state(1, NOW, NOW);
        let late = state(2, NOW, NOW - MAX_LAG_MS - 1);
        let gone = state(3, NOW - UNRESPONSIVE_AFTER_MS - 1, NOW - UNRESPONSIVE_AFTER_MS - 1);
        let view = quorum(1, vec![fresh.clone(), late.clone(), gone.clone()]);
        let standings = [&fresh, &late, &gone].map(|state| view.status(state));
        assert_eq!(
            standings,
            [ReplicaStatus::InSync, ReplicaStatus::Lagging, ReplicaStatus::Unresponsive]
        );
        assert!(view.has_majority(&[&fresh]));
        assert!(!view.has_majority(&[&fresh, &late]), "one of two is no majority");
        assert!(view.has_majority(&[&fresh, &fresh, &gone]));
        assert!(!view.has_majority(&[]), "a majority needs a voter");
        assert!(view.no_majority_error().is_none(), "a lagging voter can still vote");
    }

    #[test]
    fn voters_that_are_missing_are_named() {
        let view =
            quorum(-1, vec![state(1, NOW, NOW), state(2, NOW - 2_500, -1), state(3, -1, -1)]);
        let Some(ClientError::NoMajority { silent, voters }) = view.no_majority_error() else {
            panic!("{view:?}")
        };
        assert_eq!((silent, voters), (vec![2, 3], 3));
        let view = quorum(-1, vec![state(1, NOW, NOW), state(2, NOW, -1), state(3, -1, -1)]);
        assert!(view.no_majority_error().is_none(), "two of three voters can elect a leader");
    }
}
