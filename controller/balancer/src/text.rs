//! Formats counts, lists, durations and shell arguments for messages.

use crate::cluster::{BrokerId, Millis};

pub(crate) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

pub(crate) fn join(ids: &[BrokerId], separator: &str) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

pub(crate) fn brokers(ids: &[BrokerId]) -> String {
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, join(ids, ", "))
}

pub(crate) fn duration(millis: Millis) -> String {
    match millis.div_ceil(1_000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// The last argument of a command, such that neither a shell nor the flag parser interprets it.
#[must_use]
pub fn quote_last_argument(text: &str) -> String {
    let separator = if text.starts_with('-') { "-- " } else { "" };
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c)) {
        return format!("{separator}{text}");
    }
    format!("{separator}'{}'", text.replace('\'', r"'\''"))
}

pub(crate) fn missing_links(pairs: &[(i32, i32)]) -> String {
    let pairs = pairs.iter().map(|(one, other)| format!("between nodes {one} and {other}"));
    format!("there is no connection {}", Vec::from_iter(pairs).join(", or "))
}
