//! `cargo xtask tables`: generates the tables in README.md and docs/ from the results of the evidence
//! scripts, and the README's chart.
//!
//! It writes or compares all blocks between `<!-- table: NAME -->` and `<!-- end of table -->`. It contains
//! no measurements, and `tests/evidence` runs the suites and benchmarks.
//! Invariant: the text between the markers depends only on committed files, and names the measured release.

mod chart;
mod clients;
mod cluster;
mod compare;
mod console;
mod engines;
mod kafka_tests;
mod machine;
mod perf;
mod results;
mod sizing;
mod suites;

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use self::results::{RELEASES, Results};
use crate::pages::pages;

const BEGIN: &str = "<!-- table: ";
const END: &str = "<!-- end of table -->";
const CHART: &str = "docs/performance.svg";

/// Rewrites the tables and the chart.
///
/// # Errors
/// A result names no commit of this branch. The tables are written first, so that results can be refreshed one by one.
pub(crate) fn write(root: &Path) -> Result<()> {
    let results = &mut Results::new(root);
    for page in pages(root)? {
        let text = replace_tables(&page.name, &page.read()?, |name| table(results, name))?;
        std::fs::write(&page.path, text).with_context(|| page.name.clone())?;
    }
    std::fs::write(root.join(CHART), draw_chart(results)?).context(CHART)?;
    std::fs::write(root.join(RELEASES), results.releases()?).context(RELEASES)?;
    let problems = results.unreproducible()?;
    ensure!(
        problems.is_empty(),
        "tables show results that cannot be reproduced:\n{}",
        problems.join("\n")
    );
    Ok(())
}

/// Returns a problem for each page with a stale table, for a stale chart, and for incomplete data.
pub(crate) fn check(root: &Path) -> Result<Vec<String>> {
    let results = &mut Results::new(root);
    let mut problems = suites::unexplained(results)?;
    problems.extend(engines::unexplained(results)?);
    for page in pages(root)? {
        let text = page.read()?;
        if replace_tables(&page.name, &text, |name| table(results, name))? != text {
            let name = page.name;
            problems.push(format!("{name}: a table is stale: `cargo xtask tables` writes it"));
        }
    }
    if std::fs::read_to_string(root.join(CHART)).ok() != Some(draw_chart(results)?) {
        problems.push(format!("{CHART}: the chart is stale: `cargo xtask tables` writes it"));
    }
    if std::fs::read_to_string(root.join(RELEASES)).ok() != Some(results.releases()?) {
        problems.push(format!("{RELEASES} is stale: `cargo xtask tables` writes it"));
    }
    problems.extend(results.unreproducible()?);
    Ok(problems)
}

fn draw_chart(results: &mut Results<'_>) -> Result<String> {
    let parts = ["fleet"].into_iter().chain(compare::WARM_PARTS).chain(["start"]);
    chart::render(&measured_parts(results, parts)?)
}

/// The results of those `parts` of `tests/evidence/compare` that have run.
fn measured_parts<'a>(
    results: &mut Results<'_>,
    parts: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<Value>> {
    let read = |part| results.run_if_present(&format!("compare-{part}.json")).transpose();
    parts.into_iter().filter_map(read).collect()
}

fn part_table(
    results: &mut Results<'_>,
    part: &str,
    render: fn(&Value) -> Result<String>,
) -> Result<String> {
    measured_parts(results, [part])?
        .first()
        .map_or_else(|| Ok(compare::NOT_MEASURED.to_owned()), render)
}

/// Renders the results with these names, or says that one of them is missing.
fn if_measured<const N: usize>(
    results: &mut Results<'_>,
    names: [&str; N],
    render: fn(&[Value; N]) -> Result<String>,
) -> Result<String> {
    let mut runs = Vec::new();
    for name in names {
        runs.extend(results.run_if_present(&format!("{name}.json"))?);
    }
    runs.try_into().map_or_else(|_| Ok(compare::NOT_MEASURED.to_owned()), |runs| render(&runs))
}

fn table(results: &mut Results<'_>, name: &str) -> Result<String> {
    match name {
        "clients" => if_measured(results, ["clients"], |[run]| clients::render(run)),
        "kafka-tests" => if_measured(results, [name], |[run]| kafka_tests::render(run)),
        "engines" => engines::render(results),
        "suites" => suites::render(results),
        "suites-on-three" => suites::three_broker_summary(results),
        _ if matches!(name, "fleet" | "start") || compare::WARM_PARTS.contains(&name) => {
            part_table(results, name, compare::table)
        }
        "machine" => if_measured(results, [machine::REFERENCE], |[run]| machine::describe(run)),
        "sizing" => if_measured(results, sizing::SOURCES, sizing::render),
        "floor" => part_table(results, name, compare::baseline),
        "warm-up" => compare::warm_up(&measured_parts(results, compare::WARM_PARTS)?),
        "copies" => if_measured(results, ["copies"], |[run]| perf::replication(run)),
        "console" => if_measured(results, ["console"], |[run]| console::render(run)),
        "replicated" => {
            if_measured(results, ["cluster-idle", "cluster-catchup"], |[idle, catchup]| {
                cluster::replicated(idle, catchup)
            })
        }
        "gaps" => if_measured(results, ["cluster-failover", "cluster-handover"], |[kill, stop]| {
            cluster::gaps(kill, stop)
        }),
        _ => bail!("there is no table {name}"),
    }
}

/// Returns a page's `text` with every block replaced by the result of `table`.
fn replace_tables(
    page: &str,
    text: &str,
    mut table: impl FnMut(&str) -> Result<String>,
) -> Result<String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(BEGIN) {
        let name_at = at + BEGIN.len();
        let Some(name_len) = rest[name_at..].find(" -->") else { bail!("{page}: {BEGIN} ...") };
        let name = &rest[name_at..name_at + name_len];
        let body_at = name_at + name_len + " -->".len();
        let Some(body_len) = rest[body_at..].find(END) else {
            bail!("{page}: table {name} has no {END}")
        };
        out.push_str(&rest[..body_at]);
        out.push('\n');
        out.push_str(table(name).with_context(|| page.to_owned())?.trim_end());
        out.push('\n');
        out.push_str(END);
        rest = &rest[body_at + body_len + END.len()..];
    }
    out.push_str(rest);
    Ok(out)
}

/// A Markdown table.
fn markdown(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut text = format!("| {} |\n{}|\n", header.join(" | "), "|---".repeat(header.len()));
    for row in rows {
        text.push_str(&format!("| {} |\n", row.join(" | ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_replaced_and_the_rest_stays() {
        let made = |name: &str| Ok(format!("made {name}\n"));
        let text = "a\n<!-- table: x -->\nold\n<!-- end of table -->\nb\n";
        let expected = "a\n<!-- table: x -->\nmade x\n<!-- end of table -->\nb\n";
        assert_eq!(replace_tables("a.md", text, made).unwrap(), expected);
        assert_eq!(
            replace_tables("a.md", expected, made).unwrap(),
            expected,
            "a second run changes nothing"
        );
        assert_eq!(replace_tables("a.md", "no table", made).unwrap(), "no table");
    }

    #[test]
    fn a_block_without_an_end_or_data_is_reported() {
        let open =
            replace_tables("a.md", "<!-- table: x -->\n", |_| Ok(String::new())).unwrap_err();
        assert!(open.to_string().contains("table x has no"));
        let unknown = table(&mut Results::new(Path::new("/")), "nothing").unwrap_err().to_string();
        assert_eq!(unknown, "there is no table nothing");
    }
}
