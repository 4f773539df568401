//! The record format strings of `-f`: `%t %p %o %k %v %h %d`, sizes, modifiers and escapes.
//!
//! A format is parsed once. Writing plain tokens does not allocate per record.
//! Invariant: text that is not a token is written literally.

use std::io::{self, Write};

use ottla_client::records::RecordView;

use super::number::NumberType;
use super::{base64, json};
use crate::context::warn;
use crate::{escape, units};

/// The list of tokens for help and error texts. In the help, each `; ` becomes a line break.
const TOKENS: &str = "%t topic, %p partition, %o offset, %d time, %k key, %v value, %h headers; \
    %K key size, %V value size, %H number of headers, %% a percent sign; \
    {hex}, {base64} or {json} after %k %v %h, {iso} after %d; \
    {int16}, {int32}, {int64}, {float32} or {float64} after %k %v %h for big-endian numbers; \
    %h{FORMAT} writes each header, with its own %k and %v: %h{%k=%v }; \
    \\n \\t \\r \\0 \\\\ \\xNN";

const RPK_MODIFIERS: [&str; 6] = ["ascii", "hex", "big", "little", "byte", "bool"];

/// The text after the help of a command that has `-f`.
pub(crate) fn help() -> String {
    format!("Record formats:\n  {}", TOKENS.replace("; ", "\n  "))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Encoding {
    Plain,
    /// Plain, with control characters escaped.
    Terminal,
    Hex,
    Base64,
    Json,
    TerminalJson,
    /// Data of another size is written in hexadecimal, after `0x`.
    Number(NumberType),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Key(Encoding),
    Value(Encoding),
    /// The encodings of the header names and of the header values.
    Headers(Encoding, Encoding),
    EachHeader(RecordFormat),
    EpochMillis,
    IsoTime,
    ValueSize,
    /// `%s`, which is the value's size here, and the value in kcat.
    SizeOrValue,
    /// kcat's `%S` and `%T`, which make `%s` the value.
    KcatSize,
    KcatTime,
    KeySize,
    HeaderCount,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RecordFormat(Vec<Token>);

impl RecordFormat {
    /// Parses a user's format, and warns if it may be meant for kcat.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text == "json" {
            return Err("-f takes a format string; for JSON, use --format json".to_owned());
        }
        let Self(tokens) = Self::parse_tokens(text)?;
        let is_kcat = tokens.contains(&Token::KcatSize) || tokens.contains(&Token::KcatTime);
        let has_value = tokens.iter().any(|token| matches!(token, Token::Value(_)));
        if tokens.contains(&Token::SizeOrValue) && !is_kcat && !has_value {
            warn(
                "%s is the value's size, unlike in kcat: write %v for the value, or %V for its size",
            );
        }
        let resolved = tokens.into_iter().map(|token| match token {
            Token::SizeOrValue if is_kcat => Token::Value(Encoding::Plain),
            Token::SizeOrValue | Token::KcatSize => Token::ValueSize,
            other => other,
        });
        Ok(Self(resolved.collect()))
    }

    fn parse_tokens(text: &str) -> Result<Self, String> {
        let mut tokens = Vec::new();
        let mut literal = Vec::new();
        let mut rest = text;
        while let Some(next) = rest.chars().next() {
            rest = &rest[next.len_utf8()..];
            match next {
                '%' if rest.starts_with('%') => {
                    literal.push(b'%');
                    rest = &rest[1..];
                }
                '%' => {
                    if !literal.is_empty() {
                        tokens.push(Token::Literal(std::mem::take(&mut literal)));
                    }
                    tokens.push(parse_token(&mut rest)?);
                }
                '\\' => parse_escape(&mut rest, &mut literal)?,
                _ => literal.extend_from_slice(next.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        if !literal.is_empty() {
            tokens.push(Token::Literal(literal));
        }
        Ok(Self(tokens))
    }

    /// For a terminal, makes the format escape control characters in keys, values and headers. Control
    /// characters in the format string itself are kept.
    #[must_use]
    pub(crate) fn for_output(self, is_terminal: bool) -> Self {
        if !is_terminal {
            return self;
        }
        let safe = |encoding| match encoding {
            Encoding::Plain => Encoding::Terminal,
            Encoding::Json => Encoding::TerminalJson,
            other => other,
        };
        let tokens = self.0.into_iter().map(|token| match token {
            Token::Key(encoding) => Token::Key(safe(encoding)),
            Token::Value(encoding) => Token::Value(safe(encoding)),
            Token::Headers(names, values) => Token::Headers(safe(names), safe(values)),
            Token::EachHeader(format) => Token::EachHeader(format.for_output(true)),
            other => other,
        });
        Self(tokens.collect())
    }

    /// Whether the format has a size or a binary encoding, and so is about the stored bytes.
    pub(crate) fn is_binary(&self) -> bool {
        self.0.iter().any(|token| match token {
            Token::Key(encoding) | Token::Value(encoding) => {
                matches!(encoding, Encoding::Hex | Encoding::Base64)
            }
            other => matches!(other, Token::KeySize | Token::ValueSize),
        })
    }

    /// Whether the format reads the key, and the value, as a number.
    pub(crate) fn numeric_parts(&self) -> [bool; 2] {
        [
            self.0.iter().any(|token| matches!(token, Token::Key(Encoding::Number(_)))),
            self.0.iter().any(|token| matches!(token, Token::Value(Encoding::Number(_)))),
        ]
    }

    pub(crate) fn write(&self, record: &RecordView<'_>, out: &mut impl Write) -> io::Result<()> {
        for token in &self.0 {
            match token {
                Token::Literal(bytes) => out.write_all(bytes)?,
                Token::Topic => out.write_all(record.topic.as_bytes())?,
                Token::Partition => write!(out, "{}", record.partition)?,
                Token::Offset => write!(out, "{}", record.offset)?,
                Token::Key(encoding) => write_bytes(record.key, *encoding, out)?,
                Token::Value(encoding) => write_bytes(record.value, *encoding, out)?,
                Token::Headers(names, values) => write_headers(record, *names, *values, out)?,
                Token::EachHeader(format) => {
                    for (name, value) in &record.headers {
                        let (key, headers) = (Some(*name), Vec::new());
                        let header = RecordView { key, value: *value, headers, ..*record };
                        format.write(&header, out)?;
                    }
                }
                Token::EpochMillis | Token::KcatTime => write!(out, "{}", record.timestamp)?,
                Token::IsoTime => out.write_all(units::time(record.timestamp).as_bytes())?,
                Token::ValueSize | Token::SizeOrValue | Token::KcatSize => {
                    write_size(record.value, out)?
                }
                Token::KeySize => write_size(record.key, out)?,
                Token::HeaderCount => write!(out, "{}", record.headers.len())?,
            }
        }
        Ok(())
    }
}

fn parse_token(rest: &mut &str) -> Result<Token, String> {
    let letter = rest.chars().next();
    let unknown = || match letter {
        Some(letter) => format!("%{letter} is not a token of -f: {TOKENS}"),
        None => "the format ends in %; write %% for a percent sign".to_owned(),
    };
    let letter = letter.ok_or_else(unknown)?;
    *rest = &rest[letter.len_utf8()..];
    let modifier = match rest.strip_prefix('{').and_then(split_at_brace) {
        Some((modifier, after)) if "kvhd".contains(letter) => {
            *rest = after;
            Some(modifier)
        }
        // rpk can write numbers in binary.
        Some((modifier, _)) if RPK_MODIFIERS.iter().any(|start| modifier.starts_with(start)) => {
            return Err(format!("{{{modifier}}} is not a modifier of %{letter}: {TOKENS}"));
        }
        _ => None,
    };
    let encoding = || match modifier {
        None => Ok(Encoding::Plain),
        Some("hex") => Ok(Encoding::Hex),
        Some("base64") => Ok(Encoding::Base64),
        Some("json") => Ok(Encoding::Json),
        Some(other) => NumberType::from_modifier(other)
            .map(Encoding::Number)
            .ok_or_else(|| format!("{{{other}}} is not a modifier of %{letter}: {TOKENS}")),
    };
    Ok(match letter {
        't' => Token::Topic,
        'p' => Token::Partition,
        'o' => Token::Offset,
        'k' => Token::Key(encoding()?),
        'v' => Token::Value(encoding()?),
        'h' => match modifier {
            Some(format) if format.contains('%') => Token::EachHeader(RecordFormat::parse(format)?),
            _ => Token::Headers(Encoding::Plain, encoding()?),
        },
        'd' => match modifier {
            None => Token::EpochMillis,
            Some("iso") => Token::IsoTime,
            Some(other) => return Err(format!("{{{other}}} is not a modifier of %d: {TOKENS}")),
        },
        'V' => Token::ValueSize,
        's' => Token::SizeOrValue,
        'S' => Token::KcatSize,
        'T' => Token::KcatTime,
        'K' => Token::KeySize,
        'H' => Token::HeaderCount,
        _ => return Err(unknown()),
    })
}

/// Splits `text` at the brace that closes the one before it. Braces can nest, as in `%h{%k=%v{hex}}`.
fn split_at_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    let end = text.find(|letter| {
        open += i32::from(letter == '{') - i32::from(letter == '}');
        open == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

fn parse_escape(rest: &mut &str, literal: &mut Vec<u8>) -> Result<(), String> {
    let letter = rest.chars().next().unwrap_or('\\');
    *rest = rest.get(letter.len_utf8()..).unwrap_or_default();
    match letter {
        'n' => literal.push(b'\n'),
        't' => literal.push(b'\t'),
        'r' => literal.push(b'\r'),
        '0' => literal.push(0),
        '\\' => literal.push(b'\\'),
        'x' => {
            let digits = rest.get(..2).unwrap_or_default();
            let byte = u8::from_str_radix(digits, 16)
                .map_err(|_| "\\x needs two hexadecimal digits".to_owned())?;
            literal.push(byte);
            *rest = &rest[2..];
        }
        other => return Err(format!("\\{other} is not an escape of -f: {TOKENS}")),
    }
    Ok(())
}

fn write_bytes(value: Option<&[u8]>, encoding: Encoding, out: &mut impl Write) -> io::Result<()> {
    match (encoding, value) {
        (Encoding::Json, value) => write!(out, "{}", json::bytes(value)),
        (Encoding::TerminalJson, value) => {
            out.write_all(escape::json(&json::bytes(value).to_string()).as_bytes())
        }
        (_, None) => Ok(()),
        (Encoding::Terminal, Some(value)) => escape::for_terminal(value, out),
        (Encoding::Plain, Some(value)) => out.write_all(value),
        (Encoding::Hex, Some(value)) => out.write_all(base64::hex(value).as_bytes()),
        (Encoding::Base64, Some(value)) => out.write_all(base64::encode(value).as_bytes()),
        (Encoding::Number(ty), Some(value)) => match ty.text(value) {
            Some(number) => out.write_all(number.as_bytes()),
            None => write!(out, "0x{}", base64::hex(value)),
        },
    }
}

fn write_headers(
    record: &RecordView<'_>,
    names: Encoding,
    encoding: Encoding,
    out: &mut impl Write,
) -> io::Result<()> {
    if encoding == Encoding::Json {
        return write!(out, "{}", json::headers(record));
    }
    if encoding == Encoding::TerminalJson {
        return out.write_all(escape::json(&json::headers(record).to_string()).as_bytes());
    }
    for (index, (key, value)) in record.headers.iter().enumerate() {
        if index > 0 {
            out.write_all(b",")?;
        }
        write_bytes(Some(key), names, out)?;
        out.write_all(b"=")?;
        write_bytes(*value, encoding, out)?;
    }
    Ok(())
}

/// Writes the size, or -1 for null, as kcat does.
fn write_size(value: Option<&[u8]>, out: &mut impl Write) -> io::Result<()> {
    match value {
        Some(value) => write!(out, "{}", value.len()),
        None => out.write_all(b"-1"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(format: &str) -> String {
        let record = RecordView {
            topic: "t",
            partition: 3,
            offset: 42,
            epoch: 0,
            timestamp: 1_700_000_000_000,
            key: Some(b"k\xff"),
            value: None,
            headers: vec![(b"a", Some(b"1")), (b"b", None)],
        };
        let mut out = Vec::new();
        let format = RecordFormat::parse(format).expect("a format");
        format.write(&record, &mut out).expect("memory");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn tokens_modifiers_and_escapes() {
        assert_eq!(written("%t/%p/%o 100%%\\n"), "t/3/42 100%\n");
        assert_eq!(written("%k{hex} %k{base64}"), "6bff a/8=");
        assert_eq!(written("%k{json} %v{json}"), "{\"base64\":\"a/8=\"} null");
        assert_eq!(written("%k{int16} %k{int64} [%v{int64}]"), "27647 0x6bff []");
        assert_eq!(written("[%v] %s %K %H"), "[] -1 2 2");
        assert_eq!(written("[%s] %S"), "[] -1", "kcat's tokens");
        assert!(RecordFormat::parse("json").is_err() && RecordFormat::parse("%V{big32}").is_err());
        assert_eq!(written("%h"), "a=1,b=");
        assert_eq!(written("%h{%k=%v }|%H"), "a=1 b= |2", "the same output as rpk");
        assert_eq!(written("%h{[%o %k: %v{hex}]\\n}"), "[42 a: 31]\n[42 b: ]\n");
        assert_eq!(written("%d %d{iso}"), "1700000000000 2023-11-14T22:13:20.000Z");
        assert_eq!(written("\\x41\\t\\\\ %o{x}"), "A\t\\ 42{x}");
    }

    #[test]
    fn errors_name_the_invalid_part() {
        for (wrong, part) in [
            ("%z", "%z"),
            ("%", "ends in %"),
            ("%k{utf}", "{utf}"),
            ("%h{utf}", "{utf}"),
            ("%h{%k=%z}", "%z"),
            ("\\q", "\\q"),
            ("\\xg1", "two"),
        ] {
            let error = RecordFormat::parse(wrong).expect_err("refused");
            assert!(error.contains(part), "{error}");
        }
    }
}
