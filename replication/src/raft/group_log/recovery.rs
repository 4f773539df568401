//! Reconciles a replica's log and journal after a crash, and truncates damage.
//!
//! `findings` reads log and journal, `crate::repair` decides, and this module writes. The caller decides when
//! recovery runs, and keeps the result.
//!
//! Invariant: entries that this replica may have acknowledged are truncated only after the journal records
//! the possible loss. Their records stay on the disk until the replica has them again.

mod findings;

use std::io;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::Offset;
use ottla_storage::PartitionLog;
use ottla_storage::log::TruncatedReplica;

use self::findings::{Rebuilt, Scan};
use super::damage::Finding;
use super::{GroupLogParts, RecoverError};
use crate::raft::entry_map::EntryMap;
use crate::raft::journal::{EntryPosition, GroupRecords, Record, UNKNOWN_TERM};
use crate::raft::role::epoch_of;
use crate::repair::{DamageKind, Step};

/// The recovery of one replica, with its journal state.
pub(super) struct LogRecovery<'a> {
    pub(super) parts: &'a GroupLogParts,
    pub(super) records: GroupRecords,
}

impl LogRecovery<'_> {
    /// Makes log and journal consistent and durable. Returns the remaining entries and the journal state.
    pub(super) async fn reconcile(mut self) -> Result<(EntryMap, GroupRecords), RecoverError> {
        if self.records.is_removed {
            self.discard_stale_log().await?;
        }
        // Fail before anything is truncated, so that the start after the repair still knows what this replica
        // had acknowledged.
        if let Some(missing) = self.find_missing_segments()? {
            self.parts.on_damage.decide(&self.parts.partition, &missing)?;
        }
        // Each step changes what the next check finds.
        for find in [Self::find_damage, Self::find_short_log, Self::find_missing_segments] {
            let mut found = find(&self)?;
            while let Some(finding) = found {
                found = self.resolve(finding).await?;
            }
        }
        let mut rebuilt = self.read_entries()?;
        if let Rebuilt::Inconsistent { at, reason } = rebuilt {
            let finding = self.find_cause(at, reason)?;
            let end = finding.offsets.start;
            self.resolve(finding).await?;
            // Journal entries after the truncation point are useless.
            self.records.recordless.retain(|_, entry| entry.offset <= end);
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

    /// Carries out the decision for a finding. Returns a further one if that prevents the step.
    async fn resolve(&mut self, finding: Finding) -> Result<Option<Finding>, RecoverError> {
        let GroupLogParts { id, partition, clock, on_damage, .. } = self.parts;
        match on_damage.decide(partition, &finding)? {
            Step::Truncate => {
                self.record_data_loss(&finding.cause).await?;
                self.truncate_into_folder(Some(finding.offsets.start))?;
            }
            Step::Discard => {
                self.record_data_loss(&finding.cause).await?;
                partition.truncate_damaged(finding.offsets.start, clock())?;
            }
            Step::Empty => {
                if self.records.lost_term.is_none_or(|lost| lost < self.voted_term()) {
                    self.record_data_loss(&finding.cause).await?;
                }
                self.truncate_into_folder(None)?;
                self.commit_records(&[Record::Emptied(*id)]).await?;
            }
            Step::SkipToPurgePoint => partition.reset_log(finding.offsets.end, clock())?,
            Step::SkipSegments => return self.skip_segments(finding).await,
            _ => return Err(RecoverError::Inconsistent(finding.cause)),
        }
        Ok(None)
    }

    /// Without an offset, empties the log. The other replicas may turn out to lack the removed records.
    fn truncate_into_folder(&self, offset: Option<Offset>) -> Result<(), RecoverError> {
        let GroupLogParts { id, partition, clock, .. } = self.parts;
        let replica = TruncatedReplica {
            topic_id: id.topic,
            epoch: epoch_of(self.voted_term()),
            committed: self.records.applied().map_or(Offset::ZERO, |point| point.end),
        };
        Ok(partition.truncate_into_folder(offset, replica, clock())?)
    }

    /// Purges the entries of missing segments.
    async fn skip_segments(&mut self, missing: Finding) -> Result<Option<Finding>, RecoverError> {
        let GroupLogParts { id, partition, journal, .. } = self.parts;
        let (from, to) = (missing.offsets.start, missing.offsets.end);
        match journal.purge_through(*id, to..=partition.log_end()).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let is_log_empty =
                    partition.inspect(|log, _| findings::first_base(log) == log.log_end())?;
                let damage = DamageKind::NoJournalPosition { is_log_empty };
                return Ok(Some(Finding { damage, cause: error.to_string(), ..missing }));
            }
            purged => purged?,
        }
        self.records = journal.group(*id).unwrap_or_default();
        if missing.damage != DamageKind::MissingUnneededSegments {
            tracing::error!(partition = %partition.name(), %from, %to,
                "continuing without the records of missing segment files, as requested");
        }
        Ok(None)
    }

    fn voted_term(&self) -> u64 {
        self.records.vote.map_or(UNKNOWN_TERM, |vote| vote.leader_id.term)
    }

    /// Records, before a truncation, that this replica may have lost acknowledged entries. It grants no vote
    /// until it has recovered them from its peers.
    async fn record_data_loss(&mut self, why: &str) -> io::Result<()> {
        let GroupLogParts { id, journal, .. } = self.parts;
        tracing::error!(group = %id, why,
            "truncating a damaged log; the lost records must be recovered from other replicas");
        if PlantedBug::TruncateOnBadChecksum.is_active() {
            return Ok(());
        }
        let term = self.voted_term().max(self.records.lost_term.unwrap_or(0));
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
}
