//! Starts, redirects and cancels moves, and checks that a cancelled one ends on the original replicas.
//!
//! The check needs every assignment that a partition had. So it is skipped once the balancer may move
//! replicas, and after requests that overlapped or had an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::rc::Rc;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest,
};
use ottla_protocol::ErrorCode;

use super::actions::Action;
use super::admin::{self, PartitionView, TIMEOUT};
use super::world::{World, sleep};
use crate::client::Connection;

type Replicas = BTreeSet<i32>;

/// What the accepted requests say about one partition's replicas.
#[derive(Debug)]
pub(super) struct MoveHistory {
    /// The assignments to which a cancellation may return. A redirected move may have ended just before.
    originals: Vec<Replicas>,
    /// `None` before the first move and after a cancellation.
    target: Option<Replicas>,
    in_flight: usize,
    is_uncertain: bool,
}

impl MoveHistory {
    pub(super) fn new(replicas: &[i32]) -> Self {
        let originals = vec![replicas.iter().copied().collect()];
        Self { originals, target: None, in_flight: 0, is_uncertain: false }
    }

    fn accept(&mut self, target: Option<&[i32]>) {
        let previous = self.target.take();
        if let Some(target) = target {
            self.originals.extend(previous);
            self.target = Some(target.iter().copied().collect());
        }
    }

    /// Checks the replicas of a partition that is not moving, and resets the history to them.
    fn settle(&mut self, replicas: &[i32]) -> Result<(), String> {
        if self.is_uncertain || self.in_flight > 0 {
            return Ok(());
        }
        let past = std::mem::replace(self, Self::new(replicas));
        let expected = past.target.map_or(past.originals, |target| vec![target]);
        match expected.contains(&self.originals[0]) {
            true => Ok(()),
            false => Err(format!("ended on {replicas:?} instead of one of {expected:?}")),
        }
    }
}

/// The number of target replicas of each partition that is moving.
pub(super) async fn list(connection: &mut Connection) -> io::Result<BTreeMap<String, usize>> {
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    let response = connection.call(0, &request, TIMEOUT).await?;
    admin::check_code(ErrorCode::from_code(response.error_code))?;
    let mut moving = BTreeMap::new();
    for topic in &response.topics {
        for one in &topic.partitions {
            let name = format!("{}-{}", topic.name.0, one.partition_index);
            moving.insert(name, one.replicas.len() - one.removing_replicas.len());
        }
    }
    Ok(moving)
}

/// Checks the partitions whose moves have ended. No action may be running.
pub(super) async fn check_ended(world: &World) -> Option<()> {
    if world.balancer_may_move.get() || !world.faults.borrow().is_empty() {
        return None;
    }
    let mut connection = admin::connect(world).await.ok()?;
    let moving = list(&mut connection).await.ok()?;
    // The broker may learn of a move's end after the controller.
    sleep(300).await;
    let view = admin::view(&mut connection).await.ok()?;
    for partition in world.partitions().iter().filter(|one| !moving.contains_key(&one.name)) {
        if let Err(message) =
            partition.moves.borrow_mut().settle(&partition.find_in(&view)?.replicas)
        {
            world.fail("safety-assignment", format!("{} {message}", partition.name));
        }
    }
    Some(())
}

/// A redirection or cancellation that finds no move starts one, and follows it after a random delay.
pub(super) async fn run(world: &Rc<World>, action: Action) -> io::Result<()> {
    let mut connection = admin::connect(world).await?;
    let moving = list(&mut connection).await?;
    let mut all = admin::view(&mut connection).await?;
    super::topics::start_clients(world, &all);
    let needs_move = matches!(action, Action::Redirect | Action::Cancel);
    if needs_move && !moving.is_empty() {
        all.partitions.retain(|one| moving.contains_key(&one.name));
    }
    let view = world.pick_partition(&all.partitions).ok_or(ErrorKind::NotFound)?;
    let factor = match action {
        Action::ChangeFactor => 1 + world.below(5) as usize,
        _ => moving.get(&view.name).copied().unwrap_or(view.replicas.len()),
    };
    if needs_move && moving.is_empty() {
        reassign(world, &view, Some(&draw_replicas(world, &view, factor))).await?;
        sleep(world.below(world.pick(&[100, 500, 1_500]).unwrap_or(0))).await;
    }
    let target = (action != Action::Cancel).then(|| draw_replicas(world, &view, factor));
    reassign(world, &view, target.as_deref()).await
}

/// Any brokers, or as many new ones as possible. They may be down.
pub(super) fn draw_replicas(world: &World, view: &PartitionView, factor: usize) -> Vec<i32> {
    let (mut brokers, prefers_new) = (world.members(), world.one_in(2));
    brokers
        .sort_by_cached_key(|id| (prefers_new && view.replicas.contains(id), world.below(1_000)));
    brokers.truncate(factor);
    brokers
}

/// Without a target, cancels the partition's move.
pub(super) async fn reassign(
    world: &World,
    view: &PartitionView,
    target: Option<&[i32]>,
) -> io::Result<()> {
    let wanted = ReassignablePartition::default()
        .with_partition_index(view.index)
        .with_replicas(target.map(|ids| ids.iter().copied().map(BrokerId).collect()));
    let topic =
        ReassignableTopic::default().with_name(view.topic_name()).with_partitions(vec![wanted]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(3_000)
        .with_topics(vec![topic]);
    let mut connection = admin::connect(world).await?;
    let (before, changed_at) = (world.partition(view), world.changed_at.get());
    before.iter().for_each(|partition| partition.moves.borrow_mut().in_flight += 1);
    let response = connection.call(0, &request, TIMEOUT).await;
    let code = response.map_or(ErrorCode::RequestTimedOut, |response| {
        let result = response.responses.iter().flat_map(|topic| &topic.partitions).next();
        ErrorCode::from_code(result.map_or(response.error_code, |one| one.error_code))
    });
    world.note(match target {
        Some(target) => format!("move {view} to {target:?}: {code:?}"),
        None => format!("cancel the move of {}: {code:?}", view.name),
    });
    before.iter().for_each(|partition| partition.moves.borrow_mut().in_flight -= 1);
    if let Some(partition) = world.partition(view) {
        let mut moves = partition.moves.borrow_mut();
        let is_recreated = before.is_none_or(|before| before.is_deleted.get());
        moves.is_uncertain |= moves.in_flight > 0 || is_recreated || world.setup.replays;
        // After a failover a broker repeats the request, whose first attempt may have succeeded.
        let was_sent_once =
            changed_at == world.changed_at.get() && world.faults.borrow().is_empty();
        match code {
            ErrorCode::None => moves.accept(target),
            ErrorCode::NoReassignmentInProgress if was_sent_once => {}
            ErrorCode::InvalidReplicaAssignment => {}
            _ => moves.is_uncertain = true,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_move_must_end_on_the_original_replicas() {
        let ends_on = |replicas: &[i32]| {
            let mut history = MoveHistory::new(&[1, 2, 3]);
            history.accept(Some(&[1, 2, 4]));
            history.accept(Some(&[1, 2, 5]));
            history.accept(None);
            history.settle(replicas).is_ok()
        };
        assert!(ends_on(&[3, 1, 2]));
        assert!(!ends_on(&[1, 2, 3, 4]));
        assert!(!ends_on(&[1, 2, 5]));
    }
}
