//! Partition metrics, under the names of Kafka's JMX beans and of kafka_exporter. Reading them does no disk
//! I/O.

use std::sync::Arc;

use ottla_balancer::RiskKind;
use ottla_protocol::model::PartitionId;
use ottla_quorum::QuorumRule;
use ottla_replication::partition::PartitionError;

use super::exposition::{Exposition, Labels, MetricType};
use super::is_active_controller;
use crate::metadata::topics::TopicEntry;
use crate::services::Services;

/// A replica on this broker.
struct Replica {
    labels: Labels,
    /// `None` while the log cannot be read.
    bytes: Option<u64>,
    leader_stats: Option<LeaderStats>,
}

/// The values that only a partition's leader reports.
struct LeaderStats {
    leader: i32,
    high_watermark: i64,
    log_start: Option<i64>,
    replicas: usize,
    /// How many of the replicas a reassignment is adding.
    adding: usize,
    /// `min.insync.replicas`, or a majority of the voters if that is more.
    min_in_sync: usize,
    in_sync: usize,
    is_preferred: bool,
}

impl LeaderStats {
    fn is_under_replicated(&self) -> bool {
        self.in_sync + self.adding < self.replicas
    }

    fn is_under_min_isr(&self) -> bool {
        self.in_sync < self.min_in_sync
    }
}

/// Extracts one metric from the leader's values.
type Value = fn(&LeaderStats) -> i64;

fn count(value: usize) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

const LEADER_METRICS: &[(&str, &str, Value)] = &[
    ("kafka_topic_partition_current_offset", "High watermark of a partition", |stats| {
        stats.high_watermark
    }),
    ("kafka_topic_partition_leader", "Broker id of the partition's leader", |stats| {
        i64::from(stats.leader)
    }),
    ("kafka_topic_partition_replicas", "Replicas", |stats| count(stats.replicas)),
    ("kafka_cluster_partition_replicascount", "Replicas", |stats| count(stats.replicas)),
    ("kafka_topic_partition_in_sync_replica", "Replicas in sync", |stats| count(stats.in_sync)),
    ("kafka_topic_partition_leader_is_preferred", "1 where the preferred replica leads", |stats| {
        i64::from(stats.is_preferred)
    }),
    (
        "kafka_topic_partition_under_replicated_partition",
        "1 where a replica is not in sync",
        |stats| i64::from(stats.is_under_replicated()),
    ),
    (
        "kafka_cluster_partition_underminisr",
        "1 where the ISR is below min.insync.replicas or a majority",
        |stats| i64::from(stats.is_under_min_isr()),
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 where the ISR size equals the larger of min.insync.replicas and a majority",
        |stats| i64::from(stats.in_sync == stats.min_in_sync),
    ),
];

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let topics = services.topics.all();
    let local: Vec<Replica> = topics.iter().flat_map(|topic| replicas(services, topic)).collect();
    for (name, help, value) in LEADER_METRICS {
        let mut family = out.family(name, MetricType::Gauge, help);
        for (labels, led) in local
            .iter()
            .filter_map(|partition| Some((&partition.labels, partition.leader_stats.as_ref()?)))
        {
            family.series(labels, value(led));
        }
    }
    encode_logs(out, &local);
    encode_counts(out, &topics, &local);
    if is_active_controller(services) {
        encode_topics(out, services);
    }
    let offline = if is_active_controller(services) {
        offline_count(services, &topics).max(offline_on_faulty_disks(services))
    } else {
        0
    };
    let help = "Partitions without a leader, on the active controller";
    out.gauge("kafka_controller_kafkacontroller_offlinepartitionscount", help, offline);
}

/// Encodes the values that need the log. A replica that cannot be read has none, and is counted instead.
fn encode_logs(out: &mut Exposition, local: &[Replica]) {
    let help = "Log start offset of a partition";
    let mut starts = out.family("kafka_topic_partition_oldest_offset", MetricType::Gauge, help);
    for replica in local {
        if let Some(start) = replica.leader_stats.as_ref().and_then(|stats| stats.log_start) {
            starts.series(&replica.labels, start);
        }
    }
    let mut sizes =
        out.family("kafka_log_log_size", MetricType::Gauge, "Bytes of a partition's segments");
    for replica in local {
        if let Some(bytes) = replica.bytes {
            sizes.series(&replica.labels, bytes);
        }
    }
    out.gauge(
        "ottla_replicas_unreadable",
        "Open replicas whose size and start offset are unknown, for example because their disk hangs",
        local.iter().filter(|replica| replica.bytes.is_none()).count(),
    );
}

