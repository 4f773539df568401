//! Reconciles a replica's log and journal after a crash, and truncates damage.
//!
//! Decides what to truncate and what to record first. The caller decides when recovery runs, and keeps the
//! result.
//!
//! Invariant: entries that this replica may have acknowledged are truncated only after the journal records
//! the possible loss. Their records stay on the disk until the replica has them again.

use std::io;
use std::ops::{ControlFlow, Range};

use ottla_protocol::model::Offset;
use ottla_storage::log::TruncatedReplica;
use ottla_storage::{LogError, LogHealth, PartitionLog};

use super::{GroupLogParts, OnDamage, RecoverError};
use crate::planted_bugs::PlantedReplicationBug;
use crate::raft::entry_map::{EntryMap, EntryMapBuilder};
use crate::raft::journal::{EntryPosition, GroupRecords, Record};
use crate::raft::role::epoch_of;

/// The recovery of one replica, with its journal state.
pub(super) struct LogRecovery<'a> {
    pub(super) parts: &'a GroupLogParts,
    pub(super) records: GroupRecords,
}

/// The rebuilt entry map, or the offset at which log and journal become inconsistent.
enum Rebuilt {
    Consistent(EntryMap, Option<u64>),
    Inconsistent { at: Offset, reason: String },
}

/// Which batch headers are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scan {
    /// From a recent anchor on.
    Recent,
    /// From the purge point on.
    All,
}

