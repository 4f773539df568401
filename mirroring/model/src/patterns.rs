//! Selects a mirror's topics and groups by name.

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

/// The pattern that matches only this topic.
pub(crate) fn literal(topic: &str) -> String {
    topic.replace('.', r"\.")
}
