//! The controller commands that define a mirror and change its topics' phases.
//!
//! Invariant: a command that is repeated changes nothing more, and a refused one changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_controller::{
    Command, DecideContext, Decision, DeleteTopics, MetadataImage, MetadataRecord, MirrorPartition,
    MirrorRecord, MirrorTopic, StoredFormat, TopicImage, TopicToDelete, Validation,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, Timestamp, Uuid};

use crate::admin::{
    Mirror, MirrorState, MirrorStatus, Operation, Phase, Problem, Refusal, Settings, Throttle,
    TopicChange,
};
use crate::cursor::with_names;
use crate::patterns::{self, NameFilter};

pub fn definition<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a Mirror, Refusal> {
    image.mirrors().definitions().get(name).ok_or_else(|| {
        let fix = "`ottla mirror status` lists the mirrors";
        Refusal::new(ErrorCode::ResourceNotFound, format!("there is no mirror {name}"), fix)
    })
}

pub type Selected<'a> = (&'a TopicImage, &'a Arc<MirrorTopic>);

/// The named topics of a mirror, or all, in the order of their names.
pub fn select<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
    names: &[String],
) -> Result<Vec<Selected<'a>>, Refusal> {
    definition(image, mirror)?;
    let all = image.mirrors().topics_of(mirror);
    let mut all =
        Vec::from_iter(all.filter_map(|(id, state)| Some((&**image.topic_by_id(id)?, state))));
    all.retain(|(topic, _)| names.is_empty() || names.iter().any(|name| **name == *topic.name));
    all.sort_by_key(|(topic, _)| &topic.name);
    match names.iter().find(|name| all.iter().all(|(topic, _)| ***name != *topic.name)) {
        None => Ok(all),
        Some(name) => Err(Refusal::new(
            ErrorCode::ResourceNotFound,
            format!("the mirror {mirror} has no topic {name}"),
            format!("`ottla mirror status {mirror}` lists its topics"),
        )),
    }
}

pub fn check_source(mirror: &Mirror, cluster: &str) -> Result<(), Problem> {
    let expected = &mirror.source_cluster;
    if expected == cluster {
        return Ok(());
    }
    let cause = format!("the mirror copies cluster {expected}, but its address leads to {cluster}");
    Err(Problem::new(cause, "correct bootstrap.servers in the mirror's client file"))
}

/// Two clusters that mirror a topic from each other would both refuse its writes. `mirrors` are the source's.
pub fn check_not_circular(
    definition: &Mirror,
    cluster: &str,
    mirrors: &[MirrorStatus],
) -> Result<(), Problem> {
    let filter = NameFilter::topics(definition)?;
    let mut copies = mirrors
        .iter()
        .filter(|one| one.definition.source_cluster == cluster)
        .flat_map(|one| &one.topics);
    match copies.find(|topic| !topic.phase.is_independent() && filter.matches(&topic.name)) {
        None => Ok(()),
        Some(topic) => Err(Problem::new(
            format!("the source still mirrors topic {:?} from this cluster", topic.name),
            "run `ottla mirror promote` or `failover` there first",
        )),
    }
}

fn definition_record(name: &str, definition: Option<Mirror>) -> MetadataRecord {
    MetadataRecord::Mirror(MirrorRecord::Definition { name: name.to_owned(), definition })
}

fn topic_record(id: Uuid, state: MirrorTopic) -> MetadataRecord {
    MetadataRecord::Mirror(MirrorRecord::Topic { id, state })
}

/// Creates a mirror or changes its settings.
#[derive(Clone, Debug)]
pub struct Define {
    pub name: String,
    pub source_cluster: String,
    pub settings: Settings,
}

