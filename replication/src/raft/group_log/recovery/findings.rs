//! Compares a starting replica's log with its journal, and reports what is wrong. It changes neither.

use std::ops::ControlFlow;

use ottla_protocol::model::Offset;
use ottla_storage::{LogError, PartitionLog};

use super::LogRecovery;
use crate::raft::entry_map::{EntryMap, EntryMapBuilder};
use crate::raft::group_log::damage::Finding;
use crate::raft::group_log::{OnDamage, RecoverError};
use crate::repair::DamageKind;

/// The rebuilt entry map, or the offset at which log and journal become inconsistent.
pub(super) enum Rebuilt {
    Consistent(EntryMap, Option<u64>),
    Inconsistent { at: Offset, reason: String },
}

/// Which batch headers are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scan {
    /// From a recent anchor on.
    Recent,
    /// From the purge point on.
    All,
}

impl LogRecovery<'_> {
    /// A replica can run with damage that readers found, so that counts only if it was restarted for it.
    pub(super) fn find_damage(&self) -> Result<Option<Finding>, RecoverError> {
        self.parts.partition.inspect(|log, _| {
            let verify_from = match self.parts.on_damage {
                _ if self.records.verify => Some(Offset::ZERO),
                OnDamage::Truncate => log.offsets_to_inspect().into_iter().min(),
                OnDamage::StayOffline => None,
            };
            let found = log.damage_at_start(verify_from)?;
            Ok(found.map(|from| Finding::at(log, from, format!("damage from offset {from} on"))))
        })?
    }

    pub(super) fn find_short_log(&self) -> Result<Option<Finding>, RecoverError> {
        let (end, purged) = (self.parts.partition.log_end(), self.purged_offset());
        let is_elected = self.records.unstarted_term(self.parts.me).is_some()
            && self.uploaded_offset() >= purged
            && self.records.synced <= purged;
        Ok((end < purged).then(|| Finding {
            damage: DamageKind::EndsBeforePurgePoint { is_elected },
            offsets: end..purged,
            cause: "the log ends before its purge point".to_owned(),
        }))
    }

    /// The segments that opening found missing, or else those that the journal has entries for. They do not
    /// matter in a log that ends before its purge point.
    pub(super) fn find_missing_segments(&self) -> Result<Option<Finding>, RecoverError> {
        let purged = self.purged_offset();
        let needed_from = self.uploaded_offset().max(self.records.log_start);
        Ok(self.parts.partition.inspect(|log, _| {
            let first = first_base(log);
            let entries = (purged < first).then_some(purged..first);
            let offsets = log.missing_segments().or(entries).filter(|_| log.log_end() >= purged)?;
            let damage = match offsets.end > needed_from.min(first) {
                true => {
                    DamageKind::MissingSegments { is_compacted: log.settings().cleanup.compacts() }
                }
                false => DamageKind::MissingUnneededSegments,
            };
            Some(Finding { damage, offsets, cause: "segment files are missing".to_owned() })
        })?)
    }

    /// The log contradicts the journal at `at`. An earlier corrupt batch may be the cause.
    pub(super) fn find_cause(&self, at: Offset, reason: String) -> Result<Finding, RecoverError> {
        let purged = self.purged_offset();
        self.parts.partition.inspect_unbounded(|log, _| {
            let from = log.first_damage(purged)?.map_or(at, |bad| bad.min(at));
            Ok(Finding::at(log, from.max(purged), reason))
        })?
    }

    /// Reads all headers only if the recent ones do not fit, because the cause may lie further back.
    pub(super) fn read_entries(&self) -> Result<Rebuilt, RecoverError> {
        match (!self.records.verify).then(|| self.rebuild(Scan::Recent)).transpose()? {
            Some(consistent @ Rebuilt::Consistent(..)) => Ok(consistent),
            _ => self.rebuild(Scan::All),
        }
    }

    fn uploaded_offset(&self) -> Offset {
        self.records.remote.as_ref().map_or(Offset::ZERO, |remote| remote.uploaded)
    }

    /// Records below this offset came with a snapshot or are deleted.
    fn purged_offset(&self) -> Offset {
        self.records.purged.as_ref().map_or(Offset::ZERO, |(point, _)| point.end)
    }

    pub(super) fn rebuild(&self, scan: Scan) -> Result<Rebuilt, RecoverError> {
        self.parts.partition.inspect_unbounded(|log, _| {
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

pub(super) fn first_base(log: &PartitionLog) -> Offset {
    log.segments().next().map_or(Offset::ZERO, |(base, _)| base)
}
