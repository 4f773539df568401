//! Creates the internal topics of Kafka Streams applications on the client's behalf.
//!
//! Authorizes the client, calls the controller and reports failures. The group coordinator decides which
//! topics an application needs.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{InternalTopic, StatusCode, StreamsReply};
use ottla_platform::preemption::preemptible;
use ottla_security::acl::Operation;

use super::handler::RequestContext;
use crate::cluster::command::TopicSpec;
use crate::services::Services;

/// How long a response waits for the topics. Their creation continues after that.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The maximum number of failures reported to a member.
const FAILURES_MAX: usize = 3;

/// Creates the missing topics if the client is authorized, and adds any failure to the member's status.
pub(super) async fn create(ctx: &RequestContext, heartbeat: &mut StreamsReply) {
    if heartbeat.missing_topics.is_empty() {
        return;
    }
    let missing = std::mem::take(&mut heartbeat.missing_topics);
    let detail = match unauthorized_topics(ctx, &missing) {
        Some(names) => Some(format!("; Unauthorized to CREATE on topics {names}.")),
        None => {
            let creating = tokio::spawn(preemptible(submit(Arc::clone(&ctx.services), missing)));
            let deadline = ctx.services.clock.now().mono.plus(WAIT_MAX);
            tokio::select! {
                biased;
                failed = creating => failed.ok().flatten(),
                () = ctx.services.clock.sleep_until(deadline) => None,
            }
        }
    };
    let status =
        heartbeat.status.iter_mut().find(|status| status.code == StatusCode::MissingInternalTopics);
    if let (Some(status), Some(detail)) = (status, detail) {
        status.detail.push_str(&detail);
    }
}

/// The topics that the client may not create.
fn unauthorized_topics(ctx: &RequestContext, topics: &[InternalTopic]) -> Option<String> {
    let permissions = ctx.permissions()?;
    let is_allowed =
        |topic: &&InternalTopic| permissions.may_cluster_or_topic(Operation::Create, &topic.name);
    let denied: Vec<&str> =
        topics.iter().filter(|topic| !is_allowed(topic)).map(|topic| &*topic.name).collect();
    (!denied.is_empty()).then(|| denied.join(", "))
}

/// Creates the topics that are not in progress and have not failed recently, because all members of an
/// application keep requesting the same ones. Returns a description of any failures.
async fn submit(services: Arc<Services>, missing: Vec<InternalTopic>) -> Option<String> {
    let creations = &services.creations;
    let names: Vec<String> = missing.iter().map(|topic| topic.name.to_string()).collect();
    let mut failed = creations.failures(&names, services.clock.now().mono);
    let is_eligible = |name: &&String| failed.iter().all(|(rejected, _)| rejected != *name);
    let eligible: Vec<String> = names.iter().filter(is_eligible).cloned().collect();
    let fresh = creations.begin(&eligible);
    if !fresh.is_empty() {
        let wanted =
            missing.into_iter().filter(|topic| fresh.iter().any(|name| **name == *topic.name));
        let created = services.commands.create_topics(wanted.map(topic_spec).collect()).await;
        let rejected = match created {
            Ok(rejected) => rejected,
            Err(code) => {
                creations.end(&fresh);
                return Some(format!("; Creation failed: {}.", code.message()));
            }
        };
        if !rejected.is_empty() {
            let failed = format_failures(&rejected);
            tracing::warn!(%failed, "cannot create the internal topics of a streams application");
            creations.record_failures(&rejected, services.clock.now().mono);
        }
        creations.end(&fresh);
        failed.extend(rejected);
    }
    (!failed.is_empty()).then(|| format!("; Creation failed: {}.", format_failures(&failed)))
}

fn topic_spec(topic: InternalTopic) -> TopicSpec {
    let configs = topic.configs.iter().map(|(key, value)| (key.to_string(), value.to_string()));
    TopicSpec {
        name: topic.name.to_string(),
        partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 {
            -1
        } else {
            topic.replication_factor
        },
        configs: configs.collect(),
    }
}

fn format_failures(failed: &[(String, String)]) -> String {
    let first = failed.iter().take(FAILURES_MAX).map(|(name, why)| format!("{name} ({why})"));
    let mut listed = first.collect::<Vec<_>>().join(", ");
    if failed.len() > FAILURES_MAX {
        listed.push_str(&format!(" and {} more", failed.len() - FAILURES_MAX));
    }
    listed
}
