//! Completes the plan of `mirror check` and `mirror create`: sizes, counts, permissions, users and producers.
//!
//! It writes to neither cluster. A part that fails or is too slow stays unknown, with a note.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeDelegationTokenRequest, MetadataRequest, TopicName};
use ottla_client::error::ClientError;
use ottla_client::groups::PendingOffsets;
use ottla_client::offsets::{self, Isolation, Partition};
use ottla_client::{Client, acls, admin, text, transactions, users};
use ottla_mirroring_model::admin::{Findings, Mirror, Plan, PlannedTopic, Problem};
use ottla_mirroring_model::entries::{fence, is_fence, name_some};
use ottla_mirroring_model::patterns::NameFilter;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::Operation;

use crate::groups::configs;
use crate::groups::report::{Access, Report};
use crate::groups::side::{Group, Side, local_leaders};
use crate::parts::MirroringParts;
use crate::security::{self, error_code};

const TIMEOUT: Duration = Duration::from_secs(10);
const SCHEMAS_TOPIC: &str = "_schemas";
/// Kafka and Ottla 0.1 count producer ids from 0. Later releases start at a random id above this one.
const LOW_PRODUCER_IDS: i64 = 1 << 40;
/// About the next hundred blocks of producer ids, with their gaps.
const UPCOMING_PRODUCER_IDS: i64 = 1 << 32;

type Checked = Result<Findings, ClientError>;

pub(crate) async fn complete(parts: &MirroringParts, source: &Arc<Client>, plan: &mut Plan) {
    let Plan { definition, topics, groups, acls, quotas, missing_users, findings } = plan;
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    names.sort_unstable();
    let survey = Survey { parts, source, definition, topics: &names };
    let checks = [
        survey.run("permissions", Box::pin(survey.permissions())),
        survey.run("topic sizes", Box::pin(survey.sizes(topics))),
        survey.run("groups", Box::pin(survey.groups(groups))),
        survey.run("ACLs and quotas", Box::pin(survey.entries(acls, quotas))),
        survey.run("SCRAM users", Box::pin(survey.users(missing_users))),
        survey.run("delegation tokens", Box::pin(survey.tokens())),
        survey.run("producer ids", Box::pin(survey.producers())),
    ];
    join_all(checks).await.into_iter().for_each(|found| findings.extend(found));
}

/// Whether `_schemas` exists here, and never had a record or a mirror.
pub(crate) async fn is_registry_empty(parts: &MirroringParts) -> bool {
    let image = parts.metadata.image();
    // A promoted topic must not become read-only again.
    if image.topic(SCHEMAS_TOPIC).is_some_and(|topic| image.mirrors().topic(topic.id).is_some()) {
        return false;
    }
    let [leader] = local_leaders(parts, SCHEMAS_TOPIC)[..] else { return false };
    let query = [((SCHEMAS_TOPIC.to_owned(), 0), offsets::LATEST)].into();
    let ends =
        offsets::list_at(&Side::Local(parts), leader, query, Isolation::ReadUncommitted).await;
    ends.is_ok_and(|ends| ends.values().all(|end| end.is_ok_and(|end| end.offset == 0)))
}

fn notes(notes: impl IntoIterator<Item = String>) -> Findings {
    Findings { notes: notes.into_iter().collect(), ..Findings::default() }
}

struct Survey<'a> {
    parts: &'a MirroringParts,
    source: &'a Client,
    definition: &'a Mirror,
    /// Sorted.
    topics: &'a [&'a str],
}

