//! Counts the bytes of a peer's in-flight requests, and decides when its connection stops reading.
//!
//! Appends that wait for an overdue disk have a separate budget, beyond which `server` rejects them, so that
//! heartbeats and appends for other disks still get through.

use std::sync::Arc;
use std::time::Duration;

use ottla_storage::activity::DiskActivity;

const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Backlog {
    /// In-flight bytes by the disk that they wait for, if any.
    accounts: Vec<(Option<Arc<DiskActivity>>, usize)>,
}

impl Backlog {
    /// The account of requests that wait for `disk`.
    pub(super) fn account(&mut self, disk: Option<&Arc<DiskActivity>>) -> usize {
        let wanted = disk.map(Arc::as_ptr);
        let known =
            self.accounts.iter().position(|entry| entry.0.as_ref().map(Arc::as_ptr) == wanted);
        known.unwrap_or_else(|| {
            self.accounts.push((disk.cloned(), 0));
            self.accounts.len() - 1
        })
    }

    pub(super) fn bytes(&mut self, account: usize) -> &mut usize {
        &mut self.accounts[account].1
    }

    pub(super) fn is_full(&self, bytes_max: usize) -> bool {
        let moving = self
            .accounts
            .iter()
            .filter(|entry| !entry.0.as_ref().is_some_and(|account| account.is_overdue()));
        moving.map(|entry| entry.1).sum::<usize>() >= bytes_max
    }

    /// Completes once a full backlog turns out to wait for an overdue disk.
    pub(super) async fn unblocked(&self, bytes_max: usize) {
        while self.is_full(bytes_max) {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::activity::Samples;

    use super::*;

    #[test]
    fn appends_for_an_overdue_disk_do_not_block_other_requests() {
        let (mut backlog, disk) = (Backlog::default(), Arc::new(DiskActivity::default()));
        let (late, other) = (backlog.account(Some(&disk)), backlog.account(None));
        *backlog.bytes(late) += 10;
        assert!(backlog.is_full(10));
        let mut syncs = Samples::default();
        syncs.push(true);
        disk.publish(syncs, Samples::default());
        assert!(!backlog.is_full(10));
        *backlog.bytes(other) += 10;
        assert!(backlog.is_full(10));
    }
}
