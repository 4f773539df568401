//! [`Table`]: the coordinator's copy of a table, and the commits that it makes.

use std::collections::BTreeSet;

use ottla_config::iceberg::TableConfig;
use ottla_iceberg_files::manifest_list;
use ottla_iceberg_model::changelog::Changelog;
use ottla_iceberg_model::columns::{Columns, Rules};
use ottla_iceberg_model::erasure::earlier_snapshots;
use ottla_iceberg_model::expiry::{expired_refs, expired_snapshots, lists_to_sweep};
use ottla_iceberg_model::manifest::{ManifestFile, SnapshotKey};
use ottla_iceberg_model::metadata::{
    CLUSTER_ID_PROPERTY, COLUMNS_PROPERTY, CONNECT_TYPES_PROPERTY, Change, EXPIRED_LISTS_PROPERTY,
    EXPIRED_ROWS_PROPERTY, FORMAT_VERSION, PROGRESS_PROPERTY, PROGRESS_SEQUENCE_PROPERTY,
    Properties, RECORD_TYPES_PROPERTY, TOPIC_ID_PROPERTY, TOPIC_PROPERTY, TableMetadata,
    UNREADABLE_PROPERTY, json_property,
};
use ottla_iceberg_model::names::{FileKind, TableId, table_tag};
use ottla_iceberg_model::round::{Progress, Target};
use ottla_iceberg_model::snapshot::{Edit, Snapshot};
use ottla_iceberg_model::status::{Contents, Problem};
use ottla_protocol::model::MonoTime;

use crate::catalog::{Version, conflict};
use crate::context::{Context, TopicTable};
use crate::lifecycle;

#[derive(Debug)]
pub(crate) struct Table<'a> {
    pub(crate) context: &'a Context,
    id: TableId,
    version: Version,
    /// When the catalog last had this version.
    pub(crate) confirmed_at: MonoTime,
    /// A commit has failed, so only the catalog knows the current version.
    is_stale: bool,
}

pub(crate) async fn read_manifest_list(
    context: &Context,
    uri: &str,
) -> Result<Vec<ManifestFile>, Problem> {
    let bytes = context.warehouse()?.objects.read(uri).await?;
    context.workers.manifests.run(move || Ok(manifest_list::read(&bytes)?)).await
}

impl<'a> Table<'a> {
    pub(crate) async fn open(context: &'a Context, table: &'a TopicTable) -> Result<Self, Problem> {
        let (parts, warehouse, id) = (&context.parts, context.warehouse()?, &table.id);
        let initial_partitions =
            i32::try_from(context.leaders(table).len()).map_err(Problem::internal)?;
        let mut properties = Properties::from([
            (TOPIC_PROPERTY.to_owned(), id.topic.clone()),
            (TOPIC_ID_PROPERTY.to_owned(), id.topic_id.clone()),
            (CLUSTER_ID_PROPERTY.to_owned(), parts.metadata.image().cluster_id().to_owned()),
            json_property(
                PROGRESS_PROPERTY,
                &Progress { initial_partitions, ..Progress::default() },
            ),
        ]);
        properties.extend(
            context.has_column_rules().then(|| json_property(CONNECT_TYPES_PROPERTY, &true)),
        );
        properties.extend(
            context.has_record_types().then(|| json_property(RECORD_TYPES_PROPERTY, &true)),
        );
        let (uuid, location) =
            (parts.random.next_uuid().to_string(), warehouse.objects.uri(&id.directory()));
        let if_missing = lifecycle::if_missing(context, table, &location).await?;
        let empty = TableMetadata::new(uuid, location.clone(), properties, parts.clock.now().wall);
        let version = warehouse.catalog.open(id, empty, if_missing).await?;
        lifecycle::confirm(context, table, location, &version.metadata.table_uuid).await?;
        Self::new(context, (id.clone(), version)).await
    }

    /// Like [`Self::open`], but it creates and renames nothing.
    pub(crate) async fn find(context: &'a Context, id: &TableId) -> Result<Option<Self>, Problem> {
        let Some(found) = context.warehouse()?.catalog.find(id).await? else { return Ok(None) };
        Self::new(context, found).await.map(Some)
    }

    async fn new(context: &'a Context, (id, version): (TableId, Version)) -> Result<Self, Problem> {
        let confirmed_at = context.parts.clock.mono();
        let mut table = Self { context, id, version, confirmed_at, is_stale: false }.checked()?;
        if table.metadata().is_rolled_back() {
            Box::pin(table.restore_progress()).await?;
        }
        Ok(table)
    }

