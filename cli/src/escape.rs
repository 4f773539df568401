//! Escapes untrusted text for terminals, shells and spreadsheets, in text, JSON and TSV output.
//!
//! The caller decides whether stdout is a terminal.
//! Invariant: escaped JSON has the same value, and `printf %b` restores the bytes of a record's TSV cell.

use std::borrow::Cow;
use std::io::{self, Write};

/// Quotes a word for bash. Names are chosen by clients and can contain any character.
pub(crate) fn bash_quote(word: &str) -> String {
    if word.contains(char::is_control) {
        let each = word.chars().map(|c| match c {
            '\'' | '\\' => format!("\\{c}"),
            c if c.is_control() => c.to_string().bytes().map(|b| format!("\\x{b:02x}")).collect(),
            c => c.to_string(),
        });
        return format!("$'{}'", each.collect::<String>());
    }
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:=,+@%^".contains(c);
    let each = word.chars().map(|c| if is_plain(c) { c.to_string() } else { format!("\\{c}") });
    each.collect()
}

/// Whether a character can move the cursor, change colours or reverse the text after it.
pub(crate) fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Serialized JSON with `\u` escapes for the unsafe characters that JSON allows in strings.
pub(crate) fn json(text: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| c > ' ' && is_unsafe(c);
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            out.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

/// Whether a spreadsheet would evaluate a cell. Numbers and plain names such as `-5` or `@ann` are harmless.
pub(crate) fn is_formula(cell: &[u8]) -> bool {
    // An import removes quotes and may trim spaces.
    let start = cell.iter().position(|byte| !b" \"".contains(byte)).unwrap_or(cell.len());
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b" \"._-,:".contains(byte);
    match &cell[start..] {
        [b'=', ..] => true,
        [b'+' | b'-' | b'@', rest @ ..] => !rest.iter().all(is_plain),
        _ => false,
    }
}

/// A key or value for a terminal: line breaks and tabs stay, other control characters and invalid UTF-8 are
/// written as `\xNN`.
pub(crate) fn for_terminal(bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
    write_escaped(bytes, |c| is_unsafe(c) && !matches!(c, '\n' | '\t'), true, out)
}

/// Writes a key or value as a TSV cell. Invalid UTF-8 is escaped only for a terminal.
pub(crate) fn tsv_cell(bytes: &[u8], is_terminal: bool, out: &mut impl Write) -> io::Result<()> {
    let (first, rest) = bytes.split_at(usize::from(is_formula(bytes)));
    write_hex(first, out)?;
    write_escaped(rest, |c| c == '\\' || is_unsafe(c), is_terminal, out)
}

fn write_escaped(
    bytes: &[u8],
    is_escaped: impl Fn(char) -> bool,
    escapes_invalid: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    for chunk in bytes.utf8_chunks() {
        let (text, mut done) = (chunk.valid(), 0);
        for (at, found) in text.match_indices(&is_escaped) {
            out.write_all(&text.as_bytes()[done..at])?;
            done = at + found.len();
            match found {
                "\t" => out.write_all(b"\\t")?,
                "\n" => out.write_all(b"\\n")?,
                "\r" => out.write_all(b"\\r")?,
                "\\" => out.write_all(b"\\\\")?,
                other => write_hex(other.as_bytes(), out)?,
            }
        }
        out.write_all(&text.as_bytes()[done..])?;
        if escapes_invalid {
            write_hex(chunk.invalid(), out)?;
        } else {
            out.write_all(chunk.invalid())?;
        }
    }
    Ok(())
}

fn write_hex(bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
    bytes.iter().try_for_each(|byte| write!(out, "\\x{byte:02x}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(bytes: &[u8], is_terminal: bool) -> Vec<u8> {
        let mut out = Vec::new();
        tsv_cell(bytes, is_terminal, &mut out).expect("memory");
        out
    }

    #[test]
    fn tsv_cells_have_no_controls_and_no_formulas() {
        let text = |text: &str| String::from_utf8(cell(text.as_bytes(), false)).expect("text");
        assert_eq!(text("ü\t\\\x1b\u{9b}\u{202e}"), r"ü\t\\\x1b\xc2\x9b\xe2\x80\xae");
        assert_eq!(text("=1+1"), r"\x3d1+1");
        assert_eq!(text("\"=A1\""), r#"\x22=A1""#);
        assert_eq!(text("@SUM(A1)"), r"\x40SUM(A1)");
        for plain in ["-5.5", "+49 170", "@ann", "a=b", "\"quoted\"", ""] {
            assert_eq!(text(plain), plain);
        }
        assert_eq!(cell(b"\x9b", false), b"\x9b");
        assert_eq!(cell(b"\x9b", true), br"\x9b");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = serde_json::json!({ "a": "\x1b\x7f\u{9b}\u{202e}ü" });
        let pretty = format!("{value:#}");
        let escaped = json(&pretty);
        assert_eq!(escaped, "{\n  \"a\": \"\\u001b\\u007f\\u009b\\u202eü\"\n}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).expect("JSON"), value);
    }
}
