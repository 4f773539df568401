//! The call with which a damaged replica reads another replica's log.
//!
//! It needs no leader, no running Raft group and no metadata, so a node serves it while it is still starting.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, TopicPartition};
use ottla_replication::partition::{Partition, PartitionError};
use ottla_replication::peer::{ControlError, Fault, PeerError, Peers};
use ottla_replication::replicas::Replicas;
use ottla_storage::{DamagedRange, LogError, ReadError, Verification};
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
    let (found, batches) = match read(&partition, &request) {
        Err(
            PartitionError::Read(ReadError::Log(LogError::Damaged(_)))
            | PartitionError::Log(LogError::Damaged(_)),
        ) => (Found::Nothing, Bytes::new()),
        read => {
            read.map_err(|error| control_error(ErrorCode::KafkaStorageError, error.to_string()))?
        }
    };
    let head = serde_json::to_vec(&found).unwrap_or_default();
    let mut response = Vec::with_capacity(4 + head.len() + batches.len());
    response.put_u32(head.len() as u32);
    response.extend(head);
    response.extend_from_slice(&batches);
    Ok(response.into())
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
            Ok((Found::Removed, Bytes::new()))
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

    /// Has it verify its log from `from` on. An earlier release cannot, and is trusted as it was then.
    pub(super) async fn is_intact_from(self, mut from: Offset) -> bool {
        let mut end = None;
        loop {
            match self.call(from, None, None).await {
                Some((Found::Batches { next, log_end }, _)) => {
                    if next >= log_end.min(*end.get_or_insert(log_end)) {
                        return true;
                    }
                    from = Offset(next);
                }
                other => return matches!(other, Some((Found::Unsupported, _))),
            }
        }
    }

    async fn call(
        self,
        from: Offset,
        to: Option<Offset>,
        common_record: Option<(i64, i32)>,
    ) -> Option<(Found, Bytes)> {
        let name = self.partition.name();
        let request = Request {
            topic: name.topic.to_string(),
            topic_id: self.partition.topic_id().as_u128(),
            partition: name.partition.get(),
            from: from.get(),
            to: to.map(Offset::get),
            common_record,
        };
        let body = serde_json::to_vec(&request).ok()?.into();
        let unsupported = ErrorCode::UnsupportedVersion.code().unsigned_abs();
        let mut response =
            match self.peers.call_unless_down(self.node, READ_REPLICA, body, TIMEOUT).await {
                Err(PeerError::Fault(Fault::Control { code, .. })) if code == unsupported => {
                    return Some((Found::Unsupported, Bytes::new()));
                }
                response => response.ok()?,
            };
        let len = response.try_get_u32().ok()? as usize;
        Some((serde_json::from_slice(response.get(..len)?).ok()?, response.slice(len..)))
    }
}
