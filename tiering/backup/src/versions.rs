//! Prunes old versions of backup objects, and writes and finds a broker's `node-` object.
//!
//! That object gets numbered versions in a write-once bucket. This module does not interpret the contents.
//! Invariant: backups continue if the store rejects deletes.

use bytes::Bytes;
use ottla_object_store::{ObjectStore, StoreError};
use ottla_protocol::model::{NodeId, Timestamp};

use crate::discovery::ClusterObjects;
use crate::listing::list_all;
use crate::paths::{self, BackupObject};

/// Another broker, or a restore, may be reading the version before the newest.
pub(crate) const SPARE_VERSIONS: usize = 3;

/// Deletes the oldest objects of the series that `kind` belongs to, and keeps at least `keep`.
pub(crate) async fn prune(store: &dyn ObjectStore, cluster: &str, kind: BackupObject, keep: usize) {
    let prefix = paths::series_prefix(cluster, kind);
    let pruned = async {
        let found = store.list(&prefix, None).await?;
        for old in &found[..found.len().saturating_sub(keep)] {
            store.delete(&old.name).await?;
        }
        Ok::<(), StoreError>(())
    };
    if let Err(error) = pruned.await {
        tracing::debug!(prefix, %error, "cannot delete old backup versions from the object store");
    }
}

pub(crate) async fn write_node(
    store: &dyn ObjectStore,
    (cluster, node): (&str, NodeId),
    bytes: Bytes,
    now: Timestamp,
) -> Result<(), StoreError> {
    match store.put_small(&paths::name(cluster, BackupObject::Node(node)), bytes.clone()).await {
        Err(error) if error.is_rejected() => {}
        done => return done,
    }
    let kind = BackupObject::NumberedNode(node, now);
    store.put_small(&paths::name(cluster, kind), bytes).await?;
    prune(store, cluster, kind, SPARE_VERSIONS).await;
    Ok(())
}

/// The name of the newest version of a broker's object.
pub(crate) async fn newest_node(
    store: &dyn ObjectStore,
    (cluster, node): (&str, NodeId),
) -> Result<Option<String>, StoreError> {
    let mut objects = ClusterObjects::default();
    for found in list_all(store, &paths::name(cluster, BackupObject::Node(node))).await? {
        if let Some((_, kind)) = paths::parse(&found.name) {
            objects.add(kind, found);
        }
    }
    Ok(objects.nodes.remove(&node).map(|found| found.name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use ottla_object_store::memory::{Faults, MemoryStore};
    use ottla_platform::clock::{ManualClock, TimeSource as _};

    use super::*;

    #[tokio::test]
    async fn a_write_once_bucket_gets_every_version_of_the_offsets() {
        let clock = Arc::new(ManualClock::default());
        let store = MemoryStore::new(clock.clone(), 1);
        store.set_faults(Faults { write_once: true, ..Faults::default() });
        for version in 0..6 {
            for node in [NodeId(1), NodeId(10)] {
                let text = Bytes::from(format!("{node} {version}"));
                write_node(&store, ("c", node), text, clock.now().wall).await.unwrap();
            }
            let name = newest_node(&store, ("c", NodeId(1))).await.unwrap().unwrap();
            assert_eq!(store.peek(&name).unwrap(), format!("1 {version}"));
            clock.advance(Duration::from_millis(1));
        }
    }
}
