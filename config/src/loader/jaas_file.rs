//! Splits a JAAS file into its login modules, each in the form of a `sasl.jaas.config` value.
//!
//! It knows comments, quotes, sections and `${property}`.
//! The options of a module are parsed where the value is used.
//! Invariant: no error quotes the file, because it contains passwords.

use std::iter::Peekable;
use std::path::Path;
use std::str::Chars;

use super::java_options::JavaOptions;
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

    /// One module with the options of both. Kafka takes an option from the first module that has it.
    pub(super) fn merge(first: String, second: &Self) -> String {
        let mut words = first.trim_start();
        for _class_and_flag in 0..2 {
            words = words.trim_start_matches(|c: char| !c.is_whitespace() && c != ';').trim_start();
        }
        format!("{} {words}", second.text.trim_end_matches(';'))
    }
}

pub(super) fn read(path: &str, java: &JavaOptions, lookup: Lookup) -> Result<Vec<Module>, String> {
    let property = |name: &str| {
        java.get(name).map(|property| property.value.clone()).or_else(|| match name {
            "/" | "file.separator" => Some("/".to_owned()),
            "user.home" => (lookup.variable)("HOME"),
            _ => None,
        })
    };
    let text = (lookup.read)(Path::new(path))?;
    parse(&String::from_utf8_lossy(&text), &property).map_err(str::to_owned)
}

/// Looks up a system property.
type Properties<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The section `KafkaClient` of the JAAS file in `KAFKA_OPTS`, as a value of `sasl.jaas.config`.
///
/// # Errors
/// The file cannot be read or parsed.
pub fn client_jaas_config(lookup: Lookup) -> Result<Option<String>, String> {
    let java = JavaOptions::of_process(lookup);
    let Some(file) = java.get(JAAS_FILE_PROPERTY) else { return Ok(None) };
    let path = file.path();
    let modules = read(&path, &java, lookup)
        .map_err(|cause| format!("{}: cannot use the JAAS file {path}: {cause}", file.variable))?;
    Ok(modules.into_iter().find(|module| module.section == "KafkaClient").map(|module| module.text))
}

fn parse(text: &str, properties: Properties<'_>) -> Result<Vec<Module>, &'static str> {
    let mut modules = Vec::new();
    let mut section: Option<String> = None;
    let mut pending = String::new();
    let mut rest = text.trim_start_matches('\u{feff}').chars().peekable();
    while let Some(character) = rest.next() {
        match (character, &section) {
            ('"' | '\'', Some(_)) if pending.trim_end().ends_with('=') => {
                let mut value = String::new();
                copy_quoted(character, &mut rest, &mut value)?;
                pending += &expand(&value, properties)?;
            }
            ('"' | '\'', _) => copy_quoted(character, &mut rest, &mut pending)?,
            // Java knows no such comment, but it must not become a part of the section's name.
            ('#', None) => while rest.next_if(|next| *next != '\n').is_some() {},
            ('/', _) if matches!(rest.peek(), Some('/' | '*')) => {
                skip_comment(&mut rest)?;
                pending.push(' ');
            }
            ('{', None) => section = Some(std::mem::take(&mut pending).trim().replace('"', "")),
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

/// Replaces each `${NAME}` in a quoted value with that system property, as Java's `ConfigFile` does.
fn expand(quoted: &str, properties: Properties<'_>) -> Result<String, &'static str> {
    let (mut expanded, mut rest) = (String::new(), quoted);
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, after)) = after.split_once('}') else { break };
        if name.starts_with('{') {
            (expanded, rest) = (format!("{expanded}{before}${{{name}}}"), after);
            continue;
        }
        // Java removes the escapes first, so a backslash does not keep a placeholder.
        let is_escaped = before.chars().rev().take_while(|one| *one == '\\').count() % 2 == 1;
        expanded += &before[..before.len() - usize::from(is_escaped)];
        let value =
            properties(name).ok_or("a ${…} in it names a property that no -D option sets")?;
        for character in value.chars() {
            expanded.extend(matches!(character, '\\' | '"' | '\'').then_some('\\'));
            expanded.push(character);
        }
        rest = after;
    }
    expanded += rest;
    let is_emptied = expanded.len() == 2 && quoted.len() > 2;
    if is_emptied { Err("a ${…} in it stands for an empty value") } else { Ok(expanded) }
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
        let modules = parse(text, &|_| None).unwrap();
        let found: Vec<_> = modules.iter().map(|m| (m.section.as_str(), m.text.as_str())).collect();
        let first = "a.B required   y=\"/*;}\\\"//\";";
        assert_eq!(found, [("A", first), ("A", "C optional;"), ("b.A", "D required;")]);
        assert!(modules[0].is("B") && !modules[1].is("B"));
    }

    /// The results are those of OpenJDK 17's `ConfigFile`.
    #[test]
    fn system_properties_are_replaced_as_in_java() {
        let lookup = |name: &str| match name {
            "p" => Some(r#"s"c\t"#.to_owned()),
            "empty" => Some(String::new()),
            "nested" => Some("${p}".to_owned()),
            _ => None,
        };
        for (option, expected) in [
            (r#"x="a${p}b${p}""#, Some(r#"x="as\"c\\tbs\"c\\t""#)),
            (r#"x="\${p}""#, Some(r#"x="s\"c\\t""#)),
            (r#"x = "a${empty}""#, Some(r#"x = "a""#)),
            (r#"x="${nested}""#, Some(r#"x="${p}""#)),
            (r#"x="${p $p""#, Some(r#"x="${p $p""#)),
            (r#"x="${{p}}""#, Some(r#"x="${{p}}""#)),
            (r#""${p}"="""#, Some(r#""${p}"="""#)),
            (r#"x="${missing}""#, None),
            (r#"x="${empty}""#, None),
            (r#"x="${}""#, None),
        ] {
            let modules = parse(&format!("A {{ B required {option}; }};"), &lookup).ok();
            let expected = expected.map(|option| format!("B required {option};"));
            assert_eq!(modules.map(|mut all| all.remove(0).text), expected, "{option}");
        }
    }

    #[test]
    fn a_section_is_found_after_a_byte_order_mark_or_a_shell_comment_and_in_quotes() {
        for start in ["\u{feff}A", "# it's a comment\nA", "\"A\""] {
            let modules = parse(&format!("{start} {{ B required; }};"), &|_| None).unwrap();
            assert_eq!(modules[0].section, "A", "{start}");
        }
    }

    #[test]
    fn an_incomplete_file_is_an_error() {
        for text in ["A { B required };", "A { B required;", "A { B x=\"; };", "/* A", "B x;", "A"]
        {
            assert!(parse(text, &|_| None).is_err(), "{text}");
        }
    }
}
