//! Taking in a snapshot, and what a start makes of one that a crash interrupted.
//!
//! Owns: the way of a log from a peer into the place of this replica's; the mark that travels with it.
//! Never: which snapshot is to be installed (Raft decides).
//!
//! The mark says which entry the log ends with. It lies in the folder that takes the log's place, and so
//! appears in the same moment as the log. What the journal knows is of the log before until it holds the
//! mark, too: a start that finds a newer mark puts it there.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse};
use ottla_protocol::model::Offset;
use ottla_storage::Manifest;

use super::entry_map::EntryMap;
use super::group_log::{GroupLog, RecoverError};
use super::journal::{Journal, Point, Record, all_opened, all_sealed};
use super::snapshot::{Arrived, SnapshotLog, read_head};
use super::{
    GroupId, Raft, Snapshot, SnapshotContent, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use crate::partition::Partition;
use crate::partition::remote::{RemoteMark, note_mark};
use crate::peer::{GroupAnswer, GroupFault, IncomingSnapshot, SnapshotSink, SnapshotSource};

/// How much of a log is copied at once where both are on this machine.
const COPY_BYTES: usize = 1 << 20;

/// What a snapshot's bytes are written to.
pub(super) struct Sink {
    raft: Raft,
    log: Arc<GroupLog>,
    vote: Vote,
    meta: SnapshotMeta,
    arrived: Arrived,
}

impl Sink {
    pub(super) fn begin(
        raft: Raft,
        log: Arc<GroupLog>,
        snapshot: IncomingSnapshot,
    ) -> io::Result<Self> {
        let arrived = log.begin_incoming(read_head(snapshot.head)?)?;
        Ok(Self { raft, log, vote: snapshot.vote, meta: snapshot.meta, arrived })
    }
}

impl SnapshotSink for Sink {
    fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        self.log.admit_snapshot(self.arrived.log.manifest().log_bytes, bytes.len())?;
        self.arrived.log.write(bytes, self.log.now()).map_err(io::Error::other)
    }

    fn finish(self: Box<Self>) -> GroupAnswer<SnapshotResponse<TypeConfig>> {
        Box::pin(async move {
            let Self { raft, log, vote, meta, mut arrived } = *self;
            let fault = |error: &dyn std::fmt::Display| GroupFault(error.to_string());
            if let Some(answer) = log.agree(&raft, vote, &meta).await.map_err(|e| fault(&e))? {
                return Ok(answer);
            }
            log.finish_incoming(&mut arrived, &meta).map_err(|error| fault(&error))?;
            let next = arrived.log.manifest().next;
            let snapshot = SnapshotContent { next, log: SnapshotLog::Came(Box::new(arrived)) };
            let installed = raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
            installed.map_err(|error| fault(&error))
        })
    }
}

fn point_of(meta: &SnapshotMeta, end: Offset) -> io::Result<Point> {
    let id = meta.last_log_id.ok_or_else(|| io::Error::other("a snapshot of nothing"))?;
    Ok(Point { index: id.index, term: id.leader_id.term, end })
}

impl GroupLog {
    /// Answers for a snapshot that tells this replica nothing but that it is committed: its log has the last
    /// entry, and may go on behind it, since its leader does not hear of all that arrives. Raft is told just
    /// that: openraft takes what it installs for the end of the log.
    async fn agree(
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
        raft.append_entries(committed).await.map(|answer| match answer {
            // It was cut meanwhile.
            AppendEntriesResponse::Conflict => None,
            AppendEntriesResponse::HigherVote(vote) => Some(SnapshotResponse::new(vote)),
            AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => {
                Some(SnapshotResponse::new(vote))
            }
        })
    }

    fn begin_incoming(
        &self,
        (manifest, remote): (Manifest, Option<RemoteMark>),
    ) -> io::Result<Arrived> {
        let log = self.partition.incoming(manifest, self.now()).map_err(io::Error::other)?;
        Ok(Arrived { log, remote })
    }

