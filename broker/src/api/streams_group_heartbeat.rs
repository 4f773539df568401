//! StreamsGroupHeartbeat (key 88), versions 0-1.
//!
//! Behaviour: see `coordinator::group`, `streams`. Refused while the cluster's `streams.version` is 0, or
//! `group.coordinator.rebalance.protocols` leaves the protocol out. Internal topics that are missing are
//! created in the client's name (`streams_topics`). Version 1 tells which client tags are missing.
//! Differences from Apache Kafka: while a group changes, heartbeats are asked for more often. The answer to
//! one that has topics created waits for them, and names what went wrong at once. A member of a group that no
//! longer exists gets UNKNOWN_MEMBER_ID and rejoins, where Kafka's GROUP_ID_NOT_FOUND is fatal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{
    CopartitionGroup, EndpointTasks, GroupError, Input, InternalTopic, Refusal,
    Reply as GroupReply, Status, StreamsBeat, StreamsHeartbeat, Subtopology, TaskId, Tasks,
    Topology, UserEndpoint, by_subtopology,
};
use ottla_coordinator::metadata::{STREAMS_VERSION, topic_name};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{
    StrBytes, StreamsEndpoint, StreamsEndpointPartitions, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsKeyValue, StreamsStatus, StreamsTaskIds,
    StreamsTaskOffset, StreamsTopicInfo, StreamsTopicPartitions, StreamsTopology,
};

use super::error::KafkaError;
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
        if !is_served(ctx) {
            return Reply::message(refused(ErrorCode::UnsupportedVersion, None));
        }
        let request = domain(ctx, request);
        if let Some(message) = request.topology.as_deref().and_then(forbidden_topics) {
            return Reply::message(refused(ErrorCode::StreamsInvalidTopology, Some(message)));
        }
        let group_id = Arc::clone(&request.group_id);
        let answer = ctx
            .services
            .groups
            .submit(&group_id, ctx.now, |token| Input::StreamsHeartbeat(token, Box::new(request)));
        let ctx = ctx.clone();
        Reply::staged(async move {
            let reply = match answer {
                Ok(answer) => answer.wait().await,
                Err(error) => Err(error),
            };
            match reply {
                Ok(GroupReply::StreamsHeartbeat(Ok(mut beat))) => {
                    streams_topics::create(&ctx, &mut beat).await;
                    respond(*beat)
                }
                Ok(GroupReply::StreamsHeartbeat(Err(Refusal { error, message }))) => {
                    refused(error.code(), Some(message))
                }
                Ok(_) => refused(ErrorCode::CoordinatorNotAvailable, None),
                Err(error) => refused(GroupError::code(&error), None),
            }
        })
    }
}

/// Whether this cluster speaks the streams protocol.
pub(super) fn is_served(ctx: &RequestContext) -> bool {
    let is_enabled = ctx.services.configuration().broker.groups.streams.enabled;
    is_enabled && ctx.services.metadata.image().feature_level(STREAMS_VERSION) > 0
}

/// What no application may have among its topics.
fn forbidden_topics(topology: &Topology) -> Option<String> {
    let mut names = topology.required_topics();
    let sinks = topology.subtopologies.values().flat_map(|of| &of.repartition_sinks);
    names.extend(sinks.map(|name| &**name));
    let those = |forbidden: &dyn Fn(&str) -> bool| {
        let all: Vec<&str> = names.iter().copied().filter(|name| forbidden(name)).collect();
        (!all.is_empty()).then(|| all.join(","))
    };
    let internal = those(&topic_name::is_internal).map(|names| {
        format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited.")
    });
    internal.or_else(|| {
        let invalid = those(&|name| topic_name::check(name).is_err())?;
        Some(format!("Topic names {invalid} are not valid topic names."))
    })
}

fn domain(ctx: &RequestContext, request: StreamsGroupHeartbeatRequest) -> StreamsHeartbeat {
    let tasks = |tasks: Vec<StreamsTaskIds>| -> Tasks {
        let of = |of: StreamsTaskIds| {
            let subtopology = wire::shared(&of.subtopology_id);
            of.partitions.into_iter().map(move |partition| TaskId::new(&subtopology, partition))
        };
        tasks.into_iter().flat_map(of).collect()
    };
    let offsets = |offsets: Vec<StreamsTaskOffset>| {
        let one = |of: StreamsTaskOffset| {
            (TaskId::new(&wire::shared(&of.subtopology_id), of.partition), of.offset)
        };
        offsets.into_iter().map(one).collect()
    };
    let endpoint =
        |of: StreamsEndpoint| UserEndpoint { host: wire::shared(&of.host), port: of.port };
    StreamsHeartbeat {
        group_id: wire::shared(&request.group_id),
        member_id: wire::shared(&request.member_id),
        member_epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance_id: request.instance_id.as_ref().map(wire::shared),
        rack_id: request.rack_id.as_ref().map(wire::shared),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topology: request.topology.map(|of| Arc::new(topology(of))),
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
        knows_missing_tags: ctx.version >= TAGS_FROM,
    }
}