impl Define {
    pub fn resolve(&self, image: &MetadataImage) -> Result<Mirror, Problem> {
        let format = match self.settings.skips_deleted {
            Some(true) => StoredFormat::MirrorProgress,
            _ => StoredFormat::Mirror,
        };
        if let Err(error) = image.require_format(format) {
            return Err(Problem::new(error.to_string(), "see the manual's page on upgrades"));
        }
        if self.source_cluster == image.cluster_id() {
            let fix = "set bootstrap.servers in the client file to a cluster with another id";
            return Err(Problem::new("the source has this cluster's id", fix));
        }
        let old = image.mirrors().definitions().get(&self.name).cloned();
        let old = old.unwrap_or_else(|| Mirror::of_everything(self.source_cluster.clone()));
        check_source(&old, &self.source_cluster)?;
        let new = self.settings.clone();
        let adds_topics = new.topics.as_ref().is_some_and(|topics| *topics != old.topics);
        let mirror = Mirror {
            state: match old.state {
                MirrorState::CutOver if adds_topics || new.adopt => MirrorState::Active,
                state => state,
            },
            source_cluster: old.source_cluster,
            topics: new.topics.unwrap_or(old.topics),
            exclude_topics: new.exclude_topics.unwrap_or(old.exclude_topics),
            groups: new.groups.unwrap_or(old.groups),
            exclude_groups: new.exclude_groups.unwrap_or(old.exclude_groups),
            bytes_per_second: match new.throttle {
                None => old.bytes_per_second,
                Some(Throttle::Unlimited) => None,
                Some(Throttle::BytesPerSecond(0)) => {
                    return Err(Problem::new("the throttle is 0", "use `ottla mirror pause`"));
                }
                Some(Throttle::BytesPerSecond(rate)) => Some(rate),
            },
            replication_factor: new.replication_factor.or(old.replication_factor),
            copies_acls: new.copies_acls.unwrap_or(old.copies_acls),
            copies_quotas: new.copies_quotas.unwrap_or(old.copies_quotas),
        };
        NameFilter::topics(&mirror)?;
        NameFilter::groups(&mirror)?;
        Ok(mirror)
    }
}

impl Command for Define {
    type Reply = Result<(), Problem>;

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<Self::Reply> {
        let mirror = match self.resolve(image) {
            Ok(mirror) => mirror,
            Err(problem) => return Decision::reply_only(Err(problem)),
        };
        let old = image.mirrors().definitions().get(&self.name);
        let mut records = Vec::from_iter(
            (old != Some(&mirror)).then(|| definition_record(&self.name, Some(mirror))),
        );
        let default = old.is_none().then(|| image.stores_mirror_progress());
        if let Some(is_on) = self.settings.skips_deleted.or(default)
            && is_on != image.mirrors().skips_deleted(&self.name)
        {
            records.push(MetadataRecord::Mirror(MirrorRecord::SkipsDeleted {
                mirror: self.name,
                is_on,
            }));
        }
        Decision { records, reply: Ok(()) }
    }
}

/// Replaces the state of each topic that still has the one from which the new state was derived. The topics
/// of one cutover change only if all of them do.
#[derive(Clone, Debug, Default)]
pub struct UpdateTopics(pub Vec<(Uuid, Arc<MirrorTopic>, MirrorTopic)>);

impl Command for UpdateTopics {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<()> {
        let (current, outdated): (Vec<_>, Vec<_>) =
            self.0.into_iter().partition(|(id, old, _)| image.mirrors().topic(*id) == Some(old));
        let held = BTreeSet::from_iter(outdated.iter().filter_map(|(_, old, _)| old.cutover_key()));
        let current = current
            .into_iter()
            .filter(|(_, old, _)| old.cutover_key().is_none_or(|key| !held.contains(&key)));
        Decision { records: current.map(|(id, _, new)| topic_record(id, new)).collect(), reply: () }
    }
}

/// Starts an operator's operation.
#[derive(Clone, Debug)]
pub struct Operate {
    pub mirror: String,
    /// Empty for the whole mirror.
    pub topics: Vec<String>,
    pub operation: Operation,
    /// The source's log start offsets, for `skip_deleted`.
    pub source_starts: BTreeMap<(String, i32), Offset>,
    pub validation: Validation,
}

impl Command for Operate {
    type Reply = Result<Vec<TopicChange>, Refusal>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let mut records = Vec::new();
        match self.apply(image, context, &mut records) {
            Ok(changes) => Decision { records, reply: Ok(changes) }.validated(self.validation),
            Err(refusal) => Decision::reply_only(Err(refusal)),
        }
    }
}

