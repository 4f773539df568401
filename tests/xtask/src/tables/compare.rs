//! Decides what may be published of one comparison with Apache Kafka.
//!
//! Invariant: a loss is always published. A win is published only if the rounds' ranges do not
//! overlap, Kafka was warm, and either it had CPU to spare or the metric is about CPU or memory.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::numbers::{duration, number, ratio};

/// Kafka was still warming up if its measured rounds beat its last unmeasured ones by more than this.
const SPEEDUP_MAX: f64 = 1.1;
/// Kafka was also still warming up if the JIT compiler took more than this share of its CPU time.
const JIT_SHARE_MAX: f64 = 0.2;
/// Kafka had no CPU to spare if the machine was busier than this.
const BUSY_SHARE_MAX: f64 = 0.8;
/// The metrics that state how much of a resource a broker needs. Starting is CPU work.
const RESOURCE_METRICS: [&str; 4] =
    ["cpu_s_per_gb", "cpu_us_per_transaction", "rss_mb", "start_ms"];

/// What may be said about one metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Verdict {
    /// Ottla's median divided by Kafka's, where Ottla is better.
    Win(f64),
    /// Ottla's median divided by Kafka's, where Ottla is worse.
    Loss(f64),
    /// Kafka's best round was at least as good as Ottla's worst.
    Overlapping,
    Warming,
    /// Kafka's figure measures the machine, so it is not shown.
    Saturated,
}

/// The medians of one metric of one load.
#[derive(Debug)]
pub(super) struct Comparison {
    key: &'static str,
    pub(super) ottla: f64,
    /// `None` if the verdict is [`Verdict::Saturated`].
    pub(super) kafka: Option<f64>,
    pub(super) verdict: Verdict,
}

impl Comparison {
    /// The cells for Kafka, Ottla and their ratio.
    pub(super) fn cells(&self, format: impl Fn(f64) -> String) -> [String; 3] {
        let verdict = match self.verdict {
            Verdict::Win(value) => ratio(value),
            Verdict::Loss(value) => format!("**{}**", ratio(value)),
            Verdict::Overlapping => "≈".to_owned(),
            Verdict::Warming => "†".to_owned(),
            Verdict::Saturated => String::new(),
        };
        [self.kafka.map_or_else(|| "‡".to_owned(), &format), format(self.ottla), verdict]
    }

    /// A value of this metric with its unit.
    pub(super) fn with_unit(&self, value: f64) -> String {
        let unit = match self.key {
            key if key.ends_with("_ms") => return duration(value),
            "rss_mb" => " MB",
            "cpu_s_per_gb" => " s",
            "cpu_us_per_transaction" => " µs",
            _ => "",
        };
        format!("{}{unit}", number(value))
    }
}

/// Explains the marks of [`Comparison::cells`].
pub(super) fn legend() -> String {
    let percent = |share: f64| number(100.0 * share);
    format!(
        "A ratio is Ottla's figure divided by Kafka's. Ottla's losses always have one, in **bold**. \
         A win has none in three cases:\n\n\
         - ≈ The ranges of the rounds overlap.\n\
         - † Kafka was not warm: it still sped up by over {} %, or spent over {} % of its CPU time compiling.\n\
         - ‡ The machine was over {} % busy, so Kafka's rate or latency would only measure the machine.",
        percent(SPEEDUP_MAX - 1.0),
        percent(JIT_SHARE_MAX),
        percent(BUSY_SHARE_MAX),
    )
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// One load, with the rounds of each broker.
pub(super) struct Row<'a> {
    pub(super) data: &'a Value,
    /// The cores of the machine.
    pub(super) cores: f64,
}

/// A metric over the rounds.
struct Spread {
    min: f64,
    median: f64,
    max: f64,
}

