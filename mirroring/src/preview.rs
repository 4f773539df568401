//! The dry run of a promotion or a reversal, on the active controller.
//!
//! It runs the cutover's own copy of the metadata, and has each leader run its checks.
//! Invariant: a partition or a step without a result is reported as not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_mirroring_model::admin::{Findings, Operation, Phase, Problem, Refusal};
use ottla_mirroring_model::cursor::{Stop, with_names};
use ottla_mirroring_model::entries::name_some;
use ottla_mirroring_model::operations::{self, Selected};

use crate::calls::{self, Intent};
use crate::context::{Context, TopicScope};
use crate::controller::Controller;
use crate::groups::access;
use crate::groups::side::local_leaders;
use crate::parts::MirroringParts;
use crate::topic_sync::TopicSync;
use crate::{topics, write_limits};

/// Above the leaders' own limit.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) async fn run(
    context: &Context,
    controller: &Controller,
    names: &[String],
    operation: Operation,
) -> Result<Findings, Refusal> {
    let (parts, image) = (&context.parts, context.parts.metadata.image());
    let mut topics = operations::select(&image, &controller.name, names)?;
    topics.retain(|(_, state)| match operation {
        Operation::Promote { .. } => state.phase.follows_source(),
        Operation::Reverse { .. } => state.phase == Phase::Promoted || state.phase.writes_back(),
        _ => false,
    });
    if topics.is_empty() {
        return Ok(Findings::default());
    }
    controller.refresh(None).await;
    let ids = Vec::from_iter(topics.iter().map(|(topic, _)| topic.id));
    let records = async {
        let Operation::Reverse { finish } = operation else {
            let intents = ids.iter().map(|id| (id.as_u128(), Intent::Promote)).collect();
            return ask_leaders(parts, &topics, intents).await;
        };
        Box::pin(reversal(context, &controller.name, &topics, finish))
            .await
            .unwrap_or_else(Findings::from)
    };
    let metadata = parts.clock.timeout(TIMEOUT, controller.sync_obstacles(&ids));
    let (mut findings, obstacles) = futures_util::join!(records, metadata);
    match obstacles {
        Some(obstacles) => findings.problems.extend(obstacles),
        None => findings.extend(Findings::not_checked(
            "group offsets and settings",
            "their copy takes too long",
        )),
    }
    Ok(findings)
}

async fn reversal(
    context: &Context,
    mirror: &str,
    selected: &[Selected<'_>],
    finish: bool,
) -> Result<Findings, Problem> {
    let (parts, image) = (&context.parts, context.parts.metadata.image());
    let definition = operations::definition(&image, mirror).map_err(|refusal| refusal.problem)?;
    let view = &context.view(mirror, TopicScope::Mirrored).await?;
    let mut found = Vec::new();
    for (topic, state) in selected {
        let refused = |cause| {
            Problem::new(
                format!("topic {}: {cause}", topic.name),
                "leave it out, or give both topics the same partitions",
            )
        };
        let theirs = topics::find(view, &topic.name, state.source_id)
            .map_err(|(Stop::Retry(problem) | Stop::Fail(problem))| refused(problem.cause))?;
        if theirs.partitions.len() != topic.partitions.len() {
            return Err(refused(format!("the source has {} partitions", theirs.partitions.len())));
        }
        found.push(theirs);
    }
    let sync = TopicSync { parts, view, mirror, definition, adopt: false, is_preview: true };
    let (mut limits, mut findings) = write_limits::read(&sync, &found).await?;
    let intents = Vec::from_iter(selected.iter().filter_map(|(topic, _)| {
        Some((topic.id.as_u128(), Intent::Reverse { finish, limits: limits.remove(&*topic.name)? }))
    }));
    let names = BTreeSet::from_iter(found.iter().map(|topic| &*topic.name));
    let commits = parts
        .clock
        .timeout(TIMEOUT, access::check_commits(parts, &view.client, definition, &names, finish));
    let (records, commits) = futures_util::join!(ask_leaders(parts, selected, intents), commits);
    findings.extend(records);
    findings.extend(commits.transpose()?.unwrap_or_else(|| {
        Findings::not_checked("the groups' permissions", "that takes too long")
    }));
    Ok(findings)
}

/// Partitions with the same finding share it.
async fn ask_leaders(
    parts: &MirroringParts,
    topics: &[Selected<'_>],
    intents: Vec<(u128, Intent)>,
) -> Findings {
    let image = parts.metadata.image();
    let call = calls::PREVIEW.request(intents);
    let nodes = image.brokers().filter(|one| !one.fenced).map(|one| one.registration.id);
    let asked = Vec::from_iter(nodes.map(|node| calls::to_node(parts, node, &call, TIMEOUT)));
    let (mut results, mut cause) = (BTreeMap::new(), "no leader has reported".to_owned());
    for result in join_all(asked).await {
        match result {
            Ok(found) => results.extend(found),
            Err(error) => cause = error.to_string(),
        }
    }
    let (mut problems, mut notes, mut not_checked) = Default::default();
    for (topic, state) in topics {
        for (index, leader) in (0..).zip(local_leaders(parts, &topic.name)) {
            let name = format!("{}-{index}", topic.name);
            let found =
                results.remove(&(topic.id.as_u128(), index)).unwrap_or_else(|| match leader < 0 {
                    true => {
                        Problem::new("it has no leader here", "see `ottla cluster health`").into()
                    }
                    false => Findings::not_checked("the records", &cause),
                });
            add(
                &mut problems,
                found.problems.into_iter().map(|one| with_names(one, &state.mirror, &topic.name)),
                &name,
            );
            add(&mut notes, found.notes, &name);
            add(&mut not_checked, found.not_checked, &name);
        }
    }
    let text = |(text, names): (String, Vec<String>)| format!("{}: {text}", name_some(names));
    Findings {
        problems: problems
            .into_iter()
            .map(|(one, names)| Problem::new(text((one.cause, names)), one.fix))
            .collect(),
        notes: notes.into_iter().map(text).collect(),
        not_checked: not_checked.into_iter().map(text).collect(),
    }
}

fn add<T: Ord>(
    all: &mut BTreeMap<T, Vec<String>>,
    found: impl IntoIterator<Item = T>,
    partition: &str,
) {
    found.into_iter().for_each(|one| all.entry(one).or_default().push(partition.to_owned()));
}
