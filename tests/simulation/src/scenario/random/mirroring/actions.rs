//! What operators do to the mirror and its source during a burst. An action may outlast its burst.

use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::slice;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, TopicName};
use ottla_mirroring_model::admin::{Operation, Phase, TopicStatus};
use ottla_protocol::ErrorCode;
use tokio::task::spawn_local;

use super::{Topic, admin, source};
use crate::client::text;
use crate::scenario::random::admin::{TIMEOUT, check_code};
use crate::scenario::random::faults::{self, FaultKind};
use crate::scenario::random::world::{World, now, sleep};

pub(super) const PROMOTE: Operation = Operation::Promote { fence: false };

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::scenario::random) enum MirrorAction {
    Pause,
    Resume,
    Promote,
    CancelPromotion,
    Failover,
    /// A promotion, a reversal and a failback.
    Reverse,
    TrimSource,
    GrowSource,
    Fault(FaultKind),
}

impl MirrorAction {
    /// Each action with its relative frequency. Cutovers are rare, because they end the copying.
    pub(in crate::scenario::random) const ALL: [(Self, usize); 10] = [
        (Self::Pause, 3),
        (Self::Resume, 2),
        (Self::Promote, 1),
        (Self::CancelPromotion, 2),
        (Self::Failover, 2),
        (Self::Reverse, 2),
        (Self::TrimSource, 4),
        (Self::GrowSource, 1),
        (Self::Fault(FaultKind::CutSource), 2),
        (Self::Fault(FaultKind::SourcePowerLoss), 2),
    ];
}

/// Called beside each event of a burst.
pub(in crate::scenario::random) fn draw(world: &Rc<World>) {
    if world.mirror.is_none() || world.one_in(2) {
        return;
    }
    let world = Rc::clone(world);
    spawn_local(async move {
        let (mirror, action) = (world.mirror.as_ref()?, world.pick(&world.setup.mirror_actions)?);
        let topic = &mirror.topics[world.below(mirror.topics.len() as u64) as usize];
        mirror.actions_running.update(|count| count + 1);
        if let Err(error) = run(&world, topic, action).await {
            world.note(format!("mirror: {action:?} failed: {error}"));
        }
        mirror.actions_running.update(|count| count - 1);
        Some(())
    });
}

async fn run(world: &World, topic: &Topic, action: MirrorAction) -> io::Result<()> {
    let topics = if world.one_in(8) { world.mirror_topics() } else { slice::from_ref(topic) };
    match action {
        MirrorAction::Pause => {
            admin::change(world, topics, Operation::Pause).await?;
            sleep(faults::draw_duration(world).min(8_000)).await;
            resume(world, topics).await
        }
        MirrorAction::Resume => resume(world, topics).await,
        MirrorAction::Promote => cut_over(world, topics, PROMOTE).await,
        MirrorAction::CancelPromotion => {
            cut_over(world, topics, PROMOTE).await?;
            sleep(world.below(4_000)).await;
            resume(world, topics).await
        }
        MirrorAction::Failover => cut_over(world, topics, Operation::Failover).await,
        MirrorAction::Reverse => reverse(world, topic).await,
        MirrorAction::TrimSource => trim(world, topic).await,
        MirrorAction::GrowSource => grow(world, topic).await,
        MirrorAction::Fault(kind) => {
            faults::inject(world, kind).await;
            Ok(())
        }
    }
}

/// Resuming clears failures, so they are checked first.
async fn resume(world: &World, topics: &[Topic]) -> io::Result<()> {
    for topic in topics {
        admin::status(world, topic).await?;
    }
    admin::change(world, topics, Operation::Resume { skip_deleted: world.one_in(2) }).await
}

/// The source's producers stop only after the request.
async fn cut_over(world: &World, topics: &[Topic], operation: Operation) -> io::Result<()> {
    for topic in topics {
        topic.producer_stops_at.update(|at| at.or_else(|| Some(now() + world.below(3_000))));
    }
    admin::change(world, topics, operation).await
}

async fn wait_for(world: &World, topic: &Topic, phase: Phase) -> io::Result<TopicStatus> {
    while !world.finishing.get() {
        sleep(1_000).await;
        match admin::status(world, topic).await {
            Ok(status) if status.phase == phase => return Ok(status),
            _ => {}
        }
    }
    Err(ErrorKind::TimedOut.into())
}

async fn reverse(world: &World, topic: &Topic) -> io::Result<()> {
    let topics = slice::from_ref(topic);
    cut_over(world, topics, PROMOTE).await?;
    let status = wait_for(world, topic, Phase::Promoted).await?;
    let (mut connection, targets) = (source::connect().await?, topic.targets());
    // A replayed marker would shift the source's offsets.
    let mut is_possible = !topic.is_producing.get()
        && !world.setup.replays
        && status.partitions.len() == targets.len();
    for (one, target) in status.partitions.iter().zip(targets) {
        is_possible &=
            one.failover.is_none() && one.cutover == Some(connection.latest(target).await?);
    }
    if !is_possible || topic.was_reversed.replace(true) {
        return Ok(());
    }
    sleep(world.below(2_000)).await;
    admin::change(world, topics, Operation::Reverse { finish: false }).await?;
    sleep(world.below(6_000)).await;
    admin::change(world, topics, Operation::Reverse { finish: true }).await?;
    wait_for(world, topic, Phase::Mirroring).await?;
    world.note(format!("mirror: {} has failed back", topic.name));
    world.counts.borrow_mut().mirror.failbacks += 1;
    topic.producer_stops_at.set(None);
    Ok(())
}

/// The new log start offset may be in a gap, in a batch, in a transaction, or the log's end.
pub(super) async fn trim(world: &World, topic: &Topic) -> io::Result<()> {
    if topic.is_compacted || topic.may_cut_over.get() {
        return Ok(());
    }
    let (mut connection, target) = (source::connect().await?, topic.pick_target(world));
    let end = connection.latest(target).await?;
    let before = if world.one_in(6) { end } else { world.below(end.unsigned_abs()).cast_signed() };
    let is_copied = topic.partition(target).borrow().seen.range(before - 1..).next().is_some();
    let trimmed_before = before.max(topic.partition(target).borrow().trimmed_before);
    topic.partition(target).borrow_mut().trimmed_before = trimmed_before;
    topic.may_be_overtaken.update(|may| may || !is_copied);
    world.note(format!("trim {}-{} on the source before {before}", topic.name, target.partition));
    check_code(connection.delete_records(target, before).await?)
}

async fn grow(world: &World, topic: &Topic) -> io::Result<()> {
    let mut connection = source::connect().await?;
    if topic.may_cut_over.get() || topic.has_grown.get() {
        return Ok(());
    }
    let wanted = CreatePartitionsTopic::default()
        .with_name(TopicName(text(topic.name)))
        .with_count(2)
        .with_assignments(None);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![wanted]).with_timeout_ms(3_000);
    let response = connection.call(2, &request, TIMEOUT).await?;
    response.results.iter().try_for_each(|one| check_code(ErrorCode::from_code(one.error_code)))?;
    world.note(format!("grow {} on the source", topic.name));
    topic.has_grown.set(true);
    Ok(())
}
