//! Decides when the schema registry is backed up. The leader of `_schemas` does it, under its store lease.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_object_store::StoreError;
use ottla_platform::failures::Subject;
use ottla_protocol::model::{MonoTime, Timestamp};
use ottla_registry::State;
use tokio::time::timeout;

use super::{BackupWriter, REFRESH_INTERVAL, SHUTDOWN_TIMEOUT};
use crate::versions::Series;
use crate::{paths, schema_backup};

/// Short, because the same task renews the lease, and shutdown waits for it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct SchemaProgress {
    /// When the store last had the current registry, or this broker was last not responsible for it.
    pub(super) saved: MonoTime,
    /// The state in the last backup, and when it was written. Every change makes a new state.
    written: Option<(Weak<State>, MonoTime)>,
    /// The last object has this time in its name, or a later one.
    taken: Option<Timestamp>,
    pub(super) is_backed_up_here: bool,
}

impl SchemaProgress {
    fn is_due(&self, state: &Arc<State>, now: MonoTime) -> bool {
        self.written.as_ref().is_none_or(|(written, at)| {
            !written.ptr_eq(&Arc::downgrade(state)) || now.since(*at) >= REFRESH_INTERVAL
        })
    }
}

fn subject() -> Subject {
    Subject::Other("the schemas".to_owned())
}

impl BackupWriter {
    fn backs_up_schemas(&self) -> bool {
        self.registry.is_writer() && self.registry.is_enabled()
    }

    /// Makes a write due if the last object is no longer in the store.
    pub(super) async fn check_schemas_exist(&self, cluster: &str) -> Result<(), StoreError> {
        if self.backs_up_schemas() {
            let newest = schema_backup::list(&*self.store, cluster).await?.pop();
            let mut state = self.backup_state.state.lock();
            if newest.map(|(taken, _)| taken) < state.schemas.taken {
                state.schemas.written = None;
            }
        }
        Ok(())
    }

    pub(super) async fn save_schemas(&self) -> Result<(), StoreError> {
        let (now, local) = (self.clock.now().mono, self.registry.state());
        let is_due = self.backup_state.state.lock().schemas.is_due(&local, now);
        let is_responsible = self.backs_up_schemas();
        if is_due && is_responsible {
            // A deposed leader, or one that is still loading, must not write the newest backup.
            match self.registry.current_state_within(CATCH_UP_TIMEOUT).await {
                Ok(state) => self.write_schemas(state).await?,
                Err(error) => {
                    let hint = "check `ottla topic describe _schemas`";
                    // This does not stop the rest of the backup.
                    self.metadata_failures().fail_with_advice(&subject(), &error, Some(hint));
                    return Ok(());
                }
            }
        }
        self.metadata_failures().clear(&subject());
        let mut state = self.backup_state.state.lock();
        state.schemas.saved = now;
        state.schemas.is_backed_up_here = is_responsible;
        Ok(())
    }

    pub(super) async fn save_schemas_at_shutdown(&self) {
        if !self.backs_up_schemas() || self.store.lease().is_err() || self.is_failing() {
            return;
        }
        // If all brokers stop at once, none is left to confirm the leadership.
        let current = Box::pin(self.registry.current_state_within(CATCH_UP_TIMEOUT)).await;
        let state = current.unwrap_or_else(|_| self.registry.state());
        let is_due = self.backup_state.state.lock().schemas.is_due(&state, self.clock.now().mono);
        if is_due
            && !matches!(timeout(SHUTDOWN_TIMEOUT, self.write_schemas(state)).await, Ok(Ok(())))
        {
            tracing::warn!("cannot back up the schema registry's last changes at shutdown");
        }
    }

    async fn write_schemas(&self, state: Arc<State>) -> Result<(), StoreError> {
        let (now, written) = (self.clock.now(), Arc::downgrade(&state));
        let encoding = self.run_blocking(move || {
            // A registry that ever had a schema exports at least its highest id.
            let records: Vec<_> = state.export().collect();
            (!records.is_empty()).then(|| schema_backup::encode(&records)).transpose()
        });
        if let Some(object) = encoding.await? {
            let cluster = paths::backup_name(&self.metadata.image());
            schema_backup::write(&*self.store, &cluster, object, now.wall).await?;
            self.backup_state.state.lock().schemas.taken = Some(now.wall);
            self.prune(Series::Schemas).await;
        }
        self.backup_state.state.lock().schemas.written = Some((written, now.mono));
        Ok(())
    }
}
