//! StreamsGroupHeartbeat (key 88), versions 0-1.
//!
//! Behaviour: see `coordinator::group`, `streams`. Rejected while the cluster's `streams.version` is 0 or
//! `group.coordinator.rebalance.protocols` omits the protocol. Missing internal topics are created on the
//! client's behalf (`streams_topics`). Version 1 reports missing client tags.
//! Differences from Apache Kafka: the heartbeat interval is shorter during a rebalance. A heartbeat that
//! creates topics waits for them, and reports failures at once. A member of a group that no longer exists
//! gets UNKNOWN_MEMBER_ID and rejoins, where Kafka's GROUP_ID_NOT_FOUND is fatal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::streams_group_heartbeat_request as sent;
use kafka_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status as WireStatus, TaskIds, TopicPartition,
};
use kafka_protocol::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{
    CopartitionGroup, EndpointTasks, GroupError, GroupRejection, Input, InternalTopic,
    Reply as GroupReply, Status, StreamsHeartbeat, StreamsReply, Subtopology, TaskId, Tasks,
    Topology, UserEndpoint, by_subtopology,
};
use ottla_coordinator::metadata::{STREAMS_VERSION, topic_name};
use ottla_protocol::error_code::{ErrorCode, KafkaError};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::{streams_topics, wire};

/// From this version on clients know the status for missing tags.
const TAGS_FROM: i16 = 1;

#[derive(Debug)]
pub(crate) struct StreamsGroupHeartbeat;

impl ApiHandler for StreamsGroupHeartbeat {
    type Request = StreamsGroupHeartbeatRequest;
    const NAME: &'static str = "StreamsGroupHeartbeat";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: StreamsGroupHeartbeatRequest,
    ) -> Reply<StreamsGroupHeartbeatResponse> {
        if !is_supported(ctx) {
            return Reply::message(error_response(ErrorCode::UnsupportedVersion, None));
        }
        let request = convert_request(ctx, request);
        if let Some(message) = request.topology.as_deref().and_then(forbidden_topics) {
            return Reply::message(error_response(
                ErrorCode::StreamsInvalidTopology,
                Some(message),
            ));
        }
        ctx.record_group(&request.group_id);
        let group_id = Arc::clone(&request.group_id);
        let pending = ctx
            .services
            .groups
            .submit(&group_id, ctx.now, |token| Input::StreamsHeartbeat(token, Box::new(request)));
        let ctx = ctx.clone();
        Reply::staged(async move {
            let reply = match pending {
                Ok(pending) => pending.wait().await,
                Err(error) => Err(error),
            };
            match reply {
                Ok(GroupReply::StreamsHeartbeat(Ok(mut heartbeat))) => {
                    streams_topics::create(&ctx, &mut heartbeat).await;
                    respond(*heartbeat)
                }
                Ok(GroupReply::StreamsHeartbeat(Err(GroupRejection { error, message }))) => {
                    error_response(error.code(), Some(message))
                }
                Ok(_) => error_response(ErrorCode::CoordinatorNotAvailable, None),
                Err(error) => error_response(GroupError::code(&error), error.detail()),
            }
        })
    }
}

/// Whether the streams protocol is enabled in this cluster.
pub(super) fn is_supported(ctx: &RequestContext) -> bool {
    let is_enabled = ctx.services.configuration().broker.groups.streams.enabled;
    is_enabled && ctx.services.metadata.image().feature_level(STREAMS_VERSION) > 0
}

/// An error message if the topology uses Kafka's internal topics or invalid topic names.
fn forbidden_topics(topology: &Topology) -> Option<String> {
    let mut names = topology.required_topics();
    let sinks = topology.subtopologies.values().flat_map(|sub| &sub.repartition_sinks);
    names.extend(sinks.map(|name| &**name));
    let matching = |forbidden: &dyn Fn(&str) -> bool| {
        let all: Vec<&str> = names.iter().copied().filter(|name| forbidden(name)).collect();
        (!all.is_empty()).then(|| all.join(","))
    };
    let internal = matching(&topic_name::is_internal).map(|names| {
        format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited.")
    });
    internal.or_else(|| {
        let invalid = matching(&|name| topic_name::check(name).is_err())?;
        Some(format!("Topic names {invalid} are not valid topic names."))
    })
}

