//! Parses the durations in test controls: `250ms`, `30s`, `8d`, or a number of milliseconds. Dates are not
//! supported.

use std::time::Duration;

use serde::{Deserialize, Deserializer, de};

const UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// A duration in JSON: a string with a unit, or a number of milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonDuration(pub Duration);

/// Parses a duration such as `1.5s`. Returns `None` if the text is invalid.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (number, unit) = text.split_at(end);
    let (_, millis) = UNITS.into_iter().find(|(name, _)| *name == unit.trim())?;
    let millis = Duration::from_millis(millis);
    let number: f64 = number.parse().ok()?;
    Duration::try_from_secs_f64(millis.as_secs_f64() * number).ok()
}

impl<'de> Deserialize<'de> for JsonDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Written {
            Millis(u64),
            Text(String),
        }
        match Written::deserialize(deserializer)? {
            Written::Millis(millis) => Ok(Self(Duration::from_millis(millis))),
            Written::Text(text) => parse(&text).map(Self).ok_or_else(|| {
                de::Error::custom(format!("invalid duration {text:?}: write 250ms, 30s or 8d"))
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        for (text, millis) in
            [("250ms", 250), ("1.5s", 1_500), ("8d", 691_200_000), (" 2 m", 120_000)]
        {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "8", "d", "1 week", "-1s", "1..2s"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
