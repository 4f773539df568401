//! Decodes the key of any `__consumer_offsets` record, by dispatching on its type.
//!
//! The values are decoded in `record`, `consumer::record`, `share::record` and `streams::record`.

use std::sync::Arc;

use super::consumer::ConsumerKey;
use super::record::{GROUP_KEY, OFFSET_KEY};
use super::share::ShareKey;
use super::streams::StreamsKey;
use crate::fields::{FieldReader, RecordError};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordKey {
    Offset {
        group: Arc<str>,
        topic: Arc<str>,
        partition: i32,
    },
    Group {
        group: Arc<str>,
    },
    /// A record of a consumer group.
    Consumer {
        group: Arc<str>,
        key: ConsumerKey,
    },
    /// A record of a share group.
    Share {
        group: Arc<str>,
        key: ShareKey,
    },
    /// A record of a streams group.
    Streams {
        group: Arc<str>,
        key: StreamsKey,
    },
    /// A record of another group protocol, or of a later version.
    Other {
        key_type: i16,
    },
}

impl RecordKey {
    /// Reads a record's key.
    ///
    /// # Errors
    /// If the bytes are not a key. Keys of unknown type are [`RecordKey::Other`].
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut input = FieldReader::plain(bytes);
        match input.i16("key type")? {
            0 | OFFSET_KEY => Ok(Self::Offset {
                group: input.text("group")?,
                topic: input.text("topic")?,
                partition: input.i32("partition")?,
            }),
            GROUP_KEY => Ok(Self::Group { group: input.text("group")? }),
            key_type => {
                if let Some((group, key)) = ConsumerKey::decode(key_type, &mut input)? {
                    return Ok(Self::Consumer { group, key });
                }
                if let Some((group, key)) = ShareKey::decode(key_type, &mut input)? {
                    return Ok(Self::Share { group, key });
                }
                Ok(match StreamsKey::decode(key_type, &mut input)? {
                    Some((group, key)) => Self::Streams { group, key },
                    None => Self::Other { key_type },
                })
            }
        }
    }
}
