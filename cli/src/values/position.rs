//! Parses log positions (`start`, `end`, `N`, `+N`, `-N`, `@TIME`) and ranges of them.

use jiff::tz::TimeZone;
pub(crate) use ottla_client::position::{Bounds, Position};

use crate::values::units::{local_time, parse_time};

/// A range of positions with an exclusive end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PositionRange {
    pub(crate) from: Option<Position>,
    pub(crate) to: Option<Position>,
}

/// The current time and time zone, for parsing relative and local times.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    pub(crate) now_ms: i64,
    pub(crate) zone: TimeZone,
}

impl Clock {
    #[must_use]
    pub(crate) fn system() -> Self {
        let zone = TimeZone::system();
        // Use UTC if no time zone is configured, as in most containers. An unrecognized name in TZ does not
        // fall back to UTC.
        let is_set = std::env::var_os("TZ").is_some_and(|name| !name.is_empty());
        let zone = if zone.is_unknown() && !is_set { TimeZone::UTC } else { zone };
        Self { now_ms: jiff::Timestamp::now().as_millisecond(), zone }
    }
}

/// Parses a time into epoch milliseconds. Uses the clock's time zone if the text has none.
///
/// # Errors
/// Returns a message that lists the accepted formats.
pub(crate) fn parse_timestamp(text: &str, clock: &Clock) -> Result<i64, String> {
    check_epoch_number(text)?;
    parse_time(text, clock.now_ms, &clock.zone).ok_or_else(|| {
        if parse_time(text, clock.now_ms, &TimeZone::UTC).is_some() {
            return format!(
                "\"{text}\": the time zone in TZ is unknown; add a UTC offset, as in \
                 2026-12-20T09:00+01:00"
            );
        }
        format!(
            "\"{text}\" is not a valid time: use RFC 3339, a date, epoch seconds or \
             milliseconds, or a relative time such as -1h"
        )
    })
}

/// Refuses a number that would be read as a time decades away from the one that it plainly means.
fn check_epoch_number(text: &str) -> Result<(), String> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(());
    }
    let date = text.get(..8).and_then(|digits| digits.parse::<jiff::civil::Date>().ok());
    match (text.len(), date.filter(|date| (2000..2100).contains(&date.year()))) {
        (8 | 12 | 14, Some(date)) => Err(format!(
            "\"{text}\" would count from 1970: write a date with hyphens, as in {date}"
        )),
        (16 | 19, _) if text.starts_with('1') => {
            Err(format!("\"{text}\" is too large for milliseconds: write {}", &text[..13]))
        }
        _ => Ok(()),
    }
}

/// Whether a number is more likely an epoch time than an offset that a partition has not reached.
pub(crate) const fn may_be_time(number: i64) -> bool {
    matches!(number, 1_000_000_000..=4_000_000_000 | 1_000_000_000_000..=4_000_000_000_000)
}

/// Whether a time is too late to mean the end of today, or now in another time zone.
pub(crate) const fn is_far_ahead(time: i64, now_ms: i64) -> bool {
    time > now_ms + 48 * 3_600_000
}

/// Parses a position.
///
/// # Errors
/// Returns a message that lists the accepted formats.
pub(crate) fn parse_position(text: &str, clock: &Clock) -> Result<Position, String> {
    let invalid = || {
        format!(
            "\"{text}\" is not a valid log position: use start, end, an offset, +N (after \
                 the start), -N (before the end) or @TIME"
        )
    };
    let number = |digits: &str| digits.parse::<i64>().ok().filter(|n| *n >= 0);
    match text {
        "start" | "earliest" | "oldest" | "beginning" => return Ok(Position::Start),
        "end" | "latest" | "newest" => return Ok(Position::End),
        _ => {}
    }
    if let Some(time) = text.strip_prefix('@') {
        return parse_timestamp(time, clock).map(Position::Time);
    }
    match text.split_at_checked(2) {
        Some(("s@", time)) => return Err(format!("write kcat's {text} as @{time}")),
        Some(("e@", time)) => return Err(format!("write kcat's {text} as ..@{time}")),
        _ if text == "stored" => return Err("for the stored offsets, use --group".to_owned()),
        _ => {}
    }
    let position = if let Some(digits) = text.strip_prefix('+') {
        number(digits).map(Position::AfterStart)
    } else if let Some(digits) = text.strip_prefix('-') {
        number(digits).map(Position::BeforeEnd)
    } else {
        number(text).map(Position::Offset)
    };
    position.ok_or_else(invalid)
}

/// Describes a time position for a command's plan. The text includes the UTC offset, so that the user
/// sees which time zone was used.
#[must_use]
pub(crate) fn describe_time(position: Position, clock: &Clock) -> Option<String> {
    let timestamp = local_time(position.time()?, &clock.zone);
    Some(format!("the first records at or after {timestamp}"))
}

