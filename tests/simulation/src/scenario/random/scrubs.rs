//! Requests scrubber passes and waits for them, as `ottla cluster scrub` does.
//!
//! A pass over many small segments takes seconds. Until it ends, a report without damage says nothing.

use std::collections::BTreeSet;

use ottla_balancer::BrokerReport;
use ottla_balancer::admin::ClusterRequest;

use super::world::{World, now, sleep};
use super::{actions, admin};

const TIMEOUT: u64 = 180_000;

/// A broker that is still in a requested pass continues that one.
pub(super) async fn request(world: &World, brokers: &[i32]) {
    for broker in brokers {
        actions::administer(world, &ClusterRequest::Scrub { broker: *broker }).await.ok();
    }
}

/// Waits until each broker has been idle once. Periodic passes may keep them from being idle together.
pub(super) async fn await_end(world: &World, brokers: &[i32]) {
    let deadline = now() + TIMEOUT;
    let is_idle = |one: &BrokerReport| one.scrub.is_some_and(|it| it.verified_bytes.is_none());
    let mut busy = BTreeSet::from_iter(brokers.iter().copied());
    while !busy.is_empty() {
        if now() > deadline {
            return world.fail("progress-scrub", format!("the passes of {busy:?} do not end"));
        }
        sleep(500).await;
        let Some(report) = admin::report(world).await else { continue };
        busy.retain(|id| report.brokers.iter().any(|one| one.id == *id && !is_idle(one)));
    }
}