    /// Returns to the offsets of the current snapshot, so that the later records are converted again.
    async fn restore_progress(&mut self) -> Result<(), Problem> {
        let unknown = || {
            Problem::new(
                "the table was rolled back to a snapshot whose offsets are unknown",
                format!(
                    "undo the rollback, or set the table's property {PROGRESS_SEQUENCE_PROPERTY} to 0 \
                     to continue without the rows that it removed"
                ),
            )
        };
        let history = self.metadata().ancestors(self.metadata().current_snapshot_id);
        let own = history.into_iter().find(|snapshot| snapshot.is_own()).ok_or_else(unknown)?;
        let list = self.context.warehouse()?.objects.read(&own.manifest_list).await?;
        let progress = manifest_list::progress(&list)?.ok_or_else(unknown)?;
        self.commit_snapshot(&self.target(), &Edit::default(), Some(&progress)).await?;
        tracing::warn!(
            topic = self.id.topic,
            "an Iceberg table was rolled back; converting its later records again"
        );
        Ok(())
    }

    fn checked(self) -> Result<Self, Problem> {
        let TableMetadata { format_version, location, .. } = self.metadata();
        if *format_version != FORMAT_VERSION {
            let cause = format!(
                "the table has format version {format_version}, and Ottla writes {FORMAT_VERSION}"
            );
            return Err(Problem::unusable_table(cause));
        }
        self.context.warehouse()?.objects.name(location)?;
        Ok(self)
    }

    pub(crate) const fn metadata(&self) -> &TableMetadata {
        &self.version.metadata
    }

    pub(crate) const fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(crate) fn progress(&self) -> Result<Progress, Problem> {
        self.metadata().parse_property(PROGRESS_PROPERTY)
    }

    pub(crate) fn columns(&self, config: &TableConfig) -> Result<Columns, Problem> {
        let rules = Rules {
            keeps_history: self.context.has_column_rules(),
            has_connect_types: self.metadata().properties.contains_key(CONNECT_TYPES_PROPERTY),
            has_record_types: self.metadata().properties.contains_key(RECORD_TYPES_PROPERTY),
            ..Rules::of_topic(config)
        };
        Ok(Columns { rules, ..self.metadata().columns()? })
    }

    pub(crate) fn unreadable_files(&self) -> BTreeSet<String> {
        self.metadata().parse_property(UNREADABLE_PROPERTY).unwrap_or_default()
    }

    pub(crate) fn contents(&self, progress: Progress, is_compacted: bool) -> Contents {
        let metadata = self.metadata();
        let summary = metadata
            .current_snapshot()
            .map(|snapshot| snapshot.summary.clone())
            .unwrap_or_default();
        Contents {
            location: metadata.location.clone(),
            rows: summary.total_records.0,
            files: summary.total_data_files.0,
            bytes: summary.total_files_size.0,
            snapshots: metadata.snapshots.len(),
            committed_at_ms: metadata.last_updated_ms,
            error_rows: progress.error_rows,
            rest_rows: progress.rest_rows,
            missed_offsets: progress.missed_offsets,
            changelog: metadata
                .columns()
                .ok()
                .and_then(|columns| Changelog::of(&columns, is_compacted, progress.has_tombstones))
                .map(|mut changelog| {
                    changelog.has_expiry = metadata.properties.contains_key(EXPIRED_ROWS_PROPERTY);
                    changelog.truncations = progress.truncations;
                    changelog.with_observations(progress.observations)
                }),
            gaps: progress.gaps,
        }
    }

    /// Chooses the next snapshot.
    pub(crate) fn target(&self) -> Target {
        let metadata = self.metadata();
        let id = (self.context.parts.random.next_u64() >> 1).cast_signed();
        Target {
            location: metadata.location.trim_end_matches('/').to_owned(),
            table_tag: table_tag(&metadata.table_uuid),
            snapshot: SnapshotKey { id, sequence: metadata.last_sequence_number + 1 },
        }
    }

    pub(crate) async fn manifests(&self) -> Result<Vec<ManifestFile>, Problem> {
        match self.metadata().current_snapshot() {
            Some(snapshot) => read_manifest_list(self.context, &snapshot.manifest_list).await,
            None => Ok(Vec::new()),
        }
    }

    fn expiry(&self) -> Change {
        let parts = &self.context.parts;
        let (retention, now) =
            (parts.config.get().broker.iceberg.snapshot_retention, parts.clock.now().wall);
        Change {
            expired: expired_snapshots(self.metadata(), retention, now),
            expired_refs: expired_refs(self.metadata(), now),
            ..Change::default()
        }
    }

    /// Expires old snapshots, and forgets the expired manifest lists that are `swept`.
    pub(crate) async fn expire(&mut self, swept: &BTreeSet<String>) -> Result<(), Problem> {
        if !self.context.warehouse()?.catalog.is_shared() {
            return self.commit(Change::default()).await;
        }
        if self.expiry() == Change::default() && self.metadata().expired_lists().is_disjoint(swept)
        {
            return Ok(());
        }
        self.reload().await?;
        self.commit_expiry(self.expiry(), swept).await
    }

