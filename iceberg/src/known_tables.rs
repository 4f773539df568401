//! The tables that this node has seen in the store, which the file `ottla-tables` keeps over a restart.
//!
//! A store whose disk is not mounted looks empty. A table that was created there again would silently lack
//! the rows that its topic has deleted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_replication::replicas::Replicas;
use tokio::sync::watch;

use crate::parts::IcebergParts;

const FILE: &str = "ottla-tables";
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// By the URI of a table's directory, so another store gets new tables.
#[derive(Debug)]
pub(crate) struct KnownTables(watch::Sender<BTreeSet<String>>);

impl KnownTables {
    pub(crate) fn load(replicas: &Replicas) -> Self {
        let copies = replicas.read_state_file(FILE);
        let lists = copies.iter().filter_map(|text| serde_json::from_str::<Vec<String>>(text).ok());
        Self(watch::Sender::new(lists.flatten().collect()))
    }

    pub(crate) fn contains(&self, uri: &str) -> bool {
        self.0.borrow().contains(uri)
    }

    pub(crate) fn insert(&self, uri: String) {
        self.0.send_if_modified(|all| all.insert(uri));
    }

    pub(crate) fn remove(&self, uri: &str) {
        self.0.send_if_modified(|all| all.remove(uri));
    }

    /// Saves each change. It runs apart from the tables' work, which must not wait for a log disk.
    pub(crate) async fn keep_saved(&self, parts: &IcebergParts) {
        let mut changes = self.0.subscribe();
        if !changes.borrow().is_empty() {
            changes.mark_changed();
        }
        while changes.changed().await.is_ok() {
            let text = serde_json::json!(*changes.borrow_and_update()).to_string();
            let replicas = Arc::clone(&parts.replicas);
            let write = move || replicas.write_state_file(FILE, Some(&text));
            if let Ok(Err(error)) = parts.host.run_blocking(write).await {
                tracing::debug!(%error, "cannot save the list of Iceberg tables");
                parts.sleep(RETRY_INTERVAL).await;
                changes.mark_changed();
            }
        }
    }
}
