//! [`Batch`]: the records of one write, plus those that make it safe from compaction.
//!
//! Invariants: a deleted key gets a tombstone in every encoding, and a context's highest id is recorded
//! before the tombstone of the last version that has it.

use std::collections::BTreeSet;

use crate::content::Version;
use crate::record::{Key, Record};
use crate::state::State;
use crate::subject;

/// Each write also completes this many deletions that another registry left without tombstones.
const ORPHANS_PER_WRITE: usize = 100;

pub(crate) struct Batch<'a> {
    state: &'a State,
    records: Vec<Record>,
    /// The contexts whose highest id has to be checked.
    contexts: BTreeSet<String>,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(state: &'a State, scope: &str) -> Self {
        let contexts = BTreeSet::from([subject::context(scope).to_owned()]);
        let mut batch = Self { state, records: Vec::new(), contexts };
        state.orphans().iter().take(ORPHANS_PER_WRITE).for_each(|key| batch.delete(key));
        batch
    }

    pub(crate) fn push(&mut self, record: Record) {
        self.records.push(record);
    }

    pub(crate) fn delete(&mut self, key: &Key) {
        if let Key::Schema(subject, _) = key {
            self.contexts.insert(subject::context(subject).to_owned());
        }
        for encoded in &self.state.encodings(key) {
            self.push(Record { key: encoded.clone(), value: None });
        }
    }

    /// Compaction drops the subject's previous DELETE_SUBJECT record, so this one must cover all that it
    /// covered: `last` is the last version, even if soft-deleted, and orphans get their tombstones now.
    pub(crate) fn soft_delete_subject(&mut self, last: &Version) {
        let key = |number| Key::Schema(last.subject.to_string(), number);
        self.state.orphans().range(key(i32::MIN)..=key(i32::MAX)).for_each(|key| self.delete(key));
        self.push(Record::delete_subject(&last.subject, last.number));
    }

    pub(crate) fn finish(self) -> Vec<Record> {
        let mut after = self.state.clone();
        for record in &self.records {
            let applied = after.apply(&record.key, record.value.as_deref());
            debug_assert!(applied.is_ok(), "the registry cannot read its own record: {applied:?}");
        }
        let highest_ids = self.contexts.iter().filter_map(|name| {
            let context =
                after.context(name).filter(|context| !context.highest_id_survives_compaction())?;
            Some(Record::highest_id(name, context.highest_id, context.losses))
        });
        highest_ids.chain(self.records).collect()
    }
}