    /// Expires all that is before the current snapshot and has no tag, whatever the table's retention.
    pub(crate) async fn expire_earlier(&mut self, properties: Properties) -> Result<(), Problem> {
        let head = self.metadata().current_snapshot_id;
        self.reload().await?;
        if self.metadata().current_snapshot_id != head {
            return Err(conflict());
        }
        let change =
            Change { expired: earlier_snapshots(self.metadata()), properties, ..Change::default() };
        match self.context.warehouse()?.catalog.is_shared() {
            true => self.commit_expiry(change, &BTreeSet::new()).await,
            false => self.commit(change).await,
        }
    }

    /// Deletes the metadata files before the last two, if they are Ottla's.
    pub(crate) async fn delete_old_versions(&self) -> Result<(), Problem> {
        self.context.warehouse()?.catalog.delete_old_versions(&self.id, &self.version).await
    }

    /// No commit can require that there is no new tag or retention setting.
    async fn reload(&mut self) -> Result<(), Problem> {
        let current = Self::find(self.context, &self.id).await?;
        *self = current.filter(|table| table.id == self.id).ok_or_else(conflict)?;
        Ok(())
    }

    async fn commit_expiry(
        &mut self,
        mut change: Change,
        swept: &BTreeSet<String>,
    ) -> Result<(), Problem> {
        let before = self.metadata().expired_lists();
        let lists = &(&before - swept) | &lists_to_sweep(self.metadata(), &change.expired);
        change
            .properties
            .extend((lists != before).then(|| json_property(EXPIRED_LISTS_PROPERTY, &lists)));
        self.commit(change).await
    }

    /// Commits a change, unless it is empty. Without other writers, the same commit expires old snapshots.
    pub(crate) async fn commit(&mut self, mut change: Change) -> Result<(), Problem> {
        let catalog = &self.context.warehouse()?.catalog;
        if !catalog.is_shared() {
            change.expired.extend(self.expiry().expired);
        }
        if change != Change::default() {
            self.is_stale = true;
            let version = catalog.commit(&self.id, &self.version, change).await?;
            // A catalog may respond with a later version than the commit made.
            if version.metadata.is_rolled_back() {
                return Err(conflict());
            }
            self.version = version;
            (self.is_stale, self.confirmed_at) = (false, self.context.parts.clock.mono());
        }
        Ok(())
    }

    pub(crate) async fn commit_columns(&mut self, columns: Columns) -> Result<(), Problem> {
        let before = self.metadata().columns()?;
        if (&columns.schema, &columns.origins) == (&before.schema, &before.origins) {
            return Ok(());
        }
        let properties = Properties::from([json_property(COLUMNS_PROPERTY, &columns.origins)]);
        let schema = (columns.schema != before.schema).then_some((columns.schema, columns.last_id));
        self.commit(Change { schema, properties, ..Change::default() }).await
    }

    pub(crate) async fn commit_unreadable_files(
        &mut self,
        names: &BTreeSet<String>,
    ) -> Result<(), Problem> {
        if *names == self.unreadable_files() {
            return Ok(());
        }
        let properties = Properties::from([json_property(UNREADABLE_PROPERTY, names)]);
        self.commit(Change { properties, ..Change::default() }).await
    }

    /// Offsets change only here, because a commit can depend on a snapshot but not on a property.
    pub(crate) async fn commit_snapshot(
        &mut self,
        target: &Target,
        edit: &Edit,
        progress: Option<&Progress>,
    ) -> Result<(), Problem> {
        let (context, metadata, key) = (self.context, self.metadata(), target.snapshot);
        if key.sequence != metadata.last_sequence_number + 1 {
            return Err(Problem::internal(
                "files were written for an earlier version of the table",
            ));
        }
        let parent = metadata.current_snapshot();
        let totals = parent.map(|parent| parent.summary.clone()).unwrap_or_default();
        let applied = edit.apply(self.manifests().await?, &totals);
        let (manifests, summary) =
            applied.ok_or_else(|| Problem::internal("a commit would lose or duplicate rows"))?;
        let parent_snapshot_id = parent.map(|parent| parent.snapshot_id);
        let copy = progress.cloned().map_or_else(|| self.progress(), Ok)?;
        let encode = move || Ok(manifest_list::write(key, parent_snapshot_id, &manifests, &copy)?);
        let list = context.workers.manifests.run(encode).await?;
        let snapshot = Snapshot {
            snapshot_id: key.id,
            parent_snapshot_id,
            sequence_number: key.sequence,
            manifest_list: context
                .warehouse()?
                .objects
                .write(target, FileKind::ManifestList, list)
                .await?,
            timestamp_ms: metadata.next_timestamp(context.parts.clock.now().wall),
            summary,
            schema_id: Some(metadata.current_schema_id),
        };
        let mut properties = edit.properties.clone();
        properties.extend(progress.into_iter().flat_map(|progress| {
            [
                json_property(PROGRESS_PROPERTY, progress),
                json_property(PROGRESS_SEQUENCE_PROPERTY, &key.sequence),
            ]
        }));
        self.commit(Change { snapshot: Some(snapshot), properties, ..Change::default() }).await
    }
}
