//! Matches records against a search term.
//!
//! A [`SearchTerm`] is a text, the part of the record to search, and filters by field. This module is pure.
//! It never executes user input: only fixed comparisons are available.

use memchr::memmem::Finder;
use ottla_protocol::records::Record;
use ottla_schema::Json;
use serde::{Deserialize, Deserializer, Serialize};

use crate::decoder::{Decoder, Part};
use crate::field_filter::FieldFilter;

/// Each filter walks through every record.
const FIELDS_MAX: usize = 8;

/// The part of a record to search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum SearchField {
    #[default]
    Any,
    Key,
    /// The whole key must equal the text.
    KeyIs,
    Value,
    /// Names and values of headers.
    Headers,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct SearchTerm {
    #[serde(default)]
    pub(crate) text: String,
    #[serde(default, rename = "in")]
    pub(crate) part: SearchField,
    /// A record must match both the filters and the text. Release 0.3 knows only this filter.
    pub(crate) field: Option<FieldFilter>,
    /// Further filters.
    #[serde(default, deserialize_with = "limited_fields")]
    pub(crate) fields: Vec<FieldFilter>,
    /// Whether one matching filter is enough.
    #[serde(default)]
    pub(crate) any: bool,
}

fn limited_fields<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<FieldFilter>, D::Error> {
    let fields = Vec::deserialize(input)?;
    if fields.len() > FIELDS_MAX {
        return Err(serde::de::Error::custom(format!("filter by at most {FIELDS_MAX} fields")));
    }
    Ok(fields)
}

impl SearchTerm {
    /// Whether the term filters records.
    pub(crate) const fn is_search(&self) -> bool {
        !self.text.is_empty() || self.field.is_some() || !self.fields.is_empty()
    }

    pub(crate) fn matches_field(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        let (mut key, mut value) = (None, None);
        let matches = |field: &FieldFilter| {
            let decoded = if matches!(field.part, Part::Key) { &mut key } else { &mut value };
            let forms = decoded.get_or_insert_with(|| decoder.documents(record, field.part));
            forms.as_deref().is_some_and(|forms| field.matches(forms))
        };
        let mut fields = self.field.iter().chain(&self.fields).peekable();
        if self.any && fields.peek().is_some() { fields.any(matches) } else { fields.all(matches) }
    }
}

/// A search term prepared for matching.
#[derive(Debug)]
pub(crate) struct Matcher {
    part: SearchField,
    text: Finder<'static>,
    /// The bytes that a text such as `0x00ff` also stands for.
    bytes: Option<Finder<'static>>,
    /// The case-folded text. A search without capital letters ignores case; any other is exact.
    folded: Option<Finder<'static>>,
    is_ascii: bool,
    /// Whether JSON may have the text in an escaped form.
    may_be_escaped: bool,
}

/// The printable ASCII characters that JSON libraries escape, such as those of Go, PHP and .NET, and Gson.
const ESCAPED_ASCII: [char; 10] = ['"', '\\', '/', '<', '>', '&', '\'', '=', '+', '`'];

/// The bytes of pairs of hexadecimal digits.
pub(crate) fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_bytes().as_chunks::<2>() else { return None };
    let digit = |digit: u8| u8::try_from(char::from(digit).to_digit(16)?).ok();
    pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect()
}

/// The bytes that `0x00ff` stands for; `None` for any other text.
pub(crate) fn hex_bytes(text: &str) -> Option<Vec<u8>> {
    decode_hex(text.strip_prefix("0x")?).filter(|bytes| !bytes.is_empty())
}

/// Removes differences of case from the text within `bytes`. Going through upper case also unites `ς` with
/// `σ` and `ß` with `ss`.
fn fold_case(bytes: &[u8]) -> Vec<u8> {
    let mut folded = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                _ if letter.is_ascii() => folded.push(letter.to_ascii_lowercase() as u8),
                // Its lower case is an `i` with a second dot, which users do not type.
                'İ' => folded.push(b'i'),
                _ => {
                    for lower in letter.to_uppercase().flat_map(char::to_lowercase) {
                        folded.extend_from_slice(lower.encode_utf8(&mut [0; 4]).as_bytes());
                    }
                }
            }
        }
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

