//! A producer that is not idempotent, never retries, and goes on sending while it has no response.
//!
//! A leader that is cut off is then left with many uncommitted batches.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::admin::check_code;
use super::clients::{REQUEST_TIMEOUT, connect_to_leader};
use super::ledger::Transaction;
use super::records::Writer;
use super::topics::Partition;
use super::world::{World, now, sleep};
use crate::client::Connection;

/// Shorter than a leader takes to notice that it is cut off.
const PAUSE_MAX: u64 = 800;
/// Longer than a healthy commit takes.
const LATE_MILLIS: u64 = 100;

pub(super) async fn run(world: Rc<World>, partition: Rc<Partition>) {
    let mut connection = None;
    loop {
        sleep(1 + world.below(PAUSE_MAX)).await;
        if partition.is_deleted.get() || world.finishing.get() {
            return;
        }
        if !world.quiet.get()
            && let Err(error) = write(&world, &partition, &mut connection).await
        {
            tracing::debug!(partition = partition.name, %error, "the pipelined batches fail");
            connection = None;
        }
    }
}

async fn write(
    world: &World,
    partition: &Partition,
    slot: &mut Option<Connection>,
) -> io::Result<()> {
    let leader = match slot {
        Some(connection) => connection,
        None => slot.insert(connect_to_leader(world, partition).await?),
    };
    // Only the batches of one connection keep their order, so the ledger takes them for a producer of their own.
    let producer = -world.next_value().cast_signed();
    let send = async |leader: &mut Connection| -> io::Result<u64> {
        let value = world.next_value();
        partition.ledger.borrow_mut().send(value, producer, Transaction::None);
        let batch = partition.encode(&[value], Writer::Plain, now())?;
        leader.send_batch(partition.target(), batch).await?;
        Ok(value)
    };
    let mut sent = vec![send(leader).await?];
    if !leader.has_response_within(Duration::from_millis(LATE_MILLIS)).await {
        for _ in 0..world.below(partition.spec.pipelined_max) {
            sent.push(send(leader).await?);
        }
    }
    for value in sent {
        let (code, offset) = leader.receive_ack(REQUEST_TIMEOUT).await?;
        check_code(code)?;
        partition.acknowledge(world, &[value], offset);
    }
    Ok(())
}
