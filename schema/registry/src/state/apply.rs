//! Applies a record of `_schemas` to the state, and keeps the indexes and counts in step.

use std::sync::Arc;

use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};

use super::{Context, State};
use crate::content::Version;
use crate::record::{self, Key, RecordError};
use crate::subject;

impl State {
    /// Applies the next record of `_schemas`. No schema is parsed, so one that is invalid today still loads.
    ///
    /// An error means that the record was skipped; the caller continues with the next.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), RecordError> {
        self.try_apply(key, value).inspect_err(|_| self.counts.skipped_records += 1)
    }

    fn try_apply(&mut self, encoded: &[u8], value: Option<&[u8]>) -> Result<(), RecordError> {
        let key = Key::parse(encoded)?;
        let encodings = self.encodings(&key);
        let Some(value) = value else {
            self.remove(key, encodings.remove(encoded));
            return Ok(());
        };
        self.put(&key, value)?;
        let can_be_deleted =
            matches!(key, Key::Schema(..) | Key::Config(_) | Key::Mode(_) | Key::Context(_));
        if can_be_deleted && (self.encodings.contains_key(&key) || key.encode() != encoded) {
            self.orphans.remove_mut(&key);
            self.encodings.insert_mut(key, encodings.insert(encoded.to_vec()));
        }
        Ok(())
    }

    fn put(&mut self, key: &Key, value: &[u8]) -> Result<(), RecordError> {
        match key {
            Key::Schema(subject, number) => match record::parse_version(subject, *number, value) {
                Ok(version) => self.insert_version(version),
                Err(error) => {
                    // Topics may hold records with this id, even if the schema is unreadable here.
                    self.reserve_id(subject::context(subject), record::parse_member(value, "id")?);
                    return Err(error);
                }
            },
            Key::Config(scope) => {
                self.configs.insert_mut(scope.clone(), serde_json::from_slice(value)?)
            }
            Key::Mode(scope) => {
                self.modes.insert_mut(scope.clone(), record::parse_member(value, "mode")?)
            }
            Key::Context(name) => entry(&mut self.contexts, name).declared = true,
            Key::HighestId(context) => {
                let (id, losses) = record::parse_highest_id(value)?;
                let context = self.reserve_id(context, id);
                (context.recorded_id, context.losses) = (id, losses);
            }
            Key::DeleteSubject(subject) => {
                let last: i32 = record::parse_member(value, "version")?;
                let live = self
                    .versions(subject)
                    .filter(|version| !version.deleted && version.number <= last);
                for version in live.map(Version::soft_deleted).collect::<Vec<_>>() {
                    self.insert_version(version);
                }
            }
            Key::ClearSubject(scope) => {
                let versions = self.subjects_in(scope).flat_map(|subject| self.versions(subject));
                for key in
                    versions.filter(|version| version.deleted).map(Key::of).collect::<Vec<_>>()
                {
                    let encodings = self.encodings(&key);
                    self.remove(key, encodings);
                }
            }
            Key::Noop => {}
        }
        Ok(())
    }

    fn remove(&mut self, key: Key, still_in_log: Set<Vec<u8>>) {
        match &key {
            Key::Schema(subject, number) => self.remove_version(subject, *number),
            Key::Config(scope) => _ = self.configs.remove_mut(scope),
            Key::Mode(scope) => _ = self.modes.remove_mut(scope),
            Key::Context(name) => entry(&mut self.contexts, name).declared = false,
            Key::HighestId(context) => entry(&mut self.contexts, context).recorded_id = 0,
            Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop => {}
        }
        if still_in_log.is_empty() {
            self.orphans.remove_mut(&key);
            self.encodings.remove_mut(&key);
        } else {
            self.orphans.insert_mut(key.clone());
            self.encodings.insert_mut(key, still_in_log);
        }
    }

    fn reserve_id(&mut self, context: &str, id: i32) -> &mut Context {
        let context = entry(&mut self.contexts, &context.to_owned());
        context.highest_id = context.highest_id.max(id);
        context
    }

    fn insert_version(&mut self, mut version: Version) {
        self.remove_version(&version.subject, version.number);
        let with_same_id = self.versions_with_id(version.context(), version.id).next();
        match with_same_id.map(|other| other.content.clone()) {
            Some(content) if content == version.content => version.content = content,
            Some(_) => {}
            None => self.counts.schemas += 1,
        }
        let version = Arc::new(version);
        let subject = entry(&mut self.subjects, &version.subject);
        subject.versions.insert_mut(version.number, version.clone());
        if version.deleted {
            self.counts.deleted_versions += 1;
        } else {
            self.counts.subjects += usize::from(subject.live_versions == 0);
            self.counts.versions += 1;
            subject.live_versions += 1;
        }
        let context = version.context();
        for reference in &version.content.references {
            entry(&mut self.referrers, &reference.target(context)).insert_mut(version.key());
        }
        self.guids.insert_mut((version.guid, context.to_owned(), version.id));
        let ids = &mut self.reserve_id(context, version.id).ids;
        entry(ids, &version.id).insert_mut(version.key(), version);
    }

    fn remove_version(&mut self, name: &str, number: i32) {
        let Some(version) = self.version(name, number).cloned() else { return };
        let subject = entry(&mut self.subjects, &version.subject);
        subject.versions.remove_mut(&number);
        if version.deleted {
            self.counts.deleted_versions -= 1;
        } else {
            subject.live_versions -= 1;
            self.counts.versions -= 1;
            self.counts.subjects -= usize::from(subject.live_versions == 0);
        }
        if subject.versions.is_empty() {
            self.subjects.remove_mut(name);
        }
        let context = version.context().to_owned();
        for target in version.content.references.iter().map(|reference| reference.target(&context))
        {
            let referrers = entry(&mut self.referrers, &target);
            referrers.remove_mut(&version.key());
            if referrers.is_empty() {
                self.referrers.remove_mut(&target);
            }
        }
        let ids = &mut entry(&mut self.contexts, &context).ids;
        let with_same_id = entry(ids, &version.id);
        with_same_id.remove_mut(&version.key());
        if with_same_id.values().all(|other| other.guid != version.guid) {
            self.guids.remove_mut(&(version.guid, context, version.id));
        }
        if with_same_id.is_empty() {
            ids.remove_mut(&version.id);
            self.counts.schemas -= 1;
        }
    }
}

fn entry<'a, K: Ord + Clone, V: Clone + Default>(map: &'a mut Map<K, V>, key: &K) -> &'a mut V {
    if !map.contains_key(key) {
        map.insert_mut(key.clone(), V::default());
    }
    map.get_mut(key).expect("the key was just inserted")
}
