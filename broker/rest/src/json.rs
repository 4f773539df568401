//! Reads the objects of a request without building a tree, and writes JSON. This module is pure.
//!
//! An unknown member is refused, because a mistyped `value` would otherwise write a tombstone.

use std::borrow::Cow;
use std::fmt;
use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_schema::Json;
use serde::de::{self, DeserializeSeed, Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::error::Category;
use serde_json::value::RawValue;

use crate::error::{Code, RestError};

/// As in Jackson, which Confluent's proxy and deserializers use.
pub(crate) const PRODUCE_DEPTH_MAX: usize = 1_000;
/// A member's name in a message.
const NAME_CHARS_MAX: usize = 64;

/// The members of an object, in the order of their names. A `null` counts as absent.
pub(crate) type Members<'a, const N: usize> = [Option<&'a RawValue>; N];

/// Parses a whole document that is one object.
pub(crate) fn object<'a, const N: usize>(
    text: &'a str,
    names: &'static [&'static str; N],
) -> Result<Members<'a, N>, RestError> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let members = Names(names).deserialize(&mut parser);
    members.and_then(|members| parser.end().map(|()| members)).map_err(|error| to_error(&error))
}

/// As [`object`], but passes the objects in the first member's array to `items` and does not return that
/// member. A request's records are thus scanned once.
pub(crate) fn object_with_items<'a, const N: usize, const M: usize>(
    text: &'a str,
    names: &'static [&'static str; N],
    mut items: Items<impl FnMut(Members<'a, M>) -> Result<(), RestError>, M>,
) -> Result<Members<'a, N>, RestError> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let members = parser.deserialize_any(WithItems { names: Names(names), items: &mut items });
    members.and_then(|members| parser.end().map(|()| members)).map_err(|error| items.locate(&error))
}

/// Passes each object of an array to `items`.
pub(crate) fn objects<'a, const N: usize>(
    array: &'a RawValue,
    mut items: Items<impl FnMut(Members<'a, N>) -> Result<(), RestError>, N>,
) -> Result<(), RestError> {
    let parsed = (&mut items).deserialize(&mut serde_json::Deserializer::from_str(array.get()));
    parsed.map_err(|error| items.locate(&error))
}

pub(crate) fn to_error(error: &serde_json::Error) -> RestError {
    let message = error.to_string();
    match error.classify() {
        // The position may be that within a member.
        Category::Data => RestError::invalid(
            message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause),
        ),
        _ => RestError::new(Code::BAD_REQUEST, format!("malformed JSON: {message}")),
    }
}

pub(crate) fn string<'a>(field: &str, value: &'a RawValue) -> Result<Cow<'a, str>, RestError> {
    let Some(inner) = value.get().strip_prefix('"').and_then(|text| text.strip_suffix('"')) else {
        return Err(RestError::invalid("it must be a string").at(field));
    };
    if !inner.contains('\\') {
        return Ok(Cow::Borrowed(inner));
    }
    unescape(value.get()).map(Cow::Owned).map_err(|reason| RestError::invalid(reason).at(field))
}

/// Also takes a number in a string, as Jackson does.
pub(crate) fn integer<T: std::str::FromStr>(
    field: &str,
    value: Option<&RawValue>,
) -> Result<Option<T>, RestError> {
    let parsed = value.map(|value| value.get().trim_matches('"').parse()).transpose();
    parsed.map_err(|_| RestError::invalid("it must be an integer").at(field))
}

fn unescape(literal: &str) -> Result<String, &'static str> {
    serde_json::from_str(literal).map_err(|_| "a string has half of a surrogate pair")
}

/// Appends valid JSON without its white space. Members keep their order, and numbers their digits. Strings
/// get Jackson's escapes, so that a key's partition does not depend on how its client escapes.
pub(crate) fn compact(json: &RawValue, depth_max: usize, out: &mut Vec<u8>) -> Result<(), String> {
    let text = json.get();
    let bytes = text.as_bytes();
    let mut copied = 0;
    let mut at = 0;
    let mut depth = 0_usize;
    while let Some(byte) = bytes.get(at) {
        let mut next = at + 1;
        match byte {
            b'"' => {
                let has_escape;
                (next, has_escape) = string_end(bytes, next);
                if has_escape {
                    out.extend_from_slice(&bytes[copied..at]);
                    let string = Json::String(unescape(&text[at..next])?);
                    write(out, format_args!("{string}"));
                    copied = next;
                }
            }
            b' ' | b'\t' | b'\r' | b'\n' => {
                out.extend_from_slice(&bytes[copied..at]);
                copied = next;
            }
            b'[' | b'{' if depth == depth_max => {
                return Err(format!("it is nested more than {depth_max} deep"));
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        at = next;
    }
    out.extend_from_slice(&bytes[copied..]);
    Ok(())
}

/// The position after the closing quote, and whether the string has an escape.
fn string_end(bytes: &[u8], mut at: usize) -> (usize, bool) {
    let mut has_escape = false;
    while let Some(found) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += found;
        if bytes[at] == b'"' {
            return (at + 1, has_escape);
        }
        has_escape = true;
        at += 2;
    }
    (bytes.len(), has_escape)
}

pub(crate) fn write(out: &mut Vec<u8>, text: fmt::Arguments<'_>) {
    let _a_vector_takes_everything = out.write_fmt(text);
}

/// Writes a string, a number or `None`.
pub(crate) fn write_value(out: &mut Vec<u8>, value: impl serde::Serialize) {
    let _a_vector_takes_everything = serde_json::to_writer(out, &value);
}

pub(crate) fn write_base64(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    let Some(bytes) = bytes else { return out.extend_from_slice(b"null") };
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let _has_the_exact_size = STANDARD.encode_slice(bytes, &mut out[start..]);
    out.push(b'"');
}

/// Reads an object that has only these members.
#[derive(Clone, Copy)]
struct Names<const N: usize>(&'static [&'static str; N]);

