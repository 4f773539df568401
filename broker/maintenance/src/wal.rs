//! Decides whether the log directories use their write-ahead logs, and with which settings.

use std::io;
use std::time::Duration;

use ottla_coordinator::metadata::StoredFormat;
use ottla_platform::failures::RoundFailures;
use ottla_storage::wal::WalSettings;
use ring::rand::{SystemRandom, generate};

use crate::Maintenance;

/// It bounds a replay's work, and how long the file keeps deleted records: two checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(20);

pub(crate) fn maintain(context: &Maintenance) -> RoundFailures {
    let config = context.config.get();
    let log = &config.broker.log;
    let is_allowed = context.metadata.image().require_format(StoredFormat::WriteAheadLog).is_ok();
    let settings = (is_allowed && log.is_wal_enabled).then(|| WalSettings {
        checkpoint_interval: CHECKPOINT_INTERVAL.min(log.recovery_checkpoint_interval),
        sync_interval: log.wal_sync_interval,
    });
    let is_stopping = || context.stopping.is_triggered();
    context.replicas.maintain_wals(settings, context.clock.now(), new_salt, is_stopping)
}

/// A step of its own, because the log falls back while a checkpoint is still running.
pub(crate) fn report_fallbacks(context: &Maintenance) -> RoundFailures {
    let fallbacks = context.replicas.take_wal_fallbacks();
    for (directory, cause) in &fallbacks {
        tracing::warn!(?directory, %cause, "small appends sync their segments instead of the write-ahead log");
    }
    fallbacks
}

fn new_salt() -> io::Result<u64> {
    let random = generate(&SystemRandom::new()).map_err(|_| io::ErrorKind::WouldBlock)?;
    Ok(u64::from_be_bytes(random.expose()))
}
