//! Retention by time and the expiry of producers: the settings, and the check that both happen.
//!
//! The ledger excuses only old records before the log's start. In these runs, clocks jump only when the
//! check of the tables advances them all.

use std::io::{self, Error, ErrorKind};

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::{DescribeProducersRequest, TopicName};
use ottla_protocol::ErrorCode;

use super::features::Feature;
use super::topics::Partition;
use super::world::{World, now, sleep};
use super::{admin, clients};
use crate::client::{Connection, Target, text};

/// The shortest `log.retention.ms`. Other brokers have up to twice as much.
const RETENTION: u64 = 10_000;
const PRODUCER_EXPIRY: u64 = 8_000;
/// `delivery.timeout.ms`. As in Kafka, a retry after the producer has expired would be a duplicate.
pub(super) const DELIVERY_TIMEOUT: u64 = PRODUCER_EXPIRY / 2;
const TIMEOUT: u64 = 2 * RETENTION + 15_000;

pub(super) fn settings(seed: u64) -> [String; 7] {
    [
        // The ledger knows when a record was sent, which is before its append.
        "log.message.timestamp.type=LogAppendTime".to_owned(),
        format!("log.retention.ms={}", RETENTION + seed % RETENTION),
        "log.retention.check.interval.ms=1100".to_owned(),
        format!("producer.id.expiration.ms={PRODUCER_EXPIRY}"),
        "producer.id.expiration.check.interval.ms=900".to_owned(),
        format!("transactional.id.expiration.ms={PRODUCER_EXPIRY}"),
        "transaction.remove.expired.transaction.cleanup.interval.ms=1300".to_owned(),
    ]
}

/// Tells the ledger which records are old enough for retention.
pub(super) fn update_ledger(world: &World, partition: &Partition) {
    if world.setup.has(Feature::Expiry) && partition.spec.has_retention() {
        let old_until = old_until(now(), &world.clock_advances.borrow());
        partition.ledger.borrow_mut().expire(world.last_value_at(old_until));
    }
}

/// A jump of the wall clocks, which adds `millis` to the age of every record from before `at`.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClockAdvance {
    pub at: u64,
    pub millis: u64,
}

/// The latest time whose records have reached the age of [`RETENTION`] on the wall clocks.
fn old_until(now: u64, advances: &[ClockAdvance]) -> u64 {
    advances.iter().rev().fold(now.saturating_sub(RETENTION), |until, advance| {
        until.max(advance.at.min(until + advance.millis))
    })
}

/// While no client writes, all records and producers must expire. The producers then continue.
pub(super) async fn check(world: &World) {
    if !world.setup.has(Feature::Expiry) {
        return;
    }
    let deadline = now() + TIMEOUT;
    for partition in world.partitions() {
        while let Err(error) = check_expired(world, &partition).await {
            if now() > deadline {
                return world.fail("progress-expiry", format!("{}: {error}", partition.name));
            }
            sleep(2_000).await;
        }
    }
    world.note("all records and producers have expired");
    clients::check_final_state(world).await;
}

async fn check_expired(world: &World, partition: &Partition) -> io::Result<()> {
    let mut leader = clients::connect_to_leader(world, partition).await?;
    let (start, last) = (leader.earliest(partition.target()).await?, partition.last_offset.get());
    if partition.spec.has_retention() && start <= last {
        return Err(Error::other(format!("offsets {start} to {last} remain")));
    }
    // A lost decision leaves its transaction open.
    match producers(&mut leader, partition.target())
        .await?
        .iter()
        .find(|one| one.current_txn_start_offset < 0)
    {
        Some(producer) => Err(Error::other(format!("{producer:?} remains"))),
        None => Ok(()),
    }
}

pub(super) async fn producers(
    replica: &mut Connection,
    target: Target<'_>,
) -> io::Result<Vec<ProducerState>> {
    let topic = TopicRequest::default()
        .with_name(TopicName(text(target.topic)))
        .with_partition_indexes(vec![target.partition]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let response = replica.call(0, &request, admin::TIMEOUT).await?;
    let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
    let result = results.next().ok_or(ErrorKind::UnexpectedEof)?;
    admin::check_code(ErrorCode::from_code(result.error_code))?;
    Ok(result.active_producers.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_advance_ages_earlier_records_by_its_length_only() {
        let old_until = |advances: &[(u64, u64)]| {
            let advances: Vec<_> =
                advances.iter().map(|&(at, millis)| ClockAdvance { at, millis }).collect();
            old_until(50_000, &advances)
        };
        assert_eq!(old_until(&[]), 40_000);
        assert_eq!(old_until(&[(48_000, 3_000)]), 43_000);
        assert_eq!(old_until(&[(45_000, 1_000), (48_000, 3_000)]), 44_000);
        assert_eq!(old_until(&[(48_000, 3_600_000)]), 48_000);
        assert_eq!(old_until(&[(30_000, 3_600_000)]), 40_000);
    }
}
