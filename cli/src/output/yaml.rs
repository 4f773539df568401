//! Renders a JSON document as YAML. It does not parse YAML.
//!
//! Invariant: a string that YAML could misinterpret is quoted as in JSON, which YAML parses the same way.

use serde_json::Value;

pub(crate) fn render(value: &Value) -> String {
    let mut out = String::new();
    match value {
        Value::Object(fields) if !fields.is_empty() => write_object(value, 0, &mut out),
        Value::Array(list) if !list.is_empty() => write_array(list, 0, &mut out),
        other => {
            out.push_str(&scalar(other));
            out.push('\n');
        }
    }
    out
}

fn write_object(value: &Value, depth: usize, out: &mut String) {
    let Some(fields) = value.as_object() else { return };
    for (index, (name, value)) in fields.iter().enumerate() {
        // The first field of a list item follows the dash on the same line.
        if index > 0 || !out.ends_with("- ") {
            out.push_str(&"  ".repeat(depth));
        }
        out.push_str(&quote_if_needed(name));
        out.push(':');
        write_value(value, depth, out);
    }
}

fn write_array(list: &[Value], depth: usize, out: &mut String) {
    for value in list {
        out.push_str(&"  ".repeat(depth));
        out.push_str("- ");
        match value {
            Value::Object(fields) if !fields.is_empty() => write_object(value, depth + 1, out),
            other => {
                out.push_str(&scalar(other));
                out.push('\n');
            }
        }
    }
}

fn write_value(value: &Value, depth: usize, out: &mut String) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            out.push('\n');
            write_object(value, depth + 1, out);
        }
        Value::Array(list) if !list.is_empty() => {
            out.push('\n');
            write_array(list, depth, out);
        }
        other => {
            out.push(' ');
            out.push_str(&scalar(other));
            out.push('\n');
        }
    }
}

fn scalar(value: &Value) -> String {
    match value {
        Value::String(string) => quote_if_needed(string),
        // Empty lists and objects, numbers, booleans, null, and lists within lists.
        other => other.to_string(),
    }
}

fn quote_if_needed(string: &str) -> String {
    let word = |c: char| c.is_ascii_alphanumeric() || "_-./ ".contains(c);
    let plain = string.starts_with(|c: char| c.is_ascii_alphabetic())
        && string.chars().all(word)
        && !string.ends_with(' ')
        && !["true", "false", "null", "yes", "no", "on", "off", "y", "n"]
            .contains(&string.to_ascii_lowercase().as_str());
    if plain { string.to_owned() } else { Value::String(string.to_owned()).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn yaml_keeps_structure_and_types() {
        let value = json!({
            "schema": 1,
            "items": [{"name": "a", "list": [1, 2], "deep": {"x": null}}, "no"],
            "errors": [],
            "text": "a: b",
        });
        let expected = "schema: 1\nitems:\n- name: a\n  list:\n  - 1\n  - 2\n  deep:\n    x: null\n\
                        - \"no\"\nerrors: []\ntext: \"a: b\"\n";
        assert_eq!(render(&value), expected);
    }
}
