//! `ottla cluster restore`: an empty cluster gets what a lost one had, from the object store.
//!
//! Owns: the question, again and again until it is answered, the consent and the report. Never: opens the
//! store: the brokers do, with their own key. Invariant: nothing comes back before somebody has seen what.

use std::io::Write as _;
use std::time::Duration;

use clap::Args;
use ottla_broker::backup::{
    Answer, OFFSET_GAP_MAX, ProducerReport, Progress, Question, Report as Restored, TopicReport,
};
use ottla_client::Client;
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Value, json};

use crate::context::{Consent, Context, Danger};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Column, Format, Kind, Report};
use crate::{position, units};

const NAME: &str = "cluster restore";
const ASK_EVERY: Duration = Duration::from_millis(300);

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITIONS", "partitions"),
    Column::number("REPLICAS", "replicas"),
    Column::number("OFFSETS", "records"),
    Column::of("SIZE", "bytes", Kind::Bytes),
    Column::of("NEWEST", "newest", Kind::Time),
    Column::number("GONE", "gone"),
];

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The object store, as ottla.remote.store of the brokers has it [default: theirs]
    #[arg(value_name = "STORE")]
    store: Option<String>,
    /// Which cluster, where several left something there: its id, or its name in the store
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Use the newest backup of topics, users and ACLs from this time or before, such as -2h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_as_of)]
    as_of: Option<i64>,
    /// How many offsets each tiered partition skips, so that no new record gets the offset of a lost one
    /// [default: 1000000000; 0 where nothing was lost in a clean shutdown, and for a bucket of Apache Kafka]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(..=OFFSET_GAP_MAX))]
    offset_gap: Option<u64>,
    #[command(flatten)]
    danger: Danger,
}

fn parse_as_of(text: &str) -> Result<i64, String> {
    position::parse_moment(text, &position::Clock::system())
}

pub(super) async fn run(context: &Context, args: &RestoreArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (store, cluster) = (args.store.clone(), args.cluster.clone());
    let mut question =
        Question { store, cluster, as_of: args.as_of, dry_run: true, ..Question::new() };
    question.offset_gap = args.offset_gap;
    let plan = ask(context, &client, &question).await?;
    // Brokers of an earlier release ignore the time.
    if args.as_of.is_some_and(|as_of| plan.taken.is_none_or(|taken| taken > as_of)) {
        let text = "these brokers cannot restore an older backup";
        let failure = Failure::new("UNSUPPORTED_VERSION", text, Exit::ItemFailed);
        return Err(failure.fix("run this release of ottla on all of them"));
    }
    // The same cluster, should another one leave something there meanwhile.
    question.cluster = plan.backup.clone().or_else(|| plan.cluster.clone());
    let whose =
        plan.cluster.as_ref().map_or_else(|| "a Kafka".to_owned(), |id| format!("cluster {id}"));
    let deed = format!("Restore {whose}");
    if let Consent::Withheld(report) = context.consent(report(&plan), args.danger, &deed) {
        return Ok(*report);
    }
    question = Question { dry_run: false, id: Question::new().id, ..question };
    Ok(report(&ask(context, &client, &question).await?))
}

