//! Tells what a truncation at damage would remove. The caller decides whether to truncate.

use std::path::PathBuf;

use ottla_protocol::model::Offset;

use super::{LogHealth, PartitionLog};
use crate::error::DamageFault;

/// The data that follows damage on disk, and may still be readable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AfterDamage {
    Nothing,
    /// The rest of this file, which is the last segment with records.
    RestOfSegment(PathBuf),
    /// The rest of this file, and later segments.
    LaterSegments(PathBuf),
    /// Segments from this offset on. The damage is that the files before them are missing.
    SegmentsFrom(Offset),
}

impl PartitionLog {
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
        if later.any(|segment| segment.size() > 0) {
            match damage.map(|damage| damage.fault) {
                Some(DamageFault::EndsEarly { synced, .. }) => AfterDamage::SegmentsFrom(synced),
                _ => AfterDamage::LaterSegments(file),
            }
        } else if offset < self.log_end || damage.is_some_and(|damage| damage.to.is_some()) {
            AfterDamage::RestOfSegment(file)
        } else {
            AfterDamage::Nothing
        }
    }
}
