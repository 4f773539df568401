//! Maps a Kerberos principal to a user name with `sasl.kerberos.principal.to.local.rules`.
//!
//! Invariants: the first rule that matches applies, as in Kafka. A user name has neither `/` nor `@`.

use ottla_regex::{Charset, Regex, Syntax};

use super::{Case, MappingError, PATTERN_BYTES_MAX, Part, expand, parse_replacement};

/// An ordered list of rules.
#[derive(Clone, Debug)]
pub struct KerberosRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// The first component, for principals of the default realm.
    Default,
    Custom(Box<CustomRule>),
}

/// `RULE:[components:format](filter)s/from/to/g/L`
#[derive(Clone, Debug)]
struct CustomRule {
    components: usize,
    /// Group 0 is the realm.
    format: Vec<Part>,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    case: Case,
}

#[derive(Clone, Debug)]
struct Substitution {
    from: Regex,
    to: Vec<Part>,
    is_global: bool,
}

/// Why a principal has no user name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoUser {
    #[error("it is not of the form NAME@REALM or NAME/HOST@REALM")]
    Malformed,
    #[error("no rule matches it, and the default realm is {0:?}")]
    NoRule(String),
    #[error("its rule gives {0:?}, which is empty or contains / or @")]
    NotSimple(String),
}

impl KerberosRules {
    /// # Errors
    /// The first invalid rule.
    pub fn parse(rules: &[String]) -> Result<Self, MappingError> {
        let parse = |text: &String| match text.as_str() {
            "DEFAULT" => Ok(Rule::Default),
            text => Ok(Rule::Custom(Box::new(CustomRule::parse(text)?))),
        };
        rules.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// # Errors
    /// The login must fail.
    pub fn apply(&self, principal: &str, default_realm: &str) -> Result<String, NoUser> {
        let (name, realm) = principal.split_once('@').ok_or(NoUser::Malformed)?;
        let parts: Vec<&str> = std::iter::once(realm).chain(name.split('/')).collect();
        // A backslash escapes a separator, so the components would be wrong.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return Err(NoUser::Malformed);
        }
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| parts[1].to_owned()),
            Rule::Custom(rule) => rule.apply(&parts),
        });
        match user.ok_or_else(|| NoUser::NoRule(default_realm.to_owned()))? {
            user if user.is_empty() || user.contains(['/', '@']) => Err(NoUser::NotSimple(user)),
            user => Ok(user),
        }
    }
}

impl CustomRule {
    fn parse(text: &str) -> Result<Self, MappingError> {
        let invalid = || MappingError::KerberosSyntax(text.to_owned());
        let head = text.strip_prefix("RULE:[").and_then(|rest| rest.split_once(']'));
        let (head, mut rest) = head.ok_or_else(invalid)?;
        let (components, format) = head.split_once(':').ok_or_else(invalid)?;
        let components = components.parse().map_err(|_| invalid())?;
        let format = parse_format(format, components).ok_or_else(invalid)?;
        let (mut filter, mut substitution) = (None, None);
        if let Some((pattern, tail)) = rest.strip_prefix('(').and_then(|rest| rest.split_once(')'))
        {
            let compiled =
                ottla_regex::compile(pattern, Syntax::Java, Charset::Any, PATTERN_BYTES_MAX);
            filter = Some(compiled.map_err(|error| MappingError::pattern(pattern, &error))?);
            rest = tail;
        }
        if let Some(tail) = rest.strip_prefix("s/") {
            let (from, tail) = tail.split_once('/').ok_or_else(invalid)?;
            let (to, tail) = tail.split_once('/').ok_or_else(invalid)?;
            substitution = Some(Substitution::new(from, to, tail.starts_with('g'))?);
            rest = tail.strip_prefix('g').unwrap_or(tail);
        }
        let case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => Case::Same,
            "L" => Case::Lower,
            "U" => Case::Upper,
            _ => return Err(invalid()),
        };
        Ok(Self { components, format, filter, substitution, case })
    }

    /// `parts` are the realm and then the components.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.components {
            return None;
        }
        let mut name = expand(&self.format, |index| parts.get(index).copied());
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some(substitution) = &self.substitution {
            name = substitution.apply(&name);
        }
        Some(self.case.apply(name))
    }
}

fn parse_format(format: &str, components: usize) -> Option<Vec<Part>> {
    let mut pieces = format.split('$');
    let mut parts: Vec<Part> = pieces.next()?.chars().map(Part::Literal).collect();
    for piece in pieces {
        let literal = piece.trim_start_matches(|c: char| c.is_ascii_digit());
        let index =
            piece.strip_suffix(literal)?.parse().ok().filter(|index| *index <= components)?;
        parts.push(Part::Group(index));
        parts.extend(literal.chars().map(Part::Literal));
    }
    Some(parts)
}

impl Substitution {
    fn new(from: &str, to: &str, is_global: bool) -> Result<Self, MappingError> {
        let compiled =
            ottla_regex::compile_search(from, Syntax::Java, Charset::Any, PATTERN_BYTES_MAX);
        let from = compiled.map_err(|error| MappingError::pattern(from, &error))?;
        let to = parse_replacement(to, &from, None)
            .ok_or_else(|| MappingError::Replacement(to.to_owned()))?;
        Ok(Self { from, to, is_global })
    }

    /// Unlike `Regex::replace_all`, Java also replaces an empty match right after another match.
    fn apply(&self, name: &str) -> String {
        let (mut result, mut copied, mut next) = (String::new(), 0, 0);
        while next <= name.len()
            && let Some(captures) = self.from.captures_at(name, next)
            && let Some(found) = captures.get(0)
        {
            result += &name[copied..found.start()];
            result += &expand(&self.to, |group| Some(captures.get(group)?.as_str()));
            (copied, next) = (found.end(), found.end());
            if !self.is_global {
                break;
            }
            if found.is_empty() {
                next += name[next..].chars().next().map_or(1, char::len_utf8);
            }
        }
        result + &name[copied..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(text: &str) -> Result<KerberosRules, MappingError> {
        KerberosRules::parse(&text.split(',').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn names_map_as_in_kafka() {
        let recorded =
            include_str!("kerberos-4.4.tsv").lines().filter(|line| !line.starts_with('#'));
        let cases: Vec<Vec<&str>> = recorded.map(|line| line.split('\t').collect()).collect();
        assert!(cases.len() >= 200);
        for case in cases {
            let user =
                rules(case[0]).ok().and_then(|rules| rules.apply(case[1], "EXAMPLE.COM").ok());
            assert_eq!(user.as_deref().unwrap_or("-"), case[2], "{case:?}");
        }
    }

    #[test]
    fn a_rule_that_would_fail_every_login_is_refused() {
        for rule in
            ["RULE:[1:$2]", "RULE:[1:$]", "RULE:[1:$1]s/(a)/$2/", "RULE:[1:$1]([)", "default"]
        {
            assert!(rules(rule).is_err(), "{rule}");
        }
    }

    #[test]
    fn an_escaped_separator_does_not_split_a_name() {
        assert_eq!(rules("RULE:[2:$2]").unwrap().apply(r"x\/admin@R", "R"), Err(NoUser::Malformed));
    }
}
