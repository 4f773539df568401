//! Maps a certificate's distinguished name to a user name with `ssl.principal.mapping.rules`.
//!
//! Parses and applies the rules like Kafka's `SslPrincipalMapper` (KIP-371). It does not parse certificates.
//! Invariant: the first rule that matches the whole name applies. A name that matches no rule has no user.

use ottla_regex::{Charset, Regex, Syntax};

mod kerberos;

pub use kerberos::{KerberosRules, NoUser};

/// The size limit of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 10 << 20;

/// An ordered list of mapping rules.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// Keeps the name unchanged.
    Default,
    Replace {
        pattern: Regex,
        replacement: Vec<Part>,
        case: Case,
    },
}

/// A piece of a replacement.
#[derive(Clone, Copy, Debug)]
enum Part {
    Literal(char),
    Group(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Same,
    Lower,
    Upper,
}

impl Case {
    fn apply(self, name: String) -> String {
        match self {
            Self::Same => name,
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}

/// Why mapping rules are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    #[error(
        "Invalid rule: `{0}`; write DEFAULT or RULE:pattern/replacement/, optionally followed \
         by L or U"
    )]
    Syntax(String),
    #[error(
        "Invalid rule: `{0}`; write DEFAULT or RULE:[N:FORMAT](MATCH)s/FROM/TO/, where FORMAT \
         refers to $0 up to $N"
    )]
    KerberosSyntax(String),
    #[error(
        "cannot compile the pattern `{pattern}` ({cause}); look-around and back-references are \
         not supported"
    )]
    Pattern { pattern: String, cause: String },
    #[error(
        "the replacement `{0}` has a `$` that refers to no group of the pattern; write $1 or ${{name}} \
         for a group, and \\$ for a dollar sign"
    )]
    Replacement(String),
}

impl MappingError {
    fn pattern(pattern: &str, error: &ottla_regex::Error) -> Self {
        Self::Pattern { pattern: pattern.to_owned(), cause: error.to_string() }
    }
}

impl MappingRules {
    /// Parses comma-separated rules.
    ///
    /// # Errors
    /// The first invalid rule.
    pub fn parse(text: &str) -> Result<Self, MappingError> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, tail) = parse_rule(rest)?;
            rules.push(rule);
            rest = tail.trim_start();
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(Self(rules))
    }

    /// Returns the user name, or `None` if no rule matches.
    #[must_use]
    pub fn apply(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(name))
    }
}

impl Rule {
    fn apply(&self, name: &str) -> Option<String> {
        let Self::Replace { pattern, replacement, case } = self else {
            return Some(name.to_owned());
        };
        let captures = pattern.captures(name)?;
        Some(case.apply(expand(replacement, |group| Some(captures.get(group)?.as_str()))))
    }
}

fn parse_rule(text: &str) -> Result<(Rule, &str), MappingError> {
    let invalid = || MappingError::Syntax(text.to_owned());
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, skip_comma(rest).ok_or_else(invalid)?));
    }
    let rest = text.strip_prefix("RULE:").ok_or_else(invalid)?;
    let (pattern, rest) = split_at_slash(rest).ok_or_else(invalid)?;
    let (replacement, rest) = split_at_slash(rest).ok_or_else(invalid)?;
    let (case, rest) = match rest.as_bytes().first() {
        Some(b'L') => (Case::Lower, &rest[1..]),
        Some(b'U') => (Case::Upper, &rest[1..]),
        _ => (Case::Same, rest),
    };
    let rest = skip_comma(rest).ok_or_else(invalid)?;
    let compiled = ottla_regex::compile(pattern, Syntax::Java, Charset::Any, PATTERN_BYTES_MAX);
    let pattern = compiled.map_err(|error| MappingError::pattern(pattern, &error))?;
    // Kafka keeps the number of a missing group as text, if the pattern has any group.
    let missing_group = (pattern.captures_len() > 1).then_some(Part::Literal('$'));
    let replacement = parse_replacement(replacement, &pattern, missing_group)
        .ok_or_else(|| MappingError::Replacement(replacement.to_owned()))?;
    Ok((Rule::Replace { pattern, replacement, case }, rest))
}

fn skip_comma(rest: &str) -> Option<&str> {
    let rest = rest.trim_start();
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix(',') }
}

/// Splits at the first unescaped slash.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            '/' if !escaped => return Some((&text[..at], &text[at + 1..])),
            '\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    None
}

