//! Allocates blocks of producer ids (KIP-730).
//!
//! [`AllocateProducerIds`] gives a block to a broker, which hands out the single ids.
//! Invariant: no id is in two blocks, even across restarts, because a block is in the log before it is used.
//!
//! A cluster starts at a random id, because producers outlive clusters. If a replacement cluster also counted
//! from 0, two producers would share an id and their batches would be dropped as duplicates. Blocks have
//! random gaps for the same reason: the log may have lost its last blocks, through damage or a restored disk.

use std::ops::Range;

use ottla_protocol::model::ProducerId;

use super::decide::{Command, DecideContext, Decision};
use super::image::MetadataImage;
use super::random::Random;
use super::record::MetadataRecord;

/// Ids in one block, as Kafka's `ProducerIdsBlock`.
pub const PRODUCER_ID_BLOCK_SIZE: i64 = 1_000;

/// Where a cluster's ids start: far above those of Kafka and of earlier releases, which count from 0, and
/// low enough to stay exact in a JSON number.
const START: Range<i64> = 1 << 40..1 << 52;

const GAP_MAX: u64 = 1 << 26;

/// The first id of the next block.
pub(super) fn next_block(image: &MetadataImage, random: &mut Random) -> ProducerId {
    let next = image.next_producer_id();
    if next.0 >= START.start {
        return ProducerId(next.0.saturating_add_unsigned(random.next_u64() % GAP_MAX));
    }
    let drawn = random.next_u64() % (START.end - START.start).unsigned_abs();
    ProducerId(START.start.saturating_add_unsigned(drawn))
}

/// Allocates the next block for a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct AllocateProducerIds;

/// Ids from `first` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub size: i64,
}

impl Command for AllocateProducerIds {
    /// `None` once all nine quintillion ids are allocated.
    type Reply = Option<ProducerIdBlock>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let first = next_block(image, &mut context.random);
        match first.0.checked_add(PRODUCER_ID_BLOCK_SIZE) {
            None => Decision::reply_only(None),
            Some(next) => Decision {
                records: vec![MetadataRecord::ProducerIds { next: ProducerId(next) }],
                reply: Some(ProducerIdBlock { first, size: PRODUCER_ID_BLOCK_SIZE }),
            },
        }
    }
}
