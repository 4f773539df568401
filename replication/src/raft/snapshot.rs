//! The content of a Raft snapshot, which is sent to a replica that lacks purged entries, and the encoding of
//! its head.
//!
//! The peer links transport the bytes.
//!
//! A snapshot is this replica's log below the snapshot point: the producer state and leader epochs at that
//! point, and the batches from the log start up to it. A delete-only topic has no such batches, because only
//! the records that retention deletes are purged. For a compacted topic they are all that compaction left.
//! After an offer, the batches that the receiver has already are left out.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::Offset;
use ottla_storage::{IncomingLog, LogManifest, OpenSegments, OutgoingLog, SnapshotOffer};

use crate::executor::workers;
use crate::partition::{Partition, RemoteState};
use crate::peer::SnapshotSource;

/// The log below a snapshot's point.
#[derive(Debug)]
pub struct SnapshotContent {
    /// The offset of the first record after the snapshot's last entry.
    pub next: Offset,
    pub(super) log: SnapshotLog,
}

/// Where a snapshot's log is.
#[derive(Debug)]
pub(super) enum SnapshotLog {
    /// In this replica's log; opened when it is sent. Boxed, because openraft preallocates 4,096 commands,
    /// each as large as one that carries a snapshot.
    Local(Arc<dyn SnapshotProvider>, Option<Box<OpenSnapshot>>),
    /// Received completely from a peer.
    Received(Box<ReceivedLog>),
}

/// A snapshot that is open for sending.
#[derive(Debug)]
pub(super) struct OpenSnapshot {
    transfer: OutgoingLog,
    remote: Option<RemoteState>,
    /// The checksum of the offer that the receiver has answered.
    offer: Option<u32>,
    skipped_bytes: u64,
}

/// A log from a peer, with its remote state.
#[derive(Debug)]
pub(super) struct ReceivedLog {
    pub(super) log: IncomingLog,
    pub(super) remote: Option<RemoteState>,
}

/// The source of a snapshot's bytes. It is always a partition, but naming that type would be recursive.
pub(super) trait SnapshotProvider: std::fmt::Debug + Send + Sync {
    fn offer(&self, next: Offset) -> Option<SnapshotOffer>;
    fn open_transfer(
        &self,
        next: Offset,
        accepted: Option<(SnapshotOffer, Offset)>,
    ) -> io::Result<Box<OpenSnapshot>>;
    fn local_start(&self) -> Offset;
    fn remote_state(&self) -> Option<RemoteState>;
}

impl SnapshotProvider for Partition {
    fn offer(&self, next: Offset) -> Option<SnapshotOffer> {
        self.inspect(|log, _| log.offer(next)).ok()?
    }

    fn open_transfer(
        &self,
        next: Offset,
        accepted: Option<(SnapshotOffer, Offset)>,
    ) -> io::Result<Box<OpenSnapshot>> {
        let (offer, from) =
            accepted.map_or((None, Offset::ZERO), |(offer, from)| (Some(offer), from));
        let mut open = OpenSegments::default();
        let plan = self.inspect_in_steps(|log, _| {
            // Checked with the files that are sent, because a tombstone may have expired since.
            let holds =
                |offer: &SnapshotOffer| log.offer(next).is_some_and(|now| offer.still_holds(&now));
            offer.as_ref().is_none_or(holds).then(|| log.plan_outgoing(from, next, &mut open))
        });
        let changed = || io::Error::other("the log has changed since it was offered");
        let plan =
            plan.map_err(io::Error::other)?.ok_or_else(changed)?.map_err(io::Error::other)?;
        // Retention and the cleaner stay below the purge point, so only an older snapshot can lose its state.
        if !plan.has_exact_state()
            && self.known_cleanable_end().is_none_or(|end| next < end)
            && !PlantedBug::StateFromCompactedLog.is_active()
        {
            return Err(io::Error::other(
                "retention or compaction has passed the snapshot; a newer one follows",
            ));
        }
        Ok(Box::new(OpenSnapshot {
            skipped_bytes: plan.skipped_bytes,
            transfer: workers::blocking(|| plan.finish()).map_err(io::Error::other)?,
            // Read after the log, so that it covers all records that were deleted locally by then.
            remote: Self::remote_state(self),
            offer: offer.map(|offer| offer.checksum()),
        }))
    }

    fn local_start(&self) -> Offset {
        self.watermarks().local_start
    }

    fn remote_state(&self) -> Option<RemoteState> {
        Self::remote_state(self)
    }
}

const VERSION: u8 = 1;
/// The head version that is followed by a remote state, for partitions that have one.
const VERSION_WITH_REMOTE: u8 = 2;
/// This version is followed by the checksum of an offer, and by a head of another version.
const VERSION_AFTER_OFFER: u8 = 3;
/// Version, three offsets, two lengths of four bytes and one of eight.
const HEAD_BYTES: usize = 1 + 3 * 8 + 2 * 4 + 8;

impl SnapshotContent {
    pub(super) const fn local(next: Offset, partition: Arc<dyn SnapshotProvider>) -> Self {
        Self { next, log: SnapshotLog::Local(partition, None) }
    }

