//! Renders the comparisons with Apache Kafka from the results of `tests/evidence/compare`.
//!
//! The results name their rows and metrics. A measured row is never omitted because of its result.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use super::markdown;
use super::perf::{Spread, conditions, number, spread};

/// The parts in which Kafka is warmed up.
pub(super) const WARM_PARTS: [&str; 7] =
    ["produce", "consume", "tls", "latency", "cluster", "transactions", "groups"];
pub(super) const NOT_MEASURED: &str = "Not measured on this release.";

/// A row is marked if Kafka's measured rounds beat its last unmeasured ones by more than this.
const SPEEDUP_MAX: f64 = 1.1;
/// It is also marked if the JIT compiler took more than this share of Kafka's CPU time.
const JIT_SHARE_MAX: f64 = 0.2;

fn metric_label(key: &str) -> Result<&'static str> {
    Ok(match key {
        "records_per_s" => "records/s",
        "mb_per_s" => "MB/s",
        "cpu_s_per_gb" => "CPU-s per GB",
        "transactions_per_s" => "transactions/s",
        "cpu_us_per_transaction" => "CPU-µs per transaction",
        "broker_cores" => "cores, all brokers",
        "disk_writes_s" => "disk writes/s per broker",
        "disk_mb_s" => "disk MB/s per broker",
        "p50_ms" => "p50, ms",
        "p99_ms" => "p99, ms",
        "stable_s" => "s until stable",
        "start_ms" => "ms to the first acknowledged record",
        "rss_mb" => "idle memory 3 s later, MB",
        _ => bail!("unknown metric {key}"),
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// One workload, with the rounds of each broker.
pub(super) struct Row<'a>(&'a Value);

pub(super) fn rows(parts: &[Value]) -> impl Iterator<Item = Row<'_>> {
    parts.iter().flat_map(|part| items(&part["rows"])).map(Row)
}

impl Row<'_> {
    pub(super) fn label(&self) -> Result<String> {
        let label = self.0["label"].as_str().context("a row has no label")?;
        Ok(format!("{label}{}", if self.is_still_warming() { " †" } else { "" }))
    }

    pub(super) fn metrics(&self) -> impl Iterator<Item = &str> {
        items(&self.0["metrics"]).filter_map(Value::as_str)
    }

    /// Whether the row is from `tests/kit/fleet`.
    pub(super) fn is_fleet(&self) -> bool {
        self.metrics().any(|key| key == "disk_writes_s")
    }

    fn is_warmed_up(&self) -> bool {
        self.is_fleet() || self.0["kafka_speedup"].is_number()
    }

    pub(super) fn is_still_warming(&self) -> bool {
        let speedup = self.0["kafka_speedup"].as_f64();
        speedup.is_some_and(|speedup| speedup > SPEEDUP_MAX)
            || (self.is_warmed_up() && self.jit_share() > JIT_SHARE_MAX)
    }

    /// The median of `broker` divided by Kafka's.
    pub(super) fn ratio(&self, broker: &str, key: &str) -> Result<f64> {
        Ok(self.spread(broker, key)?.median / self.spread("kafka", key)?.median)
    }

    fn spread(&self, broker: &str, key: &str) -> Result<Spread> {
        spread(&self.0[broker], key)
            .with_context(|| format!("{} has no {key} for {broker}", self.0["label"]))
    }

    fn jit_share(&self) -> f64 {
        let sum = |key: &str| -> f64 {
            items(&self.0["kafka"]).filter_map(|round| round[key].as_f64()).sum()
        };
        sum("jit_s") / (sum("jit_s") + sum("cpu_s"))
    }
}

/// The distinct values of a text field. Parts may come from different runs.
pub(super) fn distinct(parts: &[Value], key: &str) -> String {
    let values: BTreeSet<_> = parts.iter().filter_map(|part| part[key].as_str()).collect();
    Vec::from_iter(values).join(", ")
}

pub(super) fn ratio_text(ratio: f64) -> String {
    if ratio < 0.1 { format!("{ratio:.3}") } else { number(ratio) }
}

