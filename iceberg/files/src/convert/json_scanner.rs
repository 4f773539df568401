//! [`Scanner`]: checks a JSON object and returns its top-level properties as slices of the text.
//!
//! `serde_json` would round numbers, and the schema crate's parsers allocate for every document.

use ottla_schema::limits::JSON_DEPTH;

use super::row::Refusal;

/// The content of a string, as it is written.
#[derive(Clone, Copy)]
pub(super) struct Quoted<'a> {
    text: &'a str,
    is_escaped: bool,
}

impl<'a> Quoted<'a> {
    /// `None` if it has half a surrogate pair, which UTF-8 cannot express.
    #[inline]
    pub(super) fn unescape(self, scratch: &'a mut String) -> Option<&'a str> {
        if !self.is_escaped {
            return Some(self.text);
        }
        scratch.clear();
        let mut rest = self.text;
        while let Some((plain, escaped)) = rest.split_once('\\') {
            let (character, len) = match escaped.as_bytes()[0] {
                b'u' => unicode_escape(escaped)?,
                b'b' => ('\x08', 1),
                b'f' => ('\x0c', 1),
                b'n' => ('\n', 1),
                b'r' => ('\r', 1),
                b't' => ('\t', 1),
                other => (other.into(), 1),
            };
            scratch.push_str(plain);
            scratch.push(character);
            rest = &escaped[len..];
        }
        scratch.push_str(rest);
        Some(scratch)
    }
}

/// Reads `uXXXX` or `uXXXX\uXXXX`, and returns its length.
fn unicode_escape(text: &str) -> Option<(char, usize)> {
    let unit = |digits: &str| u16::from_str_radix(digits.get(..4)?, 16).ok();
    let first = unit(&text[1..])?;
    if let Some(character) = char::from_u32(first.into()) {
        return Some((character, 5));
    }
    let second = unit(text[5..].strip_prefix("\\u")?)?;
    Some((char::decode_utf16([first, second]).next()?.ok()?, 11))
}

#[derive(Clone, Copy)]
pub(super) enum Token<'a> {
    Null,
    Boolean(bool),
    Integer(&'a str),
    /// A number with a fraction or an exponent.
    Fraction(&'a str),
    String(Quoted<'a>),
    Nested(&'a str),
}

pub(super) struct Property<'a> {
    pub(super) name: Quoted<'a>,
    pub(super) value: Token<'a>,
    /// The name, the colon and the value.
    pub(super) text: &'a str,
}

/// Properties may have been visited when it fails.
pub(super) fn scan<'a>(
    value: &'a [u8],
    mut visit: impl FnMut(Property<'a>),
) -> Result<(), Refusal> {
    // Confluent's serializers put a schema id in front. JSON never starts with a zero.
    let json = if let [0, _, _, _, _, json @ ..] = value { json } else { value };
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let invalid = |problem: &str, position: usize| {
        Refusal::Invalid(format!(
            "invalid JSON at byte {}: {problem}",
            value.len() - json.len() + position
        ))
    };
    let text =
        str::from_utf8(json).map_err(|error| invalid("expected UTF-8", error.valid_up_to()))?;
    let mut scanner = Scanner { text, position: 0 };
    if scanner.peek_token() != Some(b'{') {
        return Err(Refusal::Invalid("the value is not a JSON object".to_owned()));
    }
    let scanned = scanner.container(b'}', |scanner| scanner.property(1).map(&mut visit));
    scanned.map_err(|problem| invalid(problem, scanner.position))?;
    match scanner.peek_token() {
        None => Ok(()),
        Some(_) => Err(invalid("unexpected text after the object", scanner.position)),
    }
}

type Scanned<T> = Result<T, &'static str>;

struct Scanner<'a> {
    text: &'a str,
    position: usize,
}

impl<'a> Scanner<'a> {
    fn container(
        &mut self,
        closer: u8,
        mut item: impl FnMut(&mut Self) -> Scanned<()>,
    ) -> Scanned<()> {
        self.position += 1;
        let mut is_first = true;
        while self.peek_token() != Some(closer) {
            if !is_first && !self.take(b',') {
                return Err("expected a comma or a closing bracket");
            }
            item(self)?;
            is_first = false;
        }
        self.position += 1;
        Ok(())
    }

    #[inline]
    fn property(&mut self, depth: usize) -> Scanned<Property<'a>> {
        if self.peek_token() != Some(b'"') {
            return Err("expected a property name in double quotes");
        }
        let (start, name) = (self.position, self.string()?);
        self.peek_token();
        if !self.take(b':') {
            return Err("expected a colon");
        }
        Ok(Property { name, value: self.value(depth)?, text: &self.text[start..self.position] })
    }

    fn value(&mut self, depth: usize) -> Scanned<Token<'a>> {
        let (first, start) = (self.peek_token(), self.position);
        match first {
            Some(b'{' | b'[') if depth == JSON_DEPTH => return Err("it is nested too deeply"),
            Some(b'{') => self.container(b'}', |scanner| scanner.property(depth + 1).map(drop))?,
            Some(b'[') => self.container(b']', |scanner| scanner.value(depth + 1).map(drop))?,
            Some(b'"') => return self.string().map(Token::String),
            Some(b'-' | b'0'..=b'9') => return self.number(),
            Some(b't') => return self.literal(b"true", Token::Boolean(true)),
            Some(b'f') => return self.literal(b"false", Token::Boolean(false)),
            _ => return self.literal(b"null", Token::Null),
        }
        Ok(Token::Nested(&self.text[start..self.position]))
    }

