//! Ottla's tagged field in DescribeLogDirs for a file system's reserved blocks, which `TotalBytes` includes.
//!
//! The value is an int64 of bytes. It is sent only if the request has the same tag, so Kafka's clients never
//! see it.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReservedSpace(pub i64);

impl ReservedSpace {
    pub const TAG: i32 = crate::extensions::RESERVED_SPACE.tag();

    /// Adds the size to the tagged fields of a directory's result.
    pub fn write(self, fields: &mut BTreeMap<i32, Bytes>) {
        fields.insert(Self::TAG, Bytes::copy_from_slice(&self.0.to_be_bytes()));
    }

    /// Zero if the broker does not report it.
    #[must_use]
    pub fn read(fields: &BTreeMap<i32, Bytes>) -> Self {
        let bytes = fields.get(&Self::TAG).and_then(|field| field.first_chunk::<8>());
        Self(bytes.copied().map_or(0, i64::from_be_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_is_read_back_and_defaults_to_zero() {
        let mut fields = BTreeMap::new();
        assert_eq!(ReservedSpace::read(&fields), ReservedSpace(0));
        ReservedSpace(5 << 30).write(&mut fields);
        assert_eq!(ReservedSpace::read(&fields), ReservedSpace(5 << 30));
    }
}
