//! The point at which the log of a restored partition starts.
//!
//! From a [`RestorePoint`], a replica without a local log learns up to which offset the object store has the
//! lost cluster's records. This module reads neither the store nor the segment list. The restore point lasts
//! as long as the partition: a log that is recreated on an empty disk starts there again.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::model::{LeaderEpoch, Offset};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::text;

/// A partition's tiered storage as the restore found it, and so the new partition's first remote state.
///
/// The default describes a partition with nothing in the store.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestorePoint {
    /// The generation of the remote state; the next one is one higher.
    pub generation: u64,
    /// The first offset that can be read.
    #[serde(with = "text")]
    pub start: Offset,
    /// All records below this offset are in the store, and the new log starts at it.
    #[serde(with = "text")]
    pub end: Offset,
    /// The leader epochs of those records.
    pub epochs: Vec<RestoredEpoch>,
    pub note: EncodedUploadState,
}

/// Begins the note of a compacted partition, which has no upload state.
const COMPACTED: &[u8] = b"compacted";

impl RestorePoint {
    /// The point of a compacted partition, whose log is downloaded from this version of its backup. Version 0
    /// has no records.
    #[must_use]
    pub fn compacted(version: u64) -> Self {
        Self { note: [COMPACTED, &version.to_be_bytes()].concat().into(), ..Self::default() }
    }

    /// The argument of [`Self::compacted`]; `None` for a tiered partition.
    #[must_use]
    pub fn compacted_version(&self) -> Option<u64> {
        Some(u64::from_be_bytes(self.note.0.strip_prefix(COMPACTED)?.try_into().ok()?))
    }
}

/// A leader epoch and its start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoredEpoch {
    #[serde(with = "text")]
    pub epoch: LeaderEpoch,
    #[serde(with = "text")]
    pub start: Offset,
}

/// The opaque upload state within a partition's remote state; base64 in a record.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct EncodedUploadState(pub Vec<u8>);

impl From<Vec<u8>> for EncodedUploadState {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl fmt::Debug for EncodedUploadState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncodedUploadState({} bytes)", self.0.len())
    }
}

impl Serialize for EncodedUploadState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for EncodedUploadState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Self).map_err(D::Error::custom)
    }
}
