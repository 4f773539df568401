//! The `.rsm-manifest` object, which describes a remote segment in version 1 of the JSON format of Aiven's
//! plugin.
//!
//! Other versions are rejected. Invariant: Ottla adds no fields, because the plugin rejects unknown ones.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_protocol::model::{
    LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, Uuid, kafka_uuid_text, parse_kafka_uuid,
};
use serde::{Deserialize, Serialize};

use crate::chunks::{ChunkError, ChunkIndex, pack_sizes, unpack_sizes};
use crate::segment_list::IndexSizes;

/// The supported manifest version.
const VERSION: &str = "1";

/// Why a manifest is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("it is not a manifest of Aiven's plugin: {0}")]
    Json(#[from] serde_json::Error),
    #[error("it has version {0}; only version 1 is supported")]
    Version(String),
    #[error("its chunk index is damaged: {0}")]
    Chunks(#[from] ChunkError),
    #[error("it has no segment metadata")]
    NoSegment,
    #[error("it is damaged: {0}")]
    Invalid(&'static str),
}

/// A byte range of `.indexes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Span {
    pub position: u32,
    pub size: u32,
}

/// The byte range of each index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IndexSpans {
    pub offset: Span,
    pub timestamp: Span,
    pub producer_snapshot: Span,
    pub leader_epoch: Span,
    /// `null` if no transaction was aborted. The field must be present.
    pub transaction: Option<Span>,
}

impl IndexSpans {
    /// The spans of indexes with these sizes, stored consecutively.
    #[must_use]
    pub fn from_sizes(sizes: &IndexSizes) -> Self {
        let mut position = 0;
        let mut next = |size| {
            let span = Span { position, size };
            position = position.saturating_add(size);
            span
        };
        Self {
            offset: next(sizes.offsets),
            timestamp: next(sizes.times),
            producer_snapshot: next(sizes.producers),
            leader_epoch: next(sizes.epochs),
            transaction: (sizes.aborted > 0).then(|| next(sizes.aborted)),
        }
    }

    /// The index sizes, if the spans are consecutive as in [`Self::from_sizes`].
    #[must_use]
    pub fn sizes(&self) -> Option<IndexSizes> {
        let sizes = IndexSizes {
            offsets: self.offset.size,
            times: self.timestamp.size,
            producers: self.producer_snapshot.size,
            epochs: self.leader_epoch.size,
            aborted: self.transaction.map_or(0, |span| span.size),
        };
        let all = [sizes.offsets, sizes.times, sizes.producers, sizes.epochs, sizes.aborted];
        all.into_iter().try_fold(0u32, u32::checked_add)?;
        let expected = Self::from_sizes(&sizes);
        // An empty transaction index may be present or omitted.
        let same = Self { transaction: expected.transaction, ..*self } == expected
            && self
                .transaction
                .is_none_or(|span| span.size == 0 || Some(span) == expected.transaction);
        same.then_some(sizes)
    }
}

/// The segment metadata that Kafka passes to the plugin. The plugin writes it but does not read it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteSegmentMetadata {
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: PartitionId,
    pub id: Uuid,
    /// The first offset.
    pub from: Offset,
    /// The end offset, exclusive.
    pub to: Offset,
    pub max_timestamp: Timestamp,
    pub broker: NodeId,
    /// When the segment was uploaded.
    pub uploaded_at: Timestamp,
    /// The start offset of each leader epoch in the segment.
    pub epochs: BTreeMap<i32, i64>,
}

/// The encryption parameters for a segment's log chunks and indexes (see [`crate::encryption`]).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encryption {
    /// `KEY_PAIR:BASE64`: the segment's data key, wrapped with an RSA key.
    pub data_key: String,
    /// The additional authenticated data of each chunk.
    pub aad: Vec<u8>,
}

/// A manifest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest {
    pub chunks: ChunkIndex,
    pub indexes: IndexSpans,
    /// Each chunk is compressed with zstd.
    pub compressed: bool,
    /// Set if the chunks are encrypted, after any compression.
    pub encryption: Option<Encryption>,
    pub segment: Option<RemoteSegmentMetadata>,
}

