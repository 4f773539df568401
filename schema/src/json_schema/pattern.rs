//! [`Pattern`]: an ECMA-262 regular expression, matched by `regex-lite` at a cost that is known in advance.
//!
//! Only a malformed expression is refused. Where `regex-lite` cannot decide, the verdict is `Maybe`:
//! - Lookaheads and lookbehinds are skipped. The rest of the expression must match.
//! - The common `\p` classes are exact for ASCII, and allow every other character.
//! - An expression is not checked at all if it has backreferences, inline flags, other `\p` classes or
//!   syntax of Java alone, or if it exceeds the limits below.

mod class;
mod cost;
mod translate;

use std::collections::BTreeMap;
use std::sync::Arc;

use regex_lite::{Regex, RegexBuilder};

use self::translate::{Precision, Untranslatable, translate};
use super::text::excerpt;

/// The most states that may be active at once. At this width a match takes 50 of a payload byte's 64 steps.
const WIDTH_MAX: usize = 400;
const STATES_PER_STEP: usize = 8;

/// The most states in all patterns of a schema, beyond one for each byte of their text. `a{1000}` has 1,000.
const EXTRA_STATES_MAX: usize = 100_000;

const SOURCE_BYTES_MAX: usize = 16 << 10;

/// Whether a value matches a pattern or a subschema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Yes,
    No,
    Maybe,
}

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) source: String,
    matcher: Option<Matcher>,
}

#[derive(Debug)]
struct Matcher {
    regex: Regex,
    precision: Precision,
    width: usize,
}

impl Pattern {
    /// The most work that [`Self::matches`] does. A match cannot be interrupted, so this is charged first.
    pub(super) fn steps(&self, text: &str) -> usize {
        let width = self.matcher.as_ref().map_or(0, |matcher| matcher.width);
        1 + (text.len() + 1) * width.div_ceil(STATES_PER_STEP)
    }

    pub(super) fn matches(&self, text: &str) -> Verdict {
        let Some(matcher) = &self.matcher else { return Verdict::Maybe };
        match matcher.precision {
            _ if !matcher.regex.is_match(text) => Verdict::No,
            Precision::Exact => Verdict::Yes,
            Precision::ExactForAscii if text.is_ascii() => Verdict::Yes,
            Precision::ExactForAscii | Precision::Superset => Verdict::Maybe,
        }
    }
}

/// Compiles each distinct pattern of a schema once.
#[derive(Default)]
pub(super) struct PatternCache<'a> {
    compiled: BTreeMap<&'a str, Arc<Pattern>>,
    extra_states: usize,
}

impl<'a> PatternCache<'a> {
    pub(super) fn compile(&mut self, source: &'a str) -> Result<Arc<Pattern>, String> {
        if let Some(pattern) = self.compiled.get(source) {
            return Ok(Arc::clone(pattern));
        }
        let matcher = match self.matcher(source) {
            Ok(matcher) => Some(matcher),
            Err(Untranslatable::Unsupported) => None,
            Err(Untranslatable::Malformed(problem)) => {
                return Err(format!("has {problem} in the expression {:?}", excerpt(source)));
            }
        };
        let pattern = Arc::new(Pattern { source: source.to_owned(), matcher });
        self.compiled.insert(source, Arc::clone(&pattern));
        Ok(pattern)
    }

    fn matcher(&mut self, source: &str) -> Result<Matcher, Untranslatable> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(Untranslatable::Unsupported);
        }
        let (text, precision, cost) = translate(source)?;
        let extra_states = cost.states().saturating_sub(source.len());
        if cost.width() > WIDTH_MAX || extra_states > EXTRA_STATES_MAX - self.extra_states {
            return Err(Untranslatable::Unsupported);
        }
        self.extra_states += extra_states;
        let regex = RegexBuilder::new(&text).build().map_err(|_| Untranslatable::Unsupported)?;
        Ok(Matcher { regex, precision, width: cost.width() })
    }
}
