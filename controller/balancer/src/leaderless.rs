//! Explains why partitions without a leader cannot move, and names one for callers who may see its topic.

use crate::cluster::Cluster;
use crate::plan::{Blocker, BlockerKind};
use crate::settings::Settings;
use crate::text;

pub(crate) const EXPLANATION: &str = "there is no leader; if a replica's disk was emptied, run `ottla partition elect --unclean TOPIC`";

/// Adds a partition's name to each [`BlockerKind::NoLeader`]. Topics that `visible` rejects are not named.
pub fn add_leaderless_names(
    blockers: &mut [Blocker],
    cluster: &Cluster,
    settings: &Settings,
    visible: &dyn Fn(&str) -> bool,
) {
    for blocker in blockers.iter_mut().filter(|blocker| blocker.kind == BlockerKind::NoLeader) {
        let up = cluster.up();
        let found = cluster.partitions().find(|(topic, partition)| {
            partition.leaderless_ms >= settings.election_ms()
                && partition.has_quorum_on(|id| up.contains(&id))
                && blocker.broker.is_none_or(|id| partition.replicas.contains(&id))
                && visible(&topic.name)
        });
        let Some((topic, partition)) = found else { continue };
        let name = format!("{}:{}", topic.name, partition.index);
        let verb = if blocker.partitions > 1 { "and others have" } else { "has" };
        let named = format!(
            "{name} {verb} no leader; if a replica's disk was emptied, run \
             `ottla partition elect --unclean {}`",
            text::quote_last_argument(&name)
        );
        blocker.message = blocker.message.replace(EXPLANATION, &named);
    }
}
