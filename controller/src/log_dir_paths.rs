//! What a broker records about its log directories, so that `cordons` can tell which ones a config names.

use std::path::Path;

use ottla_config::layers::Values;
use ottla_protocol::model::Uuid;
use serde::{Deserialize, Serialize};

use super::text;

pub(super) const CORDONED: &str = "cordoned.log.dirs";
pub(super) const ALL: &str = "*";

/// A log directory, and the paths by which a config may name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogDirPaths {
    #[serde(with = "text")]
    pub id: Uuid,
    pub paths: Vec<String>,
}

impl LogDirPaths {
    pub(super) fn is_named(&self, entry: &str) -> bool {
        entry == ALL || self.paths.iter().any(|path| Path::new(path) == Path::new(entry))
    }
}

/// What a broker reports about its log directories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerLogDirs {
    pub directories: Vec<LogDirPaths>,
    /// The value in its own configuration, which a dynamic one overrides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cordoned: Option<String>,
}

impl BrokerLogDirs {
    #[must_use]
    pub fn new(directories: Vec<LogDirPaths>, static_values: &Values) -> Self {
        Self { directories, cordoned: static_values.get(CORDONED).cloned() }
    }
}