/// Decodes JSON's `\uXXXX` and its escaped quotes, slashes and backslashes; `None` without a backslash.
fn unescape_json(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let unit = |bytes: &[u8]| {
        let digits = str::from_utf8(bytes.strip_prefix(b"\\u")?.get(..4)?).ok()?;
        u16::from_str_radix(digits, 16).ok()
    };
    memchr::memchr(b'\\', bytes)?;
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some((first, rest)) = bytes.split_first() {
        let units: Vec<u16> = bytes.chunks(6).map_while(unit).collect();
        if let [b'\\', escaped @ (b'"' | b'/' | b'\\'), after @ ..] = bytes {
            plain.push(*escaped);
            bytes = after;
        } else if units.is_empty() {
            plain.push(*first);
            bytes = rest;
        } else {
            plain.extend_from_slice(String::from_utf16_lossy(&units).as_bytes());
            bytes = &bytes[6 * units.len()..];
        }
    }
    Some(plain)
}

impl Matcher {
    /// Returns `None` if there is no text to find.
    pub(crate) fn new(find: &SearchTerm) -> Option<Self> {
        let finder = |bytes: &[u8]| Finder::new(bytes).into_owned();
        let ignores_case = !find.text.contains(char::is_uppercase);
        (!find.text.is_empty()).then(|| Self {
            part: find.part,
            text: finder(find.text.as_bytes()),
            bytes: hex_bytes(&find.text).map(|bytes| finder(&bytes)),
            folded: ignores_case.then(|| finder(&fold_case(find.text.as_bytes()))),
            is_ascii: find.text.is_ascii(),
            may_be_escaped: !find.text.is_ascii() || find.text.contains(ESCAPED_ASCII),
        })
    }

    /// Searches the stored bytes, and then the decoded key and value.
    pub(crate) fn matches(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        let parts: &[Part] = match self.part {
            SearchField::Any => &[Part::Key, Part::Value],
            SearchField::Key | SearchField::KeyIs => &[Part::Key],
            SearchField::Value => &[Part::Value],
            SearchField::Headers => &[],
        };
        let mut decoded = parts.iter().filter_map(|part| decoder.searchable(record, *part));
        self.matches_stored(record) || decoded.any(|json| self.matches_json(&json))
    }

    fn matches_json(&self, json: &Json) -> bool {
        let printed = json.to_string();
        if self.part == SearchField::KeyIs {
            let is_key = |text: &str| text.as_bytes() == self.text.needle();
            return is_key(&printed) || json.as_str().is_some_and(is_key);
        }
        self.matches_bytes(printed.as_bytes())
    }

    fn matches_stored(&self, record: &Record<'_>) -> bool {
        let key = || record.key.is_some_and(|key| self.matches_bytes(key));
        let value = || record.value.is_some_and(|value| self.matches_bytes(value));
        let headers = || {
            record.headers().map_while(Result::ok).any(|(name, value)| {
                self.matches_bytes(name) || value.is_some_and(|value| self.matches_bytes(value))
            })
        };
        match self.part {
            SearchField::Any => key() || value() || headers(),
            SearchField::Key => key(),
            SearchField::KeyIs => {
                let mut keys = std::iter::once(&self.text).chain(&self.bytes);
                keys.any(|key| record.key == Some(key.needle()))
            }
            SearchField::Value => value(),
            SearchField::Headers => headers(),
        }
    }

    fn matches_bytes(&self, bytes: &[u8]) -> bool {
        self.matches_text(bytes)
            || self.bytes.as_ref().is_some_and(|finder| finder.find(bytes).is_some())
            || self.may_be_escaped
                && unescape_json(bytes).is_some_and(|plain| self.matches_text(&plain))
    }

