//! Combines the findings of `cluster health` with the balancer's risks, moves and blockers.
//!
//! Invariants: the client's own checks and the failures in the report make a cluster unhealthy; other risks
//! do not. Unless it is unhealthy, the last line of stdout is "healthy", which scripts look for.

use clap::Args;
use ottla_balancer::{MirrorReport, Report as ClusterReport, Risk, RiskKind, Severity};
use ottla_mirroring_model::summary::Lag;
use serde_json::{Value, json};

use super::{FINDING_COLUMNS, Finding, finding_order};
use crate::output::{CellKind, Column, Format, Report, TableStyle};
use crate::{balancer, rows, units};

const MOVE_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("FROM", "from"),
    Column::text("TO", "to"),
    Column::new("COPIED", "copied_bytes", CellKind::Bytes),
    Column::new("OF", "size_bytes", CellKind::Bytes),
    Column::new("LEFT", "time_left_ms", CellKind::Millis),
    Column::text("REASON", "reason"),
    Column::text("STALLED", "stalled"),
];

#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct HealthArgs {
    /// Exit with code 3 on any risk too, such as a topic with one replica
    #[arg(long)]
    strict: bool,
}

fn add_risk(found: &mut Vec<Finding>, risk: &Risk) {
    let fix = match (risk.advice.as_str(), &risk.command) {
        (advice, Some(command)) => format!("; {advice}: `{command}`"),
        ("", None) => String::new(),
        (advice, None) => format!("; {advice}"),
    };
    // The client reads the same failure from each broker's backup status, which adds the backup's age.
    let is_repeated = |one: &Finding| one.severity != "note" && one.finding.contains(&risk.advice);
    if risk.task.as_deref().is_some_and(|task| task.ends_with("_backup"))
        && found.iter().any(is_repeated)
    {
        return;
    }
    // The client has usually seen these itself, with the partitions' numbers.
    let same =
        found.iter_mut().filter(|one| one.subject == risk.subject).find(|one| match risk.kind {
            RiskKind::Offline => one.finding.starts_with("no leader"),
            RiskKind::WritesRefused => one.finding.contains("under min.insync.replicas"),
            RiskKind::UnderReplicated => one.finding.starts_with("replicas behind"),
            _ => false,
        });
    match same {
        Some(same) => {
            // Only the cluster knows the voters, which the message names in parentheses.
            let causes = risk.message.find(" (").and_then(|at| risk.message.get(at..));
            same.finding += &format!("{}{fix}", causes.unwrap_or_default());
        }
        None => found.push(Finding {
            severity: match risk.severity {
                _ if risk.is_failure() => "error",
                Severity::Info => "info",
                _ => "warning",
            },
            subject: risk.subject.clone(),
            finding: format!("{}{fix}", risk.message),
        }),
    }
}

pub(super) fn build(
    mut found: Vec<Finding>,
    cluster: Option<&ClusterReport>,
    args: HealthArgs,
    style: TableStyle,
) -> Report {
    for risk in cluster.iter().flat_map(|cluster| cluster.merged_risks()) {
        add_risk(&mut found, &risk);
    }
    // A note describes a choice of the operator, so it fails no check.
    let remarks: Vec<Finding> = found.extract_if(.., |one| one.severity == "note").collect();
    let healthy = found.iter().all(|finding| finding.severity != "error");
    let condition_failed = !healthy || args.strict && !found.is_empty();
    // Every single broker and every upgraded cluster has informational risks. They go to stderr, because
    // scripts compare stdout with "healthy" and know two severities in `findings`.
    let summary = (healthy && !found.is_empty()).then(|| {
        format!("the cluster is available, but has {}", units::count(found.len(), "risk"))
    });
    let notes: Vec<String> = found
        .extract_if(.., |one| one.severity == "info")
        .map(|one| format!("risk: {}: {}", one.subject, one.finding))
        .chain(cluster.iter().flat_map(|cluster| &cluster.mirrors).map(mirror_lag))
        .chain(cluster.iter().flat_map(|one| &one.table_notes).map(|note| format!("note: {note}")))
        .chain(cluster.and_then(last_scrub))
        .chain(cluster.and_then(unfinalized_upgrade))
        .chain(remarks.into_iter().map(|one| format!("note: {}", one.finding)))
        .chain(summary)
        .collect();
    let mut text = details(&finding_order::sorted(&found), cluster, style);
    if healthy {
        text.push_str("healthy\n");
    }
    let mut item = json!({ "healthy": healthy, "findings": found });
    if let (Some(fields), Value::Object(more)) = (item.as_object_mut(), rows::from_item(&cluster)) {
        fields.extend(more);
    }
    let verdict =
        healthy.then(|| json!({ "severity": "ok", "subject": null, "finding": "healthy" }));
    let table = verdict.into_iter().chain(rows::from_items(&found)).collect();
    let report = Report::table("cluster health", FINDING_COLUMNS, table);
    Report { items: vec![item], text: Some(text), notes, condition_failed, ..report }
}

