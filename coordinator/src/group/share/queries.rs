//! ListGroups and ShareGroupDescribe for share groups.
//!
//! The broker does the authorization; this module hides no group.

use std::sync::Arc;

use super::{ShareGroup, ShareMember};
use crate::group::consumer::with_topic_names;
use crate::group::reply::{
    DescribedPartitions, DescribedShareGroup, DescribedShareMember, ListedGroup,
};
use crate::metadata::MetadataImage;

/// The name of this group type in filters and responses.
const SHARE: &str = "share";

impl ShareGroup {
    /// Kafka's `ShareGroupState`.
    pub(crate) fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    pub(crate) fn listed(&self) -> ListedGroup {
        ListedGroup {
            group_id: Arc::clone(&self.id),
            protocol_type: SHARE.into(),
            state: self.state(),
            kind: SHARE,
        }
    }

    pub(crate) fn describe(&self, image: &MetadataImage) -> DescribedShareGroup {
        let member = |(id, entry): (&Arc<str>, &ShareMember)| {
            let topics =
                with_topic_names(&mut entry.current.assigned.iter().copied(), image).into_iter();
            let topics = topics.map(|(name, partitions)| {
                let id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
                DescribedPartitions { id, name, partitions }
            });
            DescribedShareMember {
                member_id: Arc::clone(id),
                member_epoch: entry.current.epoch,
                metadata: entry.metadata.clone(),
                assigned: topics.collect(),
            }
        };
        DescribedShareGroup {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target.epoch,
            members: self.members.iter().map(member).collect(),
        }
    }
}
