//! Merges a table's small files and manifests, and drops the days beyond its retention.
//!
//! It only makes commits; [`sweep`](crate::sweep) deletes the files. A failure here never stops new rows.
//! The coordinator runs it between rounds, so that its own commits never conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use ottla_config::iceberg::TableConfig;
use ottla_iceberg_files::manifest;
use ottla_iceberg_files::merge::Merger;
use ottla_iceberg_model::columns::TIMESTAMP_COLUMN;
use ottla_iceberg_model::manifest::{
    DataFile, ENTRIES_MAX, EntryStatus, ManifestEntry, ManifestFile,
};
use ottla_iceberg_model::metadata::{EXPIRED_ROWS_PROPERTY, json_property};
use ottla_iceberg_model::names::FileName;
use ottla_iceberg_model::rewrite::{self, Digest, Merge, MergePolicy, SmallFile};
use ottla_iceberg_model::round::Target;
use ottla_iceberg_model::snapshot::{Edit, Operation};
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::{MonoTime, Timestamp};

use crate::context::Context;
use crate::objects::CONCURRENCY;
use crate::table::Table;
use crate::workers::{JOB_BYTES, MERGE_BYTES, Worker};
use crate::writer::{upload_file, upload_manifest};

/// Inputs up to this size are downloaded several at a time.
const PREFETCH_BYTES_MAX: usize = 1 << 20;

/// How often time alone makes maintenance due: hourly by default.
pub(crate) fn period(context: &Context) -> Duration {
    (context.parts.config.get().broker.iceberg.snapshot_retention / 6)
        .min(Duration::from_secs(3_600))
}

/// The consecutive failures of a periodic task.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    count: u32,
    last: Option<(Problem, MonoTime)>,
}

impl Failures {
    pub(crate) fn record(&mut self, task: &str, result: Result<(), Problem>, now: MonoTime) {
        let Err(Problem { cause, fix }) = result else { return *self = Self::default() };
        self.count += 1;
        let retry_at = now.plus(Duration::from_secs(1 << self.count.min(6)));
        self.last = Some((Problem::new(format!("cannot {task}: {cause}"), fix), retry_at));
    }

    pub(crate) fn is_backing_off(&self, now: MonoTime) -> bool {
        self.last.as_ref().is_some_and(|(_, retry_at)| now < *retry_at)
    }

    /// One failure may be a conflict.
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.last.as_ref().filter(|_| self.count > 1).map(|(problem, _)| problem.clone())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// The last run had no time for all merges.
    pub(crate) has_backlog: bool,
    pub(crate) note: Option<String>,
    /// Of the manifests that Ottla can rewrite.
    digests: Vec<Digest>,
    /// The snapshot for which there was nothing to do, and when.
    clean: Option<(Option<i64>, MonoTime)>,
    /// The names of the files that a merge could not read. The others are merged without them.
    unreadable: BTreeSet<String>,
    failures: Failures,
}

/// The parts of a new snapshot.
pub(crate) struct Rewrite<'a> {
    /// Its manifests and sizes are filled in.
    pub(crate) edit: Edit,
    pub(crate) target: Target,
    pub(crate) manifests: Vec<&'a ManifestFile>,
    pub(crate) is_removed: &'a (dyn Fn(&DataFile) -> bool + Sync),
    /// By partition spec.
    pub(crate) added: BTreeMap<i32, Vec<ManifestEntry>>,
}

impl Maintenance {
    pub(crate) fn problem(&self, table: &Table<'_>) -> Option<Problem> {
        self.failures.problem().or_else(|| {
            let (location, name) =
                (&table.metadata().location, table.unreadable_files().pop_first()?);
            Some(Problem::unusable_table(format!("{location}/{name} is missing or damaged")))
        })
    }

    pub(crate) async fn run_if_due(&mut self, table: &mut Table<'_>, config: &TableConfig) {
        let (now, snapshot) =
            (table.context.parts.clock.mono(), table.metadata().current_snapshot_id);
        let is_clean = self
            .clean
            .is_some_and(|(seen, at)| seen == snapshot && now.since(at) < period(table.context));
        self.has_backlog = false;
        if is_clean || self.failures.is_backing_off(now) {
            return;
        }
        let result = self.run(table, config).await;
        self.has_backlog = result == Ok(true);
        self.clean = (result == Ok(false)).then(|| (table.metadata().current_snapshot_id, now));
        self.failures.record("compact the table", result.map(drop), now);
    }

