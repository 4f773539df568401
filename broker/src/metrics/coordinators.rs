//! Metrics of groups and transactions, under the names of Kafka's JMX beans and of kafka_exporter.
//!
//! This module only reads the coordinators' state and counters, and sends no requests.

use ottla_coordinator::group::{ConsumerGroupState, GroupState, StreamsGroupState};

use super::exposition::{Exposition, Labels, MetricType};
use crate::coordinators::runtime::ShardCounts;
use crate::coordinators::share_partitions::SharePartitionStats;
use crate::maintenance::late_transactions;
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    encode_groups(out, services);
    encode_streams(out, services);
    encode_rebalances(out, services);
    encode_shards(out, "group", &services.groups.runtime().counts());
    let transactions = services.transactions.runtime().counts();
    encode_shards(out, "transaction", &transactions);
    encode_transactions(out, services, &transactions);
    encode_shards(out, "share", &services.share_state.runtime().counts());
    encode_shares(out, services);
}

/// Encodes share sessions, and the in-flight records of the share partitions that this broker leads.
fn encode_shares(out: &mut Exposition, services: &Services) {
    let (sessions, partitions) = services.share_partitions.sessions.counts();
    let name = |suffix: &str| format!("kafka_server_sharesessioncache_{suffix}count");
    out.gauge(&name("sharesessions"), "Share sessions on this broker", sessions);
    out.gauge(&name("sharepartitions"), "Total partitions in share sessions", partitions);
    let shares = services.share_partitions.stats();
    let help = "In-flight records of a share group: locked by a member, waiting for redelivery, or \
         being moved to the dead letter topic";
    let mut family = out.family("ottla_share_group_records", MetricType::Gauge, help);
    for share in &shares {
        let counts = &share.counts;
        let states =
            [("locked", counts.locked), ("waiting", counts.waiting), ("dying", counts.archiving)];
        for (state, count) in states {
            family.series(&labels(share, Some(state)), count);
        }
    }
    let help = "Highest delivery count among a share group's in-flight records";
    let mut family = out.family("ottla_share_group_deliveries_max", MetricType::Gauge, help);
    for share in &shares {
        family.series(&labels(share, None), share.counts.deliveries);
    }
}

fn labels(share: &SharePartitionStats, state: Option<&str>) -> Labels {
    let (group, topic, partition) = (&share.key.group, &share.topic, &share.key.partition);
    match state {
        None => {
            Labels::new(&[("consumergroup", group), ("topic", topic), ("partition", partition)])
        }
        Some(state) => Labels::new(&[
            ("consumergroup", group),
            ("topic", topic),
            ("partition", partition),
            ("state", &state),
        ]),
    }
}

fn encode_groups(out: &mut Exposition, services: &Services) {
    let groups = services.groups.runtime();
    let sizes = groups.inspect(|shard| {
        let sizes = shard.sizes().map(|(group, members)| (group.to_owned(), members));
        sizes.collect::<Vec<(String, usize)>>()
    });
    let sizes: Vec<(String, usize)> = sizes.into_iter().flatten().collect();
    let name = "kafka_consumergroup_members";
    let mut family = out.family(name, MetricType::Gauge, "Members of a group");
    for (group, members) in &sizes {
        family.series(&Labels::new(&[("consumergroup", group)]), members);
    }
    let name = "kafka_coordinator_group_groupmetadatamanager_numgroups";
    out.gauge(name, "Groups that this broker coordinates", sizes.len());
    for (state, suffix) in [
        (GroupState::Empty, "empty"),
        (GroupState::PreparingRebalance, "preparingrebalance"),
        (GroupState::CompletingRebalance, "completingrebalance"),
        (GroupState::Stable, "stable"),
    ] {
        let count: usize = groups.inspect(|shard| shard.count_in(state)).into_iter().sum();
        out.gauge(&format!("{name}{suffix}"), &format!("Groups in the state {state}"), count);
    }
    let name = "kafka_server_group_coordinator_metrics_consumer_group_count";
    let mut family =
        out.family(name, MetricType::Gauge, "Groups of the consumer protocol, by state");
    for state in [
        ConsumerGroupState::Empty,
        ConsumerGroupState::Assigning,
        ConsumerGroupState::Reconciling,
        ConsumerGroupState::Stable,
    ] {
        let count: usize =
            groups.inspect(|shard| shard.count_consumers_in(state)).into_iter().sum();
        family.series(&Labels::new(&[("state", &state.name())]), count);
    }
}