    fn string(&mut self) -> Scanned<Quoted<'a>> {
        self.position += 1;
        let (start, mut is_escaped) = (self.position, false);
        let is_plain = |byte: u8| (byte != b'"') & (byte != b'\\') & (byte >= b' ');
        loop {
            // Without branches, this compiles to vector instructions.
            while let Some(chunk) = self.rest().first_chunk::<16>()
                && chunk.iter().fold(true, |all, byte| all & is_plain(*byte))
            {
                self.position += chunk.len();
            }
            self.skip(is_plain);
            self.position += match self.rest() {
                [b'"', ..] => break,
                [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
                [b'\\', b'u', a, b, c, d, ..]
                    if [a, b, c, d].into_iter().all(u8::is_ascii_hexdigit) =>
                {
                    6
                }
                _ => {
                    return Err("the string is unclosed, or has a bad escape or control character");
                }
            };
            is_escaped = true;
        }
        self.position += 1;
        Ok(Quoted { text: &self.text[start..self.position - 1], is_escaped })
    }

    fn number(&mut self) -> Scanned<Token<'a>> {
        let start = self.position;
        self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        let integer_end = self.position;
        if self.take(b'.') {
            self.digits()?;
        }
        if self.take(b'e') || self.take(b'E') {
            let _has_sign = self.take(b'+') || self.take(b'-');
            self.digits()?;
        }
        let text = &self.text[start..self.position];
        Ok(if self.position == integer_end { Token::Integer(text) } else { Token::Fraction(text) })
    }

    fn digits(&mut self) -> Scanned<()> {
        if self.skip(|byte| byte.is_ascii_digit()) == 0 { Err("expected a digit") } else { Ok(()) }
    }

    fn literal(&mut self, word: &[u8], token: Token<'a>) -> Scanned<Token<'a>> {
        if !self.rest().starts_with(word) {
            return Err("expected a value");
        }
        self.position += word.len();
        Ok(token)
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.position..]
    }

    fn skip(&mut self, is_skipped: impl Fn(u8) -> bool) -> usize {
        let count = self.rest().iter().take_while(|byte| is_skipped(**byte)).count();
        self.position += count;
        count
    }

    /// Skips white space and returns the next byte.
    fn peek_token(&mut self) -> Option<u8> {
        self.skip(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n'));
        self.rest().first().copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.rest().first() == Some(&byte);
        self.position += usize::from(is_next);
        is_next
    }
}