impl LogRecovery<'_> {
    /// Makes log and journal consistent and durable. Returns the remaining entries and the journal state.
    pub(super) async fn reconcile(mut self) -> Result<(EntryMap, GroupRecords), RecoverError> {
        if self.records.is_removed {
            self.discard_stale_log().await?;
        }
        self.require_segments()?;
        self.truncate_damaged().await?;
        self.reset_if_behind_purge_point().await?;
        self.check_segments().await?;
        let scan = if self.records.verify { Scan::All } else { Scan::Recent };
        let mut rebuilt = self.rebuild(scan)?;
        if scan == Scan::Recent && matches!(rebuilt, Rebuilt::Inconsistent { .. }) {
            // The cause may lie further back.
            rebuilt = self.rebuild(Scan::All)?;
        }
        if let Rebuilt::Inconsistent { at, reason } = rebuilt {
            self.truncate_inconsistent(at, &reason).await?;
            rebuilt = self.rebuild(Scan::All)?;
        }
        let (mut map, lost) = match rebuilt {
            Rebuilt::Consistent(map, lost) => (map, lost),
            Rebuilt::Inconsistent { reason, .. } => return Err(RecoverError::Inconsistent(reason)),
        };
        // This also ends the operator's consent, which the truncations above may need.
        self.parts.partition.maintain(|log, _| log.accept_missing_segments())??;
        let short = self.records.synced > map.end();
        if short && !self.was_truncated()? {
            self.record_data_loss("durable entries are missing").await?;
        }
        let last_anchor = self.records.anchors.last_key_value();
        if short
            || lost.is_some()
            || last_anchor.is_some_and(|(index, _)| *index >= map.next_index())
        {
            let synced = Record::Synced(self.parts.id, self.records.synced.min(map.end()));
            self.commit_records(&[Record::Truncate(self.parts.id, map.next_index()), synced])
                .await?;
        }
        if let Some(applied) = self.records.applied() {
            self.write_anchors(map.missing_anchors(applied.index));
            map.evict(applied.index);
        }
        Ok((map, self.records))
    }

    fn write_anchors(&self, anchors: Vec<EntryPosition>) {
        let GroupLogParts { id, journal, .. } = self.parts;
        let write = |point| journal.write_lazily(&[Record::Anchor(*id, point)]).map(drop);
        if let Err(error) = anchors.into_iter().try_for_each(write) {
            tracing::warn!(group = %id, %error, "anchors not written; the next start scans the log again");
        }
    }

    /// Whether the log end results from a deliberate truncation, which the journal may not have recorded.
    fn was_truncated(&self) -> Result<bool, RecoverError> {
        let is_truncated =
            |log: &PartitionLog| log.truncated_at().is_some_and(|cut| cut <= log.log_end());
        Ok(self.parts.partition.inspect(|log, _| is_truncated(log))?)
    }

    /// Empties the log of a replica that was removed from this directory and added again. The leader refills
    /// it.
    async fn discard_stale_log(&mut self) -> Result<(), RecoverError> {
        let GroupLogParts { id, partition, journal, clock, .. } = self.parts;
        partition.reset_log(Offset::ZERO, clock())?;
        journal.commit(&[Record::Truncate(*id, 0)]).await?;
        self.records.is_removed = false;
        Ok(())
    }

    /// Truncates a log that is damaged in its durable part, and records the loss of acknowledged entries. The
    /// replica grants no vote until it has recovered them from its peers.
    async fn truncate_damaged(&mut self) -> Result<(), RecoverError> {
        let partition = &self.parts.partition;
        let verify = self.records.verify;
        let is_rebuild = self.parts.on_damage == OnDamage::Truncate;
        let damage = partition.inspect(|log, _| {
            let known = log.offsets_to_inspect().into_iter().min().filter(|_| is_rebuild);
            let from =
                if verify { Some(Offset::ZERO) } else { known.or_else(|| log.accepted_segment()) };
            let at_open = match log.health() {
                LogHealth::Damaged(damage) => Some(damage.from),
                _ => None,
            };
            from.map_or(Ok(None), |from| log.first_damage(from)).map(|found| found.or(at_open))
        })??;
        let Some(damage) = damage else { return Ok(()) };
        self.parts.on_damage.check(partition, damage)?;
        self.record_data_loss(&format!("damage from offset {damage} on")).await?;
        self.truncate(Some(damage))
    }

    /// Without an offset, empties the log. The other replicas may turn out to lack the removed records.
    fn truncate(&self, offset: Option<Offset>) -> Result<(), RecoverError> {
        let GroupLogParts { id, partition, clock, .. } = self.parts;
        let is_accepted = partition.inspect(|log, _| log.may_accept_loss())?;
        if let Some(offset) = offset.filter(|_| is_accepted) {
            return Ok(partition.truncate_damaged(offset, clock())?);
        }
        let replica = TruncatedReplica {
            topic_id: id.topic,
            epoch: epoch_of(self.records.vote.map_or(u64::MAX, |vote| vote.leader_id.term)),
            committed: self.records.applied().map_or(Offset::ZERO, |point| point.end),
        };
        Ok(partition.truncate_into_folder(offset, replica, clock())?)
    }

    /// Empties a log that ends before the purge point, because only a snapshot can refill it. If the missing
    /// records are in tiered storage and nothing after them was ever durable here, as after an unclean
    /// election, the log restarts at the purge point instead.
    async fn reset_if_behind_purge_point(&mut self) -> Result<(), RecoverError> {
        let GroupLogParts { partition, clock, .. } = self.parts;
        let purged = self.purged_offset();
        if partition.log_end() >= purged {
            return Ok(());
        }
        let uploaded = self.records.remote.as_ref().is_some_and(|remote| remote.uploaded >= purged);
        if uploaded && self.records.synced <= purged {
            return Ok(partition.reset_log(purged, clock())?);
        }
        self.empty_log("the log ends before its purge point").await
    }

    async fn empty_log(&mut self, why: &str) -> Result<(), RecoverError> {
        let voted = self.records.vote.map_or(u64::MAX, |vote| vote.leader_id.term);
        if self.records.lost_term.is_none_or(|suspect| suspect < voted) {
            self.record_data_loss(why).await?;
        }
        self.truncate(None)?;
        self.commit_records(&[Record::Emptied(self.parts.id)]).await
    }

    /// Fails before anything is truncated, so that the start after the repair still knows what this replica
    /// had acknowledged.
    fn require_segments(&self) -> Result<(), RecoverError> {
        let GroupLogParts { partition, on_damage, .. } = self.parts;
        let missing = partition.inspect(|log, _| {
            let may_wait = !log.may_accept_loss() && log.log_end() >= self.purged_offset();
            log.missing_segments().filter(|missing| may_wait && self.is_loss(log, missing.end))
        })?;
        match missing.filter(|_| *on_damage == OnDamage::StayOffline) {
            Some(Range { start: from, end: to }) => {
                Err(RecoverError::Gap { partition: partition.name().clone(), from, to })
            }
            None => Ok(()),
        }
    }

    /// Whether missing segments that end at `to` had records that are neither deleted nor in tiered storage.
    fn is_loss(&self, log: &PartitionLog, to: Offset) -> bool {
        let uploaded = self.records.remote.as_ref().map_or(Offset::ZERO, |remote| remote.uploaded);
        to > uploaded.max(self.records.log_start)
            || log.segments().next().is_some_and(|(first, _)| to > first)
    }

    /// Treats missing segment files as damage, unless their records are deleted or in tiered storage, or an
    /// operator has accepted the loss.
    async fn check_segments(&mut self) -> Result<(), RecoverError> {
        let GroupLogParts { id, partition, journal, on_damage, .. } = self.parts;
        let purged = self.purged_offset();
        let (first, missing, may_accept) = partition.inspect(|log, _| {
            let first = log.segments().next().map_or(Offset::ZERO, |(base, _)| base);
            let entries = (purged < first).then_some(purged..first);
            (first, log.missing_segments().or(entries), log.may_accept_loss())
        })?;
        if let Some(Range { start: from, end: to }) = missing {
            let name = partition.name();
            let is_loss = partition.inspect(|log, _| self.is_loss(log, to))?;
            if is_loss && !may_accept {
                return match on_damage {
                    OnDamage::Truncate => self.empty_log("segment files are missing").await,
                    OnDamage::StayOffline => {
                        Err(RecoverError::Gap { partition: name.clone(), from, to })
                    }
                };
            }
            match journal.purge_through(*id, to..=partition.log_end()).await {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    // An empty log has no record to protect, and an election may need its replica.
                    if *on_damage == OnDamage::Truncate || first == partition.log_end() {
                        return self.empty_log("segment files are missing").await;
                    }
                    return Err(RecoverError::Inconsistent(error.to_string()));
                }
                purged => purged?,
            }
            self.records = journal.group(*id).unwrap_or_default();
            if is_loss {
                tracing::error!(partition = %name, %from, %to,
                    "continuing without the records of missing segment files, as requested");
            }
        }
        Ok(())
    }

    /// Truncates the log from `at`, where it contradicts the journal, or from an earlier corrupt batch that
    /// may be the cause.
    async fn truncate_inconsistent(
        &mut self,
        at: Offset,
        reason: &str,
    ) -> Result<(), RecoverError> {
        let partition = &self.parts.partition;
        let from = self.purged_offset();
        let bad = partition.inspect(|log, _| log.first_damage(from))??;
        let at = bad.map_or(at, |bad| bad.min(at)).max(from);
        self.parts.on_damage.check(partition, at)?;
        self.record_data_loss(reason).await?;
        self.truncate(Some(at))?;
        // Journal entries after the truncation point are useless.
        self.records.recordless.retain(|_, entry| entry.offset <= at);
        Ok(())
    }

    /// Records, before a truncation, that this replica may have lost acknowledged entries.
    async fn record_data_loss(&mut self, why: &str) -> io::Result<()> {
        let GroupLogParts { id, journal, .. } = self.parts;
        tracing::error!(group = %id, why,
            "truncating a damaged log; the lost records must be recovered from other replicas");
        if PlantedReplicationBug::TruncateOnBadChecksum.is_active() {
            return Ok(());
        }
        let term = self.records.vote.map_or(u64::MAX, |vote| vote.leader_id.term);
        journal.commit(&[Record::EntriesLost(*id, term)]).await?;
        self.records.lost_term = Some(term);
        Ok(())
    }

    /// Commits records to the journal and reloads the group's state.
    async fn commit_records(&mut self, records: &[Record]) -> Result<(), RecoverError> {
        let GroupLogParts { id, journal, .. } = self.parts;
        journal.commit(records).await?;
        self.records = journal.group(*id).unwrap_or_default();
        Ok(())
    }

    /// Records below this offset came with a snapshot or are deleted.
    fn purged_offset(&self) -> Offset {
        self.records.purged.as_ref().map_or(Offset::ZERO, |(point, _)| point.end)
    }

    fn rebuild(&self, scan: Scan) -> Result<Rebuilt, RecoverError> {
        self.parts.partition.inspect(|log, _| {
            let mut rebuild = EntryMapBuilder::new(&self.records).with_gap_limit(log.gap_limit());
            if scan == Scan::Recent {
                rebuild.skip_anchored(&self.records, log.log_end(), |end| term_before(log, end));
            }
            let mut fault = None;
            let walked = log.for_each_header(rebuild.end(), |header| {
                fault = rebuild.push_batch(header).err().map(|error| error.to_string());
                match fault {
                    None => ControlFlow::Continue(()),
                    Some(_) => ControlFlow::Break(()),
                }
            });
            match walked {
                Ok(()) => {}
                Err(LogError::Damaged(damage)) => fault = Some(damage.to_string()),
                Err(error) => return Err(error.into()),
            }
            let at = rebuild.end();
            Ok(match fault {
                Some(reason) => Rebuilt::Inconsistent { at, reason },
                None => match rebuild.finish() {
                    Ok((map, lost)) => Rebuilt::Consistent(map, lost),
                    Err(error) => Rebuilt::Inconsistent { at, reason: error.to_string() },
                },
            })
        })?
    }
}

/// The term of the batch that ends at `end`. Where it cannot be read, the scan meets the error again.
fn term_before(log: &PartitionLog, end: Offset) -> Option<u64> {
    let mut term = None;
    let read = log.for_each_header(end.plus(-1), |header| {
        term = u64::try_from(header.leader_epoch.get()).ok();
        ControlFlow::Break(())
    });
    read.ok().and(term)
}
