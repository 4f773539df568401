//! Checks acquired records before they are sent in a ShareFetch response.
//!
//! The types enforce the checks: only a [`ConfirmedDelivery`] gives access to the bytes.
//!
//! Invariants: a deposed leader sends no records, and records that are not sent become available again with
//! their delivery count unchanged.

use std::mem::take;
use std::sync::Arc;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::MonoTime;
use ottla_replication::dir_handle::LogDirHandle;
use ottla_share::partition::{Acquired, Limits};
use ottla_storage::LogSlice;

use super::handle::{AcquireResult, ShareHandle};

/// Records of one partition, and the whole batches that contain them.
#[derive(Debug, Default)]
pub struct Records {
    pub acquired: Vec<Acquired>,
    pub slices: Vec<LogSlice>,
    pub home: Option<LogDirHandle>,
}

/// Records that are locked for a member and not sent yet. Dropping it frees them.
#[derive(Debug)]
pub struct Delivery {
    handle: Arc<ShareHandle>,
    member: Arc<str>,
    records: Records,
}

/// A delivery whose partition this broker still led after the records were acquired.
#[derive(Debug)]
pub struct ConfirmedDelivery(Delivery);

impl Delivery {
    /// `None` if nothing was acquired.
    #[must_use]
    pub fn from_acquired(
        handle: &Arc<ShareHandle>,
        member: &Arc<str>,
        fetched: AcquireResult,
    ) -> Option<Self> {
        let AcquireResult { acquired, slices, home, .. } = fetched;
        (!acquired.is_empty()).then(|| Self {
            handle: Arc::clone(handle),
            member: Arc::clone(member),
            records: Records { acquired, slices, home },
        })
    }

    /// Checks that no other broker has become the leader: by the Raft lease, or else by asking a majority. A
    /// leader that was paused or cut off does not know what members have accepted at its successor.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER if the leadership cannot be confirmed.
    pub async fn confirm(self) -> Result<ConfirmedDelivery, ErrorCode> {
        let partition = self.handle.partition();
        let is_leader = match partition.group() {
            Some(group) => {
                group.confirm_leadership().await.is_ok()
                    && group.leadership().epoch == self.handle.epoch()
            }
            None => !partition.is_replicated(),
        };
        if is_leader { Ok(ConfirmedDelivery(self)) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if !self.records.acquired.is_empty() {
            self.handle.withdraw(&self.member, &self.records.acquired);
        }
    }
}

impl ConfirmedDelivery {
    /// The size of the batches.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.records.slices.iter().map(LogSlice::len).sum()
    }

    /// Counts the delivery and returns the records for the response. Returns none if the member has lost them
    /// meanwhile, or if its acknowledgements could not be stored now.
    #[must_use]
    pub fn send(mut self, now: MonoTime, limits: &Limits) -> Records {
        let Delivery { handle, member, records } = &mut self.0;
        if handle.deliver(now, member, &records.acquired, limits) {
            take(records)
        } else {
            Records::default()
        }
    }
}
