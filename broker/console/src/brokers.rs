//! The brokers page: leader and replica counts, disks, ongoing reassignments and the controller quorum.
//!
//! The figures of each broker come from a sample. This module never starts a reassignment.

use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{DescribeQuorumRequest, ListPartitionReassignmentsRequest};
use serde_json::{Value, json};

use crate::client::text;
use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::sample::{Broker, Sample};

const TIMEOUT_MS: i32 = 5000;

/// One broker as a row.
pub(crate) fn row(broker: &Broker, sample: &Sample) -> Value {
    let partitions = || sample.topics.values().flat_map(|topic| &topic.partitions);
    let leads = partitions().filter(|partition| partition.leader == broker.id).count();
    let replicas = partitions().filter(|partition| partition.replicas.contains(&broker.id));
    let (all, in_sync) = replicas.fold((0, 0), |(all, in_sync), partition| {
        (all + 1, in_sync + usize::from(partition.in_sync.contains(&broker.id)))
    });
    let disks = broker.disks.iter().map(|disk| {
        json!({
            "path": disk.path,
            "total": disk.total,
            "usable": disk.usable,
            "capacity": disk.total.saturating_sub(disk.reserved),
            "used": disk.used,
            "error": disk.error,
        })
    });
    json!({
        "id": broker.id,
        "address": format!("{}:{}", broker.host, broker.port),
        "rack": broker.rack,
        "controls": broker.id == sample.controller,
        "leads": leads,
        "replicas": all,
        "behind": all - in_sync,
        "disks": disks.collect::<Vec<_>>(),
    })
}

pub(crate) async fn list(context: &QueryContext) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let rows: Vec<_> = sample.brokers.iter().map(|broker| row(broker, &sample)).collect();
    let metadata = TopicData::default()
        .with_topic_name(text("__cluster_metadata").into())
        .with_partitions(vec![PartitionData::default()]);
    let quorum = DescribeQuorumRequest::default().with_topics(vec![metadata]);
    let moves =
        ListPartitionReassignmentsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topics(None);
    // These two need permission to describe the cluster. Every viewer gets the rest.
    let (quorum, moves) = tokio::join!(context.user.send(2, &quorum), context.user.send(0, &moves));
    let quorum = quorum.ok().and_then(|response| {
        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next()?;
        let end = partition.high_watermark;
        let voters = partition
            .current_voters
            .iter()
            .map(|voter| json!({ "id": voter.replica_id.0, "behind": (end - voter.log_end_offset).max(0) }));
        (partition.error_code == 0).then(
            || json!({ "leader": partition.leader_id.0, "voters": voters.collect::<Vec<_>>() }),
        )
    });
    let moves = moves.ok().filter(|response| response.error_code == 0).map(|response| {
        let all = response.topics.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |partition| {
                json!({
                    "topic": name,
                    "partition": partition.partition_index,
                    "adding": partition.adding_replicas.iter().map(|id| id.0).collect::<Vec<_>>(),
                    "removing": partition.removing_replicas.iter().map(|id| id.0).collect::<Vec<_>>(),
                })
            })
        });
        all.collect::<Vec<_>>()
    });
    Ok(json!({ "rows": rows, "quorum": quorum, "moves": moves }))
}
