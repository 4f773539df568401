//! Estimates the memory for building a response that can be much larger than its request.
//!
//! `dispatch` reserves it before the handler runs. The sizes cover the decoded response and its encoding.
//! Every other response is within a small multiple of its request, and records are sent from where they are.

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeProducersRequest, MetadataRequest};
use kafka_protocol::protocol::{Decodable, Request};
use ottla_coordinator::group::GroupShard;
use ottla_coordinator::metadata::{ResourceType, TopicImage};
use ottla_coordinator::transaction::TransactionShard;

use super::handler::{ApiHandler, RequestContext};
use crate::platform::memory::Purpose;

const PARTITION_BYTES: usize = 256;
const PRODUCER_BYTES: usize = 160;
/// An entry with a few names, such as a listed group or an ACL.
const ENTRY_BYTES: usize = 400;
/// One config with its synonyms. DescribeConfigs keeps only their encoding.
const ENCODED_CONFIG_BYTES: usize = 64;
const CONFIG_BYTES: usize = 256;
/// The number of a topic's or group's configs, and of a broker's.
const TOPIC_CONFIGS: usize = 50;
const BROKER_CONFIGS: usize = 500;
const DOCUMENTATION_BYTES: usize = 400;
/// A group's description or offsets, as a multiple of its state.
const GROUP_FACTOR: usize = 3;

macro_rules! estimates {
    ($($module:ident::$handler:ident => $estimate:expr,)*) => {
        /// The bytes for a request that has passed the guard.
        #[inline]
        pub(super) fn estimate(ctx: &RequestContext, key: i16, body: &Bytes) -> usize {
            $(if key == <super::$module::$handler as ApiHandler>::Request::KEY {
                return decode_and_estimate::<super::$module::$handler>(ctx, body, $estimate);
            })*
            0
        }

        #[cfg(test)]
        const ESTIMATED: &[&str] = &[$(super::$module::$handler::NAME,)*];
    };
}

estimates! {
    metadata::Metadata => metadata,
    describe_configs::DescribeConfigs => |_, request| {
        let documentation = usize::from(request.include_documentation) * DOCUMENTATION_BYTES;
        let configs: usize = request.resources.iter().map(configs).sum();
        configs * (ENCODED_CONFIG_BYTES + documentation)
    },
    create_topics::CreateTopics => |_, request| request.topics.len() * TOPIC_CONFIGS * CONFIG_BYTES,
    list_config_resources::ListConfigResources => |ctx, _| {
        ctx.services.metadata.image().topic_count() * ENTRY_BYTES
    },
    describe_log_dirs::DescribeLogDirs => |ctx, request| match request.topics {
        None => ctx.services.replicas.all().len() * PARTITION_BYTES,
        Some(_) => 0,
    },
    elect_leaders::ElectLeaders => |ctx, request| match request.topic_partitions {
        None => all_topics(ctx),
        Some(_) => 0,
    },
    describe_producers::DescribeProducers => producers,

    list_groups::ListGroups => |ctx, _| group_count(ctx) * ENTRY_BYTES,
    describe_groups::DescribeGroups => |ctx, request| groups(ctx, request.groups.len()),
    consumer_group_describe::ConsumerGroupDescribe => |ctx, request| {
        groups(ctx, request.group_ids.len())
    },
    share_group_describe::ShareGroupDescribe => |ctx, request| groups(ctx, request.group_ids.len()),
    streams_group_describe::StreamsGroupDescribe => |ctx, request| {
        groups(ctx, request.group_ids.len())
    },
    describe_share_group_offsets::DescribeShareGroupOffsets => |ctx, request| {
        groups(ctx, request.groups.iter().filter(|group| group.topics.is_none()).count())
    },
    offset_fetch::OffsetFetch => |ctx, request| {
        let whole = request.groups.iter().filter(|group| group.topics.is_none()).count();
        groups(ctx, whole + usize::from(request.topics.is_none()))
    },
    list_transactions::ListTransactions => |ctx, _| {
        let counts = ctx.services.transactions.runtime().inspect(TransactionShard::id_count);
        counts.into_iter().sum::<usize>() * ENTRY_BYTES
    },
    describe_transactions::DescribeTransactions => |_, request| {
        request.transactional_ids.len() * 2 * ENTRY_BYTES
    },

    describe_acls::DescribeAcls => |ctx, request| match request.resource_name_filter {
        None => acls(ctx),
        Some(_) => 0,
    },
    delete_acls::DeleteAcls => |ctx, request| {
        let is_wide = request.filters.iter().any(|filter| filter.resource_name_filter.is_none());
        usize::from(is_wide) * acls(ctx)
    },
    describe_client_quotas::DescribeClientQuotas => |ctx, _| {
        ctx.services.metadata.image().security().quotas().len() * ENTRY_BYTES
    },
    describe_delegation_token::DescribeDelegationToken => |ctx, _| {
        ctx.services.metadata.image().security().tokens().len() * 2 * ENTRY_BYTES
    },
    describe_user_scram_credentials::DescribeUserScramCredentials => |ctx, request| {
        match request.users.as_ref().is_none_or(Vec::is_empty) {
            true => ctx.services.metadata.image().security().credentials().count() * ENTRY_BYTES,
            false => 0,
        }
    },
}

