//! Decides which snapshots expire, and which files no snapshot can ever need again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::model::Timestamp;

use crate::metadata::{MAIN_BRANCH, Reference, TableMetadata};
use crate::names::{FileName, table_tag};

/// Bounds the metadata of a table with a short `ottla.iceberg.lag.ms`.
pub const SNAPSHOTS_MAX: usize = 1_000;
/// The same for a table with its own maximum age. More would not fit a catalog's response.
const CONFIGURED_SNAPSHOTS_MAX: usize = 25_000;

/// Iceberg's switch for a table that shares its files with another.
pub(crate) fn may_delete(table: &TableMetadata) -> bool {
    table.properties.get("gc.enabled").is_none_or(|value| !value.eq_ignore_ascii_case("false"))
}

/// One of the table's retention settings. One that cannot be read keeps as much as possible.
fn setting(table: &TableMetadata, name: &str) -> Option<u64> {
    let text = table.properties.get(&format!("history.expire.{name}"))?;
    Some(text.trim().parse().unwrap_or(u64::MAX))
}

fn has_age(since_ms: i64, age_ms: u64, now: Timestamp) -> bool {
    since_ms.saturating_add_unsigned(age_ms) <= now.0
}

/// The tags and branches beyond their maximum age.
#[must_use]
pub fn expired_refs(table: &TableMetadata, now: Timestamp) -> BTreeSet<String> {
    let is_old = |named: &Reference| {
        let age = named.max_ref_age_ms.or_else(|| setting(table, "max-ref-age-ms"));
        let head = table.snapshots.iter().find(|one| one.snapshot_id == named.snapshot_id);
        head.zip(age).is_some_and(|(head, age)| has_age(head.timestamp_ms, age, now))
    };
    let others = table.refs.iter().filter(|(name, _)| *name != MAIN_BRANCH && may_delete(table));
    others.filter(|(_, named)| is_old(named)).map(|(name, _)| name.clone()).collect()
}

/// Follows the specification's retention policy, with `retention` for a table that sets no maximum age.
///
/// A snapshot's age counts from its successor, because a query may have started just before that.
#[must_use]
pub fn expired_snapshots(
    table: &TableMetadata,
    retention: Duration,
    now: Timestamp,
) -> BTreeSet<i64> {
    let Some(current) = table.current_snapshot().filter(|_| may_delete(table)) else {
        return BTreeSet::new();
    };
    let table_age = setting(table, "max-snapshot-age-ms");
    let default_age =
        table_age.unwrap_or_else(|| retention.as_millis().try_into().unwrap_or(u64::MAX));
    let main = table.main_at(current.snapshot_id);
    let others = table.refs.iter().filter(|(name, _)| *name != MAIN_BRANCH).map(|(_, named)| named);
    let mut kept: BTreeSet<_> = table.refs.values().map(|named| named.snapshot_id).collect();
    let mut on_branches = BTreeSet::new();
    for branch in others.filter(|named| named.kind == main.kind).chain([&main]) {
        let history = table.ancestors(Some(branch.snapshot_id));
        let age = branch.max_snapshot_age_ms.or(table_age);
        let most = if age.is_some() { CONFIGURED_SNAPSHOTS_MAX } else { SNAPSHOTS_MAX };
        let least =
            branch.min_snapshots_to_keep.or_else(|| setting(table, "min-snapshots-to-keep"));
        let least = least.unwrap_or(1).min(CONFIGURED_SNAPSHOTS_MAX as u64) as usize;
        let young = history
            .iter()
            .take_while(|one| !has_age(one.timestamp_ms, age.unwrap_or(default_age), now));
        let ids = history.iter().map(|one| one.snapshot_id);
        kept.extend(ids.clone().take((young.count() + 1).min(most).max(least)));
        on_branches.extend(ids);
    }
    let replaced_at: BTreeMap<_, _> = table
        .snapshot_log
        .windows(2)
        .map(|pair| (pair[0].snapshot_id, pair[1].timestamp_ms))
        .collect();
    let old = table.snapshots.iter().filter(|one| {
        let since = replaced_at.get(&one.snapshot_id).copied().unwrap_or(one.timestamp_ms);
        on_branches.contains(&one.snapshot_id) || has_age(since, default_age, now)
    });
    old.map(|one| one.snapshot_id).filter(|id| !kept.contains(id)).collect()
}

