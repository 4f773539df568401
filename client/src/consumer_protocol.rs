//! Decodes the fields with which every version of a classic consumer's subscription and assignment starts.
//!
//! Any group member can write these bytes, so no length in them decides the size of an allocation.

use bytes::{Buf as _, Bytes};

use crate::metadata::Partition;

/// Kafka's limit. Each partition of an assignment gets a copy of the name.
const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Decodes a classic member's subscription: a version, then topic names.
pub(crate) fn decode_subscription(mut bytes: Bytes) -> Option<Vec<String>> {
    bytes.try_get_i16().ok()?;
    let count = bytes.try_get_i32().ok()?;
    (0..count).map(|_| decode_string(&mut bytes)).collect()
}

fn decode_string(bytes: &mut Bytes) -> Option<String> {
    let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    let name = (bytes.len() >= length).then(|| bytes.split_to(length))?;
    Some(String::from_utf8_lossy(&name).into_owned())
}

/// Decodes a classic member's assignment: a version, then topics with their partitions.
pub(crate) fn decode_assignment(mut bytes: Bytes) -> Option<Vec<Partition>> {
    bytes.try_get_i16().ok()?;
    let mut partitions = Vec::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let name = decode_string(&mut bytes).filter(|name| name.len() <= TOPIC_NAME_BYTES_MAX)?;
        for _ in 0..bytes.try_get_i32().ok()? {
            partitions.push((name.clone(), bytes.try_get_i32().ok()?));
        }
    }
    Some(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{BufMut as _, BytesMut};

    #[test]
    fn assignments_of_classic_members_are_read() {
        let mut bytes = BytesMut::new();
        bytes.put_i16(3);
        bytes.put_i32(1);
        bytes.put_i16(2);
        bytes.put_slice(b"ab");
        bytes.put_i32(2);
        bytes.put_i32(0);
        bytes.put_i32(7);
        bytes.put_i32(-1);
        let bytes = bytes.freeze();
        let asked = bytes.clone().split_to(10);
        assert_eq!(decode_subscription(asked), Some(vec!["ab".to_owned()]));
        assert_eq!(decode_subscription(bytes.slice(..9)), None);
        assert_eq!(
            decode_assignment(bytes.clone()),
            Some(vec![("ab".to_owned(), 0), ("ab".to_owned(), 7)])
        );
        for cut in 0..bytes.len() - 4 {
            assert_eq!(decode_assignment(bytes.slice(..cut)), None, "{cut}");
        }
    }
}
