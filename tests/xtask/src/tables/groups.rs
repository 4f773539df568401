//! Renders the tables of consumer group cost and share group throughput from the results of
//! `tests/evidence/groups`.
//!
//! It selects and labels the metrics. `perf` formats the numbers.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;
use super::perf::number;

const SHARE_HEADER: [&str; 8] = [
    "records/s",
    "client",
    "consumer: Kafka",
    "Ottla",
    "share consumer: Kafka",
    "Ottla",
    "Ottla: share consumer / consumer",
    "Ottla's cores for the share consumer",
];

pub(super) fn render(data: &Value) -> Result<String> {
    let figure = |path: &str| {
        let found = data.pointer(path).and_then(Value::as_f64);
        found.with_context(|| format!("groups.json has no {path}"))
    };
    let row = |load: String, name: &str, path: &str| -> Result<Vec<String>> {
        let (kafka, ottla) =
            (figure(&path.replace('*', "kafka"))?, figure(&path.replace('*', "ottla"))?);
        Ok(vec![load, name.to_owned(), number(kafka), number(ottla), number(ottla / kafka)])
    };
    let (idle, starting) = (number(figure("/idle/members")?), number(figure("/start/members")?));
    let rows = vec![
        row(format!("{idle} idle members, ten in a group"), "CPU, %", "/idle/core_percent/*")?,
        row(format!("{starting} members start at once"), "s until stable", "/start/seconds/*")?,
    ];
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut share_rows = Vec::new();
    for (index, run) in data["queue"].as_array().context("queue")?.iter().enumerate() {
        let rate = |who, kind| figure(&format!("/queue/{index}/{who}/{kind}/records_per_s"));
        let mut row = vec![text(&run["topic"]), text(&run["client"])];
        for kind in ["consumer", "share"] {
            row.extend([number(rate("kafka", kind)?), number(rate("ottla", kind)?)]);
        }
        row.push(number(rate("ottla", "share")? / rate("ottla", "consumer")?));
        let micros = figure(&format!("/queue/{index}/ottla/share/cpu_us_per_record"))?;
        row.push(number(micros * rate("ottla", "share")? / 1e6));
        share_rows.push(row);
    }
    Ok(format!(
        "{} ({} cores), the best of {} rounds.\n\n{}\nIdle members cost only heartbeats: a program \
         that only answers them takes {} % of a core, and Ottla {} % with \
         `group.consumer.heartbeat.interval.ms=15000` instead of 5 s.\n\n{}",
        text(&data["machine"]["cpu"]),
        text(&data["machine"]["cores"]),
        text(&data["rounds"]),
        markdown(&["load", "metric", "Kafka", "Ottla", "Ottla / Kafka"], &rows),
        number(figure("/idle/core_percent/floor")?),
        number(figure("/idle/core_percent/ottla_15_s")?),
        markdown(&SHARE_HEADER, &share_rows),
    ))
}
