//! What is looked for in records.
//!
//! Owns: [`Find`]: a text, where it may stand, and how it is compared. Pure. Never: runs what a user wrote:
//! these comparisons are all there are.

use memchr::memmem::Finder;
use ottla_protocol::records::Record;
use serde::{Deserialize, Serialize};

/// Where it may stand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Part {
    #[default]
    Any,
    Key,
    /// The whole key.
    KeyIs,
    Value,
    /// Names and values of headers.
    Headers,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Find {
    #[serde(default)]
    pub(crate) text: String,
    #[serde(default, rename = "in")]
    pub(crate) part: Part,
}

impl Find {
    /// Whether it leaves out any record.
    pub(crate) const fn is_search(&self) -> bool {
        !self.text.is_empty()
    }
}

/// A text that was made ready to be looked for.
#[derive(Debug)]
pub(crate) struct Needle {
    part: Part,
    finder: Finder<'static>,
    /// Small letters find large ones, too; large ones only themselves.
    ignores_case: bool,
}

/// Bytes for `0x00ff`, and the text itself otherwise.
pub(crate) fn bytes_of(text: &str) -> Vec<u8> {
    let digits = text.strip_prefix("0x").filter(|digits| {
        !digits.is_empty()
            && digits.len().is_multiple_of(2)
            && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    });
    let Some(digits) = digits else { return text.as_bytes().to_vec() };
    let pairs = digits.as_bytes().chunks(2).filter_map(|pair| std::str::from_utf8(pair).ok());
    pairs.filter_map(|pair| u8::from_str_radix(pair, 16).ok()).collect()
}

impl Needle {
    /// `None` where every record will do.
    pub(crate) fn new(find: &Find) -> Option<Self> {
        if !find.is_search() {
            return None;
        }
        let is_lower = !find.text.bytes().any(|byte| byte.is_ascii_uppercase());
        let ignores_case = is_lower && find.part != Part::KeyIs;
        let finder = Finder::new(&bytes_of(&find.text)).into_owned();
        Some(Self { part: find.part, finder, ignores_case })
    }

    pub(crate) fn is_in(&self, record: &Record<'_>) -> bool {
        let key = || record.key.is_some_and(|key| self.has(key));
        let value = || record.value.is_some_and(|value| self.has(value));
        let headers = || {
            record
                .headers()
                .map_while(Result::ok)
                .any(|(name, value)| self.has(name) || value.is_some_and(|value| self.has(value)))
        };
        match self.part {
            Part::Any => key() || value() || headers(),
            Part::Key => key(),
            Part::KeyIs => record.key == Some(self.finder.needle()),
            Part::Value => value(),
            Part::Headers => headers(),
        }
    }

    fn has(&self, bytes: &[u8]) -> bool {
        if self.finder.find(bytes).is_some() {
            return true;
        }
        self.ignores_case && self.finder.find(&bytes.to_ascii_lowercase()).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::model::Timestamp;
    use ottla_protocol::records::{Batch, BatchBuilder, Codec, Compression, NewRecord};

    fn found(text: &str, part: Part) -> bool {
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
        Needle::new(&Find { text: text.to_owned(), part }).is_none_or(|of| of.is_in(&record))
    }

    #[test]
    fn a_text_is_found_where_it_may_stand() {
        for (text, part, expected) in [
            ("", Part::Headers, true),
            ("order", Part::Any, true),
            ("ORDER", Part::Any, false),
            ("failed", Part::Value, true),
            ("failed", Part::Key, false),
            ("trace", Part::Headers, true),
            ("ab-12", Part::Any, true),
            ("ab-12", Part::Value, false),
            ("Order-7", Part::KeyIs, true),
            ("order-7", Part::KeyIs, false),
            ("Order", Part::KeyIs, false),
            ("0x00ff", Part::Value, true),
            ("0x00fe", Part::Any, false),
        ] {
            assert_eq!(found(text, part), expected, "{text} in {part:?}");
        }
    }
}
