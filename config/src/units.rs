//! Converts config values with units, such as `7d` or `1GiB`, to the plain number that Kafka's key expects.
//! Also defines [`ByteSize`].
//!
//! Units are accepted in files, in the environment and on the command line. They are converted on loading, so
//! the protocol and the typed structs only see plain numbers. Values received over the protocol are not
//! converted, because Kafka rejects units there.

use std::fmt;

use crate::key::ConfigKey;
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
    let digits = trimmed.len() - trimmed.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, suffix) = trimmed.split_at(digits);
    let suffix = suffix.trim();
    let unit = Unit::for_key(key);
    let starts_as_word = suffix.starts_with(|c: char| c.is_ascii_alphabetic());
    if number.is_empty() || !starts_as_word || unit == Unit::Plain || is_exponent(key, suffix) {
        return Ok(text.to_owned());
    }
    let factor = match unit {
        Unit::Bytes => byte_factor(suffix),
        _ => time_factor(suffix),
    };
    let Some(factor) = factor else {
        return Err(format!("`{suffix}` is not a unit of {}; {}", key.name, known_units(unit)));
    };
    let amount = number.parse::<i64>().ok().and_then(|n| i128::from(n).checked_mul(factor));
    let Some(amount) = amount else { return Err(format!("{trimmed} is too large a number")) };
    if amount % unit.scale() != 0 {
        return Err(format!("{trimmed} is not a whole number of {unit:?}").to_lowercase());
    }
    Ok((amount / unit.scale()).to_string())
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

fn time_factor(suffix: &str) -> Option<i128> {
    Some(match suffix {
        "ms" => 1,
        "s" | "sec" | "secs" => 1_000,
        "m" | "min" | "mins" => 60_000,
        "h" | "hour" | "hours" => 3_600_000,
        "d" | "day" | "days" => 86_400_000,
        "w" | "week" | "weeks" => 604_800_000,
        _ => return None,
    })
}

fn byte_factor(suffix: &str) -> Option<i128> {
    Some(match suffix {
        "B" | "b" => 1,
        "kB" | "KB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "TB" => 1_000_000_000_000,
        "KiB" | "K" | "k" => 1 << 10,
        "MiB" | "M" => 1 << 20,
        "GiB" | "G" => 1 << 30,
        "TiB" | "T" => 1 << 40,
        _ => return None,
    })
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
