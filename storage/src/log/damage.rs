//! Tells where a starting log is damaged, and what a truncation there would remove. The caller decides.

use std::path::PathBuf;

use ottla_protocol::model::Offset;

use super::{LogHealth, PartitionLog};
use crate::error::{DamageFault, LogError};

/// The data that follows damage on disk, and may still be readable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AfterDamage {
    /// The files just end too early.
    Nothing,
    /// The rest of this file, which is the last segment with records.
    RestOfSegment(PathBuf),
    /// The rest of this file, and later segments.
    LaterSegments(PathBuf),
    /// Segments from this offset on. The damage is that the files before them are missing.
    SegmentsFrom(Offset),
    /// Intact messages from before Kafka 0.11 in this file.
    OldFormat(PathBuf),
}

impl PartitionLog {
    /// The first damage from `verify_from` on, or else the damage at which opening ended the log.
    ///
    /// # Errors
    /// The disk fails.
    pub fn damage_at_start(&self, verify_from: Option<Offset>) -> Result<Option<Offset>, LogError> {
        let at_open = match &self.health {
            LogHealth::Damaged(damage) => Some(damage.from),
            _ => None,
        };
        // Opening trusts synced data. If it found no loss, an operator's consent must be for corruption.
        let is_complete = self.is_writable() && self.missing_segments().is_none();
        let last = self.segments.iter().rfind(|one| one.size() > 0).map(|one| one.base());
        let accepted = last.filter(|base| is_complete && self.is_loss_accepted(*base));
        let found = verify_from.or(accepted).map_or(Ok(None), |from| self.first_damage(from))?;
        Ok(found.or(at_open))
    }

    /// What a truncation at `offset` would remove, including data that opening left out of a damaged log.
    #[must_use]
    pub fn after_damage(&self, offset: Offset) -> AfterDamage {
        let index = self.segment_index(offset);
        let file = self.segments[index].log_path(&self.dir);
        let damage = match &self.health {
            LogHealth::Damaged(damage) => Some(damage),
            _ => None,
        };
        let mut later = self.segments[index + 1..].iter().chain(&self.detached);
        if let Some(old) = damage.filter(|one| matches!(one.fault, DamageFault::OldFormat(_))) {
            AfterDamage::OldFormat(old.file.clone())
        } else if later.any(|segment| segment.size() > 0) {
            match damage.map(|damage| damage.fault) {
                Some(DamageFault::EndsEarly { synced, .. }) => AfterDamage::SegmentsFrom(synced),
                _ => AfterDamage::LaterSegments(file),
            }
        } else if offset < self.log_end
            || damage.is_some_and(|damage| {
                damage.to.is_some() || matches!(damage.fault, DamageFault::Frame(_))
            })
        {
            AfterDamage::RestOfSegment(file)
        } else {
            AfterDamage::Nothing
        }
    }
}
