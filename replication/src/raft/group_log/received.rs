//! Batches that came from the leader, on their way into a follower's log.
//!
//! Owns: giving those that came together to one write. Never: syncs, or checks a batch: Raft gets none that
//! [`check_batch`](crate::raft::check_batch) has refused.

use std::io;
use std::iter::Peekable;

use bytes::Bytes;
use ottla_protocol::records::{BatchHeader, HEADER};
use ottla_storage::{AppendError, LeaderBatch};

use super::GroupLog;
use crate::partition::PartitionError;
use crate::partition::group::GroupLogEvents as _;
use crate::raft::{Batch, Entry, Payload};

impl GroupLog {
    /// Appends the batch of the entry of this term and index, and those of the term that follow it.
    pub(super) fn append_received(
        &self,
        (term, index): (u64, u64),
        first: Bytes,
        others: &mut Peekable<impl Iterator<Item = Entry>>,
    ) -> io::Result<()> {
        let parsed = |bytes: &Bytes| {
            let header = BatchHeader::parse(bytes).map_err(io::Error::other)?;
            io::Result::Ok(LeaderBatch { header, payload: bytes.slice(HEADER..) })
        };
        let mut batches = vec![parsed(&first)?];
        while let Some(entry) = others.peek()
            && (entry.term.term, entry.index) == (term, index + batches.len() as u64)
            && let Payload::Batch(Batch::Received(bytes)) = &entry.payload
        {
            batches.push(parsed(bytes)?);
            others.next();
        }
        let mut left = batches.as_slice();
        while let Some(next) = left.first() {
            let taken = self.partition.append_received(left, self.now()).map_err(|error| {
                if let PartitionError::Append(AppendError::OffsetMismatch { .. }) = &error {
                    // The leader knows where the log ends: what says otherwise here is rot.
                    self.damaged(next.header.base_offset);
                }
                io::Error::other(error)
            })?;
            let mut map = self.map.lock();
            for LeaderBatch { header, .. } in taken {
                let size = u32::try_from(header.size()).unwrap_or(u32::MAX);
                map.push_batch(term, header.base_offset, header.next_offset(), size);
            }
            left = left.get(taken.len()..).unwrap_or_default();
        }
        Ok(())
    }
}
