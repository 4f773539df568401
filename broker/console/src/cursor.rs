//! Read cursors, which the page receives and sends back with its next request.
//!
//! Defines [`Span`], [`Cursor`] and their text form. This module is pure and reads no records.

use serde::{Deserialize, Serialize};

use crate::error::ConsoleError;

/// The upper bound of a span that follows the end of the log.
pub(crate) const UNBOUNDED: i64 = i64::MAX;

/// A range of offsets from `low` to `high`, read up to `next`. A "newest first" reader continues with the
/// range below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Span {
    pub(crate) low: i64,
    pub(crate) next: i64,
    pub(crate) high: i64,
}

impl Span {
    pub(crate) const fn empty_at(offset: i64) -> Self {
        Self { low: offset, next: offset, high: offset }
    }

    /// Grows by one for each offset that is read.
    pub(crate) const fn progress(self, backwards: bool) -> i64 {
        if backwards { (self.next - self.high).saturating_sub(self.low) } else { self.next }
    }
}

/// How far one partition of a list is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) span: Span,
    /// The position in the list that the partition has reached: a timestamp, negated for "newest first".
    pub(crate) rank: i64,
    /// The next record is a match that was left for a later response.
    pub(crate) is_at_match: bool,
}

impl Cursor {
    /// The rank before the first fetch.
    pub(crate) const UNREAD: i64 = i64::MIN;
}

impl From<Span> for Cursor {
    fn from(span: Span) -> Self {
        Self { span, rank: Self::UNREAD, is_at_match: false }
    }
}

/// A cursor as strings, because JavaScript's numbers cannot hold every offset: `low`, `next` and `high`,
/// then the rank once there is one, then `match` if the cursor is at one.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(transparent)]
pub(crate) struct CursorText(Vec<String>);

impl From<Cursor> for CursorText {
    fn from(Cursor { span, rank, is_at_match }: Cursor) -> Self {
        let mut texts = Vec::from([span.low, span.next, span.high].map(|at| at.to_string()));
        if rank != Cursor::UNREAD {
            texts.push(rank.to_string());
            texts.extend(is_at_match.then(|| "match".to_owned()));
        }
        Self(texts)
    }
}

impl TryFrom<&CursorText> for Cursor {
    type Error = ConsoleError;

    fn try_from(CursorText(texts): &CursorText) -> Result<Self, ConsoleError> {
        let number = |index: usize| texts.get(index)?.parse::<i64>().ok();
        let read = || {
            let (low, next, high) = (number(0)?, number(1)?, number(2)?);
            let rank = if texts.len() > 3 { number(3)? } else { Self::UNREAD };
            let span = Span { low, next: next.min(high), high };
            let is_valid = (0..=span.next).contains(&low);
            is_valid.then_some(Self { span, rank, is_at_match: texts.len() > 4 })
        };
        read().ok_or_else(|| ConsoleError::invalid(format!("{texts:?} is not a valid cursor")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_serialized_as_strings() {
        let span = Span { low: 1, next: i64::MAX - 1, high: UNBOUNDED };
        let text = |cursor| serde_json::to_string(&CursorText::from(cursor)).unwrap();
        let read =
            |text: &str| Cursor::try_from(&serde_json::from_str::<CursorText>(text).unwrap());
        assert_eq!(text(span.into()), r#"["1","9223372036854775806","9223372036854775807"]"#);
        for cursor in [span.into(), Cursor { span, rank: -7, is_at_match: true }] {
            assert_eq!(read(&text(cursor)), Ok(cursor));
        }
        for wrong in [r#"["1","x","3"]"#, r#"["-1","2","3"]"#, r#"["5","2","3"]"#, r#"["1"]"#] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