impl Survey<'_> {
    async fn run(&self, what: &str, check: BoxFuture<'_, Checked>) -> Findings {
        let cause = tokio::select! {
            biased;
            result = check => match result {
                Ok(findings) => return findings,
                Err(error) => error.to_string(),
            },
            () = self.parts.sleep(TIMEOUT) => format!("no result within {TIMEOUT:?}"),
        };
        notes([format!("the source's {what} were not checked: {cause}")])
    }

    fn is_planned(&self, topic: &str) -> bool {
        self.topics.binary_search(&topic).is_ok()
    }

    async fn permissions(&self) -> Checked {
        let probe = acls::describe(self.source, &acls::exactly(&fence(SCHEMAS_TOPIC))).await;
        let refusal = probe.err().as_ref().and_then(error_code);
        let mut findings = Findings::default();
        if refusal != Some(ErrorCode::SecurityDisabled) {
            let note = "topics and groups that the mirror's principal may not describe are \
                        invisible, and are not copied";
            findings.notes.push(note.to_owned());
        }
        if refusal == Some(ErrorCode::ClusterAuthorizationFailed) {
            let note =
                "allow the mirror's principal Describe on the source cluster, to list all groups";
            findings.notes.push(note.to_owned());
        }
        let build = |version| {
            let topic =
                |name| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
            // Only these versions report permissions, and the oldest would create missing topics.
            let asked = if version >= 8 { self.topics } else { &[] };
            MetadataRequest::default()
                .with_topics(Some(asked.iter().copied().map(topic).collect()))
                .with_allow_auto_topic_creation(version < 4)
                .with_include_topic_authorized_operations(version >= 8)
        };
        let (mut denied, mut allowed) = (BTreeSet::new(), 0);
        for topic in self.source.send_any(build).await?.topics {
            match security::is_authorized(topic.topic_authorized_operations, Operation::Read) {
                Some(true) => allowed += 1,
                Some(false) => denied.extend(topic.name.map(|name| name.to_string())),
                None => {}
            }
        }
        if !denied.is_empty() {
            findings.problems.push(Problem::new(
                format!("the mirror's principal may not read these topics: {}", name_some(denied)),
                "allow it Read on them, or run `ottla mirror create` with --exclude-topics",
            ));
        } else if allowed < self.topics.len() && refusal != Some(ErrorCode::SecurityDisabled) {
            findings
                .notes
                .push("the source does not say whether the mirror may read its topics".to_owned());
        }
        Ok(findings)
    }

    async fn sizes(&self, topics: &mut [PlannedTopic]) -> Checked {
        let view = self.source.metadata(Some(self.topics)).await?;
        let replicas = admin::replica_sizes(self.source, &view).await;
        let sizes = replicas.partition_sizes(&view);
        for topic in topics {
            let size = |index| u64::try_from(*sizes.get(&(topic.name.clone(), index))?).ok();
            let mut sizes = (0..).take(topic.partitions).map(size);
            topic.bytes = sizes.try_fold(0, |sum: u64, size| sum.checked_add(size?));
        }
        replicas.require_complete().map(|_| Findings::default())
    }

    /// Counts the groups that have offsets in the planned topics.
    async fn groups(&self, count: &mut Option<usize>) -> Checked {
        let filter = match NameFilter::groups(self.definition) {
            Ok(filter) => filter,
            Err(problem) => return Ok(problem.into()),
        };
        let (side, mut report) = (Side::Source(self.source), Report::default());
        let (listed, failure) = side.list().await;
        failure.map_or(Ok(()), Err)?;
        let mut groups: Vec<Group> = listed.values().map(Group::from).collect();
        groups.retain(|group| filter.matches(&group.id));
        let mut found = 0;
        for (group, result) in side.fetch(&groups, PendingOffsets::Ignore).await {
            match result {
                Ok(offsets) => {
                    found += usize::from(offsets.keys().any(|key| self.is_planned(&key.0)))
                }
                Err(code) if code.retriable() => return Err(ClientError::rejected(group, code)),
                Err(code) => report.failed(side, Access::Read, &group, code),
            }
        }
        *count = Some(found);
        let mut findings = Findings::from(report);
        findings.extend(configs::read(self.source, &filter, &listed, BTreeSet::new()).await?.1);
        Ok(findings)
    }

    async fn entries(&self, acls: &mut Option<usize>, quotas: &mut Option<usize>) -> Checked {
        let (image, mut findings) = (self.parts.metadata.image(), Findings::default());
        *acls = if self.definition.copies_acls {
            let found = security::read_acls(self.parts, self.source, &mut findings).await;
            found.map(|all| all.iter().filter(|acl| !is_fence(&image, acl)).count())
        } else {
            Some(0)
        };
        *quotas = if self.definition.copies_quotas {
            let found = security::read_quotas(self.source, &mut findings).await;
            found.map(|all| all.values().map(BTreeMap::len).sum())
        } else {
            Some(0)
        };
        Ok(findings)
    }

    async fn users(&self, missing: &mut Option<Vec<String>>) -> Checked {
        let mut users = users::describe(self.source, None).await?;
        let image = self.parts.metadata.image();
        users.retain(|user| {
            let mut mechanisms = user.credentials.iter().filter_map(|(hash, _)| *hash);
            mechanisms.any(|hash| image.security().credential(&user.name, hash).is_none())
        });
        let names: BTreeSet<String> = users.into_iter().map(|user| user.name).collect();
        *missing = Some(names.into_iter().collect());
        Ok(Findings::default())
    }

    async fn tokens(&self) -> Checked {
        // An empty list of owners shows whether tokens are enabled, without fetching their secrets.
        let build = |_| DescribeDelegationTokenRequest::default().with_owners(Some(Vec::new()));
        let are_enabled = match self.source.send_any(build).await {
            Err(ClientError::Unsupported { .. }) => false,
            response => response?.error_code == 0,
        };
        let note = "the source's delegation tokens cannot be copied: create new ones here";
        Ok(notes(are_enabled.then(|| note.to_owned())))
    }

    async fn producers(&self) -> Checked {
        let image = self.parts.metadata.image();
        let next = image.next_producer_id().0;
        if next == 0 {
            return Ok(Findings::default());
        }
        let (mut here, mut there) = (ByLeader::new(), ByLeader::new());
        for topic in image.topics() {
            // The producers of a copy are the source's.
            if image.mirrors().topic(topic.id).is_none() && !self.is_planned(&topic.name) {
                for (index, leader) in (0..).zip(local_leaders(self.parts, &topic.name)) {
                    here.entry(leader).or_default().push((topic.name.to_string(), index));
                }
            }
        }
        for topic in self.source.metadata(Some(self.topics)).await?.topics {
            for partition in topic.partitions {
                there
                    .entry(partition.leader)
                    .or_default()
                    .push((topic.name.clone(), partition.index));
            }
        }
        let here = producer_ids(Side::Local(self.parts), here).await?;
        let there = match producer_ids(Side::Source(self.source), there).await {
            // Kafka before 3.0, whose ids are all low.
            Err(ClientError::Unsupported { .. }) => BTreeSet::new(),
            ids => ids?,
        };
        Ok(notes(producer_overlaps(&here, next, &there)))
    }
}

