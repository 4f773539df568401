//! Recognizes dead bootstrap addresses that belong to no broker. Clients skip such an address.
//!
//! Invariant: its step still counts as failed, so that scripts see it in the exit code.

use ottla_client::Client;
use ottla_client::metadata::ClusterView;

use super::{Outcome, Step};
use crate::balancer;

fn is_dead_address(step: &Step) -> bool {
    step.result == Outcome::Failed && matches!(step.step, "dns" | "tcp")
}

/// Marks the dead bootstrap addresses as stale, if every broker was reached at another address.
pub(super) async fn mark(client: &Client, view: &ClusterView, steps: &mut [Step]) {
    let is_dead_broker = |step: &Step| step.step == "advertised" && step.result == Outcome::Failed;
    if !steps.iter().any(is_dead_address)
        || steps.iter().any(is_dead_broker)
        || !lists_every_broker(client, view).await
    {
        return;
    }
    for step in steps.iter_mut().filter(|step| is_dead_address(step)) {
        step.is_stale = true;
        step.fix = Some(format!(
            "no broker of this cluster advertises {}: correct it in bootstrap.servers or -b, or \
             remove it",
            step.target
        ));
    }
}

/// Metadata omits a stopped broker, to which a dead address may belong.
async fn lists_every_broker(client: &Client, view: &ClusterView) -> bool {
    let is_listed = |id: &i32| view.brokers.iter().any(|broker| broker.id == *id);
    let mut partitions = view.topics.iter().flat_map(|topic| &topic.partitions);
    if !partitions.all(|partition| partition.replicas.iter().all(is_listed)) {
        return false;
    }
    let Ok(report) = balancer::report(client).await else { return false };
    report.is_none_or(|report| report.brokers.iter().all(|broker| is_listed(&broker.id)))
}

pub(super) fn verdict(stale: &[&Step]) -> String {
    let addresses: Vec<&str> = stale.iter().map(|step| step.target.as_str()).collect();
    let (noun, verb) = if stale.len() == 1 { ("address", "is") } else { ("addresses", "are") };
    let list = addresses.join(", ");
    format!("clients can work with this cluster, but the bootstrap {noun} {list} {verb} stale")
}
