//! Describes the segments that a staged log shares with the log that it replaces, and tells whether they are
//! still what was linked.
//!
//! Only a truncation changes a closed segment in place. A process tracks its truncations. After a restart the
//! files are checked instead: a segment that was written again has another size, or ends in another epoch.

use std::path::Path;

use bytes::{Buf, BufMut};
use ottla_protocol::model::Offset;

use super::offer::read_offset;
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::FileSystem;
use crate::log::PartitionLog;

/// The first segments of a staged log, which are hard links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LinkedSegments {
    /// The base offset of the staged log's first own segment.
    pub(super) end: Offset,
    /// The checksum of their base offsets and sizes.
    sizes_crc: u32,
}

impl LinkedSegments {
    /// Takes each segment's base offset and size, in order.
    pub(super) fn below(end: Offset, segments: impl Iterator<Item = (Offset, u64)>) -> Self {
        let sizes_crc = segments.filter(|(base, _)| *base < end).fold(0, |crc, (base, size)| {
            crc32c::crc32c_append(crc, [base.0.to_be_bytes(), size.to_be_bytes()].as_flattened())
        });
        Self { end, sizes_crc }
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        out.put_i64(self.end.0);
        out.put_u32(self.sizes_crc);
    }

    pub(super) fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { end: read_offset(bytes)?, sizes_crc: bytes.try_get_u32().ok()? })
    }

    /// Must hold before `dir` is opened. Recovery would truncate a segment that has grown or is the last.
    pub(super) fn have_their_sizes(self, fs: &dyn FileSystem, dir: &Path) -> bool {
        let logs = fs.list(dir).unwrap_or_default().into_iter().filter_map(|entry| {
            let name = SegmentFileName::parse(&entry.name)?;
            (name == SegmentFileName::live(name.base, FileKind::Log))
                .then_some((name.base, entry.len))
        });
        let mut logs = Vec::from_iter(logs);
        logs.sort_unstable();
        logs.iter().any(|(base, _)| *base == self.end)
            && Self::below(self.end, logs.into_iter()) == self
    }

    /// Logs with one epoch at an offset have the same records up to it, so each segment's last batch decides.
    pub(super) fn have_their_epochs(self, staged: &PartitionLog) -> bool {
        let pairs = staged.segments.windows(2).take_while(|pair| pair[0].base() < self.end);
        pairs.into_iter().all(|pair| {
            let start = pair[0].recovery_scan_start(&staged.dir, None);
            let Ok(mut scan) = start.and_then(|start| pair[0].scan(&staged.dir, start)) else {
                return false;
            };
            let mut last = None;
            loop {
                match scan.advance() {
                    Ok(Some(frame)) => last = Some(frame.header),
                    Ok(None) => break,
                    Err(_) => return false,
                }
            }
            last.is_none_or(|header| {
                // Records below the log start offset have no epochs, and nobody reads them.
                let epoch = staged.epochs.epoch_at(header.last_offset());
                header.next_offset() <= pair[1].base()
                    && epoch.is_none_or(|epoch| epoch == header.leader_epoch)
            })
        })
    }
}
