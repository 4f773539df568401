//! [`Search`]: reads each of a table's data files once, and replaces those that have an erasure's rows.
//!
//! Invariant: a file counts as searched only if it has no such row, or is listed as unreadable. Its rows
//! that could not be interpreted are counted.

use std::collections::{BTreeMap, BTreeSet};

use ottla_iceberg_files::NewFile;
use ottla_iceberg_files::erase::Matches;
use ottla_iceberg_model::erasure::{Erasure, Matcher, Unsearched};
use ottla_iceberg_model::manifest::{DataFile, ENTRIES_MAX, ManifestEntry, ManifestFile};
use ottla_iceberg_model::names::{FileKind, FileName};
use ottla_iceberg_model::round::Target;
use ottla_iceberg_model::snapshot::{Edit, Operation};
use ottla_iceberg_model::status::Problem;
use ring::digest;

use super::{TIME_SLICE, properties};
use crate::context::Context;
use crate::maintenance::{Rewrite, read_manifest};
use crate::table::Table;
use crate::workers::{JOB_BYTES, MERGE_BYTES};
use crate::writer::upload_file;

/// A download can be damaged on its way.
const ATTEMPTS: u32 = 3;
/// Files with the same schema id are merged. Another engine's file gets one of its own, from here on.
const FOREIGN_SCHEMA_IDS: i32 = 1 << 30;

pub(super) fn hash(salt: u64, value: &[u8]) -> Vec<u8> {
    let mut context = digest::Context::new(&digest::SHA256);
    context.update(&salt.to_be_bytes());
    context.update(value);
    context.finish().as_ref().to_vec()
}

/// A delete file names a data file, so a rewrite would bring its rows back.
pub(super) fn check_rewritable(
    table: &Table<'_>,
    manifests: &[ManifestFile],
) -> Result<(), Problem> {
    let schema = table.metadata().columns()?.schema;
    for manifest in manifests.iter().filter(|one| one.live().files > 0) {
        if manifest.has_deletes
            || table.metadata().spec(manifest.spec_id)?.value_types(&schema).is_none()
        {
            return Err(Problem::new(
                "the table has another engine's delete files or partitions",
                "rewrite its data files and its delete files with that engine first",
            ));
        }
    }
    Ok(())
}

/// The table does not record which files were searched, so the next coordinator searches all of them again.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// The erasure that the rest is about.
    id: u64,
    /// The paths of manifests and data files.
    searched: BTreeSet<String>,
    failures: BTreeMap<String, u32>,
    /// By the path of a data file, because one is searched again after a failed commit.
    unsearched: BTreeMap<String, Unsearched>,
    pub(super) rows: i64,
}

/// The files of one time slice that have matching rows.
#[derive(Default)]
struct Found {
    manifests: Vec<ManifestFile>,
    removed: BTreeSet<String>,
    /// By partition spec.
    added: BTreeMap<i32, Vec<ManifestEntry>>,
    rows: i64,
    is_complete: bool,
}

/// The number of matching rows, the file without them, and the rows that could not be interpreted.
type Searched = Result<(i64, Option<NewFile>, Unsearched), String>;

impl Search {
    /// Counts the rows for a time slice. Returns whether it has seen all files.
    pub(super) async fn count(
        &mut self,
        table: &Table<'_>,
        erasure: &mut Erasure,
    ) -> Result<bool, Problem> {
        let found = self.find(table, erasure, None).await?;
        self.searched.extend(found.removed);
        if found.is_complete {
            std::mem::take(self).end(table, erasure)?;
        }
        Ok(found.is_complete)
    }

    /// Gives the erasure the result, once all files were searched.
    pub(super) fn end(self, table: &Table<'_>, erasure: &mut Erasure) -> Result<(), Problem> {
        let mut all = Unsearched::default();
        self.unsearched.values().for_each(|rows| all.merge(rows));
        erasure.end_search(all, &table.progress()?);
        Ok(())
    }

    /// Rewrites files for a time slice. Returns whether the table has no matching row any more.
    pub(super) async fn rewrite(
        &mut self,
        table: &mut Table<'_>,
        erasure: &mut Erasure,
    ) -> Result<bool, Problem> {
        let (target, unreadable) = (table.target(), erasure.unreadable.len());
        let Found { manifests, removed, added, rows, is_complete } =
            self.find(table, erasure, Some(&target)).await?;
        if !removed.is_empty() || erasure.unreadable.len() > unreadable {
            let _worker = table.context.workers.reserve(JOB_BYTES).await;
            let edit = Edit {
                erased_rows: rows,
                properties: properties(erasure),
                ..Operation::Overwrite.into()
            };
            let is_removed = &|file: &DataFile| removed.contains(&file.path);
            Rewrite { edit, target, manifests: manifests.iter().collect(), is_removed, added }
                .commit(table)
                .await?;
        }
        Ok(is_complete)
    }

