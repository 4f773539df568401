//! The whole state as records, for a backup and for a restore.

use crate::record::Record;
use crate::state::State;
use crate::subject::DEFAULT_CONTEXT;

impl State {
    /// Records that give this state when applied to an empty one. Equal states export equal records.
    pub fn export(&self) -> impl Iterator<Item = Record> + '_ {
        self.records(0)
    }

    /// Like [`Self::export`], but every context skips its next `gap` ids. The records that do so come first,
    /// so an interrupted restore cannot reuse an id either.
    pub fn restore_records(&self, gap: i32) -> Vec<Record> {
        self.records(gap.max(0)).collect()
    }

    fn records(&self, gap: i32) -> impl Iterator<Item = Record> + '_ {
        let highest_ids = std::iter::once(DEFAULT_CONTEXT)
            .chain(self.named_contexts().map(|(name, _)| name))
            .filter_map(move |name| {
                let id = self.highest_id(name).saturating_add(gap);
                // A restore creates a new topic, which has had no unclean election.
                (id > 0).then(|| Record::highest_id(name, id, Default::default()))
            });
        let contexts = self.named_contexts().filter(|(_, context)| context.declared);
        let mut versions: Vec<_> =
            self.subjects(String::new()).flat_map(|subject| self.versions(subject)).collect();
        // This usually puts a schema after its references, for readers that parse while they load.
        versions.sort_by_key(|version| version.id);
        highest_ids
            .chain(contexts.map(|(name, _)| Record::context(name)))
            .chain(self.configs().iter().map(|(scope, config)| Record::config(scope, config)))
            .chain(self.modes().iter().map(|(scope, mode)| Record::mode(scope, *mode)))
            .chain(versions.into_iter().map(Record::version))
    }
}
