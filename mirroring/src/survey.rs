//! Completes the plan of `mirror check` and `mirror create`: sizes, counts, permissions, users and producers.
//!
//! It writes to neither cluster. A part that fails or is too slow is reported as not checked, which is a
//! problem if a migration depends on it.

use std::collections::{BTreeMap, BTreeSet};

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all, try_join_all};
use kafka_protocol::messages::DescribeDelegationTokenRequest;
use ottla_client::error::ClientError;
use ottla_client::groups::PendingOffsets;
use ottla_client::offsets::Partition;
use ottla_client::transactions::ActiveProducer;
use ottla_client::{Client, acls, admin, transactions, users};
use ottla_mirroring_model::admin::{Findings, Mirror, Plan, PlannedTopic, Problem};
use ottla_mirroring_model::entries::{fence, is_fence, name_some};
use ottla_mirroring_model::operations::check_source;
use ottla_mirroring_model::patterns::NameFilter;
use ottla_mirroring_model::progress::OpenTransaction;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::Operation;

use crate::calls;
use crate::groups::report::{Access, Report};
use crate::groups::side::{Group, Side, local_leaders};
use crate::groups::{access, configs};
use crate::parts::MirroringParts;
use crate::security::{self, error_code};
use crate::topic_sync::{SCHEMAS_TOPIC, TopicSync};
use crate::{survey_rules, write_limits};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Kafka and Ottla 0.1 count producer ids from 0. Later releases start at a random id above this one.
const LOW_PRODUCER_IDS: i64 = 1 << 40;
/// About the next hundred blocks of producer ids, with their gaps.
const UPCOMING_PRODUCER_IDS: i64 = 1 << 32;

type Checked = Result<Findings, ClientError>;

