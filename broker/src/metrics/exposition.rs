//! Writes the Prometheus exposition formats.
//!
//! Builds families and series in OpenMetrics, and converts them to the older Prometheus text format. It
//! defines no metrics.

use std::fmt::{Debug, Display, Write};
use std::io;

use crate::platform::metrics::LatencySnapshot;

/// How much text is collected before it goes to the sink.
const BUFFER_BYTES: usize = 16 << 10;

/// The formats that a scraper may ask for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    OpenMetrics,
    Text,
}

impl Format {
    /// The format that `Accept` prefers; plain text if it does not list OpenMetrics.
    pub(crate) fn preferred(accept: &str) -> Self {
        let open = quality(accept, "application/openmetrics-text");
        let text = quality(accept, "text/plain");
        if open > 0.0 && open >= text { Self::OpenMetrics } else { Self::Text }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// The quality value of `name` in a header such as `Accept` or `Accept-Encoding`, from 0 to 1.
pub(crate) fn quality(header: &str, name: &str) -> f32 {
    let parse = |range: &str| {
        let mut parts = range.split(';').map(str::trim);
        if !parts.next()?.eq_ignore_ascii_case(name) {
            return None;
        }
        let given = parts.find_map(|part| part.strip_prefix("q="));
        Some(given.map_or(1.0, |text| text.parse().unwrap_or(0.0)))
    };
    header.split(',').filter_map(parse).fold(0.0, f32::max)
}

/// The type of a metric family.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MetricType {
    Counter,
    Gauge,
    Histogram,
    /// For a value whose name is reserved for another type.
    Unknown,
}

/// The formatted labels of a series, reusable across families.
#[derive(Clone, Debug)]
pub(super) struct Labels(String);

impl Labels {
    pub(super) fn new(pairs: &[(&str, &dyn Display)]) -> Self {
        let mut text = String::from("{");
        for (index, (name, value)) in pairs.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            let value = value.to_string();
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            text.push_str(&format!("{comma}{name}=\"{value}\""));
        }
        text.push('}');
        Self(text)
    }

    /// Adds a partition to at least one label, without escaping those again.
    pub(super) fn with_partition(&self, index: i32) -> Self {
        Self(format!("{},partition=\"{index}\"}}", self.0.trim_end_matches('}')))
    }
}

/// Receives a document. One that is dropped without [`Self::close`] has an incomplete one.
pub(super) trait Sink: io::Write + Debug {
    fn close(self: Box<Self>) -> io::Result<()>;
}

#[derive(Debug, Default)]
enum Output {
    /// The text stays in memory.
    #[default]
    Buffered,
    Streaming(Box<dyn Sink>, Format),
    /// The sink has failed, and further text is dropped.
    Failed,
}

/// An OpenMetrics document, built family by family: the text that is not sent yet, and where it goes.
///
/// A streaming one blocks while its client is slow, so write to it without holding a lock.
#[derive(Debug, Default)]
pub(super) struct Exposition(pub(super) String, Output);

impl Exposition {
    pub(super) fn streaming(sink: Box<dyn Sink>, format: Format) -> Self {
        Self(String::new(), Output::Streaming(sink, format))
    }

    /// Adds the families of a buffered document.
    pub(super) fn append(&mut self, other: Self) {
        self.send();
        let buffer = std::mem::replace(&mut self.0, other.0);
        self.send();
        self.0 = buffer + &self.0;
    }

    fn send(&mut self) {
        let sent = match &mut self.1 {
            Output::Buffered => return,
            Output::Streaming(sink, Format::OpenMetrics) => sink.write_all(self.0.as_bytes()),
            Output::Streaming(sink, Format::Text) => sink.write_all(to_text(&self.0).as_bytes()),
            Output::Failed => Ok(()),
        };
        self.0.clear();
        if let Err(error) = sent {
            tracing::debug!(%error, "a scrape's client has stalled or disconnected");
            self.1 = Output::Failed;
        }
    }

    /// The text to append whole lines to.
    fn lines(&mut self) -> &mut String {
        if self.0.len() >= BUFFER_BYTES {
            self.send();
        }
        &mut self.0
    }

