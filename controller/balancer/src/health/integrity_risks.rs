//! Finds the risks of damaged records, and of a scrubber that has fallen behind.

use super::context::Context;
use super::fixes::{Fix, Problem};
use crate::cluster::{Broker, Millis};
use crate::integrity::RepairStatus;
use crate::report::{Risk, RiskKind, Severity};
use crate::text;

/// A pass is overdue after twice its interval, but not sooner than this.
const OVERDUE_MIN_MS: Millis = 86_400_000;

pub(super) fn damaged_records(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let worst = broker
        .damage
        .iter()
        .min_by_key(|range| (range.status, !(context.visible)(&range.topic)))?;
    let mut partitions: Vec<_> =
        broker.damage.iter().map(|range| (&range.topic, range.partition)).collect();
    partitions.dedup();
    let (name, place) = match (context.visible)(&worst.topic) {
        true => (
            format!("{}:{}", text::quote_last_argument(&worst.topic), worst.partition),
            format!("offset {} of {}-{}", worst.from, worst.topic, worst.partition),
        ),
        false => ("TOPIC".to_owned(), "one".to_owned()),
    };
    let preview = format!("ottla partition accept-loss --dry-run {name}");
    let (state, fix) = match worst.status {
        RepairStatus::Repairing => {
            ("is being repaired", Fix::new("check its disk, and wait", "ottla cluster health"))
        }
        _ if worst.topic == "__cluster_metadata" => (
            "waits for another node's copy, or for a snapshot",
            Fix::new("keep it running, and start all other nodes", "ottla cluster quorum"),
        ),
        RepairStatus::Waiting => (
            "waits for a replica with an intact copy",
            Fix::new(
                "start the partition's other brokers; if they are lost, see what is missing",
                preview,
            ),
        ),
        RepairStatus::NoIntactCopy => (
            "has no intact copy",
            Fix::new("restore the file from a backup, or accept the loss", preview),
        ),
    };
    let partitions = partitions.len() as u64;
    let message = format!(
        "it has damaged records in {}: {place} {state}",
        text::count(partitions, "partition")
    );
    let risk =
        Problem::warning(RiskKind::DamagedRecords, &format!("broker {}", broker.id), message)
            .with(fix);
    Some(Risk { severity: Severity::Error, partitions, ..risk })
}

pub(super) fn overdue_scrub(_: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let scrub = broker.scrub?;
    let age = scrub
        .age_ms
        .filter(|age| *age > scrub.interval_ms.saturating_mul(2).max(OVERDUE_MIN_MS))?;
    let message = format!("its replicas were last verified {} ago", text::duration(age));
    let fix = Fix::new(
        "raise ottla.scrub.bytes.per.second if a pass takes too long, and run one",
        "ottla cluster scrub",
    );
    Some(
        Problem::warning(RiskKind::ScrubOverdue, &format!("broker {}", broker.id), message)
            .with(fix),
    )
}