impl PositionRange {
    /// Parses `A`, `A..`, `..B`, `A..B`, or rpk's `A:B`.
    ///
    /// # Errors
    /// Returns a message that lists the accepted formats.
    pub(crate) fn parse(text: &str, clock: &Clock) -> Result<Self, String> {
        let range = Self::parse_sides(text, clock)?;
        match (range.from, range.to) {
            (Some(Position::Offset(from)), Some(Position::Offset(to)))
            | (Some(Position::Time(from)), Some(Position::Time(to)))
                if to < from =>
            {
                Err(format!("the range \"{text}\" ends before it starts"))
            }
            _ => Ok(range),
        }
    }

    fn parse_sides(text: &str, clock: &Clock) -> Result<Self, String> {
        let side = |part: &str| match part {
            "" => Ok(None),
            part => parse_position(part, clock).map(Some),
        };
        if let Some((from, to)) = text.split_once("..") {
            return Ok(Self { from: side(from)?, to: side(to)? });
        }
        let error = match parse_position(text, clock) {
            Ok(from) => return Ok(Self { from: Some(from), to: None }),
            Err(error) => error,
        };
        // Times contain colons too, so use the first split that gives two valid positions.
        let splits = text.match_indices(':').filter_map(|(at, _)| {
            let (from, end) = (side(&text[..at]).ok()?, &text[at + 1..]);
            let as_time = || Some(Position::Time(parse_timestamp(end, clock).ok()?));
            // In rpk's `@A:B`, both are times.
            let to = match (from, side(end)) {
                (Some(Position::Time(_)), Err(_)) => Some(as_time()?),
                (Some(Position::Time(_)), Ok(Some(Position::Offset(to)))) if may_be_time(to) => {
                    as_time()
                }
                (_, to) => to.ok()?,
            };
            (from.is_some() || to.is_some()).then_some(Self { from, to })
        });
        splits.into_iter().next().ok_or(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    fn clock() -> Clock {
        Clock { now_ms: NOW, zone: TimeZone::UTC }
    }

    #[test]
    fn positions_parse() {
        for (text, expected) in [
            ("start", Position::Start),
            ("latest", Position::End),
            ("12", Position::Offset(12)),
            ("+5", Position::AfterStart(5)),
            ("-5", Position::BeforeEnd(5)),
            ("@-1h", Position::Time(NOW - 3_600_000)),
            ("@2023-11-14T22:13:20Z", Position::Time(NOW)),
        ] {
            assert_eq!(parse_position(text, &clock()), Ok(expected));
        }
        for invalid in
            ["", "x", "--1", "+-1", "@tomorrow", "1.5", "@20270101", "@1700000000000000000"]
        {
            assert!(parse_position(invalid, &clock()).is_err(), "{invalid}");
        }
    }

    #[test]
    fn ranges_parse() {
        let range = |from, to| Ok(PositionRange { from, to });
        let parse = |text: &str| PositionRange::parse(text, &clock());
        assert_eq!(parse("5"), range(Some(Position::Offset(5)), None));
        assert_eq!(parse("5..9"), range(Some(Position::Offset(5)), Some(Position::Offset(9))));
        assert_eq!(parse("..9"), range(None, Some(Position::Offset(9))));
        assert_eq!(parse("start:end"), range(Some(Position::Start), Some(Position::End)));
        assert_eq!(
            parse("@2023-11-14T22:13:20Z:end"),
            range(Some(Position::Time(NOW)), Some(Position::End))
        );
        let times = |from, to| range(Some(Position::Time(from)), Some(Position::Time(to)));
        assert_eq!(parse("@1700000000:1700000060"), times(NOW, NOW + 60_000));
        assert_eq!(parse("@-2m:-1m"), times(NOW - 120_000, NOW - 60_000));
        assert_eq!(parse("@2023-11-14T22:13:20Z:2023-11-14T22:14:20Z"), times(NOW, NOW + 60_000));
        assert_eq!(
            parse("@now:500"),
            range(Some(Position::Time(NOW)), Some(Position::Offset(500)))
        );
        assert!(parse("9..5").is_err() && parse("@now..@-1h").is_err());
        assert!(parse("a..b").is_err());
        assert!(parse(":").is_err());
    }

    #[test]
    fn resolution_stays_within_the_log() {
        let bounds = Bounds { start: 10, end: 20, at_time: None };
        for (position, expected) in [
            (Position::Start, 10),
            (Position::End, 20),
            (Position::Offset(5), 10),
            (Position::AfterStart(3), 13),
            (Position::BeforeEnd(4), 16),
            (Position::BeforeEnd(400), 10),
            (Position::Time(1), 20),
        ] {
            assert_eq!(position.resolve(bounds), expected, "{position:?}");
        }
        let found = Bounds { at_time: Some(12), ..bounds };
        assert_eq!(Position::Time(1).resolve(found), 12);
    }
}
