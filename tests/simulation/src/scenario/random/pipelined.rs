//! A producer that is not idempotent, and sends many batches before it reads a response. It never retries.
//!
//! A leader that is cut off is then left with many uncommitted batches.

use std::io;
use std::rc::Rc;

use super::admin::check_code;
use super::clients::{REQUEST_TIMEOUT, connect_to_leader};
use super::ledger::Transaction;
use super::records::Writer;
use super::topics::Partition;
use super::world::{World, now, sleep};
use crate::client::Connection;

pub(super) async fn run(world: Rc<World>, partition: Rc<Partition>) {
    let mut connection = None;
    loop {
        sleep(1 + world.below(4 * partition.spec.pause_max.unwrap_or(0).max(500))).await;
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
    let mut sent = Vec::new();
    for _ in 0..=world.below(partition.spec.pipelined_max) {
        let value = world.next_value();
        partition.ledger.borrow_mut().send(value, producer, Transaction::None);
        let batch = partition.encode(&[value], Writer::Plain, now())?;
        leader.send_batch(partition.target(), batch).await?;
        sent.push(value);
    }
    for value in sent {
        let (code, offset) = leader.receive_ack(REQUEST_TIMEOUT).await?;
        check_code(code)?;
        partition.acknowledge(world, &[value], offset);
    }
    Ok(())
}
