//! Renders the counts of Apache Kafka's own tests (`results/kafka-tests.json`).
//!
//! `tests/kafka-tests/expected.txt` has the reason for each test that does not pass.

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;

use super::markdown;
use super::results::build;

pub(super) fn render(run: &Value) -> Result<String> {
    let sum = |key: &str| {
        let by_reason = run[key].as_object().with_context(|| format!("no {key}"))?;
        anyhow::Ok(by_reason.values().filter_map(Value::as_u64).sum::<u64>())
    };
    let passed = run["passed"].as_u64().context("no count of passed tests")?;
    let (different, inapplicable, not_run) =
        (sum("differences")?, sum("not_applicable")?, sum("not_run")?);
    let all = passed + different + inapplicable + not_run;
    ensure!(run["tests"] == all && passed > 0, "the counts of Kafka's tests do not add up");
    let tenths = 1000 * passed / (passed + different);
    let remark = |key: &str, text: &str| match run[key].as_u64() {
        Some(0) => Ok(String::new()),
        Some(count) => Ok(format!("; {count} {text}")),
        None => Err(anyhow!("no {key}")),
    };
    let remarks = remark("passed_after_a_failure", "at a second attempt")?
        + &remark("passed_on_another_build", "on an earlier build")?;
    let row = vec![
        build(run),
        format!("{all} of Kafka {}", run["kafka"].as_str().context("no version of Kafka")?),
        format!("{passed} ({}.{} % of the applicable{remarks})", tenths / 10, tenths % 10),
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
            "commit": "abc", "kafka": "4.4.0", "tests": 10, "passed": 2, "passed_after_a_failure": 1,
            "passed_on_another_build": 2,
            "differences": {"a": 1}, "not_applicable": {"b": 2, "c": 1}, "not_run": {"d": 4},
        });
        let table = render(&run).unwrap();
        let counts = "| 2 (66.6 % of the applicable; 1 at a second attempt; 2 on an earlier build) | 1 | 3 | 4 |";
        assert!(table.contains(counts), "{table}");
        run["tests"] = 11.into();
        assert!(render(&run).is_err());
    }
}