    fn finish_incoming(&self, arrived: &mut Arrived, meta: &SnapshotMeta) -> io::Result<()> {
        let Arrived { log, remote } = arrived;
        let point = point_of(meta, log.manifest().next)?;
        if let Some(mark) = remote {
            log.set_tier(Some(mark.tier()));
            // A start opens the log before the journal can say so.
            note_mark(&log.tier_file(), self.id, mark).map_err(io::Error::other)?;
        }
        let mark = all_sealed(&installed(self.id, point, &meta.last_membership, remote.as_ref()));
        log.finish(&mark, self.now()).map_err(io::Error::other)
    }

    /// Puts a snapshot's log in the place of this replica's.
    pub(super) async fn install(
        &self,
        meta: &SnapshotMeta,
        content: SnapshotContent,
    ) -> io::Result<()> {
        let Arrived { log, remote } = match content.log {
            SnapshotLog::Came(arrived) => *arrived,
            SnapshotLog::Here(..) => self.copy(meta, content)?,
        };
        let point = point_of(meta, log.manifest().next)?;
        self.partition.exchange(log, self.now()).map_err(io::Error::other)?;
        let records = installed(self.id, point, &meta.last_membership, remote.as_ref());
        note_installed(&self.journal, records, point).await?;
        self.partition.hold_remote(remote);
        self.forget_mark();
        self.go_on_after(point);
        Ok(())
    }

    /// A snapshot that did not travel.
    fn copy(&self, meta: &SnapshotMeta, mut content: SnapshotContent) -> io::Result<Arrived> {
        content.open()?;
        let mut arrived = self.begin_incoming(read_head(content.head())?)?;
        let mut at = 0;
        while at < content.bytes() {
            let bytes = content.read(at, COPY_BYTES)?;
            at += bytes.len() as u64;
            arrived.log.write(bytes, self.now()).map_err(io::Error::other)?;
        }
        self.finish_incoming(&mut arrived, meta)?;
        Ok(arrived)
    }

    fn forget_mark(&self) {
        forget_mark(self.id, &self.partition);
    }

    fn go_on_after(&self, point: Point) {
        self.replace_map(EntryMap::starting_after(Some(point)), point.end);
    }
}

fn forget_mark(id: GroupId, partition: &Partition) {
    if let Ok(Err(error)) = partition.inspect(|log, _| log.forget_mark()) {
        tracing::debug!(group = %id, %error, "the mark of an installed snapshot stays");
    }
}

/// What is to be remembered of a log that came in.
fn installed(
    id: GroupId,
    point: Point,
    members: &StoredMembership,
    remote: Option<&RemoteMark>,
) -> Vec<Record> {
    let mut records = vec![Record::Installed(id, point, members.clone())];
    records.extend(remote.map(|mark| Record::Remote(id, Arc::new(mark.clone()))));
    records
}

async fn note_installed(
    journal: &Arc<Journal>,
    mut records: Vec<Record>,
    point: Point,
) -> io::Result<()> {
    records.extend(records.first().map(|first| Record::Synced(first.group(), point.end)));
    journal.commit(&records).await
}

/// Tells the journal of a log that came in before a crash.
pub(super) async fn resume(
    id: GroupId,
    partition: &Partition,
    journal: &Arc<Journal>,
) -> Result<(), RecoverError> {
    let Some(mark) = partition.inspect(|log, _| log.mark())?? else { return Ok(()) };
    let came = all_opened(&mark).filter(|all| all.iter().all(|record| record.group() == id));
    let Some((point, records)) = came.and_then(|all| match all.first() {
        Some(Record::Installed(_, point, _)) => Some((*point, all)),
        _ => None,
    }) else {
        let text = "it is not known which entries came with the last snapshot".to_owned();
        return Err(RecoverError::Broken(text));
    };
    let purged = journal.group(id).and_then(|records| records.purged);
    if purged.is_none_or(|(purged, _)| purged.index < point.index) {
        note_installed(journal, records, point).await?;
    }
    forget_mark(id, partition);
    Ok(())
}
