//! Translates the regular expressions that Kafka accepts (RE2/J and Java syntax) for `regex-lite`.
//!
//! Adds the syntax that `regex-lite` lacks: quoted text, Unicode categories, and brackets and dashes within a
//! class. An expression matches the whole input, unless it is compiled for a search.
//! The `regex` crate does not fit, because its `(?i)kafka` also matches a name with a Kelvin sign, which
//! would widen principal mapping rules, and without Unicode it refuses `.` and `\pL`.

use std::fmt::Write as _;

use regex_lite::RegexBuilder;

pub use regex_lite::{Captures, Error, Regex};

#[cfg(test)]
mod tests;

/// The dialect of an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Syntax {
    /// RE2/J, used in client requests.
    Re2,
    /// Java, used in Kafka's configuration.
    Java,
}

/// The characters that the matched input can contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Charset {
    /// ASCII only, as in topic names. This keeps character categories small.
    Ascii,
    Any,
}

/// Compiles an expression that matches whole inputs and uses at most `bytes_max` of memory.
///
/// # Errors
/// The expression is invalid or too large.
pub fn compile(
    text: &str,
    syntax: Syntax,
    charset: Charset,
    bytes_max: usize,
) -> Result<Regex, Error> {
    // Compile it unwrapped first: the added parentheses could make an invalid expression valid.
    let unwrapped = compile_search(text, syntax, charset, bytes_max)?;
    RegexBuilder::new(&format!("^(?:{unwrapped})$")).size_limit(bytes_max).build()
}

/// As [`compile`], for an expression that matches any part of the input.
///
/// # Errors
/// The expression is invalid or too large.
pub fn compile_search(
    text: &str,
    syntax: Syntax,
    charset: Charset,
    bytes_max: usize,
) -> Result<Regex, Error> {
    RegexBuilder::new(&Translator { syntax, charset }.translate(text)).size_limit(bytes_max).build()
}

#[derive(Clone, Copy)]
struct Translator {
    syntax: Syntax,
    charset: Charset,
}

impl Translator {
    /// Unrecognised syntax is copied unchanged, so that the engine reports it.
    fn translate(self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(c) = rest.chars().next() {
            if let Some(quoted) = rest.strip_prefix(r"\Q") {
                let (literal, tail) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                literal.chars().for_each(|c| push_char(&mut out, c));
                rest = tail;
                continue;
            }
            let translated = match c {
                '[' => self.parse_class(rest),
                '\\' => self
                    .parse_category(rest)
                    .map(|(ranges, tail)| (format_class(false, ranges), tail)),
                _ => None,
            };
            if let Some((class, tail)) = translated {
                out.push_str(&class);
                rest = tail;
                continue;
            }
            if c == '[' {
                out.push_str(rest);
                break;
            }
            let is_literal =
                c == '\\' || (c == '{' && self.syntax == Syntax::Re2 && !is_repetition(rest));
            if is_literal && let Some((c, tail)) = parse_char(rest) {
                push_char(&mut out, c);
                rest = tail;
                continue;
            }
            // Copy an escape as a unit, so that the escaped character is not interpreted.
            let escaped = rest.chars().nth(1).filter(|_| c == '\\');
            let (same, tail) = rest.split_at(c.len_utf8() + escaped.map_or(0, char::len_utf8));
            out.push_str(same);
            rest = tail;
        }
        out
    }

    /// Translates the character class at the start of the text, and returns the remaining text too.
    fn parse_class(self, text: &str) -> Option<(String, &str)> {
        let inside = text.strip_prefix('[')?;
        let (is_negated, mut rest) = match inside.strip_prefix('^') {
            Some(rest) => (true, rest),
            None => (false, inside),
        };
        let mut ranges = String::new();
        let mut is_first = true;
        loop {
            if let Some(tail) = rest.strip_prefix(']').filter(|_| !is_first) {
                return Some((format_class(is_negated, ranges), tail));
            }
            is_first = false;
            let named = rest.strip_prefix("[:").and_then(|name| name.split_once(":]"));
            if let Some((name, tail)) = named {
                let _infallible = write!(ranges, "[:{name}:]");
                rest = tail;
                continue;
            }
            if self.syntax == Syntax::Java && (rest.starts_with('[') || rest.starts_with("&&")) {
                // Unions and intersections are not supported.
                return None;
            }
            let set = rest
                .get(..2)
                .filter(|set| [r"\d", r"\D", r"\s", r"\S", r"\w", r"\W"].contains(set));
            if let Some(set) = set {
                ranges.push_str(set);
                rest = &rest[2..];
                continue;
            }
            if let Some((category, tail)) = self.parse_category(rest) {
                ranges.push_str(&category);
                rest = tail;
                continue;
            }
            let (first, tail) = parse_char(rest)?;
            // A trailing dash is a literal.
            let to = tail.strip_prefix('-').filter(|to| !to.starts_with(']'));
            let (last, tail) = to.map_or(Some((first, tail)), parse_char)?;
            push_range(&mut ranges, first, last);
            rest = tail;
        }
    }

