//! Finds the partitions whose only replica has a damaged log, and words the hint for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::messages::DescribeLogDirsRequest;
use ottla_client::Client;
use ottla_client::metadata::{Partition, PartitionView};
use ottla_protocol::messages::DamagedLog;

/// Partitions must be listed quickly even if a broker is frozen.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Describes the damaged logs of the brokers that have the only in-sync replica of one of `partitions`. Skips
/// a broker that denies the request or does not respond.
pub(super) async fn fetch(
    client: &Client,
    partitions: &[(&str, &PartitionView)],
) -> BTreeMap<Partition, String> {
    let leaders: BTreeSet<i32> = partitions
        .iter()
        .filter(|(_, one)| one.leader >= 0 && one.in_sync.len() == 1)
        .map(|(_, one)| one.leader)
        .collect();
    let requests: Vec<_> = leaders.into_iter().map(|id| fetch_from(client, id)).collect();
    join_all(requests).await.into_iter().flatten().collect()
}

async fn fetch_from(client: &Client, broker: i32) -> Vec<(Partition, String)> {
    let request = |_| {
        DescribeLogDirsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_unknown_tagged_field(DamagedLog::TAG, Bytes::new())
    };
    let sent = Box::pin(client.send_to(broker, request));
    let Ok(Ok(response)) = tokio::time::timeout(TIMEOUT, sent).await else { return Vec::new() };
    let logs = DamagedLog::read_all(&response.unknown_tagged_fields);
    logs.iter().map(|log| ((log.topic.clone(), log.partition), describe(log, broker))).collect()
}

pub(crate) fn describe(log: &DamagedLog, broker: i32) -> String {
    format!(
        "the only replica of {}-{} is damaged: writes may be refused, and reads fail at offset {}; on \
         broker {broker}, find the files with `ottla log verify DIRECTORY`, and restore them from \
         a backup while it is stopped, or see `ottla partition accept-loss --help`",
        log.topic, log.partition, log.from
    )
}
