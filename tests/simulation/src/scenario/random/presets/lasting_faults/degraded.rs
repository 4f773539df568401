//! The lasting faults in which nothing is broken: all brokers suffer alike, or one is much slower.
//!
//! They check which leaders move. `check::liveness` checks the clients' waits.

use std::io::{self, ErrorKind};

use ottla_balancer::RiskKind;

use super::{FAILOVER_BOUND, ensure, set_bound};
use crate::applications::TOPIC;
use crate::scenario::random::admin::{self, PartitionView};
use crate::scenario::random::faults::{self, FOREVER, FaultKind};
use crate::scenario::random::shared_faults;
use crate::scenario::random::world::{World, now, retry, sleep};

/// A slow broker leads nothing after the first time, and has its leaders back the second after its recovery.
const LEAVE_BOUND: u64 = 10_000;
const RETURN_BOUND: u64 = 25_000;

async fn partitions(world: &World) -> io::Result<Vec<PartitionView>> {
    let mut all = admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?.partitions;
    all.retain(|partition| partition.topic == TOPIC);
    Ok(all)
}

/// Fails the run if a partition that `may_move` excludes has another epoch than `before`.
async fn check_epochs(
    world: &World,
    before: &[PartitionView],
    may_move: impl Fn(&PartitionView) -> bool,
) -> io::Result<()> {
    for now in partitions(world).await? {
        let was = before.iter().find(|was| was.name == now.name && !may_move(was));
        if let Some(was) = was.filter(|was| was.epoch != now.epoch) {
            world.fail("elections", format!("a needless election made {was} into {now}"));
        }
    }
    Ok(())
}

/// The fault comes three times. No leader changes, and clients go on soon after each end.
pub(super) async fn strike_all(world: &World, kind: FaultKind) -> io::Result<()> {
    let before = partitions(world).await?;
    for _ in 0..3 {
        set_bound(world, None);
        shared_faults::start(world, kind, 2, FOREVER);
        sleep(world.pick(&shared_faults::DURATIONS).unwrap_or_default()).await;
        faults::end(world, |_| true);
        set_bound(world, Some(FAILOVER_BOUND));
        sleep(FAILOVER_BOUND + 500).await;
    }
    check_epochs(world, &before, |_| false).await
}

/// The victim gives up its leaders, health names it and the cause, and the balancer returns them.
pub(super) async fn slow_down(world: &World, kind: FaultKind, victim: i32) -> io::Result<()> {
    let before = partitions(world).await?;
    let leads =
        async || Ok::<_, io::Error>(partitions(world).await?.iter().any(|it| it.leader == victim));
    ensure(leads().await?, "the victim leads nothing")?;
    faults::start_exactly(world, kind, (victim, victim), 2, FOREVER);
    sleep(LEAVE_BOUND).await;
    ensure(!leads().await?, "a slow broker still leads")?;
    check_epochs(world, &before, |partition| partition.leader == victim).await?;
    let risks = admin::report(world).await.ok_or(ErrorKind::HostUnreachable)?.risks;
    let slow = Vec::from_iter(risks.iter().filter(|risk| risk.kind == RiskKind::SlowBroker));
    let cause = if kind == FaultKind::SlowSyncs { "its disk" } else { "its network" };
    let is_named =
        matches!(slow[..], [one] if one.broker == Some(victim) && one.message.contains(cause));
    ensure(is_named, &format!("health does not name n{victim} and {cause}: {slow:?}"))?;

    world.balancer_may_move.set(true);
    admin::set_configs(world, None, &[("ottla.balance", "on")]).await?;
    let moved = partitions(world).await?;
    sleep(LEAVE_BOUND).await;
    check_epochs(world, &moved, |_| false).await?;
    faults::end(world, |_| true);
    let recovered_at = now();
    retry(RETURN_BOUND, async || ensure(leads().await?, "a recovered broker leads nothing"))
        .await?;
    world.note(format!("n{victim} leads again after {} ms", now() - recovered_at));
    Ok(())
}
