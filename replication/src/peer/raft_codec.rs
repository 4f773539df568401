//! Encodes and decodes openraft's requests and responses.
//!
//! Framing and sockets are handled elsewhere, and the caller supplies the bytes of batches.
//!
//! An append consists of a head and a payload. The head has the vote, the log ids and a descriptor per entry.
//! The payload has the batches back to back, as stored in the leader's log. So the leader sends batches by
//! reference, and the follower takes them as slices of the frame.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use crate::wire::primitives::{CodecError, WireReader, WireWrite, put_option};
use bytes::{Buf, Bytes};
use openraft::StoredMembership;
use openraft::impls::{EmptyNode, leader_id_std};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use ottla_protocol::model::Offset;

use crate::model::{
    AppendResponse, Batch, CommittedLeaderId, Entry, LogId, Membership, Payload, ReplicaId,
    TypeConfig, Vote,
};
use crate::partition::remote::RemoteState;

/// The last entry and the membership of a snapshot.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// The maximum number of entries in one append. The sender splits longer ones.
pub(crate) const APPEND_ENTRIES_MAX: usize = 1_024;

/// The minimum encoded size of a [`ReplicaId`].
const REPLICA_BYTES_MIN: usize = 17;

type Decoded<T> = Result<T, CodecError>;

fn put_replica(out: &mut Vec<u8>, replica: &ReplicaId) {
    out.put_node(replica.node);
    out.put_uuid(replica.directory);
}

fn read_replica(read: &mut WireReader) -> Decoded<ReplicaId> {
    Ok(ReplicaId { node: read.node()?, directory: read.uuid()? })
}

const BLANK: u8 = 0;
const MEMBERSHIP: u8 = 1;
const BATCH: u8 = 2;
const LOG_START: u8 = 3;
/// Sent only for topics with tiered storage: older releases reject it.
const REMOTE: u8 = 4;

/// Why an append cannot be encoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EncodeError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("the batches {base}..{end} cannot be read from the log: {source}")]
    Read { base: Offset, end: Offset, source: io::Error },
    #[error("the log returned {got} bytes for the batches {base}..{end}, expected {expected}")]
    Size { base: Offset, end: Offset, expected: usize, got: usize },
    /// The log was truncated and rewritten between reading the entry and reading its bytes.
    #[error("the log no longer has the batch of term {term} at offset {base}")]
    Replaced { base: Offset, term: u64 },
}

pub(crate) fn put_vote(out: &mut Vec<u8>, vote: &Vote) {
    out.put_varint(vote.leader_id.term);
    put_replica(out, &vote.leader_id.voted_for);
    out.put_flag(vote.committed);
}

pub(crate) fn read_vote(read: &mut WireReader) -> Decoded<Vote> {
    let term = read.varint("a term")?;
    let voted_for = read_replica(read)?;
    let committed = read.flag("a vote")?;
    Ok(Vote { leader_id: leader_id_std::LeaderId { term, voted_for }, committed })
}

pub(crate) fn put_log_id(out: &mut Vec<u8>, id: &LogId) {
    out.put_varint(id.leader_id.term);
    out.put_varint(id.index);
}

fn read_log_id(read: &mut WireReader) -> Decoded<LogId> {
    let term = read.varint("a term")?;
    Ok(LogId::new(CommittedLeaderId::new(term), read.varint("an index")?))
}

fn put_log_id_option(out: &mut Vec<u8>, id: Option<&LogId>) {
    put_option(out, id, put_log_id);
}

fn read_log_id_option(read: &mut WireReader) -> Decoded<Option<LogId>> {
    read.option("a log id", read_log_id)
}

pub(crate) fn put_membership(out: &mut Vec<u8>, membership: &Membership) {
    let configs = membership.get_joint_config();
    out.put_len(configs.len());
    for config in configs {
        out.put_len(config.len());
        for replica in config {
            put_replica(out, replica);
        }
    }
    out.put_len(membership.nodes().count());
    for (replica, EmptyNode {}) in membership.nodes() {
        put_replica(out, replica);
    }
}

pub(crate) fn read_membership(read: &mut WireReader) -> Decoded<Membership> {
    let configs = read.list("configurations", 1, |read| {
        let voters = read.list("voters", REPLICA_BYTES_MIN, read_replica)?;
        Ok(voters.into_iter().collect::<BTreeSet<ReplicaId>>())
    })?;
    let nodes = read.list("replicas", REPLICA_BYTES_MIN, read_replica)?;
    let nodes: BTreeMap<_, _> = nodes.into_iter().map(|id| (id, EmptyNode {})).collect();
    Membership::new(configs, nodes).map_err(|error| CodecError::Membership(error.to_string()))
}

