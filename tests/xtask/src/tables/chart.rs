//! Draws the README's SVG chart of Ottla's figures as multiples of Kafka's.
//!
//! The chart paints its own background, so it stays readable if the page's theme differs from the system's.

use anyhow::Result;
use serde_json::Value;

use super::compare::{Comparison, NOT_MEASURED, Row, distinct, is_win, ratio_text, rows};
use super::results::build;

const WIDTH: usize = 820;
const MARGIN: usize = 16;
const LINE_HEIGHT: usize = 24;
/// The left edges of the two columns of bars.
const COLUMNS: [usize; 2] = [270, 545];
/// The length of a bar that equals Kafka.
const UNIT: usize = 80;
/// A longer bar is cut, and ends in an arrow.
const RATIO_MAX: f64 = 2.5;

const STYLE: &str = "<style>
text{font:13px sans-serif;fill:#1f2328}.title{font-weight:bold}.page{fill:#fff}
.better{fill:#0969da}.worse{fill:#bc4c00}line{stroke:#1f2328}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.page{fill:#0d1117}
.better{fill:#4493f8}.worse{fill:#f0883e}line{stroke:#e6edf3}}
</style>";

/// A column's title, and the metrics that belong in it.
type Column = (&'static str, &'static [&'static str]);

/// CPU time and memory come first, because they carry over to other machines.
const SECTIONS: [[Column; 2]; 4] = [
    [
        ("CPU time (less is better)", &["cpu_s_per_gb", "cpu_us_per_transaction"]),
        ("throughput (more is better)", &["records_per_s", "transactions_per_s"]),
    ],
    [
        ("CPU time (less is better)", &["broker_cores"]),
        ("disk writes (Kafka does not fsync)", &["disk_writes_s"]),
    ],
    [
        ("idle memory (less is better)", &["rss_mb"]),
        ("time (less is better)", &["start_ms", "stable_s"]),
    ],
    [("p50 latency (less is better)", &["p50_ms"]), ("p99 latency (less is better)", &["p99_ms"])],
];

const NOTE: &str = "A missing bar is a win that is not counted: the rounds overlap, or Kafka may have been \
    short of CPU or warming up (†).";

/// The elements so far, and the baseline of the current line.
#[derive(Default)]
struct Canvas {
    elements: Vec<String>,
    y: usize,
}

impl Canvas {
    fn text(&mut self, x: usize, class: &str, text: &str) {
        let (y, text) = (self.y, text.replace('&', "&amp;").replace('<', "&lt;"));
        self.elements.push(format!(r#"<text x="{x}" y="{y}" class="{class}">{text}</text>"#));
    }

    fn new_line(&mut self, class: &str, text: &str) {
        self.y += LINE_HEIGHT;
        self.text(MARGIN, class, text);
    }

    fn bar(&mut self, x: usize, key: &str, ratio: f64) {
        let length = ((ratio.min(RATIO_MAX) * UNIT as f64).round() as usize).max(1);
        let class = if is_win(key, ratio) { "better" } else { "worse" };
        let end = if ratio > RATIO_MAX { "l7 7l-7 7" } else { "v14" };
        let (top, kafka) = (self.y - 12, x + UNIT);
        let (y1, y2) = (top - 5, top - 5 + LINE_HEIGHT);
        self.elements.extend([
            format!(r#"<path d="M{x} {top}h{length}{end}H{x}z" class="{class}"/>"#),
            format!(r#"<line x1="{kafka}" y1="{y1}" x2="{kafka}" y2="{y2}"/>"#),
        ]);
        self.text(x + length.max(UNIT) + 10, "value", &format!("{}×", ratio_text(ratio)));
    }

    /// Draws the rows that have a ratio in one of the columns.
    fn section(&mut self, parts: &[Value], columns: &[Column; 2]) -> Result<()> {
        let mut lines = Vec::new();
        for row in rows(parts) {
            let bars = bars(&row, columns)?;
            if !bars.is_empty() {
                lines.push((row.label()?, bars));
            }
        }
        if lines.is_empty() {
            return Ok(());
        }
        self.y += LINE_HEIGHT * 3 / 2;
        for (x, (title, _)) in COLUMNS.into_iter().zip(columns) {
            self.text(x, "title", title);
        }
        for (label, bars) in lines {
            self.new_line("label", &label);
            for (x, key, ratio) in bars {
                self.bar(x, key, ratio);
            }
        }
        Ok(())
    }
}

/// The left edge, metric and ratio of each bar of a row.
fn bars(row: &Row<'_>, columns: &[Column; 2]) -> Result<Vec<(usize, &'static str, f64)>> {
    let mut bars = Vec::new();
    for (x, (_, keys)) in COLUMNS.into_iter().zip(columns) {
        if let Some(key) = keys.iter().find(|key| row.metrics().any(|own| own == **key))
            && let Comparison::Ratio(ratio) = row.compare("ottla", key)?
        {
            bars.push((x, *key, ratio));
        }
    }
    Ok(bars)
}

pub(super) fn render(parts: &[Value]) -> Result<String> {
    let mut canvas = Canvas::default();
    let ottla = distinct(parts, build);
    let kafka = distinct(parts, |part| part["kafka"].as_str().unwrap_or_default().to_owned());
    let title = format!("Ottla {ottla} relative to Apache Kafka {kafka} (the vertical line)");
    canvas.new_line("title", if parts.is_empty() { NOT_MEASURED } else { &title });
    for columns in &SECTIONS {
        canvas.section(parts, columns)?;
    }
    canvas.y += LINE_HEIGHT / 2;
    canvas.new_line("note", NOTE);
    let (height, body) = (canvas.y + MARGIN, canvas.elements.join("\n"));
    Ok(format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">
<!-- Generated by `cargo xtask tables`. -->
{STYLE}
<rect width="{WIDTH}" height="{height}" rx="6" class="page"/>
{body}
</svg>
"#
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bars_show_the_ratio_and_whether_it_is_better() {
        let row = json!({
            "label": "a < b", "metrics": ["records_per_s", "cpu_s_per_gb"],
            "kafka": [{"records_per_s": 10, "cpu_s_per_gb": 2, "machine_cores": 1}],
            "ottla": [{"records_per_s": 90, "cpu_s_per_gb": 3}],
        });
        let on = |cores: u8| {
            let machine = json!({ "cores": cores });
            render(&[json!({"commit": "abc", "machine": machine, "rows": [row]})]).unwrap()
        };
        let (svg, saturated) = (on(2), on(1));
        assert!(saturated.contains("1.50×") && !saturated.contains("9.00×"), "{saturated}");
        let cut = r#"h200l7 7l-7 7H545z" class="better""#;
        for expected in ["Ottla abc", "a &lt; b", "9.00×", cut, r#"h120v14H270z" class="worse""#] {
            assert!(svg.contains(expected), "{expected} in {svg}");
        }
        assert!(!svg.contains("latency"), "{svg}");
    }
}