/// What an operation does to a topic.
enum Transition {
    To(Phase),
    Delete,
    /// An operation on the whole mirror leaves the topic out.
    NotApplicable,
    Refused(&'static str),
}

fn transition(operation: Operation, phase: Phase) -> Transition {
    use Phase::{
        Detached, FailingBack, FailingOver, Mirroring, Paused, Promoted, Promoting, Reversing,
        Stopping,
    };
    use Transition::{NotApplicable, Refused, To};
    match (operation, phase) {
        (Operation::Pause, Mirroring | Paused | Promoting | Stopping) => To(Paused),
        (Operation::Resume { .. }, Mirroring | Paused | Promoting | Stopping) => To(Mirroring),
        (Operation::Resume { .. }, Reversing | FailingBack) => To(Reversing),
        (Operation::Pause, Reversing | FailingBack) => {
            Refused("`ottla mirror promote` stops a reversal")
        }
        (Operation::Promote { .. }, Mirroring) => To(Promoting),
        (Operation::Promote { .. }, Promoting | Stopping) => To(phase),
        (Operation::Promote { .. }, Paused) => Refused("run `ottla mirror resume` first"),
        (Operation::Promote { .. }, FailingOver) => Refused("wait with `ottla mirror failover`"),
        (Operation::Promote { .. } | Operation::Failover, Promoted | Reversing | FailingBack) => {
            To(Promoted)
        }
        (Operation::Failover, _) => To(FailingOver),
        (Operation::Reverse { finish }, Promoted | Reversing | FailingBack) => {
            To(if finish { FailingBack } else { Reversing })
        }
        (Operation::Reverse { finish: true }, Mirroring) => To(Mirroring),
        (Operation::Delete { .. }, Promoted | Reversing | FailingBack) => To(Detached),
        (Operation::Delete { .. }, FailingOver) => {
            Refused("wait with `ottla mirror failover`, or delete the topic")
        }
        (Operation::Delete { delete_topics: true }, Mirroring | Paused) => Transition::Delete,
        (Operation::Delete { .. }, Promoting | Stopping) => {
            Refused("cancel that with `ottla mirror resume`")
        }
        (Operation::Delete { .. }, _) => Refused(
            "keep it with `ottla mirror promote` or `failover` first, or add --delete-topics",
        ),
        _ => NotApplicable,
    }
}

impl Operate {
    fn apply(
        &self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Vec<TopicChange>, Refusal> {
        let old = definition(image, &self.mirror)?;
        let (mut changes, mut deleted) = (Vec::new(), Vec::new());
        let covered = self.covered(image)?;
        let cutover_id = self.cutover_id(image, &covered);
        for (topic, state) in covered {
            let (name, from) = (topic.name.to_string(), state.phase);
            let refuse = |fix| Err(Problem::new(format!("topic {name} is {from}"), fix).into());
            let to = match transition(self.operation, from) {
                Transition::NotApplicable if self.topics.is_empty() => continue,
                Transition::NotApplicable => return refuse("this command does not apply to it"),
                Transition::Refused(fix) => return refuse(fix),
                Transition::Delete if state.is_fenced => {
                    return refuse("wait until the mirror has lifted its fence on the source");
                }
                Transition::Delete => {
                    deleted.push(TopicToDelete::by_id(topic.id));
                    None
                }
                Transition::To(phase) => {
                    let next = self.next_state(image, topic, state, phase, cutover_id)?;
                    records.extend(next.map(|next| topic_record(topic.id, next)));
                    Some(phase)
                }
            };
            changes.push(TopicChange { topic: name, from, to });
        }
        if changes.is_empty() && matches!(self.operation, Operation::Reverse { .. }) {
            return Err(
                Problem::new("no topic is promoted", "there is nothing to write back").into()
            );
        }
        let deletion = DeleteTopics { topics: deleted }.decide(image, context);
        if let Some(error) = deletion.reply.into_iter().find_map(|topic| topic.result.err()) {
            return Err(Problem::new(
                error.to_string(),
                "keep the topics with `ottla mirror failover`",
            )
            .into());
        }
        records.extend(deletion.records);
        let new = self.next_definition(old.clone(), &changes);
        records.extend((new.as_ref() != Some(old)).then(|| definition_record(&self.mirror, new)));
        Ok(changes)
    }

    /// The named topics. Cancelling a cutover also covers its other topics, which must not finish alone.
    fn covered<'a>(&'a self, image: &'a MetadataImage) -> Result<Vec<Selected<'a>>, Refusal> {
        let named = select(image, &self.mirror, &self.topics)?;
        if !matches!(
            self.operation,
            Operation::Pause | Operation::Resume { .. } | Operation::Reverse { finish: false }
        ) {
            return Ok(named);
        }
        let ids = BTreeSet::from_iter(named.iter().map(|(topic, _)| topic.id));
        let cancelled = BTreeSet::from_iter(named.iter().filter_map(|(_, state)| state.cutover_id));
        let mut all = select(image, &self.mirror, &[])?;
        all.retain(|(topic, state)| {
            ids.contains(&topic.id) || state.cutover_id.is_some_and(|id| cancelled.contains(&id))
        });
        Ok(all)
    }

    /// A command that is repeated keeps its id. Any other takes its topics out of their earlier cutovers.
    fn cutover_id(&self, image: &MetadataImage, covered: &[Selected<'_>]) -> Option<u64> {
        let cuts_over = |phase| match transition(self.operation, phase) {
            Transition::To(to) => to.is_cutting_over(),
            _ => false,
        };
        let moving = covered.iter().filter(|(_, state)| cuts_over(state.phase));
        let own = Vec::from_iter(moving.map(|(_, state)| state.cutover_id));
        let all = || image.mirrors().topics_of(&self.mirror).map(|(_, state)| state.cutover_id);
        let first = *own.first()?;
        let repeated = first.filter(|_| all().filter(|id| *id == first).eq(own));
        let new = || all().flatten().max().map_or(0, |highest| highest + 1);
        image.stores_mirror_progress().then(|| repeated.unwrap_or_else(new))
    }

    fn next_definition(&self, mut mirror: Mirror, changes: &[TopicChange]) -> Option<Mirror> {
        let is_whole = self.topics.is_empty();
        let follows = mirror.state != MirrorState::CutOver
            || changes
                .iter()
                .any(|change| matches!(change.to, Some(Phase::Mirroring | Phase::Paused)));
        match self.operation {
            Operation::Delete { .. } if is_whole => return None,
            Operation::Delete { .. } => {
                mirror
                    .exclude_topics
                    .extend(self.topics.iter().map(|name| patterns::literal(name)));
            }
            _ if !is_whole => {}
            Operation::Pause if follows => mirror.state = MirrorState::Paused,
            Operation::Resume { .. } => mirror.state = MirrorState::Active,
            Operation::Reverse { finish: true } => mirror.state = MirrorState::Active,
            Operation::Promote { .. } | Operation::Failover => mirror.state = MirrorState::CutOver,
            _ => {}
        }
        Some(mirror)
    }

    /// `None` if nothing changes.
    fn next_state(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        old: &MirrorTopic,
        phase: Phase,
        cutover_id: Option<u64>,
    ) -> Result<Option<MirrorTopic>, Problem> {
        let cutover_id = cutover_id.filter(|_| phase.is_cutting_over());
        let mut state = MirrorTopic { phase, cutover_id, ..old.clone() };
        state.is_fenced |= self.operation == Operation::Promote { fence: true };
        if phase.writes_back() {
            state.was_reversed = true;
            let added =
                MirrorPartition { cutover: Some(Offset::ZERO), ..MirrorPartition::default() };
            state.partitions.resize(topic.partitions.len(), added);
        }
        for (index, partition) in (0..).zip(&mut state.partitions) {
            if phase.writes_back() && !old.was_reversed && image.stores_mirror_progress() {
                partition.written_back = partition.cutover;
            }
            if let Some(start) = self.source_starts.get(&(topic.name.to_string(), index)) {
                partition.start = partition.start.max(*start);
            }
            match (&partition.failure, phase) {
                (Some(Problem { cause, fix, .. }), Phase::Promoting | Phase::Stopping) => {
                    let problem =
                        Problem::new(format!("{}-{index} has failed: {cause}", topic.name), fix);
                    return Err(with_names(problem, &self.mirror, &topic.name));
                }
                (None, _) | (_, Phase::Paused) => {}
                // The failure may come from a comparison, which must then run again.
                (Some(_), _) => (partition.failure, state.complete_at) = (None, Timestamp(0)),
            }
        }
        Ok((state != *old).then(|| MirrorTopic { generation: old.generation + 1, ..state }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{Findings, TopicStatus};

    #[test]
    fn a_topic_that_the_source_still_copies_from_here_is_circular() {
        let own = Mirror { topics: vec!["orders".into()], ..Mirror::of_everything("there".into()) };
        for (source, name, phase, is_circular) in [
            ("here", "orders", Phase::Mirroring, true),
            ("here", "orders", Phase::Reversing, true),
            ("here", "orders", Phase::Promoted, false),
            ("here", "other", Phase::Mirroring, false),
            ("third", "orders", Phase::Mirroring, false),
        ] {
            let topic =
                TopicStatus { name: name.into(), phase, waiting_for: None, partitions: Vec::new() };
            let theirs = MirrorStatus {
                name: "old".into(),
                definition: Mirror::of_everything(source.into()),
                source_bootstrap: None,
                groups: None,
                skips_deleted: false,
                topics: vec![topic],
                findings: Findings::default(),
            };
            let checked = check_not_circular(&own, "here", &[theirs]);
            assert_eq!(checked.is_err(), is_circular, "{source} {name} {phase}");
        }
    }
}
