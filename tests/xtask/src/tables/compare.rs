//! Renders the comparisons with Apache Kafka from the results of `tests/evidence/compare`.
//!
//! The results name their rows and metrics. Invariant: a loss is always published. A win is published only if
//! the rounds' ranges do not overlap, Kafka was warm, and either it had CPU to spare or the metric is about
//! CPU or memory.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use super::markdown;
use super::perf::{Spread, conditions, number, spread};
use super::results::build;

/// The parts in which Kafka is warmed up.
pub(super) const WARM_PARTS: [&str; 7] =
    ["produce", "consume", "tls", "latency", "cluster", "transactions", "groups"];
pub(super) const NOT_MEASURED: &str = "Not measured on this release.";

/// A row is marked if Kafka's measured rounds beat its last unmeasured ones by more than this.
const SPEEDUP_MAX: f64 = 1.1;
/// It is also marked if the JIT compiler took more than this share of Kafka's CPU time.
const JIT_SHARE_MAX: f64 = 0.2;
/// Kafka had no CPU to spare if the machine was busier than this.
const BUSY_SHARE_MAX: f64 = 0.8;
/// The metrics that state how much CPU or memory a broker needs. Starting is CPU work.
const RESOURCE_METRICS: [&str; 5] =
    ["cpu_s_per_gb", "cpu_us_per_transaction", "broker_cores", "rss_mb", "start_ms"];

/// What may be published about one metric.
#[derive(Debug, PartialEq)]
pub(super) enum Comparison {
    /// Ottla's median divided by Kafka's.
    Ratio(f64),
    /// Kafka's figure measures the machine, so it is not shown either.
    Saturated,
    /// The result does not say how busy the machine was.
    CpuUnknown,
    Warming,
    /// Kafka's best round was at least as good as Ottla's worst.
    Overlapping,
}

pub(super) fn is_win(key: &str, ratio: f64) -> bool {
    (ratio > 1.0) == key.ends_with("_per_s")
}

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
pub(super) struct Row<'a> {
    data: &'a Value,
    part: &'a Value,
}

pub(super) fn rows(parts: &[Value]) -> impl Iterator<Item = Row<'_>> {
    parts.iter().flat_map(|part| items(&part["rows"]).map(move |data| Row { data, part }))
}

impl Row<'_> {
    pub(super) fn name(&self) -> Result<&str> {
        self.data["label"].as_str().context("a row has no label")
    }

    pub(super) fn label(&self) -> Result<String> {
        Ok(format!("{}{}", self.name()?, if self.is_still_warming() { " †" } else { "" }))
    }

    pub(super) fn metrics(&self) -> impl Iterator<Item = &str> {
        items(&self.data["metrics"]).filter_map(Value::as_str)
    }

    /// Whether the row is from `tests/kit/fleet`.
    fn is_fleet(&self) -> bool {
        self.metrics().any(|key| key == "disk_writes_s")
    }

    fn is_warmed_up(&self) -> bool {
        self.is_fleet() || self.data["kafka_speedup"].is_number()
    }

    fn is_still_warming(&self) -> bool {
        let speedup = self.data["kafka_speedup"].as_f64();
        speedup.is_some_and(|speedup| speedup > SPEEDUP_MAX)
            || (self.is_warmed_up() && self.jit_share() > JIT_SHARE_MAX)
    }

    pub(super) fn compare(&self, broker: &str, key: &str) -> Result<Comparison> {
        let (ours, kafkas) = (self.spread(broker, key)?, self.spread("kafka", key)?);
        let ratio = ours.median / kafkas.median;
        let needs_spare_cpu = !RESOURCE_METRICS.contains(&key);
        Ok(match self.busy_share() {
            _ if !is_win(key, ratio) => Comparison::Ratio(ratio),
            Some(share) if needs_spare_cpu && share > BUSY_SHARE_MAX => Comparison::Saturated,
            _ if self.is_still_warming() => Comparison::Warming,
            None if needs_spare_cpu => Comparison::CpuUnknown,
            _ if ours.overlaps(&kafkas) => Comparison::Overlapping,
            _ => Comparison::Ratio(ratio),
        })
    }

    /// How busy the machine was during Kafka's rounds.
    fn busy_share(&self) -> Option<f64> {
        let busy = |row: &Value| Some(spread(&row["kafka"], "machine_cores")?.median);
        // A search for the highest rate keeps only an attempt that passed, so the run's busiest row counts.
        let cores = if self.metrics().eq(["records_per_s"]) {
            items(&self.part["rows"]).filter_map(busy).reduce(f64::max)
        } else {
            busy(self.data)
        };
        Some(cores? / self.part["machine"]["cores"].as_f64()?)
    }

    pub(super) fn median(&self, broker: &str, key: &str) -> Result<f64> {
        Ok(self.spread(broker, key)?.median)
    }

    fn spread(&self, broker: &str, key: &str) -> Result<Spread> {
        spread(&self.data[broker], key)
            .with_context(|| format!("{} has no {key} for {broker}", self.data["label"]))
    }

    fn jit_share(&self) -> f64 {
        let sum = |key: &str| -> f64 {
            items(&self.data["kafka"]).filter_map(|round| round[key].as_f64()).sum()
        };
        sum("jit_s") / (sum("jit_s") + sum("cpu_s"))
    }
}

