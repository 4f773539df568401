//! `ottla log verify`: checks log files for corruption, lists the findings and sets the exit code.
//!
//! It repairs nothing.

use std::io::ErrorKind;

use ottla_offline::verify::{VerifyReport, verify};
use ottla_offline::{Finding, FindingKind, Severity};
use ottla_protocol::check::Check;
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
        let pending = super::replay::check_pending(path);
        let verified = location::open(path).and_then(|(fs, path)| {
            verify(&*fs, &path, &mut progress_callback(&mut progress))
                .map_err(|error| read_failure(&error))
        });
        match verified {
            Ok(mut report) => {
                if pending.is_some() {
                    // What the replay will restore looks like damage.
                    report.findings.clear();
                }
                let found = findings(&report);
                notes.push(match pending {
                    Some(_) => format!("{}: not checked before the replay", path.display()),
                    None => summary(&path.display().to_string(), &report),
                });
                corrupt |= report.max_severity() >= Some(Severity::BitRot);
                items.push(json!({
                    "path": path.display().to_string(),
                    "partitions": report.partitions,
                    "segments": report.segments,
                    "batches": report.batches,
                    "records": report.records,
                    "bytes": report.bytes,
                    "worst": report.max_severity().map(severity_name),
                    "complete": pending.is_none() && checks(&report).all(|one| !matches!(one, Check::NotChecked(_))),
                    "findings": found,
                }));
                rows.extend(found);
            }
            Err(failure) => failures.push(failure),
        }
        failures.extend(pending);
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
                "severity": if is_denied(finding) { "not checked" } else { severity_name(finding.severity()) },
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

/// Such a file may well be intact.
fn is_denied(finding: &Finding) -> bool {
    let FindingKind::Unreadable(error) = &finding.kind else { return false };
    error.kind() == ErrorKind::PermissionDenied
}

fn checks(report: &VerifyReport) -> impl Iterator<Item = Check<&Finding>> {
    report.findings.iter().map(|finding| match finding.kind {
        FindingKind::DeletedReplica | FindingKind::CutOff => Check::NotChecked(finding),
        _ if is_denied(finding) => Check::NotChecked(finding),
        _ if finding.severity() >= Severity::BitRot => Check::Failed(finding),
        _ => Check::Passed,
    })
}

fn summary(path: &str, report: &VerifyReport) -> String {
    let is_old = |finding: &Finding| matches!(finding.kind, FindingKind::OldFormat { .. });
    let bit_rot = format!("auxiliary data is damaged, but the records are intact; {REPAIR}");
    let unread = checks(report).filter(|one| matches!(one, Check::NotChecked(_))).count();
    let read = report.findings.iter().filter(|finding| !is_denied(finding));
    let verdict = match read.map(Finding::severity).max() {
        // Repairable findings do not matter if a broker cannot open the log.
        Some(Severity::Notice | Severity::Repairable) if report.findings.iter().any(is_old) => {
            "intact, but in an old format that Ottla cannot open: `ottla log export` extracts \
             its records"
        }
        None | Some(Severity::Notice) if unread > 0 => "no damage in what was read",
        None => "good",
        Some(Severity::Notice) => "good, with notices",
        Some(Severity::Repairable) => REPAIR,
        Some(Severity::BitRot) => &bit_rot,
        Some(Severity::DataLoss) => "damaged",
    };
    let unread = if unread > 0 {
        format!("; not checked: {}", units::count(unread, "path"))
    } else {
        String::new()
    };
    format!(
        "{path}: {verdict}{unread}; {} partitions, {} segments, {} batches, {} records, {}",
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

    #[test]
    fn what_was_not_read_is_neither_good_nor_damaged() {
        for kind in [
            FindingKind::DeletedReplica,
            FindingKind::Unreadable(ErrorKind::PermissionDenied.into()),
        ] {
            let findings = vec![Finding { path: "a-0".into(), kind }];
            let text = summary("data", &VerifyReport { findings, ..VerifyReport::default() });
            assert!(
                text.starts_with("data: no damage in what was read; not checked: 1 path;"),
                "{text}"
            );
        }
    }
}