/// The manifest lists of the expired snapshots that may be the last to have another engine's file.
#[must_use]
pub fn lists_to_sweep(table: &TableMetadata, expired: &BTreeSet<i64>) -> BTreeSet<String> {
    let appends = table.snapshots.iter().filter(|one| one.is_own_append());
    let continued: BTreeSet<_> = appends.filter_map(|one| one.parent_snapshot_id).collect();
    let expired = table.snapshots.iter().filter(|one| expired.contains(&one.snapshot_id));
    let last = expired.filter(|one| !(one.is_own() && continued.contains(&one.snapshot_id)));
    last.map(|one| one.manifest_list.clone()).collect()
}

/// Other engines' files that expired snapshots had. Their names tell nothing, so no other is ever deleted.
///
/// They are compared by their last segment, because engines spell a URI's scheme in several ways.
#[derive(Debug, Default)]
pub struct ForeignFiles(BTreeMap<String, (Level, String)>);

/// In the order of deletion, so that an interrupted sweep finds the rest again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Content,
    Manifest,
    List,
}

fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl ForeignFiles {
    /// Ignores a file outside `directory`, which ends in a slash: the table has only imported that.
    pub fn add(&mut self, directory: &str, name: &str, level: Level) {
        let is_plain = |rest: &str| rest.split('/').all(|part| !matches!(part, "" | "." | ".."));
        if FileName::parse(name).is_none() && name.strip_prefix(directory).is_some_and(is_plain) {
            self.0.insert(last_segment(name).to_owned(), (level, name.to_owned()));
        }
    }

    pub fn keep(&mut self, path: &str) {
        self.0.remove(last_segment(path));
    }

    pub fn unused(&self, level: Level) -> impl Iterator<Item = &str> {
        self.0.values().filter(move |file| file.0 == level).map(|file| file.1.as_str())
    }
}

/// Finds replaced files and the orphans of failed rounds, without a clock.
///
/// A file's name has the only sequence number at which it can be added. If that is not above the oldest
/// snapshot's, and this snapshot lacks the file, so does every later one. That holds for stale metadata too.
#[derive(Debug)]
pub struct Garbage {
    table: u32,
    sequence: i64,
    /// The manifest lists to [`keep`](Self::keep), with all that they refer to.
    pub roots: BTreeSet<String>,
    kept: BTreeSet<u64>,
}

impl Garbage {
    #[must_use]
    pub fn of(table: &TableMetadata) -> Option<Self> {
        let mut history = table.ancestors(table.current_snapshot_id);
        let oldest = history.pop().filter(|_| may_delete(table))?;
        // Another engine's snapshot stays a root: it can add any file, or bring an old one back.
        let implied: BTreeSet<_> = history
            .iter()
            .skip(1)
            .filter(|one| one.is_own())
            .map(|snapshot| snapshot.snapshot_id)
            .collect();
        let roots =
            table.snapshots.iter().filter(|snapshot| !implied.contains(&snapshot.snapshot_id));
        Some(Self {
            table: table_tag(&table.table_uuid),
            sequence: oldest.sequence_number,
            roots: roots.map(|snapshot| snapshot.manifest_list.clone()).collect(),
            kept: BTreeSet::new(),
        })
    }

    /// There is new garbage only when this has changed.
    #[must_use]
    pub const fn sequence(&self) -> i64 {
        self.sequence
    }

    pub fn keep(&mut self, path: &str) {
        self.kept.extend(FileName::parse(path).map(|name| name.random));
    }

    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        FileName::parse(path).is_some_and(|name| {
            name.table == self.table
                && name.sequence <= self.sequence
                && !self.kept.contains(&name.random)
        })
    }
}
