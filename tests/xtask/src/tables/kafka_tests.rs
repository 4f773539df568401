//! Renders the counts of Apache Kafka's own tests (`results/kafka-tests.json`).
//!
//! `tests/kafka-tests/expected.txt` has the reason for each test that does not pass.

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;

use super::markdown;
use super::numbers::count;
use super::results::release;

/// The tests under `key`, which lists them by reason.
fn sum(run: &Value, key: &str) -> Result<u64> {
    let by_reason = run[key].as_object().with_context(|| format!("no {key}"))?;
    Ok(by_reason.values().filter_map(Value::as_u64).sum())
}

/// The share of the tests that pass, in percent and rounded down.
fn percent(passed: u64, different: u64) -> String {
    let tenths = 1000 * passed / (passed + different).max(1);
    format!("{}.{}", tenths / 10, tenths % 10)
}

/// The README's sentences.
pub(super) fn sentences(run: &Value) -> Result<String> {
    let passed = run["passed"].as_u64().context("no count of passed tests")?;
    let different = sum(run, "differences")?;
    Ok(format!(
        "Ottla passes {} of [Kafka's own broker tests](docs/compatibility.md#apache-kafkas-own-tests), \
         which is {} % of those that apply to it and have run. The other {different} differ for listed reasons.",
        count(passed as f64),
        percent(passed, different),
    ))
}

pub(super) fn render(run: &Value) -> Result<String> {
    let passed = run["passed"].as_u64().context("no count of passed tests")?;
    let different = sum(run, "differences")?;
    let inapplicable = sum(run, "not_applicable")?;
    let not_run = sum(run, "not_run")?;
    let all = passed + different + inapplicable + not_run;
    ensure!(run["tests"] == all && passed > 0, "the counts of Kafka's tests do not add up");
    let remark = |key: &str, text: &str| match run[key].as_u64() {
        Some(0) => Ok(String::new()),
        Some(count) => Ok(format!("; {count} {text}")),
        None => Err(anyhow!("no {key}")),
    };
    let remarks = remark("passed_after_a_failure", "at a second attempt")?
        + &remark("passed_on_another_build", "on an earlier build")?;
    let row = vec![
        release(run),
        format!("{all} of Kafka {}", run["kafka"].as_str().context("no version of Kafka")?),
        format!("{passed} ({} % of the applicable{remarks})", percent(passed, different)),
        different.to_string(),
        inapplicable.to_string(),
        not_run.to_string(),
    ];
    Ok(markdown(&["Ottla", "tests", "pass", "differ", "not applicable", "not run"], &[row]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_share_is_rounded_down_and_every_test_is_counted() {
        let mut run = json!({
            "release": "abc", "kafka": "4.4.0", "tests": 10, "passed": 2, "passed_after_a_failure": 1,
            "passed_on_another_build": 2,
            "differences": {"a": 1}, "not_applicable": {"b": 2, "c": 1}, "not_run": {"d": 4},
        });
        let table = render(&run).unwrap();
        let counts = "| 2 (66.6 % of the applicable; 1 at a second attempt; 2 on an earlier build) | 1 | 3 | 4 |";
        assert!(table.contains(counts), "{table}");
        assert!(sentences(&run).unwrap().contains("is 66.6 % of those"));
        run["tests"] = 11.into();
        assert!(render(&run).is_err());
    }
}
