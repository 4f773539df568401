//! ConsumerGroupDescribe, and the validation of OffsetCommit and OffsetFetch for consumer groups.
//!
//! The broker does the authorization; this module hides no group.

use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;

use super::classic_members::with_topic_names;
use super::heartbeat::preferred_assignor;
use super::{ConsumerGroup, ConsumerMember, TopicIdPartition};
use crate::group::reply::{
    DescribedConsumer, DescribedConsumerGroup, DescribedPartitions, GroupError, ListedGroup,
};
use crate::group::request::{CommitTopic, FetchOffsetsRequest, MissingGroup, OffsetCommitRequest};
use crate::group::settings::ConsumerSettings;
use crate::metadata::MetadataImage;

/// The name of this group type in filters and responses.
pub(crate) const CONSUMER: &str = "consumer";

impl ConsumerGroup {
    pub(crate) fn listed(&self) -> ListedGroup {
        ListedGroup {
            group_id: Arc::clone(&self.id),
            protocol_type: CONSUMER.into(),
            state: self.state().name(),
            kind: CONSUMER,
        }
    }

    pub(crate) fn describe(
        &self,
        settings: &ConsumerSettings,
        image: &MetadataImage,
    ) -> DescribedConsumerGroup {
        let partitions = |entry: &mut dyn Iterator<Item = TopicIdPartition>| {
            let mut topics = Vec::new();
            for (name, partitions) in with_topic_names(entry, image) {
                let id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
                topics.push(DescribedPartitions { id, name, partitions });
            }
            topics
        };
        let member = |(id, entry): (&Arc<str>, &ConsumerMember)| DescribedConsumer {
            member_id: Arc::clone(id),
            member_epoch: entry.current.epoch,
            metadata: entry.metadata.clone(),
            assigned: partitions(
                &mut entry.owned_partitions().collect::<super::Partitions>().into_iter(),
            ),
            target: partitions(&mut self.targets.get(id).into_iter().flatten().copied()),
        };
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target.epoch,
            assignor: preferred_assignor(self.members.values(), settings),
            members: self.members.iter().map(member).collect(),
        }
    }

    /// Checks that the request may commit offsets (`ConsumerGroup.validateOffsetCommit`).
    pub(crate) fn check_commit(
        &self,
        request: &OffsetCommitRequest,
        image: &MetadataImage,
    ) -> Result<(), GroupError> {
        if request.generation < 0 && self.members.is_empty() {
            // Consumers without membership, and administrators.
            return Ok(());
        }
        if PlantedBug::CommitOfRemovedMember.is_active()
            && !self.members.contains_key(&request.member_id)
        {
            return Ok(());
        }
        let member = self.members.get(&request.member_id).ok_or(GroupError::UnknownMemberId)?;
        // Consumer protocol members must use a request version that supports the protocol's errors.
        if !member.is_classic() && request.missing_group == MissingGroup::IllegalGeneration {
            return Err(GroupError::UnsupportedVersion);
        }
        member.check_commit_epoch(request, image)
    }

    /// Validates a transactional commit. Clients send member ids since KIP-447, and know member epochs since
    /// KIP-1319.
    pub(crate) fn check_transactional_commit(
        &self,
        request: &OffsetCommitRequest,
        image: &MetadataImage,
    ) -> Result<(), GroupError> {
        let without_members = request.generation < 0 && self.members.is_empty();
        if without_members || !request.has_member_identity() {
            return Ok(());
        }
        let member = self.members.get(&request.member_id).ok_or(GroupError::UnknownMemberId)?;
        let checked = member.check_commit_epoch(request, image);
        checked.map_err(|error| match request.missing_group {
            MissingGroup::GroupIdNotFound => error,
            MissingGroup::IllegalGeneration => GroupError::IllegalGeneration,
        })
    }

    /// Validates OffsetFetch. A request without a member id is always allowed.
    pub(crate) fn check_fetch(&self, request: &FetchOffsetsRequest) -> Result<(), GroupError> {
        let (id, epoch) = match &request.member {
            Some((id, epoch)) => (id, *epoch),
            None => return Ok(()),
        };
        let member = self.members.get(id).ok_or(GroupError::UnknownMemberId)?;
        member.check_current_epoch(epoch)
    }
}

impl ConsumerMember {
    /// Accepts a commit that was in flight during an epoch bump, if the member has owned all its partitions
    /// since the commit's epoch (KIP-1251).
    fn check_commit_epoch(
        &self,
        request: &OffsetCommitRequest,
        image: &MetadataImage,
    ) -> Result<(), GroupError> {
        let epoch = request.generation;
        let was_owned = |topic: &CommitTopic| {
            let known = image.topic(&topic.topic).map(|topic| topic.id);
            let id = Some(topic.topic_id).filter(|id| !id.is_nil()).or(known).unwrap_or_default();
            let since = |partition| {
                let entry = TopicIdPartition { topic: id, partition };
                self.current.assigned.get(&entry).or_else(|| self.current.revoking.get(&entry))
            };
            topic
                .partitions
                .iter()
                .all(|entry| since(entry.partition).is_some_and(|at| *at <= epoch))
        };
        let is_late = (1..self.current.epoch).contains(&epoch);
        if is_late && request.topics.iter().all(was_owned) {
            return Ok(());
        }
        self.check_current_epoch(epoch)
    }

    fn check_current_epoch(&self, epoch: i32) -> Result<(), GroupError> {
        match epoch == self.current.epoch {
            true => Ok(()),
            false if self.is_classic() => Err(GroupError::IllegalGeneration),
            false => Err(GroupError::StaleMemberEpoch),
        }
    }
}
