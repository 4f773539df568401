//! Checks that health reports a task that keeps failing, and that every such report ends with its cause.

use ottla_balancer::Risk;
use ottla_object_store::memory::Faults;

use super::features::Feature;
use super::world::{World, now, sleep};
use super::{admin, clients};

/// The longest grace period and retry interval together. A rejected delete is retried after five minutes.
const TIMEOUT: u64 = 360_000;
/// These describe what the operator asked for, and end only when that changes.
const LASTING: [&str; 2] = ["failed_move", "topic_config"];

/// The store denies deletes while a compacted topic gets new versions of its backup.
pub(super) async fn deny_deletes(world: &World) -> Option<()> {
    world.setup.has(Feature::DeniedDeletes).then_some(())?;
    let topic = world.setup.topics.iter().find(|topic| topic.is_compacted())?;
    let config = [("ottla.remote.copy.max.lag.ms", "10000")];
    admin::set_configs(world, Some(&topic.name), &config).await.ok()?;
    world.note("fault: the store denies deletes");
    world.bucket.set_faults(Faults { denies_deletes: true, ..Faults::default() });
    let is_expected = |risk: &Risk| {
        risk.task.as_deref() == Some("backup_pruning") && risk.message.contains("is denied")
    };
    // The last write comes long before the report, so that only the broker's retries can end it.
    for _ in 0..3 {
        clients::probe(world, 10_000).await;
        sleep(10_000).await;
    }
    expect(world, "the denied deletes", |risks| risks.iter().any(is_expected)).await;
    world.bucket.heal();
    Some(())
}

/// For a healthy cluster, in which no task has a reason to fail.
pub(super) async fn check_cleared(world: &World) {
    if world.faults.borrow().is_empty() {
        expect(world, "no failing task", <[Risk]>::is_empty).await;
    }
}

async fn expect(world: &World, what: &str, is_met: impl Fn(&[Risk]) -> bool) {
    let deadline = now() + TIMEOUT;
    loop {
        let mut risks = admin::report(world).await.map(|report| report.risks);
        if let Some(risks) = &mut risks {
            risks.retain(|risk| risk.task.as_deref().is_some_and(|task| !LASTING.contains(&task)));
            if is_met(risks) {
                return world.note(format!("health reports {what}"));
            }
        }
        if now() > deadline {
            let found = risks.map(|all| Vec::from_iter(all.into_iter().map(|risk| risk.message)));
            return world
                .fail("truth-tasks", format!("expected {what} in health, found {found:?}"));
        }
        sleep(2_000).await;
    }
}