    /// Returns whether work is left.
    async fn run(&mut self, table: &mut Table<'_>, config: &TableConfig) -> Result<bool, Problem> {
        let (context, manifests) = (table.context, table.manifests().await?);
        // A delete file names a data file, so a merge would bring its rows back.
        let has_deletes =
            manifests.iter().any(|manifest| manifest.has_deletes && manifest.live().files > 0);
        self.note = has_deletes.then(|| {
            "files are not compacted while the table has another engine's delete files".to_owned()
        });
        let column =
            table.metadata().columns()?.schema.field(TIMESTAMP_COLUMN).map_or(-1, |field| field.id);
        self.update_digests(table, manifests, column).await?;
        let now = context.parts.clock.now().wall;
        let first_day = config
            .retention
            .map_or(i64::MIN, |retention| rewrite::first_retained_day(retention, now));
        let is_old = |day: Option<i64>| day.is_some_and(|day| day < first_day);
        let manifests = self.manifests(|digest| is_old(digest.oldest_day));
        if !manifests.is_empty() {
            let is_removed = &|file: &DataFile| is_old(rewrite::last_day(file, column));
            let _worker = context.workers.reserve(JOB_BYTES).await;
            let properties = [json_property(EXPIRED_ROWS_PROPERTY, &true)].into();
            let (edit, target) = (Edit { properties, ..Operation::Delete.into() }, table.target());
            Rewrite { edit, target, manifests, is_removed, added: BTreeMap::new() }
                .commit(table)
                .await?;
            self.update_digests(table, table.manifests().await?, column).await?;
        }
        let quiet = table
            .metadata()
            .snapshots
            .iter()
            .filter(|one| Timestamp(one.timestamp_ms).plus(period(context)) <= now);
        let oldest = table.metadata().snapshots.iter().map(|one| one.sequence_number - 1).min();
        let policy = MergePolicy {
            file_bytes: context.workers.file_bytes(),
            quiet_sequence: quiet
                .map(|one| one.sequence_number)
                .max()
                .or(oldest)
                .unwrap_or_default(),
            has_retention: config.retention.is_some(),
        };
        let mut merges =
            if has_deletes { Vec::new() } else { rewrite::plan_merges(&self.digests, policy) };
        let retried = self.retry_unreadable(table).await;
        // The next coordinator may never merge these files, and must still report them.
        table.commit_unreadable_files(&self.unreadable).await?;
        merges.retain_mut(|merge| {
            merge.files.retain(|file| !self.unreadable.contains(&file.name.to_string()));
            merge.files.len() > 1
        });
        let has_backlog = self.compact(table, &merges).await?;
        retried.map(|()| has_backlog)
    }

    /// Stops at the first file that is still unreadable.
    async fn retry_unreadable(&mut self, table: &Table<'_>) -> Result<(), Problem> {
        self.unreadable.append(&mut table.unreadable_files());
        if self.unreadable.is_empty() {
            return Ok(());
        }
        let files = self.digests.iter().flat_map(|digest| &digest.small_files);
        let mut files: BTreeMap<_, _> = files.map(|file| (file.name.to_string(), file)).collect();
        files.retain(|name, _| self.unreadable.contains(name));
        self.unreadable.retain(|name| files.contains_key(name));
        for (name, file) in files {
            let _worker = table.context.workers.reserve(JOB_BYTES).await;
            read_file(table.context, &table.target(), file).await?;
            self.unreadable.remove(&name);
        }
        Ok(())
    }

    fn manifests(&self, is_wanted: impl Fn(&Digest) -> bool) -> Vec<&ManifestFile> {
        self.digests
            .iter()
            .filter(|digest| is_wanted(digest))
            .map(|digest| &digest.manifest)
            .collect()
    }

    async fn update_digests(
        &mut self,
        table: &Table<'_>,
        manifests: Vec<ManifestFile>,
        column: i32,
    ) -> Result<(), Problem> {
        let (context, metadata) = (table.context, table.metadata());
        let schema = metadata.columns()?.schema;
        let is_writable =
            |id| metadata.spec(id).is_ok_and(|spec| spec.value_types(&schema).is_some());
        let usable = manifests
            .into_iter()
            .filter(|one| !one.has_deletes && one.live().files > 0 && is_writable(one.spec_id));
        let mut unread: BTreeMap<_, _> =
            usable.map(|manifest| (manifest.path.clone(), manifest)).collect();
        self.digests.retain(|digest| unread.remove(&digest.manifest.path).is_some());
        for manifest in unread.into_values() {
            let entries = read_manifest(context, &manifest).await?;
            self.digests.push(Digest::new(
                manifest,
                &entries,
                column,
                context.workers.file_bytes(),
            ));
        }
        Ok(())
    }

