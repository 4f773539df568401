//! Builds and parses object names: Aiven's for segments, and Ottla's for segment lists and pages.
//!
//! Names are relative to the store's prefix, which the store adds. Invariant: every name contains the topic
//! id, so no two topics or clusters share a name.

use std::fmt;

use ottla_protocol::model::{Offset, PartitionId, Uuid, kafka_uuid_text, parse_kafka_uuid};

/// The prefix of the objects that only Ottla uses.
pub const OTTLA_PREFIX: &str = "ottla/";
/// The length of an id from `kafka_uuid_text`.
const ID_CHARS: usize = 22;
const LIST: &str = "list-";
const PAGE: &str = "page-";

/// The objects of one segment, in the order in which they are written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ObjectKind {
    /// Record batches.
    Log,
    /// All indexes, one after the other.
    Indexes,
    /// Describes the other two objects. The segment is complete once it exists.
    Manifest,
}

impl ObjectKind {
    pub const ALL: [Self; 3] = [Self::Log, Self::Indexes, Self::Manifest];

    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::Indexes => ".indexes",
            Self::Manifest => ".rsm-manifest",
        }
    }
}

/// Identifies a segment list. Generations are unique, and a partition's newest list is the current one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ListId {
    pub generation: u64,
    pub id: Uuid,
}

/// The prefix of a topic's objects that Aiven's plugin knows: `TOPIC-TOPICID/`.
#[must_use]
pub fn topic_prefix(topic: &str, topic_id: Uuid) -> String {
    format!("{topic}-{}/", kafka_uuid_text(topic_id))
}

/// The directory of a partition's segments: `TOPIC-TOPICID/PARTITION/`.
#[must_use]
pub fn segments_dir(topic: &str, topic_id: Uuid, partition: PartitionId) -> String {
    format!("{topic}-{}/{partition}/", kafka_uuid_text(topic_id))
}

/// The name of one object of the segment `id` in a partition's directory.
#[must_use]
pub fn segment(dir: &str, base: Offset, id: Uuid, kind: ObjectKind) -> String {
    format!("{dir}{:020}-{}{}", base.get(), kafka_uuid_text(id), kind.suffix())
}

/// The directory of a topic's objects that only Ottla uses: `ottla/TOPICID/`.
#[must_use]
pub fn topic_lists_dir(topic_id: Uuid) -> String {
    format!("{OTTLA_PREFIX}{}/", kafka_uuid_text(topic_id))
}

/// The directory of a partition's segment lists: `ottla/TOPICID/PARTITION/`.
#[must_use]
pub fn lists_dir(topic_id: Uuid, partition: PartitionId) -> String {
    format!("{OTTLA_PREFIX}{}/{partition}/", kafka_uuid_text(topic_id))
}

/// The name prefix of a partition's segment lists. The last name in order is the newest.
#[must_use]
pub fn lists_prefix(topic_id: Uuid, partition: PartitionId) -> String {
    format!("{}{LIST}", lists_dir(topic_id, partition))
}

#[must_use]
pub fn list(topic_id: Uuid, partition: PartitionId, list: ListId) -> String {
    let prefix = lists_prefix(topic_id, partition);
    format!("{prefix}{:020}-{}", list.generation, kafka_uuid_text(list.id))
}

#[must_use]
pub fn page(topic_id: Uuid, partition: PartitionId, page: Uuid) -> String {
    format!("{}{PAGE}{}", lists_dir(topic_id, partition), kafka_uuid_text(page))
}

/// The parsed name of a segment object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentName {
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: PartitionId,
    pub base: Offset,
    pub id: Uuid,
    pub kind: ObjectKind,
}

impl SegmentName {
    /// Parses exactly the names that [`segment`] produces.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (dir, rest) = name.split_once('/')?;
        let (partition, file) = rest.split_once('/')?;
        let (topic, topic_id) = split_id(dir)?;
        let kind = ObjectKind::ALL.into_iter().find(|kind| file.ends_with(kind.suffix()))?;
        let (base, id) = split_id(file.strip_suffix(kind.suffix())?)?;
        let found = Self {
            topic: topic.to_owned(),
            topic_id,
            partition: PartitionId(partition.parse().ok()?),
            base: Offset(base.parse().ok()?),
            id,
            kind,
        };
        // Another spelling of the same numbers is a different object.
        (!topic.is_empty() && found.to_string() == name).then_some(found)
    }

    /// The object's directory.
    #[must_use]
    pub fn dir(&self) -> String {
        segments_dir(&self.topic, self.topic_id, self.partition)
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&segment(&self.dir(), self.base, self.id, self.kind))
    }
}

/// The parsed name of a segment list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListName {
    pub topic_id: Uuid,
    pub partition: PartitionId,
    pub list: ListId,
}

impl ListName {
    /// Parses exactly the names that [`list`] produces.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (topic, rest) = name.strip_prefix(OTTLA_PREFIX)?.split_once('/')?;
        let (partition, file) = rest.split_once('/')?;
        let (generation, id) = split_id(file.strip_prefix(LIST)?)?;
        let found = Self {
            topic_id: parse_kafka_uuid(topic)?,
            partition: PartitionId(partition.parse().ok()?),
            list: ListId { generation: generation.parse().ok()?, id },
        };
        (list(found.topic_id, found.partition, found.list) == name).then_some(found)
    }
}

/// Splits text of the form STEM-ID.
fn split_id(text: &str) -> Option<(&str, Uuid)> {
    let at = text.len().checked_sub(ID_CHARS)?;
    let (stem, id) = (text.get(..at)?, text.get(at..)?);
    Some((stem.strip_suffix('-')?, parse_kafka_uuid(id)?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_are_those_of_the_plugin() {
        let dir = segments_dir("topic", Uuid::from_u128(1), PartitionId(7));
        let name = segment(&dir, Offset(1234), Uuid::nil(), ObjectKind::Manifest);
        let expected = "topic-AAAAAAAAAAAAAAAAAAAAAQ/7/00000000000000001234-AAAAAAAAAAAAAAAAAAAAAA";
        assert_eq!(name, format!("{expected}.rsm-manifest"));
        assert!(name.starts_with(&topic_prefix("topic", Uuid::from_u128(1))));
        for strange in [
            format!("{expected}.txt"),
            format!("{expected}.log").replace("/7/", "/+7/"),
            format!("{expected}.log").replace("0001234", "1234"),
            format!("{expected}.log").replace("topic", ""),
            "ottla/x/y/z.log".to_owned(),
        ] {
            assert_eq!(SegmentName::parse(&strange), None, "{strange}");
        }
    }

    proptest! {
        #[test]
        fn names_round_trip(
            topic in "[a-zA-Z0-9._-]{1,20}", topic_id: u128, partition in 0i32.., base in 0i64..,
            id: u128, generation: u64, kind in 0usize..3,
        ) {
            let (topic_id, id, partition) = (Uuid::from_u128(topic_id), Uuid::from_u128(id), PartitionId(partition));
            let kind = ObjectKind::ALL[kind];
            let named = SegmentName { topic, topic_id, partition, base: Offset(base), id, kind };
            prop_assert_eq!(SegmentName::parse(&named.to_string()), Some(named));
            let list = ListId { generation, id };
            let name = super::list(topic_id, partition, list);
            prop_assert!(name.starts_with(&topic_lists_dir(topic_id)));
            prop_assert_eq!(ListName::parse(&name), Some(ListName { topic_id, partition, list }));
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in "(ottla/)?.{0,30}(/.{0,5})?(/list-)?.{0,50}(\\.log)?") {
            let _ = (SegmentName::parse(&text), ListName::parse(&text));
        }
    }
}
