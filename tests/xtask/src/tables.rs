//! `cargo xtask tables`: generates the tables in README.md and docs/ from the results of the evidence
//! scripts, and the charts.
//!
//! It writes or compares all blocks between `<!-- table: NAME -->` and `<!-- end of table -->`. It contains
//! no measurements, and `tests/evidence` runs the suites and benchmarks.
//! Invariant: the text between the markers depends only on committed files, and names the measured release.

mod chart;
mod clients;
mod compare;
mod engines;
mod figures;
mod kafka_tests;
mod numbers;
mod resources;
mod results;
mod speed;
mod suites;
mod summary;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use self::figures::{Figures, optional};
use self::results::{RELEASES, Results};
use crate::pages::pages;

const BEGIN: &str = "<!-- table: ";
const END: &str = "<!-- end of table -->";
const NOT_MEASURED: &str = "Not measured on this release.";

/// Renders a table or a chart from the results of `tests/evidence/figures`.
type Render = fn(&Figures) -> Result<String>;

const CHARTS: [(&str, Render); 2] =
    [("docs/performance.svg", chart::summary), ("docs/disk-latency.svg", chart::latency)];

/// Rewrites the tables and the charts.
///
/// # Errors
/// A result names no commit of this branch. The tables are written first, so that results can be refreshed one by one.
pub(crate) fn write(root: &Path) -> Result<()> {
    let results = &mut Results::new(root);
    for page in pages(root)? {
        let text = replace_tables(&page.name, &page.read()?, |name| table(results, name))?;
        std::fs::write(&page.path, text).with_context(|| page.name.clone())?;
    }
    for (path, render) in CHARTS {
        std::fs::write(root.join(path), draw(results, render)?).context(path)?;
    }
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
    for (path, render) in CHARTS {
        if std::fs::read_to_string(root.join(path)).ok() != Some(draw(results, render)?) {
            problems.push(format!("{path}: the chart is stale: `cargo xtask tables` writes it"));
        }
    }
    if std::fs::read_to_string(root.join(RELEASES)).ok() != Some(results.releases()?) {
        problems.push(format!("{RELEASES} is stale: `cargo xtask tables` writes it"));
    }
    problems.extend(results.unreproducible()?);
    Ok(problems)
}

/// The commit of each run that a table shows, by its file and its keys in that file.
pub(crate) fn published_commits(root: &Path) -> Result<BTreeMap<String, String>> {
    let mut results = Results::new(root);
    for page in pages(root)? {
        replace_tables(&page.name, &page.read()?, |name| table(&mut results, name))?;
    }
    Ok(results.into_commits())
}

fn draw(results: &mut Results<'_>, render: Render) -> Result<String> {
    let svg = optional(render(&Figures::load(results)?))?;
    Ok(svg.unwrap_or_else(|| chart::placeholder(NOT_MEASURED)))
}

/// Renders the result in `file`, or says that it is missing.
fn if_measured(
    results: &mut Results<'_>,
    file: &str,
    render: fn(&Value) -> Result<String>,
) -> Result<String> {
    results.run_if_present(file)?.map_or_else(|| Ok(NOT_MEASURED.to_owned()), |run| render(&run))
}

fn table(results: &mut Results<'_>, name: &str) -> Result<String> {
    match name {
        "clients" => if_measured(results, "clients.json", clients::render),
        "kafka-tests" => if_measured(results, "kafka-tests.json", kafka_tests::render),
        "kafka-tests-summary" => if_measured(results, "kafka-tests.json", kafka_tests::sentences),
        "engines" => engines::render(results),
        "suites" => suites::render(results),
        "suites-on-three" => suites::three_broker_summary(results),
        "legend" => Ok(compare::legend()),
        _ => {
            let text = optional(benchmark(name)?(&Figures::load(results)?))?;
            Ok(text.unwrap_or_else(|| NOT_MEASURED.to_owned()))
        }
    }
}

fn benchmark(name: &str) -> Result<Render> {
    Ok(match name {
        "machine" => Figures::machine,
        "build" => Figures::build,
        "highlights" => summary::sentences,
        "summary" => summary::table,
        "produce" => speed::produce,
        "consume" => speed::consume,
        "transactions" => speed::transactions,
        "latency" => speed::latency,
        "overload" => speed::overload,
        "failover" => resources::failover,
        "restarts" => resources::restarts,
        "memory" => resources::memory,
        "replica-memory" => resources::replica_memory,
        "sizing" => resources::sizing,
        _ => bail!("there is no table {name}"),
    })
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
