//! How far reading is, as it travels to the page and back.
//!
//! Owns: [`Span`] and its text. Pure. Never: reads.

use serde::{Deserialize, Serialize};

use crate::problem::Problem;

/// What a reader that follows the end reads up to.
pub(crate) const FOREVER: i64 = i64::MAX;

/// A span of offsets that is being read: from `low` to `high`, and how far. Whoever reads from the end goes
/// on with the span below.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Span {
    pub(crate) low: i64,
    pub(crate) next: i64,
    pub(crate) high: i64,
}

/// Offsets travel as text.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(transparent)]
pub(crate) struct SpanText([String; 3]);

impl From<Span> for SpanText {
    fn from(of: Span) -> Self {
        Self([of.low, of.next, of.high].map(|offset| offset.to_string()))
    }
}

impl TryFrom<&SpanText> for Span {
    type Error = Problem;

    fn try_from(of: &SpanText) -> Result<Self, Problem> {
        let read = |text: &String| {
            let offset = text.parse::<i64>().ok().filter(|offset| *offset >= 0);
            offset.ok_or_else(|| Problem::invalid(format!("{text} is no offset")))
        };
        let [low, next, high] = &of.0;
        Ok(Self { low: read(low)?, next: read(next)?, high: read(high)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_travel_as_text() {
        let span = Span { low: 1, next: i64::MAX - 1, high: FOREVER };
        let text = serde_json::to_string(&SpanText::from(span)).unwrap();
        assert_eq!(text, r#"["1","9223372036854775806","9223372036854775807"]"#);
        let back: SpanText = serde_json::from_str(&text).unwrap();
        assert_eq!(Span::try_from(&back), Ok(span));
        let wrong: SpanText = serde_json::from_str(r#"["1","x","-3"]"#).unwrap();
        assert!(Span::try_from(&wrong).is_err());
    }
}
