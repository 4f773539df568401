//! `ottla cluster`: dispatches the subcommands, and implements `cluster info` and `cluster health`.
//!
//! Both are read-only. `cluster quorum`, `cluster recover` and `cluster restore` can change the cluster,
//! `cluster backup` writes to the object store, and `cluster secret` writes a file.
//! Invariant: pure functions compute the health status from the brokers' responses.

mod accept_loss;
mod backup;
mod broker_checks;
mod elections;
mod finalize_upgrade;
mod finding_order;
mod health_report;
mod quorum;
mod reassignments;
mod recover;
mod replication;
mod resilience;
mod restore;
mod scrub;
mod secret;
mod stalled_disks;
mod tls_reloads;

use std::collections::BTreeSet;

use clap::Subcommand;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_balancer::Mode;
use ottla_client::error::ClientError;
use ottla_client::metadata::ClusterView;
use ottla_client::outage::Outage;
use ottla_client::quorum::{Quorum, ReplicaStatus};
use ottla_client::{Client, quorum as voters};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;
use serde_json::json;

use self::health_report::HealthArgs;
use self::quorum::QuorumArgs;
use self::recover::RecoverArgs;
use self::restore::RestoreArgs;
use self::secret::SecretArgs;
use crate::context::{ConfirmArgs, Context};
use crate::failure::{Failure, denial};
use crate::output::{Column, Report};
use crate::partition::copying::AddingReplicas;
use crate::partition::min_isr::MinIsr;
use crate::{balancer, rows};

#[derive(Subcommand, Debug)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's id, brokers and sizes
    Info,
    /// List problems, risks with their fixes, and moves; exit code 3 when the cluster is unhealthy
    Health(HealthArgs),
    /// Show the metadata quorum and each node's lag; exit code 3 unless a majority is caught up
    Quorum(QuorumArgs),
    /// On a stopped node: continue from its data after most controllers are lost for good
    Recover(RecoverArgs),
    /// On a stopped node: give up damaged metadata of which no node has an intact copy
    AcceptLoss(accept_loss::AcceptLossArgs),
    /// Back up the metadata, schemas and group offsets to the object store now
    Backup,
    /// Restore a lost cluster from its tiered storage into an empty cluster
    Restore(RestoreArgs),
    /// Verify and repair all replicas now; exit code 3 when damage remains
    Scrub(scrub::ScrubArgs),
    /// After all nodes are upgraded: allow the new formats, which rules out a rollback
    FinalizeUpgrade(ConfirmArgs),
    /// Generate the shared secret with which brokers authenticate each other
    Secret(SecretArgs),
}

const BROKER_COLUMNS: &[Column] = &[
    Column::number("BROKER", "id"),
    Column::text("ADDRESS", "address"),
    Column::text("RACK", "rack"),
    Column::text("CONTROLLER", "controller"),
    Column::number("LEADS", "leads"),
    Column::number("REPLICAS", "replicas"),
];

const CLUSTER_COLUMNS: &[Column] = &[
    Column::text("CLUSTER", "cluster_id"),
    Column::number("BROKERS", "broker_count"),
    Column::number("TOPICS", "topics"),
    Column::number("PARTITIONS", "partitions"),
];

const FINDING_COLUMNS: &[Column] = &[
    Column::text("SEVERITY", "severity"),
    Column::text("SUBJECT", "subject"),
    Column::text("FINDING", "finding"),
];

#[derive(Serialize, Debug)]
struct BrokerItem {
    id: i32,
    address: String,
    rack: Option<String>,
    controller: bool,
    leads: usize,
    replicas: usize,
}

impl ClusterCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Info => "cluster info",
            Self::Health(_) => "cluster health",
            Self::Quorum(args) => args.name(),
            Self::Recover(_) => recover::NAME,
            Self::AcceptLoss(_) => accept_loss::NAME,
            Self::Backup => backup::NAME,
            Self::Scrub(_) => scrub::NAME,
            Self::FinalizeUpgrade(_) => finalize_upgrade::NAME,
            Self::Restore(_) => "cluster restore",
            Self::Secret(_) => "cluster secret",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::Info => CLUSTER_COLUMNS,
            Self::Health(_) => FINDING_COLUMNS,
            Self::Quorum(_) => quorum::COLUMNS,
            Self::Recover(_) => recover::COLUMNS,
            Self::AcceptLoss(_) => accept_loss::COLUMNS,
            Self::Backup => backup::COLUMNS,
            Self::Scrub(_) => scrub::COLUMNS,
            Self::FinalizeUpgrade(_) => finalize_upgrade::COLUMNS,
            Self::Restore(_) => restore::COLUMNS,
            Self::Secret(_) => secret::COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::Info => info(context).await,
            Self::Health(args) => health(context, *args).await,
            Self::Quorum(args) => args.run(context).await,
            Self::Recover(args) => recover::run(context, args).await,
            Self::AcceptLoss(args) => accept_loss::run(context, args),
            Self::Backup => backup::run(context).await,
            Self::Restore(args) => restore::run(context, args).await,
            Self::Scrub(args) => scrub::run(context, args).await,
            Self::FinalizeUpgrade(args) => finalize_upgrade::run(context, *args).await,
            Self::Secret(args) => secret::run(args),
        }
    }
}

