//! Converts between Unix time and UTC dates, for certificates and for display. It does not read the clock.

const DAY_SECS: i64 = 86_400;
/// Days from 1 March of year 0 to 1 January 1970.
const EPOCH_DAYS: i64 = 719_468;
/// Days in 400 years.
const ERA_DAYS: i64 = 146_097;

/// Converts a date to days since the Unix epoch. The calculation starts years in March, so that the leap day
/// comes last.
pub(crate) fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    year * 365 + year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400) + day_of_year
        - EPOCH_DAYS
}

/// Formats Unix seconds as `2026-12-21T09:00:00Z`.
#[must_use]
pub fn format_utc_seconds(seconds: i64) -> String {
    format!("{}Z", format_date_time(seconds))
}

/// Formats Unix milliseconds as `2026-12-21T09:00:00.123Z`.
#[must_use]
pub fn format_utc_millis(millis: i64) -> String {
    format!("{}.{:03}Z", format_date_time(millis.div_euclid(1_000)), millis.rem_euclid(1_000))
}

fn format_date_time(seconds: i64) -> String {
    let (days, second_of_day) = (seconds.div_euclid(DAY_SECS), seconds.rem_euclid(DAY_SECS));
    let days = days.saturating_add(EPOCH_DAYS);
    let (era, day_of_era) = (days.div_euclid(ERA_DAYS), days.rem_euclid(ERA_DAYS));
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    let year = year + era * 400 + i64::from(month <= 2);
    let (hour, minute, second) =
        (second_of_day / 3_600, second_of_day / 60 % 60, second_of_day % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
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
        assert_eq!(
            format_utc_seconds(days_since_1970(2024, 2, 29) * DAY_SECS),
            "2024-02-29T00:00:00Z"
        );
        assert!(
            format_utc_seconds(i64::MAX).ends_with('Z')
                && format_utc_seconds(i64::MIN).ends_with('Z')
        );
    }
}
