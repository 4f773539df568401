//! States the web console's overhead, from the results of `tests/evidence/console`.
//!
//! It selects the metrics. `perf` formats the numbers.

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::perf::{conditions, number, spread};

pub(super) fn render(data: &Value) -> Result<String> {
    let median = |row: &str, key: &str| {
        let spread = spread(&data["rows"][row], key);
        spread.map(|spread| spread.median).with_context(|| format!("{row} without {key}"))
    };
    let p99 = |nodes: u8| -> Result<String> {
        let during = |search: &str| median(&format!("{nodes}-{search}"), "p99_ms");
        let slower = during("newest-first")?.max(during("oldest-first")?);
        Ok(format!("from {} to {} ms", number(during("alone")?), number(slower)))
    };
    Ok(format!(
        "{} With ten open pages, a broker takes {} % of a core. A search raises the producer's p99 {} on \
         one node, and {} with three replicas.\n",
        conditions(data),
        number(median("viewers-10", "cpu_percent")?),
        p99(1)?,
        p99(3)?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_slower_search_is_stated_and_a_missing_one_is_an_error() {
        let p99 = |ms: f64| json!([{ "p99_ms": ms }]);
        let mut data = json!({
            "rounds": 1, "note": "ottla abc",
            "rows": {"viewers-10": [{ "cpu_percent": 0.25 }],
                     "1-alone": p99(1.0), "1-newest-first": p99(2.0), "1-oldest-first": p99(1.5),
                     "3-alone": p99(2.0), "3-newest-first": p99(2.5), "3-oldest-first": p99(3.0)},
        });
        let text = render(&data).unwrap();
        for part in ["0.25 % of a core", "1.00 to 2.00 ms on one", "2.00 to 3.00 ms with three"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        data["rows"]["3-oldest-first"] = Value::Null;
        assert_eq!(render(&data).unwrap_err().to_string(), "3-oldest-first without p99_ms");
    }
}
