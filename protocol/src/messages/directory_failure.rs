//! Ottla's tagged field in DescribeLogDirs for the error that took a log directory offline.
//!
//! The value is UTF-8 text. It is sent only if the request has the same tag.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryFailure(pub String);

impl DirectoryFailure {
    pub const TAG: i32 = crate::extensions::DIRECTORY_FAILURE.tag();

    /// Adds the error to the tagged fields of a directory.
    pub fn write(self, fields: &mut BTreeMap<i32, Bytes>) {
        fields.insert(Self::TAG, self.0.into());
    }

    /// `None` if the directory is online, or the broker does not report the error.
    #[must_use]
    pub fn read(fields: &BTreeMap<i32, Bytes>) -> Option<Self> {
        Some(Self(String::from_utf8_lossy(fields.get(&Self::TAG)?).into_owned()))
    }
}
