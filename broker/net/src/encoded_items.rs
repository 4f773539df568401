//! Encodes the elements of a large response one at a time. Their decoded form is ten times as large.
//!
//! It suits a response that begins with the throttle time and an array, and has no stored records.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use ottla_protocol::frame::{EncodeError, ResponseHead, SIZE_PREFIX};

/// A single buffer would be copied each time that it grows.
const CHUNK_BYTES: usize = 64 << 10;
const THROTTLE_TIME_BYTES: usize = 4;

/// The first elements of the array. Those in the message itself follow them.
#[derive(Debug, Default)]
pub struct EncodedItems {
    count: u32,
    chunks: Vec<Bytes>,
    open: BytesMut,
}

impl EncodedItems {
    /// # Errors
    /// The item has a value that the version cannot represent.
    pub fn push(&mut self, item: &impl Encodable, version: i16) -> Result<(), EncodeError> {
        let encoded = item.encode(&mut self.open, version);
        encoded.map_err(|error| EncodeError::Message { version, reason: error.to_string() })?;
        self.count += 1;
        if self.open.len() >= CHUNK_BYTES {
            self.chunks.push(Bytes::copy_from_slice(&self.open));
            self.open.clear();
        }
        Ok(())
    }

    /// Returns the parts of `frame` with the items inserted.
    pub(crate) fn insert_into(
        self,
        mut frame: Bytes,
        head: ResponseHead,
    ) -> Result<Vec<Bytes>, EncodeError> {
        let mut start =
            BytesMut::from(&frame.split_to(SIZE_PREFIX + head.size() + THROTTLE_TIME_BYTES)[..]);
        if head.flexible {
            let count = get_unsigned_varint(&mut frame);
            put_unsigned_varint(&mut start, count + self.count);
        } else {
            start.put_u32(frame.get_u32() + self.count);
        }
        let rest = Vec::from_iter(self.chunks.into_iter().chain([self.open.freeze(), frame]));
        let len = start.len() + rest.iter().map(Bytes::len).sum::<usize>();
        let size = i32::try_from(len - SIZE_PREFIX).map_err(|_| EncodeError::TooLarge(len))?;
        start[..SIZE_PREFIX].copy_from_slice(&size.to_be_bytes());
        Ok([start.freeze()].into_iter().chain(rest).filter(|part| !part.is_empty()).collect())
    }
}

fn get_unsigned_varint(input: &mut Bytes) -> u32 {
    match input.get_u8() {
        last @ ..0x80 => last.into(),
        byte => u32::from(byte & 0x7f) | get_unsigned_varint(input) << 7,
    }
}

fn put_unsigned_varint(out: &mut BytesMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::DescribeConfigsResponse;
    use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

    use super::*;
    use crate::response::{ResponseFrame, StoredRecords};

    #[test]
    fn the_frame_equals_that_of_the_whole_message() {
        let item = |index: usize| {
            DescribeConfigsResult::default().with_resource_name(format!("{index:099}").into())
        };
        for version in 1..=4 {
            for (encoded, kept) in [(0, 0), (1, 0), (0, 2), (126, 1), (2_000, 200)] {
                let frame = |first, records| {
                    let results = Vec::from_iter((first..encoded + kept).map(item));
                    let response = DescribeConfigsResponse::default()
                        .with_throttle_time_ms(7)
                        .with_results(results);
                    let frame = ResponseFrame::encode(&response, version, 9, records).unwrap();
                    (frame.len(), frame.to_bytes())
                };
                let mut items = EncodedItems::default();
                (0..encoded).for_each(|index| items.push(&item(index), version).unwrap());
                let is_equal = frame(encoded, items.into()) == frame(0, StoredRecords::default());
                assert!(is_equal, "v{version} with {encoded} and {kept}");
            }
        }
    }
}