    fn matches_text(&self, bytes: &[u8]) -> bool {
        if self.text.find(bytes).is_some() {
            return true;
        }
        let Some(folded) = &self.folded else { return false };
        // Folding letter by letter is several times slower, and binary data rarely needs it.
        let is_simple = bytes.is_ascii() || self.is_ascii && str::from_utf8(bytes).is_err();
        let bytes = if is_simple { bytes.to_ascii_lowercase() } else { fold_case(bytes) };
        folded.find(&bytes).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::model::Timestamp;
    use ottla_protocol::records::{Batch, BatchBuilder, Codec, Compression, NewRecord};

    fn found(text: &str, part: SearchField) -> bool {
        let mut batch = BatchBuilder::new(Compression::new(Codec::None, None));
        let headers = [("Trace", Some(&b"ab-12"[..])), ("none", None)];
        let record = NewRecord {
            timestamp: Timestamp(1),
            key: Some(b"Order-7"),
            value: Some(b"{\"state\":\"FAILED\"}\x00\xff"),
            headers: &headers,
        };
        batch.push(record).unwrap();
        let bytes = batch.build().unwrap();
        let records = Batch::parse(&bytes).unwrap().records(1000).unwrap();
        let record = records.iter().next().unwrap().unwrap();
        Matcher::new(&SearchTerm { text: text.to_owned(), part, ..SearchTerm::default() })
            .is_none_or(|matcher| matcher.matches(&record, &mut Decoder::default()))
    }

    #[test]
    fn text_is_found_only_in_the_selected_field() {
        for (text, part, expected) in [
            ("", SearchField::Headers, true),
            ("order", SearchField::Any, true),
            ("ORDER", SearchField::Any, false),
            ("failed", SearchField::Value, true),
            ("failed", SearchField::Key, false),
            ("trace", SearchField::Headers, true),
            ("ab-12", SearchField::Any, true),
            ("ab-12", SearchField::Value, false),
            ("Order-7", SearchField::KeyIs, true),
            ("order-7", SearchField::KeyIs, false),
            ("Order", SearchField::KeyIs, false),
            ("0x00ff", SearchField::Value, true),
            ("0x00fe", SearchField::Any, false),
        ] {
            assert_eq!(found(text, part), expected, "{text} in {part:?}");
        }
    }

    #[test]
    fn text_is_found_in_any_script_and_when_it_looks_like_hex() {
        let avro = [b"\x00\xff\x0c", "Иванов".as_bytes()].concat();
        for (text, stored, expected) in [
            ("0x80070005", &br#"{"err":"0x80070005"}"#[..], true),
            ("0x80070005", b"\x80\x07\x00\x05", true),
            ("0x8007000e", b"0x8007000E", true),
            ("0x61", b"A", false),
            ("иванов", "Иванов".as_bytes(), true),
            ("иванов", &avro, true),
            ("Иванов", "иванов".as_bytes(), false),
            ("οδος", "ΟΔΟΣ".as_bytes(), true),
            ("straße", b"STRASSE", true),
            ("istanbul", "İSTANBUL".as_bytes(), true),
            ("müller", br#"{"name":"M\u00dcLLER\u"}"#, true),
            ("🙂", br#""\ud83d\ude42""#, true),
            ("müller", br#""M\u00f6ller""#, false),
            ("AT&T", br#""AT\u0026T""#, true),
            ("/orders/7", br#""\/orders\/7""#, true),
            (r#""id":7"#, br#""{\"id\":7}""#, true),
            (r"C:\temp", br#""C:\\temp""#, true),
            ("&", br#""\\u0026""#, false),
        ] {
            let needle =
                Matcher::new(&SearchTerm { text: text.to_owned(), ..SearchTerm::default() })
                    .unwrap();
            assert_eq!(needle.matches_bytes(stored), expected, "{text}");
        }
    }
}
