//! Reads the source's ACLs and quotas for [`CopyEntries`], and fences the source's topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest, TopicName};
use ottla_client::configs::{self, Resource};
use ottla_client::error::ClientError;
use ottla_client::{Client, acls, quotas, text};
use ottla_coordinator::metadata::StoredFormat;
use ottla_mirroring_model::admin::{Findings, Problem};
use ottla_mirroring_model::entries::{
    CopyEntries, SourceEntries, fence, fence_notes, follows_source, name_some,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::{
    Acl, AclFilter, Operation, PatternFilter, ResourceKind, unmatched_groups_warning,
};
use ottla_security::quota::{EntityKind, EntityName, QuotaEntity, QuotaValue, Quotas};

use crate::parts::MirroringParts;
use crate::source::problem;

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// Kafka limits the records of one request.
const ACLS_PER_REQUEST: usize = 1_000;

pub(crate) async fn copy(parts: &MirroringParts, source: &Arc<Client>, mirror: &str) -> Findings {
    let (image, mut findings) = (parts.metadata.image(), Findings::default());
    let definition = image.mirrors().definitions().get(mirror);
    let Some(definition) = definition.filter(|_| follows_source(&image, mirror)) else {
        return findings;
    };
    if definition.copies_acls
        && let Some(acls) = read_acls(parts, source, &mut findings).await
    {
        let entries = SourceEntries::Acls(acls.into_iter().collect());
        findings.extend(submit(parts, mirror, entries).await);
    }
    if definition.copies_quotas
        && let Some(quotas) = read_quotas(source, &mut findings).await
    {
        findings.extend(submit(parts, mirror, SourceEntries::Quotas(quotas)).await);
    }
    findings
}

pub(crate) async fn submit(
    parts: &MirroringParts,
    mirror: &str,
    source: SourceEntries,
) -> Findings {
    let command = CopyEntries { mirror: mirror.to_owned(), source: Arc::new(source) };
    loop {
        match parts.metadata.submit(command.clone()).await {
            Ok(Some(findings)) => return findings,
            Ok(None) => {}
            Err(code) => {
                let cause = format!("cannot store the source's metadata: {}", code.message());
                return Problem::new(cause, "check `ottla cluster health`").into();
            }
        }
    }
}

/// The broker's error code. An API that it lacks counts as UNSUPPORTED_VERSION.
pub(crate) const fn error_code(error: &ClientError) -> Option<ErrorCode> {
    match error {
        ClientError::Rejected { code, .. } => Some(*code),
        ClientError::Unsupported { .. } => Some(ErrorCode::UnsupportedVersion),
        _ => None,
    }
}

/// Reports why the source's ACLs or quotas cannot be read.
fn report(error: &ClientError, what: &str, needed: &str, findings: &mut Findings) {
    let flag = format!("run `ottla mirror create` with --no-{}", what.to_lowercase());
    let fix = match error_code(error) {
        Some(ErrorCode::UnsupportedVersion) => {
            let note =
                format!("the source has no API for its {what}: set them here, if it has any");
            return findings.notes.push(note);
        }
        Some(ErrorCode::ClusterAuthorizationFailed) => {
            format!("allow the mirror's principal {needed} on the source cluster, or {flag}")
        }
        Some(_) => format!("check the source, or {flag}"),
        None => return findings.problems.push(problem(error)),
    };
    findings.problems.push(Problem::new(format!("cannot read the source's {error}"), fix));
}

/// `None` if they are unknown; the findings then say why.
pub(crate) async fn read_acls(
    parts: &MirroringParts,
    source: &Client,
    findings: &mut Findings,
) -> Option<Vec<Acl>> {
    let acls = match acls::describe(source, &acls::ALL).await {
        Ok((acls, _)) => acls,
        Err(error) if error_code(&error) == Some(ErrorCode::SecurityDisabled) => Vec::new(),
        Err(error) => {
            report(&error, "ACLs", "Describe", findings);
            return None;
        }
    };
    if !acls.is_empty() && parts.config.get().broker.security.authorizer.is_none() {
        let note = "the source's ACLs have no effect here until authorizer.class.name is set";
        findings.notes.push(note.to_owned());
    }
    let image = parts.metadata.image();
    if !parts.config.get().broker.security.has_groups_claim
        || image.require_format(StoredFormat::GroupPrincipals).is_err()
    {
        findings.notes.extend(unmatched_groups_warning(acls.iter().map(|acl| &*acl.principal)));
    }
    findings.notes.extend(fence_notes(&image, &acls));
    Some(acls)
}

/// `None` if they are unknown; the findings then say why.
pub(crate) async fn read_quotas(source: &Client, findings: &mut Findings) -> Option<Quotas> {
    let described = quotas::describe(source).await;
    let described =
        described.map_err(|error| report(&error, "quotas", "DescribeConfigs", findings));
    let (mut all, mut unknown) = (Quotas::new(), BTreeSet::new());
    'entities: for found in described.ok()? {
        let mut entity = QuotaEntity::default();
        for (kind, name) in found.entity {
            let Some(known) = EntityKind::from_name(&kind) else {
                unknown.insert(kind);
                continue 'entities;
            };
            entity.set(known, EntityName::from_wire(name));
        }
        // JSON, and so the metadata log, has no infinity.
        let limits = found.values.into_iter().filter(|(_, value)| !value.is_infinite());
        all.insert(entity, limits.map(|(key, value)| (key, QuotaValue(value))).collect());
    }
    if !unknown.is_empty() {
        let kinds = name_some(unknown);
        findings.notes.push(format!("quotas of unknown entity types are not copied: {kinds}"));
    }
    Some(all)
}

