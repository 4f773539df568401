//! Reads what the source would accept from a reversal, for `mirror check` and dry runs. It writes nothing.

use std::collections::BTreeMap;

use kafka_protocol::messages::WriteTxnMarkersRequest;
use ottla_client::error::ClientError;
use ottla_client::metadata::TopicView;
use ottla_mirroring_model::admin::{Findings, Problem};
use ottla_mirroring_model::entries::{fence, is_fence, name_some};
use ottla_mirroring_model::write_limits::{WriteLimits, refusal};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::Operation;

use crate::context::SourceView;
use crate::security::{fence_problem, may_cluster, may_topics};
use crate::source;
use crate::topic_sync::TopicSync;

/// The findings have what the source does not say.
pub(crate) async fn read(
    sync: &TopicSync<'_>,
    topics: &[&TopicView],
) -> Result<(BTreeMap<String, WriteLimits>, Findings), Problem> {
    let (client, image) = (&*sync.view.client, sync.parts.metadata.image());
    let names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
    let may_write = may_topics(client, &names, Operation::Write)
        .await
        .map_err(|error| source::problem(&error))?;
    let may_alter = may_cluster(client, Operation::Alter).await;
    let markers = marker_refusal(sync.view, may_alter).await?;
    let (mut all, mut unknown, mut failed) = (BTreeMap::new(), Vec::new(), Vec::new());
    for topic in sync.describe(topics, &mut failed).await? {
        let mut limits =
            WriteLimits { markers: markers.clone(), ..WriteLimits::of_configs(&topic.configs) };
        // The fence hides the permission, and the reversal lifts it.
        match (is_fence(&image, &fence(&topic.name)), may_write.get(&topic.name)) {
            (true, _) if may_alter == Some(false) => {
                limits.records = Some(fence_problem(ClientError::rejected(
                    "acl",
                    ErrorCode::ClusterAuthorizationFailed,
                )));
            }
            (false, Some(false)) => {
                let cause = "the mirror's principal may not write to the source's topic";
                limits.records = Some(refusal(cause, ErrorCode::TopicAuthorizationFailed));
            }
            (false, Some(true)) if may_alter.is_some() => {}
            _ => unknown.push(topic.name.clone()),
        }
        all.insert(topic.name, limits);
    }
    unknown.extend(failed.into_iter().map(|(name, _)| name));
    let findings = (!unknown.is_empty()).then(|| {
        Findings::not_checked(
            "the permissions for going back",
            format!("the source does not show them for {}", name_some(unknown)),
        )
    });
    Ok((all, findings.unwrap_or_default()))
}

async fn marker_refusal(
    view: &SourceView,
    may_alter: Option<bool>,
) -> Result<Option<Problem>, Problem> {
    const NEED: &str = "transactions and offset gaps need markers";
    if let Some(broker) = view.cluster.brokers.first() {
        let connection =
            view.client.open_broker(broker).await.map_err(|error| source::problem(&error))?;
        if connection.version_of::<WriteTxnMarkersRequest>().is_err() {
            let fix = "copy such a topic back with `ottla consume` and `ottla produce`";
            return Ok(Some(Problem::new(
                format!("{NEED}, and the source has no WriteTxnMarkers API"),
                fix,
            )));
        }
    }
    let is_denied = may_alter == Some(false)
        && may_cluster(&view.client, Operation::ClusterAction).await == Some(false);
    Ok(is_denied.then(|| {
        refusal(
            format!("{NEED}, which the mirror's principal may not write"),
            ErrorCode::ClusterAuthorizationFailed,
        )
    }))
}

/// Says whether `mirror reverse` will be possible.
pub(crate) async fn survey(sync: &TopicSync<'_>) -> Result<Findings, Problem> {
    let (all, mut findings) = read(sync, &sync.selected()?).await?;
    let mut by_limit = BTreeMap::<Problem, Vec<String>>::new();
    for (topic, limits) in all {
        let age = limits.age_max_ms.map(|limit| {
            refusal(
                format!("the source refuses records older than {limit} ms"),
                ErrorCode::InvalidTimestamp,
            )
        });
        for problem in [limits.records, limits.markers, age].into_iter().flatten() {
            by_limit.entry(problem).or_default().push(topic.clone());
        }
    }
    if by_limit.is_empty() && findings.not_checked.is_empty() {
        findings
            .notes
            .push("the source would accept the records of `ottla mirror reverse`".to_owned());
    }
    findings.notes.extend(by_limit.iter().map(|(Problem { cause, fix, .. }, topics)| {
        format!("going back with {}: {cause}; {fix}", name_some(topics))
    }));
    Ok(findings)
}