/// One append, or a part of one: consecutive entries of `request`.
pub(crate) struct AppendPart<'a> {
    pub request: &'a AppendEntriesRequest<TypeConfig>,
    pub prev: Option<LogId>,
    pub entries: &'a [Entry],
}

/// Encodes an append. `fetch` returns the bytes of all batches between two offsets.
///
/// # Errors
/// A batch has no offsets, the entries have gaps, or the log does not return the expected bytes.
pub(crate) fn put_append(
    head: &mut Vec<u8>,
    payload: &mut Vec<Bytes>,
    part: &AppendPart<'_>,
    fetch: impl FnMut(Offset, Offset) -> io::Result<Vec<Bytes>>,
) -> Result<(), EncodeError> {
    put_vote(head, &part.request.vote);
    put_log_id_option(head, part.prev.as_ref());
    put_log_id_option(head, part.request.leader_commit.as_ref());
    head.put_len(part.entries.len());
    let mut fetcher = BatchFetcher { fetch, payload, pending: Vec::new() };
    let Some(first) = part.entries.first() else { return Ok(()) };
    head.put_varint(first.index);
    for (entry, index) in part.entries.iter().zip(first.index..) {
        if entry.index != index {
            return Err(CodecError::Unsendable("its index leaves a gap").into());
        }
        put_entry(head, entry, &mut fetcher)?;
    }
    fetcher.flush()
}

fn put_entry<F>(
    head: &mut Vec<u8>,
    entry: &Entry,
    fetcher: &mut BatchFetcher<'_, F>,
) -> Result<(), EncodeError>
where
    F: FnMut(Offset, Offset) -> io::Result<Vec<Bytes>>,
{
    let kind = match &entry.payload {
        Payload::Blank => BLANK,
        Payload::Membership(_) => MEMBERSHIP,
        Payload::Batch(Batch::LogStart(_)) => LOG_START,
        Payload::Batch(Batch::Remote(_)) => REMOTE,
        Payload::Batch(_) => BATCH,
    };
    head.push(kind);
    head.put_varint(entry.term.term);
    match &entry.payload {
        Payload::Blank => Ok(()),
        Payload::Membership(members) => {
            put_membership(head, members);
            Ok(())
        }
        Payload::Batch(Batch::Stored { base, end, bytes }) => {
            head.put_varint(u64::from(*bytes));
            let term = entry.term.term;
            fetcher.add(StoredBatch { base: *base, end: *end, bytes: *bytes as usize, term })
        }
        Payload::Batch(Batch::LogStart(offset)) => {
            head.put_offset(*offset);
            Ok(())
        }
        Payload::Batch(Batch::Remote(remote)) => {
            head.put_bytes(&remote.encoded());
            Ok(())
        }
        Payload::Batch(Batch::Received(bytes)) => {
            head.put_len(bytes.len());
            fetcher.flush()?;
            fetcher.payload.push(bytes.clone());
            Ok(())
        }
        Payload::Batch(Batch::Proposed(_) | Batch::Probe(_)) => {
            Err(CodecError::Unsendable("it has no offsets yet").into())
        }
    }
}

/// A batch to be fetched.
struct StoredBatch {
    base: Offset,
    end: Offset,
    bytes: usize,
    term: u64,
}

/// Fetches consecutive batches from the log in one read.
struct BatchFetcher<'a, F> {
    fetch: F,
    payload: &'a mut Vec<Bytes>,
    pending: Vec<StoredBatch>,
}

impl<F: FnMut(Offset, Offset) -> io::Result<Vec<Bytes>>> BatchFetcher<'_, F> {
    fn add(&mut self, batch: StoredBatch) -> Result<(), EncodeError> {
        if self.pending.last().is_some_and(|last| last.end != batch.base) {
            self.flush()?;
        }
        self.pending.push(batch);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), EncodeError> {
        let (Some(first), Some(last)) = (self.pending.first(), self.pending.last()) else {
            return Ok(());
        };
        let (base, end) = (first.base, last.end);
        let buffers =
            (self.fetch)(base, end).map_err(|source| EncodeError::Read { base, end, source })?;
        let expected = self.pending.iter().map(|batch| batch.bytes).sum();
        let got = buffers.iter().map(Bytes::len).sum();
        if got != expected {
            return Err(EncodeError::Size { base, end, expected, got });
        }
        let mut at = 0;
        for batch in self.pending.drain(..) {
            check_batch_prefix(&buffers, at, &batch)?;
            at += batch.bytes;
        }
        self.payload.extend(buffers);
        Ok(())
    }
}

