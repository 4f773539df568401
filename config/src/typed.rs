//! Typed getters over a map of config strings, with each key's default as the fallback.
//!
//! The keys themselves are declared in the catalog. Invariant: every parsed value has passed its key's check.

use std::time::Duration;

use crate::catalog;
use crate::error::ConfigError;
use crate::key::{ConfigKey, Scope};
use crate::layers::Values;
use crate::units::ByteSize;
use crate::value::Value;

/// The config strings of one scope. A key that is absent has its default.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TypedValues<'a> {
    scope: Scope,
    values: &'a Values,
}

impl<'a> TypedValues<'a> {
    pub(crate) fn new(scope: Scope, values: &'a Values) -> Self {
        Self { scope, values }
    }

    /// The configured string, or else the default. `None` is Kafka's null.
    pub(crate) fn effective_text(self, key: &'static ConfigKey) -> Option<&'a str> {
        self.values.get(key.name).map(String::as_str).or(key.default)
    }

    /// Whether the key is set explicitly.
    pub(crate) fn is_set(self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The string of an undeclared key, such as a plugin's.
    pub(crate) fn raw(self, name: &str) -> Option<&'a str> {
        self.values.get(name).map(String::as_str)
    }

    pub(crate) fn value(self, name: &str) -> Result<Option<Value>, ConfigError> {
        let key = catalog::lookup(self.scope, name)
            .ok_or_else(|| ConfigError::Rejected(format!("{name} is not declared")))?;
        self.effective_text(key).map(|text| key.parse(text)).transpose()
    }

    /// The value under the first prefix that has one, or else the value of the unprefixed key.
    pub(crate) fn value_with_prefixes(
        self,
        prefixes: &[String],
        name: &str,
    ) -> Result<Option<Value>, ConfigError> {
        let found = prefixes
            .iter()
            .map(|prefix| format!("{prefix}{name}"))
            .find_map(|name| self.values.get_key_value(&name));
        let key = catalog::lookup(self.scope, name);
        match (found, key) {
            (Some((_, text)), Some(key)) => key.parse(text).map(Some),
            _ => self.value(name),
        }
    }

    fn required(self, name: &str) -> Result<Value, ConfigError> {
        self.value(name)?
            .ok_or_else(|| ConfigError::invalid(name, "null", "Value must be non-null"))
    }

    /// An integer, or `None` if the value is null.
    pub(crate) fn optional_long(self, name: &str) -> Result<Option<i64>, ConfigError> {
        Ok(match self.value(name)? {
            Some(Value::Short(v)) => Some(i64::from(v)),
            Some(Value::Int(v)) => Some(i64::from(v)),
            Some(Value::Long(v)) => Some(v),
            _ => None,
        })
    }

    pub(crate) fn long(self, name: &str) -> Result<i64, ConfigError> {
        self.optional_long(name)?
            .ok_or_else(|| ConfigError::invalid(name, "null", "Value must be non-null"))
    }

    pub(crate) fn int(self, name: &str) -> Result<i32, ConfigError> {
        let value = self.long(name)?;
        i32::try_from(value)
            .map_err(|_| ConfigError::invalid(name, value.to_string(), "Not a number of type INT"))
    }

    pub(crate) fn short(self, name: &str) -> Result<i16, ConfigError> {
        let value = self.long(name)?;
        let invalid =
            |_| ConfigError::invalid(name, value.to_string(), "Not a number of type SHORT");
        i16::try_from(value).map_err(invalid)
    }

    /// A non-negative number. Negative values become 0.
    pub(crate) fn count(self, name: &str) -> Result<u32, ConfigError> {
        Ok(u32::try_from(self.long(name)?.max(0)).unwrap_or(u32::MAX))
    }

    /// Like `count`, but a per-listener override takes precedence (KIP-402).
    pub(crate) fn listener_count(self, listener: &str, name: &str) -> Result<u32, ConfigError> {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        Ok(match self.value_with_prefixes(&[prefix], name)? {
            Some(Value::Int(count)) => u32::try_from(count).unwrap_or_default(),
            _ => self.count(name)?,
        })
    }

    pub(crate) fn bytes(self, name: &str) -> Result<ByteSize, ConfigError> {
        Ok(ByteSize(self.long(name)?.max(0).unsigned_abs()))
    }

    /// A limit in bytes. A negative number means no limit.
    pub(crate) fn bytes_limit(self, name: &str) -> Result<Option<ByteSize>, ConfigError> {
        let value = self.long(name)?;
        Ok((value >= 0).then(|| ByteSize(value.unsigned_abs())))
    }

    pub(crate) fn millis(self, name: &str) -> Result<Duration, ConfigError> {
        Ok(Duration::from_millis(self.long(name)?.max(0).unsigned_abs()))
    }

    /// A time limit. A negative number or `i64::MAX` means no limit.
    pub(crate) fn millis_limit(self, name: &str) -> Result<Option<Duration>, ConfigError> {
        Ok(millis_limit(self.long(name)?))
    }

    pub(crate) fn boolean(self, name: &str) -> Result<bool, ConfigError> {
        Ok(matches!(self.required(name)?, Value::Boolean(true)))
    }

    pub(crate) fn double(self, name: &str) -> Result<f64, ConfigError> {
        Ok(self.required(name)?.number().unwrap_or_default())
    }

    pub(crate) fn optional_text(self, name: &str) -> Result<Option<String>, ConfigError> {
        Ok(self.value(name)?.map(|value| value.text()))
    }

    pub(crate) fn text(self, name: &str) -> Result<String, ConfigError> {
        Ok(self.required(name)?.text())
    }

    pub(crate) fn list(self, name: &str) -> Result<Vec<String>, ConfigError> {
        Ok(match self.value(name)? {
            Some(Value::List(items)) => items,
            _ => Vec::new(),
        })
    }
}

/// Converts milliseconds to a time limit. A negative number or `i64::MAX` means no limit.
pub(crate) fn millis_limit(value: i64) -> Option<Duration> {
    (value >= 0 && value != i64::MAX).then(|| Duration::from_millis(value.unsigned_abs()))
}
