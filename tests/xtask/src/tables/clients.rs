//! Renders the client compatibility table from the output of `tests/compat/run --out`.
//!
//! The columns are defined here. The clients come from the data.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::markdown;
use super::results::build;

/// Cases in the order of the columns; one that no client has is left out.
const CASES: &[&str] = &[
    "produce-consume",
    "codecs",
    "idempotent",
    "rebalance",
    "cooperative",
    "consumer-protocol",
    "static-member",
    "seek",
    "commits",
    "admin",
    "restart",
    "share-queue",
];

/// A client's name, and its verdict on each case in the order of the columns.
type Row<'a> = (&'a str, Vec<Option<bool>>);

/// Renders one row per client, merging the versions that have the same results.
pub(super) fn render(data: &Value) -> Result<String> {
    let results = data["results"].as_array().context("clients.json: results")?;
    // In the order of the runs, which is that of the runner's list.
    let mut clients: Vec<(&str, &str)> = Vec::new();
    let mut verdicts: BTreeMap<(&str, &str, &str), bool> = BTreeMap::new();
    for result in results {
        let text = |field: &str| result[field].as_str().unwrap_or_default();
        let (client, version) = (text("client"), text("version"));
        if !clients.contains(&(client, version)) {
            clients.push((client, version));
        }
        verdicts.insert((client, version, text("case")), result["ok"] == Value::Bool(true));
    }
    let used: Vec<&str> = CASES
        .iter()
        .copied()
        .filter(|case| verdicts.keys().any(|(_, _, verdict)| verdict == case))
        .collect();
    let mut rows: Vec<(Row<'_>, Vec<&str>)> = Vec::new();
    for (client, version) in clients {
        let cells = used.iter().map(|case| verdicts.get(&(client, version, *case)).copied());
        let row = (client, cells.collect());
        match rows.iter_mut().find(|(same, _)| *same == row) {
            Some((_, versions)) => versions.push(version),
            None => rows.push((row, vec![version])),
        }
    }
    // Groups a client's rows at the position of its first row.
    let first = |client: &str| rows.iter().position(|((name, _), _)| *name == client);
    let mut order: Vec<usize> = (0..rows.len()).collect();
    order.sort_by_key(|row| first(rows[*row].0.0));
    let cell = |verdict: &Option<bool>| match verdict {
        Some(true) => "yes".to_owned(),
        Some(false) => "**no**".to_owned(),
        None => String::new(),
    };
    let lines: Vec<Vec<String>> = order
        .into_iter()
        .map(|row| {
            let ((client, cells), versions) = &rows[row];
            let name = [(*client).to_owned(), versions.join(", ")];
            name.into_iter().chain(cells.iter().map(cell)).collect()
        })
        .collect();
    let names: Vec<String> = used.iter().map(|case| case.replace('-', " ")).collect();
    let header: Vec<&str> =
        ["client", "version"].into_iter().chain(names.iter().map(String::as_str)).collect();
    Ok(format!("Ottla {}.\n\n{}", build(data), markdown(&header, &lines)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_failed_case_shows() {
        let data = json!({"commit": "abc", "results": [
            {"client": "kcat", "version": "1", "case": "seek", "ok": true},
            {"client": "kcat", "version": "1", "case": "codecs", "ok": false},
            {"client": "java", "version": "2", "case": "seek", "ok": true},
        ]});
        let expected = "Ottla abc.\n\n| client | version | codecs | seek |\n|---|---|---|---|\n\
                        | kcat | 1 | **no** | yes |\n| java | 2 |  | yes |\n";
        assert_eq!(render(&data).unwrap(), expected);
    }

    #[test]
    fn versions_with_the_same_verdicts_share_a_row() {
        let result = |client: &str, version: &str, ok: bool| json!({"client": client, "version": version, "case": "seek", "ok": ok});
        let data = json!({"commit": "abc", "results": [
            result("java", "4.0", true), result("kcat", "1", true),
            result("java", "2.8", true), result("java", "3.4", false),
        ]});
        let expected = "Ottla abc.\n\n| client | version | seek |\n|---|---|---|\n\
                        | java | 4.0, 2.8 | yes |\n| java | 3.4 | **no** |\n| kcat | 1 | yes |\n";
        assert_eq!(render(&data).unwrap(), expected);
    }
}