/// The size of a batch's first fields: base offset, length and leader epoch.
const BATCH_PREFIX_BYTES: usize = 8 + 4 + 4;

/// Checks that the bytes at `at` belong to `batch`, and not to a batch that replaced it.
fn check_batch_prefix(
    buffers: &[Bytes],
    at: usize,
    batch: &StoredBatch,
) -> Result<(), EncodeError> {
    let StoredBatch { base, term, bytes, .. } = *batch;
    let replaced = EncodeError::Replaced { base, term };
    let mut start = [0; BATCH_PREFIX_BYTES];
    if bytes < BATCH_PREFIX_BYTES || copy_from(buffers, at, &mut start).is_none() {
        return Err(replaced);
    }
    let mut fields = &start[..];
    let is_match = fields.get_i64() == base.get()
        && usize::try_from(fields.get_i32()).ok().and_then(|len| len.checked_add(12))
            == Some(bytes)
        && u64::try_from(fields.get_i32()).ok() == Some(term);
    if is_match { Ok(()) } else { Err(replaced) }
}

/// Fills `into` from position `at` of the concatenated `buffers`.
fn copy_from(buffers: &[Bytes], mut at: usize, into: &mut [u8]) -> Option<()> {
    let mut left = into;
    for buffer in buffers {
        let Some(here) = buffer.get(at..) else {
            at -= buffer.len();
            continue;
        };
        at = 0;
        let len = here.len().min(left.len());
        let (now, later) = left.split_at_mut_checked(len)?;
        now.copy_from_slice(here.get(..len)?);
        left = later;
        if left.is_empty() {
            return Some(());
        }
    }
    None
}

