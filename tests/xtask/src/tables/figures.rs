//! Holds the results of `tests/evidence/figures`, and says what they measured.
//!
//! Invariant: all parts are of one release, one version of Kafka and one machine, so that the pages
//! can state these once.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::compare::{Row, items};
use super::numbers::{count, field, number};
use super::results::{Results, release};

const PARTS: [&str; 10] = [
    "build",
    "start",
    "one-node",
    "three-nodes",
    "overload",
    "sizing",
    "failover",
    "partitions",
    "tls",
    "memory",
];

/// A part has no result. This is no failure: the table says so in place of its figures.
#[derive(Debug)]
struct NotMeasured;

impl fmt::Display for NotMeasured {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a part of tests/evidence/figures has no result")
    }
}

impl std::error::Error for NotMeasured {}

/// Turns the lack of a part into `None`, and keeps other errors.
pub(super) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is::<NotMeasured>() => Ok(None),
        result => result.map(Some),
    }
}

pub(super) struct Figures {
    parts: BTreeMap<&'static str, Value>,
}

impl Figures {
    pub(super) fn load(results: &mut Results<'_>) -> Result<Self> {
        let mut parts = BTreeMap::new();
        for name in PARTS {
            if let Some(part) = results.run_if_present(&format!("figures/{name}.json"))? {
                parts.insert(name, part);
            }
        }
        Self::new(parts)
    }

    pub(super) fn new(parts: BTreeMap<&'static str, Value>) -> Result<Self> {
        for ((name, part), (next_name, next)) in parts.iter().zip(parts.iter().skip(1)) {
            for key in ["release", "kafka", "machine"] {
                ensure!(
                    part[key] == next[key],
                    "the figures {name} and {next_name} differ in their {key}: run tests/evidence/figures again"
                );
            }
        }
        Ok(Self { parts })
    }

    pub(super) fn part(&self, name: &str) -> Result<&Value> {
        Ok(self.parts.get(name).ok_or(NotMeasured)?)
    }

    /// The loads of a part that ran on both brokers.
    pub(super) fn rows(&self, part: &str) -> Result<Vec<Row<'_>>> {
        let cores = self.cores()?;
        Ok(items(&self.part(part)?["rows"]).map(|data| Row { data, cores }).collect())
    }

    pub(super) fn row(&self, part: &str, label: &str) -> Result<Row<'_>> {
        let row = self.rows(part)?.into_iter().find(|row| row.data["label"] == label);
        row.with_context(|| format!("the figures {part} have no row {label:?}"))
    }

    pub(super) fn cores(&self) -> Result<f64> {
        field(&self.any_part()?["machine"], "cores")
    }

    pub(super) fn ottla(&self) -> Result<String> {
        Ok(format!("Ottla {}", release(self.any_part()?)))
    }

    pub(super) fn kafka(&self) -> Result<String> {
        let version = self.any_part()?["kafka"].as_str().context("no version of Kafka")?;
        Ok(format!("Kafka {version}"))
    }

    /// The sentence that names the brokers and the machine.
    pub(super) fn machine(&self) -> Result<String> {
        let machine = &self.any_part()?["machine"];
        let text = |key: &str| machine[key].as_str().with_context(|| format!("no {key}"));
        Ok(format!(
            "{} and {} ran on one machine: {}, {} cores, {} GiB of memory, and {}. \
             Its kernel writes back dirty pages after {} s; more than the usual 30 s can hide pauses.",
            self.ottla()?,
            self.kafka()?,
            text("cpu")?,
            self.cores()?,
            number(field(machine, "memory_gib")?),
            text("filesystem")?,
            count(field(machine, "write_back_s")?),
        ))
    }

    /// The sentence on what a build costs.
    pub(super) fn build(&self) -> Result<String> {
        let build = self.part("build")?;
        let size = count(field(build, "binary_bytes")? / 1e6);
        let time = match build["build_minutes"].as_f64() {
            Some(minutes) => format!("about {} minutes on {} cores", count(minutes), self.cores()?),
            None => "many minutes on a small machine".to_owned(),
        };
        Ok(format!("The build takes {time}, and the binary has {size} MB."))
    }

    fn any_part(&self) -> Result<&Value> {
        Ok(self.parts.values().next().ok_or(NotMeasured)?)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// These parts, measured on two cores.
    pub(in crate::tables) fn figures<const N: usize>(parts: [(&'static str, Value); N]) -> Figures {
        let parts = parts.map(|(name, mut part)| {
            part["release"] = "1.2.3".into();
            part["kafka"] = "4.4.0".into();
            part["machine"] = json!({"cores": 2});
            (name, part)
        });
        Figures::new(parts.into()).unwrap()
    }

    #[test]
    fn parts_of_two_machines_are_rejected() {
        let on = |cores: u8| json!({"machine": {"cores": cores}});
        let error = Figures::new([("start", on(2)), ("tls", on(4))].into()).err().unwrap();
        assert!(error.to_string().contains("start and tls differ in their machine"), "{error}");
    }

    #[test]
    fn a_missing_part_is_optional_and_a_missing_row_is_not() {
        let figures = figures([("start", json!({"rows": []}))]);
        assert!(optional(figures.row("tls", "a")).unwrap().is_none());
        assert!(optional(figures.row("start", "a")).is_err());
    }

    #[test]
    fn a_build_time_is_published_only_if_it_was_given() {
        let text = |minutes: Option<u8>| {
            let build = json!({"binary_bytes": 63e6, "build_minutes": minutes});
            figures([("build", build)]).build().unwrap()
        };
        assert!(text(Some(12)).ends_with("12 minutes on 2 cores, and the binary has 63 MB."));
        assert!(text(None).contains("many minutes"));
    }
}
