//! `ottla log verify`: checks log files for corruption, lists the findings and sets the exit code.
//!
//! It repairs nothing.

use ottla_offline::verify::{VerifyReport, verify};
use ottla_offline::{Finding, FindingKind, Severity};
use serde_json::{Value, json};

use super::{PathArgs, location, progress_callback, read_failure};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::progress::Progress;
use crate::units;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("SEVERITY", "severity"),
    Column::text("PATH", "path"),
    Column::text("FINDING", "finding"),
];

const REPAIR: &str = "a broker repairs it: indexes on first use, other files at startup";

pub(super) fn run(args: &PathArgs) -> Result<Report, Failure> {
    let mut progress = Progress::new("verified", None);
    let (mut items, mut rows, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    let (mut notes, mut corrupt) = (Vec::new(), false);
    for path in &args.paths {
        let verified = location::open(path).and_then(|(fs, path)| {
            verify(&*fs, &path, &mut progress_callback(&mut progress))
                .map_err(|error| read_failure(&error))
        });
        match verified {
            Ok(report) => {
                let found = findings(&report);
                notes.push(summary(&path.display().to_string(), &report));
                corrupt |= report.max_severity() >= Some(Severity::BitRot);
                items.push(json!({
                    "path": path.display().to_string(),
                    "partitions": report.partitions,
                    "segments": report.segments,
                    "batches": report.batches,
                    "records": report.records,
                    "bytes": report.bytes,
                    "worst": report.max_severity().map(severity_name),
                    "findings": found,
                }));
                rows.extend(found);
            }
            Err(failure) => failures.push(failure),
        }
    }
    drop(progress);
    let empty = rows.is_empty();
    let mut report = Report::table("log verify", COLUMNS, rows);
    report.items = items;
    report.notes = notes;
    report.condition_failed = corrupt;
    if empty {
        report.text = Some(String::new());
    }
    Ok(report.with_errors(failures))
}

fn findings(report: &VerifyReport) -> Vec<Value> {
    report
        .findings
        .iter()
        .map(|finding| {
            json!({
                "severity": severity_name(finding.severity()),
                "path": finding.path.display().to_string(),
                "finding": finding.kind.to_string(),
            })
        })
        .collect()
}

pub(super) const fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Notice => "notice",
        Severity::Repairable => "repairable",
        Severity::BitRot => "rot",
        Severity::DataLoss => "damage",
    }
}

fn summary(path: &str, report: &VerifyReport) -> String {
    let is_old = |finding: &Finding| matches!(finding.kind, FindingKind::OldFormat { .. });
    let bit_rot = format!("auxiliary data is damaged, but the records are intact; {REPAIR}");
    let verdict = match report.max_severity() {
        // Repairable findings do not matter if a broker cannot open the log.
        Some(Severity::Notice | Severity::Repairable) if report.findings.iter().any(is_old) => {
            "intact, but in an old format that Ottla cannot open: `ottla log export` extracts \
             its records"
        }
        None => "good",
        Some(Severity::Notice) => "good, with notices",
        Some(Severity::Repairable) => REPAIR,
        Some(Severity::BitRot) => &bit_rot,
        Some(Severity::DataLoss) => "damaged",
    };
    format!(
        "{path}: {verdict}; {} partitions, {} segments, {} batches, {} records, {}",
        report.partitions,
        report.segments,
        report.batches,
        report.records,
        units::bytes(i64::try_from(report.bytes).unwrap_or(i64::MAX)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_format_is_not_reported_as_repairable() {
        let finding = |kind| Finding { path: "a-0".into(), kind };
        let missing = || finding(FindingKind::Missing);
        let summarize =
            |findings| summary("a-0", &VerifyReport { findings, ..VerifyReport::default() });
        assert!(summarize(vec![missing()]).contains("repairs it: indexes on first use"));
        let old = summarize(vec![finding(FindingKind::OldFormat { magic: 1 }), missing()]);
        assert!(old.contains("ottla log export") && !old.contains("repairs"), "{old}");
    }
}
