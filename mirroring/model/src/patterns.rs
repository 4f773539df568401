//! Selects a mirror's topics and groups by name.

use std::collections::BTreeSet;

use ottla_regex::{Charset, Regex, Syntax};

use crate::admin::{Mirror, Problem};

const PATTERN_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub struct NameFilter {
    include: Vec<Regex>,
    exclude: Vec<Regex>,
}

impl NameFilter {
    pub fn topics(mirror: &Mirror) -> Result<Self, Problem> {
        Ok(Self { include: compile(&mirror.topics)?, exclude: compile(&mirror.exclude_topics)? })
    }

    pub fn groups(mirror: &Mirror) -> Result<Self, Problem> {
        Ok(Self { include: compile(&mirror.groups)?, exclude: compile(&mirror.exclude_groups)? })
    }

    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let any = |patterns: &[Regex]| patterns.iter().any(|pattern| pattern.is_match(name));
        any(&self.include) && !any(&self.exclude)
    }
}

fn compile(patterns: &[String]) -> Result<Vec<Regex>, Problem> {
    let compile = |text: &String| {
        ottla_regex::compile(text, Syntax::Java, Charset::Any, PATTERN_BYTES_MAX).map_err(|error| {
            let fix = "use a regular expression for the whole name, such as 'orders.*'";
            Problem::new(format!("the pattern {text:?} is invalid: {error}"), fix)
        })
    };
    patterns.iter().map(compile).collect()
}

/// The names that patterns such as `orders` or `a|b` spell out. Each is a pattern too.
fn named(patterns: &[String]) -> impl Iterator<Item = &str> {
    let is_plain = |pattern: &&String| {
        pattern.replace(r"\.", ".").chars().all(|c| c.is_alphanumeric() || "._-|".contains(c))
    };
    patterns
        .iter()
        .filter(is_plain)
        .flat_map(|pattern| pattern.split('|'))
        .filter(|name| !name.is_empty())
}

/// The names in the patterns that the filter selects, and that match nothing in `existing`.
#[must_use]
pub fn absent(patterns: &[String], filter: &NameFilter, existing: &BTreeSet<&str>) -> Vec<String> {
    let absent = named(patterns).filter_map(|pattern| {
        let name = pattern.replace(r"\.", ".");
        if existing.contains(&*name) || !filter.matches(&name) {
            return None;
        }
        let regex = compile(&[pattern.to_owned()]).ok()?.pop()?;
        (!existing.iter().any(|other| regex.is_match(other))).then_some(name)
    });
    absent.collect()
}

/// The pattern that matches only this topic.
pub(crate) fn literal(topic: &str) -> String {
    topic.replace('.', r"\.")
}