fn convert_request(
    ctx: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsHeartbeat {
    let tasks = |tasks: Vec<sent::TaskIds>| -> Tasks {
        let expand = |ids: sent::TaskIds| {
            let subtopology = wire::shared(&ids.subtopology_id);
            ids.partitions.into_iter().map(move |partition| TaskId::new(&subtopology, partition))
        };
        tasks.into_iter().flat_map(expand).collect()
    };
    let offsets = |offsets: Vec<sent::TaskOffset>| {
        let convert = |task: sent::TaskOffset| {
            (TaskId::new(&wire::shared(&task.subtopology_id), task.partition), task.offset)
        };
        offsets.into_iter().map(convert).collect()
    };
    let endpoint = |endpoint: sent::Endpoint| UserEndpoint {
        host: wire::shared(&endpoint.host),
        port: endpoint.port,
    };
    StreamsHeartbeat {
        group_id: wire::shared(&request.group_id),
        member_id: wire::shared(&request.member_id),
        member_epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance_id: request.instance_id.as_ref().map(wire::shared),
        rack_id: request.rack_id.as_ref().map(wire::shared),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topology: request.topology.map(topology).map(Arc::new),
        active: request.active_tasks.map(tasks),
        standby: request.standby_tasks.map(tasks),
        warmup: request.warmup_tasks.map(tasks),
        process_id: request.process_id.as_ref().map(wire::shared),
        user_endpoint: request.user_endpoint.map(endpoint),
        client_tags: request.client_tags.map(|tags| pairs(tags).into_iter().collect()),
        offsets: request.task_offsets.map(offsets),
        end_offsets: request.task_end_offsets.map(offsets),
        shutdown_application: request.shutdown_application,
        client_id: ctx.client_id.clone().unwrap_or_else(|| "".into()),
        client_host: format!("/{}", ctx.connection.peer.ip().to_canonical()).into(),
        supports_missing_tags: ctx.version >= TAGS_FROM,
    }
}

fn pairs(pairs: Vec<sent::KeyValue>) -> Vec<(Arc<str>, Arc<str>)> {
    pairs.iter().map(|pair| (wire::shared(&pair.key), wire::shared(&pair.value))).collect()
}

fn topology(topology: sent::Topology) -> Topology {
    let names = |names: &[TopicName]| names.iter().map(|name| wire::shared(name)).collect();
    let topics = |topics: Vec<sent::TopicInfo>| {
        let topic = |item: sent::TopicInfo| InternalTopic {
            name: wire::shared(&item.name),
            partitions: item.partitions,
            replication_factor: item.replication_factor,
            configs: pairs(item.topic_configs),
        };
        topics.into_iter().map(topic).collect()
    };
    let mut subtopologies = BTreeMap::new();
    for item in topology.subtopologies {
        let groups = item.copartition_groups.into_iter().map(|item| CopartitionGroup {
            source_topics: item.source_topics,
            source_regexes: item.source_topic_regex,
            repartition_sources: item.repartition_source_topics,
        });
        let subtopology = Subtopology {
            source_topics: names(&item.source_topics),
            source_regexes: item.source_topic_regex.iter().map(wire::shared).collect(),
            changelog_topics: topics(item.state_changelog_topics),
            repartition_sinks: names(&item.repartition_sink_topics),
            repartition_sources: topics(item.repartition_source_topics),
            copartition_groups: groups.collect(),
        };
        subtopologies.insert(wire::shared(&item.subtopology_id), subtopology);
    }
    Topology { epoch: topology.epoch, subtopologies }
}

fn task_ids(tasks: &Tasks) -> Vec<TaskIds> {
    let convert = |(subtopology, partitions): (&Arc<str>, Vec<i32>)| {
        TaskIds::default().with_subtopology_id(wire::text(subtopology)).with_partitions(partitions)
    };
    by_subtopology(tasks).into_iter().map(convert).collect()
}

fn endpoint(endpoint: &UserEndpoint) -> Endpoint {
    Endpoint::default().with_host(wire::text(&endpoint.host)).with_port(endpoint.port)
}

fn respond(heartbeat: StreamsReply) -> StreamsGroupHeartbeatResponse {
    let millis = |span: Duration| i32::try_from(span.as_millis()).unwrap_or(i32::MAX);
    let status = |Status { code, detail }: Status| {
        WireStatus::default()
            .with_status_code(code as i8)
            .with_status_detail(StrBytes::from_string(detail))
    };
    let tasks = heartbeat.tasks.as_ref();
    let partitions = |item: &BTreeMap<Arc<str>, Vec<i32>>| {
        let topic = |(topic, partitions): (&Arc<str>, &Vec<i32>)| {
            TopicPartition::default()
                .with_topic(wire::topic_name(topic))
                .with_partitions(partitions.clone())
        };
        item.iter().map(topic).collect()
    };
    let endpoints = |item: &EndpointTasks| {
        EndpointToPartitions::default()
            .with_user_endpoint(endpoint(&item.endpoint))
            .with_active_partitions(partitions(&item.active))
            .with_standby_partitions(partitions(&item.standby))
    };
    let by_endpoint = heartbeat.endpoints.as_ref().map(|all| all.iter().map(endpoints).collect());
    StreamsGroupHeartbeatResponse::default()
        .with_member_id(wire::text(&heartbeat.member_id))
        .with_member_epoch(heartbeat.member_epoch)
        .with_heartbeat_interval_ms(millis(heartbeat.heartbeat_interval))
        .with_task_offset_interval_ms(millis(heartbeat.task_offset_interval))
        .with_acceptable_recovery_lag(heartbeat.acceptable_recovery_lag.unwrap_or(-1))
        .with_active_tasks(tasks.map(|all| task_ids(&all.active)))
        .with_standby_tasks(tasks.map(|all| task_ids(&all.standby)))
        .with_warmup_tasks(tasks.map(|all| task_ids(&all.warmup)))
        .with_endpoint_information_epoch(heartbeat.endpoint_epoch)
        .with_partitions_by_user_endpoint(by_endpoint)
        .with_status(Some(heartbeat.status.into_iter().map(status).collect()))
}

fn error_response(code: ErrorCode, message: Option<String>) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse::default()
        .with_error_code(code.code())
        .with_error_message(wire::message(message))
}