impl Row<'_> {
    pub(super) fn compare(&self, key: &'static str) -> Result<Comparison> {
        self.compare_variant("ottla", key)
    }

    /// `variant` names the rounds of an Ottla with other settings.
    pub(super) fn compare_variant(&self, variant: &str, key: &'static str) -> Result<Comparison> {
        let ours = self.spread(variant, key)?;
        let kafkas = self.spread("kafka", key)?;
        let is_rate = key.ends_with("_per_s") || key == "bulk_mb_s";
        let is_loss =
            if is_rate { ours.median < kafkas.median } else { ours.median > kafkas.median };
        let verdict = if is_loss {
            Verdict::Loss(ours.median / kafkas.median)
        } else if !RESOURCE_METRICS.contains(&key) && self.busy_share()? > BUSY_SHARE_MAX {
            Verdict::Saturated
        } else if self.is_still_warming() {
            Verdict::Warming
        } else if ours.min <= kafkas.max && kafkas.min <= ours.max {
            Verdict::Overlapping
        } else {
            Verdict::Win(ours.median / kafkas.median)
        };
        let kafka = (verdict != Verdict::Saturated).then_some(kafkas.median);
        Ok(Comparison { key, ottla: ours.median, kafka, verdict })
    }

    fn median(&self, broker: &str, key: &str) -> Result<f64> {
        Ok(self.spread(broker, key)?.median)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.spread("ottla", key).is_ok()
    }

    /// How busy the machine was during Kafka's rounds.
    fn busy_share(&self) -> Result<f64> {
        Ok(self.median("kafka", "machine_cores")? / self.cores)
    }

    fn is_still_warming(&self) -> bool {
        let sum = |key: &str| -> f64 {
            items(&self.data["kafka"]).filter_map(|round| round[key].as_f64()).sum()
        };
        self.data["kafka_speedup"].as_f64().is_some_and(|speedup| speedup > SPEEDUP_MAX)
            || sum("jit_s") > JIT_SHARE_MAX * (sum("jit_s") + sum("cpu_s"))
    }

    fn spread(&self, broker: &str, key: &str) -> Result<Spread> {
        let mut found: Vec<f64> =
            items(&self.data[broker]).filter_map(|round| round[key].as_f64()).collect();
        found.sort_by(f64::total_cmp);
        let (&min, &max) = (found.first().zip(found.last()))
            .with_context(|| format!("{} has no {key} for {broker}", self.data["label"]))?;
        let median = f64::midpoint(found[(found.len() - 1) / 2], found[found.len() / 2]);
        Ok(Spread { min, median, max })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Verdict::{Loss, Overlapping, Saturated, Warming, Win};
    use super::*;

    /// Ottla wins in CPU time and p50, and loses in p99.
    fn compare(machine_cores: f64, speedup: f64, jit_s: f64) -> [Comparison; 3] {
        let round = |most: u8, p99: u8| {
            json!([{
                "cpu_s_per_gb": most, "p50_ms": most, "p99_ms": p99,
                "machine_cores": machine_cores, "cpu_s": 1, "jit_s": jit_s,
            }])
        };
        let data = json!({"kafka_speedup": speedup, "kafka": round(2, 1), "ottla": round(1, 2)});
        let row = Row { data: &data, cores: 2.0 };
        ["cpu_s_per_gb", "p50_ms", "p99_ms"].map(|key| row.compare(key).unwrap())
    }

    #[test]
    fn a_win_needs_a_warm_kafka_with_cpu_to_spare_and_a_loss_needs_nothing() {
        let verdicts = |cores, speedup, jit| compare(cores, speedup, jit).map(|one| one.verdict);
        assert_eq!(verdicts(1.0, 1.0, 0.0), [Win(0.5), Win(0.5), Loss(2.0)]);
        assert_eq!(verdicts(1.9, 1.0, 0.0), [Win(0.5), Saturated, Loss(2.0)]);
        assert_eq!(verdicts(1.0, 1.5, 0.0), [Warming, Warming, Loss(2.0)]);
        assert_eq!(verdicts(1.0, 1.0, 1.0), [Warming, Warming, Loss(2.0)]);
    }

    #[test]
    fn cells_stress_a_loss_and_hide_the_figure_of_a_saturated_kafka() {
        let cells = compare(1.9, 1.0, 0.0).map(|one| one.cells(number));
        assert_eq!(cells, [["2.0", "1.0", "0.50"], ["‡", "1.0", ""], ["1.0", "2.0", "**2.0**"]]);
    }

    #[test]
    fn overlapping_ranges_remove_a_win_but_not_a_loss() {
        let rounds = |rates: [u8; 3]| {
            json!(rates.map(|rate| json!({"records_per_s": rate, "machine_cores": 1})))
        };
        let verdict = |ottla| {
            let data = json!({"kafka": rounds([3, 4, 5]), "ottla": rounds(ottla)});
            Row { data: &data, cores: 2.0 }.compare("records_per_s").unwrap().verdict
        };
        assert_eq!(verdict([6, 8, 9]), Win(2.0));
        assert_eq!(verdict([5, 8, 9]), Overlapping);
        assert_eq!(verdict([1, 2, 9]), Loss(0.5));
    }

    #[test]
    fn a_missing_figure_is_an_error() {
        let data = json!({"label": "read", "ottla": []});
        let error = Row { data: &data, cores: 2.0 }.compare("p50_ms").unwrap_err();
        assert_eq!(error.to_string(), "\"read\" has no p50_ms for ottla");
    }
}
