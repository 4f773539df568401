//! The call with which a damaged replica reads another replica's log.
//!
//! It needs no leader, no running Raft group and no metadata, so a node serves it while it is still starting.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, TopicPartition};
use ottla_replication::partition::{Partition, PartitionError};
use ottla_replication::peer::{ControlError, Fault, PeerError, Peers};
use ottla_replication::replicas::Replicas;
use ottla_storage::leader_epoch::LeaderEpochCache;
use ottla_storage::{DamagedRange, IntactRead, IntactRequest, LogError, ReadError, Verification};
use serde::{Deserialize, Serialize};

use crate::READ_REPLICA;
use crate::request_handler::control_error;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Small, because the response shares its connection with Raft.
const COPY_BYTES: u32 = 1 << 20;
const VERIFY_BYTES: u32 = 16 << 20;

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    topic: String,
    topic_id: u128,
    partition: i32,
    from: i64,
    /// `None` verifies the batches without returning them.
    to: Option<i64>,
    /// The offset and leader epoch of a record that the log must have.
    common_record: Option<(i64, i32)>,
    /// Asks for an [`IntactHead`] instead of [`Found`]. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rebuild: Option<RebuildRead>,
}

/// The rest of an [`IntactRequest`].
#[derive(Debug, Serialize, Deserialize)]
struct RebuildRead {
    position: u64,
    /// In the format of the checkpoint file.
    epochs: String,
    delays_compaction: bool,
    /// Reads one of the replica's folders with truncated records instead of its log.
    folder: Option<usize>,
}

/// An [`IntactRead`] without its batches.
#[derive(Debug, Serialize, Deserialize)]
struct IntactHead {
    from: i64,
    to: i64,
    position: u64,
    version: u32,
    deleted_below: i64,
    /// How many folders with truncated records the replica has.
    #[serde(default)]
    folders: usize,
}

/// What a replica has at an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Found {
    /// Intact batches up to `next`.
    Batches { next: i64, log_end: i64 },
    /// Retention or compaction has removed the records.
    Removed,
    /// It never had them, or they are damaged there too.
    Nothing,
    /// Its release does not know the call.
    Unsupported,
}

/// Handles another broker's call. Blocks on the disk.
pub(crate) fn serve(replicas: &Replicas, body: &[u8]) -> Result<Bytes, ControlError> {
    let request: Request = serde_json::from_slice(body)
        .map_err(|error| control_error(ErrorCode::InvalidRequest, error.to_string()))?;
    let partition =
        replicas.partition(&TopicPartition::new(request.topic.as_str(), request.partition));
    let partition =
        partition.filter(|partition| partition.topic_id().as_u128() == request.topic_id);
    let partition = partition
        .ok_or_else(|| control_error(ErrorCode::ReplicaNotAvailable, "the log is not open"))?;
    if let (Some(rebuild), Some(to)) = (&request.rebuild, request.to) {
        return serve_rebuild(replicas, &partition, Offset(request.from)..Offset(to), rebuild);
    }
    let (found, batches) = match read(&partition, &request) {
        Err(
            PartitionError::Read(ReadError::Log(LogError::Damaged(_)))
            | PartitionError::Log(LogError::Damaged(_)),
        ) => (Found::Nothing, Bytes::new()),
        read => read.map_err(storage_error)?,
    };
    // Truncated records cannot show a common record, so the caller must know the epochs that it needs.
    if let (Found::Nothing, Some(to), None) = (found, request.to, request.common_record) {
        let offsets = Offset(request.from)..Offset(to);
        let request = IntactRequest { offsets, position: 0, epochs: None };
        for folder in replicas.truncated_folders_of(&partition).map_err(storage_error)? {
            let read = folder.read_intact(&request).map_err(storage_error)?;
            if read.offsets.start == request.offsets.start {
                let found = match read.batches.is_empty() {
                    true => Found::Removed,
                    false => Found::Batches { next: read.offsets.end.get(), log_end: to },
                };
                return Ok(response(&found, &read.batches));
            }
        }
    }
    Ok(response(&found, &batches))
}

