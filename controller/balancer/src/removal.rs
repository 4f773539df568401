//! Checks whether removing brokers can finish, by planning the whole removal on a copy of the cluster.

use crate::cluster::{BrokerId, BrokerState, Cluster};
use crate::leaderless::add_leaderless_names;
use crate::plan::{Blocker, BlockerKind};
use crate::preview::converge;
use crate::settings::{Mode, Settings};
use crate::text;

/// Why brokers cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemovalError {
    #[error("broker {0} is not registered; `ottla cluster health` lists the brokers")]
    UnknownBroker(BrokerId),
    #[error("no broker would remain; add a broker first")]
    LastBroker,
    #[error(
        "{} has {replicas} replicas, but only {} would remain; add a broker first, or lower the \
         replication factor with `ottla partition move`",
        topic.as_ref().map_or_else(|| "a topic".to_owned(), |name| format!("topic {name}")),
        text::count(*remaining as u64, "broker")
    )]
    TooFewBrokers { topic: Option<String>, replicas: usize, remaining: usize },
    /// There is no room, no majority or no suitable rack.
    #[error("the removal could not finish: {}", .0.message)]
    Blocked(Blocker),
}

/// Checks that the other brokers can take over the replicas and votes of `brokers`, and of those that are
/// already leaving. Repeating an accepted removal always passes. Topics that `visible` rejects are not named.
///
/// # Errors
/// The first reason why the removal could not finish with the brokers that are up.
pub fn check_removal(
    cluster: &Cluster,
    settings: &Settings,
    brokers: &[BrokerId],
    visible: &dyn Fn(&str) -> bool,
) -> Result<(), RemovalError> {
    let (mut after, mut is_repeated) = (cluster.clone(), true);
    for &id in brokers {
        let broker = after.brokers.iter_mut().find(|broker| broker.id == id);
        let state = &mut broker.ok_or(RemovalError::UnknownBroker(id))?.state;
        is_repeated &= std::mem::replace(state, BrokerState::Leaving) == BrokerState::Leaving;
    }
    if is_repeated {
        return Ok(());
    }
    let remaining = after.remaining_brokers().count();
    if remaining == 0 {
        return Err(RemovalError::LastBroker);
    }
    let factors =
        cluster.partitions().map(|(topic, partition)| (topic, partition.target().count()));
    let too_wide = factors.filter(|(_, replicas)| *replicas > remaining);
    if let Some((topic, replicas)) = too_wide.max_by_key(|(_, replicas)| *replicas) {
        let topic = visible(&topic.name).then(|| topic.name.clone());
        return Err(RemovalError::TooFewBrokers { topic, replicas, remaining });
    }
    undo_stuck_moves(&mut after);
    // Every broker that is down counts as lost, so the removal does not rely on its return.
    let settings = Settings { mode: Mode::Off, absent_ms: 0, ..*settings };
    let mut blockers = converge(after, &settings, cluster.observed_since).blockers;
    add_leaderless_names(&mut blockers, cluster, &settings, visible);
    let blocker = blockers.into_iter().find(|blocker| blocker.kind != BlockerKind::Queued);
    blocker.map_or(Ok(()), |blocker| Err(RemovalError::Blocked(blocker)))
}

/// A preview assumes that running moves finish. One without a majority does not, and the balancer cancels its
/// own if the target stays down.
fn undo_stuck_moves(cluster: &mut Cluster) {
    let up = cluster.up();
    for partition in cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let Some(moving) = &partition.reassignment else { continue };
        let lacks_target =
            moving.reason.is_some() && moving.adding.iter().any(|id| !up.contains(id));
        if lacks_target
            || (partition.leader.is_none() && !partition.has_quorum_on(|id| up.contains(&id)))
        {
            partition.replicas = partition.original().collect();
            partition.reassignment = None;
        }
    }
}
