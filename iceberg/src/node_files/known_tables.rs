//! The tables that this node has seen in the store, which the file `ottla-tables` keeps over a restart.

use std::collections::BTreeSet;

use ottla_iceberg_model::names::TableId;
use ottla_platform::preemption::without_pause;
use ottla_replication::replicas::Replicas;
use tokio::sync::watch;

use super::state_file;
use crate::parts::IcebergParts;

pub(super) const FILE: &str = "ottla-tables";

/// By the URI of a table's directory, so another store gets new tables.
#[derive(Debug)]
pub(crate) struct KnownTables(watch::Sender<BTreeSet<String>>);

impl KnownTables {
    pub(super) fn load(replicas: &Replicas) -> Self {
        let copies = replicas.read_state_file(FILE);
        let lists = copies.iter().filter_map(|text| serde_json::from_str::<Vec<String>>(text).ok());
        Self(watch::Sender::new(lists.flatten().collect()))
    }

    pub(crate) fn contains(&self, uri: &str) -> bool {
        self.0.borrow().contains(uri)
    }

    pub(crate) fn locations(&self, table: &TableId) -> Vec<String> {
        let directory = table.directory();
        self.0.borrow().iter().filter(|uri| uri.ends_with(&directory)).cloned().collect()
    }

    pub(crate) fn insert(&self, uri: String) {
        self.0.send_if_modified(|all| all.insert(uri));
    }

    /// No removal can come between the condition and the insertion.
    pub(crate) fn insert_if(&self, uri: String, condition: impl FnOnce() -> bool) {
        without_pause(|| {
            self.0.send_if_modified(|all| !all.contains(&uri) && condition() && all.insert(uri))
        });
    }

    pub(crate) fn remove(&self, uri: &str) {
        self.0.send_if_modified(|all| all.remove(uri));
    }

    pub(super) async fn keep_saved(&self, parts: &IcebergParts) {
        state_file::keep_saved(parts, FILE, self.0.subscribe()).await;
    }
}
