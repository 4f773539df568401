//! Renders the tables of third-party test suites, on one broker (`results/suites.json`) and on three
//! (`results/cluster-suites.json`).
//!
//! It also checks that `reasons.json` has a reason for each failure and no stale reason. The script has
//! already compared each case with its result on Kafka.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;
use super::results::{NOT_RUN, REASONS, Results, build};

const SUITES: &str = "suites.json";
const ON_THREE: &str = "cluster-suites.json";
/// The suites that run on three brokers too.
const SUITES_ON_THREE: [&str; 2] = ["kafka-python", "librdkafka"];

/// The suites' keys and labels, in table order.
const NAMES: &[(&str, &str)] = &[
    ("kcat", "kcat 1.7.1, scripted cases"),
    ("kafka-python", "kafka-python 3.0.12, `test/integration`"),
    ("rust-rdkafka", "rust-rdkafka 0.39.0, its own tests"),
    ("librdkafka", "librdkafka 2.15.1, its tests 0001-0089"),
    ("java-tools", "Kafka's own tools 4.3.1, scripted cases"),
];

pub(super) fn render(results: &mut Results<'_>) -> Result<String> {
    let runs = results.runs(SUITES, 1)?;
    let row = |(suite, name): &(&str, &str)| {
        row(name, &runs[suite], &runs[suite], &results.reasons()?[suite])
    };
    table(NAMES.iter().map(row))
}

/// How many of the cases that pass on a three-node Kafka pass on three Ottla brokers.
pub(super) fn three_broker_summary(results: &mut Results<'_>) -> Result<String> {
    let run = results.run_if_present(ON_THREE)?.unwrap_or_default();
    let row = |(suite, name): &(&str, &str)| {
        row(name, &run, &run["suites"][suite], &results.reasons()?[suite])
    };
    table(NAMES.iter().filter(|(suite, _)| SUITES_ON_THREE.contains(suite)).map(row))
}

/// Failures without a reason, and reasons without a failure.
pub(super) fn unexplained(results: &mut Results<'_>) -> Result<Vec<String>> {
    let reasons = results.reasons()?;
    let mut problems = compare(&results.runs(SUITES, 1)?, &reasons);
    // An unused reason is allowed here, because on three nodes the case may fail on Kafka too.
    let on_three = results.run_if_present(ON_THREE)?.unwrap_or_default();
    problems.extend(without_reason(&on_three["suites"], &reasons));
    Ok(problems)
}

fn table(rows: impl Iterator<Item = Result<Vec<String>>>) -> Result<String> {
    Ok(markdown(
        &["suite", "Ottla", "passes", "failure reasons"],
        &rows.collect::<Result<Vec<_>>>()?,
    ))
}

/// `result` is the part of `run` for this suite.
fn row(name: &str, run: &Value, result: &Value, reasons: &Value) -> Result<Vec<String>> {
    let build = if result.is_null() { String::new() } else { build(run) };
    let passes = passes(result).with_context(|| name.to_owned())?;
    Ok(vec![name.to_owned(), build, passes, by_reason(&result["worse"], reasons)])
}

/// How many of the required cases passed.
pub(super) fn passes(result: &Value) -> Result<String> {
    if result.is_null() {
        return Ok(NOT_RUN.to_owned());
    }
    let number =
        |field: &str| result[field].as_u64().with_context(|| format!("no number `{field}`"));
    Ok(format!("{} of {}", number("passed")?, number("required")?))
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
    for (suite, _) in NAMES.iter().filter(|(suite, _)| !results[suite].is_null()) {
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
        let results = json!({"kcat": {"commit": "abc", "required": 34, "passed": 31, "worse": {"a": {}, "b": {}, "c": {}}}});
        let reasons = json!({"kcat": {"a": "transactions", "b": "transactions", "d": "ACLs"}});
        let cells = row("kcat", &results["kcat"], &results["kcat"], &reasons["kcat"]).unwrap();
        assert_eq!(cells, ["kcat", "abc", "31 of 34", "transactions (2); unexplained (1)"]);
        let found = compare(&results, &reasons);
        let expected = ["kcat c fails and has no reason", "kcat d has a reason and does not fail"];
        assert_eq!(found, expected.map(|problem| format!("{REASONS}: {problem}")));
    }

    #[test]
    fn a_suite_that_was_not_run_keeps_its_row_and_its_reasons() {
        let cells = row("kcat", &json!({"commit": "abc"}), &Value::Null, &Value::Null).unwrap();
        assert_eq!(cells, ["kcat", "", "not run on this release", ""]);
        assert!(compare(&json!({}), &json!({"kcat": {"a": "transactions"}})).is_empty());
    }
}
