//! [`State`]: the registry in memory, and the queries on it. [`apply`] makes every change.

use std::ops::Bound;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};

use crate::config::{Config, Mode};
use crate::content::{Content, Guid, Version, VersionKey};
use crate::limits::id_gap;
use crate::record::{Key, Losses};
use crate::subject::{self, DEFAULT_CONTEXT, GLOBAL_SCOPE};

mod apply;

/// The registry after some prefix of `_schemas`.
///
/// Its maps are persistent: a clone takes constant time and is not affected by later records.
#[derive(Clone, Debug, Default)]
pub struct State {
    subjects: Map<Arc<str>, Subject>,
    contexts: Map<String, Context>,
    /// The contexts and ids of each GUID.
    guids: Set<(Guid, String, i32)>,
    referrers: Map<VersionKey, Set<VersionKey>>,
    configs: Map<String, Config>,
    modes: Map<String, Mode>,
    /// The encodings under which the log holds a key. Omitted for a key that is in the state and has only
    /// our encoding.
    encodings: Map<Key, Set<Vec<u8>>>,
    /// Keys that are deleted but lack a tombstone for some encoding. Compaction could bring them back.
    orphans: Set<Key>,
    counts: Counts,
}

#[derive(Clone, Debug, Default)]
struct Subject {
    versions: Map<i32, Arc<Version>>,
    live_versions: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Context {
    ids: Map<i32, Map<VersionKey, Arc<Version>>>,
    /// The highest id that was ever used.
    pub(crate) highest_id: i32,
    /// The id in the context's highest-id record.
    recorded_id: i32,
    /// The losses for which the context has skipped ids.
    pub(crate) losses: Losses,
    /// Whether the log has a CONTEXT record for it.
    pub(crate) declared: bool,
}

impl Context {
    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(crate) fn highest_id_survives_compaction(&self) -> bool {
        self.recorded_id >= self.highest_id || self.ids.contains_key(&self.highest_id)
    }
}

/// The size of the registry, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Subjects with a live version.
    pub subjects: usize,
    /// Live versions.
    pub versions: usize,
    /// Soft-deleted versions.
    pub deleted_versions: usize,
    /// Ids in use, in all contexts.
    pub schemas: usize,
    pub skipped_records: usize,
}

impl State {
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// In order, including soft-deleted subjects.
    pub(crate) fn subjects(&self, prefix: String) -> impl Iterator<Item = &str> {
        let from = (Bound::Included(Arc::<str>::from(&*prefix)), Bound::Unbounded);
        let names = self.subjects.range::<Arc<str>, _>(from).map(|(name, _)| &**name);
        names.take_while(move |name| name.starts_with(&prefix))
    }

    pub(crate) fn subjects_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a str> {
        self.subjects(scope.to_owned())
            .take_while(move |name| subject::is_context(scope) || *name == scope)
            .filter(|name| subject::context(name) == subject::context(scope))
    }

    pub(crate) fn is_live(&self, subject: &str) -> bool {
        self.subjects.get(subject).is_some_and(|subject| subject.live_versions > 0)
    }