fn storage_error(error: impl std::fmt::Display) -> ControlError {
    control_error(ErrorCode::KafkaStorageError, error.to_string())
}

fn serve_rebuild(
    replicas: &Replicas,
    partition: &Partition,
    offsets: Range<Offset>,
    rebuild: &RebuildRead,
) -> Result<Bytes, ControlError> {
    let epochs = LeaderEpochCache::parse(&rebuild.epochs)
        .map_err(|error| control_error(ErrorCode::InvalidRequest, error.to_string()))?;
    if rebuild.delays_compaction {
        partition.delay_compaction();
    }
    let request = IntactRequest { offsets, position: rebuild.position, epochs: Some(epochs) };
    // Another disk that hangs must not keep this log from being read.
    let folders = replicas.truncated_folders_of(partition).unwrap_or_default();
    let IntactRead { offsets, batches, position, version, deleted_below } = match rebuild.folder {
        Some(index) => {
            let folder = folders.get(index).ok_or_else(|| storage_error("the folder is gone"))?;
            folder.read_intact(&request).map_err(storage_error)?
        }
        None => partition.read_intact(&request).map_err(storage_error)?,
    };
    let (from, to, deleted_below) = (offsets.start.get(), offsets.end.get(), deleted_below.get());
    let head = IntactHead { from, to, position, version, deleted_below, folders: folders.len() };
    Ok(response(&head, &batches))
}

fn response(head: &impl Serialize, batches: &[u8]) -> Bytes {
    let head = serde_json::to_vec(head).unwrap_or_default();
    let mut response = Vec::with_capacity(4 + head.len() + batches.len());
    response.put_u32(head.len() as u32);
    response.extend(head);
    response.extend_from_slice(batches);
    response.into()
}

fn read(partition: &Partition, request: &Request) -> Result<(Found, Bytes), PartitionError> {
    let from = Offset(request.from);
    let (start, end, can_read) = partition.try_inspect(|log, marks| {
        let has = |(offset, epoch)| match (Offset(offset), LeaderEpoch(epoch)) {
            (offset, LeaderEpoch::NONE) => offset < marks.high_watermark,
            (offset, epoch) => {
                offset < log.log_end() && log.epochs().epoch_at(offset) == Some(epoch)
            }
        };
        let missing = log.missing_segments();
        let can_read = match request.to {
            None => log.known_damage().is_empty(),
            Some(_) => {
                from < log.log_end()
                    && !missing.as_ref().is_some_and(|missing| missing.contains(&from))
                    && request.common_record.is_none_or(has)
            }
        };
        // A read would pass over missing segments as over a compaction gap.
        let end = missing.map(|missing| missing.start).filter(|start| *start > from);
        (log.log_start(), end.unwrap_or_else(|| log.log_end()), can_read)
    })?;
    let batches = |next: Offset| Found::Batches { next: next.get(), log_end: end.get() };
    if !can_read {
        return Ok((Found::Nothing, Bytes::new()));
    }
    let Some(to) = request.to else {
        let read = partition.read_stored(
            from.max(start).min(end),
            end,
            VERIFY_BYTES,
            Verification::Check,
        )?;
        return Ok((batches(if read.is_empty() { end } else { read.next_offset }), Bytes::new()));
    };
    match partition.read_stored(from, end.min(Offset(to)), COPY_BYTES, Verification::Load) {
        Ok(read) if !read.is_empty() => {
            Ok((batches(read.next_offset), read.to_bytes().unwrap_or_default()))
        }
        Ok(_)
        | Err(PartitionError::Read(ReadError::OutOfRange { .. } | ReadError::Remote { .. })) => {
            // A missing segment may begin before the log start offset.
            let is_missing = partition.try_inspect(|log, _| {
                log.missing_segments().is_some_and(|gap| {
                    gap.start <= start && (from..Offset(to)).contains(&gap.start)
                })
            })?;
            Ok((if is_missing { Found::Nothing } else { Found::Removed }, Bytes::new()))
        }
        Err(error) => Err(error),
    }
}