    /// Carries out merges for one time slice, and returns whether some are left.
    async fn compact(&mut self, table: &mut Table<'_>, merges: &[Merge]) -> Result<bool, Problem> {
        let small = rewrite::manifests_to_merge(&self.digests);
        if merges.is_empty() && small.is_empty() {
            return Ok(false);
        }
        let (context, target) = (table.context, table.target());
        let bytes = merges.iter().map(|merge| merge.bytes() + merge.largest_bytes()).max();
        let worker = context.workers.reserve(bytes.unwrap_or_default() + MERGE_BYTES).await;
        let deadline = context.parts.clock.mono().plus(worker.time_slice);
        let (mut added, mut merged, mut result) =
            (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new(), Ok(false));
        for (done, merge) in merges.iter().enumerate() {
            if done == ENTRIES_MAX || context.parts.clock.mono() > deadline {
                result = result.map(|_| true);
                break;
            }
            // One damaged file does not hold up the other partitions.
            match merge_files(context, &worker, &target, merge, &mut self.unreadable).await {
                Ok(entry) => {
                    added.entry(merge.spec_id).or_default().push(entry);
                    merged.extend(merge.files.iter().map(|file| file.name.random));
                }
                Err(problem) => result = Err(problem),
            }
        }
        let is_merged = |name: FileName| merged.contains(&name.random);
        let manifests = self.manifests(|digest| {
            small.contains(&&digest.manifest)
                || digest.small_files.iter().any(|file| is_merged(file.name))
        });
        if !manifests.is_empty() {
            let is_removed = &|file: &DataFile| FileName::parse(&file.path).is_some_and(is_merged);
            Rewrite { edit: Operation::Replace.into(), target, manifests, is_removed, added }
                .commit(table)
                .await?;
        }
        result
    }
}

pub(crate) async fn read_manifest(
    context: &Context,
    file: &ManifestFile,
) -> Result<Vec<ManifestEntry>, Problem> {
    let (bytes, file) = (context.warehouse()?.objects.read(&file.path).await?, file.clone());
    context.workers.manifests.run(move || Ok(manifest::read(&bytes, &file)?)).await
}

async fn read_file(context: &Context, target: &Target, file: &SmallFile) -> Result<Bytes, Problem> {
    let uri = format!("{}/{}", target.location, file.name);
    context
        .warehouse()?
        .objects
        .read_large(&uri, usize::try_from(file.bytes).unwrap_or_default())
        .await
}

async fn merge_files(
    context: &Context,
    worker: &Worker<'_>,
    target: &Target,
    merge: &Merge,
    unreadable: &mut BTreeSet<String>,
) -> Result<ManifestEntry, Problem> {
    let downloads = merge
        .files
        .iter()
        .map(|file| async move { (file, read_file(context, target, file).await) });
    let at_once = if merge.largest_bytes() <= PREFETCH_BYTES_MAX { CONCURRENCY } else { 1 };
    let mut inputs = stream::iter(downloads.collect::<Vec<_>>()).buffered(at_once);
    let mut merger = Box::new(Merger::new(merge.bytes()));
    while let Some((file, input)) = inputs.next().await {
        let input = input.inspect_err(|_| unreadable.extend([file.name.to_string()]))?;
        merger = worker.thread.run(move || Ok(merger.add(input).map(|()| merger)?)).await?;
    }
    let mut merged = worker.thread.run(move || Ok(merger.finish()?)).await?;
    merged.file.partition.clone_from(&merge.partition);
    upload_file(context, target, merge.schema_id, merged).await
}

impl Rewrite<'_> {
    /// Copies the manifests' entries into as few new ones as possible, with one manifest in memory at a time.
    pub(crate) async fn commit(mut self, table: &mut Table<'_>) -> Result<(), Problem> {
        let (context, schema) = (table.context, table.metadata().columns()?.schema);
        let added_bytes = self.added.values().flatten().map(|entry| entry.file.bytes).sum();
        let mut edit = Edit { added_bytes, ..std::mem::take(&mut self.edit) };
        for spec in &table.metadata().partition_specs {
            let mut entries = self.added.remove(&spec.spec_id).unwrap_or_default();
            for manifest in &self.manifests {
                if manifest.spec_id != spec.spec_id {
                    continue;
                }
                edit.replaced.push(manifest.path.clone());
                let live = read_manifest(context, manifest)
                    .await?
                    .into_iter()
                    .filter(ManifestEntry::is_live);
                entries.extend(live.map(|entry| self.carry_over(entry, &mut edit)));
                while entries.len() > ENTRIES_MAX {
                    let full = entries.drain(..ENTRIES_MAX).collect();
                    edit.added
                        .push(upload_manifest(context, &self.target, (&schema, spec), full).await?);
                }
            }
            if !entries.is_empty() {
                edit.added
                    .push(upload_manifest(context, &self.target, (&schema, spec), entries).await?);
            }
        }
        table.commit_snapshot(&self.target, &edit, None).await
    }

    fn carry_over(&self, entry: ManifestEntry, edit: &mut Edit) -> ManifestEntry {
        if !(self.is_removed)(&entry.file) {
            return ManifestEntry { status: EntryStatus::Existing, ..entry };
        }
        edit.removed_bytes += entry.file.bytes;
        ManifestEntry {
            status: EntryStatus::Deleted,
            snapshot_id: self.target.snapshot.id,
            ..entry
        }
    }
}