/// Reads an append: `read` has the head, `payload` the batches.
pub(crate) fn read_append(
    read: &mut WireReader,
    payload: Bytes,
) -> Decoded<AppendEntriesRequest<TypeConfig>> {
    let vote = read_vote(read)?;
    let prev_log_id = read_log_id_option(read)?;
    let leader_commit = read_log_id_option(read)?;
    // A blank entry takes two bytes on the wire and fifty times that in memory, so the count has its own
    // limit.
    let count = read.count("entries", 2)?;
    if count > APPEND_ENTRIES_MAX {
        return Err(CodecError::Count { what: "entries", count: count as u64 });
    }
    let mut entries = Vec::with_capacity(count);
    let mut payload = WireReader::new(payload);
    if count > 0 {
        let first = read.varint("an index")?;
        let last = first.checked_add(count as u64).ok_or(CodecError::Overflow("an index"))?;
        for index in first..last {
            entries.push(read_entry(read, &mut payload, index)?);
        }
    }
    payload.finish()?;
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

fn read_entry(read: &mut WireReader, payload: &mut WireReader, index: u64) -> Decoded<Entry> {
    let kind = read.u8("an entry")?;
    let term = CommittedLeaderId::new(read.varint("a term")?);
    let payload = match kind {
        BLANK => Payload::Blank,
        MEMBERSHIP => Payload::Membership(read_membership(read)?),
        BATCH => {
            let len = read.u32("a batch")?;
            Payload::Batch(Batch::Received(payload.take(len as usize, "a batch")?))
        }
        LOG_START => Payload::Batch(Batch::LogStart(read.offset()?)),
        REMOTE => {
            let remote = RemoteState::decode(&read.bytes("a mark")?);
            Payload::Batch(Batch::Remote(Arc::new(remote.ok_or(CodecError::Truncated("a mark"))?)))
        }
        tag => return Err(CodecError::Tag { what: "an entry", tag }),
    };
    Ok(Entry { term, index, payload })
}

pub(crate) fn put_append_response(out: &mut Vec<u8>, response: &AppendResponse) {
    match response {
        AppendResponse::Success => out.push(0),
        AppendResponse::Conflict => out.push(2),
        AppendResponse::HigherVote(vote) => {
            out.push(3);
            put_vote(out, vote);
        }
    }
}

pub(crate) fn read_append_response(read: &mut WireReader) -> Decoded<AppendResponse> {
    match read.u8("an answer")? {
        0 => Ok(AppendResponse::Success),
        // No release sends 1, which was meant for a partial success.
        2 => Ok(AppendResponse::Conflict),
        3 => Ok(AppendResponse::HigherVote(read_vote(read)?)),
        tag => Err(CodecError::Tag { what: "an append response", tag }),
    }
}

pub(crate) fn put_vote_request(out: &mut Vec<u8>, request: &VoteRequest<TypeConfig>) {
    put_vote(out, &request.vote);
    put_log_id_option(out, request.last_log_id.as_ref());
    out.put_flag(request.leadership_transfer_from.is_some());
}

pub(crate) fn read_vote_request(read: &mut WireReader) -> Decoded<VoteRequest<TypeConfig>> {
    let mut request = VoteRequest::new(read_vote(read)?, read_log_id_option(read)?);
    // Only a flag is sent. The receiving group replaces this placeholder with the previous term's leader.
    request.leadership_transfer_from = read.flag("a vote request")?.then_some(request.vote);
    Ok(request)
}

pub(crate) fn put_vote_response(out: &mut Vec<u8>, response: &VoteResponse<TypeConfig>) {
    put_vote(out, &response.vote);
    out.put_flag(response.vote_granted);
    put_log_id_option(out, response.last_log_id.as_ref());
}

pub(crate) fn read_vote_response(read: &mut WireReader) -> Decoded<VoteResponse<TypeConfig>> {
    let vote = read_vote(read)?;
    let vote_granted = read.flag("a vote")?;
    Ok(VoteResponse { vote, vote_granted, last_log_id: read_log_id_option(read)? })
}

pub(crate) fn put_transfer(out: &mut Vec<u8>, request: &TransferLeaderRequest<TypeConfig>) {
    put_vote(out, request.from_leader());
    put_replica(out, request.to_node_id());
    put_log_id_option(out, request.last_log_id());
}

pub(crate) fn read_transfer(read: &mut WireReader) -> Decoded<TransferLeaderRequest<TypeConfig>> {
    let from = read_vote(read)?;
    let to = read_replica(read)?;
    Ok(TransferLeaderRequest::new(from, to, read_log_id_option(read)?))
}

pub(crate) fn put_transfer_response(
    out: &mut Vec<u8>,
    response: &TransferLeaderResponse<TypeConfig>,
) {
    match response {
        Ok(()) => out.push(0),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            out.push(1);
            put_vote(out, expected);
            put_vote(out, actual);
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            out.push(2);
            put_log_id_option(out, expected.as_ref());
            put_log_id_option(out, actual.as_ref());
        }
    }
}

pub(crate) fn read_transfer_response(
    read: &mut WireReader,
) -> Decoded<TransferLeaderResponse<TypeConfig>> {
    match read.u8("an answer")? {
        0 => Ok(Ok(())),
        1 => Ok(Err(TransferLeaderError::VoteChanged {
            expected: read_vote(read)?,
            actual: read_vote(read)?,
        })),
        2 => Ok(Err(TransferLeaderError::LogNotFlushed {
            expected: read_log_id_option(read)?,
            actual: read_log_id_option(read)?,
        })),
        tag => Err(CodecError::Tag { what: "a leadership transfer response", tag }),
    }
}

pub(crate) fn put_snapshot_meta(out: &mut Vec<u8>, meta: &SnapshotMeta) {
    put_log_id_option(out, meta.last_log_id.as_ref());
    put_log_id_option(out, meta.last_membership.log_id().as_ref());
    put_membership(out, meta.last_membership.membership());
}

pub(crate) fn read_snapshot_meta(read: &mut WireReader) -> Decoded<SnapshotMeta> {
    let last_log_id = read_log_id_option(read)?;
    let stored_at = read_log_id_option(read)?;
    let last_membership = StoredMembership::new(stored_at, read_membership(read)?);
    Ok(SnapshotMeta { last_log_id, last_membership })
}

pub(crate) fn put_snapshot_response(out: &mut Vec<u8>, response: &SnapshotResponse<TypeConfig>) {
    put_vote(out, &response.vote);
}

pub(crate) fn read_snapshot_response(
    read: &mut WireReader,
) -> Decoded<SnapshotResponse<TypeConfig>> {
    read_vote(read).map(SnapshotResponse::new)
}

#[cfg(test)]
mod tests;
