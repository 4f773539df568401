//! Ottla's tagged field in DescribeLogDirs for a log directory that hangs or is very slow.
//!
//! The value is one byte. Kafka's error code is not used, because it means that the directory has failed
//! permanently.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectoryStall {
    Slow = 1,
    Hanging = 2,
}

impl DirectoryStall {
    const TAG: i32 = crate::extensions::DIRECTORY_STALL.tag();

    /// Adds the stall to the tagged fields of a directory's result.
    pub fn write(self, fields: &mut BTreeMap<i32, Bytes>) {
        fields.insert(Self::TAG, Bytes::copy_from_slice(&[self as u8]));
    }

    #[must_use]
    pub fn read(fields: &BTreeMap<i32, Bytes>) -> Option<Self> {
        let byte = *fields.get(&Self::TAG)?.first()?;
        [Self::Slow, Self::Hanging].into_iter().find(|stall| *stall as u8 == byte)
    }
}