    /// Begins a family, whose series follow before the next one begins. A counter's name comes without
    /// `_total`.
    pub(super) fn family(&mut self, name: &str, kind: MetricType, help: &str) -> Family<'_> {
        let (word, suffix) = match kind {
            MetricType::Counter => ("counter", "_total"),
            MetricType::Gauge => ("gauge", ""),
            MetricType::Histogram => ("histogram", ""),
            MetricType::Unknown => ("unknown", ""),
        };
        self.lines().push_str(&format!("# HELP {name} {help}.\n# TYPE {name} {word}\n"));
        Family { out: self, name: format!("{name}{suffix}") }
    }

    /// A gauge without labels.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, MetricType::Gauge, help).value(value);
    }

    /// A counter without labels; its name comes without `_total`.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, MetricType::Counter, help).value(value);
    }

    /// Sends the rest of the document.
    pub(super) fn finish(mut self) {
        self.0.push_str("# EOF\n");
        self.send();
        if let Output::Streaming(sink, _) = self.1 {
            let _disconnected = sink.close();
        }
    }
}

#[derive(Debug)]
pub(super) struct Family<'a> {
    out: &'a mut Exposition,
    name: String,
}

impl Family<'_> {
    /// Whether the client is gone, so that further series need not be computed.
    pub(super) const fn is_abandoned(&self) -> bool {
        matches!(self.out.1, Output::Failed)
    }

    pub(super) fn series(&mut self, Labels(labels): &Labels, value: impl Display) {
        // Writing to a string does not fail.
        let _written = writeln!(self.out.lines(), "{}{labels} {value}", self.name);
    }

    /// Writes the series of one histogram, which has at least one label.
    pub(super) fn histogram(&mut self, Labels(labels): &Labels, snapshot: &LatencySnapshot) {
        let LatencySnapshot { buckets, count, sum_seconds } = snapshot;
        let (name, open) = (&self.name, labels.trim_end_matches('}'));
        for (bound, count) in buckets {
            // OpenMetrics writes a whole bound as `1.0`.
            let _written =
                writeln!(self.out.lines(), "{name}_bucket{open},le=\"{bound:?}\"}} {count}");
        }
        let _written = writeln!(self.out.lines(), "{name}_bucket{open},le=\"+Inf\"}} {count}");
        let _written = writeln!(self.out.lines(), "{name}_sum{labels} {sum_seconds}");
        let _written = writeln!(self.out.lines(), "{name}_count{labels} {count}");
    }

    /// Writes the family's only series, without labels.
    pub(super) fn value(&mut self, value: impl Display) {
        let _written = writeln!(self.out.lines(), "{} {value}", self.name);
    }
}

/// Converts OpenMetrics to the older text format. That format names a counter family after its series, uses
/// "untyped" for "unknown", and has no units or end marker.
fn to_text(open: &str) -> String {
    let mut text = String::with_capacity(open.len());
    let mut help = None;
    for line in open.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ');
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' '))
        {
            let suffix = if kind == "counter" { "_total" } else { "" };
            if let Some((_, help)) = help.take() {
                text.push_str(&format!("# HELP {name}{suffix} {help}\n"));
            }
            let kind = if kind == "unknown" { "untyped" } else { kind };
            text.push_str(&format!("# TYPE {name}{suffix} {kind}\n"));
        } else if !line.starts_with('#') {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Exposition {
        let mut all = Exposition::default();
        all.gauge("up", "Whether it is", 1);
        let mut sent = all.family("sent_bytes", MetricType::Counter, "What went out");
        sent.series(&Labels::new(&[("to", &"a\\\"b\n"), ("partition", &3)]), 7);
        all
    }

    #[test]
    fn both_formats_name_counters_as_they_have_to() {
        let series = "sent_bytes_total{to=\"a\\\\\\\"b\\n\",partition=\"3\"} 7\n";
        let open = format!(
            "# HELP up Whether it is.\n# TYPE up gauge\nup 1\n\
             # HELP sent_bytes What went out.\n# TYPE sent_bytes counter\n{series}# EOF\n"
        );
        assert_eq!(sample().0 + "# EOF\n", open);
        let text = format!(
            "# HELP up Whether it is.\n# TYPE up gauge\nup 1\n\
             # HELP sent_bytes_total What went out.\n# TYPE sent_bytes_total counter\n{series}"
        );
        assert_eq!(to_text(&open), text);
    }

    #[test]
    fn the_accept_header_selects_the_format() {
        let prometheus = "application/openmetrics-text;version=1.0.0,\
                          application/openmetrics-text;version=0.0.1;q=0.75,\
                          text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        for (accept, expected) in [
            (prometheus, Format::OpenMetrics),
            ("text/plain;version=0.0.4;q=1,application/openmetrics-text; q=0.5", Format::Text),
            ("application/openmetrics-text;q=0", Format::Text),
            ("*/*", Format::Text),
            ("", Format::Text),
        ] {
            assert_eq!(Format::preferred(accept), expected, "{accept}");
        }
        assert_eq!(quality("deflate, gzip;q=0.8", "gzip"), 0.8);
    }
}
