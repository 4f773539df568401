//! Broker config keys for transactions and idempotent producers, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Int, Short};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("add.partitions.to.txn.retry.backoff.max.ms", Int)
        .default("100")
        .at_least(0)
        .high()
        .used("How long a write waits for the producer's previous transaction to complete."),
    broker("add.partitions.to.txn.retry.backoff.ms", Int).default("20").at_least(1).high().used(
        "Maximum backoff between checks whether the producer's previous transaction has \
             completed.",
    ),
    broker("producer.id.expiration.check.interval.ms", Int)
        .default("600000")
        .at_least(1)
        .low()
        .internal()
        .used("Interval between checks for expired producer ids."),
    broker("producer.id.expiration.ms", Int)
        .default("86400000")
        .at_least(1)
        .low()
        .cluster_wide()
        .used("How long the state of an inactive idempotent producer is kept."),
    broker("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int)
        .default("10000")
        .at_least(1)
        .low()
        .used("Interval between checks that abort timed-out transactions."),
    broker("transaction.max.timeout.ms", Int)
        .default("900000")
        .at_least(1)
        .high()
        .used("Maximum transaction timeout that a producer may request."),
    broker("transaction.partition.verification.enable", Boolean)
        .default("true")
        .low()
        .cluster_wide()
        .used(
            "Whether a leader verifies with the transaction coordinator that a partition is in \
             the transaction; applies to older clients, which add partitions themselves.",
        ),
    broker("transaction.remove.expired.transaction.cleanup.interval.ms", Int)
        .default("3600000")
        .at_least(1)
        .low()
        .used("Interval between checks for expired transactional ids."),
    broker("transaction.state.log.load.buffer.size", Int)
        .default("5242880")
        .at_least(1)
        .high()
        .ignored(reason::COORDINATOR_BATCHING),
    broker("transaction.state.log.min.isr", Int)
        .default("2")
        .at_least(1)
        .high()
        .used("`min.insync.replicas` of `__transaction_state`, capped at its replication factor."),
    broker("transaction.state.log.num.partitions", Int)
        .default("50")
        .at_least(1)
        .high()
        .used("Number of partitions that `__transaction_state` is created with."),
    broker("transaction.state.log.replication.factor", Short).default("3").at_least(1).high().used(
        "Replication factor that `__transaction_state` is created with; lower while the cluster \
         has fewer brokers.",
    ),
    broker("transaction.state.log.segment.bytes", Int)
        .default("104857600")
        .at_least(1)
        .high()
        .used("Segment size of `__transaction_state`."),
    broker("transaction.two.phase.commit.enable", Boolean)
        .default("false")
        .low()
        .ignored(reason::TWO_PHASE_COMMIT),
    broker("transactional.id.expiration.ms", Int)
        .default("604800000")
        .at_least(1)
        .high()
        .used("How long an unused transactional id is kept before it expires."),
];
