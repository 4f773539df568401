//! `ottla schema diff`: compares two versions of a subject, or a version and a file, line by line.

use std::path::PathBuf;

use clap::Args;
use ottla_schema::limits;
use serde_json::json;

use crate::context::Context;
use crate::failure::Failure;
use crate::file;
use crate::output::{Column, Report};
use crate::registry::RegistryArgs;
use crate::registry::version::{LATEST, Version, parse_number};

pub(super) const COLUMNS: &[Column] =
    &[Column::text("CHANGE", "change"), Column::text("TEXT", "text")];

/// The unchanged lines that are shown around a change.
const CONTEXT_LINES: usize = 3;
/// Beyond this many pairs of lines, the part that differs is shown as replaced whole.
const PAIRS_MAX: usize = 16 << 20;

#[derive(Args, Debug)]
pub(crate) struct DiffArgs {
    /// The subject, such as orders-value
    subject: String,
    /// The old version [default: the one before the latest; with --file, the latest]
    #[arg(value_parser = parse_number)]
    old: Option<i32>,
    /// The new version [default: latest]
    #[arg(value_parser = parse_number)]
    new: Option<i32>,
    /// Take the new schema from this file
    #[arg(long, conflicts_with = "new")]
    file: Option<PathBuf>,
    #[command(flatten)]
    connection: RegistryArgs,
}

/// A line with its sign: `-`, `+` or a space.
type Line<'a> = (char, &'a str);

pub(super) async fn run(context: &Context, args: &DiffArgs) -> Result<Report, Failure> {
    let (registry, subject) = (args.connection.connect(context).await?, &args.subject);
    let numbers = registry.with_suggestion(subject, registry.numbers(subject).await).await?;
    let previous = numbers.iter().rev().filter(|(_, deleted)| !deleted).nth(1).map(|entry| entry.0);
    let default = if args.file.is_some() { Some(LATEST) } else { previous };
    let old = args.old.or(default).ok_or_else(|| {
        Failure::usage(format!("{subject} has no earlier version"))
            .fix("compare it with --file FILE")
    })?;
    let old = registry.version(subject, old).await?;
    let (label, new) = if let Some(path) = &args.file {
        let mut new =
            Version { schema: file::read_input(path, limits::SCHEMA_BYTES)?, ..old.clone() };
        // As the registry would store it, so that layout is no difference. A file with other references
        // does not parse, and is compared as it is.
        if let Ok(schema) = registry.parse(&new).await {
            new.schema = schema.text();
        }
        (path.display().to_string(), new)
    } else {
        let new = registry.version(subject, args.new.unwrap_or(LATEST)).await?;
        (new.label(), new)
    };
    let (before, after) = (describe(&old), describe(&new));
    let lines = compare(&before, &after);
    let items = lines.iter().filter(|line| line.0 != ' ').map(|&(sign, text)| {
        let change = if sign == '+' { "added" } else { "removed" };
        json!({"change": change, "text": text})
    });
    let report = Report::table("schema diff", COLUMNS, items.collect());
    if report.items.is_empty() {
        return Ok(Report { text: Some(String::new()), ..report }.note("no differences"));
    }
    let text = format!("--- {}\n+++ {label}\n{}", old.label(), render(&lines));
    Ok(Report { text: Some(text), condition_failed: true, ..report })
}

/// Everything that distinguishes versions, as text.
fn describe(version: &Version) -> String {
    let mut text = format!("type {}\n{}", version.type_name(), version.pretty());
    for reference in version.references() {
        text +=
            &format!("references {}={}@{}\n", reference.name, reference.subject, reference.version);
    }
    text.extend(version.metadata.iter().map(|metadata| format!("metadata {metadata:#}\n")));
    text.extend(version.rule_set.iter().map(|rules| format!("rules {rules:#}\n")));
    text
}

fn compare<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let head = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let tail =
        old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(|(a, b)| a == b).count();
    let mut lines: Vec<_> = old[..head].iter().map(|line| (' ', *line)).collect();
    lines.extend(align(&old[head..old.len() - tail], &new[head..new.len() - tail]));
    lines.extend(old[old.len() - tail..].iter().map(|line| (' ', *line)));
    lines
}

/// Keeps the longest common subsequence.
fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<Line<'a>> {
    let (mut lines, mut row, mut column) = (Vec::new(), 0_usize, 0_usize);
    if old.len().saturating_mul(new.len()) <= PAIRS_MAX {
        let mut common = vec![vec![0_u16; new.len() + 1]; old.len() + 1];
        for (i, a) in old.iter().enumerate().rev() {
            for (j, b) in new.iter().enumerate().rev() {
                common[i][j] = if a == b {
                    common[i + 1][j + 1] + 1
                } else {
                    common[i + 1][j].max(common[i][j + 1])
                };
            }
        }
        while let (Some(&a), Some(&b)) = (old.get(row), new.get(column)) {
            let line = if a == b {
                (' ', a)
            } else if common[row + 1][column] >= common[row][column + 1] {
                ('-', a)
            } else {
                ('+', b)
            };
            row += usize::from(line.0 != '+');
            column += usize::from(line.0 != '-');
            lines.push(line);
        }
    }
    lines.extend(old[row..].iter().map(|line| ('-', *line)));
    lines.extend(new[column..].iter().map(|line| ('+', *line)));
    lines
}

fn render(lines: &[Line<'_>]) -> String {
    let (mut out, mut was_shown) = (String::new(), false);
    for (index, (sign, text)) in lines.iter().enumerate() {
        let end = lines.len().min(index + CONTEXT_LINES + 1);
        let is_shown =
            lines[index.saturating_sub(CONTEXT_LINES)..end].iter().any(|line| line.0 != ' ');
        if is_shown {
            out += &format!("{}{sign}{text}\n", if was_shown { "" } else { "@@\n" });
        }
        was_shown = is_shown;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_shown_with_the_lines_around_them() {
        let lines = compare("a\n1\n2\n3\n4\n5\n6\n7\nz", "b\n1\n2\n3\n4\n5\n6\n7\ny\nz");
        assert_eq!(render(&lines), "@@\n-a\n+b\n 1\n 2\n 3\n@@\n 5\n 6\n 7\n+y\n z\n");
        assert_eq!(compare("a", "a\na"), [(' ', "a"), ('+', "a")]);
    }
}