fn encode_streams(out: &mut Exposition, services: &Services) {
    let groups = services.groups.runtime();
    let name = "kafka_server_group_coordinator_metrics_streams_group_count";
    let mut family =
        out.family(name, MetricType::Gauge, "Groups of the streams protocol, by state");
    for state in [
        StreamsGroupState::Empty,
        StreamsGroupState::NotReady,
        StreamsGroupState::Assigning,
        StreamsGroupState::Reconciling,
        StreamsGroupState::Stable,
    ] {
        let count: usize = groups.inspect(|shard| shard.count_streams_in(state)).into_iter().sum();
        family.series(&Labels::new(&[("state", &state.name())]), count);
    }
}

/// Kafka's rates are reported as counts, under the names that JMX exporters use.
fn encode_rebalances(out: &mut Exposition, services: &Services) {
    for (kind, count) in services.groups.rebalances().counts() {
        let name = format!("kafka_server_group_coordinator_metrics_{kind}_rebalance_count");
        let help = "Rebalances of the groups that this broker coordinates";
        out.family(&name, MetricType::Unknown, help).value(count);
    }
}

/// Encodes the internal topic partitions that this broker coordinates.
fn encode_shards(out: &mut Exposition, kind: &str, counts: &ShardCounts) {
    let name = |suffix: &str| format!("kafka_server_{kind}_coordinator_metrics_{suffix}");
    let help = "Partitions of the coordinator's topic on this broker, by state";
    let mut family = out.family(&name("num_partitions"), MetricType::Gauge, help);
    for (state, count) in
        [("active", counts.active), ("loading", counts.loading), ("failed", counts.failed)]
    {
        family.series(&Labels::new(&[("state", &state)]), count);
    }
    let millis = |time: std::time::Duration| time.as_secs_f64() * 1_000.0;
    let help = "Longest time to load a partition since startup, in milliseconds";
    out.gauge(&name("partition_load_time_max"), help, millis(counts.load_time_max));
    let average = counts.load_time.checked_div(counts.loads).unwrap_or_default();
    let help = "Average time to load a partition since startup, in milliseconds";
    out.gauge(&name("partition_load_time_avg"), help, millis(average));
}

fn encode_transactions(out: &mut Exposition, services: &Services, shards: &ShardCounts) {
    let (open, unaddressed) = services.transactions.counts();
    let help = "Open transactions that this broker coordinates";
    out.gauge("ottla_transactions_open", help, open);
    let name = |suffix: &str| {
        format!("kafka_coordinator_transaction_transactionmarkerchannelmanager_{suffix}queuesize")
    };
    let help = "Transaction markers for partitions whose leader is unknown or did not respond";
    out.gauge(&name("unknowndestination"), help, unaddressed);
    let help = "Partitions of __transaction_state that must be reloaded after a failed write";
    out.gauge(&name("logappendretry"), help, shards.interrupted);
    let timeout_max = services.configuration().broker.transactions.timeout_max;
    let late = late_transactions::all(&services.topics, timeout_max, services.clock.now().wall);
    let help = "Partitions led by this broker with a transaction that should have timed out";
    let name = "kafka_server_replicamanager_partitionswithlatetransactionscount";
    out.gauge(name, help, late.count());
    // Kafka's failure rate is reported as a count, under the name that JMX exporters use.
    let help = "Transactional writes to partitions that were not in the transaction";
    let name = "kafka_server_addpartitionstotxnmanager_verificationfailurerate_count";
    out.family(name, MetricType::Unknown, help).value(services.metrics.transactions.failures());
}
