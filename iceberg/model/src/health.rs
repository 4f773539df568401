//! Decides a table's state, and adds the tables' risks to the cluster's health report.
//!
//! Invariant: a hidden topic is counted, but neither it nor a cause that could name it is shown.

use ottla_balancer::{Report, Risk, RiskKind, Severity, quote_last_argument};
use ottla_protocol::model::Timestamp;
use serde::Serialize;

use crate::status::{Gap, GapCause, TableStatus};

/// For each kind of risk, and for the notes.
const LISTED_MAX: usize = 10;
/// A lag is a risk beyond this multiple of its target and beyond [`LONG_LAG_MS`].
const LONG_LAG_FACTOR: u64 = 3;
const LONG_LAG_MS: u64 = 300_000;
/// A gap cannot be repaired, so it must stop being a risk by itself.
const RECENT_GAP_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TableState {
    /// The coordinator or a partition's leader has not responded.
    Unknown,
    /// The coordinator is loading or creating the table.
    Starting,
    /// The coordinator has not yet reached the end of the topic.
    CatchingUp,
    Current,
    Late,
    Failing,
}

impl TableState {
    #[must_use]
    pub fn of(table: &TableStatus) -> Self {
        match table.lag_ms {
            _ if table.coordinator.is_none() => Self::Unknown,
            _ if !table.problems.is_empty() => Self::Failing,
            _ if table.contents.is_none() => Self::Starting,
            _ if table.lag_records.is_none() => Self::Unknown,
            None => Self::CatchingUp,
            Some(lag) if lag > table.lag_target_ms => Self::Late,
            Some(_) => Self::Current,
        }
    }

    /// The name in JSON and metric labels.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Starting => "starting",
            Self::CatchingUp => "catching-up",
            Self::Current => "current",
            Self::Late => "late",
            Self::Failing => "failing",
        }
    }
}

pub fn extend_report(
    report: &mut Report,
    tables: &[TableStatus],
    is_visible: &dyn Fn(&str) -> bool,
    now: Timestamp,
) {
    let found: Vec<Risk> = tables
        .iter()
        .flat_map(|table| [state_risk(table), gap_risk(table, now)])
        .flatten()
        .collect();
    for (kind, summary) in [
        (RiskKind::TableFailing, "cannot be updated or maintained"),
        (RiskKind::TableUnknown, "the lag is unknown"),
        (RiskKind::TableLagging, "the lag is far beyond ottla.iceberg.lag.ms"),
        (RiskKind::TableGap, "a gap was found in the last day"),
    ] {
        let (mut listed, hidden): (Vec<Risk>, Vec<Risk>) = found
            .iter()
            .filter(|risk| risk.kind == kind)
            .cloned()
            .partition(|risk| risk.topic.as_deref().is_some_and(is_visible));
        let unlisted = listed.split_off(listed.len().min(LISTED_MAX));
        report.risks.extend(listed);
        if let others @ 1.. = unlisted.len() + hidden.len() {
            report.risks.push(Risk {
                subject: format!(
                    "{others} other Iceberg table{}",
                    if others == 1 { "" } else { "s" }
                ),
                topic: None,
                other_topics: unlisted.into_iter().filter_map(|risk| risk.topic).collect(),
                ..risk(kind, "*", summary.to_owned(), "see the details as an administrator")
            });
        }
    }
    if !found.is_empty() {
        report.risks.sort_by_key(|risk| (risk.severity, risk.kind));
    }
    let mut notes = tables.iter().filter(|table| is_visible(&table.topic)).flat_map(notes);
    report.table_notes = notes.by_ref().take(LISTED_MAX).collect();
    if let others @ 1.. = notes.count() {
        report.table_notes.push(format!("notes on Iceberg tables that are not listed: {others}"));
    }
}

fn subject(topic: &str) -> String {
    format!("Iceberg table of {topic}")
}

fn risk(kind: RiskKind, topic: &str, message: String, advice: &str) -> Risk {
    let risk = Risk {
        kind,
        subject: subject(topic),
        topic: Some(topic.to_owned()),
        message,
        advice: advice.to_owned(),
        command: Some(format!("ottla topic describe {}", quote_last_argument(topic))),
        ..Risk::default()
    };
    Risk { severity: if risk.is_failure() { Severity::Error } else { Severity::Warning }, ..risk }
}

fn and_more(first: &impl ToString, others: usize) -> String {
    let first = first.to_string();
    if others == 0 { first } else { format!("{first} (and {others} more)") }
}

fn state_risk(table: &TableStatus) -> Option<Risk> {
    let (kind, message, fix) = match TableState::of(table) {
        TableState::Failing => {
            let (first, others) = table.problems.split_first()?;
            (RiskKind::TableFailing, and_more(&first.cause, others.len()), first.fix.as_str())
        }
        TableState::Unknown => (
            RiskKind::TableUnknown,
            "the lag is unknown".to_owned(),
            "make sure that each partition has a leader that responds",
        ),
        TableState::Late => {
            let limit = table.lag_target_ms.saturating_mul(LONG_LAG_FACTOR).max(LONG_LAG_MS);
            let minutes = table.lag_ms.filter(|lag| *lag > limit)? / 60_000;
            (
                RiskKind::TableLagging,
                format!("{minutes} minutes behind; offsets left: {}", table.lag_records?),
                "if the lag does not fall, give the leaders more CPU or ottla.iceberg.memory.bytes",
            )
        }
        TableState::Starting | TableState::CatchingUp | TableState::Current => return None,
    };
    Some(risk(kind, &table.topic, message, &format!("{fix}; then check")))
}

