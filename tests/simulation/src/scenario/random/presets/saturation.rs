//! The presets in which bulk producers fill three disks, or one partition fills its leader's link.
//!
//! They check that background work keeps up, and that no remedy costs more than its problem. Odd seeds have
//! disks with a token bucket, and even ones a constant rate.

use std::cell::Cell;
use std::io::{self, Error, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::{Timestamp, TopicPartition};
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
use tokio::task::spawn_local;

use crate::client::Target;
use crate::delays::threads::wait_until_no_lock_is_held;
use crate::scenario::random::admin::{self, PartitionView, check_code, connect_to};
use crate::scenario::random::faults::{
    self, BULK_BUCKET, BULK_RATE, BULK_SLOW, FOREVER, FaultKind,
};
use crate::scenario::random::world::{World, now, retry, sleep};

pub(super) const SETTINGS: &str = "broker.session.timeout.ms=9000 replica.lag.time.max.ms=30000 \
    log.cleaner.backoff.ms=1000 log.segment.delete.delay.ms=1000";
const TARGET: Target<'static> = Target { topic: "bulk", partition: 0 };
/// The first number fills a disk without waiting in its queue, and the second does not.
const PRODUCERS: [usize; 2] = [16, 64];
const KEYS: u8 = 4;
/// A batch with one such value for each key is heavy.
const VALUE_BYTES: usize = 12_000;
const SEGMENT_BYTES: u64 = 2 << 20;
const TIMEOUT: u64 = 35_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Case {
    ReturningFollower,
    SlowFollower,
    CompactedTable,
    HotPartition,
}

/// What the producers have seen.
#[derive(Default)]
struct Load {
    bytes: Cell<u64>,
    longest_wait: Cell<u64>,
    is_stopped: Cell<bool>,
}

impl Load {
    /// Sends `batch` to the current leader again and again, with `pause` milliseconds in between.
    async fn produce(self: Rc<Self>, batch: Bytes, pause: u64) {
        for node in (1..=3).cycle().take_while(|_| !self.is_stopped.get()) {
            let _moved = self.produce_until_error(node, &batch, pause).await;
            sleep(100).await;
        }
    }

    async fn produce_until_error(&self, node: i32, batch: &Bytes, pause: u64) -> io::Result<()> {
        let mut connection = connect_to(node).await?;
        while !self.is_stopped.get() {
            let sent = now();
            connection.send_batch(TARGET, batch.clone()).await?;
            let response = connection.receive_ack(Duration::from_millis(TIMEOUT)).await;
            self.longest_wait.update(|longest| longest.max(now() - sent));
            check_code(response?.0)?;
            self.bytes.update(|bytes| bytes + batch.len() as u64);
            sleep(pause).await;
        }
        Ok(())
    }

    /// The bytes a second of the next `millis`.
    async fn rate(&self, millis: u64) -> u64 {
        let before = self.bytes.get();
        sleep(millis).await;
        (self.bytes.get() - before) * 1_000 / millis
    }
}

fn batch(value_bytes: usize) -> io::Result<Bytes> {
    let mut batch = BatchBuilder::new(Compression::NONE);
    let value = vec![7; value_bytes];
    for key in 0..KEYS {
        let record = NewRecord::at(Timestamp(1_700_000_000_000));
        let record = NewRecord { key: Some(&[key]), value: Some(&value), ..record };
        batch.push(record).map_err(Error::other)?;
    }
    batch.build().map_err(Error::other)
}

async fn partition(world: &World) -> io::Result<PartitionView> {
    let view = admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?;
    view.find(TARGET).filter(|one| one.leader > 0).cloned().ok_or_else(|| Error::other("no leader"))
}

async fn await_in_sync(world: &World, timeout: u64) -> io::Result<PartitionView> {
    retry(timeout, async || {
        let view = partition(world).await?;
        (view.isr.len() == 3).then_some(view).ok_or_else(|| Error::other("a replica lags"))
    })
    .await
}

pub(super) async fn run(world: &World, case: Case, seed: u64) -> io::Result<()> {
    let policy = if case == Case::CompactedTable { "compact" } else { "delete" };
    let configs =
        [("cleanup.policy", policy.to_owned()), ("segment.bytes", SEGMENT_BYTES.to_string())];
    check_code(connect_to(1).await?.create_topic(TARGET.topic, (1, 3), &configs).await?)?;
    await_in_sync(world, TIMEOUT).await?;
    let load = Rc::new(Load::default());
    if case == Case::HotPartition {
        spawn_local(Rc::clone(&load).produce(batch(100)?, 200));
    } else {
        let level = if seed % 2 == 1 { BULK_BUCKET } else { BULK_RATE };
        for node in world.members() {
            faults::start_exactly(world, FaultKind::LimitedDisk, (node, node), level, FOREVER);
        }
        for _ in 0..PRODUCERS[usize::from(case != Case::ReturningFollower || seed % 4 >= 2)] {
            spawn_local(Rc::clone(&load).produce(batch(VALUE_BYTES)?, 0));
        }
    }
    match case {
        Case::ReturningFollower => restart_follower(world, &load).await?,
        Case::SlowFollower => slow_follower_down(world, &load).await?,
        Case::CompactedTable => watch_table(world, &load).await,
        Case::HotPartition => follow_leader(world).await?,
    }
    load.is_stopped.set(true);
    faults::end(world, |_| true);
    await_in_sync(world, TIMEOUT).await.map(drop)
}

/// Lets the load settle. Returns its rate, and a follower.
async fn measure(world: &World, load: &Load) -> io::Result<(u64, i32)> {
    sleep(8_000).await;
    load.longest_wait.set(0);
    let rate = load.rate(8_000).await;
    Ok((rate, partition(world).await?.leader % 3 + 1))
}

async fn restart_follower(world: &World, load: &Load) -> io::Result<()> {
    let (before, follower) = measure(world, load).await?;
    faults::start(world, FaultKind::Kill, follower, 8_000);
    sleep(8_000).await;
    let returned_at = now();
    if await_in_sync(world, 45_000).await.is_err() {
        world.fail("progress-catch-up", "a follower does not gain on the producers");
        return Ok(());
    }
    world.note(format!("n{follower} is in sync after {} ms", now() - returned_at));
    sleep(4_000).await;
    let after = load.rate(10_000).await;
    if after < before * 3 / 4 {
        world.fail("progress-producers", format!("{before} bytes a second stay at {after}"));
    }
    Ok(())
}

async fn slow_follower_down(world: &World, load: &Load) -> io::Result<()> {
    let (before, follower) = measure(world, load).await?;
    faults::start_exactly(world, FaultKind::LimitedDisk, (follower, follower), BULK_SLOW, FOREVER);
    let after = load.rate(25_000).await;
    let wait = load.longest_wait.get();
    let result = format!("{before} bytes a second became {after}, and a write waited {wait} ms");
    if after < before * 3 / 4 || wait > 5_000 {
        world.fail("progress-producers", &result);
    }
    world.note(result);
    retry(TIMEOUT, async || match partition(world).await?.isr.contains(&follower) {
        true => Err(Error::other("a slow follower stays in the ISR")),
        false => Ok(()),
    })
    .await
}

async fn watch_table(world: &World, load: &Load) {
    let rate = load.rate(40_000).await;
    wait_until_no_lock_is_held().await;
    let name = TopicPartition::new(TARGET.topic, TARGET.partition);
    for node in world.members() {
        let replicas = world.machine(node).replicas.borrow().upgrade();
        let size = replicas.and_then(|all| all.partition(&name)?.size_and_appended_bytes());
        let result =
            format!("at {rate} bytes a second, n{node} has {size:?} of its appended bytes");
        if size.is_none_or(|(size, appended)| size > 8 * SEGMENT_BYTES || appended < 3 * size) {
            world.fail("progress-compaction", &result);
        }
        world.note(result);
    }
}

/// The leader's network is slow, wherever the leader is.
async fn follow_leader(world: &World) -> io::Result<()> {
    let began = now();
    let mut slow = None;
    while now() - began < 90_000 {
        if let Ok(PartitionView { leader, .. }) = partition(world).await
            && slow.replace(leader) != Some(leader)
        {
            faults::end(world, |_| true);
            faults::start_exactly(world, FaultKind::SlowNetwork, (leader, leader), 2, FOREVER);
            if now() - began > 45_000 {
                world.fail("progress-leaders", "the leaders still follow their load around");
                return Ok(());
            }
        }
        sleep(500).await;
    }
    let risks = admin::report(world).await.ok_or(ErrorKind::HostUnreachable)?.risks;
    let is_named = risks.iter().any(|risk| {
        risk.task.as_deref() == Some("hot_partition")
            && risk.topic.as_deref() == Some(TARGET.topic)
            && risk.message.contains("100 % of its clients' bytes")
    });
    is_named.then_some(()).ok_or_else(|| Error::other(format!("health omits the cause: {risks:?}")))
}
