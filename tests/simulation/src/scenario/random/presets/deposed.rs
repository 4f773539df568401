//! The presets in which the leader of an idle partition is replaced without learning of it, and is then asked
//! about a record that its successor has committed.

use std::io::{self, Error};
use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use crate::client::{Connection, Keys, Producer, Target, encode_batch};
use crate::scenario::random::admin::{check_code, connect_to};
use crate::scenario::random::faults::{self, FOREVER, FaultKind};
use crate::scenario::random::world::{World, retry, sleep};

const TARGET: Target<'static> = Target { topic: "sparse", partition: 0 };
const ROUNDS: usize = 3;
const TIMEOUT: u64 = 35_000;
/// Long enough for a replica to return, and for all leases to expire.
const IDLE_MILLIS: u64 = 5_000;

async fn create_topic(replicas: i32) -> io::Result<()> {
    let size = (1, i16::try_from(replicas).map_err(Error::other)?);
    retry(TIMEOUT, async || {
        match connect_to(1).await?.create_topic(TARGET.topic, size, &[]).await? {
            ErrorCode::TopicAlreadyExists => Ok(()),
            code => check_code(code),
        }
    })
    .await
}

/// The isolated leader takes a batch, and is asked for the end offset.
pub(super) async fn run(world: &World, replicas: i32) -> io::Result<()> {
    create_topic(replicas).await?;
    for _ in 0..ROUNDS {
        sleep(IDLE_MILLIS).await;
        let (leader, _) = write_to_any(world, &world.members()).await?;
        sleep(IDLE_MILLIS).await;
        let (mut writer, mut reader) = (connect_to(leader).await?, connect_to(leader).await?);
        faults::start(world, FaultKind::Isolate, leader, FOREVER);
        // It has no lease, and does not suspect its peers yet.
        sleep(600 + world.below(300)).await;
        send(world, &mut writer).await?;
        let others = Vec::from_iter(world.members().into_iter().filter(|node| *node != leader));
        let (successor, offset) = write_to_any(world, &others).await?;
        if let Ok(end) = reader.latest(TARGET).await
            && end <= offset
        {
            let text =
                format!("n{leader} reports the end {end} after n{successor} committed {offset}");
            world.fail("safety-stale-read", text);
        }
        faults::end(world, |_| true);
    }
    Ok(())
}

/// The leader pauses. It then reaches its follower again, but not the successor, whose claim would tell it.
pub(super) async fn return_replaced(world: &World) -> io::Result<()> {
    let cut_off = |node| {
        faults::start(world, FaultKind::NoOutbound, node, FOREVER);
        faults::start(world, FaultKind::BlockedPort, node, FOREVER);
    };
    create_topic(3).await?;
    sleep(IDLE_MILLIS).await;
    let (leader, _) = write_to_any(world, &world.members()).await?;
    sleep(IDLE_MILLIS).await;
    let mut reader = connect_to(leader).await?;
    cut_off(leader);
    // Its connections outlast this, so nothing is sent to it when they work again.
    sleep(2_000).await;
    let others = Vec::from_iter(world.members().into_iter().filter(|node| *node != leader));
    let (successor, offset) = write_to_any(world, &others).await?;
    faults::end(world, |_| true);
    cut_off(successor);
    for _ in 0..100 {
        // A consumer without leader epochs would reset its position.
        if reader.fetch(TARGET, offset + 1, 1_000).await?.error == ErrorCode::OffsetOutOfRange {
            let text = format!("n{leader} leads again after n{successor} committed {offset}");
            world.fail("safety-stale-leader", text);
        }
        sleep(20).await;
    }
    faults::end(world, |_| true);
    write_to_any(world, &world.members()).await.map(drop)
}

async fn send(world: &World, connection: &mut Connection) -> io::Result<()> {
    let producer = Producer { id: ProducerId(-1), epoch: ProducerEpoch(-1) };
    let batch = encode_batch(TARGET, &[world.next_value()], Keys::Without, producer, -1)?;
    connection.send_batch(TARGET, batch).await
}

/// Returns the node that acknowledged a record, and its offset.
async fn write_to_any(world: &World, nodes: &[i32]) -> io::Result<(i32, i64)> {
    retry(TIMEOUT, async || {
        for node in nodes {
            let mut connection = connect_to(*node).await?;
            send(world, &mut connection).await?;
            if let (ErrorCode::None, offset) =
                connection.receive_ack(Duration::from_secs(10)).await?
            {
                return Ok((*node, offset));
            }
        }
        Err(Error::other("no broker acknowledges a record"))
    })
    .await
}
