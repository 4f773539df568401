//! The tools that health checks use: `kafka-broker-api-versions`, `kafka-cluster` and
//! `kafka-metadata-quorum`.

use std::collections::BTreeMap;

use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::describe_quorum_response::{
    Node, PartitionData as Quorum, ReplicaState,
};
use ottla_client::connection::api_name;
use ottla_protocol::model::kafka_uuid_text;

use super::error::{ToolError, ToolResult, check};
use super::options::{Options, Spec};
use super::output::{joined, out, table};

pub(super) const API_VERSIONS: Spec =
    Spec { aliases: &[("config", "command-config")], ..Spec::NONE };
pub(super) const CLUSTER: Spec = Spec {
    aliases: &[("b", "bootstrap-server"), ("c", "command-config"), ("config", "command-config")],
    has_subcommands: true,
    ..Spec::NONE
};
pub(super) const QUORUM: Spec =
    Spec { flags: "status replication", has_subcommands: true, ..Spec::NONE };

/// Kafka's tool lists these APIs even if the broker does not support them.
const TELEMETRY: [(i16, &str); 2] = [(71, "GetTelemetrySubscriptions"), (72, "PushTelemetry")];

pub(super) async fn api_versions(options: &Options) -> ToolResult {
    let client = options.client().await?;
    for broker in client.metadata(Some(&[])).await?.brokers {
        let rack = broker.rack.as_deref().unwrap_or("null");
        let node = format!(
            "{}:{} (id: {} rack: {rack} isFenced: false)",
            broker.host, broker.port, broker.id
        );
        match client.open_broker(&broker).await {
            Ok(connection) => {
                out(format!("{node} -> (\n{}\n)", api_lines(connection.api_versions())))
            }
            Err(error) => out(format!("{node} -> ERROR: {error}")),
        }
    }
    Ok(())
}

fn api_lines(response: &ApiVersionsResponse) -> String {
    let mut lines =
        BTreeMap::from(TELEMETRY.map(|(key, name)| (key, format!("\t{name}({key}): UNSUPPORTED"))));
    for api in &response.api_keys {
        let (key, min, max) = (api.api_key, api.min_version, api.max_version);
        let range = if min == max { max.to_string() } else { format!("{min} to {max}") };
        lines.insert(key, format!("\t{}({key}): {range} [usable: {max}]", api_name(key)));
    }
    joined(lines.values(), ",\n")
}

pub(super) async fn cluster_id(options: &Options) -> ToolResult {
    if options.positionals != ["cluster-id"] {
        return Err(ToolError::usage(
            "only cluster-id is supported; see `ottla cluster info` and `ottla broker remove`",
        ));
    }
    let view = options.client().await?.metadata(Some(&[])).await?;
    out(format!("Cluster ID: {}", view.cluster_id.unwrap_or_default()));
    Ok(())
}

pub(super) async fn quorum(options: &Options) -> ToolResult {
    if options.positionals != ["describe"] {
        return Err(ToolError::usage("only describe is supported; see `ottla cluster quorum`"));
    }
    let action = options.one_of("status replication")?;
    let client = options.client().await?;
    let response = client.send_any(|_| ottla_client::quorum::request()).await?;
    check(response.error_code, response.error_message.as_deref())?;
    let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
    let quorum = quorum.ok_or_else(|| ToolError::failed("the response describes no quorum"))?;
    check(quorum.error_code, quorum.error_message.as_deref())?;
    let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id);
    let leader = leader.ok_or_else(|| ToolError::failed("the quorum has no leader"))?;
    if action == "status" {
        let cluster = client.metadata(Some(&[])).await?.cluster_id.unwrap_or_default();
        print_status(&cluster, quorum, leader, &response.nodes);
    } else {
        print_replication(quorum, leader);
    }
    Ok(())
}

fn print_status(cluster: &str, quorum: &Quorum, leader: &ReplicaState, nodes: &[Node]) {
    let slowest = quorum
        .current_voters
        .iter()
        .min_by_key(|voter| (voter.log_end_offset, voter.replica_id != leader.replica_id));
    let slowest = slowest.unwrap_or(leader);
    let lag_ms = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
        _ if slowest.replica_id == leader.replica_id => 0,
        (..0, _) | (_, ..0) => -1,
        (leader, slowest) => leader - slowest,
    };
    let replica = |state: &ReplicaState| {
        let mut fields = vec![format!("\"id\": {}", state.replica_id.0)];
        if !state.replica_directory_id.is_nil() {
            fields.push(format!(
                "\"directoryId\": \"{}\"",
                kafka_uuid_text(state.replica_directory_id)
            ));
        }
        let listeners = nodes
            .iter()
            .filter(|node| node.node_id == state.replica_id)
            .flat_map(|node| &node.listeners);
        let endpoints = joined(
            listeners.map(|at| format!("\"{}://{}:{}\"", &*at.name, &*at.host, at.port)),
            ", ",
        );
        if !endpoints.is_empty() {
            fields.push(format!("\"endpoints\": [{endpoints}]"));
        }
        format!("{{{}}}", fields.join(", "))
    };
    let list = |states: &[ReplicaState]| format!("[{}]", joined(states.iter().map(replica), ", "));
    for (name, value) in [
        ("ClusterId:", cluster.to_owned()),
        ("LeaderId:", quorum.leader_id.0.to_string()),
        ("LeaderEpoch:", quorum.leader_epoch.to_string()),
        ("HighWatermark:", quorum.high_watermark.to_string()),
        ("MaxFollowerLag:", (leader.log_end_offset - slowest.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", list(&quorum.current_voters)),
        ("CurrentObservers:", list(&quorum.observers)),
    ] {
        out(format!("{name:<24}{value}"));
    }
}

fn print_replication(quorum: &Quorum, leader: &ReplicaState) {
    let row = |state: &ReplicaState, status: &str| {
        vec![
            state.replica_id.0.to_string(),
            kafka_uuid_text(state.replica_directory_id),
            state.log_end_offset.to_string(),
            (leader.log_end_offset - state.log_end_offset).to_string(),
            state.last_fetch_timestamp.to_string(),
            state.last_caught_up_timestamp.to_string(),
            status.to_owned(),
        ]
    };
    let mut rows = vec![row(leader, "Leader")];
    let followers =
        quorum.current_voters.iter().filter(|voter| voter.replica_id != leader.replica_id);
    rows.extend(followers.map(|state| row(state, "Follower")));
    rows.extend(quorum.observers.iter().map(|state| row(state, "Observer")));
    let headers = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    table(&headers.map(|name| (name, 1)), &rows, "\t", "\t");
}
