//! Renders the throughput and latency tables from the results of the benchmark kit's `perf versus`.
//!
//! It selects the metrics and formats the numbers. A measured row is never omitted because of its result.
//! Each row shows medians with minimum and maximum, and a ratio.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;

/// A metric's key in the result file, and its label.
type Metric = (&'static str, &'static str);

const CPU_GB: Metric = ("cpu_s_per_gb", "CPU-s per GB");
const CPU_REQUEST: Metric = ("cpu_us_per_request", "CPU-µs per request");
const RECORDS: Metric = ("records_per_s", "records/s");
const P50: Metric = ("p50_ms", "p50, ms");
const P99: Metric = ("p99_ms", "p99, ms");

/// Each row's key, label and relevant metrics.
const ROWS: &[(&str, &str, &[Metric])] = &[
    ("start-to-first-ack", "start to first acknowledged record", &[("start_ms", "ms")]),
    ("idle-fresh", "idle, fresh", &[("rss_mb", "memory, MB"), ("cpu_percent", "CPU, %")]),
    ("produce-100b-1p", "produce 100 B, 1 partition", &[CPU_GB, RECORDS]),
    ("produce-1k-1p", "produce 1 KiB, 1 partition", &[CPU_GB, RECORDS]),
    ("produce-16k-1p", "produce 16 KiB, 1 partition", &[CPU_GB, RECORDS]),
    ("produce-100b-16p", "produce 100 B, 16 partitions", &[CPU_GB, RECORDS]),
    ("produce-1k-256p", "produce 1 KiB, 256 partitions", &[CPU_GB, RECORDS]),
    ("produce-1k-1000p", "produce 1 KiB, 1,000 partitions", &[CPU_GB, RECORDS]),
    (
        "produce-unbatched-100b",
        "produce 100 B, one record per request",
        &[CPU_REQUEST, ("records_per_s", "requests/s")],
    ),
    ("produce-lz4", "produce JSON in lz4", &[CPU_GB, RECORDS]),
    ("consume-100b-1p", "consume 100 B", &[CPU_GB, RECORDS]),
    ("consume-1k-1p", "consume 1 KiB", &[CPU_GB, RECORDS]),
    ("consume-fanout-10", "ten consumers of one topic", &[CPU_GB, RECORDS]),
    ("consume-cold", "consume from the disk", &[CPU_GB, RECORDS]),
    ("connections-1000", "1,000 idle connections", &[("cpu_percent", "CPU, %")]),
    ("e2e-500", "500 records/s, end to end", &[P50, P99]),
    ("produce-latency", "produce latency at half of peak load", &[P50, P99]),
];

/// Rows of transactions, ten records of 1 KiB each.
const TRANSACTIONS: &[(&str, &str)] = &[
    ("txn-1p", "one producer, one partition"),
    ("txn-10p", "one producer, a record to each of ten partitions"),
    ("txn-8-producers", "eight producers, one partition each"),
    ("txn-8-eager", "the same, with a 1 ms backoff on Kafka"),
];
/// The throughput, latency and CPU cost of transactions.
const TRANSACTION_METRICS: &[Metric] = &[
    ("transactions_per_s", "transactions/s"),
    P50,
    P99,
    ("cpu_us_per_transaction", "CPU-µs per transaction"),
];

/// Loads on one node and on three.
const REPLICATION: &[(&str, &str, Metric)] = &[
    ("ping", "one in flight", P50),
    ("ping", "one in flight", P99),
    ("sparse", "300 one-record requests/s", P50),
    ("sparse", "300 one-record requests/s", P99),
    ("sparse", "300 one-record requests/s", CPU_REQUEST),
    ("busy", "200 in flight, 16 partitions", CPU_REQUEST),
];

/// The workloads over TLS, with Kafka's Java clients.
const SECURE: &[(&str, &str)] =
    &[("secure-produce-1k", "produce 1 KiB"), ("secure-consume-1k", "consume 1 KiB")];

/// The rows that measure only latency.
const LATENCY: &[&str] = &["e2e-500", "produce-latency"];
/// The rows that are dominated by fsync, and the metrics that show it.
const FSYNC_BOUND: &[(&str, &[Metric])] = &[
    ("produce-1k-1p", &[RECORDS]),
    ("produce-1k-256p", &[RECORDS]),
    ("produce-1k-1000p", &[RECORDS]),
    ("e2e-500", &[P50, P99]),
    ("produce-latency", &[P50, P99]),
];