    /// Oldest first, including soft-deleted versions.
    pub(crate) fn versions<'a>(
        &'a self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.subjects
            .get(subject)
            .into_iter()
            .flat_map(|entry| entry.versions.values())
            .map(Arc::as_ref)
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.subjects.get(subject)?.versions.get(&number).map(Arc::as_ref)
    }

    pub(crate) fn latest(&self, subject: &str) -> Option<&Version> {
        self.versions(subject).rfind(|version| !version.deleted)
    }

    pub(crate) fn versions_with_id<'a>(
        &'a self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let versions = self.context(context).and_then(|context| context.ids.get(&id));
        versions.into_iter().flat_map(Map::values).map(Arc::as_ref)
    }

    pub(crate) fn version_with_id(&self, subject: &str, id: i32) -> Option<&Version> {
        let (name, _) = self.subjects.get_key_value(subject)?;
        let versions = self.context(subject::context(subject))?.ids.get(&id)?;
        let mut in_subject = versions.range((name.clone(), i32::MIN)..=(name.clone(), i32::MAX));
        in_subject.next_back().map(|(_, version)| &**version)
    }

    /// Each id with its context.
    pub(crate) fn ids_with_guid(&self, guid: Guid) -> impl Iterator<Item = (&str, i32)> {
        let from = self.guids.range((guid, String::new(), i32::MIN)..);
        from.take_while(move |entry| entry.0 == guid).map(|(_, context, id)| (&**context, *id))
    }

    pub(crate) fn versions_with_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        self.ids_with_guid(guid)
            .flat_map(|(context, id)| self.versions_with_id(context, id))
            .filter(move |version| version.guid == guid)
    }

    /// An import can give the same content several ids. This is the highest.
    pub(crate) fn id_of(&self, context: &str, content: &Content) -> Option<i32> {
        let ids = self.ids_with_guid(content.guid()).filter(|(other, _)| *other == context);
        let content_of =
            |id| self.versions_with_id(context, id).next().map(|version| &*version.content);
        ids.map(|(_, id)| id).filter(|id| content_of(*id) == Some(content)).max()
    }

    /// The versions that reference `version` directly, including soft-deleted ones.
    pub(crate) fn referrers<'a>(
        &'a self,
        version: &Version,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let keys = self.referrers.get(&version.key()).into_iter().flatten();
        keys.filter_map(|(subject, number)| self.version(subject, *number))
    }

    pub(crate) fn context(&self, name: &str) -> Option<&Context> {
        self.contexts.get(name)
    }

    /// All but the default context. A deleted context stays, to keep its highest id.
    pub(crate) fn named_contexts(&self) -> impl Iterator<Item = (&str, &Context)> {
        let contexts = self.contexts.iter().map(|(name, context)| (name.as_str(), context));
        contexts.filter(|(name, _)| *name != DEFAULT_CONTEXT)
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.context(context).map_or(0, |context| context.highest_id)
    }

    /// How many ids the next new schema skips, because their schemas may have been lost.
    /// Each election counts, since a later one may have lost the record of an earlier gap.
    pub(crate) fn pending_id_gap(&self, context: &str, losses: Losses) -> i32 {
        let handled = self.context(context).map(|context| context.losses).unwrap_or_default();
        // The recorded number is the higher one in a log that was copied from another cluster.
        let elections = losses.unclean_elections.abs_diff(handled.unclean_elections);
        let failover = losses.failover_offset.filter(|at| Some(*at) != handled.failover_offset);
        id_gap(elections.saturating_add(failover.is_some().into()))
    }

    /// Where a read looks: in `subject` and then, if it is unqualified, under that name in each context.
    pub(crate) fn search_path<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = String> {
        let others = (subject::context(subject) == DEFAULT_CONTEXT).then(|| self.named_contexts());
        let others = others.into_iter().flatten().map(|(name, _)| subject::qualify(name, subject));
        std::iter::once(subject.to_owned()).chain(others)
    }

    /// An alias of an alias is not followed.
    pub(crate) fn resolve_alias(&self, subject: &str) -> String {
        let config = self.configs.get(subject).filter(|_| !subject::is_context(subject));
        let alias =
            config.and_then(|config| config.alias.as_deref()).filter(|alias| !alias.is_empty());
        subject::qualify(subject::context(subject), alias.unwrap_or(subject))
    }

    pub(crate) fn configs(&self) -> &Map<String, Config> {
        &self.configs
    }

    pub(crate) fn modes(&self) -> &Map<String, Mode> {
        &self.modes
    }

    /// The nearest config applies as a whole. Only a missing level is inherited.
    pub(crate) fn effective_config(&self, scope: &str) -> Config {
        let level = inherited(&self.configs, scope).find_map(|config| config.compatibility_level);
        let nearest = inherited(&self.configs, scope).next().cloned().unwrap_or_default();
        Config { compatibility_level: Some(level.unwrap_or_default()), ..nearest }
    }

    pub(crate) fn effective_mode(&self, scope: &str) -> Mode {
        let forced = self.modes.get(GLOBAL_SCOPE).filter(|mode| **mode == Mode::ReadOnlyOverride);
        forced.or_else(|| inherited(&self.modes, scope).next()).copied().unwrap_or_default()
    }

    /// The encodings of `key` that need a tombstone to delete it from the log.
    pub(crate) fn encodings(&self, key: &Key) -> Set<Vec<u8>> {
        if let Some(encodings) = self.encodings.get(key) {
            return encodings.clone();
        }
        let exists = match key {
            Key::Schema(subject, number) => self.version(subject, *number).is_some(),
            Key::Config(scope) => self.configs.contains_key(scope),
            Key::Mode(scope) => self.modes.contains_key(scope),
            Key::Context(name) => self.context(name).is_some_and(|context| context.declared),
            _ => false,
        };
        exists.then(|| key.encode()).into_iter().collect()
    }

    pub(crate) fn orphans(&self) -> &Set<Key> {
        &self.orphans
    }
}

/// The settings of a scope, of its context and of all contexts, in this order.
fn inherited<'a, T>(settings: &'a Map<String, T>, scope: &str) -> impl Iterator<Item = &'a T> {
    let context = subject::qualify(subject::context(scope), "");
    [scope, &context, GLOBAL_SCOPE].map(|scope| settings.get(scope)).into_iter().flatten()
}
