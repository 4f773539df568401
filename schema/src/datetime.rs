//! Prints and parses RFC 3339 dates, times and timestamps in the years 1 to 9999.

const SECONDS_PER_DAY: i64 = 86_400;
pub(crate) const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// 0001-01-01 and 9999-12-31, in days since 1970-01-01.
const FIRST_DAY: i64 = -719_162;
const LAST_DAY: i64 = 2_932_896;

/// Prints `2024-02-29T12:30:00.250Z`, with 0, 3, 6 or 9 fractional digits. `None` if it is out of range.
pub(crate) fn format_timestamp(seconds: i64, nanos: u32) -> Option<String> {
    Some(format_local_timestamp(seconds, nanos)? + "Z")
}

/// Prints a timestamp without a time zone.
pub(crate) fn format_local_timestamp(seconds: i64, nanos: u32) -> Option<String> {
    let date = format_date(seconds.div_euclid(SECONDS_PER_DAY))?;
    let time = format_time(seconds.rem_euclid(SECONDS_PER_DAY), nanos)?;
    Some(format!("{date}T{time}"))
}

/// Prints days since 1970-01-01.
pub(crate) fn format_date(days: i64) -> Option<String> {
    if !(FIRST_DAY..=LAST_DAY).contains(&days) {
        return None;
    }
    let earliest_year = 1 + (days - FIRST_DAY) / 366;
    let year = (earliest_year..=9999).find(|year| first_day_of_year(year + 1) > days)?;
    let (mut month, mut day) = (1, days - first_day_of_year(year) + 1);
    while day > days_in_month(year, month) {
        day -= days_in_month(year, month);
        month += 1;
    }
    Some(format!("{year:04}-{month:02}-{day:02}"))
}

/// Prints the time since midnight.
pub(crate) fn format_time(seconds: i64, nanos: u32) -> Option<String> {
    if !(0..SECONDS_PER_DAY).contains(&seconds) || nanos >= NANOS_PER_SECOND {
        return None;
    }
    let fraction = format!(".{nanos:09}");
    let fraction = fraction.trim_end_matches("000").trim_end_matches('.');
    Some(format!("{:02}:{:02}:{:02}{fraction}", seconds / 3600, seconds / 60 % 60, seconds % 60))
}

pub(crate) fn total_nanos(seconds: i64, nanos: i64) -> i128 {
    i128::from(seconds) * i128::from(NANOS_PER_SECOND) + i128::from(nanos)
}

/// Whether RFC 3339 can express the time.
pub(crate) fn is_in_range(seconds: i64) -> bool {
    (FIRST_DAY..=LAST_DAY).contains(&seconds.div_euclid(SECONDS_PER_DAY))
}

/// Parses a timestamp that ends with `Z` or an offset into seconds since the Unix epoch and nanoseconds.
pub fn parse_timestamp(text: &str) -> Option<(i64, u32)> {
    if let Some(utc) = text.strip_suffix(['Z', 'z']) {
        return parse_local_timestamp(utc);
    }
    let (local, zone) = text.split_at(text.rfind(['+', '-'])?);
    let offset = parse_hours_and_minutes(&zone[1..])?;
    let (seconds, nanos) = parse_local_timestamp(local)?;
    let seconds = if zone.starts_with('+') { seconds - offset } else { seconds + offset };
    is_in_range(seconds).then_some((seconds, nanos))
}

/// Like [`parse_timestamp`], for a text without a time zone.
pub fn parse_local_timestamp(text: &str) -> Option<(i64, u32)> {
    let (date, time) = text.split_once(['T', 't', ' '])?;
    let (seconds, nanos) = parse_time(time)?;
    Some((parse_date(date)? * SECONDS_PER_DAY + seconds, nanos))
}

/// Parses a date into days since 1970-01-01.
pub fn parse_date(text: &str) -> Option<i64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let year = parse_digits(year, 4).filter(|year| *year > 0)?;
    let month = parse_digits(month, 2).filter(|month| (1..=12).contains(month))?;
    let day = parse_digits(day, 2).filter(|day| (1..=days_in_month(year, month)).contains(day))?;
    let earlier_months: i64 = (1..month).map(|month| days_in_month(year, month)).sum();
    Some(first_day_of_year(year) + earlier_months + day - 1)
}

pub(crate) fn parse_time(text: &str) -> Option<(i64, u32)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let scale = 10_i64.pow(9_usize.checked_sub(fraction.len())? as u32);
    let nanos = parse_digits(fraction, fraction.len())? * scale;
    let (hours_and_minutes, seconds) = whole.rsplit_once(':')?;
    let seconds = parse_digits(seconds, 2).filter(|seconds| *seconds < 60)?;
    Some((parse_hours_and_minutes(hours_and_minutes)? + seconds, nanos as u32))
}

/// Parses `HH:MM` into seconds.
fn parse_hours_and_minutes(text: &str) -> Option<i64> {
    let (hours, minutes) = text.split_once(':')?;
    let (hours, minutes) = (parse_digits(hours, 2)?, parse_digits(minutes, 2)?);
    (hours < 24 && minutes < 60).then_some(hours * 3600 + minutes * 60)
}

fn parse_digits(text: &str, count: usize) -> Option<i64> {
    let is_digits = text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_digits)
}

fn first_day_of_year(year: i64) -> i64 {
    let years = year - 1;
    FIRST_DAY + 365 * years + years / 4 - years / 100 + years / 400
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_print_and_parse() {
        for (seconds, nanos, text) in [
            (0, 0, "1970-01-01T00:00:00Z"),
            (-1, 500_000_000, "1969-12-31T23:59:59.500Z"),
            (951_782_400, 1_000, "2000-02-29T00:00:00.000001Z"),
            (-62_135_596_800, 0, "0001-01-01T00:00:00Z"),
            (253_402_300_799, 999_999_990, "9999-12-31T23:59:59.999999990Z"),
        ] {
            assert_eq!(format_timestamp(seconds, nanos).unwrap(), text);
            assert_eq!(parse_timestamp(text), Some((seconds, nanos)));
        }
        assert_eq!(parse_timestamp("1970-01-01 01:30:00.5+01:30"), Some((0, 500_000_000)));
        assert_eq!(parse_timestamp("1970-01-01T00:00:00-01:00"), Some((3600, 0)));
    }

    #[test]
    fn dates_round_trip() {
        for days in (FIRST_DAY..=LAST_DAY).step_by(997).chain(0..1500) {
            assert_eq!(parse_date(&format_date(days).unwrap()), Some(days));
        }
    }

    #[test]
    fn invalid_timestamps_are_refused() {
        for seconds in [i64::MIN, -62_135_596_801, 253_402_300_800, i64::MAX] {
            assert_eq!(format_timestamp(seconds, 0), None);
        }
        assert_eq!(format_timestamp(0, NANOS_PER_SECOND), None);
        for text in [
            "é-",
            "1900-02-29T00:00:00Z",
            "2000-01-01T24:00:00Z",
            "2000-01-01T00:00:00",
            "2000-01-01T00:00:00.Z",
            "2000-01-01T00:00:00.0123456789Z",
            "0001-01-01T00:00:00+01:00",
        ] {
            assert_eq!(parse_timestamp(text), None, "{text}");
        }
    }
}