/// Parses Java's replacement syntax: `$1` and `${name}` are groups, and a backslash escapes the next
/// character. Returns `None` where Java would throw, which makes Kafka reject every client that the rule
/// matches.
fn parse_replacement(
    replacement: &str,
    pattern: &Regex,
    missing_group: Option<Part>,
) -> Option<Vec<Part>> {
    let groups = pattern.captures_len();
    let mut parts = Vec::new();
    let mut rest = replacement.chars().peekable();
    while let Some(c) = rest.next() {
        parts.push(match c {
            '\\' => Part::Literal(rest.next()?),
            '$' if rest.next_if_eq(&'{').is_some() => {
                let name: String = std::iter::from_fn(|| rest.next_if(|c| *c != '}')).collect();
                rest.next()?;
                Part::Group(pattern.capture_names().position(|known| known == Some(&name))?)
            }
            '$' => {
                rest.peek().filter(|c| c.is_ascii_digit())?;
                let mut group = None;
                while let Some(digit) = rest.peek().and_then(|c| c.to_digit(10)) {
                    let longer = group.unwrap_or(0) * 10 + digit as usize;
                    if longer >= groups {
                        break;
                    }
                    group = Some(longer);
                    rest.next();
                }
                group.map(Part::Group).or(missing_group)?
            }
            other => Part::Literal(other),
        });
    }
    Some(parts)
}

fn expand<'a>(replacement: &[Part], captured: impl Fn(usize) -> Option<&'a str>) -> String {
    let mut text = String::new();
    for part in replacement {
        match *part {
            Part::Literal(c) => text.push(c),
            Part::Group(group) => text.push_str(captured(group).unwrap_or_default()),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_decides() {
        let rules = MappingRules::parse(
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, \
             RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, \
             RULE:^cn=(.*?),ou=(.*?),dc=(.*?),dc=(.*?)$/$1@$2/U, \
             RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L, DEFAULT",
        )
        .unwrap();
        for (name, user) in [
            ("CN=Duke,OU=ServiceUsers,O=Org,C=US", "Duke"),
            ("CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US", "duke@sme"),
            ("cn=duke,ou=sme,dc=mycp,dc=com", "DUKE@SME"),
            ("O=SME,CN=duke", "duke"),
            ("OU=JavaSoft,O=Sun", "OU=JavaSoft,O=Sun"),
        ] {
            assert_eq!(rules.apply(name).as_deref(), Some(user), "{name}");
        }
    }

    #[test]
    fn a_name_that_matches_no_rule_has_no_user() {
        let rules = MappingRules::parse(r"RULE:^CN=([^,\/]*),.*$/$1\/x$9/").unwrap();
        assert_eq!(rules.apply("CN=a,O=b").as_deref(), Some("a/x$9"));
        assert_eq!(rules.apply("O=b"), None);
        assert_eq!(rules.apply("x CN=a,O=b"), None, "all of the name has to match");
    }

    #[test]
    fn a_dollar_sign_refers_to_a_group_or_is_escaped() {
        let user = |replacement: &str| {
            let rules = MappingRules::parse(&format!("RULE:^CN=(?<cn>.*)$/{replacement}/"));
            rules.ok()?.apply("CN=orders")
        };
        assert_eq!(user(r"\$$1").as_deref(), Some("$orders"));
        assert_eq!(user("svc-${cn}").as_deref(), Some("svc-orders"));
        for illegal in ["$$1", "$1$", "$x", "${other}", "${cn", "${1}"] {
            assert_eq!(user(illegal), None, "{illegal}");
        }
        assert!(MappingRules::parse("RULE:^CN=.*$/$1/").is_err(), "the pattern has no group");
    }

    #[test]
    fn letter_classes_match_unicode() {
        let rules = MappingRules::parse(r"RULE:^CN=(\p{L}+).*$/$1/L").unwrap();
        assert_eq!(rules.apply("CN=Øystein,O=b").as_deref(), Some("øystein"));
        assert_eq!(rules.apply("CN=5,O=b"), None);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for text in ["default", "RULE:a", "RULE:a/b", "RULE:a/b/x", "RULE:a/b/L,x", "DEFAULT/L"] {
            assert!(MappingRules::parse(text).is_err(), "{text}");
        }
        assert!(MappingRules::parse("RULE:(?=a)/b/").unwrap_err().to_string().contains("look"));
        assert_eq!(MappingRules::parse("").unwrap().apply("CN=a").as_deref(), Some("CN=a"));
    }
}