/// The rows of the long run, and the lz4 load generator's maximum rate against a mock broker.
pub(super) fn long(data: &Value, alone: &Value) -> Result<String> {
    let (key, _) = RECORDS;
    let max = spread(&alone["rows"]["produce-lz4"]["mock"], key).context("the mock's rate")?;
    let kafka = spread(&data["rows"]["produce-lz4"]["kafka"], key).context("Kafka's rate")?;
    Ok(format!(
        "{}\nTo librdkafka's mock broker, which checks and stores nothing, the generator then sent {} \
         records/s in lz4: {} times Kafka's.",
        speed(data)?,
        max.text(),
        number(max.median / kafka.median)
    ))
}

/// Every row of one run but the latencies.
pub(super) fn speed(data: &Value) -> Result<String> {
    let mut rows = Vec::new();
    for (row, words, metrics) in ROWS.iter().filter(|(row, ..)| !LATENCY.contains(row)) {
        rows.extend(comparison_rows(&data["rows"][*row], words, metrics));
    }
    let header = ["load", "metric", "Kafka", "Ottla", "Ottla / Kafka"];
    Ok(format!("{}\n\n{}", conditions(data)?, markdown(&header, &rows)))
}

/// The fsync-bound rows, by which broker syncs before it acknowledges: neither, both, or only Ottla.
pub(super) fn durability(neither: &Value, both: &Value, ottla: &Value) -> Result<String> {
    let mut rows = Vec::new();
    for (data, who) in [(neither, "neither"), (both, "both"), (ottla, "Ottla")] {
        for (row, metrics) in FSYNC_BOUND {
            let words = ROWS.iter().find(|(name, ..)| name == row).map_or(*row, |found| found.1);
            let found = comparison_rows(&data["rows"][*row], words, metrics);
            rows.extend(found.into_iter().map(|mut cells| {
                cells.insert(0, who.to_owned());
                cells
            }));
        }
    }
    let baseline = spread(&both["rows"]["floor-ping-fsync"]["floor"], "p50_ms");
    let baseline = baseline.map_or_else(|| "-".to_owned(), |found| found.text());
    let header = ["fsync", "load", "metric", "Kafka", "Ottla", "Ottla / Kafka"];
    Ok(format!(
        "Neither fsyncs: {}\nBoth fsync: {}\nBaseline of the second run, a loopback round trip \
         with `write` and `fdatasync` and no broker: p50 {baseline} ms.\n\n{}",
        conditions(neither)?,
        conditions(both)?,
        markdown(&header, &rows)
    ))
}

/// The latency with one record in flight, compared with writing the same bytes without a broker.
pub(super) fn ping(data: &Value) -> Result<String> {
    let row = &data["rows"]["ping-fsync"];
    let mut rows = Vec::new();
    for (key, words) in [P50, P99] {
        let spread_of = |who: &str| spread(&row[who], key).with_context(|| format!("{who}: {key}"));
        let (baseline, kafka, ottla) =
            (spread_of("floor")?, spread_of("kafka")?, spread_of("ottla")?);
        let ratio = number(ottla.median / baseline.median);
        rows.push(vec![words.to_owned(), baseline.text(), kafka.text(), ottla.text(), ratio]);
    }
    let header =
        ["one record at a time", "no broker", "Kafka, fsync", "Ottla", "Ottla / no broker"];
    Ok(format!("{}\n\n{}", conditions(data)?, markdown(&header, &rows)))
}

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
    Ok(format!("{}\n\n{}", conditions(data)?, markdown(&header, &rows)))
}

/// Transactions with the same producers on Kafka and Ottla.
pub(super) fn transactions(data: &Value) -> Result<String> {
    let rows_of = |(row, words): &(&str, &str)| {
        comparison_rows(&data["rows"][*row], words, TRANSACTION_METRICS)
    };
    let rows: Vec<_> = TRANSACTIONS.iter().flat_map(rows_of).collect();
    let header = ["ten records in a transaction", "metric", "Kafka", "Ottla", "Ottla / Kafka"];
    Ok(format!("{}\n\n{}", conditions(data)?, markdown(&header, &rows)))
}

