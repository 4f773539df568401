//! Splits a JAAS file into its login modules, each in the form of a `sasl.jaas.config` value.
//!
//! It knows comments, quotes and sections. The options of a module are parsed where the value is used.
//! Invariant: no error quotes the file, because it contains passwords.

use std::iter::Peekable;
use std::path::Path;
use std::str::Chars;

use crate::catalog::JAAS_FILE_PROPERTY;
use crate::providers::Lookup;

/// One `MODULE FLAG KEY="VALUE";` of a section.
pub(super) struct Module {
    pub(super) section: String,
    pub(super) text: String,
}

impl Module {
    /// Whether the module's class has this simple name.
    pub(super) fn is(&self, name: &str) -> bool {
        let class = self.text.split_whitespace().next().unwrap_or_default();
        class.rsplit('.').next() == Some(name)
    }
}

/// The JAAS file that these options of a JVM name.
pub(super) fn path_in(options: &str) -> Option<&str> {
    let (_, rest) = options.rsplit_once(&format!("{JAAS_FILE_PROPERTY}="))?;
    Some(rest.split_whitespace().next()?.trim_matches(['"', '\'', '=']))
}

pub(super) fn read(path: &str, lookup: Lookup) -> Result<Vec<Module>, String> {
    parse(&String::from_utf8_lossy(&(lookup.read)(Path::new(path))?)).map_err(str::to_owned)
}

/// The section `KafkaClient` of the JAAS file in `KAFKA_OPTS`, as a value of `sasl.jaas.config`.
///
/// # Errors
/// The file cannot be read or parsed.
pub fn client_jaas_config(lookup: Lookup) -> Result<Option<String>, String> {
    let options = (lookup.variable)("KAFKA_OPTS").unwrap_or_default();
    let Some(path) = path_in(&options) else { return Ok(None) };
    let modules = read(path, lookup)
        .map_err(|cause| format!("KAFKA_OPTS: cannot use the JAAS file {path}: {cause}"))?;
    Ok(modules.into_iter().find(|module| module.section == "KafkaClient").map(|module| module.text))
}

pub(super) fn parse(text: &str) -> Result<Vec<Module>, &'static str> {
    let mut modules = Vec::new();
    let mut section: Option<String> = None;
    let mut pending = String::new();
    let mut rest = text.chars().peekable();
    while let Some(character) = rest.next() {
        match (character, &section) {
            ('"' | '\'', _) => copy_quoted(character, &mut rest, &mut pending)?,
            ('/', _) if matches!(rest.peek(), Some('/' | '*')) => {
                skip_comment(&mut rest)?;
                pending.push(' ');
            }
            ('{', None) => section = Some(std::mem::take(&mut pending).trim().to_owned()),
            (';', Some(name)) => {
                let text = format!("{};", std::mem::take(&mut pending).trim());
                modules.push(Module { section: name.clone(), text });
            }
            ('}', Some(_)) if pending.trim().is_empty() => section = None,
            ('}', Some(_)) => return Err("a login module does not end with a semicolon"),
            (';', None) if pending.trim().is_empty() => {}
            ('{' | '}' | ';', _) => return Err("a section is not of the form NAME { MODULES };"),
            _ => pending.push(character),
        }
    }
    if section.is_some() || !pending.trim().is_empty() {
        return Err("the last section is not complete");
    }
    Ok(modules)
}

fn copy_quoted(
    quote: char,
    rest: &mut Peekable<Chars<'_>>,
    target: &mut String,
) -> Result<(), &'static str> {
    target.push(quote);
    while let Some(character) = rest.next() {
        target.push(character);
        if character == quote {
            return Ok(());
        }
        if character == '\\' {
            target.extend(rest.next());
        }
    }
    Err("a quote is not closed")
}

/// Skips a comment whose first slash has been read.
fn skip_comment(rest: &mut Peekable<Chars<'_>>) -> Result<(), &'static str> {
    if rest.next() == Some('/') {
        while rest.next_if(|character| *character != '\n').is_some() {}
        return Ok(());
    }
    while let Some(character) = rest.next() {
        if character == '*' && rest.next_if_eq(&'/').is_some() {
            return Ok(());
        }
    }
    Err("a comment is not closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_are_dropped_and_quotes_are_kept() {
        let text = "// it's {\nA { a.B required /* x=\"1\"; **/ y=\"/*;}\\\"//\"; C optional; };\n\
                    b.A {\n D required; // z;\n}";
        let modules = parse(text).unwrap();
        let found: Vec<_> = modules.iter().map(|m| (m.section.as_str(), m.text.as_str())).collect();
        let first = "a.B required   y=\"/*;}\\\"//\";";
        assert_eq!(found, [("A", first), ("A", "C optional;"), ("b.A", "D required;")]);
        assert!(modules[0].is("B") && !modules[1].is("B"));
    }

    #[test]
    fn an_incomplete_file_is_an_error() {
        for text in ["A { B required };", "A { B required;", "A { B x=\"; };", "/* A", "B x;", "A"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
