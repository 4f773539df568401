//! The mirrors page, and what the pages of topics and groups say about mirrors.
//!
//! A status that is shown is requested as the viewer, so it has only the topics that the viewer may describe.

use std::sync::Arc;

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_mirroring_model::admin::{
    MirrorStatus, PartitionStatus, Request, Response, TAG, TopicStatus,
};
use ottla_mirroring_model::patterns::NameFilter;
use ottla_mirroring_model::summary::shared_problems;
use serde_json::{Value, json};

use crate::client::KafkaClient;
use crate::context::QueryContext;
use crate::diagnosis::{Cause, Reason};
use crate::error::{ConsoleError, check};
use crate::health::CONTROLLER_TIMEOUT;
use crate::topics::{ListArgs, TopicArgs};

async fn status(client: &KafkaClient) -> Result<Vec<MirrorStatus>, ConsoleError> {
    let invalid = |error: serde_json::Error| ConsoleError::unavailable(error.to_string());
    let body = serde_json::to_vec(&Request::Status { mirror: None, is_fresh: false });
    let request = DescribeClusterRequest::default()
        .with_unknown_tagged_field(TAG, body.map_err(invalid)?.into());
    let clock = client.clock();
    let response = tokio::select! {
        biased;
        response = client.call(None, request) => response?,
        () = clock.sleep_until(clock.now().mono.plus(CONTROLLER_TIMEOUT)) => {
            return Err(ConsoleError::unavailable("the controller's mirror status timed out"));
        }
    };
    let body = response.unknown_tagged_fields.get(&TAG);
    match body.map(|body| serde_json::from_slice(body)).transpose().map_err(invalid)? {
        Some(Response::Status(mirrors)) => return Ok(mirrors),
        Some(Response::Refused(refusal)) => {
            let message = format!("{}; {}", refusal.problem.cause, refusal.problem.fix);
            check(refusal.code, Some(&message))?;
        }
        _ => {}
    }
    Err(ConsoleError::unavailable("the response has no mirror status"))
}

fn row(mirror: &MirrorStatus, topic: &TopicStatus) -> Value {
    let count = |applies: fn(&PartitionStatus) -> bool| {
        topic.partitions.iter().filter(|one| applies(one)).count()
    };
    json!({
        "name": topic.name,
        "mirror": mirror.name,
        "phase": topic.phase.to_string(),
        "waiting_for": topic.waiting_for,
        "partitions": topic.partitions.len(),
        "lag": (!topic.phase.is_independent()).then(|| topic.lag()),
        "failed": count(|one| one.is_failed),
        "errors": count(|one| one.problem.is_some() && !one.is_failed),
        "unknown": topic.is_copying() && topic.lag().records.is_none(),
        "late": topic.is_copying() && count(PartitionStatus::has_long_lag) > 0,
    })
}

/// Lists the partitions' problems only for the topics in `page`, which bounds the response.
fn summary(mirror: &MirrorStatus, page: &[(&MirrorStatus, &TopicStatus)]) -> Value {
    let topics = page.iter().filter(|(of, _)| of.name == mirror.name).map(|(_, topic)| *topic);
    let of_partitions = shared_problems(topics).into_iter().map(|one| {
        json!({ "cause": one.problem.cause, "fix": one.problem.fix, "partitions": one.partitions })
    });
    let problems = mirror.findings.problems.iter().map(|problem| json!(problem));
    json!({
        "name": mirror.name,
        "state": mirror.definition.state,
        "source": mirror.definition.source_cluster,
        "source_bootstrap": mirror.source_bootstrap,
        "throttle": mirror.definition.bytes_per_second,
        "topics": mirror.topics.len(),
        "lag": mirror.dependent_topics().next().map(|_| mirror.lag()),
        "problems": problems.chain(of_partitions).collect::<Vec<_>>(),
        "notes": mirror.findings.notes,
    })
}

fn topics(mirrors: &[MirrorStatus]) -> impl Iterator<Item = (&MirrorStatus, &TopicStatus)> {
    mirrors.iter().flat_map(|mirror| mirror.topics.iter().map(move |topic| (mirror, topic)))
}

pub(crate) async fn list(context: &QueryContext, args: ListArgs) -> Result<Value, ConsoleError> {
    let mirrors = status(&context.user).await?;
    let found = topics(&mirrors).filter(|(_, topic)| args.matches(&topic.name));
    let found: Vec<_> = found.map(|one| (Arc::from(&*one.1.name), one)).collect();
    let count = found.len();
    let page = args.paginate(found, |column, (_, topic)| match column {
        "state" => {
            let urgency =
                |one: &PartitionStatus| u8::from(one.is_failed) + u8::from(one.problem.is_some());
            topic.partitions.iter().map(urgency).max().map(f64::from)
        }
        _ if topic.phase.is_independent() => None,
        "records" => Some(topic.lag().records.map_or(f64::INFINITY, |records| records as f64)),
        "seconds" => Some(topic.lag().seconds.map_or(f64::INFINITY, |seconds| seconds as f64)),
        _ => None,
    });
    let page: Vec<_> = page.into_iter().map(|(_, one)| one).collect();
    Ok(json!({
        "mirrors": mirrors.iter().map(|mirror| summary(mirror, &page)).collect::<Vec<_>>(),
        "rows": page.iter().map(|(mirror, topic)| row(mirror, topic)).collect::<Vec<_>>(),
        "count": count,
    }))
}

/// Null for a topic that belongs to no mirror.
pub(crate) async fn topic(context: &QueryContext, args: TopicArgs) -> Result<Value, ConsoleError> {
    let mirrors = status(&context.user).await?;
    let found = topics(&mirrors).find(|(_, topic)| topic.name == args.name);
    Ok(found.map(|(mirror, topic)| row(mirror, topic)).into())
}

/// Replaces the advice to start a group's consumers if they belong on a mirror's source. Every viewer of the
/// group needs that, so the broker asks, and nothing else of the status is shown.
pub(crate) async fn explain_idle_group(
    context: &QueryContext,
    group: &str,
    its_topics: &[&str],
    reasons: &mut [Reason],
) {
    let is_idle =
        |reason: &&mut Reason| matches!(reason.cause, Cause::NoConsumers | Cause::NoWorkers);
    let Some(reason) = reasons.iter_mut().find(is_idle) else {
        return;
    };
    let Ok(mirrors) = status(&context.internal).await else {
        reason.advice += " If its topics belong to a mirror, wait for their promotion.";
        return;
    };
    let is_copied = topics(&mirrors).any(|(mirror, topic)| {
        (topic.phase.follows_source() || topic.is_paused())
            && its_topics.contains(&&*topic.name)
            && NameFilter::groups(&mirror.definition).is_ok_and(|filter| filter.matches(group))
    });
    if is_copied {
        (reason.cause, reason.since) = (Cause::Mirrored, None);
        "A mirror copies this group's offsets from another cluster."
            .clone_into(&mut reason.explanation);
        let advice = "Start its consumers here only after the promotion, or both clusters process the \
            same records. To try the copy, use another group.id.";
        advice.clone_into(&mut reason.advice);
    }
}
