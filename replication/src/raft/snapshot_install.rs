//! Receives and installs a snapshot. `group_log/install_marker.rs` completes an interrupted installation.
//!
//! Raft decides which snapshot to install.
//!
//! An install marker names the last entry of the received log. It is stored in the directory that replaces
//! the log, so both appear atomically. The journal describes the old log until it also holds the marker's
//! records. If startup finds a newer marker, it copies them into the journal.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse};
use ottla_protocol::model::Offset;
use ottla_storage::{IncomingLogError, LogManifest};

use super::entry_map::EntryMap;
use super::group_log::GroupLog;
use super::group_log::install_marker::{record_install, remove_install_marker};
use super::journal::{EntryPosition, Record, encode_frames};
use super::snapshot::{ReceivedLog, SnapshotLog, read_head, take_offer};
use super::{
    GroupId, Raft, Snapshot, SnapshotContent, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use crate::executor::lock::Mutex;
use crate::executor::workers;
use crate::model::AppendResponse;
use crate::partition::StagedLog;
use crate::partition::remote::{RemoteState, write_remote_state_file};
use crate::peer::{GroupFault, GroupFuture, IncomingSnapshot, SnapshotSink, SnapshotSource};

/// The chunk size for copying a local snapshot.
const COPY_BYTES: usize = 1 << 20;

/// Writes an incoming snapshot to its staging directory.
pub(super) struct SnapshotReceiver {
    raft: Raft,
    log: Arc<GroupLog>,
    vote: Vote,
    meta: SnapshotMeta,
    /// After an offer the partition keeps it, so that the next attempt can continue it.
    staged: StagedLog,
    remote: Option<RemoteState>,
}

fn replaced_error() -> io::Error {
    io::Error::other("another transfer has replaced this one")
}

impl SnapshotReceiver {
    pub(super) fn begin(
        raft: Raft,
        log: Arc<GroupLog>,
        mut snapshot: IncomingSnapshot,
    ) -> io::Result<Self> {
        let last = snapshot.meta.last_log_id.map(|id| (id.leader_id.term, id.index));
        log.check_leader_log(&snapshot.vote, last.into_iter())?;
        let offer = take_offer(&mut snapshot.head);
        let (manifest, remote) = read_head(snapshot.head)?;
        let staged = match offer {
            Some(offer) => {
                log.partition.begin_offered(offer, manifest).map_err(io::Error::other)?
            }
            None => Arc::new(Mutex::new(Some(log.begin_incoming((manifest, None))?.log))),
        };
        Ok(Self { raft, log, vote: snapshot.vote, meta: snapshot.meta, staged, remote })
    }
}

impl SnapshotSink for SnapshotReceiver {
    fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        let mut staged = self.staged.lock();
        // After an error it is removed, which also frees a full disk.
        let mut log = staged.take().ok_or_else(replaced_error)?;
        self.log.admit_snapshot(log.manifest().log_bytes, bytes.len())?;
        log.write(bytes, self.log.now()).map_err(|error| self.log.transfer_failed(error))?;
        workers::blocking(|| log.write_back(self.log.journal.disk_queue()));
        self.log.partition.set_staged_bytes(log.size_bytes());
        *staged = Some(log);
        Ok(())
    }

    fn finish(self: Box<Self>) -> GroupFuture<SnapshotResponse<TypeConfig>> {
        Box::pin(async move {
            let Self { raft, log, vote, meta, staged, remote } = *self;
            let fault = |error: &dyn std::fmt::Display| GroupFault(error.to_string());
            let staged = staged.lock().take().ok_or_else(|| fault(&replaced_error()))?;
            let mut received = ReceivedLog { log: staged, remote };
            if let Some(response) =
                log.commit_if_present(&raft, vote, &meta).await.map_err(|e| fault(&e))?
            {
                return Ok(response);
            }
            log.finish_incoming(&mut received, &meta).map_err(|error| fault(&error))?;
            log.check_received_log(&received.log).map_err(|error| fault(&error))?;
            let next = received.log.manifest().next;
            let snapshot = SnapshotContent { next, log: SnapshotLog::Received(Box::new(received)) };
            let installed = raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
            installed.map_err(|error| fault(&error))
        })
    }
}

fn point_of(meta: &SnapshotMeta, end: Offset) -> io::Result<EntryPosition> {
    let id = meta.last_log_id.ok_or_else(|| io::Error::other("the snapshot has no last entry"))?;
    Ok(EntryPosition { index: id.index, term: id.leader_id.term, end })
}

