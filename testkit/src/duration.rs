//! Parses the durations in test controls: `250ms`, `30s`, `8d`, or a number of milliseconds. Dates are not
//! supported.

use std::time::Duration;

pub use ottla_config::units::parse_fractional_duration as parse;
use serde::{Deserialize, Deserializer, de};

/// A duration in JSON: a string with a unit, or a number of milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonDuration(pub Duration);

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
