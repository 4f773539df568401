//! Record previews, as they are sent to the page.
//!
//! Decides whether bytes are shown as text or as hex, truncates them, and sends numbers that JavaScript
//! cannot represent as strings. This module is pure and reads no log.

use ottla_protocol::records::{Batch, Record, TimestampType};
use serde::{Deserialize, Serialize};

use crate::decoder::{Decoded, Decoder, Part, SchemaLink};

/// The most bytes previewed of a key or a value. The rest is sent on request.
const PREVIEW_MAX: usize = 2048;
/// The most bytes previewed of a header's name or value, and the most headers. The rest is sent on request.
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
pub(crate) struct BytesPreview {
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
    /// The length before truncation.
    bytes: usize,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    cut: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<Box<DecodedPreview>>,
}

/// The beginning of a key or value as JSON, or the reason why it does not decode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DecodedPreview {
    schema: Option<SchemaLink>,
    /// Text, because JavaScript would round 64-bit numbers.
    json: Option<String>,
    error: Option<String>,
    cut: bool,
}

impl DecodedPreview {
    fn new(decoded: Decoded) -> Self {
        let shorten = |text: &String| text[..text.floor_char_boundary(PREVIEW_MAX)].to_owned();
        let text = decoded.json.map(|json| json.to_string());
        Self {
            schema: decoded.link,
            json: text.as_ref().ok().map(shorten),
            error: text.as_ref().err().map(shorten),
            cut: text.is_ok_and(|text| text.len() > PREVIEW_MAX),
        }
    }

    fn json_size(&self) -> usize {
        let subject = self.schema.as_ref().map_or(0, |link| link.subject.len());
        subject + self.json.iter().chain(&self.error).map(String::len).sum::<usize>() + 80
    }
}

/// The status of a record's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TxnStatus {
    Committed,
    Aborted,
    Open,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RecordPreview {
    pub(crate) partition: i32,
    /// Sent as a string, because JavaScript numbers lose precision above 2^53.
    #[serde(with = "as_text")]
    pub(crate) offset: i64,
    pub(crate) time: i64,
    /// The exact digits of a timestamp that is not a valid date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) raw_time: Option<String>,
    /// Whether the broker set the timestamp (`LogAppendTime`).
    pub(crate) appended: bool,
    pub(crate) key: Option<BytesPreview>,
    pub(crate) value: Option<BytesPreview>,
    pub(crate) headers: Vec<(String, Option<BytesPreview>)>,
    pub(crate) headers_left_out: usize,
    /// A header is left out or shortened.
    pub(crate) headers_cut: bool,
    pub(crate) codec: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transaction: Option<TxnStatus>,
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

impl BytesPreview {
    pub(crate) fn new(bytes: &[u8], max: usize) -> Self {
        let part = bytes.get(..max).unwrap_or(bytes);
        let cut = part.len() < bytes.len();
        let text = match std::str::from_utf8(part) {
            Ok(text) => Some(text),
            // Truncation may have split a character.
            Err(error) if cut && error.error_len().is_none() => {
                part.get(..error.valid_up_to()).and_then(|part| std::str::from_utf8(part).ok())
            }
            Err(_) => None,
        };
        let text = text.filter(|text| !text.contains(is_unprintable)).map(str::to_owned);
        let hex = text.is_none().then(|| encode_hex(part.get(..max / 4).unwrap_or(part)));
        let cut = cut || hex.as_ref().is_some_and(|hex| hex.len() < 2 * bytes.len());
        Self { text, hex, bytes: bytes.len(), cut, decoded: None }
    }
}

/// Whether this is a control character that does not occur in text.
fn is_unprintable(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\r' | '\t' | '\u{1b}')
}

fn encode_hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from_digit(u32::from(nibble), 16).unwrap_or('0');
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

impl RecordPreview {
    /// The approximate size of the preview as JSON.
    pub(crate) fn json_size(&self) -> usize {
        let size = |preview: &Option<BytesPreview>| {
            let text =
                preview.as_ref().and_then(|preview| preview.text.as_ref().or(preview.hex.as_ref()));
            let decoded = preview.as_ref().and_then(|preview| preview.decoded.as_deref());
            text.map_or(0, String::len) + 32 + decoded.map_or(0, DecodedPreview::json_size)
        };
        let headers = self.headers.iter().map(|(name, value)| name.len() + size(value));
        size(&self.key) + size(&self.value) + headers.sum::<usize>() + 160
    }

    pub(crate) fn new(
        partition: i32,
        batch: &Batch<'_>,
        record: &Record<'_>,
        transaction: Option<TxnStatus>,
        decoder: &mut Decoder,
    ) -> Self {
        let header = batch.header();
        let mut preview = |bytes: &[u8], part: Part| BytesPreview {
            decoded: decoder.decode(record, part).map(DecodedPreview::new).map(Box::new),
            ..BytesPreview::new(bytes, PREVIEW_MAX)
        };
        let headers = record.headers().map_while(Result::ok).take(HEADERS_MAX);
        let mut is_truncated = false;
        let headers: Vec<_> = headers
            .map(|(name, value)| {
                let value = value.map(|value| BytesPreview::new(value, HEADER_MAX));
                is_truncated |=
                    name.len() > HEADER_MAX || value.as_ref().is_some_and(|value| value.cut);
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
            key: record.key.map(|key| preview(key, Part::Key)),
            value: record.value.map(|value| preview(value, Part::Value)),
            headers_left_out: all.saturating_sub(headers.len()),
            headers_cut: is_truncated || all > headers.len(),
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
        let preview = BytesPreview::new(bytes, max);
        assert_eq!(preview.bytes, bytes.len());
        (preview.text, preview.hex, preview.cut)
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
