//! Resolves the members' regular expression subscriptions to topics.
//!
//! Decides when and against which topics an expression is matched, and drops unused expressions. It does not
//! bump the group epoch.
//!
//! All members with the same expression share the result, although their permissions may differ. So a topic
//! is checked when it is created and only rarely after that; otherwise the members' heartbeats would keep
//! adding and removing it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{Timestamp, TopicName, Uuid};
use ottla_regex::{Charset, Regex, Syntax};

use super::ConsumerGroup;
use super::interval::has_elapsed;
use super::record::{ConsumerChange, ResolvedRegex};
use crate::group::classic::StepContext;
use crate::group::join::NAME_MAX;
use crate::group::request::TopicVisibility;
use crate::heap_size::heap_size;
use crate::metadata::topic_name::is_internal;

/// The minimum interval between matches against newly created topics.
const NEW_TOPICS_INTERVAL: Duration = Duration::from_secs(1);

/// The size limit of a short expression once compiled, which counted repetitions can reach. Matching time
/// grows with the size, and blocks other groups.
const REGEX_BYTES_MAX: usize = 256 << 10;
/// A long expression may be this many times its length, so that a list of topic names always fits.
const COMPILED_RATIO_MAX: usize = 48;

/// The topics against which an expression was last matched, and when.
#[derive(Clone, Debug)]
pub(super) struct RegexScan {
    names: Arc<BTreeMap<Uuid, TopicName>>,
    at: Timestamp,
    full_at: Timestamp,
}

// The names belong to a metadata image.
heap_size!(RegexScan);

impl ConsumerGroup {
    /// Resolves a member's expression against the topics that it may see. Returns true if the result changed.
    pub(super) fn resolve_regex(
        &mut self,
        ctx: &mut StepContext<'_>,
        id: &Arc<str>,
        visibility: Option<&dyn TopicVisibility>,
    ) -> bool {
        let text = Arc::clone(&self.members[id].metadata.regex);
        let names = ctx.image.names();
        let scan = self.regex_scans.get(&text);
        let refresh = ctx.settings.consumer.regex_refresh_interval;
        let is_old = scan.is_none_or(|last| has_elapsed(last.full_at, refresh, ctx.now));
        let has_new = |last: &RegexScan| {
            !Arc::ptr_eq(&last.names, names) && has_elapsed(last.at, NEW_TOPICS_INTERVAL, ctx.now)
        };
        if text.is_empty() || (!is_old && !scan.is_some_and(has_new)) {
            return false;
        }
        let before = scan.filter(|_| !is_old).zip(self.regexes.get(&text));
        let mut topics: BTreeSet<Arc<str>> = before
            .into_iter()
            .flat_map(|(_, matched)| &matched.topics)
            .filter(|name| ctx.image.topic(name).is_some())
            .cloned()
            .collect();
        let new = added_topics(before.map(|(scan, _)| &*scan.names), names);
        let found = matching_topics(&text, new).into_iter();
        topics.extend(
            found.filter(|name| visibility.is_none_or(|visibility| visibility.is_visible(name))),
        );
        let full_at = before.map_or(ctx.now.wall, |(scan, _)| scan.full_at);
        let scan = RegexScan { names: Arc::clone(names), at: ctx.now.wall, full_at };
        self.regex_scans.insert(Arc::clone(&text), scan);
        if self.regexes.get(&text).is_some_and(|before| before.topics == topics) {
            return false;
        }
        let matched = ResolvedRegex { topics, version: ctx.image.end().get(), at: ctx.now.wall };
        let change = ConsumerChange::Regex(Arc::clone(&text), Some(matched));
        if change.record(&self.id).size() <= ctx.settings.record_bytes_max {
            self.write_change(ctx, change);
        } else {
            // The result is too large for a record. The next coordinator resolves the expression itself.
            self.apply(change);
        }
        true
    }

    /// Deletes the expressions that no member uses.
    pub(super) fn drop_unused_regexes(&mut self, ctx: &mut StepContext<'_>) {
        let is_unused = |text: &&Arc<str>| !self.subscriptions.has_regex(text);
        let unused: Vec<Arc<str>> = self.regexes.keys().filter(is_unused).cloned().collect();
        for text in unused {
            self.write_change(ctx, ConsumerChange::Regex(text, None));
        }
    }
}

/// The topics created since the previous scan.
fn added_topics<'a>(
    before: Option<&'a BTreeMap<Uuid, TopicName>>,
    now: &'a BTreeMap<Uuid, TopicName>,
) -> impl Iterator<Item = &'a TopicName> {
    // Both maps are sorted by topic id.
    let mut known = before.into_iter().flat_map(BTreeMap::keys).peekable();
    let new = now.iter().filter(move |(id, _)| {
        while known.next_if(|known| known < id).is_some() {}
        known.next_if_eq(id).is_none()
    });
    new.map(|(_, name)| name)
}

/// The topics that a regular expression matches as a whole.
pub fn matching_topics<'a>(
    regex: &str,
    topics: impl Iterator<Item = &'a TopicName>,
) -> BTreeSet<Arc<str>> {
    // Users do not expect `.*` to match internal topics.
    let with_internal = regex.contains("__");
    let mut topics = topics.filter(|name| with_internal || !is_internal(name)).peekable();
    if topics.peek().is_none() {
        return BTreeSet::new();
    }
    let Ok(regex) = compile_regex(regex) else { return BTreeSet::new() };
    topics.filter(|topic| regex.is_match(topic)).cloned().collect()
}

/// Compiles a regular expression that matches whole topic names.
///
/// # Errors
/// The expression is invalid or too large.
pub(super) fn compile_regex(regex: &str) -> Result<Regex, String> {
    if regex.len() > NAME_MAX {
        return Err(format!("it is longer than {NAME_MAX} bytes"));
    }
    let bytes_max = REGEX_BYTES_MAX.max(COMPILED_RATIO_MAX * regex.len());
    ottla_regex::compile(regex, Syntax::Re2, Charset::Ascii, bytes_max)
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_topic_names_may_fill_the_whole_expression() {
        let names = Vec::from_iter((0..1_500).map(|number| format!("shop.orders-eu_{number:05}")));
        let regex = compile_regex(&names.join("|")).unwrap();
        assert!(regex.is_match("shop.orders-eu_01499"));
        assert!(!regex.is_match("shop.orders-eu_01500"));
    }
}
