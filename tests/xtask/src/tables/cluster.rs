//! Renders the three-node benchmark tables from the results of `tests/evidence/cluster`.
//!
//! It selects and labels the metrics, and omits no measured row.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;
use super::results::source;

/// How long partitions acknowledge no writes after their leader crashes or shuts down.
pub(super) fn gaps(failover: &Value, handover: &Value) -> Result<String> {
    let mut rows = Vec::new();
    for (data, how) in [(failover, "kill -9"), (handover, "SIGTERM")] {
        for row in data["rows"].as_array().context("rows")? {
            rows.push(vec![
                format!("{how}, {} partitions", number(&row["partitions"], 0)),
                format!("{} in {} stops", number(&row["samples"], 0), number(&row["ends"], 0)),
                number(&row["p50"], 0),
                number(&row["p99"], 0),
                number(&row["max"], 0),
                number(&row["back"]["p99"], 0),
            ]);
        }
    }
    let back = "on rejoin: p99, ms";
    let header = ["event", "samples", "p50, ms", "p99, ms", "max, ms", back];
    Ok(format!("{}\n\n{}", sources(failover, handover), markdown(&header, &rows)))
}

/// The cost of many idle partitions, and the catch-up of new replicas.
pub(super) fn replicated(idle: &Value, catchup: &Value) -> Result<String> {
    Ok(format!(
        "{}\n\n{} partitions with three replicas each have leaders {} s after creation, and {} s after \
         all nodes were killed and restarted; idle, they take {} % of a core and {} KB of memory per replica on each node.\n\nTwo empty \
         replicas got {} MB each in {} s; meanwhile a paced producer waited {} ms (p50) and {} ms (p99) \
         for its acknowledgements, and {} and {} ms before.\n",
        sources(idle, catchup),
        number(&idle["partitions"], 0),
        number(&idle["led_s"], 1),
        number(&idle["led_again_s"], 1),
        number(&idle["cpu_percent_a_node"], 1),
        number(&idle["kb_a_replica"], 0),
        number(&(catchup["bytes_each"].as_f64().context("bytes_each")? / 1e6).into(), 0),
        number(&catchup["seconds"], 1),
        number(&catchup["ack_ms_during"]["p50"], 1),
        number(&catchup["ack_ms_during"]["p99"], 1),
        number(&catchup["ack_ms_before"]["p50"], 1),
        number(&catchup["ack_ms_before"]["p99"], 1),
    ))
}

fn sources(first: &Value, second: &Value) -> String {
    let (first, second) = (source(first), source(second));
    if first == second { format!("{first}.") } else { format!("{first}, then {second}.") }
}

/// Formats a number with thousands separators, or a dash if it is missing.
fn number(value: &Value, decimals: usize) -> String {
    let Some(value) = value.as_f64() else { return "-".to_owned() };
    let text = format!("{value:.decimals$}");
    let (whole, rest) = text.split_once('.').unwrap_or((&text, ""));
    let mut out = String::new();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    if rest.is_empty() { out } else { format!("{out}.{rest}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_size_is_a_row_with_thousands_written_out() {
        let data = |p50: f64| {
            json!({
                "date": "d", "machine": "m", "load": [1.0, 2.0], "ottla": "abc",
                "rows": [{"partitions": 200, "ends": 10, "samples": 319,
                    "p50": p50, "p99": 2239.04, "max": 1_234_567.0, "back": {"p99": 204.2}}],
            })
        };
        let text = gaps(&data(1875.9), &data(12.0)).unwrap();
        assert!(
            text.contains(
                "| kill -9, 200 partitions | 319 in 10 stops | 1,876 | 2,239 | 1,234,567 | 204 |"
            ),
            "{text}"
        );
        assert!(text.contains("| SIGTERM, 200 partitions | 319 in 10 stops | 12 |"), "{text}");
    }

    #[test]
    fn idle_cost_and_catch_up_are_rendered() {
        let about = json!({"date": "d", "machine": "m", "load": [1.0, 2.0], "ottla": "abc"});
        let with = |more: Value| {
            let mut data = about.clone();
            data.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            data
        };
        let idle = json!({"partitions": 1000, "led_s": 1.64, "led_again_s": 2.0, "cpu_percent_a_node": 1.17, "kb_a_replica": 73.1});
        let (before, during) = (json!({"p50": 1.0, "p99": 2.0}), json!({"p50": 3.0, "p99": 4.0}));
        let catchup = json!({"bytes_each": 5e6, "seconds": 6.4, "ack_ms_before": before, "ack_ms_during": during});
        let text = replicated(&with(idle), &with(catchup)).unwrap();
        assert!(text.starts_with("Ottla abc.\n"), "{text}");
        assert!(
            text.contains("1,000 partitions with three replicas each have leaders 1.6 s"),
            "{text}"
        );
        assert!(
            text.contains("got 5 MB each in 6.4 s; meanwhile a paced producer waited 3.0 ms"),
            "{text}"
        );
    }
}