/// The operator has asked for a restore, which reports its own losses.
fn gap_risk(table: &TableStatus, now: Timestamp) -> Option<Risk> {
    let is_risk = |gap: &&Gap| {
        gap.cause != GapCause::Restore && now.0.saturating_sub(gap.found_at_ms) < RECENT_GAP_MS
    };
    let mut gaps = table.contents.as_ref()?.gaps.iter().filter(is_risk);
    let latest = gaps.next_back()?;
    let advice = match latest.cause {
        GapCause::Deleted => {
            "keep the topic's retention above the table's lag, and tell its readers of the gaps"
        }
        _ => "tell the table's readers of the gaps",
    };
    Some(risk(RiskKind::TableGap, &table.topic, and_more(latest, gaps.count()), advice))
}

fn notes(table: &TableStatus) -> impl Iterator<Item = String> {
    let progress = match (TableState::of(table), table.lag_records) {
        (TableState::Starting, _) => Some("starting".to_owned()),
        (TableState::CatchingUp, Some(lag)) => Some(format!("catching up; offsets left: {lag}")),
        _ => None,
    };
    let errors = table.contents.as_ref().filter(|contents| contents.error_rows > 0);
    let errors = errors.map(|contents| format!("rows with _kafka_error: {}", contents.error_rows));
    progress.into_iter().chain(errors).map(|note| format!("{}: {note}", subject(&table.topic)))
}

#[cfg(test)]
mod tests {
    use RiskKind::{TableFailing, TableGap, TableLagging, TableUnknown};

    use super::*;
    use crate::status::{Contents, Problem};

    const NOW: Timestamp = Timestamp(10 * RECENT_GAP_MS);

    fn table(change: impl FnOnce(&mut TableStatus)) -> TableStatus {
        let mut table = TableStatus {
            topic: "orders".into(),
            lag_target_ms: 60_000,
            coordinator: Some(1),
            contents: Some(Contents::default()),
            lag_records: Some(7),
            lag_ms: Some(60_000),
            ..TableStatus::default()
        };
        change(&mut table);
        table
    }

    fn report(tables: &[TableStatus]) -> Report {
        let mut report = Report::default();
        extend_report(&mut report, tables, &|topic| topic != "secret", NOW);
        report
    }

    fn kinds(table: TableStatus) -> Vec<(RiskKind, bool)> {
        report(&[table]).risks.iter().map(|risk| (risk.kind, risk.is_failure())).collect()
    }

    #[test]
    fn problems_and_unknown_lag_fail_and_only_a_long_lag_warns() {
        let problems = vec![Problem::internal("timeout")];
        for (table, name, risk) in [
            (table(|_| ()), "current", None),
            (table(|one| one.coordinator = None), "unknown", Some((TableUnknown, true))),
            (table(|one| one.lag_records = None), "unknown", Some((TableUnknown, true))),
            (table(|one| (one.contents, one.lag_records) = (None, None)), "starting", None),
            (
                table(|one| (one.contents, one.problems) = (None, problems)),
                "failing",
                Some((TableFailing, true)),
            ),
            (table(|one| one.lag_ms = None), "catching-up", None),
            (table(|one| one.lag_ms = Some(300_000)), "late", None),
            (table(|one| one.lag_ms = Some(300_001)), "late", Some((TableLagging, false))),
            (table(|one| (one.lag_ms, one.lag_target_ms) = (Some(900_000), 300_000)), "late", None),
        ] {
            let state = TableState::of(&table);
            assert_eq!(state.name(), name);
            assert_eq!(serde_json::json!(state), name);
            assert_eq!(kinds(table), Vec::from_iter(risk), "{name}");
        }
    }

    #[test]
    fn a_gap_warns_for_a_day_unless_a_restore_made_it() {
        for (cause, age, warns) in [
            (GapCause::Deleted, RECENT_GAP_MS - 1, true),
            (GapCause::Deleted, RECENT_GAP_MS, false),
            (GapCause::Truncated, -1, true),
            (GapCause::Restore, 0, false),
        ] {
            let gap = Gap {
                partition: 0,
                cause,
                from: 1,
                to: 3,
                offsets: 2,
                found_at_ms: NOW.0 - age,
                epochs: crate::status::EpochOrder::Unknown,
            };
            let found = kinds(table(|one| one.contents.as_mut().unwrap().gaps.push(gap)));
            assert_eq!(found, Vec::from_iter(warns.then_some((TableGap, false))), "{cause:?}");
        }
    }

    #[test]
    fn a_backfill_and_error_rows_are_only_notes() {
        let contents = Some(Contents { error_rows: 2, ..Contents::default() });
        let Report { risks, table_notes, .. } =
            report(&[table(|one| (one.lag_ms, one.contents) = (None, contents))]);
        assert_eq!(risks, []);
        assert!(table_notes[0].ends_with("left: 7") && table_notes[1].ends_with("_kafka_error: 2"));
    }

    #[test]
    fn further_and_hidden_topics_are_counted_and_hidden_ones_are_not_named() {
        let failing = |topic: String| {
            table(|one| {
                one.contents.as_mut().unwrap().error_rows = 1;
                one.problems.push(Problem::internal(&topic));
                one.topic = topic;
            })
        };
        let names =
            ["secret".to_owned()].into_iter().chain((0..11).map(|index| format!("t{index}")));
        let report = report(&names.map(failing).collect::<Vec<_>>());
        let rest = &report.risks[LISTED_MAX];
        assert_eq!(rest.subject, "2 other Iceberg tables");
        assert_eq!(rest.other_topics, ["t10"]);
        assert_eq!(rest.command.as_deref(), Some("ottla topic describe '*'"));
        assert!(report.table_notes[LISTED_MAX].ends_with(": 1"));
        assert!(!format!("{report:?}").contains("secret"), "{report:?}");
    }
}