impl Manifest {
    /// Whether the log object holds the batches unchanged.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        let chunk = self.chunks.chunk_size();
        let last = self.chunks.size() - self.chunks.count().saturating_sub(1) * chunk;
        let sizes = self.chunks.fixed_sizes();
        !self.compressed
            && self.encryption.is_none()
            && sizes.is_some_and(|(each, stored)| {
                stored == last && (each == chunk || self.chunks.count() < 2)
            })
    }

    /// Encodes the manifest as JSON.
    ///
    /// # Errors
    /// An encoder fails, which does not happen on valid input.
    pub fn encode(&self) -> Result<String, ManifestError> {
        let (size, chunk) = (self.chunks.size(), self.chunks.chunk_size());
        let chunk_index = match self.chunks.fixed_sizes() {
            Some((each, last)) => WireChunks::Fixed {
                original_chunk_size: chunk,
                original_file_size: size,
                transformed_chunk_size: each,
                final_transformed_chunk_size: last,
            },
            None => {
                let sizes: Vec<u32> = self.chunks.sizes().collect();
                let packed = pack_sizes(&sizes).map_err(|_| ChunkError::Packed)?;
                WireChunks::Variable {
                    original_chunk_size: chunk,
                    original_file_size: size,
                    transformed_chunks: BASE64.encode(packed),
                }
            }
        };
        Ok(serde_json::to_string(&WireManifest {
            version: VERSION.to_owned(),
            chunk_index,
            segment_indexes: self.indexes,
            compression: self.compressed,
            encryption: self.encryption.as_ref().map(|encryption| WireEncryption {
                data_key: encryption.data_key.clone(),
                aad: BASE64.encode(&encryption.aad),
            }),
            remote_log_segment_metadata: self.segment.as_ref().map(WireSegment::from_metadata),
        })?)
    }

    /// Decodes a manifest.
    ///
    /// # Errors
    /// It has another version, or is corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Self, ManifestError> {
        // The version says whether the rest can be understood.
        let WireVersion { version } = serde_json::from_slice(bytes)?;
        if version != VERSION {
            return Err(ManifestError::Version(version));
        }
        let wire: WireManifest = serde_json::from_slice(bytes)?;
        let chunks = match wire.chunk_index {
            WireChunks::Fixed {
                original_chunk_size,
                original_file_size,
                transformed_chunk_size,
                final_transformed_chunk_size,
            } => ChunkIndex::fixed(
                original_file_size,
                original_chunk_size,
                transformed_chunk_size,
                final_transformed_chunk_size,
            )?,
            WireChunks::Variable {
                original_chunk_size,
                original_file_size,
                transformed_chunks,
            } => {
                let packed = BASE64.decode(transformed_chunks).map_err(|_| ChunkError::Packed)?;
                let sizes = unpack_sizes(&packed)?;
                ChunkIndex::variable(original_file_size, original_chunk_size, &sizes)?
            }
        };
        let segment =
            wire.remote_log_segment_metadata.map(WireSegment::into_metadata).transpose()?;
        let (indexes, compressed) = (wire.segment_indexes, wire.compression);
        let encryption = wire.encryption.map(WireEncryption::decode).transpose()?;
        Ok(Self { chunks, indexes, compressed, encryption, segment })
    }
}

#[derive(Deserialize)]
struct WireVersion {
    version: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireManifest {
    version: String,
    chunk_index: WireChunks,
    segment_indexes: IndexSpans,
    compression: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption: Option<WireEncryption>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remote_log_segment_metadata: Option<WireSegment>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum WireChunks {
    Fixed {
        original_chunk_size: u32,
        original_file_size: u32,
        transformed_chunk_size: u32,
        final_transformed_chunk_size: u32,
    },
    Variable {
        original_chunk_size: u32,
        original_file_size: u32,
        transformed_chunks: String,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireEncryption {
    data_key: String,
    aad: String,
}

impl WireEncryption {
    fn decode(self) -> Result<Encryption, ManifestError> {
        let aad = BASE64.decode(self.aad);
        let aad = aad.map_err(|_| ManifestError::Invalid("the field aad holds no base64 value"))?;
        Ok(Encryption { data_key: self.data_key, aad })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireSegment {
    remote_log_segment_id: WireSegmentId,
    start_offset: i64,
    /// The offset of the last record, inclusive.
    end_offset: i64,
    max_timestamp_ms: i64,
    broker_id: i32,
    event_timestamp_ms: i64,
    segment_leader_epochs: BTreeMap<i32, i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireSegmentId {
    topic_id_partition: WireTopicIdPartition,
    id: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireTopicIdPartition {
    topic_id: String,
    topic_partition: WireTopicPartition,
}

#[derive(Serialize, Deserialize)]
struct WireTopicPartition {
    topic: String,
    partition: i32,
}

impl WireSegment {
    fn from_metadata(metadata: &RemoteSegmentMetadata) -> Self {
        Self {
            remote_log_segment_id: WireSegmentId {
                topic_id_partition: WireTopicIdPartition {
                    topic_id: kafka_uuid_text(metadata.topic_id),
                    topic_partition: WireTopicPartition {
                        topic: metadata.topic.clone(),
                        partition: metadata.partition.get(),
                    },
                },
                id: kafka_uuid_text(metadata.id),
            },
            start_offset: metadata.from.get(),
            end_offset: metadata.to.get().saturating_sub(1),
            max_timestamp_ms: metadata.max_timestamp.get(),
            broker_id: metadata.broker.get(),
            event_timestamp_ms: metadata.uploaded_at.get(),
            segment_leader_epochs: metadata.epochs.clone(),
        }
    }

    fn into_metadata(self) -> Result<RemoteSegmentMetadata, ManifestError> {
        let WireSegmentId { topic_id_partition: partition, id } = self.remote_log_segment_id;
        let parse_id = |text: &str| {
            parse_kafka_uuid(text).ok_or(ManifestError::Invalid("an id is not a Kafka UUID"))
        };
        if self.start_offset < 0 || self.end_offset < self.start_offset {
            return Err(ManifestError::Invalid("the segment ends before it begins"));
        }
        Ok(RemoteSegmentMetadata {
            topic_id: parse_id(&partition.topic_id)?,
            id: parse_id(&id)?,
            topic: partition.topic_partition.topic,
            partition: PartitionId(partition.topic_partition.partition),
            from: Offset(self.start_offset),
            to: Offset(self.end_offset).next(),
            max_timestamp: Timestamp(self.max_timestamp_ms),
            broker: NodeId(self.broker_id),
            uploaded_at: Timestamp(self.event_timestamp_ms),
            epochs: self.segment_leader_epochs,
        })
    }
}

impl RemoteSegmentMetadata {
    /// The leader epochs of its first and its last record.
    #[must_use]
    pub fn epoch_range(&self) -> (LeaderEpoch, LeaderEpoch) {
        let epoch =
            |epoch: Option<&i32>| epoch.map_or(LeaderEpoch::NONE, |epoch| LeaderEpoch(*epoch));
        let last = self.epochs.keys().next_back();
        (epoch(self.epochs.keys().next()), epoch(last))
    }
}

#[cfg(test)]
mod tests;