    /// Expands the category at the start of the text, such as `\pL` or `\P{Lu}`, into ranges. Returns the
    /// remaining text too.
    fn parse_category(self, text: &str) -> Option<(String, &str)> {
        let negated = text.strip_prefix(r"\P");
        let rest = text.strip_prefix(r"\p").or(negated)?;
        let (name, tail) = match rest.strip_prefix('{') {
            Some(named) => named.split_once('}')?,
            None => rest.split_at_checked(1)?,
        };
        let (name, is_negated) = match name.strip_prefix('^') {
            Some(name) => (name, negated.is_none()),
            None => (name, negated.is_some()),
        };
        let is_member = category_predicate(name, self.syntax)?;
        let last = if self.charset == Charset::Ascii { '\x7F' } else { char::MAX };
        let mut ranges = String::new();
        let mut run: Option<(char, char)> = None;
        for c in '\0'..=last {
            if is_member(c) != is_negated {
                run = Some((run.map_or(c, |(first, _)| first), c));
            } else if let Some((first, last)) = run.take() {
                push_range(&mut ranges, first, last);
            }
        }
        if let Some((first, last)) = run {
            push_range(&mut ranges, first, last);
        }
        Some((ranges, tail))
    }
}

/// The membership test of a category. Beyond ASCII, only letters and numbers are supported.
fn category_predicate(name: &str, syntax: Syntax) -> Option<fn(char) -> bool> {
    Some(match name {
        "Any" => |_| true,
        "L" => char::is_alphabetic,
        "Lu" => char::is_uppercase,
        "Ll" => char::is_lowercase,
        "N" | "Nd" => char::is_numeric,
        "P" => |c| c.is_ascii_punctuation() && !"$+<=>^`|~".contains(c),
        "Pc" => |c| c == '_',
        "Pd" => |c| c == '-',
        "Po" => |c| "!\"#%&'*,./:;?@\\".contains(c),
        "Latin" => |c| c.is_alphabetic() && c < '\u{250}',
        _ if syntax == Syntax::Re2 => return None,
        "Alpha" => |c| c.is_ascii_alphabetic(),
        "Upper" => |c| c.is_ascii_uppercase(),
        "Lower" => |c| c.is_ascii_lowercase(),
        "Digit" => |c| c.is_ascii_digit(),
        "Alnum" => |c| c.is_ascii_alphanumeric(),
        "Punct" => |c| c.is_ascii_punctuation(),
        "IsAlphabetic" => char::is_alphabetic,
        _ => return None,
    })
}

/// Parses one literal or escaped character.
fn parse_char(text: &str) -> Option<(char, &str)> {
    let mut chars = text.chars();
    let first = chars.next()?;
    if first != '\\' {
        return Some((first, chars.as_str()));
    }
    let c = match chars.next()? {
        'a' => '\x07',
        'f' => '\x0C',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0B',
        'x' => {
            let (digits, tail) = match chars.as_str().strip_prefix('{') {
                Some(digits) => digits.split_once('}')?,
                None => chars.as_str().split_at_checked(2)?,
            };
            return Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, tail));
        }
        c if c.is_ascii_alphanumeric() => return None,
        c => c,
    };
    Some((c, chars.as_str()))
}

/// Whether a brace starts a repetition count, as in `{2}` and `{2,}`. RE2/J treats other braces as literals.
fn is_repetition(text: &str) -> bool {
    let inside = text.strip_prefix('{').and_then(|text| text.split_once('}'));
    inside.is_some_and(|(inside, _)| {
        let (least, most) = inside.split_once(',').unwrap_or((inside, ""));
        !least.is_empty() && least.chars().chain(most.chars()).all(|c| c.is_ascii_digit())
    })
}

fn format_class(is_negated: bool, ranges: String) -> String {
    let (is_negated, ranges) = match ranges.is_empty() {
        true => (!is_negated, r"\x{0}-\x{10FFFF}".to_owned()),
        false => (is_negated, ranges),
    };
    format!("[{}{ranges}]", if is_negated { "^" } else { "" })
}

fn push_char(out: &mut String, c: char) {
    if c.is_ascii_alphanumeric() {
        out.push(c);
    } else {
        let _infallible = write!(out, r"\x{{{:X}}}", u32::from(c));
    }
}

fn push_range(out: &mut String, first: char, last: char) {
    push_char(out, first);
    if first != last {
        out.push('-');
        push_char(out, last);
    }
}