fn replicas(services: &Services, topic: &Arc<TopicEntry>) -> Vec<Replica> {
    let image = services.metadata.image();
    let assigned = image.topic_by_id(topic.id);
    let mut replicas = Vec::new();
    for (index, partition) in topic.partitions() {
        let found = partition.try_inspect(|log, marks| (log.size_bytes(), marks.log_start.get()));
        if matches!(found, Err(PartitionError::Deleted(_))) {
            continue;
        }
        let (bytes, log_start) = found.ok().unzip();
        let state = assigned.and_then(|topic| topic.partition(PartitionId(index)));
        let leads = partition.is_leader() && !partition.is_offline();
        let leader_stats = state.filter(|_| leads).map(|state| {
            let view = services.leaders.view(topic.id, PartitionId(index), state);
            // After an unclean election, there are fewer voters than replicas.
            let rule = partition.group().map_or(QuorumRule::majority_of(1), |group| {
                QuorumRule::majority_of(group.voter_count())
                    .with_witness(group.has_usable_witness())
            });
            let min_insync = topic.config.min_in_sync(state.replication_factor());
            LeaderStats {
                leader: services.node_id.0,
                high_watermark: partition.high_watermark().get(),
                log_start,
                replicas: state.replicas.len(),
                adding: state.adding.len(),
                min_in_sync: rule.required_isr(min_insync),
                in_sync: view.isr.len(),
                is_preferred: state.preferred_leader() == Some(services.node_id),
            }
        });
        let labels = Labels::new(&[("topic", &topic.name), ("partition", &index)]);
        replicas.push(Replica { labels, bytes, leader_stats });
    }
    replicas
}

fn encode_counts(out: &mut Exposition, topics: &[Arc<TopicEntry>], local: &[Replica]) {
    let led = || local.iter().filter_map(|replica| replica.leader_stats.as_ref());
    let all: usize = topics.iter().map(|topic| topic.partitions().count()).sum();
    for (name, help, value) in [
        ("partitioncount", "Replicas on this broker", all),
        ("leadercount", "Partitions that this broker leads", led().count()),
        (
            "underreplicatedpartitions",
            "Partitions led by this broker with replicas that are not in sync",
            led().filter(|stats| stats.is_under_replicated()).count(),
        ),
        (
            "underminisrpartitioncount",
            "Partitions led by this broker that are below min.insync.replicas or a majority",
            led().filter(|stats| stats.is_under_min_isr()).count(),
        ),
    ] {
        out.gauge(&format!("kafka_server_replicamanager_{name}"), help, value);
    }
}

/// Encodes the cluster-wide metrics.
fn encode_topics(out: &mut Exposition, services: &Services) {
    let image = services.metadata.image();
    let brokers = image.brokers().filter(|broker| !broker.fenced).count();
    out.gauge("kafka_brokers", "Unfenced brokers, on the active controller", brokers);
    let help = "Partitions of a topic, on the active controller";
    let mut family = out.family("kafka_topic_partitions", MetricType::Gauge, help);
    for topic in image.topics() {
        family.series(&Labels::new(&[("topic", &topic.name)]), topic.partitions.len());
    }
    let states = image.topics().flat_map(|topic| topic.iter());
    out.counter(
        "kafka_controller_controllerstats_uncleanleaderelections",
        "Unclean leader elections in existing topics, which may have lost acknowledged records",
        states.map(|(_, state)| u64::from(state.unclean_elections())).sum::<u64>(),
    );
}

/// A sole replica on a hanging disk remains the leader in the metadata. Only the health report knows better.
fn offline_on_faulty_disks(services: &Services) -> usize {
    let Some(report) = services.balancer.latest_report() else { return 0 };
    let risks = |kind| report.risks.iter().filter(move |risk| risk.kind == kind);
    let offline = || risks(RiskKind::Offline).map(|risk| risk.partitions as usize).sum();
    risks(RiskKind::DiskFault).next().map_or(0, |_| offline())
}

/// The number of partitions in the cluster without a leader.
fn offline_count(services: &Services, topics: &[Arc<TopicEntry>]) -> usize {
    let image = services.metadata.image();
    let leaderless = |topic: &Arc<ottla_coordinator::metadata::TopicImage>| {
        let offline = topic.iter().filter(|(id, state)| {
            let view = services.leaders.view(topic.id, *id, state);
            view.leader.is_none_or(|leader| image.broker(leader).is_none_or(|broker| broker.fenced))
        });
        offline.count()
    };
    let unserved = |topic: &Arc<TopicEntry>| {
        topic.partitions().filter(|(_, partition)| partition.is_offline()).count()
    };
    match services.cluster() {
        Some(_) => image.topics().map(leaderless).sum(),
        // A standalone broker leads all partitions, except those in a failed directory.
        None => topics
            .iter()
            .map(|topic| unserved(topic) + topic.partition_count() - topic.partitions().count())
            .sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::LeaderStats;

    #[test]
    fn a_replica_that_is_being_added_is_not_missing() {
        let moving = |in_sync| LeaderStats {
            leader: 1,
            high_watermark: 0,
            log_start: None,
            replicas: 4,
            adding: 1,
            min_in_sync: 2,
            in_sync,
            is_preferred: true,
        };
        assert!(!moving(3).is_under_replicated());
        assert!(moving(2).is_under_replicated());
    }
}
