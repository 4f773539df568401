//! Copies group offsets from the source or back to it, and the source's group configs.
//!
//! Every call compares both clusters, so it keeps no state and can be cancelled at any point.
//! Invariant: without a problem, every group was listed, and was copied or is named in a note.

pub(crate) mod access;
pub(crate) mod configs;
pub(crate) mod report;
mod scope;
pub(crate) mod side;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::groups::{ListedGroup, PendingOffsets};
use ottla_client::leaders::Responses;
use ottla_coordinator::metadata::MirroredEntry;
use ottla_mirroring_model::admin::{Findings, Phase, Problem};
use ottla_mirroring_model::entries::{SourceEntries, follows_source, name_some};
use ottla_mirroring_model::patterns::NameFilter;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::error_code::ErrorCode;

use crate::parts::MirroringParts;
use report::{Access, Report, has_members};
use scope::{Offsets, Position, Positions, Scope};
use side::{Group, Side};

/// Long enough for a coordinator to be elected and to load its groups.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// The offsets of this many groups are in memory at once.
const GROUPS_PER_STEP: usize = 1_000;

/// The result of [`copy`].
#[derive(Debug, Default)]
pub(crate) struct Copied {
    pub(crate) findings: Findings,
    /// The source's groups with offsets in the mirror's topics; `None` after a problem.
    pub(crate) count: Option<usize>,
    /// By topic, the groups that refuse newer offsets although their members may read other topics.
    refused: BTreeMap<String, BTreeSet<String>>,
    /// Each group, with a promoted topic in which it has an offset only on the source.
    missing: BTreeSet<String>,
}

impl Copied {
    /// Why the topic's cutover would lose offsets.
    pub(crate) fn obstacle(&self, topic: &str) -> Option<Problem> {
        Some(access::members_problem(topic, &name_some(self.refused.get(topic)?)))
    }

    pub(crate) fn missing_offsets(&self, mirror: &str) -> Option<Problem> {
        let groups = name_some(&self.missing);
        let cause = format!("groups have offsets in promoted topics only on the source: {groups}");
        let fix = format!(
            "set them with `ottla group seek`, or run `ottla mirror create {mirror}` with --exclude-groups"
        );
        (!self.missing.is_empty()).then(|| Problem::new(cause, fix))
    }
}

/// Copies the offsets of the partitions in `limits`, up to those limits. `refresh` also writes unchanged
/// offsets, so that they do not expire.
pub(crate) async fn copy(
    parts: &MirroringParts,
    source: &Arc<Client>,
    mirror: &str,
    limits: &BTreeMap<(String, i32), i64>,
    refresh: bool,
) -> Copied {
    let (image, mut findings, mut result) =
        (parts.metadata.image(), Findings::default(), Copied::default());
    let Some(definition) = image.mirrors().definitions().get(mirror) else { return result };
    let filter = match NameFilter::groups(definition) {
        Ok(filter) => filter,
        Err(problem) => return Copied { findings: problem.into(), ..result },
    };
    let (forward, back) = Scope::split(&image, mirror, limits);
    let (there, here) = (Side::Source(source), Side::Local(parts));
    let mut on_source = BTreeMap::new();
    for (from, to, scope) in [(there, here, &forward), (here, there, &back)] {
        if !scope.is_empty() {
            let (report, done, found) = Default::default();
            let on_source = &mut on_source;
            let transfer = Transfer {
                from,
                to,
                scope,
                refresh,
                on_source,
                report,
                done,
                found,
                result: &mut result,
            };
            findings.extend(Box::pin(transfer.run(parts, &filter)).await);
        }
    }
    // Until the leaders have reported there is nothing to copy, but hidden groups are a problem already.
    let is_early = forward.is_empty()
        && image.mirrors().topics_of(mirror).any(|(_, topic)| topic.phase == Phase::Mirroring);
    let mut is_listed = !forward.is_empty();
    if is_early && let (listed, None) = there.list().await {
        (on_source, is_listed) = (listed, true);
    }
    if is_listed && findings.problems.is_empty() {
        findings.problems.extend(access::check_visible(source, definition, &on_source).await.err());
    }
    result.count = result.count.filter(|_| findings.problems.is_empty());
    if follows_source(&image, mirror) {
        let copied = groups_with_configs(&image.mirrors().entries_of(mirror));
        match configs::read(source, &filter, &on_source, copied).await {
            Ok((configs, unread)) => {
                findings.extend(unread);
                let entries = SourceEntries::GroupConfigs(configs);
                findings.extend(crate::security::submit(parts, mirror, entries).await);
            }
            Err(error) => findings.problems.push(crate::source::problem(&error)),
        }
    }
    Copied { findings, ..result }
}

fn groups_with_configs(entries: &BTreeSet<MirroredEntry>) -> BTreeSet<String> {
    let groups = entries.iter().filter_map(|entry| match entry {
        MirroredEntry::GroupConfig { group, .. } => Some(group.clone()),
        _ => None,
    });
    groups.collect()
}

