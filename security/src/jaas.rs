//! Parses `sasl.jaas.config`: one login module with its options.
//!
//! The syntax follows Kafka's `JaasConfig`. Options are not interpreted here.
//! Invariant: no error quotes the config, because it contains passwords.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

/// A login module with its options.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, String>,
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginModule").field("class", &self.class).finish_non_exhaustive()
    }
}

/// Why a JAAS config is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    #[error("Login module not specified in JAAS config")]
    NoModule,
    #[error("Control flag is not available in JAAS config: write `MODULE required KEY=\"VALUE\";`")]
    NoFlag,
    #[error("Value not specified for a key in JAAS config: write KEY=\"VALUE\"")]
    NoValue,
    #[error("JAAS config entry not terminated by semi-colon")]
    Unterminated,
    #[error("a quote is not closed in JAAS config")]
    UnclosedQuote,
    #[error("JAAS config property contains more than one login module, should be 1")]
    MultipleModules,
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Text(String),
    Symbol(char),
}

impl LoginModule {
    /// Parses `MODULE FLAG KEY=VALUE ...;`.
    ///
    /// # Errors
    /// A part is missing, or there is more than one module.
    pub fn parse(line: &str) -> Result<Self, JaasError> {
        let mut tokens = Tokenizer { rest: line.chars().peekable() };
        let Some(Token::Text(class)) = tokens.next()? else { return Err(JaasError::NoModule) };
        match tokens.next()? {
            Some(Token::Text(flag)) if is_flag(&flag) => {}
            _ => return Err(JaasError::NoFlag),
        }
        let mut options = BTreeMap::new();
        loop {
            match tokens.next()? {
                Some(Token::Symbol(';')) => break,
                Some(Token::Text(key)) => {
                    let (Some(Token::Symbol('=')), Some(Token::Text(value))) =
                        (tokens.next()?, tokens.next()?)
                    else {
                        return Err(JaasError::NoValue);
                    };
                    options.insert(key, value);
                }
                _ => return Err(JaasError::Unterminated),
            }
        }
        match tokens.next()? {
            None => Ok(Self { class, options }),
            Some(_) => Err(JaasError::MultipleModules),
        }
    }

    /// The last part of the class's name, such as `PlainLoginModule`.
    #[must_use]
    pub fn simple_name(&self) -> &str {
        self.class.rsplit('.').next().unwrap_or_default()
    }

    /// The users of a PLAIN or SCRAM module: options `user_NAME="PASSWORD"`.
    pub fn users(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options
            .iter()
            .filter_map(|(key, password)| Some((key.strip_prefix("user_")?, password.as_str())))
    }
}

fn is_flag(text: &str) -> bool {
    ["required", "requisite", "sufficient", "optional"]
        .iter()
        .any(|flag| flag.eq_ignore_ascii_case(text))
}

struct Tokenizer<'a> {
    rest: Peekable<Chars<'a>>,
}

impl Tokenizer<'_> {
    fn next(&mut self) -> Result<Option<Token>, JaasError> {
        while self.rest.next_if(|c| c.is_whitespace()).is_some() || self.skip_comment() {}
        let Some(first) = self.rest.next() else { return Ok(None) };
        if first == '"' || first == '\'' {
            return self.quoted(first).map(Some);
        }
        if first == ';' || first == '=' {
            return Ok(Some(Token::Symbol(first)));
        }
        let mut word = String::from(first);
        let ends = |c: &char| c.is_whitespace() || matches!(c, ';' | '=' | '"' | '\'');
        // Java refuses other words, such as a URL. Earlier releases took them whole.
        let is_javas = |word: &str| word.chars().all(|c| c.is_alphanumeric() || "._-$".contains(c));
        while !(self.rest.peek() == Some(&'/') && is_javas(&word) && self.skip_comment())
            && let Some(next) = self.rest.next_if(|c| !ends(c))
        {
            word.push(next);
        }
        Ok(Some(Token::Text(word)))
    }

    /// Returns false if no comment begins here.
    fn skip_comment(&mut self) -> bool {
        let mut after = self.rest.clone();
        match (after.next(), after.next()) {
            (Some('/'), Some('/')) => while after.next_if(|c| *c != '\n').is_some() {},
            (Some('/'), Some('*')) => {
                while after.next().is_some_and(|c| c != '*' || after.next_if_eq(&'/').is_none()) {}
            }
            _ => return false,
        }
        self.rest = after;
        true
    }

    /// Reads the rest of an escape of up to three octal digits, whose value fits in a byte.
    fn octal(&mut self, first: u8) -> char {
        let mut value = first;
        for _ in 0..if first <= 3 { 2 } else { 1 } {
            let Some(digit) = self.rest.next_if(|c| c.is_digit(8)) else { break };
            value = 8 * value + (digit as u8 - b'0');
        }
        char::from(value)
    }

    /// Reads a quoted string with Java's escape sequences.
    fn quoted(&mut self, quote: char) -> Result<Token, JaasError> {
        let mut text = String::new();
        loop {
            match self.rest.next().ok_or(JaasError::UnclosedQuote)? {
                '\\' => text.push(match self.rest.next().ok_or(JaasError::UnclosedQuote)? {
                    'n' => '\n',
                    't' => '\t',
                    'r' => '\r',
                    'b' => '\u{8}',
                    'f' => '\u{c}',
                    'a' => '\u{7}',
                    'v' => '\u{b}',
                    digit @ '0'..='7' => self.octal(digit as u8 - b'0'),
                    other => other,
                }),
                end if end == quote => return Ok(Token::Text(text)),
                other => text.push(other),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_module_and_its_users() {
        let line = r#" org.apache.kafka.common.security.plain.PlainLoginModule required
            username="admin" password='a"b' user_admin="a\"b;=" user_ann=plain-word ; "#;
        let module = LoginModule::parse(line).unwrap();
        assert_eq!(module.simple_name(), "PlainLoginModule");
        assert_eq!(module.options["password"], "a\"b");
        let users: Vec<_> = module.users().collect();
        assert_eq!(users, [("admin", "a\"b;="), ("ann", "plain-word")]);
        assert!(!format!("{module:?}").contains("plain-word"));
    }

    #[test]
    fn errors_name_the_missing_part() {
        for (line, error) in [
            ("", JaasError::NoModule),
            ("a.B", JaasError::NoFlag),
            ("a.B maybe;", JaasError::NoFlag),
            ("a.B required", JaasError::Unterminated),
            ("a.B required x;", JaasError::NoValue),
            ("a.B required x=;", JaasError::NoValue),
            ("a.B required x=\"y", JaasError::UnclosedQuote),
            ("a.B required; c.D required;", JaasError::MultipleModules),
        ] {
            assert_eq!(LoginModule::parse(line), Err(error), "{line}");
        }
    }
}