fn pairs(pairs: Vec<StreamsKeyValue>) -> Vec<(Arc<str>, Arc<str>)> {
    pairs.iter().map(|of| (wire::shared(&of.key), wire::shared(&of.value))).collect()
}

fn topology(topology: StreamsTopology) -> Topology {
    let texts = |texts: &[StrBytes]| texts.iter().map(wire::shared).collect::<Vec<Arc<str>>>();
    let topics = |topics: Vec<StreamsTopicInfo>| {
        let topic = |of: StreamsTopicInfo| InternalTopic {
            name: wire::shared(&of.name),
            partitions: of.partitions,
            replication_factor: of.replication_factor,
            configs: pairs(of.topic_configs),
        };
        topics.into_iter().map(topic).collect()
    };
    let mut subtopologies = BTreeMap::new();
    for of in topology.subtopologies {
        let groups = of.copartition_groups.into_iter().map(|of| CopartitionGroup {
            source_topics: of.source_topics,
            source_expressions: of.source_topic_regex,
            repartition_sources: of.repartition_source_topics,
        });
        let subtopology = Subtopology {
            source_topics: texts(&of.source_topics),
            source_expressions: texts(&of.source_topic_regex),
            changelog_topics: topics(of.state_changelog_topics),
            repartition_sinks: texts(&of.repartition_sink_topics),
            repartition_sources: topics(of.repartition_source_topics),
            copartition_groups: groups.collect(),
        };
        subtopologies.insert(wire::shared(&of.subtopology_id), subtopology);
    }
    Topology { epoch: topology.epoch, subtopologies }
}

/// Tasks in a message.
pub(super) fn task_ids(tasks: &Tasks) -> Vec<StreamsTaskIds> {
    let of = |(subtopology, partitions): (&Arc<str>, Vec<i32>)| StreamsTaskIds {
        subtopology_id: wire::text(subtopology),
        partitions,
    };
    by_subtopology(tasks).into_iter().map(of).collect()
}

/// An endpoint in a message.
pub(super) fn endpoint(of: &UserEndpoint) -> StreamsEndpoint {
    StreamsEndpoint { host: wire::text(&of.host), port: of.port }
}

fn respond(beat: StreamsBeat) -> StreamsGroupHeartbeatResponse {
    let millis = |span: Duration| i32::try_from(span.as_millis()).unwrap_or(i32::MAX);
    let status = |Status { code, detail }: Status| StreamsStatus {
        status_code: code as i8,
        status_detail: StrBytes::from_string(detail),
    };
    let tasks = beat.tasks.as_ref();
    let partitions = |of: &BTreeMap<Arc<str>, Vec<i32>>| {
        let topic = |(topic, partitions): (&Arc<str>, &Vec<i32>)| StreamsTopicPartitions {
            topic: wire::text(topic),
            partitions: partitions.clone(),
        };
        of.iter().map(topic).collect()
    };
    let endpoints = |of: &EndpointTasks| StreamsEndpointPartitions {
        user_endpoint: endpoint(&of.endpoint),
        active_partitions: partitions(&of.active),
        standby_partitions: partitions(&of.standby),
    };
    StreamsGroupHeartbeatResponse {
        member_id: wire::text(&beat.member_id),
        member_epoch: beat.member_epoch,
        heartbeat_interval_ms: millis(beat.heartbeat_interval),
        task_offset_interval_ms: millis(beat.task_offset_interval),
        acceptable_recovery_lag: beat.acceptable_recovery_lag.unwrap_or(-1),
        active_tasks: tasks.map(|all| task_ids(&all.active)),
        standby_tasks: tasks.map(|all| task_ids(&all.standby)),
        warmup_tasks: tasks.map(|all| task_ids(&all.warmup)),
        endpoint_information_epoch: beat.endpoint_epoch,
        partitions_by_user_endpoint: beat
            .endpoints
            .as_ref()
            .map(|all| all.iter().map(endpoints).collect()),
        status: Some(beat.status.into_iter().map(status).collect()),
        ..StreamsGroupHeartbeatResponse::default()
    }
}

fn refused(code: ErrorCode, message: Option<String>) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse {
        error_code: code.code(),
        error_message: message.map_or_else(|| wire::words(code), |text| wire::message(Some(text))),
        acceptable_recovery_lag: -1,
        status: Some(Vec::new()),
        ..StreamsGroupHeartbeatResponse::default()
    }
}
