//! Renders the tables of third-party test suites, on one broker (`results/suites.json`) and on three
//! (`results/cluster-suites.json`).
//!
//! It also checks that `reasons.json` has a reason for each failure and no stale reason. The script has
//! already compared each case with its result on Kafka.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{RESULTS, json, markdown};

pub(super) const REASONS: &str = "tests/evidence/reasons.json";
const SUITES: &str = "suites.json";
const ON_THREE: &str = "cluster-suites.json";

/// The suites' keys and labels, in table order.
const NAMES: &[(&str, &str)] = &[
    ("kcat", "kcat 1.7.1, scripted cases"),
    ("kafka-python", "kafka-python 3.0.12, `test/integration`"),
    ("rust-rdkafka", "rust-rdkafka 0.39.0, its own tests"),
    ("librdkafka", "librdkafka 2.15.1, its tests 0001-0089"),
    ("java-tools", "Kafka's own tools 4.3.1, scripted cases"),
];

pub(super) fn render(root: &Path) -> Result<String> {
    let results = json(&root.join(RESULTS).join(SUITES))?;
    let reasons = json(&root.join(REASONS))?;
    table(&results, &reasons)
}

/// How many of the cases that pass on a three-node Kafka pass on three Ottla brokers.
pub(super) fn three_broker_summary(root: &Path) -> Result<String> {
    let results = json(&root.join(RESULTS).join(ON_THREE))?;
    table(&results["suites"], &json(&root.join(REASONS))?)
}

/// Failures without a reason, and reasons without a failure.
pub(super) fn unexplained(root: &Path) -> Result<Vec<String>> {
    let reasons = json(&root.join(REASONS))?;
    let mut problems = compare(&json(&root.join(RESULTS).join(SUITES))?, &reasons);
    // An unused reason is allowed here, because on three nodes the case may fail on Kafka too.
    problems.extend(without_reason(&json(&root.join(RESULTS).join(ON_THREE))?["suites"], &reasons));
    Ok(problems)
}

fn table(results: &Value, reasons: &Value) -> Result<String> {
    let mut rows = Vec::new();
    for (suite, name) in NAMES.iter().filter(|(suite, _)| !results[*suite].is_null()) {
        let number = |field: &str| {
            results[*suite][field].as_u64().with_context(|| format!("{SUITES}: {suite} {field}"))
        };
        let rest = by_reason(&results[*suite]["worse"], &reasons[*suite]);
        let passes = format!("{} of {}", number("passed")?, number("required")?);
        rows.push(vec![(*name).to_owned(), passes, rest]);
    }
    Ok(markdown(&["suite", "passes", "failure reasons"], &rows))
}

/// Lists the reasons of the failing cases, each with its count.
pub(super) fn by_reason(worse: &Value, reasons: &Value) -> String {
    let mut found: BTreeMap<&str, u32> = BTreeMap::new();
    for case in cases(worse) {
        *found.entry(reasons[case].as_str().unwrap_or("unexplained")).or_default() += 1;
    }
    let each: Vec<String> =
        found.iter().map(|(reason, count)| format!("{reason} ({count})")).collect();
    each.join("; ")
}

fn without_reason(results: &Value, reasons: &Value) -> Vec<String> {
    let mut problems = Vec::new();
    for (suite, _) in NAMES {
        for case in cases(&results[*suite]["worse"]) {
            if reasons[*suite][case].is_null() {
                problems.push(format!("{REASONS}: {suite} {case} fails and has no reason"));
            }
        }
    }
    problems
}

fn compare(results: &Value, reasons: &Value) -> Vec<String> {
    let mut problems = without_reason(results, reasons);
    for (suite, _) in NAMES {
        for case in cases(&reasons[*suite]) {
            if results[*suite]["worse"][case].is_null() {
                problems.push(format!("{REASONS}: {suite} {case} has a reason and does not fail"));
            }
        }
    }
    problems
}

pub(super) fn cases(object: &Value) -> Vec<&str> {
    object.as_object().map(|cases| cases.keys().map(String::as_str).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn failures_are_counted_by_reason_and_must_have_one() {
        let results =
            json!({"kcat": {"required": 34, "passed": 31, "worse": {"a": {}, "b": {}, "c": {}}}});
        let reasons = json!({"kcat": {"a": "transactions", "b": "transactions", "d": "ACLs"}});
        let text = table(&results, &reasons).unwrap();
        let row = "| kcat 1.7.1, scripted cases | 31 of 34 | transactions (2); unexplained (1) |";
        assert_eq!(text.lines().nth(2), Some(row));
        let found = compare(&results, &reasons);
        let expected = ["kcat c fails and has no reason", "kcat d has a reason and does not fail"];
        assert_eq!(found, expected.map(|problem| format!("{REASONS}: {problem}")));
    }
}
