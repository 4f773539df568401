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
        .used("How long a write waits for the end of its producer's last transaction."),
    broker("add.partitions.to.txn.retry.backoff.ms", Int)
        .default("20")
        .at_least(1)
        .high()
        .used("The longest pause until it is looked again whether that transaction has ended."),
    broker("producer.id.expiration.check.interval.ms", Int)
        .default("600000")
        .at_least(1)
        .low()
        .internal()
        .used("How often expired producers are looked for."),
    broker("producer.id.expiration.ms", Int)
        .default("86400000")
        .at_least(1)
        .low()
        .cluster_wide()
        .used("How long the state of a silent idempotent producer is kept."),
    broker("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int)
        .default("10000")
        .at_least(1)
        .low()
        .used(
            "How often transactions that ran longer than their timeout are looked for, \
             and aborted.",
        ),
    broker("transaction.max.timeout.ms", Int)
        .default("900000")
        .at_least(1)
        .high()
        .used("The longest time that a transaction may be open."),
    broker("transaction.partition.verification.enable", Boolean)
        .default("true")
        .low()
        .cluster_wide()
        .used("Whether leaders ask the coordinator about partitions that older clients add to transactions themselves."),
    broker("transaction.remove.expired.transaction.cleanup.interval.ms", Int)
        .default("3600000")
        .at_least(1)
        .low()
        .used("How often expired transactional ids are looked for."),
    broker("transaction.state.log.load.buffer.size", Int)
        .default("5242880")
        .at_least(1)
        .high()
        .ignored(reason::COORDINATOR_BATCHING),
    broker("transaction.state.log.min.isr", Int)
        .default("2")
        .at_least(1)
        .high()
        .used("`min.insync.replicas` of `__transaction_state`; at most its replicas."),
    broker("transaction.state.log.num.partitions", Int)
        .default("50")
        .at_least(1)
        .high()
        .used("Partitions of `__transaction_state`, when it is created."),
    broker("transaction.state.log.replication.factor", Short).default("3").at_least(1).high().used(
        "Replicas of `__transaction_state`, when it is created; fewer while there \
             are fewer brokers.",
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
        .used("How long a transactional id is known that nobody uses."),
];
