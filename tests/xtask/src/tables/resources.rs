//! Renders the tables of failover, restarts, memory and sizing.
//!
//! These have no ratios: Kafka did not run, or its memory depends on the heap that it was given.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::compare::items;
use super::figures::Figures;
use super::markdown;
use super::numbers::{count, duration, field, number};

const MIB: f64 = (1 << 20) as f64;
/// The brokers of the sizing loads, and the bytes of their records.
const BROKERS: f64 = 3.0;
const RECORD_BYTES: f64 = 1024.0;

pub(super) fn failover(figures: &Figures) -> Result<String> {
    let part = figures.part("failover")?;
    let mut lines = Vec::new();
    for (key, words) in [("crash", "is killed"), ("shutdown", "shuts down")] {
        let pauses = &part[key];
        lines.push(vec![
            words.to_owned(),
            duration(field(pauses, "p50")?),
            duration(field(pauses, "max")?),
            duration(field(&pauses["back"], "max")?),
        ]);
    }
    let header = ["the leader", "median pause", "longest", "longest when it returns"];
    Ok(format!(
        "The cluster has {} partitions, and each row has {} stops.\n\n{}",
        count(field(&part["crash"], "partitions")?),
        count(field(&part["crash"], "ends")?),
        markdown(&header, &lines),
    ))
}

pub(super) fn restarts(figures: &Figures) -> Result<String> {
    let phases = [
        ("create, and a record to each, s", "after their creation"),
        ("kill one, until a record to each, s", "after one broker is killed"),
        ("clean start, and a record to each, s", "after all brokers restart"),
        ("start after kill, and a record to each, s", "after all are killed and restart"),
    ];
    let sizes: Vec<&Value> = items(&figures.part("partitions")?["rows"]).collect();
    let mut header = vec!["time until every partition takes a write".to_owned()];
    for size in &sizes {
        header.push(format!("{} partitions", count(field(size, "size")?)));
    }
    let mut lines = Vec::new();
    for (key, words) in phases {
        let mut line = vec![words.to_owned()];
        for size in &sizes {
            line.push(duration(1000.0 * field(size, key)?));
        }
        lines.push(line);
    }
    Ok(markdown(&Vec::from_iter(header.iter().map(String::as_str)), &lines))
}

pub(super) fn replica_memory(figures: &Figures) -> Result<String> {
    let largest = items(&figures.part("partitions")?["rows"]).last().context("no partitions")?;
    Ok(format!(
        "With {} partitions on three brokers, each replica takes {} KiB of memory.",
        count(field(largest, "size")?),
        count(field(largest, "memory per replica, KiB")?),
    ))
}

pub(super) fn memory(figures: &Figures) -> Result<String> {
    let loads = [
        ("partitions", "partitions"),
        ("producers", "pairs of producer and partition"),
        ("groups", "consumer groups"),
        ("connections", "idle connections"),
    ];
    let rows = &figures.part("memory")?["rows"];
    let mut lines = Vec::new();
    for (key, words) in loads {
        lines.push(vec![
            format!("{} {words}", count(field(&rows[key]["ottla"], "bound")?)),
            peak(&rows[key]["kafka"])?,
            peak(&rows[key]["ottla"])?,
        ]);
    }
    let conditions = &rows["connections"]["ottla"];
    Ok(format!(
        "Ottla's budget and Kafka's heap are {} MiB, and the machine allows {} open files.\n\n{}",
        count((field(conditions, "memory_bytes")? / MIB).floor()),
        count(field(conditions, "open_files")?),
        markdown(&["peak resident memory, MiB", "Kafka", "Ottla"], &lines),
    ))
}

/// A broker's memory, and how far it got if it stopped early.
fn peak(result: &Value) -> Result<String> {
    let memory = count(field(result, "peak_resident_mib")?);
    Ok(match result["reason"].as_str().context("no reason for the end of a load")? {
        "bound reached" => memory,
        reason => {
            format!("{memory}, but got to only {} ({reason})", count(field(result, "passed")?))
        }
    })
}

pub(super) fn sizing(figures: &Figures) -> Result<String> {
    let part = figures.part("sizing")?;
    let mut lines = Vec::new();
    for load in items(&part["rows"]) {
        let rate = field(load, "records_per_s")?;
        let words = match field(load, "batch_records")? {
            1.0 => format!("{} records/s, one per batch", count(rate)),
            batch => format!(
                "{} MB/s in batches of {} KiB",
                number(rate * RECORD_BYTES / 1e6),
                count(batch * RECORD_BYTES / 1024.0)
            ),
        };
        lines.push(vec![
            words,
            count(field(load, "partitions")?),
            number(field(load, "broker_cores")? / BROKERS),
            number(field(load, "disk_mb_s")?),
            number(field(load, "disk_writes_s")?),
            count(field(load, "memory_mb")?),
            duration(field(load, "p99_ms")?),
        ]);
    }
    let header =
        ["load", "partitions", "cores", "disk MB/s", "disk writes/s", "memory, MiB", "p99 latency"];
    Ok(format!(
        "These are the needs of **each of three brokers** of {}, with three replicas and a memory budget of {} MiB. \
         Ten producers send records of 1 KiB without TLS, and one group reads them. \
         Each disk allows 3,000 writes a second, and a sync takes 1 ms.\n\n{}",
        figures.ottla()?,
        count((field(part, "memory_bytes")? / MIB).floor()),
        markdown(&header, &lines),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tables::figures::tests::figures;

    #[test]
    fn sizing_is_per_broker_and_describes_the_batches() {
        let load = |rate: u32, batch: u8| {
            json!({
                "partitions": 24, "records_per_s": rate, "batch_records": batch, "broker_cores": 0.9,
                "disk_mb_s": 17, "disk_writes_s": 950, "memory_mb": 80, "p99_ms": 12,
            })
        };
        let part = json!({"memory_bytes": 1 << 29, "rows": [load(500, 1), load(10_000, 16)]});
        let text = sizing(&figures([("sizing", part)])).unwrap();
        let bulk = "| 10 MB/s in batches of 16 KiB | 24 | 0.30 | 17 | 950 | 80 | 12 ms |";
        assert!(text.contains(bulk) && text.contains("| 500 records/s, one per batch |"), "{text}");
    }

    #[test]
    fn a_broker_that_stopped_early_says_how_far_it_got() {
        let cell = |reason: &str| {
            peak(&json!({"peak_resident_mib": 90, "reason": reason, "passed": 13_500})).unwrap()
        };
        assert_eq!(cell("bound reached"), "90");
        assert_eq!(cell("refused"), "90, but got to only 13,500 (refused)");
    }
}
