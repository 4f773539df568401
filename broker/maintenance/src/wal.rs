//! Decides whether the log directories use their write-ahead logs, and with which settings.

use std::io;
use std::time::Duration;

use ottla_coordinator::metadata::StoredFormat;
use ottla_platform::failures::RoundFailures;
use ottla_storage::wal::WalSettings;
use ring::rand::{SystemRandom, generate};

use crate::Maintenance;

/// Below the 30 s after which Linux writes all dirty pages at once, which would delay the commits.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(20);

pub(crate) fn maintain(context: &Maintenance) -> RoundFailures {
    let config = context.config.get();
    let log = &config.broker.log;
    let is_allowed = context.metadata.image().require_format(StoredFormat::WriteAheadLog).is_ok();
    let settings = (is_allowed && log.is_wal_enabled).then(|| WalSettings {
        checkpoint_interval: CHECKPOINT_INTERVAL.min(log.recovery_checkpoint_interval),
        sync_interval: log.wal_sync_interval,
    });
    context.replicas.maintain_wals(settings, context.clock.now(), new_salt)
}

fn new_salt() -> io::Result<u64> {
    let random = generate(&SystemRandom::new()).map_err(|_| io::ErrorKind::WouldBlock)?;
    Ok(u64::from_be_bytes(random.expose()))
}