impl<'de, const N: usize> DeserializeSeed<'de> for Names<N> {
    type Value = Members<'de, N>;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de, const N: usize> Visitor<'de> for Names<N> {
    type Value = Members<'de, N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object with {}", self.0.join(", "))
    }

    /// The default would quote the whole string.
    fn visit_str<E: de::Error>(self, _: &str) -> Result<Self::Value, E> {
        Err(E::invalid_type(de::Unexpected::Other("string"), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        self.read(map, |map| map.next_value())
    }
}

impl<const N: usize> Names<N> {
    fn read<'de, A: MapAccess<'de>>(
        self,
        mut map: A,
        mut read_first: impl FnMut(&mut A) -> Result<Option<&'de RawValue>, A::Error>,
    ) -> Result<Members<'de, N>, A::Error> {
        let mut members = [None; N];
        while let Some(index) = map.next_key_seed(Name(self.0))? {
            if members[index].is_some() {
                return Err(de::Error::duplicate_field(self.0[index]));
            }
            let value = if index == 0 { read_first(&mut map) } else { map.next_value() };
            members[index] = Some(value?);
        }
        Ok(members.map(Option::flatten))
    }
}

/// Reads an object whose first member has items.
struct WithItems<I, const N: usize> {
    names: Names<N>,
    items: I,
}

impl<'de, F, const N: usize, const M: usize> Visitor<'de> for WithItems<&mut Items<F, M>, N>
where
    F: FnMut(Members<'de, M>) -> Result<(), RestError>,
{
    type Value = Members<'de, N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.names.expecting(f)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        self.names.visit_str(text)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        self.names.read(map, |map| map.next_value_seed(&mut *self.items).map(|()| None))
    }
}

/// Reads a member's name as its position among these.
struct Name(&'static [&'static str]);

impl<'de> DeserializeSeed<'de> for Name {
    type Value = usize;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<usize, D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for Name {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a member's name")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<usize, E> {
        self.0.iter().position(|known| *known == name).ok_or_else(|| {
            E::unknown_field(&String::from_iter(name.chars().take(NAME_CHARS_MAX)), self.0)
        })
    }
}

/// Reads an array of objects, and passes each to a function. A `null` counts as empty.
pub(crate) struct Items<F, const N: usize> {
    /// What errors call an object.
    item: &'static str,
    names: &'static [&'static str; N],
    take: F,
    /// Set while the array is read.
    index: Option<usize>,
    refusal: Option<RestError>,
}

impl<F, const N: usize> Items<F, N> {
    pub(crate) const fn new<'a>(
        item: &'static str,
        names: &'static [&'static str; N],
        take: F,
    ) -> Self
    where
        F: FnMut(Members<'a, N>) -> Result<(), RestError>,
    {
        Self { item, names, take, index: None, refusal: None }
    }

    /// Names the object at which parsing has failed.
    fn locate(self, error: &serde_json::Error) -> RestError {
        let error = self.refusal.unwrap_or_else(|| to_error(error));
        match self.index {
            Some(index) => error.at(format_args!("{} {index}", self.item)),
            None => error,
        }
    }
}

impl<'de, F, const N: usize> DeserializeSeed<'de> for &mut Items<F, N>
where
    F: FnMut(Members<'de, N>) -> Result<(), RestError>,
{
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de, F, const N: usize> Visitor<'de> for &mut Items<F, N>
where
    F: FnMut(Members<'de, N>) -> Result<(), RestError>,
{
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an array of {}s", self.item)
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    /// The default would quote the whole string.
    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        Err(E::invalid_type(de::Unexpected::Other("string"), &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        for index in 0.. {
            self.index = Some(index);
            let Some(members) = items.next_element_seed(Names(self.names))? else { break };
            if let Err(refusal) = (self.take)(members) {
                self.refusal = Some(refusal);
                return Err(de::Error::custom("refused"));
            }
        }
        self.index = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compacted(text: &str) -> Result<String, String> {
        let mut out = Vec::new();
        compact(serde_json::from_str(text).unwrap(), 3, &mut out)?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn compact_json_keeps_order_digits_and_the_spaces_in_strings() {
        let text = "{ \"z\" : [1.50, 1e400,\r\n\t12345678901234567890123], \"a\": \" [[[[ \" }";
        assert_eq!(
            compacted(text).unwrap(),
            r#"{"z":[1.50,1e400,12345678901234567890123],"a":" [[[[ "}"#
        );
    }

    #[test]
    fn strings_get_jacksons_escapes() {
        let text = r#"[ "\u00e9\/\ud83d\ude00" , "\\" , "\u001f\u000a\" " ]"#;
        assert_eq!(compacted(text).unwrap(), r#"["é/😀","\\","\u001F\n\" "]"#);
        assert!(compacted(r#""\ud83d""#).unwrap_err().contains("surrogate"));
    }

    #[test]
    fn depth_is_limited() {
        assert!(compacted("[[[1],[2]]]").is_ok() && compacted("[[[[1]]]]").is_err());
    }
}
