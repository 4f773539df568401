//! What a scrape reads of the second tier (KIP-405).
//!
//! Owns: sizes and lags of each topic, told by the leaders of its partitions under the names of Kafka's
//! beans. Never: asks the store.

mod upload_lag;

use std::collections::BTreeMap;

use ottla_protocol::model::TopicName;
use ottla_tiering::{DeleteLag, Standing, standing};

use super::exposition::{Exposition, Kind, Labels};
use crate::second_tier::Served;
use crate::services::Services;

/// A topic as the leaders of its partitions here see it.
#[derive(Default)]
struct OfTopic {
    standing: Standing,
    deletions: DeleteLag,
}

type Value = fn(&OfTopic) -> u64;

const TOLD_BY_LEADERS: &[(&str, &str, Value)] = &[
    ("remotecopylagbytes", "Bytes of closed segments that are yet to be copied", |of| {
        of.standing.copy_lag_bytes
    }),
    ("remotecopylagsegments", "Closed segments that are yet to be copied", |of| {
        of.standing.copy_lag_segments
    }),
    ("remotedeletelagbytes", "Bytes in the second tier that are yet to be deleted", |of| {
        of.deletions.bytes
    }),
    ("remotedeletelagsegments", "Segments in the second tier that are yet to be deleted", |of| {
        of.deletions.segments
    }),
    ("remotelogsizebytes", "Bytes in the second tier", |of| of.standing.bytes),
    ("remotelogmetadatacount", "Segments in the second tier", |of| of.standing.segments),
];

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let Some(served) = &services.second_tier.served else { return };
    let topics = topics(services, served);
    let labels: Vec<Labels> = topics.keys().map(|topic| Labels::of(&[("topic", topic)])).collect();
    for (name, help, value) in TOLD_BY_LEADERS {
        let name = format!("kafka_server_brokertopicmetrics_{name}");
        let mut family = out.family(&name, Kind::Gauge, help);
        for (labels, of) in labels.iter().zip(topics.values()) {
            family.series(labels, value(of));
        }
    }
    encode_places(out, services, served);
    upload_lag::encode(out, services);
    let help = "Requests to the object store that are under way or wait for their turn";
    out.gauge("ottla_remote_requests", help, served.reader.requests());
    let help = "Seconds for which transfers waited for a limit on bytes";
    let mut family = out.family("ottla_remote_throttled_seconds", Kind::Counter, help);
    for (what, throttled) in
        [("copy", served.tiering.throttled()), ("fetch", served.reader.throttled())]
    {
        family.series(&Labels::of(&[("what", &what)]), throttled.total.as_secs_f64());
    }
}

/// What Kafka tells of its threads for the second tier: here they are places, which take none.
fn encode_places(out: &mut Exposition, services: &Services, served: &Served) {
    let config = services.configuration();
    let remote = &config.broker.remote;
    let idle = |busy: usize, places: u32| (1.0 - busy as f64 / f64::from(places.max(1))).max(0.0);
    let (copies, reads) = (served.tiering.copies(), served.reader.requests());
    out.gauge(
        "kafka_log_remote_remotelogmanager_remotelogmanagertasksavgidle_percent",
        "Share of the partitions that may be copied at once for which there is nothing to copy now",
        idle(copies, remote.copies_max),
    );
    out.gauge(
        "kafka_log_remote_remotestoragethreadpool_remotelogreaderavgidle_percent",
        "Share of the reads of the object store that may run at once for which there is none now",
        idle(reads, remote.reads_max),
    );
    out.gauge(
        "kafka_log_remote_remotestoragethreadpool_remotelogreadertaskqueuesize",
        "Reads of the object store that wait for their turn",
        reads.saturating_sub(remote.reads_max as usize),
    );
}

fn topics(services: &Services, served: &Served) -> BTreeMap<TopicName, OfTopic> {
    let mut topics: BTreeMap<TopicName, OfTopic> = BTreeMap::new();
    for topic in services.topics.all() {
        let led = topic
            .partitions()
            .filter(|(_, partition)| partition.is_leader() && partition.responds());
        let tiered = led.filter(|(_, of)| topic.config.tier.is_some() || of.remote().is_some());
        // What nobody is to copy does not lag.
        let copies = topic.config.tier.as_ref().is_some_and(|tier| !tier.is_read_only);
        for (_, partition) in tiered {
            let Ok(now) = standing(partition) else { continue };
            let of = topics.entry(TopicName::clone(&topic.name)).or_default();
            of.standing.segments += now.segments;
            of.standing.bytes += now.bytes;
            of.standing.copy_lag_segments += if copies { now.copy_lag_segments } else { 0 };
            of.standing.copy_lag_bytes += if copies { now.copy_lag_bytes } else { 0 };
        }
    }
    for (name, of) in &mut topics {
        of.deletions = served.tiering.delete_lag(name);
    }
    topics
}