async fn info(context: &Context) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = client.metadata(None).await?;
    let controller = controller(&client, &view).await?;
    let brokers = broker_items(&view, controller);
    let item = json!({
        "cluster_id": view.cluster_id,
        "controller": controller,
        "broker_count": brokers.len(),
        "topics": view.topics.len(),
        "partitions": view.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
        "brokers": brokers,
    });
    let report = Report::table("cluster info", CLUSTER_COLUMNS, vec![item]);
    Ok(report.with_view("Brokers", BROKER_COLUMNS, rows::from_items(&brokers)))
}

fn broker_items(view: &ClusterView, controller: i32) -> Vec<BrokerItem> {
    let partitions = || view.topics.iter().flat_map(|topic| &topic.partitions);
    let item = |broker: &ottla_client::metadata::BrokerView| BrokerItem {
        id: broker.id,
        address: broker.address(),
        rack: broker.rack.clone(),
        controller: broker.id == controller,
        leads: partitions().filter(|partition| partition.leader == broker.id).count(),
        replicas: partitions().filter(|p| p.replicas.contains(&broker.id)).count(),
    };
    view.brokers.iter().map(item).collect()
}

/// Gets the controller id from DescribeCluster, because under KRaft, Metadata returns a random broker.
async fn controller(client: &Client, view: &ClusterView) -> Result<i32, ClientError> {
    if let Some(controller) = view.dedicated_controller {
        return Ok(controller);
    }
    let result: Result<DescribeClusterResponse, ClientError> =
        client.send_any::<DescribeClusterRequest>(|_| DescribeClusterRequest::default()).await;
    match result {
        Ok(response) => Ok(response.controller_id.0),
        Err(ClientError::Unsupported { .. }) => Ok(view.controller),
        Err(error) => Err(error),
    }
}

#[derive(Serialize, Clone, Debug, PartialEq, Eq)]
struct Finding {
    severity: &'static str,
    subject: String,
    finding: String,
}

impl Finding {
    fn error(subject: impl Into<String>, finding: impl Into<String>) -> Self {
        Self { severity: "error", subject: subject.into(), finding: finding.into() }
    }
}

async fn health(context: &Context, args: HealthArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = client.metadata(None).await?;
    let controller = controller(&client, &view).await?;
    let mut found = Vec::new();
    let mut cluster = balancer::report(&client).await.unwrap_or_else(|failure| {
        let finding = format!("some risks were not checked: {}", failure.message);
        found.push(Finding::error("cluster", finding));
        None
    });
    if cluster.is_none() {
        found.extend(replication_findings(&view));
        found.extend(resilience::check_racks(&view));
    }
    match voters::describe(&client).await {
        Ok(quorum) => {
            found.extend(voter_findings(&quorum));
            let voters = quorum.partition.current_voters.iter().map(|state| state.replica_id.0);
            if cluster.is_none() {
                found.extend(resilience::check_voters(&view, &voters.collect::<Vec<_>>()));
            }
        }
        // A ZooKeeper-based cluster has no metadata quorum.
        Err(ClientError::Unsupported { .. }) => {}
        Err(error @ ClientError::Rejected { code: ErrorCode::ClusterAuthorizationFailed, .. }) => {
            let grant = denial::grant_hint("describe", "cluster");
            found.push(Finding::error("controller", format!("{error} ({grant})")));
        }
        Err(error) => found.push(controller_finding(&error)),
    }
    found.extend(duplicate_address_findings(&view));
    let risks = cluster.as_ref().map_or(&[][..], |cluster| &cluster.risks);
    found.extend(Box::pin(broker_checks::findings(&client, &view, risks)).await);
    // With balancing on, moves are routine. Listing them needs a controller, which a failed cluster may lack.
    let is_balancing = cluster.as_ref().is_some_and(|cluster| cluster.mode != Mode::Off);
    // The checks above wait for a broker that is restarting. The first metadata may predate that restart,
    // and still list its replicas as in sync.
    let latest = if is_balancing && found.iter().all(|one| one.severity != "error") {
        elections::wait(|| reassignments::metadata(&client)).await?
    } else {
        elections::wait(|| client.metadata(None)).await?
    };

    let refusing = Box::pin(min_isr_findings(&client, &latest)).await;
    found.splice(
        ..0,
        metadata_findings(&latest, controller, cluster.is_some()).into_iter().chain(refusing),
    );
    if let Some(cluster) = &mut cluster
        && found.iter().all(|one| one.severity != "error")
    {
        let risks = || async { Some(balancer::report(&client).await.ok()??.risks) };
        Box::pin(elections::drop_resolved(&mut cluster.risks, risks)).await;
        // If an unknown lag has ceased to be a failure, it is known by now.
        if cluster.mirrors.iter().any(|one| one.lag_records.is_none())
            && let Ok(Some(later)) = Box::pin(balancer::report(&client)).await
        {
            cluster.mirrors = later.mirrors;
        }
    }
    Ok(health_report::build(found, cluster.as_ref(), args, context.style))
}

