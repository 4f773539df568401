//! Renders borderless tables, with aligned columns two spaces apart.
//!
//! Invariants: no cell is truncated, and no line has trailing spaces.

use serde_json::Value;

use super::{CellKind, Column, field, human_cell};

/// Display options for tables.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TableStyle {
    /// Plain numbers instead of units.
    pub(crate) raw: bool,
    /// Headers in bold.
    pub(crate) colour: bool,
}

pub(super) fn render(columns: &[&Column], rows: &[Value], style: TableStyle) -> String {
    let cells: Vec<Vec<String>> = rows
        .iter()
        .map(|row| {
            let cell = |column: &&Column| human_cell(field(row, column.field), column.kind, style);
            columns.iter().map(cell).collect()
        })
        .collect();
    let widths: Vec<usize> = columns
        .iter()
        .enumerate()
        .map(|(index, column)| {
            let widest = cells.iter().map(|row| width(&row[index])).max().unwrap_or(0);
            widest.max(width(column.header))
        })
        .collect();
    let mut out = String::new();
    let headers: Vec<String> = columns.iter().map(|column| column.header.to_owned()).collect();
    let head = render_row(&headers, columns, &widths);
    if style.colour {
        out.push_str("\x1b[1m");
        out.push_str(&head);
        out.push_str("\x1b[0m");
    } else {
        out.push_str(&head);
    }
    out.push('\n');
    for row in &cells {
        out.push_str(&render_row(row, columns, &widths));
        out.push('\n');
    }
    out
}

fn render_row(cells: &[String], columns: &[&Column], widths: &[usize]) -> String {
    let mut line = String::new();
    for (index, cell) in cells.iter().enumerate() {
        if index > 0 {
            line.push_str("  ");
        }
        let padding = " ".repeat(widths[index].saturating_sub(width(cell)));
        if columns[index].kind == CellKind::Text || columns[index].kind == CellKind::Time {
            line.push_str(cell);
            line.push_str(&padding);
        } else {
            line.push_str(&padding);
            line.push_str(cell);
        }
    }
    line.truncate(line.trim_end().len());
    line
}

fn width(text: &str) -> usize {
    text.chars().count()
}