pub(crate) async fn complete(sync: &TopicSync<'_>, plan: &mut Plan) {
    let (parts, source) = (sync.parts, &*sync.view.client);
    let Plan { definition, topics, groups, acls, quotas, missing_users, findings } = plan;
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    names.sort_unstable();
    let survey = Survey { parts, source, definition, topics: &names };
    let required = [
        survey.run("permissions", Box::pin(survey.permissions())),
        survey.run("groups", Box::pin(survey.groups(groups))),
        survey.run("ACLs and quotas", Box::pin(survey.entries(acls, quotas))),
    ];
    let going_back = async {
        Ok(write_limits::survey(sync)
            .await
            .unwrap_or_else(|problem| Findings::not_checked("going back", problem.cause)))
    };
    let planned = topics.clone();
    let policy = async {
        let conflicts = survey_rules::policy_conflicts(sync, &planned).await;
        Ok(conflicts
            .unwrap_or_else(|problem| Findings::not_checked("the topic policy", problem.cause)))
    };
    let others = [
        survey.run("broker settings", Box::pin(survey_rules::ignored_settings(sync))),
        survey.run("conflicts with the topic policy", Box::pin(policy)),
        survey.run("topic sizes", Box::pin(survey.sizes(topics))),
        survey.run("SCRAM users", Box::pin(survey.users(missing_users))),
        survey.run("delegation tokens", Box::pin(survey.tokens())),
        survey.run("producer ids", Box::pin(survey.producers())),
        survey.run("open transactions", Box::pin(survey.transactions())),
        survey.run("limits for going back", Box::pin(going_back)),
    ];
    let (required, others, nodes) =
        futures_util::join!(join_all(required), join_all(others), survey.nodes(sync.mirror));
    for result in required {
        let fix = "check the source and the mirror's permissions, and run the command again";
        findings.extend(
            result.unwrap_or_else(|what| Problem::new(format!("not checked: {what}"), fix).into()),
        );
    }
    for result in others {
        findings.extend(
            result
                .unwrap_or_else(|what| Findings { not_checked: vec![what], ..Findings::default() }),
        );
    }
    findings.extend(nodes);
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
    /// The error says what was not checked, and why.
    async fn run(&self, what: &str, check: BoxFuture<'_, Checked>) -> Result<Findings, String> {
        let cause = match self.parts.clock.timeout(TIMEOUT, check).await {
            Some(Ok(findings)) => return Ok(findings),
            Some(Err(error)) => error.to_string(),
            None => format!("no result within {TIMEOUT:?}"),
        };
        Err(format!("the source's {what}: {cause}"))
    }

    /// Any broker may lead a partition, and any controller may become the active one.
    async fn nodes(&self, mirror: &str) -> Findings {
        let parts = self.parts;
        let call = calls::SOURCE_ID.request(mirror.to_owned());
        let mut findings = Findings::default();
        let mut nodes =
            BTreeSet::from_iter(parts.metadata.image().brokers().map(|one| one.registration.id));
        if let Some(cluster) = &parts.cluster {
            match Box::pin(cluster.metadata.confirm_voters()).await {
                Ok(voters) => nodes.extend(voters.iter().map(|voter| voter.node)),
                Err(error) => {
                    findings = Findings::not_checked("the controllers' client files", error)
                }
            }
        }
        nodes.remove(&parts.me);
        let asked =
            Vec::from_iter(nodes.iter().map(|node| calls::to_node(parts, *node, &call, TIMEOUT)));
        for (result, node) in join_all(asked).await.into_iter().zip(nodes) {
            match result.map(|id| check_source(self.definition, &id?)) {
                Ok(Ok(())) => {}
                Ok(Err(Problem { cause, fix, .. })) => findings
                    .problems
                    .push(Problem::new(format!("node {node} cannot use the source: {cause}"), fix)),
                Err(error) => findings.extend(Findings::not_checked(
                    &format!("the client file of node {node}"),
                    error,
                )),
            }
        }
        findings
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
        let may_read = security::may_topics(self.source, self.topics, Operation::Read).await?;
        let denied =
            Vec::from_iter(may_read.iter().filter(|(_, may)| !**may).map(|(name, _)| name));
        if !denied.is_empty() {
            findings.problems.push(Problem::new(
                format!("the mirror's principal may not read these topics: {}", name_some(denied)),
                "allow it Read on them, or run `ottla mirror create` with --exclude-topics",
            ));
        } else if may_read.len() < self.topics.len() && refusal != Some(ErrorCode::SecurityDisabled)
        {
            findings.extend(Findings::not_checked(
                "the permission to read the topics",
                "the source does not report it",
            ));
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
        let mut findings = Findings::from(report);
        findings
            .problems
            .extend(access::check_visible(self.source, self.definition, &listed).await.err());
        *count = findings.problems.is_empty().then_some(found);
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
        let mut here = ByLeader::new();
        for topic in image.topics() {
            // The producers of a copy are the source's.
            if image.mirrors().topic(topic.id).is_none() && !self.is_planned(&topic.name) {
                for (index, leader) in (0..).zip(local_leaders(self.parts, &topic.name)) {
                    here.entry(leader).or_default().push((topic.name.to_string(), index));
                }
            }
        }
        let here = producers(Side::Local(self.parts), here).await?;
        let there = match self.source_producers().await {
            // Kafka before 3.0, whose ids are all low.
            Err(ClientError::Unsupported { .. }) => Vec::new(),
            found => found?,
        };
        let [here, there] =
            [here, there].map(|all| all.iter().map(|(_, state)| state.producer).collect());
        Ok(notes(producer_overlaps(&here, next, &there)))
    }

    async fn transactions(&self) -> Checked {
        let (all, now) = (self.source_producers().await?, self.parts.clock.now().wall);
        let hanging = name_some(all.iter().filter_map(|((topic, index), state)| {
            let idle_seconds = now.0.saturating_sub(state.last_timestamp) / 1_000;
            let open = OpenTransaction {
                producer: state.producer,
                first_offset: state.txn_start_offset,
                idle_seconds,
            };
            (open.first_offset >= 0 && open.may_hang()).then(|| {
                format!("{topic}-{index} (producer {}, silent for {idle_seconds} s)", open.producer)
            })
        }));
        Ok(notes((!hanging.is_empty()).then(|| format!("a promotion would wait for open transactions: {hanging}; see `ottla txn hanging` on the source"))))
    }

    async fn source_producers(&self) -> Result<Producers, ClientError> {
        let mut partitions = ByLeader::new();
        for topic in self.source.metadata(Some(self.topics)).await?.topics {
            for partition in topic.partitions {
                partitions
                    .entry(partition.leader)
                    .or_default()
                    .push((topic.name.clone(), partition.index));
            }
        }
        producers(Side::Source(self.source), partitions).await
    }
}

type ByLeader = BTreeMap<i32, Vec<Partition>>;
type Producers = Vec<(Partition, ActiveProducer)>;

async fn producers(side: Side<'_>, partitions: ByLeader) -> Result<Producers, ClientError> {
    let mut all = Vec::new();
    let requests = partitions
        .into_iter()
        .map(|(leader, own)| transactions::describe_producers_at(&side, leader, own));
    for results in try_join_all(Vec::from_iter(requests)).await? {
        for (key, result) in results {
            let found =
                result.map_err(|code| ClientError::rejected(format!("topic {}", key.0), code))?;
            all.extend(found.into_iter().map(|state| (key.clone(), state)));
        }
    }
    Ok(all)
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