/// One copy of all groups in one direction.
struct Transfer<'a> {
    from: Side<'a>,
    to: Side<'a>,
    scope: &'a Scope,
    refresh: bool,
    on_source: &'a mut BTreeMap<String, ListedGroup>,
    report: Report,
    /// The groups that a retry skips.
    done: BTreeSet<String>,
    /// The groups that have offsets within the scope.
    found: BTreeSet<String>,
    result: &'a mut Copied,
}

/// The offsets that a group of the destination needs, and those that it has.
struct Change {
    group: Group,
    offsets: Offsets,
    current: Positions,
}

impl Change {
    /// The topic of each offset that is ahead of, or behind, the one in `positions`.
    fn topics<'a>(
        &'a self,
        order: Ordering,
        positions: &'a Positions,
    ) -> impl Iterator<Item = &'a String> {
        let found = self.offsets.iter().filter(move |(key, new)| {
            Some(new.offset).cmp(&positions.get(*key).map(|old| old.committed().offset)) == order
        });
        found.map(|(key, _)| &key.0)
    }
}

impl Transfer<'_> {
    const fn writes_back(&self) -> bool {
        matches!(self.to, Side::Source(_))
    }

    async fn run(mut self, parts: &MirroringParts, filter: &NameFilter) -> Findings {
        let (mut deadline, mut backoff) = (None, RETRY_BACKOFF);
        loop {
            self.attempt(filter).await;
            // The first attempt does not count, because it may create `__consumer_offsets`.
            let now = parts.clock.now().mono;
            if !self.report.is_retriable
                || now >= *deadline.get_or_insert_with(|| now.plus(RETRY_TIMEOUT))
            {
                if !self.writes_back() {
                    self.result.count = Some(self.found.len());
                }
                return self.report.into();
            }
            self.report.clear_problems();
            parts.sleep(backoff.advance()).await;
        }
    }

    async fn attempt(&mut self, filter: &NameFilter) {
        let (listed, failure) = self.from.list().await;
        if let Some(error) = failure {
            self.report.list_failed(self.from, &error);
        }
        let mut groups: Vec<Group> = listed.values().map(Group::from).collect();
        groups.retain(|group| filter.matches(&group.id) && !self.done.contains(&group.id));
        // For a write-back, the list only saves looking up each coordinator.
        *self.on_source = if self.writes_back() { self.to.list().await.0 } else { listed };
        for groups in groups.chunks(GROUPS_PER_STEP) {
            let origin = self.read_origin(groups).await;
            self.found.extend(origin.keys().cloned());
            self.note_members(&origin).await;
            let changes = self.compare(groups, &origin).await;
            self.write(&changes).await;
            self.note_refused_rewinds(&changes).await;
        }
    }

    /// The offsets within the scope, for the groups that have some.
    async fn read_origin(&mut self, groups: &[Group]) -> BTreeMap<String, Positions> {
        let mut fetched = self.from.fetch(groups, PendingOffsets::Await).await;
        // A running transactional application nearly always has pending offsets. Its last committed ones are
        // safe to copy, but not final.
        let mut unstable = groups.to_vec();
        unstable.retain(|group| {
            let results = fetched.get(&group.id).into_iter().flatten().flatten();
            let pending =
                results.filter(|(_, result)| **result == Err(ErrorCode::UnstableOffsetCommit));
            let phases: Vec<Phase> = pending.filter_map(|(key, _)| self.scope.phase(key)).collect();
            !phases.is_empty()
                && !phases.contains(&Phase::Stopping)
                && !phases.contains(&Phase::FailingBack)
        });
        fetched.extend(self.from.fetch(&unstable, PendingOffsets::Ignore).await);
        let mut origin = BTreeMap::new();
        for (group, result) in fetched {
            match result.and_then(|results| self.within_scope(results)) {
                Ok(offsets) if offsets.is_empty() => self.done.extend([group]),
                Ok(offsets) => origin.extend([(group, offsets)]),
                Err(code) => self.report.failed(self.from, Access::Read, &group, code),
            }
        }
        origin
    }

    fn within_scope(&self, results: Responses<Position>) -> Result<Positions, ErrorCode> {
        let within = results.into_iter().filter(|(key, _)| self.scope.phase(key).is_some());
        within.map(|(key, result)| Ok((key, result?))).collect()
    }

    async fn note_members(&mut self, origin: &BTreeMap<String, Positions>) {
        let mut checks = Vec::new();
        for (id, offsets) in origin {
            let is_moving = offsets.keys().any(|key| {
                matches!(
                    self.scope.phase(key),
                    Some(Phase::Promoting | Phase::Stopping | Phase::Promoted)
                )
            });
            let Some(listed) = self.on_source.get(id).filter(|_| is_moving) else { continue };
            let from = self.from;
            checks.push(async move { access::is_active(from, listed).await.then_some(id) });
        }
        for id in self.from.at_once(checks).await.into_iter().flatten() {
            self.report.note(id, "groups that still have members on the source");
        }
    }

    /// The groups with their coordinators at the destination.
    async fn locate<'g>(&mut self, groups: Vec<&'g Group>) -> Vec<Group> {
        let to = self.to;
        let listed = self.writes_back().then_some(&*self.on_source);
        let lookup = |group: &'g Group| {
            let known = listed.and_then(|listed| Some(listed.get(&group.id)?.coordinator));
            async move {
                match known {
                    Some(coordinator) => Ok(coordinator),
                    None => to.coordinator(&group.id).await,
                }
            }
        };
        let Some((first, others)) = groups.split_first() else { return Vec::new() };
        let mut found = vec![lookup(first).await];
        match found[0] {
            // Each further lookup would wait for its own timeout.
            outage @ Err(ErrorCode::NetworkException) => found.resize(groups.len(), outage),
            _ => found.extend(to.at_once(others.iter().map(|group| lookup(group)).collect()).await),
        }
        let mut targets = Vec::new();
        for (group, found) in groups.into_iter().zip(found) {
            match found {
                Ok(coordinator) => targets.push(Group { coordinator, ..group.clone() }),
                Err(code) => self.report.failed(to, Access::Write, &group.id, code),
            }
        }
        targets
    }

    async fn compare(
        &mut self,
        groups: &[Group],
        origin: &BTreeMap<String, Positions>,
    ) -> Vec<Change> {
        let targets = self
            .locate(groups.iter().filter(|group| origin.contains_key(&group.id)).collect())
            .await;
        let mut changes = Vec::new();
        let mut fetched = self.to.fetch(&targets, PendingOffsets::Ignore).await;
        for group in targets {
            let current = fetched.remove(&group.id).unwrap_or(Err(ErrorCode::UnknownServerError));
            // Share groups do not expire, and a write discards their delivery state.
            let refresh = self.refresh && !group.is_share;
            match current.and_then(|results| self.within_scope(results)) {
                Ok(current) => {
                    let repeated = self.scope.redeliveries(&origin[&group.id], &current);
                    self.report.note_redeliveries(&group.id, &repeated);
                    let (offsets, is_ahead) =
                        self.scope.changes(&origin[&group.id], &current, refresh);
                    if is_ahead {
                        self.report.note_ahead(&group.id, self.to);
                    }
                    let missing = origin[&group.id].keys().filter(|key| {
                        self.scope.phase(key) == Some(Phase::Promoted)
                            && !current.contains_key(*key)
                    });
                    self.result
                        .missing
                        .extend(missing.map(|(topic, _)| format!("{} in {topic}", group.id)));
                    match offsets.is_empty() {
                        true => self.done.extend([group.id]),
                        false => changes.push(Change { group, offsets, current }),
                    }
                }
                Err(code) => self.report.failed(self.to, Access::Read, &group.id, code),
            }
        }
        changes
    }

    async fn write(&mut self, changes: &[Change]) {
        let (to, scope) = (self.to, self.scope);
        let writes =
            changes.iter().map(|Change { group, offsets, .. }| to.write(group, offsets, scope));
        let writes = to.at_once(writes.collect()).await;
        for (change @ Change { group, current, .. }, code) in changes.iter().zip(writes) {
            let advanced = Vec::from_iter(change.topics(Ordering::Greater, current));
            // The source has these offsets, so undoing a promotion needs no permission to commit.
            if code.is_none() || self.writes_back() && advanced.is_empty() {
                self.done.insert(group.id.clone());
                continue;
            }
            self.report.failed(to, Access::Write, &group.id, code);
            if has_members(code) && (group.is_share || self.writes_back()) {
                for topic in advanced {
                    self.result.refused.entry(topic.clone()).or_default().insert(group.id.clone());
                }
            }
        }
    }

    /// OffsetFetch does not tell a copy from a local commit, which the coordinator never moves back.
    async fn note_refused_rewinds(&mut self, changes: &[Change]) {
        let is_ahead = |change: &Change, positions: &Positions| {
            change.topics(Ordering::Less, positions).next().is_some()
        };
        let rewinds =
            Vec::from_iter(changes.iter().filter(|change| is_ahead(change, &change.current)));
        let groups = Vec::from_iter(rewinds.iter().map(|change| change.group.clone()));
        let mut fetched = self.to.fetch(&groups, PendingOffsets::Ignore).await;
        for change in rewinds {
            let after = fetched
                .remove(&change.group.id)
                .and_then(|found| self.within_scope(found.ok()?).ok());
            if after.is_some_and(|after| is_ahead(change, &after)) {
                self.report.note_ahead(&change.group.id, self.to);
            }
        }
    }
}
