//! Appends the leader's batches to a follower's log, combining those that arrived together into one write.
//!
//! It neither syncs nor verifies batches: Raft gets only batches that passed
//! [`check_batch`](crate::raft::check_batch).

use std::io;
use std::iter::Peekable;

use bytes::Bytes;
use ottla_protocol::records::{BatchHeader, HEADER};
use ottla_storage::{AppendError, LeaderBatch};

use super::GroupLog;
use crate::partition::PartitionError;
use crate::raft::{Batch, Entry, Payload};

impl GroupLog {
    /// Appends the batch of the given entry, and the directly following batches of the same term.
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
        let mut remaining = batches.as_slice();
        while let Some(next) = remaining.first() {
            let appended =
                self.partition.append_received(remaining, self.now()).map_err(|error| {
                    if let PartitionError::Append(AppendError::OffsetMismatch { .. }) = &error {
                        // `check_offsets` let it pass, so the fault is local.
                        self.on_inconsistency(next.header.base_offset);
                    }
                    io::Error::other(error)
                })?;
            let mut map = self.map.lock();
            for LeaderBatch { header, .. } in appended {
                let size = u32::try_from(header.size()).unwrap_or(u32::MAX);
                map.push_batch(term, header.base_offset, header.next_offset(), size);
            }
            remaining = remaining.get(appended.len()..).unwrap_or_default();
        }
        Ok(())
    }
}
