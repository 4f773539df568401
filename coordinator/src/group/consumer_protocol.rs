//! Parses the subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.
//!
//! Reads `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`, and writes the latter. Members can
//! send arbitrary bytes, so every length is checked.
//!
//! Later versions only append fields, so unknown versions are read as the latest known one.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use crate::fields::{FieldReader, RecordError, put_text};

/// Partitions by their topics' names.
pub(crate) type NamedPartitions = Vec<(Arc<str>, Vec<i32>)>;

/// A member's subscription.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Subscription {
    pub(crate) version: i16,
    pub(crate) topics: Vec<Arc<str>>,
    /// Present since version 1.
    pub(crate) owned: NamedPartitions,
    pub(crate) rack_id: Option<Arc<str>>,
}

/// The topics a member subscribes to; `None` when the bytes are not a subscription.
pub(crate) fn subscribed_topics(metadata: &[u8]) -> Option<Vec<Arc<str>>> {
    let mut input = FieldReader::plain(metadata);
    read_version(&mut input)?;
    read_topics(&mut input).ok()
}

impl Subscription {
    /// `None` when the bytes are not a subscription.
    pub(crate) fn read(metadata: &[u8]) -> Option<Self> {
        let mut input = FieldReader::plain(metadata);
        let version = read_version(&mut input)?;
        let topics = read_topics(&mut input).ok()?;
        let mut read = || -> Result<(NamedPartitions, Option<Arc<str>>), RecordError> {
            skip_user_data(&mut input)?;
            let owned = if version >= 1 { read_named(&mut input)? } else { Vec::new() };
            if version >= 2 {
                input.i32("generation")?;
            }
            let rack_id = if version >= 3 { input.optional_text("rack id")? } else { None };
            Ok((owned, rack_id))
        };
        let (owned, rack_id) = read().ok()?;
        Some(Self { version, topics, owned, rack_id })
    }
}

/// A member's assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Assignment {
    pub(crate) partitions: NamedPartitions,
    /// Whether the assignor added user data.
    pub(crate) has_user_data: bool,
}

impl Assignment {
    /// Returns an empty assignment if the bytes are malformed.
    pub(crate) fn read(assignment: &[u8]) -> Self {
        let mut input = FieldReader::plain(assignment);
        let partitions = read_version(&mut input).and_then(|_| read_named(&mut input).ok());
        let Some(partitions) = partitions else { return Self::default() };
        let has_user_data = input.i32("user data").is_ok_and(|length| length > 0);
        Self { partitions, has_user_data }
    }
}

/// Encodes an assignment in this version.
pub(crate) fn write_assignment(version: i16, partitions: &NamedPartitions) -> Bytes {
    /// No user data.
    const NULL: i32 = -1;
    let mut out = BytesMut::new();
    out.put_i16(version);
    put_count(&mut out, partitions.len());
    for (topic, indexes) in partitions {
        put_text(&mut out, topic);
        put_count(&mut out, indexes.len());
        indexes.iter().for_each(|partition| out.put_i32(*partition));
    }
    out.put_i32(NULL);
    out.freeze()
}

fn put_count(out: &mut BytesMut, count: usize) {
    out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
}

fn read_version(input: &mut FieldReader<'_>) -> Option<i16> {
    input.i16("version").ok().filter(|version| *version >= 0)
}

fn read_topics(input: &mut FieldReader<'_>) -> Result<Vec<Arc<str>>, RecordError> {
    (0..input.count_of("topics", 2)?).map(|_| input.text("topic")).collect()
}

fn skip_user_data(input: &mut FieldReader<'_>) -> Result<(), RecordError> {
    let length = input.i32("user data")?;
    if length >= 0 {
        input.take("user data", i64::from(length))?;
    }
    Ok(())
}

fn read_named(input: &mut FieldReader<'_>) -> Result<NamedPartitions, RecordError> {
    let mut named = Vec::new();
    for _ in 0..input.count_of("topics", 6)? {
        let topic = input.text("topic")?;
        let count = input.count_of("partitions", 4)?;
        let partitions: Result<Vec<i32>, _> = (0..count).map(|_| input.i32("partition")).collect();
        named.push((topic, partitions?));
    }
    Ok(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_parsed_and_malformed_input_is_rejected() {
        let wire = [0, 1, 0, 0, 0, 2, 0, 1, b'a', 0, 2, b'b', b'c', 255, 255, 255, 255];
        assert_eq!(subscribed_topics(&wire), Some(vec!["a".into(), "bc".into()]));
        for length in 0..13 {
            assert_eq!(subscribed_topics(&wire[..length]), None, "cut at {length}");
        }
        assert_eq!(subscribed_topics(&[255, 255, 0, 0, 0, 0]), None, "negative version");
        assert_eq!(subscribed_topics(&[0, 0, 127, 255, 255, 255]), None, "count beyond the bytes");
    }

    #[test]
    fn all_of_a_subscription_is_read() {
        let topics = [0, 0, 0, 1, 0, 1, b'a'];
        let owned = [0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 5];
        let parts: [&[u8]; 6] =
            [&[0, 3], &topics, &[0, 0, 0, 1, 9], &owned, &[0, 0, 0, 7], &[0, 1, b'r']];
        let wire = parts.concat();
        let expected = Subscription {
            version: 3,
            topics: vec!["a".into()],
            owned: vec![("a".into(), vec![3, 5])],
            rack_id: Some("r".into()),
        };
        assert_eq!(Subscription::read(&wire), Some(expected));
        for length in 0..wire.len() {
            assert_eq!(Subscription::read(&wire[..length]), None, "cut at {length}");
        }
    }

    #[test]
    fn assignments_are_read_as_they_were_written() {
        let partitions: NamedPartitions = vec![("a".into(), vec![0, 2]), ("b".into(), vec![])];
        let wire = write_assignment(1, &partitions);
        let read = |wire: &[u8]| {
            let Assignment { partitions, has_user_data } = Assignment::read(wire);
            (partitions, has_user_data)
        };
        assert_eq!(read(&wire), (partitions.clone(), false));
        assert_eq!(read(&wire[..wire.len() - 10]), (NamedPartitions::new(), false));
        let with_user_data = [&wire[..wire.len() - 4], &[0, 0, 0, 1, 9]].concat();
        assert_eq!(read(&with_user_data), (partitions, true));
    }
}
