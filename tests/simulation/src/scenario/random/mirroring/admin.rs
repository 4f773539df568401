//! The mirror's admin requests. They track which topics may be cut over, and check each failed partition.

use std::io::{self, Error, ErrorKind};

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_mirroring_model::admin::{Operation, Phase, Request, Response, TAG, TopicStatus};

use super::{NAME, Topic};
use crate::scenario::random::admin::{TIMEOUT, connect};
use crate::scenario::random::machine::config_dir;
use crate::scenario::random::world::World;

pub(super) async fn ask(world: &World, request: &Request) -> io::Result<Response> {
    let body = serde_json::to_vec(request)?;
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(TAG, body.into());
    let response = connect(world).await?.call(0, &request, 2 * TIMEOUT).await?;
    let body = response.unknown_tagged_fields.get(&TAG).ok_or(ErrorKind::Unsupported)?;
    // The directory differs between two runs of a seed, and messages become part of the trace.
    let body = String::from_utf8_lossy(body).replace(&*config_dir().to_string_lossy(), "");
    match serde_json::from_str(&body)? {
        Response::Refused(refusal) => Err(Error::other(refusal.problem.cause)),
        response => Ok(response),
    }
}

pub(super) async fn status(world: &World, topic: &Topic) -> io::Result<TopicStatus> {
    let request = Request::Status { mirror: Some(NAME.to_owned()), is_fresh: world.one_in(2) };
    ask_status(world, topic, &request).await
}

pub(super) async fn ask_status(
    world: &World,
    topic: &Topic,
    request: &Request,
) -> io::Result<TopicStatus> {
    let Response::Status(mirrors) = ask(world, request).await? else {
        return Err(ErrorKind::InvalidData.into());
    };
    let mut topics = mirrors.into_iter().flat_map(|mirror| mirror.topics);
    let status = topics.find(|one| one.name == topic.name).ok_or(ErrorKind::NotFound)?;
    if !topic.may_be_overtaken.get()
        && !topic.had_loss.get()
        && let Some(one) = status.partitions.iter().find(|one| one.skipped.is_some())
    {
        world.fail("mirror-lost", format!("{} has skipped records: {one:?}", topic.name));
    }
    for failed in status.partitions.iter().filter(|one| one.is_failed) {
        let cause = failed.problem.as_ref().map_or("", |problem| &problem.cause);
        let offers_skip = failed.problem.iter().any(|one| one.fix.contains("--skip-deleted"));
        let is_overtaken = offers_skip && (topic.may_be_overtaken.get() || topic.had_loss.get());
        let text = format!("{}-{} has failed: {cause}", topic.name, failed.partition);
        match is_overtaken || (topic.was_reversed.get() && topic.has_lasting_loss.get()) {
            true => world.note(text),
            false => world.fail("mirror-failed", text),
        }
    }
    Ok(status)
}

/// Changes one topic, or with all of them the whole mirror.
pub(super) async fn change(
    world: &World,
    topics: &[Topic],
    operation: Operation,
) -> io::Result<()> {
    let cuts_over = matches!(operation, Operation::Promote { .. } | Operation::Failover);
    for topic in topics.iter().filter(|_| cuts_over) {
        topic.may_cut_over.set(true);
        topic.cutovers_sent.update(|count| count + 1);
        topic.cutovers_pending.update(|count| count + 1);
    }
    let settled = |one: &Topic| (one.cutovers_pending.get() == 0).then(|| one.cutovers_sent.get());
    let before: Vec<_> = topics.iter().map(settled).collect();
    let names = if let [one] = topics { vec![one.name.to_owned()] } else { Vec::new() };
    world.note(format!("mirror: {operation:?} {names:?}"));
    let request =
        Request::Change { mirror: NAME.to_owned(), topics: names, operation, dry_run: false };
    let Response::Changed(changes) = ask(world, &request).await? else {
        return Err(ErrorKind::InvalidData.into());
    };
    for (topic, before) in topics.iter().zip(before) {
        topic.cutovers_pending.update(|count| count - u64::from(cuts_over));
        let Some(change) = changes.iter().find(|one| one.topic == topic.name) else { continue };
        world.note(format!("mirror: {change:?}"));
        let is_cancelled = matches!(change.from, Phase::Promoting | Phase::Stopping)
            && change.to == Some(Phase::Mirroring);
        // An overlapping or replayed request may begin the promotion again.
        if is_cancelled && before == Some(topic.cutovers_sent.get()) && !world.setup.replays {
            world.counts.borrow_mut().mirror.cancellations += 1;
            topic.may_cut_over.set(false);
            topic.producer_stops_at.set(None);
        }
    }
    Ok(())
}
