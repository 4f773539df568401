//! Renders the table of stream processing engines from `results/engines.json`: on one broker, on three, and
//! with TLS, SASL and ACLs.
//!
//! It also checks that `reasons.json` explains each failure. The script has already compared each case with
//! its result on Kafka.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;
use super::results::{REASONS, Results, build};
use super::suites::{by_reason, cases, passes};

const ENGINES: &str = "engines.json";
/// The cluster setups on which the engines ran.
const SETUPS: [&str; 3] = ["1", "3", SECURE];
const SECURE: &str = "secure";
/// The engine and setup for which there is no job.
const UNTESTED: (&str, &str) = ("streams", SECURE);

/// The engines' keys and labels, in table order.
const NAMES: &[(&str, &str)] = &[
    ("streams", "Kafka Streams 4.4.0: a word count with `exactly_once_v2`, its processes killed"),
    ("connect", "Kafka Connect 4.3.1: files, MirrorMaker 2, workers killed, exactly-once sources"),
    ("debezium", "Debezium 3.7.1: PostgreSQL change capture, workers killed"),
    ("flink", "Flink 2.2.1: windows, savepoints, exactly-once sinks"),
    ("spark", "Spark 4.3.0: structured streaming"),
    ("hadoop", "Hadoop 3.4.2: Flume 1.11.0 copies a topic to HDFS, brokers restarted"),
];

pub(super) fn render(results: &mut Results<'_>) -> Result<String> {
    table(&results.runs(ENGINES, 2)?, &results.reasons()?)
}

/// Failures without a reason.
pub(super) fn unexplained(results: &mut Results<'_>) -> Result<Vec<String>> {
    Ok(without_reason(&results.runs(ENGINES, 2)?, &results.reasons()?))
}

fn table(results: &Value, reasons: &Value) -> Result<String> {
    let mut rows = Vec::new();
    for (engine, name) in NAMES {
        let runs = SETUPS.iter().map(|on| &results[*engine][*on]).filter(|run| !run.is_null());
        let builds: BTreeSet<_> = runs.map(build).collect();
        let mut row = vec![(*name).to_owned(), Vec::from_iter(builds).join(", ")];
        for on in SETUPS {
            let cell = passes(&results[*engine][on])
                .with_context(|| format!("{ENGINES}: {engine} {on}"))?;
            row.push(if (*engine, on) == UNTESTED { String::new() } else { cell });
        }
        // Lists the failures only once, for the setup that has the most.
        let worst = SETUPS.iter().map(|on| &results[*engine][*on]["worse"]);
        let worst = worst.max_by_key(|worse| cases(worse).len()).unwrap_or(&Value::Null);
        row.push(by_reason(worst, &reasons[*engine]));
        rows.push(row);
    }
    let header = [
        "engine and its jobs",
        "Ottla",
        "one broker",
        "three",
        "with SASL_SSL, ACLs",
        "failure reasons",
    ];
    Ok(markdown(&header, &rows))
}

fn without_reason(results: &Value, reasons: &Value) -> Vec<String> {
    let mut problems = Vec::new();
    for (engine, _) in NAMES {
        for on in SETUPS {
            for case in cases(&results[*engine][on]["worse"]) {
                if reasons[*engine][case].is_null() {
                    problems.push(format!(
                        "{REASONS}: {engine} {case} fails on {on} and has no reason"
                    ));
                }
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_row_has_both_cluster_sizes_and_each_failure_needs_a_reason() {
        let whole = json!({"commit": "abc", "required": 2, "passed": 2, "worse": {}});
        let mut results = json!({});
        for (engine, _) in NAMES {
            results[*engine] = json!({"1": whole, "3": whole});
        }
        results["connect"]["3"] =
            json!({"commit": "def", "required": 2, "passed": 1, "worse": {"late": {}}});
        results["connect"]["secure"] = whole;
        let reasons = json!({"connect": {"late": "time"}});
        let text = table(&results, &reasons).unwrap();
        assert!(text.contains("| abc, def | 2 of 2 | 1 of 2 | 2 of 2 | time (1) |"), "{text}");
        assert!(without_reason(&results, &reasons).is_empty());
        assert_eq!(without_reason(&results, &json!({})).len(), 1);
    }

    #[test]
    fn a_setup_that_was_not_run_says_so() {
        let results = json!({"streams": {"1": {"commit": "abc", "required": 1, "passed": 1}}});
        let text = table(&results, &json!({})).unwrap();
        assert!(text.contains("killed | abc | 1 of 1 | not run on this release |  |  |"), "{text}");
        assert_eq!(text.matches("not run on this release").count(), 1 + 5 * SETUPS.len());
    }
}
