//! `ottla partition verify`: compares the replicas of partitions, and words the differences and their remedy.
//!
//! Invariant: the exit code is 0 only if every replica was compared, or is its partition's only one.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures_util::{StreamExt as _, stream};
use ottla_client::Client;
use ottla_client::comparison::{
    self, CleanupPolicy, Comparison, Delivered, Difference, Key, Reader, Remedy, SkipReason,
};
use ottla_client::configs::{FetchedConfigs, Resource};
use ottla_client::metadata::Partition;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::{join_ids, select_partitions};
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::progress::Progress;
use crate::{rows, units};

pub(super) const NAME: &str = "partition verify";

const PARTITIONS_AT_ONCE: usize = 4;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("STATE", "state"),
    Column::text("AGREE", "agreeing"),
    Column::text("DIFFER", "differing"),
    Column::text("SKIPPED", "skipped"),
    Column::number("FROM", "from"),
    Column::number("TO", "to"),
    Column::number("OFFSET", "offset").wide(),
    Column::text("KEY", "key").wide(),
];

#[derive(Args, Debug)]
pub(crate) struct VerifyArgs {
    /// TOPIC, TOPIC:PARTITIONS or a pattern; by default all topics, including internal ones
    topics: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
enum State {
    #[serde(rename = "same")]
    Same,
    #[serde(rename = "differs")]
    Differs,
    #[default]
    #[serde(rename = "incomplete")]
    Incomplete,
    #[serde(rename = "one replica")]
    OneReplica,
}

#[derive(Serialize, Debug, Default)]
struct Item {
    topic: String,
    partition: i32,
    state: State,
    agreeing: Option<String>,
    /// If no two replicas agree, all that were read.
    differing: Option<String>,
    skipped: Option<String>,
    /// The agreeing replicas were compared from this offset up to, but not including, `to`.
    from: Option<i64>,
    to: Option<i64>,
    /// Of the first difference.
    offset: Option<i64>,
    key: Option<String>,
}

pub(super) async fn run(context: &Context, args: &VerifyArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (mut found, mut failures) = select_partitions(&client, &args.topics).await?;
    if args.topics.is_empty() {
        failures.extend(hidden_topics_failure(&client).await?);
    }
    found.sort_by(|left, right| left.0.cmp(&right.0));
    found.dedup_by(|left, right| left.0 == right.0);
    let topics = found.iter().map(|((topic, _), _)| topic.clone()).collect();
    let policies = cleanup_policies(&client, topics, &mut failures).await;
    let reader = Reader::new(&*client);
    let mut progress = Progress::of_items("compared", found.len(), "partitions");
    let comparisons = stream::iter(&found).map(|(partition, view)| async {
        let policy = *policies.get(&partition.0)?;
        Some(Box::pin(comparison::compare(&reader, partition, view, policy)).await)
    });
    let results = comparisons.buffered(PARTITIONS_AT_ONCE).inspect(|_| progress.add(1, 0));
    let results: Vec<Option<Comparison>> = results.collect().await;
    drop(progress);

    let mut items = Vec::new();
    let mut skipped = SkippedReplicas::default();
    for (((topic, index), view), result) in found.iter().zip(&results) {
        let partition = (topic.clone(), *index);
        let item = Item { topic: topic.clone(), partition: *index, ..Item::default() };
        let Some(result) = result else {
            items.push(Item { skipped: ids(&view.replicas), ..item });
            continue;
        };
        items.push(with_result(item, result));
        failures.extend(difference_failure(&partition, result));
        failures.extend(overwritten_failure(&partition, result));
        skipped.add(&partition, result);
    }
    failures.extend(skipped.failures());
    // A difference decides the exit code, whatever else could not be compared.
    if items.iter().any(|item| item.state == State::Differs) {
        failures.iter_mut().for_each(|failure| failure.exit = Exit::ConditionNotMet);
    }
    let report = Report::table(NAME, COLUMNS, rows::from_items(&items));
    Ok(report.note(summary(&items)).with_errors(failures))
}

/// The list of all topics omits those that the user may not describe. A name is denied even if it does not
/// exist, so an unused one shows whether the user may describe topics in general.
async fn hidden_topics_failure(client: &Client) -> Result<Option<Failure>, Failure> {
    let denied = ErrorCode::TopicAuthorizationFailed;
    let names = ["__consumer_offsets", "__transaction_state", "_schemas", "any-other-topic"];
    let view = client.metadata(Some(&names)).await?;
    let failure =
        Failure::item("", denied.name(), "topics that you may not describe were not compared");
    let failure =
        failure.fix("name the topics, or run this as a user who may describe all of them");
    Ok(view.topics.iter().any(|topic| topic.error == denied).then_some(failure))
}

/// Leaves out a topic whose configs cannot be read, and adds a failure for it.
async fn cleanup_policies(
    client: &Client,
    topics: BTreeSet<String>,
    failures: &mut Vec<Failure>,
) -> BTreeMap<String, CleanupPolicy> {
    let mut configs = FetchedConfigs::fetch_topics(client, topics.iter().cloned()).await;
    let mut policies = BTreeMap::new();
    for topic in topics {
        let resource = Resource::Topic(topic.clone());
        match configs.take(client, &resource).await {
            Ok(entries) => {
                let policy = entries.into_iter().find(|entry| entry.name == "cleanup.policy");
                let policy = match policy.and_then(|entry| entry.value) {
                    Some(value) if value.contains("compact") => CleanupPolicy::Compact,
                    _ => CleanupPolicy::Delete,
                };
                policies.insert(topic, policy);
            }
            Err(error) => {
                failures.push(Failure::describing_configs(&resource, error).with_target(topic))
            }
        }
    }
    policies
}

fn ids(brokers: &[i32]) -> Option<String> {
    (!brokers.is_empty()).then(|| join_ids(brokers))
}

fn brokers(ids: &[i32]) -> String {
    format!("{} {}", if ids.len() == 1 { "broker" } else { "brokers" }, join_ids(ids))
}

fn key_text(key: &Key) -> String {
    format!("{}{}", key.bytes.escape_ascii(), if key.is_truncated { "..." } else { "" })
}

fn with_result(item: Item, result: &Comparison) -> Item {
    let mut skipped = Vec::from_iter(result.skipped.iter().map(|skipped| skipped.broker));
    let remedy = result.remedy();
    let state = match remedy {
        Some(_) => State::Differs,
        None if !skipped.is_empty() || result.overwritten.is_some() => State::Incomplete,
        None if result.offsets.is_some() => State::Same,
        None => State::OneReplica,
    };
    // A single replica agrees with no other, unless it is the one to keep.
    let is_shown = result.agreeing.len() > 1 || remedy == Some(Remedy::Replace);
    let agreeing = if is_shown { result.agreeing.as_slice() } else { &[] };
    if state == State::Incomplete && !is_shown {
        skipped.clone_from(&result.replicas);
    }
    let differs = |id: &i32| remedy.is_some() && !agreeing.contains(id) && !skipped.contains(id);
    let offsets = result.offsets.as_ref().filter(|_| is_shown);
    let first = result.differences.first();
    Item {
        state,
        agreeing: ids(agreeing),
        differing: ids(&Vec::from_iter(result.replicas.iter().copied().filter(differs))),
        skipped: ids(&skipped),
        from: offsets.map(|offsets| offsets.start),
        to: offsets.map(|offsets| offsets.end),
        offset: first.map(|first| first.offset),
        key: first.and_then(|first| first.key.as_ref()).map(key_text),
        ..item
    }
}

fn describe(difference: &Difference) -> String {
    let mut has_record = false;
    let sides = difference.sides.iter().map(|side| {
        let what = match side.delivered {
            Delivered::Record { .. } if std::mem::replace(&mut has_record, true) => {
                "another record"
            }
            Delivered::Record { is_transactional: true, .. } => "a transaction's record",
            Delivered::Record { .. } => "a record",
            Delivered::AbortedRecord => "a record of an aborted transaction",
            Delivered::HiddenAsAborted => "no record (it counts as aborted)",
            Delivered::OlderValue => "no record (the key keeps an older value)",
            Delivered::Nothing => "no record",
            Delivered::OpenTransaction => "nothing more (a transaction is still open)",
            Delivered::NoOpenTransaction => "further records",
        };
        format!("{what} from {}", brokers(&side.brokers))
    });
    let sides = Vec::from_iter(sides).join(", but ");
    let key = difference.key.as_ref().map(|key| format!(" (key \"{}\")", key_text(key)));
    format!("at offset {}{}, consumers get {sides}", difference.offset, key.unwrap_or_default())
}

/// A new replica copies from the leader, which may be the wrong one. So the wrong ones are removed first.
fn replace_commands((topic, index): &Partition, keep: &str, all: &[i32]) -> String {
    let name = format!("{topic}:{index}");
    format!(
        "\n    ottla partition move {name} --to {keep} --wait\
         \n    ottla partition move {name} --to {} --wait\
         \n    ottla partition unpin {name}\
         \n    ottla partition verify {name}",
        join_ids(all)
    )
}

fn difference_failure(partition: &Partition, result: &Comparison) -> Option<Failure> {
    let commands = |keep: &str| replace_commands(partition, keep, &result.replicas);
    let choose =
        "find out from the application's data which brokers are right, and use those as IDS:";
    let fix = match result.remedy()? {
        Remedy::Replace => format!(
            "keep {}, and replace the other replicas:{}",
            brokers(&result.agreeing),
            commands(&join_ids(&result.agreeing))
        ),
        Remedy::CompareSkipped => {
            "replace nothing yet: run this again once the skipped replicas can be read".to_owned()
        }
        Remedy::NoMajority => format!("no majority agrees; {choose}{}", commands("IDS")),
        Remedy::DoubtfulMajority => format!(
            "the majority may be wrong, if that transaction was aborted; {choose}{}",
            commands("IDS")
        ),
        Remedy::MajorityLacksRecord => format!(
            "the majority may have lost this record, or it was deleted or aborted; {choose}{}",
            commands("IDS")
        ),
        Remedy::NoIntactReplica => "no replica is intact, so replacing one does not help: produce \
             the right values of the affected keys again"
            .to_owned(),
    };
    let message = Vec::from_iter(result.differences.iter().map(describe)).join("; ");
    let failure = Failure::new("REPLICAS_DIFFER", message, Exit::ConditionNotMet);
    Some(failure.with_target(format!("{}-{}", partition.0, partition.1)).fix(fix))
}

fn overwritten_failure((topic, index): &Partition, result: &Comparison) -> Option<Failure> {
    let message = format!(
        "only each key's last value was compared: from offset {} on, some replicas lack earlier ones",
        result.overwritten?
    );
    let fix =
        "that is expected if the topic was compacted earlier; otherwise they have lost records";
    Some(Failure::item(format!("{topic}-{index}"), "NOT_COMPARED", message).fix(fix))
}

/// Collects the skipped replicas by cause, because a broker that is down has thousands.
#[derive(Default)]
struct SkippedReplicas<'a> {
    denied_topics: BTreeSet<String>,
    /// The first partition and their number, by broker and the text of the reason.
    by_cause: BTreeMap<(i32, String), (String, usize, &'a SkipReason)>,
}

impl<'a> SkippedReplicas<'a> {
    fn add(&mut self, (topic, index): &Partition, result: &'a Comparison) {
        for skipped in &result.skipped {
            if matches!(skipped.reason, SkipReason::Refused(ErrorCode::TopicAuthorizationFailed)) {
                self.denied_topics.insert(topic.clone());
                continue;
            }
            let cause = self.by_cause.entry((skipped.broker, skipped.reason.to_string()));
            cause.or_insert_with(|| (format!("{topic}-{index}"), 0, &skipped.reason)).1 += 1;
        }
    }