/// The distinct values of a property. Parts may come from different runs.
pub(super) fn distinct(parts: &[Value], property: fn(&Value) -> String) -> String {
    let values: BTreeSet<_> = parts.iter().map(property).collect();
    Vec::from_iter(values).join(", ")
}

pub(super) fn ratio_text(ratio: f64) -> String {
    if ratio < 0.1 { format!("{ratio:.3}") } else { number(ratio) }
}

/// One part's table, under a line with its release.
pub(super) fn table(part: &Value) -> Result<String> {
    let mut lines = Vec::new();
    for row in rows(std::slice::from_ref(part)) {
        let mut brokers = vec![("ottla", row.label()?)];
        if row.data["unverified"].is_array() {
            brokers.push(("unverified", "the same, `ottla.fetch.verify=false`".to_owned()));
        }
        for (broker, mut label) in brokers {
            for key in row.metrics() {
                let comparison = row.compare(broker, key)?;
                let kafka = match comparison {
                    Comparison::Saturated => "no CPU to spare".to_owned(),
                    _ if broker == "ottla" => row.spread("kafka", key)?.text(),
                    _ => "as above".to_owned(),
                };
                lines.push(vec![
                    // Only the first line of a load names it.
                    std::mem::take(&mut label),
                    metric_label(key)?.to_owned(),
                    kafka,
                    row.spread(broker, key)?.text(),
                    match comparison {
                        Comparison::Ratio(ratio) => ratio_text(ratio),
                        _ => String::new(),
                    },
                ]);
            }
        }
    }
    let kafka = format!("Kafka {}", part["kafka"].as_str().context("no Kafka version")?);
    let table = markdown(&["load", "metric", &kafka, "Ottla", "Ottla / Kafka"], &lines);
    Ok(format!("{}\n\n{table}", conditions(part)))
}

/// The cost of the same I/O without a broker.
pub(super) fn baseline(part: &Value) -> Result<String> {
    let mut lines = Vec::new();
    for row in rows(std::slice::from_ref(part)) {
        for key in row.metrics() {
            let result = row.spread("floor", key)?.text();
            lines.push(vec![row.label()?, metric_label(key)?.to_owned(), result]);
        }
    }
    Ok(format!("{}\n\n{}", conditions(part), markdown(&["load", "metric", "no broker"], &lines)))
}

