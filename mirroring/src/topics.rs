//! Finds topics and partitions in the source's metadata, and reads their start and end offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Client;
use ottla_client::metadata::{Partition, PartitionView, TopicView};
use ottla_client::offsets::{self, Isolation, OffsetAt};
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::batches::OFFSET_MAX;
use ottla_mirroring_model::cursor::{Stop, needs_new_copy, source_error};
use ottla_platform::clock::Clock;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Uuid;

use crate::context::SourceView;
use crate::source;

pub(crate) const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The start and end offset of each partition that has a leader.
pub(crate) type Bounds = BTreeMap<Partition, Result<(i64, i64), Problem>>;

/// Waits for the source. That is shorter than a request's timeout, so that a status names a dead source soon.
pub(crate) async fn within_timeout<T>(
    clock: &Clock,
    client: &Client,
    call: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    // A new connection takes up to eight round trips with TLS and SASL.
    let timeout =
        SOURCE_TIMEOUT.max(client.options().request_timeout / 2).max(10 * client.latency());
    clock.timeout(timeout, call).await.unwrap_or_else(|| {
        let cause = format!("the source did not respond within {} s", timeout.as_secs());
        let fix = "check the source cluster and the network to it; if it is only slow, raise \
                   request.timeout.ms in the client file";
        Err(Problem::new(cause, fix))
    })
}

/// The source's topic, if it is still the one with this id.
pub(crate) fn find<'a>(view: &'a SourceView, name: &str, id: Uuid) -> Result<&'a TopicView, Stop> {
    let topics = &view.cluster.topics;
    let found = topics.binary_search_by(|topic| topic.name.as_str().cmp(name));
    let topic = &topics[found.map_err(|_| source_error(ErrorCode::UnknownTopicOrPartition))?];
    if !topic.error.is_none() {
        return Err(source_error(topic.error).into());
    }
    if topic.id != id && !id.is_nil() {
        return Err(Stop::Fail(needs_new_copy("the source's topic was deleted and recreated")));
    }
    Ok(topic)
}

pub(crate) fn find_partition(topic: &TopicView, index: i32) -> Result<&PartitionView, Problem> {
    match topic.partitions.binary_search_by_key(&index, |partition| partition.index) {
        Ok(at) if topic.partitions[at].leader >= 0 => Ok(&topic.partitions[at]),
        Ok(_) => Err(source_error(ErrorCode::LeaderNotAvailable)),
        Err(_) => Err(Problem::new("the source's topic lacks this partition", "add it there")),
    }
}

pub(crate) fn valid_offset(found: OffsetAt) -> Result<i64, ErrorCode> {
    (0..=OFFSET_MAX.0)
        .contains(&found.offset)
        .then_some(found.offset)
        .ok_or(ErrorCode::OffsetOutOfRange)
}

/// Asks each leader once, so that one that is down costs the others nothing.
pub(crate) async fn bounds(view: &SourceView, topics: &[&TopicView]) -> Bounds {
    let mut by_leader: BTreeMap<i32, Vec<Partition>> = BTreeMap::new();
    for topic in topics {
        for partition in topic.partitions.iter().filter(|partition| partition.leader >= 0) {
            by_leader
                .entry(partition.leader)
                .or_default()
                .push((topic.name.clone(), partition.index));
        }
    }
    let all = by_leader.into_iter().map(|(leader, partitions)| bounds_at(view, leader, partitions));
    join_all(all).await.into_iter().flatten().collect()
}

async fn bounds_at(view: &SourceView, leader: i32, partitions: Vec<Partition>) -> Bounds {
    let list = |which| {
        let query = partitions.iter().map(|partition| (partition.clone(), which)).collect();
        let listed = offsets::list_at(&*view.client, leader, query, Isolation::ReadUncommitted);
        async { listed.await.map_err(|error| source::problem(&error)) }
    };
    // They share a round trip, and the source handles them in this order.
    let both = async {
        futures_util::try_join!(list(offsets::EARLIEST), list(offsets::LATEST)).map(<[_; 2]>::from)
    };
    let both = within_timeout(&view.clock, &view.client, both).await;
    let get = |partition: &Partition, which: usize| {
        let found = both.as_ref().map_err(Clone::clone)?[which].get(partition).copied();
        found
            .unwrap_or(Err(ErrorCode::UnknownTopicOrPartition))
            .and_then(valid_offset)
            .map_err(source_error)
    };
    let pair = |partition: &Partition| Ok((get(partition, 0)?, get(partition, 1)?));
    partitions.iter().map(|partition| (partition.clone(), pair(partition))).collect()
}