type ByLeader = BTreeMap<i32, Vec<Partition>>;

async fn producer_ids(side: Side<'_>, partitions: ByLeader) -> Result<BTreeSet<i64>, ClientError> {
    let mut ids = BTreeSet::new();
    for (leader, partitions) in partitions {
        for (key, result) in transactions::describe_producers_at(&side, leader, partitions).await? {
            let found =
                result.map_err(|code| ClientError::rejected(format!("topic {}", key.0), code))?;
            ids.extend(found.iter().map(|state| state.producer));
        }
    }
    Ok(ids)
}

/// `next` is the lowest id that this cluster has not allocated.
fn producer_overlaps(here: &BTreeSet<i64>, next: i64, there: &BTreeSet<i64>) -> Vec<String> {
    let mut notes = Vec::new();
    let used: Vec<_> =
        here.iter().filter(|id| **id < LOW_PRODUCER_IDS || there.contains(id)).collect();
    if !used.is_empty() {
        notes.push(format!(
            "the source may use the ids of this cluster's producers {}, whose first batches in a \
             promoted topic could be dropped as duplicates: restart them first, with a new \
             transactional id if they have one",
            name_some(used)
        ));
    }
    let upcoming: Vec<_> = there.range(next..next.saturating_add(UPCOMING_PRODUCER_IDS)).collect();
    if next >= LOW_PRODUCER_IDS && !upcoming.is_empty() {
        notes.push(format!(
            "this cluster may soon assign the source's producer ids {}, and then drop a batch as a \
             duplicate: to rule that out, mirror into a new cluster",
            name_some(upcoming)
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_shared_and_upcoming_producer_ids_are_reported() {
        let next = 1 << 45;
        let count = |here, there| producer_overlaps(&[here].into(), next, &[there].into()).len();
        assert_eq!(count(next - 1, 7), 0);
        assert_eq!(count(next - 1, 1 << 50), 0);
        assert_eq!(count(3, 7), 1);
        assert_eq!(count(next - 1, next - 1), 1);
        assert_eq!(count(next - 1, next + 5), 1);
    }
}