/// The evidence on whether Kafka had stopped getting faster.
pub(super) fn warm_up(parts: &[Value]) -> Result<String> {
    let mut lines = Vec::new();
    for row in rows(parts) {
        lines.push(vec![
            row.label()?,
            items(&row.data["kafka_warm_up"]).count().to_string(),
            number(row.data["kafka_speedup"].as_f64().context("a row has no kafka_speedup")?),
            format!("{:.0}", 100.0 * row.jit_share()),
        ]);
    }
    let header = ["load", "unmeasured rounds", "speedup", "JIT compiler, % of Kafka's CPU time"];
    Ok(format!(
        "Ottla {}.\n\n{}\n† marks a speedup above {SPEEDUP_MAX}, or a compiler share above {:.0} %. \
         Such a row may favour Ottla.",
        distinct(parts, build),
        markdown(&header, &lines),
        100.0 * JIT_SHARE_MAX,
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn part(speedup: f64, jit_s: f64) -> Value {
        let round =
            |p50: f64| json!({"p50_ms": p50, "cpu_s": 1.0, "jit_s": jit_s, "machine_cores": 1});
        json!({
            "commit": "abc", "kafka": "4.4.0", "machine": {"cores": 2}, "rounds": 3,
            "rows": [{
                "label": "read", "metrics": ["p50_ms"], "kafka_speedup": speedup,
                "kafka_warm_up": [round(9.0), round(3.0)],
                "kafka": [round(4.0), round(2.0), round(3.0)],
                "ottla": [round(1.5)], "unverified": [round(0.03)],
            }],
        })
    }

    #[test]
    fn a_table_has_the_build_medians_ranges_and_ratios() {
        let text = table(&part(1.0, 0.0)).unwrap();
        assert!(text.starts_with("Ottla abc, "), "{text}");
        assert!(text.contains("| read | p50, ms | 3.00 (2.00..4.00) | 1.50 | 0.50 |"), "{text}");
        assert!(text.contains("=false` | p50, ms | as above | 0.03 | 0.010 |"), "{text}");
    }

    #[test]
    fn a_row_is_marked_while_kafka_speeds_up_or_compiles() {
        let text = warm_up(&[part(1.0, 0.0), part(1.2, 0.0), part(1.0, 1.0)]).unwrap();
        let expected =
            "| read | 2 | 1.00 | 0 |\n| read † | 2 | 1.20 | 0 |\n| read † | 2 | 1.00 | 50 |";
        assert!(text.starts_with("Ottla abc.") && text.contains(expected), "{text}");
    }

    /// Ottla wins in CPU time and p50, and loses in p99.
    fn comparisons(machine_cores: Option<f64>, speedup: f64) -> [Comparison; 3] {
        let round = |most: u8, p99: u8| json!([{"broker_cores": most, "p50_ms": most, "p99_ms": p99, "machine_cores": machine_cores}]);
        let row = json!({"kafka_speedup": speedup, "kafka": round(2, 1), "ottla": round(1, 2)});
        let row = Row { data: &row, part: &json!({"machine": {"cores": 2}}) };
        ["broker_cores", "p50_ms", "p99_ms"].map(|key| row.compare("ottla", key).unwrap())
    }

    #[test]
    fn a_win_needs_a_warm_kafka_with_cpu_to_spare_and_a_loss_needs_nothing() {
        use Comparison::{CpuUnknown, Ratio, Saturated, Warming};
        assert_eq!(comparisons(Some(1.0), 1.0), [Ratio(0.5), Ratio(0.5), Ratio(2.0)]);
        assert_eq!(comparisons(Some(1.9), 1.0), [Ratio(0.5), Saturated, Ratio(2.0)]);
        assert_eq!(comparisons(None, 1.0), [Ratio(0.5), CpuUnknown, Ratio(2.0)]);
        assert_eq!(comparisons(Some(1.0), 1.5), [Warming, Warming, Ratio(2.0)]);
    }

    #[test]
    fn overlapping_ranges_remove_a_win_but_not_a_loss() {
        let rounds = |cores: [u8; 3]| json!(cores.map(|cores| json!({"broker_cores": cores})));
        let compare = |ottla| {
            let row = json!({"kafka": rounds([3, 4, 5]), "ottla": rounds(ottla)});
            Row { data: &row, part: &Value::Null }.compare("ottla", "broker_cores").unwrap()
        };
        assert_eq!(compare([1, 2, 2]), Comparison::Ratio(0.5));
        assert_eq!(compare([1, 2, 3]), Comparison::Overlapping);
        assert_eq!(compare([4, 6, 7]), Comparison::Ratio(1.5));
    }

    #[test]
    fn a_highest_rate_from_a_saturated_run_shows_no_figure_of_kafka() {
        let row = |key: &str, cores: f64| {
            let kafka = json!([{key: 62, "machine_cores": cores}]);
            json!({"label": "a", "metrics": [key], "kafka": kafka, "ottla": [{key: 900}]})
        };
        let mut part = part(1.0, 0.0);
        part["rows"] = json!([row("p50_ms", 1.96), row("records_per_s", 0.9)]);
        let text = table(&part).unwrap();
        assert!(text.contains("| a | records/s | no CPU to spare | 900 |  |"), "{text}");
    }

    #[test]
    fn a_missing_figure_is_an_error() {
        let mut part = part(1.0, 0.0);
        part["rows"][0]["ottla"] = json!([]);
        assert_eq!(table(&part).unwrap_err().to_string(), "\"read\" has no p50_ms for ottla");
    }
}
