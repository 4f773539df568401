//! Reference counts of a group's subscribed topic names, regular expressions and classic protocols.
//!
//! With these counts, a change of one member needs no scan of the others. This module does not resolve
//! expressions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::group::model::consumer_member::MemberMetadata;
use crate::heap_size::heap_size;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Subscriptions {
    topics: BTreeMap<Arc<str>, usize>,
    regexes: BTreeMap<Arc<str>, usize>,
    /// The number of classic members, and how many of them support each protocol.
    classic: usize,
    protocols: BTreeMap<Arc<str>, usize>,
}

heap_size!(Subscriptions: topics, regexes, protocols; classic);

impl Subscriptions {
    /// Updates the counts after a member's metadata changed.
    pub(super) fn replace(&mut self, before: &MemberMetadata, after: &MemberMetadata) {
        if before.topics != after.topics {
            before.topics.iter().for_each(|topic| decrement(&mut self.topics, topic));
            after.topics.iter().for_each(|topic| increment(&mut self.topics, topic));
        }
        if before.regex != after.regex {
            decrement(&mut self.regexes, &before.regex);
            increment(&mut self.regexes, &after.regex);
        }
        if before.classic != after.classic {
            protocols(before).iter().for_each(|name| decrement(&mut self.protocols, name));
            protocols(after).iter().for_each(|name| increment(&mut self.protocols, name));
            self.classic -= usize::from(before.classic.is_some());
            self.classic += usize::from(after.classic.is_some());
        }
    }

    /// Topics that are subscribed to by name.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(|topic| &**topic)
    }

    pub(super) fn has_regex(&self, text: &str) -> bool {
        self.regexes.contains_key(text)
    }

    /// Whether every classic member supports this protocol.
    pub(super) fn all_have_protocol(&self, name: &str) -> bool {
        self.classic == self.protocols.get(name).copied().unwrap_or_default()
    }
}

/// The names of a classic member's protocols, each once.
fn protocols(metadata: &MemberMetadata) -> BTreeSet<&Arc<str>> {
    let protocols = metadata.classic.iter().flat_map(|classic| &classic.protocols);
    protocols.map(|protocol| &protocol.name).collect()
}

fn increment(counts: &mut BTreeMap<Arc<str>, usize>, name: &Arc<str>) {
    // An empty string means that there is no expression.
    if !name.is_empty() {
        *counts.entry(Arc::clone(name)).or_default() += 1;
    }
}

fn decrement(counts: &mut BTreeMap<Arc<str>, usize>, name: &Arc<str>) {
    if let Some(count) = counts.get_mut(name) {
        *count -= 1;
        if *count == 0 {
            counts.remove(name);
        }
    }
}