fn mirror_lag(mirror: &MirrorReport) -> String {
    let lag = Lag { records: mirror.lag_records, seconds: mirror.lag_seconds };
    format!("mirror {}: lag {lag}", mirror.name)
}

/// Not a risk, because scripts wait for the strict check between the nodes of an upgrade.
fn unfinalized_upgrade(cluster: &ClusterReport) -> Option<String> {
    Some(format!(
        "note: the upgrade can still be rolled back to {}; to keep it, upgrade all nodes and run \
         `ottla cluster finalize-upgrade`",
        cluster.rollback_release.as_ref()?
    ))
}

/// The age of the oldest complete pass, once any broker has one.
fn last_scrub(cluster: &ClusterReport) -> Option<String> {
    let ages = || cluster.brokers.iter().map(|broker| broker.scrub?.age_ms);
    let oldest =
        units::duration(std::time::Duration::from_secs(ages().flatten().max()?.div_ceil(1_000)));
    Some(match ages().filter(Option::is_none).count() {
        0 => format!("last scrub: {oldest} ago"),
        unknown => format!(
            "last scrub: {oldest} ago, and none is known for {}",
            units::count(unknown, "broker")
        ),
    })
}

fn details(found: &[Finding], cluster: Option<&ClusterReport>, style: TableStyle) -> String {
    let mut tables = Report::default();
    if !found.is_empty() {
        tables = Report::table("cluster health", FINDING_COLUMNS, rows::from_items(found));
    }
    let Some(cluster) = cluster else { return tables.render(Format::Table, style) };
    let tables = tables.with_view("Moves", MOVE_COLUMNS, rows::from_items(&cluster.moves));
    let mut text = tables.render(Format::Table, style);
    for id in balancer::in_maintenance(cluster) {
        text.push_str(&format!("broker {id} is in maintenance until `ottla broker resume {id}`\n"));
    }
    text.extend(balancer::progress_lines(cluster).into_iter().map(|line| line + "\n"));
    text
}

#[cfg(test)]
mod tests {
    use ottla_balancer::{Blocker, BlockerKind, MoveReport};

    use super::*;

    fn health(found: Vec<Finding>, cluster: &ClusterReport, args: HealthArgs) -> Report {
        build(found, Some(cluster), args, TableStyle::default())
    }

    #[test]
    fn a_risk_is_shown_but_fails_only_the_strict_check() {
        let (mut cluster, strict) = (ClusterReport::default(), HealthArgs { strict: true });
        let clean = health(Vec::new(), &cluster, strict);
        assert_eq!((clean.text.as_deref(), clean.condition_failed), (Some("healthy\n"), false));
        for severity in [Severity::Info, Severity::Warning, Severity::Error] {
            cluster.risks = vec![Risk { severity, command: Some("fix".into()), ..Risk::default() }];
            let report = health(Vec::new(), &cluster, HealthArgs::default());
            assert!(!report.condition_failed);
            assert_eq!(report.items[0]["healthy"], true);
            assert_eq!(report.items[0]["risks"][0]["command"], "fix");
            let text = report.text.unwrap();
            if severity == Severity::Info {
                assert!(text == "healthy\n" && report.notes[0].ends_with("`fix`"), "{text}");
            } else {
                assert!(text.ends_with("`fix`\nhealthy\n"), "{text}");
            }
            assert!(report.notes.last().unwrap().ends_with("1 risk"));
            assert!(health(Vec::new(), &cluster, strict).condition_failed);
        }
    }

    #[test]
    fn the_topics_of_a_single_broker_share_one_line() {
        let risk = |topic: Option<&str>| Risk {
            kind: RiskKind::OneReplica,
            severity: Severity::Info,
            topic: topic.map(str::to_owned),
            command: topic.map(|_| "fix".to_owned()),
            ..Risk::default()
        };
        let risks = vec![risk(None), risk(Some("a")), risk(Some("b"))];
        let cluster = ClusterReport { risks, ..ClusterReport::default() };
        let Report { notes, items, .. } = health(Vec::new(), &cluster, HealthArgs::default());
        assert!(notes[0].starts_with("risk: all topics: ") && notes[0].ends_with("`fix`"));
        assert!(notes[1].ends_with("1 risk"), "{notes:?}");
        assert_eq!(items[0]["risks"][2]["topic"], "b");
    }

    #[test]
    fn an_error_fails_and_moves_and_blockers_are_listed() {
        let moving = MoveReport {
            reason: "uneven".into(),
            time_left_ms: Some(90_000),
            ..MoveReport::default()
        };
        let full =
            Blocker { kind: BlockerKind::NoRoom, message: "full".into(), ..Blocker::default() };
        let cluster =
            ClusterReport { moves: vec![moving], blockers: vec![full], ..ClusterReport::default() };
        let report =
            health(vec![Finding::error("node 1", "down")], &cluster, HealthArgs::default());
        assert!(report.condition_failed);
        let text = report.text.unwrap();
        assert!(text.contains("1m30s  uneven") && text.ends_with("blocked: full\n"), "{text}");
    }
}
