//! How far a consumer's output has got. The writer advances it, and commits read it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_client::fetcher::FetchPosition;
use ottla_client::offsets::Partition;

/// The position up to which all records were written, by partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct WrittenPositions(Arc<Mutex<BTreeMap<Partition, FetchPosition>>>);

impl WrittenPositions {
    pub(crate) fn positions(&self) -> BTreeMap<Partition, FetchPosition> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Raises each partition's offset to its written position.
    pub(crate) fn advance(&self, offsets: &mut BTreeMap<Partition, i64>) {
        for (partition, position) in self.positions() {
            let offset = offsets.entry(partition).or_default();
            *offset = position.offset.max(*offset);
        }
    }

    /// Replaces all positions with the given start positions.
    pub(crate) fn reset(&self, positions: BTreeMap<Partition, FetchPosition>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = positions;
    }

    pub(crate) fn update(&self, partition: &Partition, position: FetchPosition) {
        let mut positions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match positions.get_mut(partition) {
            Some(current) => *current = position,
            None => {
                positions.insert(partition.clone(), position);
            }
        }
    }
}
