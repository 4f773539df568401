//! A record as the page gets it.
//!
//! Owns: which bytes are text, how much of them is sent at first, and that no number becomes a JavaScript one
//! that could not hold it. Pure. Never: reads a log.

use ottla_protocol::records::{Batch, Record, TimestampType};
use serde::{Deserialize, Serialize};

/// Of a key or a value; the rest is sent on request.
const PREVIEW_MAX: usize = 2048;
/// Of a header's name and value, and how many of them; the rest is sent on request.
const HEADER_MAX: usize = 512;
const HEADERS_MAX: usize = 50;
/// The start of the year 9999, in milliseconds.
const DATE_MAX: i64 = 253_370_764_800_000;

/// Whether a timestamp can be milliseconds since 1970. Producers also send -1, microseconds and nanoseconds.
pub(crate) const fn is_date(time: i64) -> bool {
    0 <= time && time < DATE_MAX
}

/// Bytes, as text or as hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shown {
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
    /// Of all of it.
    bytes: usize,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    cut: bool,
}

/// How a record's transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Ended {
    Committed,
    Aborted,
    Open,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ShownRecord {
    pub(crate) partition: i32,
    /// As text: above 2^53 JavaScript has no integers.
    #[serde(with = "as_text")]
    pub(crate) offset: i64,
    pub(crate) time: i64,
    /// The exact digits of a timestamp that is no date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) raw_time: Option<String>,
    /// Whether the broker set it.
    pub(crate) appended: bool,
    pub(crate) key: Option<Shown>,
    pub(crate) value: Option<Shown>,
    pub(crate) headers: Vec<(String, Option<Shown>)>,
    pub(crate) headers_left_out: usize,
    /// A header is left out or shortened.
    pub(crate) headers_cut: bool,
    pub(crate) codec: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transaction: Option<Ended>,
}

mod as_text {
    use serde::{Deserialize as _, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(number: &i64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(number)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
        String::deserialize(from)?.parse().map_err(de::Error::custom)
    }
}

impl Shown {
    pub(crate) fn of(bytes: &[u8], max: usize) -> Self {
        let part = bytes.get(..max).unwrap_or(bytes);
        let cut = part.len() < bytes.len();
        let text = match std::str::from_utf8(part) {
            Ok(text) => Some(text),
            // The cut may have gone through a character.
            Err(error) if cut && error.error_len().is_none() => {
                part.get(..error.valid_up_to()).and_then(|part| std::str::from_utf8(part).ok())
            }
            Err(_) => None,
        };
        let text = text.filter(|text| !text.contains(is_unprintable)).map(str::to_owned);
        let hex = text.is_none().then(|| digits(part.get(..max / 4).unwrap_or(part)));
        let cut = cut || hex.as_ref().is_some_and(|hex| hex.len() < 2 * bytes.len());
        Self { text, hex, bytes: bytes.len(), cut }
    }
}

/// Control characters that no text has.
fn is_unprintable(of: char) -> bool {
    of.is_control() && !matches!(of, '\n' | '\r' | '\t' | '\u{1b}')
}

fn digits(bytes: &[u8]) -> String {
    let digit = |four: u8| char::from_digit(u32::from(four), 16).unwrap_or('0');
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

impl ShownRecord {
    /// How long its JSON is, about.
    pub(crate) fn weight(&self) -> usize {
        let of = |shown: &Option<Shown>| {
            let text = shown.as_ref().and_then(|shown| shown.text.as_ref().or(shown.hex.as_ref()));
            text.map_or(0, String::len) + 32
        };
        let headers = self.headers.iter().map(|(name, value)| name.len() + of(value));
        of(&self.key) + of(&self.value) + headers.sum::<usize>() + 160
    }

    pub(crate) fn of(
        partition: i32,
        batch: &Batch<'_>,
        record: &Record<'_>,
        transaction: Option<Ended>,
    ) -> Self {
        let header = batch.header();
        let shown = |bytes: &[u8]| Shown::of(bytes, PREVIEW_MAX);
        let headers = record.headers().map_while(Result::ok).take(HEADERS_MAX);
        let mut is_cut = false;
        let headers: Vec<_> = headers
            .map(|(name, value)| {
                let value = value.map(|value| Shown::of(value, HEADER_MAX));
                is_cut |= name.len() > HEADER_MAX || value.as_ref().is_some_and(|value| value.cut);
                let name = name.get(..HEADER_MAX).unwrap_or(name);
                (String::from_utf8_lossy(name).into_owned(), value)
            })
            .collect();
        let all = usize::try_from(record.headers_count()).unwrap_or_default();
        let time = record.timestamp.get();
        Self {
            partition,
            offset: record.offset.get(),
            time,
            raw_time: (!is_date(time)).then(|| time.to_string()),
            appended: header.attributes.timestamp_type() == TimestampType::LogAppendTime,
            key: record.key.map(shown),
            value: record.value.map(shown),
            headers_left_out: all.saturating_sub(headers.len()),
            headers_cut: is_cut || all > headers.len(),
            headers,
            codec: header.attributes.codec().map_or("unknown", |codec| codec.name()).to_owned(),
            transaction,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(bytes: &[u8], max: usize) -> (Option<String>, Option<String>, bool) {
        let shown = Shown::of(bytes, max);
        assert_eq!(shown.bytes, bytes.len());
        (shown.text, shown.hex, shown.cut)
    }

    #[test]
    fn text_is_text_and_everything_else_is_hex() {
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(parts(b"", 9), (text(""), None, false));
        assert_eq!(parts("<b>ä".as_bytes(), 9), (text("<b>ä"), None, false));
        // Cut within the last character.
        assert_eq!(parts("abä".as_bytes(), 3), (text("ab"), None, true));
        assert_eq!(parts(&[0, 0, 0, 0, 17, 2], 99), (None, text("000000001102"), false));
        assert_eq!(parts(&[0xff; 100], 40), (None, Some("ff".repeat(10)), true));
    }
}
