//! Topics chosen by a regular expression, as Kafka's tools read `--topic` and `--include`.
//!
//! Invariant: the expression has to match the whole name.

use ottla_regex::{Charset, Regex, Syntax, compile};

use super::error::{ToolError, ToolResult};

const COMPILED_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(super) struct TopicFilter(Regex);

impl TopicFilter {
    /// A plain Java expression.
    pub(super) fn regex(text: &str) -> ToolResult<Self> {
        let compiled = compile(text, Syntax::Java, Charset::Ascii, COMPILED_BYTES_MAX);
        compiled.map(Self).map_err(|_| ToolError::failed(format!("{text} is an invalid regex.")))
    }

    /// The admin tools also take a comma for `|`, and drop spaces and surrounding quotes.
    pub(super) fn list(text: &str) -> ToolResult<Self> {
        Self::regex(text.trim().replace(',', "|").replace(' ', "").trim_matches(['"', '\'']))
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic)
    }
}
