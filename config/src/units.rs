//! Parses amounts with units, such as `7d` or `1GiB`, for configs, the CLI and test controls. Also defines
//! [`ByteSize`]. `1MB` is 1,000,000 in [`to_plain_number`], and 1,048,576 in [`parse_bytes`].
//!
//! Units are accepted in files, in the environment and on the command line. They are converted on loading, so
//! the protocol and the typed structs only see plain numbers. Values received over the protocol are not
//! converted, because Kafka rejects units there.

use std::fmt;
use std::time::Duration;

use crate::catalog;
use crate::key::{ConfigKey, Scope};
use crate::value::Kind;

/// A number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ByteSize(pub u64);

impl ByteSize {
    /// The number of bytes.
    pub const fn bytes(self) -> u64 {
        self.0
    }

    /// The number of bytes, saturating at `usize::MAX`.
    pub fn to_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The unit of a key's value, derived from the key's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
    Bytes,
    /// A number without a unit, or a non-numeric value.
    Plain,
}

impl Unit {
    /// Kafka's time keys end in their unit. Byte keys contain `bytes` or name a buffer size or a throttle.
    pub fn for_key(key: &ConfigKey) -> Self {
        if !matches!(key.kind, Kind::Short | Kind::Int | Kind::Long | Kind::Double) {
            return Self::Plain;
        }
        let last = key.name.rsplit('.').next().unwrap_or_default();
        match last {
            "ms" | "millis" => Self::Milliseconds,
            _ if key.name.contains("bytes") => Self::Bytes,
            "rate" if key.name.contains("throttled") => Self::Bytes,
            "seconds" | "secs" => Self::Seconds,
            "minutes" => Self::Minutes,
            "hours" => Self::Hours,
            "size" if key.name.contains("buffer") || key.name.contains("receive") => Self::Bytes,
            _ => Self::Plain,
        }
    }

    /// The size of this unit in the base unit (milliseconds or bytes).
    const fn scale(self) -> i128 {
        match self {
            Self::Milliseconds | Self::Bytes | Self::Plain => 1,
            Self::Seconds => 1_000,
            Self::Minutes => 60_000,
            Self::Hours => 3_600_000,
        }
    }
}

/// Converts an amount with a unit to a plain number in the key's unit. Other strings are returned unchanged.
///
/// # Errors
/// The unit does not apply to the key, or the amount is not a whole number in the key's unit.
pub fn to_plain_number(key: &ConfigKey, text: &str) -> Result<String, String> {
    let trimmed = text.trim();
    let (number, suffix) = split_amount(trimmed);
    let unit = Unit::for_key(key);
    let starts_as_word = suffix.starts_with(|c: char| c.is_ascii_alphabetic());
    let is_whole = !number.is_empty() && !number.contains('.');
    if !is_whole || !starts_as_word || unit == Unit::Plain || is_exponent(key, suffix) {
        return Ok(text.to_owned());
    }
    let factor = match unit {
        Unit::Bytes => config_byte_factor(suffix),
        _ => config_time_factor(suffix),
    };
    let Some(factor) = factor else {
        return Err(format!("`{suffix}` is not a unit of {}; {}", key.name, known_units(unit)));
    };
    let amount = number.parse::<i64>().ok().and_then(|n| i128::from(n).checked_mul(factor.into()));
    let Some(amount) = amount else { return Err(format!("{trimmed} is too large a number")) };
    if amount % unit.scale() != 0 {
        return Err(format!("{trimmed} is not a whole number of {unit:?}").to_lowercase());
    }
    Ok((amount / unit.scale()).to_string())
}

/// As [`to_plain_number`], for a setting that a tool is about to send to the cluster. Unknown keys and text
/// that is no amount are passed on, so that the cluster rejects them with its own message.
///
/// # Errors
/// As [`to_plain_number`]; the message names the setting.
pub fn expand_setting(scope: Scope, key: &str, value: String) -> Result<String, String> {
    let known =
        if scope == Scope::Broker { catalog::broker_key(key) } else { catalog::lookup(scope, key) };
    match known.filter(|_| value.trim().starts_with(|first: char| first.is_ascii_digit())) {
        Some(known) => {
            to_plain_number(known, &value).map_err(|message| format!("{key}={value}: {message}"))
        }
        None => Ok(value),
    }
}

/// Whether the suffix is the exponent of a Java double, as in `1E308`, and so not a unit.
fn is_exponent(key: &ConfigKey, suffix: &str) -> bool {
    key.kind == Kind::Double
        && suffix.strip_prefix(['e', 'E']).is_some_and(|rest| {
            rest.starts_with(|c: char| c.is_ascii_digit() || c == '-' || c == '+')
        })
}

fn known_units(unit: Unit) -> &'static str {
    match unit {
        Unit::Bytes => "use B, KiB, MiB, GiB, TiB or kB, MB, GB, TB",
        _ => "use ms, s, m, h, d or w",
    }
}

/// Splits `1.5 MiB` into the number and the rest.
fn split_amount(text: &str) -> (&str, &str) {
    let text = text.trim();
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    (&text[..text.len() - rest.len()], rest.trim())
}

