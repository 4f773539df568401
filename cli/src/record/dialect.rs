//! Detects which tool wrote a JSON record, and whether that tool lost data.
//!
//! The names and order of the fields distinguish `kcat -J`, `rpk topic consume` and the web console of
//! release 0.1.0 from Ottla's own format. This module does not parse JSON.

/// The format of one JSON record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dialect {
    /// `consume --format json`, or written by hand.
    Ottla,
    /// The value is `payload`, the timestamp `ts`; strings hold raw bytes; headers are one flat list.
    Kcat,
    /// Like Ottla's, but without empty fields, and with U+FFFD for bytes that are not UTF-8.
    Rpk,
    /// Bytes are `{"hex": "…"}`; headers are pairs, and may be truncated.
    Console,
}

/// The limits of the console's "Save" on headers: their number, and the size of a text or binary value.
const CONSOLE_HEADERS: usize = 50;
const CONSOLE_TEXT: std::ops::RangeInclusive<usize> = 509..=512;
const CONSOLE_BINARY: usize = 128;

impl Dialect {
    pub(super) fn detect(fields: &[&str]) -> Self {
        let has = |name: &str| fields.contains(&name);
        match fields {
            _ if has("payload") && has("offset") && !has("value") => Self::Kcat,
            ["topic", .., "timestamp", "partition", "offset"] => Self::Rpk,
            ["partition", "offset", "timestamp", "key", "value", "headers"] => Self::Console,
            _ => Self::Ottla,
        }
    }

    /// The error message for a field that a producer cannot set.
    pub(super) fn unknown_field_error(self, name: &str) -> String {
        match (self, name) {
            (Self::Kcat, "key_schema_id" | "value_schema_id" | "key_error" | "payload_error") => {
                "kcat has decoded this record, so its bytes are lost: run `kcat -J` without -s"
                    .to_owned()
            }
            (Self::Rpk, "value_size") => {
                "this record has no value: run `rpk topic consume` without --meta-only".to_owned()
            }
            _ => format!("\"{name}\" is not a record field"),
        }
    }
}

/// Whether rpk has replaced bytes: it writes the escape `\ufffd` for those, and a real U+FFFD as it is.
pub(super) fn rpk_lost_bytes(line: &str) -> bool {
    line.contains("\\ufffd") && line.replace("\\\\", "").contains("\\ufffd")
}

/// Whether these header values reach one of the limits at which the console silently truncated them.
pub(super) fn console_may_have_truncated(values: &[Option<&[u8]>]) -> bool {
    let is_full = |value: &[u8]| {
        let is_text = std::str::from_utf8(value).is_ok_and(|text| !text.contains('\0'));
        if is_text { CONSOLE_TEXT.contains(&value.len()) } else { value.len() == CONSOLE_BINARY }
    };
    values.len() == CONSOLE_HEADERS || values.iter().flatten().any(|value| is_full(value))
}