    fn failures(self) -> impl Iterator<Item = Failure> {
        let denied = |topic| Failure::rejected(topic, ErrorCode::TopicAuthorizationFailed, None);
        let skipped = self.by_cause.into_iter().map(|((broker, text), (first, count, reason))| {
            let target = match count - 1 {
                0 => first,
                others => format!("{first} and {}", units::count(others, "other partition")),
            };
            let message = format!("the replica on broker {broker} was not compared: {text}");
            let fix = match reason {
                SkipReason::Throttled => "raise the quota; `ottla quota list` shows it",
                SkipReason::Unsettled => "run this again",
                _ => "run this again once `ottla cluster health` passes",
            };
            Failure::item(target, "NOT_COMPARED", message).fix(fix)
        });
        self.denied_topics.into_iter().map(denied).chain(skipped)
    }
}

fn summary(items: &[Item]) -> String {
    let counts = [
        (State::Same, "the same on all replicas"),
        (State::Differs, "with a difference"),
        (State::Incomplete, "not fully compared"),
        (State::OneReplica, "with only one replica"),
    ];
    let counts = counts.into_iter().filter_map(|(state, text)| {
        let count = items.iter().filter(|item| item.state == state).count();
        (count > 0).then(|| format!("{} {text}", units::count(count, "partition")))
    });
    if items.is_empty() {
        "no partition was compared".to_owned()
    } else {
        Vec::from_iter(counts).join(", ")
    }
}
