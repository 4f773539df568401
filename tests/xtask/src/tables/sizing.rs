//! Fits the CPU formula of the sizing guide to two results, checks it on others, and works its examples.
//!
//! Invariant: no load is used both to fit and to check, and every load of `tests/kit/fleet` is a check.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::compare::rows;
use super::markdown;
use super::perf::{number, spread};
use super::results::build;

/// The results that [`render`] takes.
pub(super) const SOURCES: [&str; 3] = ["copies", "compare-cluster", "compare-fleet"];
const KIB: f64 = 1024.0;
/// Each example's label, batches per second and bytes per batch.
const EXAMPLES: [(&str, f64, f64); 2] = [
    ("example: 2,000 orders/s of 1 KiB, each its own batch", 2000.0, KIB),
    ("example: 50 MB/s of logs in batches of 16 KiB", 50e6 / (16.0 * KIB), 16.0 * KIB),
];

/// The CPU seconds of all three replicas.
struct Formula {
    per_batch: f64,
    per_gb: f64,
}

impl Formula {
    /// The cost of a batch comes from tiny batches, and that of the bytes from large ones.
    fn fit(copies: &Value, cluster: &Value) -> Result<Self> {
        Ok(Self {
            per_batch: median(&copies["rows"]["sparse"]["three"], "cpu_us_per_request")? / 1e6,
            per_gb: median(&cluster["rows"][0]["ottla"], "cpu_s_per_gb")?,
        })
    }

    fn row(&self, label: &str, batches: f64, batch_bytes: f64, cores: Option<f64>) -> Vec<String> {
        let gb = batches * batch_bytes / 1e9;
        let estimate = batches * self.per_batch + gb * self.per_gb;
        let measured = cores.map(number).unwrap_or_default();
        vec![label.to_owned(), whole(batches), number(gb * 1000.0), number(estimate), measured]
    }
}

fn median(rounds: &Value, key: &str) -> Result<f64> {
    Ok(spread(rounds, key).with_context(|| format!("a result has no {key}"))?.median)
}

fn whole(value: f64) -> String {
    if value < 1000.0 { format!("{value:.0}") } else { number(value) }
}

pub(super) fn render([copies, cluster, fleet]: &[Value; 3]) -> Result<String> {
    let formula = Formula::fit(copies, cluster)?;
    let example = |(label, batches, bytes)| formula.row(label, batches, bytes, None);
    let mut lines = Vec::from(EXAMPLES.map(example));
    // Its producers rarely have two records for one partition, so each record is a batch.
    for row in rows(std::slice::from_ref(fleet)) {
        let (partitions, rest) = row.name()?.split_once(", ").context("a fleet row's label")?;
        let rate = match rest.strip_suffix(" records/s") {
            Some(rate) => rate.replace(',', "").parse()?,
            None => row.median("ottla", "records_per_s")?,
        };
        let label = format!("check: ten producers and a group, {partitions}");
        lines.push(formula.row(&label, rate, KIB, Some(row.median("ottla", "broker_cores")?)));
    }
    for (load, label) in
        [("ping", "check: one batch in flight"), ("busy", "check: 200 in flight, 16 partitions")]
    {
        let rounds = &copies["rows"][load]["three"];
        let rate = median(rounds, "requests_per_s")?;
        let cores = rate * median(rounds, "cpu_us_per_request")? / 1e6;
        lines.push(formula.row(label, rate, 100.0, Some(cores)));
    }
    Ok(format!(
        "With three replicas, all brokers together need **{} CPU seconds per 1,000 produced batches, \
         plus {} per GB**. That is fitted to [two loads](performance.md#three-nodes) on Ottla {}, \
         and checked on others:\n\n{}",
        number(formula.per_batch * 1000.0),
        number(formula.per_gb),
        build(copies),
        markdown(&["load", "batches/s", "MB/s", "estimated cores", "measured"], &lines)
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_checks_do_not_change_the_formula() {
        let three = |us: u32| json!({"three": [{"cpu_us_per_request": us, "requests_per_s": 100}]});
        let loads = json!({"sparse": three(1000), "ping": three(9000), "busy": three(500)});
        let text = render(&[
            json!({ "rows": loads }),
            json!({"rows": [{"ottla": [{"cpu_s_per_gb": 10}]}]}),
            json!({"rows": [{"label": "9 partitions, 1,000 records/s", "ottla": [{"broker_cores": 7}]}]}),
        ])
        .unwrap();
        for expected in [
            "1.00 CPU seconds per 1,000 produced batches, plus 10.0 per GB",
            "16 KiB | 3,052 | 50.0 | 3.55 |  |",
            "9 partitions | 1,000 | 1.02 | 1.01 | 7.00 |",
            "one batch in flight | 100 | 0.01 | 0.10 | 0.90 |",
        ] {
            assert!(text.contains(expected), "{expected} in {text}");
        }
    }
}
