//! Formats Unix time as UTC dates. A time beyond the calendar's range is shown as the end of the range.

use jiff::SignedDuration;
use jiff::civil::DateTime;

/// Formats Unix seconds as `2026-12-21T09:00:00Z`.
#[must_use]
pub fn format_utc_seconds(seconds: i64) -> String {
    format!("{:.0}Z", date_time(SignedDuration::from_secs(seconds)))
}

/// Formats Unix milliseconds as `2026-12-21T09:00:00.123Z`.
#[must_use]
pub fn format_utc_millis(millis: i64) -> String {
    format!("{:.3}Z", date_time(SignedDuration::from_millis(millis)))
}

/// Not a `Timestamp`, which ends before 9999-12-31, the date of certificates that never expire.
fn date_time(since_1970: SignedDuration) -> DateTime {
    DateTime::constant(1970, 1, 1, 0, 0, 0, 0).saturating_add(since_1970)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_convert_to_calendar_dates() {
        for (at, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_825_600_000, "2000-02-29T12:00:00.000Z"),
            (1_704_067_199_999, "2023-12-31T23:59:59.999Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(format_utc_millis(at), text);
        }
        assert_eq!(format_utc_seconds(1_766_307_600), "2025-12-21T09:00:00Z");
        assert_eq!(format_utc_seconds(253_402_300_799), "9999-12-31T23:59:59Z");
        assert!(
            format_utc_seconds(i64::MAX).ends_with('Z')
                && format_utc_seconds(i64::MIN).ends_with('Z')
        );
    }
}