#[inline(never)]
fn decode_and_estimate<H: ApiHandler>(
    ctx: &RequestContext,
    body: &Bytes,
    estimate: fn(&RequestContext, &H::Request) -> usize,
) -> usize {
    H::Request::decode(&mut body.clone(), ctx.version).map_or(0, |request| estimate(ctx, &request))
}

fn topic_bytes(topic: &TopicImage) -> usize {
    ENTRY_BYTES + topic.partitions.len() * PARTITION_BYTES
}

fn all_topics(ctx: &RequestContext) -> usize {
    ctx.services.metadata.image().topics().map(|topic| topic_bytes(topic)).sum()
}

fn metadata(ctx: &RequestContext, request: &MetadataRequest) -> usize {
    if super::metadata::asks_for_all(ctx, request) {
        return all_topics(ctx);
    }
    let image = ctx.services.metadata.image();
    let found = request.topics.iter().flatten().filter_map(|topic| match &topic.name {
        Some(name) if topic.topic_id.is_nil() => image.topic(name),
        _ => image.topic_by_id(topic.topic_id),
    });
    found.map(|topic| topic_bytes(topic)).sum()
}

fn configs(resource: &DescribeConfigsResource) -> usize {
    let all = match ResourceType::from_id(resource.resource_type) {
        Some(ResourceType::Broker) => BROKER_CONFIGS,
        _ => TOPIC_CONFIGS,
    };
    let named = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
    named.map_or(all, |keys| keys.len().min(all))
}

fn producers(ctx: &RequestContext, request: &DescribeProducersRequest) -> usize {
    let mut producers = 0;
    for topic in &request.topics {
        let Some(entry) = ctx.services.topics.by_name(&topic.name) else { continue };
        let partitions =
            topic.partition_indexes.iter().filter_map(|index| entry.serving(*index).ok());
        let counts = partitions.filter_map(|one| one.inspect(|log, _| log.producers().len()).ok());
        producers += counts.sum::<usize>();
    }
    producers * PRODUCER_BYTES
}

fn group_count(ctx: &RequestContext) -> usize {
    ctx.services.groups.runtime().inspect(GroupShard::group_count).into_iter().sum()
}

/// For this many groups of the average size.
fn groups(ctx: &RequestContext, count: usize) -> usize {
    if count == 0 {
        return 0;
    }
    let all = ctx.services.pool(Purpose::Coordinators).usage().used;
    (all / group_count(ctx).max(1)).saturating_mul(count).min(all) * GROUP_FACTOR
}

fn acls(ctx: &RequestContext) -> usize {
    ctx.services.metadata.image().security().acls().len() * ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Their responses are small, or limited in another way.
    const EXEMPT: [&str; 5] = [
        "DescribeCluster",
        "DescribeQuorum",
        // One entry for each partition of the request.
        "ListOffsets",
        // Only the running moves.
        "ListPartitionReassignments",
        // `max.request.partition.size.limit`
        "DescribeTopicPartitions",
    ];

    #[test]
    fn every_api_that_lists_or_describes_has_an_estimate() {
        for name in super::super::names() {
            let reads = name.contains("Describe") || name.starts_with("List");
            assert!(!reads || ESTIMATED.contains(&name) != EXEMPT.contains(&name), "{name}");
        }
    }
}
