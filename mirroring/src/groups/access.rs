//! Finds out what the mirror's principal may do with the source's groups.
//!
//! ListGroups omits the groups that it may not describe, and gives no sign of that.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{DescribeGroupsRequest, GroupId};
use ottla_client::groups::{ListedGroup, PendingOffsets, describe_at};
use ottla_client::leaders::Responses;
use ottla_client::offsets::Partition;
use ottla_client::{Client, text};
use ottla_mirroring_model::admin::{Findings, Mirror, Problem};
use ottla_mirroring_model::entries::name_some;
use ottla_mirroring_model::patterns::{self, NameFilter};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::Operation;

use super::report::{Access, Report};
use super::scope::Position;
use super::side::{Group, Side};
use crate::parts::MirroringParts;
use crate::{security, source};

/// No ACL names this group, so only one for all groups allows describing it.
const UNKNOWN_GROUP: &str = "?ottla-mirror-check";

/// Fails if groups that the mirror should copy may be missing from `listed`.
pub(crate) async fn check_visible(
    source: &Client,
    definition: &Mirror,
    listed: &BTreeMap<String, ListedGroup>,
) -> Result<(), Problem> {
    let wants_none = definition.exclude_groups.iter().any(|pattern| pattern == ".*");
    if wants_none || security::may_cluster(source, Operation::Describe).await == Some(true) {
        return Ok(());
    }
    // An operator who names the groups vouches for the permissions, unless a pattern finds nothing.
    let finds_groups = |pattern: &String| {
        let one = Mirror { groups: vec![pattern.clone()], ..definition.clone() };
        NameFilter::groups(&one).is_ok_and(|filter| {
            !filter.matches(UNKNOWN_GROUP) && listed.keys().any(|id| filter.matches(id))
        })
    };
    let names = listed.keys().map(String::as_str).collect();
    let absent = patterns::absent(&definition.groups, &NameFilter::groups(definition)?, &names);
    if absent.is_empty() && definition.groups.iter().all(finds_groups) {
        return Ok(());
    }
    // Every broker authorizes the request before it looks for the coordinator.
    let build =
        |_| DescribeGroupsRequest::default().with_groups(vec![GroupId(text(UNKNOWN_GROUP))]);
    let response = source.send_any(build).await.map_err(|error| source::problem(&error))?;
    if response
        .groups
        .iter()
        .any(|group| group.error_code != ErrorCode::GroupAuthorizationFailed.code())
    {
        return Ok(());
    }
    Err(Problem::new(
        "the source hides the groups that the mirror's principal may not describe, so their offsets would be lost",
        "allow it Describe on all groups; or run `ottla mirror create` with --groups for those that \
         it may describe, or with --exclude-groups '.*'",
    ))
}

/// Whether a reversal may commit for the groups that are further ahead in these topics here.
pub(crate) async fn check_commits(
    parts: &MirroringParts,
    source: &Client,
    definition: &Mirror,
    topics: &BTreeSet<&str>,
    finish: bool,
) -> Result<Findings, Problem> {
    const WHAT: &str = "the permission to commit offsets on the source";
    let (here, there, filter) =
        (Side::Local(parts), Side::Source(source), NameFilter::groups(definition)?);
    let (listed, failure) = here.list().await;
    if let Some(error) = failure {
        return Ok(Findings::not_checked(WHAT, error));
    }
    let groups =
        Vec::from_iter(listed.values().filter(|one| filter.matches(&one.id)).map(Group::from));
    let (on_source, mut report, mut unknown) =
        (there.list().await.0, Report::default(), Vec::new());
    let known =
        Vec::from_iter(groups.iter().filter_map(|group| on_source.get(&group.id)).map(Group::from));
    let (mut active, mut checks) = (Vec::new(), Vec::new());
    let mut theirs = there.fetch(&known, PendingOffsets::Ignore).await;
    for (id, own) in here.fetch(&groups, PendingOffsets::Ignore).await {
        let theirs = theirs.remove(&id).and_then(Result::ok).unwrap_or_default();
        let is_ahead = |own: &_, key: &Partition| {
            topics.contains(&*key.0) && offset(own, key) > offset(&theirs, key)
        };
        if own.is_ok_and(|own| !own.keys().any(|key| is_ahead(&own, key))) {
            continue;
        }
        let listed = on_source.get(&id);
        checks.push(async move {
            let has_members = match listed {
                Some(listed) if finish => is_active(there, listed).await,
                _ => false,
            };
            (id, has_members, may_read(source, listed).await)
        });
    }
    for (id, has_members, may_read) in there.at_once(checks).await {
        active.extend(has_members.then(|| id.clone()));
        match may_read {
            Some(true) => {}
            Some(false) => {
                report.failed(there, Access::Write, &id, ErrorCode::GroupAuthorizationFailed)
            }
            None => unknown.push(id),
        }
    }
    let mut findings = Findings::from(report);
    findings
        .problems
        .extend((!active.is_empty()).then(|| members_problem("these topics", &name_some(active))));
    if !unknown.is_empty() {
        findings.extend(Findings::not_checked(
            WHAT,
            format!("it does not say for {}", name_some(unknown)),
        ));
    }
    Ok(findings)
}

pub(super) async fn is_active(side: Side<'_>, group: &ListedGroup) -> bool {
    match group.state.as_str() {
        // Kafka lists states since 2.6.
        "" => describe_at(&side, &group.id, "classic", group.coordinator)
            .await
            .is_ok_and(|view| view.is_some_and(|view| !view.members.is_empty())),
        state => !["empty", "dead"].contains(&&*state.to_lowercase()),
    }
}

pub(super) fn members_problem(topics: &str, groups: &str) -> Problem {
    Problem::new(
        format!(
            "groups cannot get their offsets in {topics} while they have members in the receiving \
             cluster: {groups}"
        ),
        "stop those members until the command has finished, or run `ottla mirror create` with \
         --exclude-groups",
    )
}

fn offset(all: &Responses<Position>, partition: &Partition) -> Option<i64> {
    Some(all.get(partition)?.as_ref().ok()?.committed().offset)
}

/// The source reports permissions only for classic groups that it has.
async fn may_read(source: &Client, group: Option<&ListedGroup>) -> Option<bool> {
    let ListedGroup { id, coordinator, .. } = group?;
    let build = |version| {
        DescribeGroupsRequest::default()
            .with_groups(vec![GroupId(text(id))])
            .with_include_authorized_operations(version >= 3)
    };
    let found = source
        .send_to(*coordinator, build)
        .await
        .ok()?
        .groups
        .pop()
        .filter(|one| one.error_code == 0)?;
    security::is_authorized(found.authorized_operations, Operation::Read)
}
