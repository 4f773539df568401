//! Metrics of the metadata log, its controllers and the peer links, under the names of Kafka's JMX beans.
//!
//! Reading them sends no requests. A standalone node reports itself as the leader.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_replication::condition::Resource;
use ottla_replication::peer::Peers;

use super::exposition::{Exposition, Labels, MetricType};
use super::is_active_controller;
use super::rate_window::RateWindow;
use crate::services::Services;

/// Rates measured between scrapes.
#[derive(Debug, Default)]
pub(super) struct Rates {
    records: RateWindow,
    commits: RateWindow,
    commit_seconds: RateWindow,
}

/// A node's role in the quorum, in Kafka's terms.
struct QuorumStatus {
    state: &'static str,
    leader: i32,
    epoch: i32,
    vote: i32,
}

fn quorum_status(services: &Services) -> QuorumStatus {
    let me = services.node_id;
    let Some(cluster) = services.cluster() else {
        let log = services.metadata.partition();
        let epoch = if log.is_responsive() { log.leader_epoch().get() } else { -1 };
        return QuorumStatus { state: "leader", leader: me.0, epoch, vote: me.0 };
    };
    let controller = cluster.controller();
    let is_voter = cluster.metadata.membership().voter_ids().any(|replica| replica.node == me);
    QuorumStatus {
        state: match controller.node {
            _ if controller.is_local => "leader",
            _ if !is_voter => "observer",
            Some(_) => "follower",
            None => "unattached",
        },
        leader: controller.node.map_or(-1, |node| node.0),
        epoch: controller.epoch.0,
        vote: cluster.metadata.voted_for().map_or(-1, |node| node.0),
    }
}

impl Rates {
    pub(super) fn encode(&mut self, out: &mut Exposition, services: &Services) {
        let help = "1 on the active controller";
        let active = u8::from(is_active_controller(services));
        out.gauge("kafka_controller_kafkacontroller_activecontrollercount", help, active);
        let QuorumStatus { state, leader, epoch, vote } = quorum_status(services);
        let name = |suffix: &str| format!("kafka_server_raftmetrics_{suffix}");
        let help = "1, labelled with this node's role in the metadata quorum";
        let labels = Labels::new(&[("current_state", &state)]);
        out.family(&name("current_state"), MetricType::Gauge, help).series(&labels, 1);
        let log = services.metadata.partition();
        for (suffix, help, value) in [
            ("current_leader", "The active controller, -1 where none is known", i64::from(leader)),
            ("current_epoch", "The epoch of the active controller", i64::from(epoch)),
            ("current_vote", "The node that this node voted for, -1 for none", i64::from(vote)),
            ("high_watermark", "High watermark of the metadata log", log.high_watermark().get()),
            ("log_end_offset", "End offset of this node's metadata log", log.log_end().get()),
        ] {
            out.gauge(&name(suffix), help, value);
        }
        let help = "Metadata voters that are unreachable from this node or have lost their disk";
        let missing = services
            .cluster()
            .map_or(0, |cluster| crate::cluster::voters::unavailable_count(cluster));
        out.gauge("ottla_metadata_voters_missing", help, missing);
        self.encode_rates(out, services, state == "leader");
        encode_links(out, services);
    }

    fn encode_rates(&mut self, out: &mut Exposition, services: &Services, leads: bool) {
        let now = services.clock.now().mono;
        let end = services.metadata.partition().log_end().get();
        let records = self.records.rate(now, end as f64);
        let (appended, fetched) = if leads { (records, 0.0) } else { (0.0, records) };
        let help = "Records per second that this node appends to the metadata log as its leader";
        out.gauge("kafka_server_raftmetrics_append_records_rate", help, appended);
        let help = "Metadata records per second that this node receives from the leader";
        out.gauge("kafka_server_raftmetrics_fetch_records_rate", help, fetched);
        let (count, took) = services.metadata.commit_times();
        let commits = self.commits.rate(now, count as f64);
        let seconds = self.commit_seconds.rate(now, took.as_secs_f64());
        let latency = if commits > 0.0 { seconds / commits * 1_000.0 } else { f64::NAN };
        let help = "Average commit latency of metadata changes in milliseconds, NaN without recent \
             changes";
        out.gauge("kafka_server_raftmetrics_commit_latency_avg", help, latency);
    }
}

fn encode_links(out: &mut Exposition, services: &Services) {
    let cluster = services.cluster();
    let traffic = cluster.map(|cluster| cluster.peers.traffic()).unwrap_or_default();
    for (suffix, help, value) in [
        ("request", "Requests to other nodes", traffic.requests),
        ("response", "Responses from other nodes", traffic.responses),
        ("outgoing_byte", "Bytes of requests to other nodes", traffic.bytes_out),
        ("incoming_byte", "Bytes of responses from other nodes", traffic.bytes_in),
    ] {
        out.counter(&format!("kafka_server_raftchannelmetrics_{suffix}"), help, value);
    }
    let Some(cluster) = cluster else { return };
    let help = "Batches that were held back for a follower beyond the majority";
    out.counter("ottla_replica_batches_gathered", help, traffic.gathered);
    let counts = cluster.peers.leaderships().counts();
    let all: [(&str, &str, &AtomicU64); 3] = [
        (
            "kafka_server_replicamanager_isrshrinks",
            "ISR shrinks of partitions led by this broker",
            &counts.shrunk,
        ),
        (
            "kafka_server_replicamanager_isrexpands",
            "ISR expansions of partitions led by this broker",
            &counts.expanded,
        ),
        ("ottla_elections_won", "Partition leader elections that this broker won", &counts.elected),
    ];
    for (name, help, counter) in all {
        out.counter(name, help, counter.load(Ordering::Relaxed));
    }
    let help = "Round-trip time of the latest heartbeat to a peer";
    let mut family = out.family("ottla_peer_round_trip_seconds", MetricType::Gauge, help);
    for (node, took) in cluster.peers.round_trips() {
        family.series(&Labels::new(&[("node", &node)]), took.as_secs_f64());
    }
    encode_fitness(out, &cluster.peers);
}

fn encode_fitness(out: &mut Exposition, peers: &Peers) {
    let help = "The silence after which a peer is suspected now";
    let mut family = out.family("ottla_peer_timeout_seconds", MetricType::Gauge, help);
    for (node, timeout) in peers.timeouts() {
        family.series(&Labels::new(&[("node", &node)]), timeout.as_secs_f64());
    }
    let (node, condition) = (peers.me(), peers.condition());
    let help = "1 while this node is much slower than its peers, and gives up its leaders";
    let mut family = out.family("ottla_node_slow", MetricType::Gauge, help);
    for cause in Resource::ALL {
        let labels = Labels::new(&[("node", &node), ("cause", &cause.name())]);
        family.series(&labels, u8::from(condition.slow == Some(cause)));
    }
    let help = "The usual delay that a resource of this node causes; absent while it is unknown";
    let mut family = out.family("ottla_node_delay_seconds", MetricType::Gauge, help);
    for resource in Resource::ALL {
        if let Some(delay) = condition.delay(resource) {
            family.series(&Labels::new(&[("resource", &resource.name())]), delay.as_secs_f64());
        }
    }
}
