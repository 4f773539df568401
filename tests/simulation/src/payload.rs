//! Encodes and decodes record payloads that name their topic, partition and sequence number.
//!
//! All payloads have the same size, so that a length mismatch cannot mask a mix-up of topics or partitions.
//! `check::payloads` checks the history.

use ottla_protocol::records::Record;

use crate::client::Target;

/// The size of every payload.
pub(crate) const BYTES: usize = 158;

/// The history's value for a payload that was never sent to the partition that it was read from.
pub const FOREIGN: u64 = u64::MAX;

/// The payload of the record with this sequence number, which is unique in a run.
pub(crate) fn encode(target: Target<'_>, value: u64) -> Vec<u8> {
    let mut bytes = value.to_be_bytes().to_vec();
    bytes.extend_from_slice(format!("{}-{};", target.topic, target.partition).as_bytes());
    bytes.resize(BYTES, u8::try_from(value % 251).unwrap_or_default());
    bytes
}

/// A tombstone has its payload in a header.
pub(crate) fn of<'a>(record: &Record<'a>) -> &'a [u8] {
    record.value.or_else(|| record.headers().next()?.ok()?.1).unwrap_or_default()
}

/// The sequence number in a payload that was read from this partition, or [`FOREIGN`].
pub(crate) fn decode(target: Target<'_>, bytes: &[u8]) -> u64 {
    let value = bytes.first_chunk().map(|first| u64::from_be_bytes(*first));
    value.filter(|value| encode(target, *value) == bytes).unwrap_or(FOREIGN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_valid_in_its_own_partition_only() {
        let at = |topic, partition| Target { topic, partition };
        let bytes = encode(at("log", 0), 7);
        assert_eq!(decode(at("log", 0), &bytes), 7);
        assert_eq!(decode(at("log", 1), &bytes), FOREIGN);
        assert_eq!(decode(at("recent", 0), &bytes), FOREIGN);
        assert_eq!(decode(at("log", 0), &bytes[..BYTES - 1]), FOREIGN);
    }
}
