//! A partition's remote size and upload lag, for metrics and admin requests.
//!
//! The values come from the partition and its remote state, without store requests. Completed work is counted
//! elsewhere.

use ottla_replication::partition::{Partition, PartitionError};
use ottla_tiering_model::UploadState;

/// The tiered storage status of one partition, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TierStatus {
    /// The segments in the store.
    pub segments: u64,
    pub bytes: u64,
    /// The closed segments that are not uploaded yet.
    pub copy_lag_segments: u64,
    pub copy_lag_bytes: u64,
}

/// The status of a tiered partition. For any other partition, all closed segments appear as lag. May block on
/// disk I/O.
///
/// # Errors
/// The log fails, or the partition is deleted.
pub fn tier_status(partition: &Partition) -> Result<TierStatus, PartitionError> {
    let source = partition.upload_source()?;
    // The upload state of a later release cannot be decoded; the local values are still correct.
    let upload_state = source
        .remote_state
        .as_ref()
        .map(|state| UploadState::decode(&state.upload_state).unwrap_or_default());
    let totals = upload_state.unwrap_or_default().totals;
    Ok(TierStatus {
        segments: totals.segments,
        bytes: totals.bytes,
        copy_lag_segments: source.closed.len() as u64,
        copy_lag_bytes: source.closed.iter().map(|range| range.bytes).sum(),
    })
}
