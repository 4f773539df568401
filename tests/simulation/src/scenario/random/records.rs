//! The records of a drawn topic. A record's value number determines its key, and whether it is a tombstone.
//!
//! A tombstone carries its payload in a header, so that every record can be told from every other.

use std::io::{self, Error};

use bytes::Bytes;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};

use crate::client::{Producer, Target};
use crate::payload;
use crate::random::Random;

/// Low keys are written often and high ones rarely.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeySpace {
    pub keys: u64,
    pub tombstone_percent: u64,
}

impl KeySpace {
    pub(super) const fn key_of(self, value: u64) -> u64 {
        let mut random = Random::new(value);
        let bound = 1 + random.below(self.keys);
        random.below(bound)
    }

    pub(super) const fn is_tombstone(self, value: u64) -> bool {
        Random::new(!value).below(100) < self.tombstone_percent
    }
}

/// Who writes a batch, with the sequence number of its first record.
#[derive(Clone, Copy, Debug)]
pub(super) enum Writer {
    Plain,
    Idempotent(Producer, i32),
    Transactional(Producer, i32),
}

/// The same arguments give the same bytes, as a retry needs.
pub(super) fn encode(
    target: Target<'_>,
    keys: KeySpace,
    values: &[u64],
    writer: Writer,
    timestamp: Timestamp,
) -> io::Result<Bytes> {
    let codecs = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    let codec = values.first().and_then(|first| codecs.get(*first as usize % 8));
    let compression = codec.map_or(Compression::NONE, |codec| Compression::new(*codec, None));
    let batch = BatchBuilder::new(compression);
    let mut batch = match writer {
        Writer::Plain => batch,
        Writer::Idempotent(Producer { id, epoch }, sequence) => {
            batch.with_producer(id, epoch, sequence)
        }
        Writer::Transactional(Producer { id, epoch }, sequence) => {
            batch.with_producer(id, epoch, sequence).with_transactional()
        }
    };
    for &value in values {
        let key = keys.key_of(value).to_be_bytes();
        let bytes = payload::encode(target, value);
        let headers = [("", Some(&bytes[..]))];
        let record = NewRecord { key: Some(&key), ..NewRecord::at(timestamp) };
        let record = match keys.is_tombstone(value) {
            true => NewRecord { headers: &headers, ..record },
            false => NewRecord { value: Some(&bytes), ..record },
        };
        batch.push(record).map_err(Error::other)?;
    }
    batch.build().map_err(Error::other)
}
