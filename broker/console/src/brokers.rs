//! The brokers page: leader and replica counts, disks, memory, reassignments and the controller quorum.
//!
//! The figures of each broker come from a sample. This module never starts a reassignment.

use std::time::Duration;

use kafka_protocol::messages::DescribeClusterRequest;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_client::metadata::host_and_port;
use ottla_client::{quorum, replicas};
use serde_json::{Value, json};

use crate::client::KafkaClient;
use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::sample::{Broker, Sample};

/// The page is needed most when there is no controller, and it gives up on a stream that is silent for 3 s.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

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
        "address": host_and_port(&broker.host, broker.port),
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
    let with_memory = |broker: &Broker| {
        let mut row = row(broker, &sample);
        row["memory"] = json!(broker.memory);
        row
    };
    let rows: Vec<_> = sample.brokers.iter().map(with_memory).collect();
    let user = &context.user;
    // These two need permission to describe the cluster. Every viewer gets the rest.
    let responses = async {
        tokio::join!(quorum::describe(user), replicas::list_reassignments(user), fenced(user))
    };
    let clock = context.user.clock();
    let (quorum, moves, fenced) = tokio::select! {
        biased;
        responses = responses => responses,
        () = clock.sleep_until(clock.now().mono.plus(CONTROLLER_TIMEOUT)) => {
            return Ok(json!({ "rows": rows, "quorum": null, "moves": null }));
        }
    };
    let quorum = quorum.ok().map(|quorum::Quorum { partition, .. }| {
        let end = partition.high_watermark;
        let voters = partition.current_voters.iter().map(|voter| {
            let behind = (voter.log_end_offset >= 0).then(|| (end - voter.log_end_offset).max(0));
            json!({ "id": voter.replica_id.0, "behind": behind })
        });
        json!({ "leader": partition.leader_id.0, "voters": voters.collect::<Vec<_>>() })
    });
    let moves = moves.ok().map(|moves| {
        let all = moves.into_iter().map(|found| {
            let ((topic, index), adding, removing) =
                (found.partition, found.adding, found.removing);
            json!({ "topic": topic, "partition": index, "adding": adding, "removing": removing })
        });
        all.collect::<Vec<_>>()
    });
    Ok(json!({ "rows": rows, "quorum": quorum, "moves": moves, "fenced": fenced }))
}

/// The last addresses of the brokers that Metadata omits because they are down.
async fn fenced(user: &KafkaClient) -> Vec<Value> {
    let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
    let brokers = user.call(None, request).await.map(|all| all.brokers).unwrap_or_default();
    let row = |broker: DescribeClusterBroker| json!({ "id": broker.broker_id.0, "address": host_and_port(&broker.host, broker.port) });
    brokers.into_iter().filter(|broker| broker.is_fenced).map(row).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_platform::clock::{Clock, ManualClock};

    use super::*;
    use crate::client::KafkaClient;
    use crate::context::SharedState;
    use crate::mock::MockHost;

    #[tokio::test]
    async fn brokers_are_listed_without_a_controller() {
        let manual = Arc::new(ManualClock::default());
        let clock: Clock = manual.clone();
        let host =
            MockHost { clock: clock.clone(), cluster: Arc::default(), metrics: Default::default() };
        let shared = SharedState::new(Arc::new(host));
        let user = KafkaClient::new(shared.host.internal_caller(), &clock);
        let context = QueryContext::new(user, None, &shared);
        let three_seconds = async {
            for _ in 0..300 {
                tokio::task::yield_now().await;
                manual.advance(Duration::from_millis(10));
            }
        };
        let listed = tokio::select! {
            listed = list(&context) => listed.ok(),
            () = three_seconds => None,
        };
        assert_eq!(listed, Some(json!({ "rows": [], "quorum": null, "moves": null })));
    }
}
