//! The broker's settings for mirroring. A mirror's own settings are in the metadata log.

use std::path::PathBuf;
use std::time::Duration;

use crate::error::ConfigError;
use crate::typed::TypedValues;

/// The `ottla.mirror` keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorConfig {
    /// Read-only, so that no request can make a broker read another file.
    pub config_dir: Option<PathBuf>,
    pub sync_interval: Duration,
}

impl MirrorConfig {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let dir = typed.text("ottla.mirror.config.dir")?;
        Ok(Self {
            config_dir: (!dir.is_empty()).then(|| dir.into()),
            sync_interval: typed.millis("ottla.mirror.sync.interval.ms")?,
        })
    }
}
