//! Formats medians, ranges and numbers for the benchmark tables, and renders the table of
//! `tests/evidence/copies`.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;
use super::results::source;

/// A metric's key in the result file, and its label.
type Metric = (&'static str, &'static str);

const CPU_REQUEST: Metric = ("cpu_us_per_request", "CPU-µs per request");
const P50: Metric = ("p50_ms", "p50, ms");
const P99: Metric = ("p99_ms", "p99, ms");

/// Loads on one node and on three.
const REPLICATION: &[(&str, &str, Metric)] = &[
    ("ping", "one in flight", P50),
    ("ping", "one in flight", P99),
    ("sparse", "300 one-record requests/s", P50),
    ("sparse", "300 one-record requests/s", P99),
    ("sparse", "300 one-record requests/s", CPU_REQUEST),
    ("busy", "200 in flight, 16 partitions", CPU_REQUEST),
];

/// The cost of three replicas, compared with one node and with plain files.
pub(super) fn replication(data: &Value) -> Result<String> {
    let mut rows = Vec::new();
    for (row, words, (key, name)) in REPLICATION {
        let spread_of = |who: &str| {
            spread(&data["rows"][*row][who], key).with_context(|| format!("{row}: {who}"))
        };
        let (baseline, one, three) = (spread_of("floor")?, spread_of("one")?, spread_of("three")?);
        let ratio = number(three.median / one.median);
        let words = format!("{words}: {name}");
        rows.push(vec![
            words,
            spread_of("file")?.text(),
            baseline.text(),
            one.text(),
            three.text(),
            ratio,
        ]);
    }
    let header = [
        "records of 100 B",
        "no broker: one file",
        "three files",
        "one node",
        "three nodes",
        "three / one",
    ];
    Ok(format!("{}\n\n{}", conditions(data), markdown(&header, &rows)))
}

/// One sentence on the run: what was measured, and how often.
pub(super) fn conditions(data: &Value) -> String {
    match data["rounds"].as_u64() {
        Some(1) => format!("{}, one run.", source(data)),
        _ => format!("{}, {} rounds.", source(data), data["rounds"]),
    }
}

pub(super) struct Spread {
    min: f64,
    pub(super) median: f64,
    max: f64,
}

/// A metric's spread over the rounds. `None` if no round has it, or if the median is zero and so cannot be a
/// divisor.
pub(super) fn spread(rounds: &Value, key: &str) -> Option<Spread> {
    let mut found: Vec<f64> =
        rounds.as_array()?.iter().filter_map(|round| round[key].as_f64()).collect();
    found.sort_by(f64::total_cmp);
    let (min, max) = (*found.first()?, *found.last()?);
    let middle = found.len() / 2;
    let median = if found.len() % 2 == 1 {
        found[middle]
    } else {
        f64::midpoint(found[middle - 1], found[middle])
    };
    (median > 0.0).then_some(Spread { min, median, max })
}

impl Spread {
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.min <= other.max && other.min <= self.max
    }

    pub(super) fn text(&self) -> String {
        if self.min == self.max {
            return number(self.median);
        }
        format!("{} ({}..{})", number(self.median), number(self.min), number(self.max))
    }
}

/// Three significant digits, and none after the point from 100 on.
pub(super) fn number(value: f64) -> String {
    match value {
        value if value >= 1000.0 => thousands(value.round() as u64),
        value if value >= 99.5 => format!("{value:.0}"),
        value if value >= 9.95 => format!("{value:.1}"),
        value => format!("{value:.2}"),
    }
}

fn thousands(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn numbers_are_short() {
        let metrics = [1_234_567.4, 999.6, 55.55, 0.123].map(number);
        assert_eq!(metrics, ["1,234,567", "1000", "55.5", "0.12"]);
    }

    #[test]
    fn conditions_name_the_release_and_only_another_machine() {
        let mut data = json!({"release": "0.1.0", "rounds": 3, "note": "ottla abc"});
        assert_eq!(conditions(&data), "Ottla 0.1.0 (abc), 3 rounds.");
        data["other_machine"] = "XFS".into();
        assert_eq!(conditions(&data), "Ottla 0.1.0 (abc) on XFS, 3 rounds.");
    }

    #[test]
    fn three_replicas_are_compared_with_one() {
        let once =
            |cost: f64| json!([{"p50_ms": cost, "p99_ms": 1, "cpu_us_per_request": 100.0 * cost}]);
        let sides =
            json!({"file": once(0.3), "floor": once(0.5), "one": once(0.4), "three": once(0.8)});
        let data = json!({
            "date": "d", "machine": {"cpu": "c", "cores": 2, "memory_gib": 24}, "rounds": 1,
            "load_start": 0, "load_end": 0, "note": "n",
            "rows": {"ping": sides, "sparse": sides, "busy": sides},
        });
        let text = replication(&data).unwrap();
        assert!(
            text.contains("| one in flight: p50, ms | 0.30 | 0.50 | 0.40 | 0.80 | 2.00 |"),
            "{text}"
        );
    }
}