impl GroupLog {
    /// Handles a snapshot whose last entry this replica already has. The log may even extend beyond it,
    /// because responses to the leader can be lost. Raft is only notified that the entry is committed:
    /// openraft would take an installed snapshot for the end of the log.
    async fn commit_if_present(
        &self,
        raft: &Raft,
        vote: Vote,
        meta: &SnapshotMeta,
    ) -> Result<Option<SnapshotResponse<TypeConfig>>, impl std::fmt::Display + use<>> {
        let Some(last) = meta
            .last_log_id
            .filter(|last| self.with_map(|map| map.log_id(last.index)) == Some(*last))
        else {
            return Ok(None);
        };
        let committed = AppendEntriesRequest {
            vote,
            prev_log_id: Some(last),
            entries: Vec::new(),
            leader_commit: Some(last),
        };
        raft.append_entries(committed).await.map(|response| match response.into() {
            // The entry was truncated meanwhile.
            AppendResponse::Conflict => None,
            AppendResponse::HigherVote(vote) => Some(SnapshotResponse::new(vote)),
            AppendResponse::Success => Some(SnapshotResponse::new(vote)),
        })
    }

    fn begin_incoming(
        &self,
        (manifest, remote): (LogManifest, Option<RemoteState>),
    ) -> io::Result<ReceivedLog> {
        let log = self.partition.begin_incoming_log(manifest, self.now());
        let log = log.inspect_err(|error| self.partition.report_staging_error(error));
        let log = log.map_err(io::Error::other)?;
        Ok(ReceivedLog { log, remote })
    }

    fn finish_incoming(&self, received: &mut ReceivedLog, meta: &SnapshotMeta) -> io::Result<()> {
        let ReceivedLog { log, remote } = received;
        let point = point_of(meta, log.manifest().next)?;
        if let Some(mark) = remote {
            log.set_tiered_range(Some(mark.tier()));
            // After a crash, startup opens this log before the journal has its remote state.
            write_remote_state_file(&log.remote_state_file(), self.id, mark)
                .map_err(io::Error::other)?;
        }
        let mark =
            encode_frames(&install_records(self.id, point, &meta.last_membership, remote.as_ref()));
        log.finish(&mark, self.now()).map_err(|error| self.transfer_failed(error))
    }

    fn transfer_failed(&self, error: IncomingLogError) -> io::Error {
        self.partition.on_transfer_error(&error);
        io::Error::other(error)
    }

    /// Replaces this replica's log with a snapshot's log.
    pub(super) async fn install(
        &self,
        meta: &SnapshotMeta,
        content: SnapshotContent,
    ) -> io::Result<()> {
        let ReceivedLog { log, remote } = match content.log {
            SnapshotLog::Received(received) => *received,
            SnapshotLog::Local(..) => self.copy_local_snapshot(meta, content)?,
        };
        let point = point_of(meta, log.manifest().next)?;
        self.partition.replace_log(log, self.now()).map_err(io::Error::other)?;
        self.partition.set_staged_bytes(0);
        let records = install_records(self.id, point, &meta.last_membership, remote.as_ref());
        record_install(&self.journal, records, point).await?;
        self.partition.install_remote_state(remote);
        self.remove_install_marker();
        self.reset_map_after(point);
        Ok(())
    }

    /// Stages a snapshot that was not received over the network.
    fn copy_local_snapshot(
        &self,
        meta: &SnapshotMeta,
        mut content: SnapshotContent,
    ) -> io::Result<ReceivedLog> {
        content.open(None)?;
        let mut received = self.begin_incoming(read_head(content.head())?)?;
        let mut at = 0;
        while at < content.bytes() {
            let bytes = content.read(at, COPY_BYTES)?;
            at += bytes.len() as u64;
            received.log.write(bytes, self.now()).map_err(io::Error::other)?;
        }
        self.finish_incoming(&mut received, meta)?;
        Ok(received)
    }

    fn remove_install_marker(&self) {
        remove_install_marker(self.id, &self.partition);
    }

    fn reset_map_after(&self, point: EntryPosition) {
        self.replace_map(EntryMap::starting_after(Some(point)), point.end);
    }
}

/// The journal records that describe an installed snapshot.
fn install_records(
    id: GroupId,
    point: EntryPosition,
    members: &StoredMembership,
    remote: Option<&RemoteState>,
) -> Vec<Record> {
    let mut records = vec![Record::Installed(id, point, members.clone())];
    records.extend(remote.map(|state| Record::Remote(id, Arc::new(state.clone()))));
    records
}