    /// With a target, it uploads the replacements.
    async fn find(
        &mut self,
        table: &Table<'_>,
        erasure: &mut Erasure,
        target: Option<&Target>,
    ) -> Result<Found, Problem> {
        if self.id != erasure.id {
            *self = Self { id: erasure.id, ..Self::default() };
        }
        let (context, manifests, mut found) =
            (table.context, table.manifests().await?, Found::default());
        check_rewritable(table, &manifests)?;
        let matcher = Matcher::new(erasure, &table.metadata().columns()?, hash)
            .ok_or_else(|| Problem::internal("the erasure lacks its value"))?;
        let deadline = context.parts.clock.mono().plus(TIME_SLICE);
        let mut has_read = false;
        for manifest in manifests.into_iter().filter(|one| one.live().files > 0) {
            if self.searched.contains(&manifest.path) {
                continue;
            }
            let mut files = read_manifest(context, &manifest).await?;
            files.retain(|entry| entry.is_live() && !self.searched.contains(&entry.file.path));
            let is_clean = files.is_empty();
            for ManifestEntry { file, .. } in files {
                if has_read
                    && (context.parts.clock.mono() >= deadline
                        || found.removed.len() >= ENTRIES_MAX)
                {
                    return Ok(found);
                }
                has_read |= !erasure.unreadable.contains_key(&file.path);
                let Some((rows, rest)) =
                    self.search(context, &file, (erasure, &matcher), target.is_some()).await?
                else {
                    continue;
                };
                if let Some((rest, target)) = rest.filter(|rest| rest.file.rows > 0).zip(target) {
                    let entry = upload(context, target, &file, rest).await?;
                    self.searched.insert(entry.file.path.clone());
                    found.added.entry(manifest.spec_id).or_default().push(entry);
                }
                (erasure.rows, erasure.files, found.rows) =
                    (erasure.rows + rows, erasure.files + 1, found.rows + rows);
                found.removed.insert(file.path);
                found
                    .manifests
                    .extend((found.manifests.last() != Some(&manifest)).then(|| manifest.clone()));
            }
            self.searched.extend(is_clean.then_some(manifest.path));
        }
        Ok(Found { is_complete: true, ..found })
    }

    /// `None` for a file without matching rows, and for one that cannot be read.
    async fn search(
        &mut self,
        context: &Context,
        file: &DataFile,
        (erasure, matcher): (&mut Erasure, &Matcher),
        rewrites: bool,
    ) -> Result<Option<(i64, Option<NewFile>)>, Problem> {
        if erasure.unreadable.contains_key(&file.path) {
            return Ok(None);
        }
        let searched = match search_file(context, file, matcher.clone(), rewrites).await {
            Err(problem) if problem.is_unusable_table() => {
                let failures = self.failures.entry(file.path.clone()).or_default();
                *failures += 1;
                if rewrites && *failures < ATTEMPTS {
                    return Err(problem);
                }
                Err(problem.cause)
            }
            other => other?,
        };
        self.rows += file.rows;
        match searched {
            Ok((rows, rest, unsearched)) => {
                self.unsearched
                    .extend((!unsearched.is_empty()).then(|| (file.path.clone(), unsearched)));
                if rows > 0 {
                    return Ok(Some((rows, rest)));
                }
                self.searched.insert(file.path.clone());
            }
            Err(cause) => drop(erasure.unreadable.insert(file.path.clone(), cause)),
        }
        Ok(None)
    }
}

async fn search_file(
    context: &Context,
    file: &DataFile,
    matcher: Matcher,
    rewrites: bool,
) -> Result<Searched, Problem> {
    let (objects, length) =
        (&context.warehouse()?.objects, usize::try_from(file.bytes).unwrap_or_default());
    if objects.name(&file.path).is_err() {
        return Ok(Err("it is outside the brokers' store".to_owned()));
    }
    let worker = context.workers.reserve(2 * length + MERGE_BYTES).await;
    let bytes = objects.read_large(&file.path, length).await?;
    let search = move || {
        let (ids, mut unsearched) = (matcher.field_ids(), Unsearched::default());
        let matches =
            Matches::find(&bytes, &ids, &mut |row| matcher.matches(row, &mut unsearched))?;
        let rest =
            (rewrites && matches.rows() > 0).then(|| matches.remove_from(&bytes)).transpose()?;
        Ok::<_, ottla_iceberg_files::FileError>((matches.rows(), rest, unsearched))
    };
    worker.thread.run(move || Ok(search().map_err(|error| error.to_string()))).await
}

async fn upload(
    context: &Context,
    target: &Target,
    old: &DataFile,
    mut rest: NewFile,
) -> Result<ManifestEntry, Problem> {
    let schema_id = match FileName::parse(&old.path).map(|name| name.kind) {
        Some(FileKind::Data { schema_id }) => schema_id,
        _ => FOREIGN_SCHEMA_IDS + (context.parts.random.next_u32() >> 2).cast_signed(),
    };
    rest.file.partition.clone_from(&old.partition);
    upload_file(context, target, schema_id, rest).await
}
