//! The tables that this node has seen in the store, which the file `ottla-tables` keeps over a restart.
//!
//! A store whose disk is not mounted looks empty. A table that was created there again would silently lack
//! the rows that its topic has deleted.

use std::collections::BTreeSet;

use ottla_replication::replicas::Replicas;
use tokio::sync::watch;

use crate::parts::IcebergParts;
use crate::state_file;

const FILE: &str = "ottla-tables";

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

    /// No removal can come between the condition and the insertion.
    pub(crate) fn insert_if(&self, uri: String, condition: impl FnOnce() -> bool) {
        self.0.send_if_modified(|all| !all.contains(&uri) && condition() && all.insert(uri));
    }

    pub(crate) fn remove(&self, uri: &str) {
        self.0.send_if_modified(|all| all.remove(uri));
    }

    pub(crate) async fn keep_saved(&self, parts: &IcebergParts) {
        state_file::keep_saved(parts, FILE, self.0.subscribe()).await;
    }
}