/// Asks until there is an answer. Looking through a large store takes minutes.
async fn ask(context: &Context, client: &Client, question: &Question) -> Result<Restored, Failure> {
    let mut shown =
        Shown { quiet: matches!(context.format, Format::Json | Format::Yaml), step: String::new() };
    loop {
        let response = client.controller(|version| question.request(version), |_| false).await?;
        match Answer::of(&response) {
            Some(Answer::Done(report)) => return Ok(*report),
            Some(Answer::Refused { cause, cure }) => {
                return Err(Failure::new("NOT_RESTORED", cause, Exit::ItemFailed).fix(cure));
            }
            Some(Answer::NoStore) => {
                let store = question.store.as_deref().unwrap_or("s3://BUCKET/PREFIX?region=REGION");
                let text = "these brokers have no object store";
                let failure = Failure::new("NOT_RESTORED", text, Exit::ItemFailed);
                return Err(failure.fix(format!(
                    "start them with remote.log.storage.system.enable=true and ottla.remote.store={store}, and \
                     say this again"
                )));
            }
            Some(Answer::Running(progress)) => shown.show(&progress),
            None if response.error_code != 0 => {
                let code = ErrorCode::from_code(response.error_code);
                return Err(Failure::refused("", code, response.error_message.as_deref()));
            }
            None => {
                let text = "these brokers cannot restore a cluster";
                let failure = Failure::new("UNSUPPORTED_VERSION", text, Exit::ItemFailed);
                return Err(failure.fix("run this release of ottla on all of them"));
            }
        }
        // Paces a poll of the controller.
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Tells of each step once.
struct Shown {
    quiet: bool,
    step: String,
}

impl Shown {
    fn show(&mut self, progress: &Progress) {
        if self.quiet || self.step == progress.step {
            return;
        }
        self.step.clone_from(&progress.step);
        let all = if progress.all > 0 { format!(" ({})", progress.all) } else { String::new() };
        // Without a stderr there is nobody to tell.
        writeln!(std::io::stderr(), "{}{all}", output::lines(&progress.step)).ok();
    }
}

fn report(restored: &Restored) -> Report {
    let mut report = Report::table(NAME, COLUMNS, restored.topics.iter().map(row).collect());
    report.items = vec![json!(restored)];
    report.notes = notes(restored);
    let refused = restored.refused.iter();
    report
        .with_errors(refused.map(|(what, why)| Failure::item(what, "NOT_RESTORED", why)).collect())
}

fn row(topic: &TopicReport) -> Value {
    json!(topic)
}

fn notes(restored: &Restored) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(at) = restored.taken {
        notes.push(format!("topics, users and rights as of {}", units::time(at)));
    }
    let count = |count, what| units::count(count, what);
    notes.push(format!(
        "{}, {}, {}, {}, {}",
        count(restored.groups, "group"),
        count(restored.users, "user"),
        count(restored.acls, "ACL"),
        count(restored.quotas, "quota"),
        count(restored.settings, "setting"),
    ));
    let gone: i64 = restored.topics.iter().map(|topic| topic.gone).sum();
    if gone > 0 {
        notes.push(format!(
            "gone: {gone} offsets at least, which no broker had copied to the store when it was heard of last"
        ));
    }
    let empty: Vec<&str> =
        restored.topics.iter().filter(|of| !of.tiered).map(|of| &*of.topic).collect();
    if !empty.is_empty() {
        notes.push(format!("empty, as they had no second tier: {}", empty.join(", ")));
    }
    if restored.offsets_cut > 0 {
        let cut = units::count(restored.offsets_cut, "offset");
        notes.push(format!("{cut} of groups cut to what is there"));
    }
    if restored.offset_gap > 0 {
        let gap = restored.offset_gap;
        notes.push(format!(
            "tiered partitions skip {gap} offsets, so that no new record gets the offset of a lost one"
        ));
    }
    notes.extend(restored.aborted.iter().map(aborted_note));
    notes.extend(restored.notes.iter().cloned());
    notes
}

fn aborted_note(producer: &ProducerReport) -> String {
    let ProducerReport { producer_id, transactions, other_partitions } = producer;
    let places = transactions.iter();
    let places: Vec<String> = places
        .map(|of| format!("{}-{} from offset {}", of.topic, of.partition, of.first_offset))
        .collect();
    let mut note = format!(
        "aborted, because the transaction's end was not uploaded: producer {producer_id} in {}",
        places.join(", ")
    );
    if !other_partitions.is_empty() {
        note.push_str("; it may be committed in ");
        note.push_str(&other_partitions.join(", "));
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aborted_transactions_are_named() {
        let transaction = ottla_broker::backup::AbortedTransaction {
            topic: "orders".to_owned(),
            partition: 2,
            first_offset: 80,
        };
        let (transactions, other_partitions) = (vec![transaction], vec!["bills-0".to_owned()]);
        let aborted = vec![ProducerReport { producer_id: 7, transactions, other_partitions }];
        let notes = notes(&Restored { aborted, ..Restored::default() }).join("\n");
        let expected = "producer 7 in orders-2 from offset 80; it may be committed in bills-0";
        assert!(notes.contains(expected), "{notes}");
    }

    #[test]
    fn what_is_gone_is_said() {
        let topic = |name: &str, gone, tiered| TopicReport {
            topic: name.to_owned(),
            gone,
            tiered,
            ..TopicReport::default()
        };
        let restored = Restored {
            topics: vec![topic("a", 7, true), topic("b", 1, false)],
            offsets_cut: 1,
            refused: vec![("topic c".to_owned(), "no".to_owned())],
            ..Restored::default()
        };
        let report = report(&restored);
        let notes = report.notes.join("\n");
        assert!(notes.contains("gone: 8 offsets") && notes.contains("second tier: b"), "{notes}");
        assert!(notes.contains("1 offset of groups cut"), "{notes}");
        assert_eq!(report.exit(), Exit::ItemFailed);
        assert!(super::report(&Restored::default()).notes.len() == 1);
    }
}
