//! Reads comments and prints numbers as Jackson does, the JSON library that Avro uses in Java.

use std::borrow::Cow;

use crate::json::Json;
use crate::value::Value;

/// Replaces comments with spaces, so that errors keep their line and column.
pub(super) fn without_comments(text: &str) -> Cow<'_, str> {
    if !text.contains('/') {
        return text.into();
    }
    let (mut output, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(start) = rest.find(['"', '/']) {
        output.push_str(&rest[..start]);
        rest = &rest[start..];
        let length = match rest.as_bytes() {
            [b'"', ..] => string_length(rest),
            [_, b'/', ..] => Some(rest.find(['\n', '\r']).unwrap_or(rest.len())),
            [_, b'*', ..] => rest[2..].find("*/").map(|end| end + 4),
            _ => None,
        };
        // The JSON parser reports a malformed token.
        let Some(length) = length else { break };
        if rest.starts_with('"') {
            output.push_str(&rest[..length]);
        } else {
            output.extend(rest[..length].chars().map(|c| if c == '\n' { c } else { ' ' }));
        }
        rest = &rest[length..];
    }
    (output + rest).into()
}

fn string_length(text: &str) -> Option<usize> {
    let mut position = 1;
    loop {
        match text.as_bytes().get(position)? {
            b'"' => return Some(position + 1),
            b'\\' => position += 2,
            _ => position += 1,
        }
    }
}

/// Copies a value. Integers stay exact, and other numbers become doubles.
pub(super) fn normalize_numbers(json: &Json) -> Json {
    match json {
        Json::Number(text) if text == "-0" => Json::Number("0".to_owned()),
        Json::Number(text) if text.contains(['.', 'e', 'E']) => {
            text.parse().map_or_else(|_| json.clone(), double)
        }
        Json::Array(items) => Json::Array(items.iter().map(normalize_numbers).collect()),
        Json::Object(members) => Json::Object(
            members.iter().map(|(key, value)| (key.clone(), normalize_numbers(value))).collect(),
        ),
        _ => json.clone(),
    }
}

/// Prints as `Double.toString` does since Java 19. Earlier versions give a few numbers more digits.
pub(super) fn double(value: f64) -> Json {
    if !value.is_finite() || value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return Value::Double(value).to_json();
    }
    let shortest = format!("{value:E}");
    Json::Number(if shortest.contains('.') { shortest } else { format!("{value:.1E}") })
}

/// Parses a number in a string. Rust alone would also accept `inf` and `nan`.
pub(super) fn parse_double(text: &str) -> Option<f64> {
    let is_word = matches!(text, "NaN" | "Infinity" | "+Infinity" | "-Infinity");
    text.parse().ok().filter(|value: &f64| is_word || value.is_finite())
}