/// One part's table, under a line with its commit and machine.
pub(super) fn table(part: &Value) -> Result<String> {
    let mut lines = Vec::new();
    for row in items(&part["rows"]).map(Row) {
        let mut brokers = vec![("ottla", row.label()?)];
        if row.0["unverified"].is_array() {
            brokers.push(("unverified", "the same, `ottla.fetch.verify=false`".to_owned()));
        }
        for (broker, label) in brokers {
            for key in row.metrics() {
                let kafka = row.spread("kafka", key)?.text();
                lines.push(vec![
                    label.clone(),
                    metric_label(key)?.to_owned(),
                    if broker == "ottla" { kafka } else { "as above".to_owned() },
                    row.spread(broker, key)?.text(),
                    ratio_text(row.ratio(broker, key)?),
                ]);
            }
        }
    }
    let kafka = format!("Kafka {}", part["kafka"].as_str().context("no Kafka version")?);
    let table = markdown(&["load", "metric", &kafka, "Ottla", "Ottla / Kafka"], &lines);
    Ok(format!("{}\n\n{table}", conditions(part)?))
}

/// The cost of the same I/O without a broker.
pub(super) fn baseline(part: &Value) -> Result<String> {
    let mut lines = Vec::new();
    for row in items(&part["rows"]).map(Row) {
        for key in row.metrics() {
            let result = row.spread("floor", key)?.text();
            lines.push(vec![row.label()?, metric_label(key)?.to_owned(), result]);
        }
    }
    Ok(format!("{}\n\n{}", conditions(part)?, markdown(&["load", "metric", "no broker"], &lines)))
}

/// The evidence on whether Kafka had stopped getting faster.
pub(super) fn warm_up(parts: &[Value]) -> Result<String> {
    let mut lines = Vec::new();
    for row in rows(parts) {
        lines.push(vec![
            row.label()?,
            items(&row.0["kafka_warm_up"]).count().to_string(),
            number(row.0["kafka_speedup"].as_f64().context("a row has no kafka_speedup")?),
            format!("{:.0}", 100.0 * row.jit_share()),
        ]);
    }
    let header = ["load", "unmeasured rounds", "speedup", "JIT compiler, % of Kafka's CPU time"];
    Ok(format!(
        "Commit {}.\n\n{}\n† marks a speedup above {SPEEDUP_MAX}, or a compiler share above {:.0} %. \
         Such a row may favour Ottla.",
        distinct(parts, "commit"),
        markdown(&header, &lines),
        100.0 * JIT_SHARE_MAX,
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn part(speedup: f64, jit_s: f64) -> Value {
        let round = |p50: f64| json!({"p50_ms": p50, "cpu_s": 1.0, "jit_s": jit_s});
        json!({
            "commit": "abc", "kafka": "4.4.0", "machine": {}, "rounds": 3,
            "rows": [{
                "label": "read", "metrics": ["p50_ms"], "kafka_speedup": speedup,
                "kafka_warm_up": [round(9.0), round(3.0)],
                "kafka": [round(4.0), round(2.0), round(3.0)],
                "ottla": [round(1.5)], "unverified": [round(0.03)],
            }],
        })
    }

    #[test]
    fn a_table_has_the_commit_medians_ranges_and_ratios() {
        let text = table(&part(1.0, 0.0)).unwrap();
        assert!(text.starts_with("Commit abc on "), "{text}");
        assert!(text.contains("| read | p50, ms | 3.00 (2.00..4.00) | 1.50 | 0.50 |"), "{text}");
        assert!(text.contains("=false` | p50, ms | as above | 0.03 | 0.010 |"), "{text}");
    }

    #[test]
    fn a_row_is_marked_while_kafka_speeds_up_or_compiles() {
        let text = warm_up(&[part(1.0, 0.0), part(1.2, 0.0), part(1.0, 1.0)]).unwrap();
        let expected =
            "| read | 2 | 1.00 | 0 |\n| read † | 2 | 1.20 | 0 |\n| read † | 2 | 1.00 | 50 |";
        assert!(text.starts_with("Commit abc.") && text.contains(expected), "{text}");
    }

    #[test]
    fn a_missing_figure_is_an_error() {
        let mut part = part(1.0, 0.0);
        part["rows"][0]["ottla"] = json!([]);
        assert_eq!(table(&part).unwrap_err().to_string(), "\"read\" has no p50_ms for ottla");
    }
}