/// Precompressed batches, which the load generator does not have to rebuild.
pub(super) fn compressed(data: &Value) -> Result<String> {
    let rows =
        comparison_rows(&data["rows"]["produce-lz4-made-once"], "JSON in lz4", &[CPU_GB, RECORDS]);
    let header = ["precompressed batches", "metric", "Kafka", "Ottla", "Ottla / Kafka"];
    Ok(format!("{}\n\n{}", conditions(data)?, markdown(&header, &rows)))
}

/// The same clients on Kafka and Ottla, with TLS and SCRAM.
pub(super) fn secure(data: &Value) -> Result<String> {
    let rows_of = |(row, words): &(&str, &str)| {
        comparison_rows(&data["rows"][*row], words, &[CPU_GB, RECORDS])
    };
    let rows: Vec<_> = SECURE.iter().flat_map(rows_of).collect();
    let header = ["over TLS", "metric", "Kafka", "Ottla", "Ottla / Kafka"];
    Ok(format!("{}\n\n{}", conditions(data)?, markdown(&header, &rows)))
}

fn comparison_rows(row: &Value, words: &str, metrics: &[Metric]) -> Vec<Vec<String>> {
    metrics
        .iter()
        .filter_map(|(key, name)| {
            let kafka = spread(&row["kafka"], key)?;
            let ottla = spread(&row["ottla"], key)?;
            let ratio = number(ottla.median / kafka.median);
            let words = words.to_owned();
            Some(vec![words, (*name).to_owned(), kafka.text(), ottla.text(), ratio])
        })
        .collect()
}

/// One sentence on the run: machine and rounds. Its date, load and commit stay in the result file.
pub(super) fn conditions(data: &Value) -> Result<String> {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let machine = data.get("machine").context("a perf file without a machine")?;
    Ok(format!(
        "{} ({} cores, {} GiB), medians of {} interleaved rounds (min..max).",
        text(&machine["cpu"]),
        text(&machine["cores"]),
        text(&machine["memory_gib"]),
        text(&data["rounds"]),
    ))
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
    fn medians_with_the_range_and_the_ratio() {
        let rounds = |values: [f64; 3]| values.map(|p50| json!({"p50_ms": p50})).to_vec();
        let row = json!({"kafka": rounds([4.0, 2.0, 3.0]), "ottla": rounds([1.5, 1.5, 1.5])});
        let found = comparison_rows(&row, "a load", &[P50, P99]);
        assert_eq!(found, [["a load", "p50, ms", "3.00 (2.00..4.00)", "1.50", "0.50"]]);
    }

    #[test]
    fn conditions_have_the_hardware_but_no_date_load_or_commit() {
        let data = json!({
            "date": "d", "machine": {"cpu": "c", "cores": 2, "memory_gib": 24}, "rounds": 3,
            "load_start": 4, "load_end": 5, "note": "ottla abc+changes",
        });
        let expected = "c (2 cores, 24 GiB), medians of 3 interleaved rounds (min..max).";
        assert_eq!(conditions(&data).unwrap(), expected);
    }

    #[test]
    fn a_ping_is_compared_with_the_baseline() {
        let once = |ms: f64| json!([{"p50_ms": ms, "p99_ms": 2.0 * ms}]);
        let data = json!({
            "date": "d", "machine": {"cpu": "c", "cores": 2, "memory_gib": 24}, "rounds": 1,
            "load_start": 0, "load_end": 0, "note": "n",
            "rows": {"ping-fsync": {"floor": once(0.2), "kafka": once(0.8), "ottla": once(0.25)}},
        });
        let text = ping(&data).unwrap();
        assert!(text.contains("| p50, ms | 0.20 | 0.80 | 0.25 | 1.25 |"), "{text}");
    }

    #[test]
    fn the_generators_limit_is_compared_with_kafka() {
        let once = |rate: u32| json!([{"records_per_s": rate, "cpu_s_per_gb": 1}]);
        let data = json!({
            "date": "d", "machine": {"cpu": "c", "cores": 2, "memory_gib": 24}, "rounds": 1,
            "load_start": 0, "load_end": 0, "note": "n",
            "rows": {"produce-lz4": {"kafka": once(2_000), "ottla": once(2_500)}},
        });
        let alone = json!({"rows": {"produce-lz4": {"mock": once(3_000)}}});
        let text = long(&data, &alone).unwrap();
        assert!(text.ends_with("3,000 records/s in lz4: 1.50 times Kafka's."), "{text}");
        assert!(long(&data, &data).is_err());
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
