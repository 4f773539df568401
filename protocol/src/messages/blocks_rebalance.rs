//! Ottla's tagged field in DescribeGroups for whether a classic group's rebalance waits for a member.
//!
//! The value is one byte on each member. It is sent only if the request has the same tag.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlocksRebalance(pub bool);

impl BlocksRebalance {
    pub const TAG: i32 = crate::extensions::BLOCKS_REBALANCE.tag();
    /// The first version of DescribeGroups that has tagged fields.
    pub const FIRST_VERSION: i16 = 5;

    /// Adds the value to the tagged fields of a member.
    pub fn write(self, fields: &mut BTreeMap<i32, Bytes>) {
        fields.insert(Self::TAG, Bytes::copy_from_slice(&[u8::from(self.0)]));
    }

    /// `None` if the broker does not report it.
    #[must_use]
    pub fn read(fields: &BTreeMap<i32, Bytes>) -> Option<Self> {
        Some(Self(*fields.get(&Self::TAG)?.first()? != 0))
    }
}
