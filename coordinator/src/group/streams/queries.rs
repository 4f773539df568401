//! StreamsGroupDescribe, and the validation of OffsetCommit and OffsetFetch for streams groups.
//!
//! The broker does the authorization; this module hides no group.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{STREAMS, StreamsGroup};
use crate::group::model::streams_member::StreamsMember;
use crate::group::model::tasks::TaskId;
use crate::group::model::topology::{InternalTopic, Subtopology, Topology};
use crate::group::reply::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, GroupError, ListedGroup,
};
use crate::group::request::{CommitTopic, FetchOffsetsRequest, MissingGroup, OffsetCommitRequest};
use crate::group::settings::streams::StreamsSettings;
use crate::metadata::MetadataImage;

impl StreamsGroup {
    pub(crate) fn listed(&self) -> ListedGroup {
        ListedGroup {
            group_id: Arc::clone(&self.id),
            protocol_type: STREAMS.into(),
            state: self.state().name(),
            kind: STREAMS,
        }
    }

    pub(crate) fn describe(
        &self,
        settings: &StreamsSettings,
        image: &MetadataImage,
    ) -> DescribedStreamsGroup {
        let none = Topology::default();
        let topology = self.topology.as_deref().unwrap_or(&none);
        let member = |(id, entry): (&Arc<str>, &StreamsMember)| DescribedStreamsMember {
            member_id: Arc::clone(id),
            member_epoch: entry.current.epoch,
            metadata: entry.metadata.clone(),
            offsets: self.offsets.get(id).cloned().unwrap_or_default(),
            assigned: entry.current.assigned.to_assignment(),
            target: self.target_of(id),
        };
        let subtopology =
            |(id, entry): (&Arc<str>, &Subtopology)| self.describe_subtopology(id, entry);
        DescribedStreamsGroup {
            state: self.state(),
            epoch: self.epoch.epoch,
            target_epoch: self.target.epoch,
            assignor: settings.for_group(&self.id, image).assignor,
            topology_epoch: topology.epoch,
            subtopologies: topology.subtopologies.iter().map(subtopology).collect(),
            members: self.members.iter().map(member).collect(),
        }
    }

    fn describe_subtopology(&self, id: &Arc<str>, entry: &Subtopology) -> DescribedSubtopology {
        let ready =
            self.configured.as_ref().map(|(_, entry)| entry).filter(|entry| entry.is_ready());
        let topics = |topics: &[InternalTopic]| {
            let mut topics = topics.to_vec();
            for topic in &mut topics {
                let count = ready.and_then(|entry| entry.partitions.get(&topic.name));
                topic.partitions = count.copied().unwrap_or(topic.partitions);
            }
            topics.sort_by(|a, b| a.name.cmp(&b.name));
            topics
        };
        let sorted = |names: &[Arc<str>]| {
            let mut names = names.to_vec();
            names.sort();
            names
        };
        DescribedSubtopology {
            id: Arc::clone(id),
            source_topics: sorted(&entry.source_topics),
            repartition_sinks: sorted(&entry.repartition_sinks),
            repartition_sources: topics(&entry.repartition_sources),
            changelog_topics: topics(&entry.changelog_topics),
        }
    }

    /// The topics that the tasks read; empty if the group has no members.
    pub(crate) fn subscribed(&self) -> BTreeSet<&str> {
        let topology = self.topology.iter().filter(|_| !self.members.is_empty());
        let parts = topology.flat_map(|topology| topology.subtopologies.values());
        parts.flat_map(Subtopology::sources).map(|name| &**name).collect()
    }

    /// Checks that the request may commit offsets (`StreamsGroup.validateOffsetCommit`).
    pub(crate) fn check_commit(&self, request: &OffsetCommitRequest) -> Result<(), GroupError> {
        if request.generation < 0 && self.members.is_empty() {
            // Consumers without membership, and administrators.
            return Ok(());
        }
        let member = self.members.get(&request.member_id).ok_or(GroupError::UnknownMemberId)?;
        if request.missing_group == MissingGroup::IllegalGeneration {
            return Err(GroupError::UnsupportedVersion);
        }
        self.check_commit_epoch(member, request)
    }

    /// Validates a transactional commit, which may omit the member id.
    pub(crate) fn check_transactional_commit(
        &self,
        request: &OffsetCommitRequest,
    ) -> Result<(), GroupError> {
        let without_members = request.generation < 0 && self.members.is_empty();
        if without_members || !request.has_member_identity() {
            return Ok(());
        }
        let member = self.members.get(&request.member_id).ok_or(GroupError::UnknownMemberId)?;
        self.check_commit_epoch(member, request).map_err(|_| GroupError::IllegalGeneration)
    }

    /// Accepts a commit that was in flight during an epoch bump, if the member has owned the tasks since the
    /// commit's epoch.
    fn check_commit_epoch(
        &self,
        member: &StreamsMember,
        request: &OffsetCommitRequest,
    ) -> Result<(), GroupError> {
        let (given, known) = (request.generation, member.current.epoch);
        if given == known {
            return Ok(());
        }
        let was_owned = |topic: &CommitTopic| {
            let reader = self.topology.as_ref().and_then(|entry| entry.reader_of(&topic.topic));
            let since = |partition: i32| {
                let task = TaskId::new(reader?, partition);
                let current = &member.current;
                let held = current.assigned.active.get(&task);
                held.or_else(|| current.revoking.active.get(&task)).copied()
            };
            topic
                .partitions
                .iter()
                .all(|entry| since(entry.partition).is_some_and(|at| at <= given))
        };
        match given < known && request.topics.iter().all(was_owned) {
            true => Ok(()),
            false => Err(GroupError::StaleMemberEpoch),
        }
    }

    /// Validates OffsetFetch. A request without a member id is always allowed.
    pub(crate) fn check_fetch(&self, request: &FetchOffsetsRequest) -> Result<(), GroupError> {
        let Some((id, epoch)) = &request.member else { return Ok(()) };
        let member = self.members.get(id).ok_or(GroupError::UnknownMemberId)?;
        if *epoch == member.current.epoch { Ok(()) } else { Err(GroupError::StaleMemberEpoch) }
    }
}