/// Whether a response's authorized operations include this one; `None` if they were omitted.
pub(crate) fn is_authorized(operations: i32, operation: Operation) -> Option<bool> {
    (operations != i32::MIN).then(|| operations & (1 << operation.id()) != 0)
}

/// Whether the mirror's principal has a permission on the source cluster; `None` if that is unknown.
pub(crate) async fn may_cluster(source: &Client, operation: Operation) -> Option<bool> {
    let build =
        |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    is_authorized(source.send_any(build).await.ok()?.cluster_authorized_operations, operation)
}

/// Whether the mirror's principal has a permission on each topic, as far as the source says.
pub(crate) async fn may_topics(
    source: &Client,
    topics: &[&str],
    operation: Operation,
) -> Result<BTreeMap<String, bool>, ClientError> {
    let build = |version| {
        let topic = |name| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
        // Only these versions report permissions, and the oldest would create missing topics.
        let asked = if version >= 8 { topics } else { &[] };
        MetadataRequest::default()
            .with_topics(Some(asked.iter().copied().map(topic).collect()))
            .with_allow_auto_topic_creation(version < 4)
            .with_include_topic_authorized_operations(version >= 8)
    };
    let found = source.send_any(build).await?.topics.into_iter();
    Ok(found
        .filter_map(|topic| {
            Some((
                topic.name?.to_string(),
                is_authorized(topic.topic_authorized_operations, operation)?,
            ))
        })
        .collect())
}

/// Denies or allows again all writes to the topics on the source. Super users are not affected.
pub(crate) async fn set_fence(
    source: &Arc<Client>,
    topics: &[String],
    is_fenced: bool,
) -> Result<(), Problem> {
    for topics in topics.chunks(ACLS_PER_REQUEST) {
        let fences: Vec<Acl> = topics.iter().map(|topic| fence(topic)).collect();
        let mut results = if is_fenced {
            acls::create(&**source, &fences).await.map_err(fence_problem)?
        } else {
            let filters: Vec<AclFilter> = fences.iter().map(acls::exactly).collect();
            let deleted = acls::delete(&**source, &filters).await.map_err(fence_problem)?;
            deleted.into_iter().map(|(result, _)| result).collect()
        };
        if results.len() != fences.len() {
            return Err(fence_problem(ClientError::rejected("acl", ErrorCode::UnknownServerError)));
        }
        // Without an authorizer there is no fence to remove.
        results.retain(|result| is_fenced || result.code != ErrorCode::SecurityDisabled);
        results.iter().try_for_each(|result| result.check()).map_err(fence_problem)?;
    }
    Ok(())
}

/// Refuses a fence that cannot be created, or that would stop consumers too. Writes nothing.
pub(crate) async fn check_fence(source: &Arc<Client>, topics: &[String]) -> Result<(), Problem> {
    let of_topics = AclFilter { resource: Some(ResourceKind::Topic), ..acls::ALL };
    let (acls, settings) = acls::describe(&**source, &of_topics).await.map_err(fence_problem)?;
    if may_cluster(source, Operation::Alter).await == Some(false) {
        return Err(fence_problem(ClientError::rejected(
            "acl",
            ErrorCode::ClusterAuthorizationFailed,
        )));
    }
    let open = without_acl(topics, &acls);
    let is_safe = open.is_empty()
        || match settings {
            Some(settings) => !settings.allow_without_acl,
            None => denies_without_acl(source).await,
        };
    if is_safe {
        return Ok(());
    }
    Err(Problem::new(
        format!(
            "the source has no ACL for {}, so with {ALLOW_EVERYONE} a fence would also stop the \
             consumers and the mirror",
            name_some(open)
        ),
        "add ACLs on the source that allow them Read and DescribeConfigs, \
         or promote without --fence",
    ))
}

fn without_acl<'a>(topics: &'a [String], acls: &[Acl]) -> Vec<&'a String> {
    let has_none = |topic: &&String| {
        let (name, pattern) = (Some((*topic).clone()), PatternFilter::Match);
        let filter = AclFilter { name, pattern, ..acls::ALL };
        !acls.iter().any(|acl| filter.matches(acl))
    };
    topics.iter().filter(has_none).collect()
}

/// False if it is unknown. Kafka lists the key only if it is set, and then hides its value.
async fn denies_without_acl(source: &Client) -> bool {
    let Ok(view) = source.metadata(Some(&[])).await else { return false };
    let Some(broker) = view.brokers.first() else { return false };
    configs::describe(source, &Resource::Broker(Some(broker.id))).await.is_ok_and(|entries| {
        let find = |key: &str| entries.iter().find(|entry| entry.name == key);
        // A hosted cluster may list only some of its configs.
        find("authorizer.class.name").is_some()
            && find(ALLOW_EVERYONE).is_none_or(|entry| entry.value.as_deref() == Some("false"))
    })
}

pub(crate) fn fence_problem(error: ClientError) -> Problem {
    match error_code(&error) {
        Some(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion) => Problem::new(
            "the source has no authorizer, so ACLs cannot fence it",
            "stop its producers, and promote without --fence",
        ),
        Some(ErrorCode::ClusterAuthorizationFailed) => Problem::new(
            "the mirror's principal may not change the source's ACLs, which --fence needs",
            "allow it Alter on the source cluster",
        ),
        _ => problem(&error),
    }
}

#[cfg(test)]
mod tests {
    use ottla_security::acl::PatternKind;

    use super::*;

    #[test]
    fn a_prefixed_or_wildcard_acl_counts_as_the_topics_own() {
        let topics = ["orders", "payments", "stock"].map(str::to_owned);
        let acls = [fence("orders"), Acl { pattern: PatternKind::Prefixed, ..fence("pay") }];
        assert_eq!(without_acl(&topics, &acls), ["stock"]);
        assert!(without_acl(&topics, &[fence("*")]).is_empty());
    }
}