/// A finding for each address that several brokers advertise.
fn duplicate_address_findings(view: &ClusterView) -> Vec<Finding> {
    let mut found = Vec::new();
    for broker in &view.brokers {
        let ids = view.brokers_at(broker);
        if ids.len() > 1 && ids[0] == broker.id {
            let ids: Vec<String> = ids.iter().map(i32::to_string).collect();
            let finding = format!(
                "brokers {} advertise the same address, {}; give each its own in advertised.listeners",
                ids.join(", "),
                broker.address()
            );
            found.push(Finding::error("cluster", finding));
        }
    }
    found
}

/// A finding for each topic with partitions that refuse `acks=all` writes.
async fn min_isr_findings(client: &Client, view: &ClusterView) -> Vec<Finding> {
    let mut partitions: Vec<(&str, &ottla_client::metadata::PartitionView)> = Vec::new();
    for topic in &view.topics {
        partitions.extend(topic.partitions.iter().map(|one| (topic.name.as_str(), one)));
    }
    let min_isr = MinIsr::fetch(client, &partitions).await;
    partitions.retain(|(topic, one)| min_isr.of(topic).is_some_and(|min| one.in_sync.len() < min));
    let suspects = partitions.into_iter().map(|(_, one)| one).collect();
    let adding = AddingReplicas::fetch(client, suspects).await;
    let mut found = Vec::new();
    for topic in &view.topics {
        let Some(minimum) = min_isr.of(&topic.name) else { continue };
        let under = topic
            .partitions
            .iter()
            .filter(|one| min_isr.is_under(&topic.name, one, &adding) == Some(true));
        let list = format_ranges(&under.map(|one| one.index).collect::<Vec<_>>());
        if !list.is_empty() {
            let text = format!(
                "partitions {list} are under min.insync.replicas={minimum}: acks=all writes are \
                 refused until enough replicas are in sync, or the setting is lowered"
            );
            found.push(Finding::error(format!("topic {}", topic.name), text));
        }
    }
    found
}

fn controller_finding(error: &ClientError) -> Finding {
    let fix = match error {
        ClientError::NoMajority { .. } => {
            "; start them, or if their disks are lost for good, run `ottla cluster recover` on a \
             surviving node. Do this first: an unclean election needs a controller"
        }
        _ => "",
    };
    Finding::error("controller", format!("{error}{fix}"))
}

/// Findings about the metadata voters. A silent or lagging voter reduces fault tolerance, even if it holds no
/// partition.
fn voter_findings(quorum: &Quorum) -> Vec<Finding> {
    let lost = quorum.no_majority_error().map(|lost| controller_finding(&lost));
    let voters = quorum.partition.current_voters.iter();
    let each = voters.filter_map(|state| {
        let finding = match quorum.status(state) {
            ReplicaStatus::InSync => return None,
            ReplicaStatus::Lagging => "metadata voter is lagging",
            ReplicaStatus::Unresponsive => "metadata voter does not respond",
        };
        Some(Finding::error(format!("node {}", state.replica_id.0), finding))
    });
    lost.into_iter().chain(each).collect()
}

/// Warnings for topics that do not survive the loss of a broker.
fn replication_findings(view: &ClusterView) -> Vec<Finding> {
    let finding = |risk: replication::Risk<'_>| {
        let name = &risk.topic.name;
        let selector = if risk.partitions.len() == risk.topic.partitions.len() {
            name.clone()
        } else {
            format!("{name}:{}", format_ranges(&risk.partitions))
        };
        Finding {
            severity: "warning",
            subject: format!("topic {name}"),
            finding: risk.text(&selector),
        }
    };
    replication::risks(view).into_iter().map(finding).collect()
}

