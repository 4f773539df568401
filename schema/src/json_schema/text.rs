//! The text of a schema as Confluent's registry stores it, and excerpts of users' text for messages.

use crate::json::Json;

/// Rewrites every number as Java's `BigDecimal` prints it.
pub(super) fn normalize_numbers(json: &mut Json) {
    match json {
        Json::Number(text) => {
            if let Some(normalized) = big_decimal_text(text) {
                *text = normalized;
            }
        }
        Json::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Json::Object(members) => members.iter_mut().for_each(|(_, value)| normalize_numbers(value)),
        Json::Null | Json::Bool(_) | Json::String(_) => {}
    }
}

/// `None` if the exponent is beyond `BigDecimal`'s range.
fn big_decimal_text(text: &str) -> Option<String> {
    let unsigned = text.trim_start_matches('-');
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let scale = fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?);
    let digits = format!("{whole}{fraction}");
    let (sign, digits) = match digits.trim_start_matches('0') {
        "" => ("", "0"),
        digits => (&text[..text.len() - unsigned.len()], digits),
    };
    let exponent = digits.len() as i64 - 1 - scale;
    let with_point = |at| match digits.split_at(at) {
        (whole, "") => format!("{sign}{whole}"),
        (whole, fraction) => format!("{sign}{whole}.{fraction}"),
    };
    Some(if scale < 0 || exponent < -6 {
        format!("{}E{exponent:+}", with_point(1))
    } else if exponent < 0 {
        format!("{sign}0.{}{digits}", "0".repeat((-exponent - 1) as usize))
    } else {
        with_point(exponent as usize + 1)
    })
}

/// Sorts the members of every object as Java sorts strings: by UTF-16 code units.
pub(super) fn sort_members(json: &mut Json) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(sort_members),
        Json::Object(members) => {
            members.sort_unstable_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
            members.iter_mut().for_each(|(_, value)| sort_members(value));
        }
        _ => {}
    }
}

/// Truncates a text for a message.
pub(super) fn excerpt(text: &str) -> String {
    const BYTES_MAX: usize = 100;
    let (start, rest) = text.split_at(text.floor_char_boundary(BYTES_MAX));
    format!("{start}{}", if rest.is_empty() { "" } else { "..." })
}

/// The first few of a list of texts, for a message.
pub(super) fn excerpts<'a>(mut texts: impl Iterator<Item = &'a str>) -> String {
    const TEXTS_MAX: usize = 8;
    let mut shown: Vec<String> = texts.by_ref().take(TEXTS_MAX).map(excerpt).collect();
    shown.extend(texts.next().map(|_| "...".to_owned()));
    shown.join(", ")
}
