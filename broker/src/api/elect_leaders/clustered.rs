//! ElectLeaders in a multi-broker cluster: requests leadership transfers from the current leaders.
//!
//! Decides which partitions need an election, and returns Kafka's errors where none is possible. It casts no
//! votes. An unclean election makes one replica the whole Raft group (`cluster::unclean_election`); its
//! message names the lost data, even with error code 0.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::ElectLeadersResponse;
use kafka_protocol::messages::elect_leaders_response::PartitionResult;
use ottla_coordinator::metadata::{ControllerError, ElectionType, PartitionImage, TopicImage};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::PartitionId;

use super::{RequestedPartitions, error_response, partition_result, topic_result};
use crate::api::wire;
use crate::cluster::groups::{LeaderTransfer, request_transfers};
use crate::cluster::{Cluster, unclean_election};
use crate::services::Services;

type Results = BTreeMap<(String, PartitionId), (ErrorCode, Option<String>)>;

pub(super) async fn elect(
    services: Arc<Services>,
    cluster: Arc<Cluster>,
    election: i8,
    requested: Option<RequestedPartitions>,
) -> ElectLeadersResponse {
    let election = ElectionType::from(election);
    if let ElectionType::Unknown(code) = election {
        let error = ControllerError::UnknownElectionType(code);
        return error_response(requested.unwrap_or_default(), error.code(), error.message());
    }
    let all = requested.is_none();
    let ElectionPlan { mut results, transfers, unclean } =
        plan_elections(&services, election, requested);
    let mut names = BTreeMap::new();
    for (name, target) in &transfers {
        names.insert((target.topic, target.partition), name.clone());
    }
    let transfers = transfers.into_iter().map(|(_, target)| target).collect();
    let moved = request_transfers(&cluster, transfers, "ElectLeaders request").await;
    for (target, code) in moved {
        let Some(name) = names.remove(&(target.topic, target.partition)) else { continue };
        let code = ErrorCode::from_code(code);
        let message = (code != ErrorCode::None).then(|| code.message().to_owned());
        results.insert((name, PartitionId(target.partition)), (code, message));
    }
    let targets: Vec<unclean_election::PartitionRef> = unclean.keys().copied().collect();
    let (leaders, commands) = (&services.leaders, &services.commands);
    let backups = services.backup.as_deref().map(|backup| backup as _);
    for (target, (code, words)) in
        unclean_election::elect(&cluster, leaders, commands, backups, &targets).await
    {
        let Some(name) = unclean.get(&target) else { continue };
        let message = if code == ErrorCode::ElectionNotNeeded {
            ControllerError::ElectionNotNeeded.message()
        } else {
            Some(words)
        };
        results.insert((name.clone(), PartitionId(target.1)), (code, message));
    }
    let mut topics: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
    for ((topic, partition), (code, message)) in results {
        // As in Kafka, a topic is listed even if none of its partitions is.
        let partitions = topics.entry(topic).or_default();
        if all && code == ErrorCode::ElectionNotNeeded {
            continue;
        }
        let result =
            partition_result(partition, code.code()).with_error_message(wire::message(message));
        partitions.push(result);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| topic_result(&topic, partitions));
    ElectLeadersResponse::default().with_replica_election_results(topics.collect())
}

/// The elections to run, and the results that are already known.
#[derive(Default)]
struct ElectionPlan {
    results: Results,
    transfers: Vec<(String, LeaderTransfer)>,
    /// Partitions that may need an unclean election, with their topic names.
    unclean: BTreeMap<unclean_election::PartitionRef, String>,
}

fn plan_elections(
    services: &Services,
    election: ElectionType,
    requested: Option<RequestedPartitions>,
) -> ElectionPlan {
    let image = services.metadata.image();
    let requested = requested.unwrap_or_else(|| {
        let ids = |topic: &TopicImage| topic.iter().map(|(id, _)| id).collect();
        image.topics().map(|topic| (topic.name.to_string(), ids(topic))).collect()
    });
    let mut plan = ElectionPlan::default();
    for (name, partitions) in requested {
        let topic = image.topic(&name);
        for partition in partitions {
            let action = match topic.map(|topic| (topic, topic.partition(partition))) {
                None => Err(ControllerError::NoSuchTopic(name.clone())),
                Some((_, None)) => Err(ControllerError::NoSuchPartition(name.clone(), partition)),
                Some((topic, Some(state))) => {
                    choose_action(services, topic, partition, state, election)
                }
            };
            match action {
                Ok(ElectionAction::Transfer(target)) => plan.transfers.push((name.clone(), target)),
                Ok(ElectionAction::Unclean(target)) => {
                    plan.unclean.insert(target, name.clone());
                }
                Err(error) => {
                    let refusal = (error.code(), error.message());
                    plan.results.insert((name.clone(), partition), refusal);
                }
            }
        }
    }
    plan
}

enum ElectionAction {
    Transfer(LeaderTransfer),
    Unclean(unclean_election::PartitionRef),
}

fn choose_action(
    services: &Services,
    topic: &TopicImage,
    partition: PartitionId,
    state: &PartitionImage,
    election: ElectionType,
) -> Result<ElectionAction, ControllerError> {
    let view = services.leaders.view(topic.id, partition, state);
    let preferred = state.preferred_leader();
    match election {
        // Only the replicas know whether a leader has a majority.
        ElectionType::Unclean => Ok(ElectionAction::Unclean((topic.id.as_u128(), partition.get()))),
        _ if view.leader == preferred => Err(ControllerError::ElectionNotNeeded),
        _ if preferred.is_some_and(|node| {
            services.metadata.image().is_in_maintenance(node)
                || !services.leaders.may_take_leaders(node)
        }) =>
        {
            Err(ControllerError::PreferredLeaderNotAvailable)
        }
        _ => match preferred.filter(|node| view.leader.is_some() && view.isr.contains(node)) {
            Some(to) => {
                let (topic, partition) = (topic.id.as_u128(), partition.get());
                Ok(ElectionAction::Transfer(LeaderTransfer { topic, partition, to: to.0 }))
            }
            None => Err(ControllerError::PreferredLeaderNotAvailable),
        },
    }
}
