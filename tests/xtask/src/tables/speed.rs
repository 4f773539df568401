//! Renders the tables of throughput, CPU time and latency beside Apache Kafka.
//!
//! It describes each load in words. The results name a load by its label in `tests/evidence/compare`.

use anyhow::Result;

use super::compare::Row;
use super::figures::{Figures, optional};
use super::markdown;
use super::numbers::{count, duration, field, number};

/// A load's part, its label in the results, and its description.
type Load = (&'static str, &'static str, &'static str);

const PRODUCE: &[Load] = &[
    ("one-node", "produce 1 KiB", "records of 1 KiB"),
    ("one-node", "produce 100 B", "records of 100 B"),
    ("one-node", "produce 1 KiB of JSON, lz4", "JSON, compressed with lz4"),
    ("one-node", "produce 1 KiB, 256 partitions", "to 256 partitions"),
    ("tls", "produce 1 KiB over TLS", "over TLS"),
    ("three-nodes", "produce 1 KiB, 3 replicas", "three replicas, 16 partitions"),
];
const FROM_DISK: &str = "consume 1 KiB, from the disk";
const CONSUME: &[Load] = &[
    ("one-node", "consume 1 KiB, newest data", "the newest records, repeatedly"),
    (
        "one-node",
        "4 consumers follow a producer",
        "four consumers follow a producer, with its cost",
    ),
    ("tls", "consume 1 KiB over TLS", "over TLS"),
    ("one-node", "consume 1 KiB, older data", "older records from the page cache"),
    ("one-node", FROM_DISK, "older records from the disk"),
];
const THROUGHPUT_HEADER: [&str; 6] =
    ["Kafka, records/s", "Ottla", "ratio", "Kafka, CPU s/GB", "Ottla", "ratio"];

pub(super) fn produce(figures: &Figures) -> Result<String> {
    let lines = throughput_lines(figures, PRODUCE)?;
    Ok(markdown(&[&["produce"], &THROUGHPUT_HEADER[..]].concat(), &lines))
}

pub(super) fn consume(figures: &Figures) -> Result<String> {
    let mut lines = throughput_lines(figures, CONSUME)?;
    let words = "the same with `ottla.fetch.verify=false`";
    lines.push(throughput_line(&figures.row("one-node", FROM_DISK)?, "unverified", words)?);
    Ok(markdown(&[&["consume"], &THROUGHPUT_HEADER[..]].concat(), &lines))
}

fn throughput_lines(figures: &Figures, loads: &[Load]) -> Result<Vec<Vec<String>>> {
    // Without this part, nearly every line would be empty.
    figures.part("one-node")?;
    let line = |(part, label, words): &Load| match optional(figures.row(part, label))? {
        Some(row) => throughput_line(&row, "ottla", words),
        None => Ok(vec![(*words).to_owned(), "not measured".to_owned()]),
    };
    loads.iter().map(line).collect()
}

fn throughput_line(row: &Row<'_>, variant: &str, words: &str) -> Result<Vec<String>> {
    let mut line = vec![words.to_owned()];
    // A load with a fixed rate has no throughput.
    if row.has("records_per_s") {
        line.extend(row.compare_variant(variant, "records_per_s")?.cells(number));
    } else {
        line.extend([const { String::new() }; 3]);
    }
    line.extend(row.compare_variant(variant, "cpu_s_per_gb")?.cells(number));
    Ok(line)
}

pub(super) fn transactions(figures: &Figures) -> Result<String> {
    let metrics = [
        ("transactions_per_s", "transactions a second"),
        ("cpu_us_per_transaction", "CPU time of each"),
        ("p99_ms", "commit latency, p99"),
    ];
    let row = figures.row("one-node", "transactions, 8 producers")?;
    by_metric("eight producers, ten records per transaction", &row, &metrics)
}

pub(super) fn latency(figures: &Figures) -> Result<String> {
    let row = figures.row("one-node", "500 records/s of 100 B, end to end")?;
    by_metric("500 records of 100 B a second", &row, &[("p50_ms", "median"), ("p99_ms", "p99")])
}

/// One load, with a line for each metric.
fn by_metric(load: &str, row: &Row<'_>, metrics: &[(&'static str, &str)]) -> Result<String> {
    let mut lines = Vec::new();
    for (key, words) in metrics {
        let comparison = row.compare(key)?;
        let cells = comparison.cells(|value| comparison.with_unit(value));
        lines.push([&[(*words).to_owned()], &cells[..]].concat());
    }
    Ok(markdown(&[load, "Kafka", "Ottla", "ratio"], &lines))
}

/// An application's latency beside a growing bulk load.
pub(super) fn overload(figures: &Figures) -> Result<String> {
    let part = figures.part("overload")?;
    let mut lines = Vec::new();
    for row in figures.rows("overload")? {
        let mut line = vec![format!("{} %", count(field(row.data, "percent")?))];
        line.extend(row.compare("p99_ms")?.cells(duration));
        if row.has("bulk_mb_s") {
            let [kafka, ottla, _] = row.compare("bulk_mb_s")?.cells(number);
            line.extend([kafka, ottla]);
        } else {
            line.extend([String::new(), String::new()]);
        }
        lines.push(line);
    }
    let header =
        ["bulk load", "Kafka, p99", "Ottla", "ratio", "Kafka, bulk MB/s accepted", "Ottla"];
    Ok(format!(
        "Each disk takes {} MB/s. The application sends {} records a second to {} partitions, and each row is one run of {} s. \
         The row without a bulk load gives the summary's disk writes.\n\n{}",
        count(field(part, "disk_mb_s")?),
        count(field(&part["application"], "rate")?),
        count(field(&part["application"], "partitions")?),
        count(field(part, "row_seconds")?),
        markdown(&header, &lines),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::tables::figures::tests::figures;

    #[test]
    fn a_load_is_described_in_words_and_a_missing_part_keeps_its_line() {
        let rounds =
            |rate: u32| json!([{"records_per_s": rate, "cpu_s_per_gb": 2, "machine_cores": 1}]);
        let row =
            |load: &Load| json!({"label": load.1, "kafka": rounds(2000), "ottla": rounds(1000)});
        let rows: Value = PRODUCE.iter().map(row).collect();
        let text = produce(&figures([("one-node", json!({ "rows": rows }))])).unwrap();
        let line = "| to 256 partitions | 2,000 | 1,000 | **0.50** | 2.0 | 2.0 | ≈ |";
        assert!(text.contains(line) && text.contains("| over TLS | not measured |"), "{text}");
    }
}