    /// The first readable offset. It is below `next` if the snapshot contains records.
    pub(super) fn log_start(&self) -> Offset {
        match &self.log {
            SnapshotLog::Local(partition, _) => partition.local_start(),
            SnapshotLog::Received(received) => received.log.manifest().log_start,
        }
    }

    /// The remote state, which is at least as recent as the log start.
    pub(super) fn remote_state(&self) -> Option<RemoteState> {
        match &self.log {
            SnapshotLog::Local(partition, _) => partition.remote_state(),
            SnapshotLog::Received(received) => received.remote.clone(),
        }
    }

    fn opened(&self) -> io::Result<&OpenSnapshot> {
        match &self.log {
            SnapshotLog::Local(_, Some(opened)) => Ok(opened),
            SnapshotLog::Local(_, None) => Err(io::Error::other("the snapshot was not opened")),
            SnapshotLog::Received(_) => Err(io::Error::other("a received snapshot cannot be sent")),
        }
    }
}

/// Encodes the head of a snapshot.
pub(super) fn put_head(manifest: &LogManifest, remote: Option<&RemoteState>) -> Bytes {
    let mut head = BytesMut::with_capacity(HEAD_BYTES);
    head.put_u8(if remote.is_some() { VERSION_WITH_REMOTE } else { VERSION });
    for offset in [manifest.first, manifest.log_start, manifest.next] {
        head.put_i64(offset.0);
    }
    head.put_u32(manifest.producer_bytes);
    head.put_u32(manifest.epoch_bytes);
    head.put_u64(manifest.log_bytes);
    if let Some(state) = remote {
        state.put(&mut head);
    }
    head.freeze()
}

/// Removes the offer's checksum from a head that has one.
pub(super) fn take_offer(head: &mut Bytes) -> Option<u32> {
    let [VERSION_AFTER_OFFER, checksum @ ..] = *head.first_chunk::<5>()? else { return None };
    head.advance(5);
    Some(u32::from_be_bytes(checksum))
}

pub(super) fn read_head(mut head: Bytes) -> io::Result<(LogManifest, Option<RemoteState>)> {
    let state = match (head.first(), head.get(HEAD_BYTES..)) {
        (Some(&VERSION), Some([])) => Some(None),
        (Some(&VERSION_WITH_REMOTE), Some(state)) => RemoteState::decode(state).map(Some),
        _ => None,
    };
    let Some(state) = state else {
        let text = format!("invalid or unsupported snapshot head of {} bytes", head.len());
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    };
    head.advance(1);
    let manifest = LogManifest {
        first: Offset(head.get_i64()),
        log_start: Offset(head.get_i64()),
        next: Offset(head.get_i64()),
        producer_bytes: head.get_u32(),
        epoch_bytes: head.get_u32(),
        log_bytes: head.get_u64(),
    };
    Ok((manifest, state))
}

impl SnapshotSource for SnapshotContent {
    fn offer(&self) -> Option<SnapshotOffer> {
        let SnapshotLog::Local(partition, None) = &self.log else { return None };
        partition.offer(self.next)
    }

    fn open(&mut self, accepted: Option<(SnapshotOffer, Offset)>) -> io::Result<u64> {
        if let SnapshotLog::Local(partition, opened @ None) = &mut self.log {
            *opened = Some(partition.open_transfer(self.next, accepted)?);
        }
        Ok(self.opened().map_or(0, |snapshot| snapshot.skipped_bytes))
    }

    fn head(&self) -> Bytes {
        let Ok(snapshot) = self.opened() else { return Bytes::new() };
        let mut head = BytesMut::new();
        if let Some(offer) = snapshot.offer {
            head.put_u8(VERSION_AFTER_OFFER);
            head.put_u32(offer);
        }
        head.put(put_head(&snapshot.transfer.manifest(), snapshot.remote.as_ref()));
        head.freeze()
    }

    fn bytes(&self) -> u64 {
        self.opened().map_or(0, |snapshot| snapshot.transfer.bytes())
    }

    fn read(&mut self, at: u64, bytes_max: usize) -> io::Result<Bytes> {
        self.opened()?.transfer.read(at, bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_round_trips() {
        let manifest = LogManifest {
            first: Offset(3),
            log_start: Offset(4),
            next: Offset(7),
            producer_bytes: 8,
            epoch_bytes: 9,
            log_bytes: 1 << 40,
        };
        let head = put_head(&manifest, None);
        assert_eq!(head.len(), HEAD_BYTES, "as an older release reads it");
        assert_eq!(read_head(head.clone()).ok(), Some((manifest, None)));
        for cut in 0..head.len() {
            assert!(read_head(head.slice(..cut)).is_err());
        }
        let upload_state = Bytes::from_static(b"a note");
        let state =
            RemoteState { generation: 3, start: Offset(1), uploaded: Offset(5), upload_state };
        let marked = put_head(&manifest, Some(&state));
        assert_eq!(read_head(marked.clone()).ok(), Some((manifest, Some(state))));
        for cut in 0..=HEAD_BYTES {
            assert!(read_head(marked.slice(..cut)).is_err());
        }
        let mut other = head.to_vec();
        other[0] = 3;
        assert!(read_head(other.into()).is_err(), "another version");
    }
}
