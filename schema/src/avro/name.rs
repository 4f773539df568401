//! [`Name`]: the name of a record, enum or fixed type, and the rules for names.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use crate::error::SchemaError;
use crate::limits::AVRO_NAME_BYTES;
use crate::options::Strictness;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) short: Arc<str>,
    /// Empty for the null namespace.
    pub(super) namespace: Arc<str>,
}

impl Name {
    /// `namespace` applies unless `text` is a full name.
    pub(super) fn new(text: &str, namespace: &Arc<str>) -> Self {
        match text.rsplit_once('.') {
            Some((namespace, short)) => Self { short: short.into(), namespace: namespace.into() },
            None => Self { short: text.into(), namespace: Arc::clone(namespace) },
        }
    }

    pub(super) fn checked(self, strictness: Strictness) -> Result<Self, SchemaError> {
        check_identifier(&self.short, strictness)?;
        if !self.namespace.is_empty() {
            check_length(&self.namespace)?;
            self.namespace.split('.').try_for_each(|part| check_identifier(part, strictness))?;
        }
        Ok(self)
    }

    /// Orders by full name. The derived order is faster, and serves for lookups.
    pub(super) fn cmp_full(&self, other: &Self) -> Ordering {
        if self.namespace == other.namespace {
            return self.short.cmp(&other.short);
        }
        self.to_string().cmp(&other.to_string())
    }

    /// Whether `text` is the short or the full name.
    pub(super) fn matches_name(&self, text: &str) -> bool {
        text.strip_suffix(&*self.short)
            .is_some_and(|rest| rest.is_empty() || rest.strip_suffix('.') == Some(&self.namespace))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.namespace.is_empty() { "" } else { "." };
        write!(f, "{}{dot}{}", self.namespace, self.short)
    }
}

/// Checks a short name, field name or symbol. Older registries accepted any characters.
pub(super) fn check_identifier(text: &str, strictness: Strictness) -> Result<(), SchemaError> {
    check_length(text)?;
    let is_valid = text.starts_with(|first: char| !first.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_valid || strictness == Strictness::Stored {
        return Ok(());
    }
    Err(SchemaError::invalid(format!(
        "{} is not a valid name: use A-Z, a-z, 0-9 and _, and do not start with a digit",
        quoted(text)
    )))
}

fn check_length(text: &str) -> Result<(), SchemaError> {
    if text.len() > AVRO_NAME_BYTES {
        let name = quoted(text);
        return Err(SchemaError::invalid(format!(
            "the name {name} is longer than {AVRO_NAME_BYTES} bytes"
        )));
    }
    Ok(())
}

/// Quotes and truncates the user's text for an error message.
pub(super) fn quoted(text: &str) -> String {
    let (start, rest) = text.split_at(text.floor_char_boundary(100));
    format!("{start:?}{}", if rest.is_empty() { "" } else { "..." })
}

/// Lists the first few names for an error message.
pub(super) fn listed(mut names: impl Iterator<Item = impl fmt::Display>) -> String {
    let first: Vec<_> = names.by_ref().take(10).map(|name| name.to_string()).collect();
    first.join(", ") + if names.next().is_some() { ", ..." } else { "" }
}
