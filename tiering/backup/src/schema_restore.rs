//! Reads a lost cluster's schema registry from the object store, and restores it with a gap in its ids.
//!
//! It always uses the newest readable backup, because the restored records are the newest too.

use std::io;

use bytes::Bytes;
use ottla_object_store::ObjectStore;
use ottla_platform::host::Host;
use ottla_protocol::model::Timestamp;
use ottla_registry::Record;
use ottla_registry::limits::id_gap;
use ottla_registry_server::{Registry, RegistryError};

use crate::error::RestoreError;
use crate::plan::LostCluster;
use crate::{schema_backup, successor};

/// The restore itself, and unclean elections or recoveries whose gaps the backup does not have.
const LOSSES_PER_CLUSTER: u32 = 10;

/// How many losses a restore counts as. Each other cluster in the store may have been restored from the same
/// backup, and been lost before it wrote its own.
pub(crate) fn assumed_losses(other_clusters: usize) -> u32 {
    u32::try_from(other_clusters).unwrap_or(u32::MAX).saturating_mul(LOSSES_PER_CLUSTER)
}

pub(crate) struct LostSchemas {
    count: usize,
    export: Vec<Record>,
    gap: i32,
    /// The first backup of the restored registry, which includes the gap.
    next_backup: Bytes,
}

impl LostSchemas {
    fn decode(object: &[u8], gap: i32) -> io::Result<Self> {
        let state = schema_backup::decode(object)?;
        let next_backup = schema_backup::encode(&state.restore_records(gap))?;
        let export = state.export().collect();
        Ok(Self { count: state.counts().schemas, export, gap, next_backup })
    }
}

pub(crate) struct SchemaRestorer<'a> {
    pub(crate) store: &'a dyn ObjectStore,
    pub(crate) registry: &'a Registry,
    pub(crate) host: &'a Host,
    /// The names of the lost cluster and of this one.
    pub(crate) lineage: (&'a str, &'a str),
}

impl SchemaRestorer<'_> {
    /// Reads the registry's backup, if there is one, and describes it in `lost`. Changes nothing else.
    pub(crate) async fn read(
        &self,
        lost: &mut LostCluster,
    ) -> Result<Option<LostSchemas>, RestoreError> {
        let gap = id_gap(lost.schema_losses);
        let Some(schemas) = self.newest(gap, &mut lost.notes).await? else { return Ok(None) };
        let (cluster, me) = self.lineage;
        // A successor's schemas may be those of an interrupted restore. The registry checks that.
        if self.registry.state().counts().schemas > 0
            && successor::last_successor(self.store, cluster).await? != me
        {
            return Err(restore_error(&RegistryError::NotEmpty));
        }
        lost.schemas = Some(schemas.count);
        lost.notes
            .push(format!("new schemas skip {gap} ids, so that none gets the id of a lost one"));
        if !self.registry.is_enabled() {
            let note = "the schema registry is off: set ottla.schema.registry.listener to serve \
                        the restored schemas; until then, topics with validation refuse records";
            lost.notes.push(note.to_owned());
        }
        Ok(Some(schemas))
    }

    async fn newest(
        &self,
        gap: i32,
        notes: &mut Vec<String>,
    ) -> Result<Option<LostSchemas>, RestoreError> {
        let mut backups = schema_backup::list(self.store, self.lineage.0).await?;
        let mut skipped = Vec::new();
        while let Some((_, name)) = backups.pop() {
            let object = crate::compression::download(self.store, &name).await?;
            let decoded = self.host.run_blocking(move || LostSchemas::decode(&object, gap)).await;
            match decoded.unwrap_or_else(|error| Err(io::Error::other(error.to_string()))) {
                Ok(schemas) => {
                    notes.append(&mut skipped);
                    return Ok(Some(schemas));
                }
                Err(error) => skipped.push(format!("skipped {name}: {error}")),
            }
        }
        if skipped.is_empty() {
            return Ok(None);
        }
        let hint = "restore with the release that wrote these objects, or move them away to \
                    restore without schemas";
        Err(RestoreError::new(skipped.join("; "), hint))
    }

    /// Can be repeated after an interruption.
    pub(crate) async fn restore(
        &self,
        schemas: LostSchemas,
        now: Timestamp,
    ) -> Result<(), RestoreError> {
        let restored = self.registry.restore(schemas.export, schemas.gap).await;
        restored.map_err(|error| restore_error(&error))?;
        // The next restore looks only in this cluster's backup, and a registry that is off writes none.
        if schema_backup::list(self.store, self.lineage.1).await?.is_empty() {
            schema_backup::write(self.store, self.lineage.1, schemas.next_backup, now).await?;
        }
        Ok(())
    }
}

fn restore_error(error: &RegistryError) -> RestoreError {
    let hint = match error {
        RegistryError::NotEmpty => {
            "start brokers with empty log directories, and let no client register schemas before \
             the restore"
        }
        _ => "run the command again",
    };
    RestoreError::new(error.to_string(), hint)
}