/// Another node's replica of a local partition.
#[derive(Clone, Copy)]
pub(super) struct RemoteReplica<'a> {
    pub(super) peers: &'a Arc<Peers>,
    pub(super) node: NodeId,
    pub(super) partition: &'a Partition,
}

impl RemoteReplica<'_> {
    /// Its batches in `range` from `from` on; `None` without a response.
    pub(super) async fn read(self, range: &DamagedRange, from: Offset) -> Option<(Found, Bytes)> {
        let common_record =
            range.common_record().map(|(offset, epoch)| (offset.get(), epoch.get()));
        self.call(from, Some(range.offsets().end), common_record).await
    }

    /// Has it verify its whole log, which must reach `needed`. An earlier release cannot, and is trusted as
    /// it was then, unless its end matters.
    pub(super) async fn is_intact(self, needed: Option<Offset>) -> bool {
        let (mut from, mut end) = (Offset::ZERO, None);
        loop {
            match self.call(from, None, None).await {
                Some((Found::Batches { next, log_end }, _)) if Some(Offset(log_end)) >= needed => {
                    if next >= log_end.min(*end.get_or_insert(log_end)) {
                        return true;
                    }
                    from = Offset(next);
                }
                other => return needed.is_none() && matches!(other, Some((Found::Unsupported, _))),
            }
        }
    }

    /// How many folders with truncated records it has; `None` if it does not say.
    pub(super) async fn truncated_folder_count(self) -> Option<usize> {
        let epochs = LeaderEpochCache::default().to_text();
        let rebuild = RebuildRead { position: 0, epochs, delays_compaction: false, folder: None };
        let (head, _) = self.send(Offset::ZERO, Some(Offset::ZERO), None, Some(rebuild)).await?;
        serde_json::from_slice(&head).ok().map(|head: IntactHead| head.folders)
    }

    /// `None` without a response, and `Some(None)` from an earlier release.
    pub(super) async fn read_intact(
        self,
        folder: Option<usize>,
        request: &IntactRequest,
        delays_compaction: bool,
    ) -> Option<Option<IntactRead>> {
        let IntactRequest { offsets, position, epochs } = request;
        let rebuild = RebuildRead {
            position: *position,
            epochs: epochs.as_ref()?.to_text(),
            delays_compaction,
            folder,
        };
        let (head, batches) =
            self.send(offsets.start, Some(offsets.end), None, Some(rebuild)).await?;
        Some(serde_json::from_slice(&head).ok().map(|head: IntactHead| IntactRead {
            offsets: Offset(head.from)..Offset(head.to),
            batches,
            position: head.position,
            version: head.version,
            deleted_below: Offset(head.deleted_below),
        }))
    }

    async fn call(
        self,
        from: Offset,
        to: Option<Offset>,
        common_record: Option<(i64, i32)>,
    ) -> Option<(Found, Bytes)> {
        let (head, batches) = self.send(from, to, common_record, None).await?;
        Some((serde_json::from_slice(&head).ok()?, batches))
    }

    /// The response's head and batches.
    async fn send(
        self,
        from: Offset,
        to: Option<Offset>,
        common_record: Option<(i64, i32)>,
        rebuild: Option<RebuildRead>,
    ) -> Option<(Bytes, Bytes)> {
        let name = self.partition.name();
        let request = Request {
            topic: name.topic.to_string(),
            topic_id: self.partition.topic_id().as_u128(),
            partition: name.partition.get(),
            from: from.get(),
            to: to.map(Offset::get),
            common_record,
            rebuild,
        };
        let body = serde_json::to_vec(&request).ok()?.into();
        let unsupported = ErrorCode::UnsupportedVersion.code().unsigned_abs();
        let mut response =
            match self.peers.call_unless_down(self.node, READ_REPLICA, body, TIMEOUT).await {
                Err(PeerError::Fault(Fault::Control { code, .. })) if code == unsupported => {
                    response(&Found::Unsupported, &[])
                }
                response => response.ok()?,
            };
        let len = response.try_get_u32().ok()? as usize;
        (len <= response.len()).then(|| (response.slice(..len), response.slice(len..)))
    }
}