/// The problems that are visible in the metadata alone. It lists the assigned replicas, not the Raft voters,
/// so a lost majority is left to the cluster's report if there is one.
fn metadata_findings(view: &ClusterView, controller: i32, has_report: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |subject: String, finding: String| found.push(Finding::error(subject, finding));
    if controller < 0 {
        add("controller".to_owned(), "there is no active controller".to_owned());
    }
    for topic in &view.topics {
        let listed = |wanted: fn(&ottla_client::metadata::PartitionView) -> bool| {
            let indexes = topic.partitions.iter().filter(|p| wanted(p)).map(|p| p.index);
            indexes.collect::<Vec<i32>>()
        };
        let leaderless = listed(|partition| partition.leader < 0);
        let stuck = if has_report {
            Vec::new()
        } else {
            listed(|partition| partition.leader >= 0 && partition.lacks_majority())
        };
        let mut behind = listed(|partition| partition.leader >= 0 && partition.under_replicated());
        behind.retain(|index| !stuck.contains(index));
        if !leaderless.is_empty() {
            let offline =
                topic.partitions.iter().filter_map(|partition| Outage::offline(view, partition));
            let causes: BTreeSet<String> = offline.map(|outage| outage.cause()).collect();
            let causes: String = causes.iter().map(|cause| format!("; {cause}")).collect();
            let text = format!("no leader for partitions {}{causes}", format_ranges(&leaderless));
            add(format!("topic {}", topic.name), text);
        }
        if !stuck.is_empty() {
            let text = format!(
                "no majority of replicas for partitions {}: if `ottla cluster recover` or an \
                 unclean election has continued them since the replicas went down, they accept \
                 writes (subject to min.insync.replicas) and need no election. If writes time \
                 out, start a replica, or `ottla partition elect --unclean` continues with the \
                 remaining ones",
                format_ranges(&stuck)
            );
            add(format!("topic {}", topic.name), text);
        }
        if !behind.is_empty() {
            let text = format!("replicas behind in partitions {}", format_ranges(&behind));
            add(format!("topic {}", topic.name), text);
        }
    }
    found
}

/// Formats sorted partition numbers as a partition list, such as `0-3,7`.
fn format_ranges(sorted: &[i32]) -> String {
    let mut parts: Vec<(i32, i32)> = Vec::new();
    for index in sorted {
        match parts.last_mut() {
            Some((_, last)) if *last + 1 == *index => *last = *index,
            _ => parts.push((*index, *index)),
        }
    }
    let text = |(from, to): &(i32, i32)| {
        if from == to { from.to_string() } else { format!("{from}-{to}") }
    };
    parts.iter().map(text).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::metadata::{PartitionView, TopicView};

    fn partition(index: i32, leader: i32, in_sync: &[i32]) -> PartitionView {
        PartitionView {
            index,
            leader,
            replicas: vec![1, 2, 3],
            in_sync: in_sync.to_vec(),
            offline: (1..=3).filter(|id| !in_sync.contains(id)).collect(),
            ..PartitionView::default()
        }
    }

    #[test]
    fn a_lost_metadata_majority_names_the_recovery_as_the_first_step() {
        let lost = ClientError::NoMajority { silent: vec![2, 3], voters: 3 };
        let text = controller_finding(&lost).finding;
        assert!(text.contains("`ottla cluster recover`") && text.contains("this first"), "{text}");
    }

    #[test]
    fn findings_name_topic_and_partitions() {
        let topic = TopicView {
            name: "t".to_owned(),
            partitions: vec![
                partition(0, -1, &[]),
                partition(1, -1, &[]),
                partition(2, 1, &[1, 3]),
                partition(3, 1, &[1, 2, 3]),
                partition(4, 1, &[1]),
            ],
            ..TopicView::default()
        };
        let view = ClusterView { topics: vec![topic], ..ClusterView::default() };
        let found = metadata_findings(&view, 1, false);
        let texts: Vec<&str> = found.iter().map(|finding| finding.finding.as_str()).collect();
        let [leaderless, stuck, behind] = texts[..] else { panic!("{texts:?}") };
        assert_eq!(leaderless, "no leader for partitions 0-1; brokers 1, 2, 3 are down");
        assert!(stuck.starts_with("no majority of replicas for partitions 4: "), "{stuck}");
        assert!(stuck.contains("need no election. If writes time out"), "{stuck}");
        assert_eq!(behind, "replicas behind in partitions 2");
        assert!(found.iter().all(|finding| finding.severity == "error"));
        assert_eq!(
            metadata_findings(&view, 1, true)[1].finding,
            "replicas behind in partitions 2,4"
        );
        assert_eq!(metadata_findings(&ClusterView::default(), -1, true).len(), 1);
        assert_eq!(format_ranges(&[0, 1, 2, 5, 7, 8]), "0-2,5,7-8");
    }
}
