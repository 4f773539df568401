//! Waits until a failed startup has given up its ports and log directories, which the next attempt needs.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use ottla_storage::fs::FileSystem;
use ottla_storage::log_dir::LOCK_FILE;
use tokio::task::JoinSet;

use super::DRAIN_TIMEOUT;
use crate::platform::stop::StopTrigger;

/// Ends the listeners of a failed startup. Aborted tasks could still hold the ports at the next attempt.
pub(super) async fn release_ports(stop: &StopTrigger, tasks: &mut JoinSet<()>) {
    stop.trigger();
    let ended = async { while tasks.join_next().await.is_some() {} };
    let _timed_out = tokio::time::timeout(DRAIN_TIMEOUT, ended).await;
}

/// A job may still wait for a thread, and keeps the log directories locked until it has run.
pub(super) async fn await_unlocked(fs: &dyn FileSystem, dirs: &[PathBuf]) {
    let is_locked = |dir: &PathBuf| {
        let lock = fs.lock(&dir.join(LOCK_FILE));
        lock.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    let unlocked = async {
        while dirs.iter().any(is_locked) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let _timed_out = tokio::time::timeout(DRAIN_TIMEOUT, unlocked).await;
}
