//! The messages of `TABLE_STATUS` and `TABLE_DROP`, and a table's description for the CLI and the console.

use serde::{Deserialize, Serialize};

use crate::current_state;
use crate::health::TableState;
use crate::queries::{self, CatalogAddress, Query};
use crate::status::{Problem, TableStatus};

/// Why a client gets [`Response::Denied`].
pub const DENIAL: &str = "a table's status needs the Describe permission on the cluster";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Status(Tables),
    Denied,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// `None` if the broker has neither a catalog listener nor an external catalog.
    pub catalog: Option<CatalogAddress>,
    pub tables: Vec<TableStatus>,
}

impl Tables {
    #[must_use]
    pub fn describe(&self, topic: &str) -> Option<Description> {
        let status = self.tables.iter().find(|table| table.topic == topic)?.clone();
        Some(Description {
            state: TableState::of(&status),
            catalog: self.catalog.clone(),
            queries: queries::for_table(&status, self.catalog.as_ref()),
            current_state: current_state::queries(&status, self.catalog.is_some()),
            status,
        })
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Description {
    #[serde(flatten)]
    pub status: TableStatus,
    pub state: TableState,
    pub catalog: Option<CatalogAddress>,
    pub queries: Vec<Query>,
    /// SQL for the latest row of each key, for an engine that one of `queries` has connected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub current_state: Vec<Query>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropRequest {
    pub name: String,
    pub is_dry_run: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DropResponse {
    Dropped { location: String },
    Refused(Problem),
    Denied,
}
