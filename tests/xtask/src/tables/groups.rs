//! The table of what groups cost and how fast work queues are, from `tests/evidence/groups`.
//!
//! Owns: which figures are shown, and their words. Never: how figures are written (`perf`).

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;
use super::perf::number;

const KINDS: [(&str, &str); 2] = [("consumer", "a consumer"), ("share", "a share group's member")];
const FIGURES: [(&str, &str); 2] =
    [("records_per_s", "records/s"), ("cpu_us_per_record", "CPU-µs per record")];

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
    let mut rows = vec![
        row(format!("{idle} idle members, ten in a group"), "CPU, %", "/idle/core_percent/*")?,
        row(format!("{starting} members start at once"), "s until stable", "/start/seconds/*")?,
    ];
    for size in data["queue"].as_object().context("queue")?.keys() {
        for ((kind, who), (key, name)) in KINDS.iter().flat_map(|of| FIGURES.map(|it| (of, it))) {
            let path = format!("/queue/{size}/*/{kind}/{key}");
            rows.push(row(format!("{who} reads {size} B"), name, &path)?);
        }
    }
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(format!(
        "{}, {} ({} cores), the best of {} rounds; {}.\n\n{}\nIdle members cost their heartbeats: a program \
         that only answers them takes {} % of a core, and Ottla {} % with \
         `group.consumer.heartbeat.interval.ms=15000` in the place of 5 s.",
        text(&data["date"]),
        text(&data["machine"]["cpu"]),
        text(&data["machine"]["cores"]),
        text(&data["rounds"]),
        text(&data["note"]),
        markdown(&["load", "figure", "Kafka", "Ottla", "Ottla / Kafka"], &rows),
        number(figure("/idle/core_percent/floor")?),
        number(figure("/idle/core_percent/ottla_15_s")?),
    ))
}