/// Each unit's symbol, the words that configs also accept, and its milliseconds.
const TIME_UNITS: [(&str, &[&str], u64); 6] = [
    ("ms", &[], 1),
    ("s", &["sec", "secs"], 1_000),
    ("m", &["min", "mins"], 60_000),
    ("h", &["hour", "hours"], 3_600_000),
    ("d", &["day", "days"], 86_400_000),
    ("w", &["week", "weeks"], 604_800_000),
];

fn time_factor(suffix: &str) -> Option<u64> {
    TIME_UNITS.iter().find(|(symbol, ..)| *symbol == suffix).map(|(.., millis)| *millis)
}

fn config_time_factor(suffix: &str) -> Option<u64> {
    let by_word = TIME_UNITS.iter().find(|(_, words, _)| words.contains(&suffix));
    time_factor(by_word.map_or(suffix, |(symbol, ..)| symbol))
}

fn binary_factor(suffix: &str) -> Option<u64> {
    Some(match suffix.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" | "kib" => 1 << 10,
        "m" | "mb" | "mib" => 1 << 20,
        "g" | "gb" | "gib" => 1 << 30,
        "t" | "tb" | "tib" => 1 << 40,
        _ => return None,
    })
}

fn config_byte_factor(suffix: &str) -> Option<u64> {
    match suffix {
        "kB" | "KB" | "MB" | "GB" | "TB" => Some(1_000_u64.pow(binary_factor(suffix)?.ilog(1024))),
        "B" | "b" | "KiB" | "K" | "k" | "MiB" | "M" | "GiB" | "G" | "TiB" | "T" => {
            binary_factor(suffix)
        }
        _ => None,
    }
}

/// Parses a duration in whole units: `250ms`, `3m20s`, `2w`.
pub fn parse_duration(mut text: &str) -> Option<Duration> {
    let mut total = 0_u64;
    loop {
        let (number, rest) = split_amount(text);
        text = rest.trim_start_matches(|c: char| c.is_ascii_alphabetic());
        let factor = time_factor(rest.strip_suffix(text)?)?;
        total = total.checked_add(factor.checked_mul(number.parse().ok()?)?)?;
        if text.is_empty() {
            return Some(Duration::from_millis(total));
        }
    }
}

/// Parses a duration in one unit, which may have a fraction: `1.5s`.
pub fn parse_fractional_duration(text: &str) -> Option<Duration> {
    let (number, unit) = split_amount(text);
    let unit = Duration::from_millis(time_factor(unit)?);
    Duration::try_from_secs_f64(unit.as_secs_f64() * number.parse::<f64>().ok()?).ok()
}

/// Parses a size: `1048576`, `1MiB`, `64k`. All units are powers of 1024.
pub fn parse_bytes(text: &str) -> Option<i64> {
    let (number, unit) = split_amount(text);
    binary_factor(unit)?.checked_mul(number.parse().ok()?)?.try_into().ok()
}

/// Like [`parse_bytes`], but with a fraction: `1.5 MiB`.
pub fn parse_fractional_bytes(text: &str) -> Option<f64> {
    let (number, unit) = split_amount(text);
    Some(number.parse::<f64>().ok()? * binary_factor(unit)? as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog;
    use crate::key::Scope;

    fn check(name: &str, text: &str) -> Result<String, String> {
        to_plain_number(catalog::lookup(Scope::Broker, name).unwrap(), text)
    }

    #[test]
    fn amounts_are_converted_to_the_keys_unit() {
        for (name, text, expected) in [
            ("log.retention.ms", "7d", "604800000"),
            ("log.retention.hours", "7d", "168"),
            ("log.retention.minutes", "1h", "60"),
            ("log.segment.bytes", "1GiB", "1073741824"),
            ("log.segment.bytes", "1 MB", "1000000"),
            ("log.cleaner.dedupe.buffer.size", "128MiB", "134217728"),
            ("log.cleaner.io.max.bytes.per.second", "1E6", "1E6"),
            ("log.cleaner.io.max.bytes.per.second", "1MiB", "1048576"),
            ("log.retention.ms", "-1", "-1"),
            ("log.retention.ms", "x", "x"),
            ("num.partitions", "3x", "3x"),
            ("broker.rack", "7d", "7d"),
        ] {
            assert_eq!(check(name, text).as_deref(), Ok(expected), "{name} {text}");
        }
    }

    #[test]
    fn a_wrong_unit_error_lists_the_valid_units() {
        for (name, text, expected) in [
            ("log.retention.hours", "90m", "90m is not a whole number of hours"),
            (
                "log.segment.bytes",
                "7d",
                "`d` is not a unit of log.segment.bytes; use B, KiB, MiB, GiB, TiB or kB, MB, GB, TB",
            ),
            ("log.roll.ms", "1y", "`y` is not a unit of log.roll.ms; use ms, s, m, h, d or w"),
            ("log.roll.ms", "99999999999999999999d", "99999999999999999999d is too large a number"),
        ] {
            assert_eq!(check(name, text), Err(expected.to_owned()));
        }
    }
}
