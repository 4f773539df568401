//! Finds the aborted transactions that a read-committed consumer must skip in a remote read.
//!
//! Later segments are searched only while an earlier transaction is still open. Only layouts are fetched,
//! which reading needs anyway.

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::model::Offset;
use ottla_replication::partition::{Partition, PartitionError, Watermarks};
use ottla_storage::{AbortedTxn, LogError, PartitionLog};

use super::segment_lookup::RemoteLog;
use super::{ReaderInner, RemoteReadError};

impl ReaderInner {
    /// The aborted transactions that overlap `range`. `search_local` searches the local log, where
    /// transactions that began in the store may end, and returns its current start offset. `reload` reloads
    /// the remote state for records that have left the disk meanwhile.
    pub(super) async fn aborted(
        self: &Arc<Self>,
        mut remote: RemoteLog,
        range: Range<Offset>,
        search_local: impl Fn(Offset, Offset) -> Result<(Offset, Vec<AbortedTxn>), RemoteReadError>,
        reload: impl Fn() -> Result<RemoteLog, RemoteReadError>,
    ) -> Result<Vec<AbortedTxn>, RemoteReadError> {
        let (mut found, mut at) = (Vec::new(), range.start);
        if range.is_empty() {
            return Ok(found);
        }
        loop {
            while at < remote.uploaded {
                let Some(segment) = self.segment(&remote, at).await? else { break };
                at = segment.to;
                let layout = self.layout(segment).await?;
                let (aborted, may_end_later) = layout.aborted(range.start, range.end);
                found.extend(aborted);
                if at >= range.end && !may_end_later {
                    return Ok(found);
                }
            }
            at = at.max(remote.uploaded);
            let (local_start, aborted) = search_local(at, range.end)?;
            if local_start > at {
                remote = reload()?;
                if remote.uploaded > at {
                    continue;
                }
            }
            found.extend(aborted);
            return Ok(found);
        }
    }
}

/// The local start offset, and the aborted transactions with local markers from `from` on.
pub(super) fn local_aborted(
    partition: &Partition,
    from: Offset,
    upto: Offset,
) -> Result<(Offset, Vec<AbortedTxn>), RemoteReadError> {
    let search = |log: &PartitionLog, marks: Watermarks| {
        Ok((marks.local_start, log.aborted_transactions(from, upto)?))
    };
    partition.inspect_in_steps(search)?.map_err(|error: LogError| PartitionError::Log(error).into())
}
