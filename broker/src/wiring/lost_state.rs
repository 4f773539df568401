//! Reports the offsets and transactions that an earlier release has lost through an internal topic.
//!
//! Up to 0.5.0, retention could delete a coordinator's records, and added partitions moved groups away from
//! their offsets. Neither can happen any more, so a partition is checked when this broker begins to lead it,
//! and after that only while it has a finding.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::metadata::InternalTopic;
use ottla_coordinator::metadata::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use ottla_platform::failures::{RoundFailures, Subject, TaskReporter};
use ottla_protocol::model::Offset;

use crate::services::Services;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Finding the moved groups reads every offset, and they stay for days.
const POLLS_PER_RECHECK: u32 = 12;

pub(super) async fn watch(services: Arc<Services>, failures: TaskReporter) {
    let mut stopping = services.stopping.clone();
    let mut checked = Vec::new();
    let mut moved = RoundFailures::new();
    let mut polls: u32 = 0;
    while stopping.pause(&services.clock, POLL_INTERVAL).await.is_continue() {
        polls = polls.wrapping_add(1);
        let loaded = services.groups.runtime().active();
        if loaded != checked || (!moved.is_empty() && polls.is_multiple_of(POLLS_PER_RECHECK)) {
            checked = loaded;
            moved = describe_moved(&services.groups.groups_of_other_partitions());
        }
        let mut found = moved.clone();
        found.extend(deleted_by_retention(&services));
        failures.record_round(found);
    }
}

fn describe_moved(groups: &BTreeSet<String>) -> RoundFailures {
    let describe = |first| {
        let cause = format!(
            "{} groups, such as {first:?}, lost their offsets when partitions were added to \
             {CONSUMER_OFFSETS}. This is reported until those offsets expire",
            groups.len()
        );
        (Subject::Broker, cause)
    };
    Vec::from_iter(groups.first().map(describe))
}

/// Compaction never advances a log's start, so in these topics only retention has.
fn deleted_by_retention(services: &Services) -> RoundFailures {
    let image = services.metadata.image();
    let mut found = RoundFailures::new();
    for name in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
        let Some((rules, topic)) = InternalTopic::named(name).zip(services.topics.by_name(name))
        else {
            continue;
        };
        let mut stored = image.topic_configs(name).map(|one| (**one).clone()).unwrap_or_default();
        if rules.enforce(&mut stored).is_empty() {
            continue;
        }
        let led = topic.partitions().filter(|(_, partition)| partition.is_leader());
        let count = led.filter(|(_, one)| one.watermarks().log_start > Offset::ZERO).count();
        if count > 0 {
            let cause = format!(
                "retention has deleted records in {count} of this broker's partitions. This is reported until \
                 `ottla topic set {name} cleanup.policy=compact`"
            );
            found.push((Subject::Topic(name.into()), cause));
        }
    }
    found
}
