//! Describes the machine of the benchmarks, so that the page states it once and a table only what differs.

use anyhow::{Context as _, Result};
use serde_json::Value;

/// The result whose machine is the page's.
pub(super) const REFERENCE: &str = "compare-produce";

/// The page's sentence.
pub(super) fn describe(run: &Value) -> Result<String> {
    let memory = run["machine"]["memory_gib"].as_f64().context("a result has no memory_gib")?;
    Ok(format!("The machine: {}, and {memory} GiB of memory.", properties(run).join(", ")))
}

/// The properties of the machine of `run` that the machine of `reference` lacks.
pub(super) fn differences(run: &Value, reference: &Value) -> String {
    let stated = properties(reference);
    let other = properties(run).into_iter().filter(|property| !stated.contains(property));
    other.collect::<Vec<_>>().join(", ")
}

/// Processor, cores and file system. `tests/evidence/cluster` writes them as one text.
fn properties(run: &Value) -> Vec<String> {
    let machine = &run["machine"];
    if let Some(text) = machine.as_str() {
        let (cpu, rest) = text.rsplit_once(" (").unwrap_or((text, ""));
        let rest = rest.trim_end_matches(')').split_terminator(", ");
        return std::iter::once(cpu).chain(rest).map(str::to_owned).collect();
    }
    let text = |key: &str| machine[key].as_str().map(str::to_owned);
    let cores = machine["cores"].as_u64().map(|cores| format!("{cores} cores"));
    [text("cpu"), cores, text("filesystem")].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_differs_from_the_stated_machine_is_named() {
        let on = |filesystem: &str| {
            let machine = json!({"cpu": "X(R)", "cores": 2, "filesystem": filesystem});
            json!({ "machine": machine })
        };
        let stated = on("ext4");
        assert_eq!(differences(&stated, &stated), "");
        assert_eq!(differences(&on("XFS"), &stated), "XFS");
        assert_eq!(differences(&json!({"machine": "X(R) (2 cores, ext4)"}), &stated), "");
        assert_eq!(differences(&json!({"machine": "Y (8 cores, ext4)"}), &stated), "Y, 8 cores");
        assert_eq!(differences(&stated, &Value::Null), "X(R), 2 cores, ext4");
    }
}
