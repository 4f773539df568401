//! Parses and formats byte sizes, durations and timestamps.
//!
//! The current time is an argument; this module reads no clock. Invariant: formatted values can be parsed
//! back, except sizes and durations with a decimal point.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
pub(crate) use ottla_config::units::{parse_bytes, parse_duration, parse_fractional_bytes};

const BYTE_UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// Formats a size, such as `1.2 GiB`. Sizes below 1 KiB are whole bytes.
#[must_use]
pub(crate) fn bytes(count: i64) -> String {
    let mut value = count as f64;
    let mut unit = 0;
    while value.abs() >= 1024.0 && unit < BYTE_UNITS.len() - 1 {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 {
        return format!("{count} B");
    }
    format!("{value:.1} {}", BYTE_UNITS[unit])
}

/// Formats a count with its noun: `1 topic`, `2 topics`.
#[must_use]
pub(crate) fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// Formats a duration with its two largest units: `3m20s`, `1.5s`, `250ms`.
#[must_use]
pub(crate) fn duration(span: Duration) -> String {
    let millis = span.as_millis();
    if millis < 1000 {
        return format!("{millis}ms");
    }
    if millis < 60_000 {
        let tenths = millis / 100;
        return if tenths.is_multiple_of(10) {
            format!("{}s", tenths / 10)
        } else {
            format!("{}.{}s", tenths / 10, tenths % 10)
        };
    }
    let seconds = millis / 1000;
    let (large, large_unit, small, small_unit) = match seconds {
        0..3600 => (seconds / 60, "m", seconds % 60, "s"),
        3600..86_400 => (seconds / 3600, "h", seconds % 3600 / 60, "m"),
        _ => (seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    };
    if small == 0 {
        format!("{large}{large_unit}")
    } else {
        format!("{large}{large_unit}{small}{small_unit}")
    }
}

/// A warning if [`parse_bytes`] reads the size's unit differently from topic and broker settings.
#[must_use]
pub(crate) fn ambiguous_size_warning(text: &str) -> Option<String> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let unit = unit.to_ascii_uppercase();
    let prefix =
        unit.strip_suffix('B').filter(|prefix| matches!(*prefix, "K" | "M" | "G" | "T"))?;
    Some(format!(
        "{text} is read as {number}{prefix}iB here, although {unit} is a power of 1000 in topic and \
         broker settings; write {prefix}iB or a number of bytes"
    ))
}

/// Formats a timestamp as RFC 3339 in UTC, or as `-` if it is negative (absent).
#[must_use]
pub(crate) fn time(epoch_ms: i64) -> String {
    if epoch_ms < 0 {
        return "-".to_owned();
    }
    match Timestamp::from_millisecond(epoch_ms) {
        Ok(timestamp) => format!("{timestamp:.3}"),
        Err(_) => epoch_ms.to_string(),
    }
}

/// Formats a timestamp in `zone`, with any milliseconds and the UTC offset: `2026-12-20T09:00:00+05:30`.
#[must_use]
pub(crate) fn local_time(epoch_ms: i64, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(epoch_ms) {
        Ok(timestamp) => {
            let format = if epoch_ms % 1000 == 0 {
                "%Y-%m-%dT%H:%M:%S%:z"
            } else {
                "%Y-%m-%dT%H:%M:%S%.3f%:z"
            };
            timestamp.to_zoned_datetime(zone.clone()).strftime(format).to_string()
        }
        Err(_) => epoch_ms.to_string(),
    }
}

/// Parses a timestamp: RFC 3339, a date or a date and time (in `zone`), epoch seconds or milliseconds, or a
/// duration before `now_ms` (`-1h`).
#[must_use]
pub(crate) fn parse_time(text: &str, now_ms: i64, zone: &TimeZone) -> Option<i64> {
    if let Some(span) = text.strip_prefix('-') {
        let span = parse_duration(span)?;
        return now_ms.checked_sub(i64::try_from(span.as_millis()).ok()?);
    }
    if let Ok(number) = text.parse::<i64>() {
        // Numbers below this limit are seconds, up to the year 5138. As milliseconds they would be in 1973 or
        // earlier.
        return if number < 100_000_000_000 { number.checked_mul(1000) } else { Some(number) };
    }
    if text == "now" {
        return Some(now_ms);
    }
    if let Ok(timestamp) = text.parse::<Timestamp>() {
        return Some(timestamp.as_millisecond());
    }
    let civil = text.parse::<jiff::civil::DateTime>().ok().filter(|_| !zone.is_unknown())?;
    let zoned = zone.to_zoned_datetime(civil).ok()?;
    Some(zoned.timestamp().as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_and_parsed() {
        for (millis, expected) in [
            (0, "0ms"),
            (250, "250ms"),
            (1500, "1.5s"),
            (30_000, "30s"),
            (200_000, "3m20s"),
            (3_600_000, "1h"),
            (90_000_000, "1d1h"),
        ] {
            let span = Duration::from_millis(millis);
            assert_eq!(duration(span), expected);
            if !expected.contains('.') {
                assert_eq!(parse_duration(expected), Some(span));
            }
        }
        for wrong in ["", "5", "h", "1x", "-1s", "99999999999999999999h"] {
            assert_eq!(parse_duration(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn bytes_have_binary_units() {
        assert_eq!(count(1, "topic"), "1 topic");
        assert_eq!(count(0, "topic"), "0 topics");
        assert_eq!(bytes(512), "512 B");
        assert_eq!(bytes(1_288_490_189), "1.2 GiB");
        assert_eq!(parse_bytes("1MiB"), Some(1 << 20));
        assert_eq!(parse_bytes("64 k"), Some(64 << 10));
        assert_eq!(parse_bytes("9223372036854775807k"), None);
        assert_eq!(parse_bytes("many"), None);
    }

    #[test]
    fn timestamps_parse_in_every_format() {
        let now = 1_700_000_000_000;
        let read = |text: &str| parse_time(text, now, &TimeZone::UTC);
        assert_eq!(read("2023-11-14T22:13:20Z"), Some(now));
        assert_eq!(read("2023-11-14T23:13:20+01:00"), Some(now));
        assert_eq!(read("2023-11-14"), Some(1_699_920_000_000));
        assert_eq!(read("1700000000"), Some(now));
        assert_eq!(read("1700000000000"), Some(now));
        assert_eq!(read("-1h"), Some(now - 3_600_000));
        assert_eq!(read("yesterday"), None);
        assert_eq!(time(now), "2023-11-14T22:13:20.000Z");
        assert_eq!(time(-1), "-");
    }

    #[test]
    fn a_local_time_keeps_its_milliseconds() {
        for text in ["2023-11-14T22:13:20+00:00", "2023-11-14T22:13:20.060+00:00"] {
            let parsed = parse_time(text, 0, &TimeZone::UTC).unwrap();
            assert_eq!(local_time(parsed, &TimeZone::UTC), text);
        }
    }
}
