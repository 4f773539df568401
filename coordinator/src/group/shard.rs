//! The group coordinator's shard: the groups of one partition of `__consumer_offsets`.
//!
//! Holds the groups, their offsets and their timers, and provides the entry points `step` and `replay`. It
//! never appends or sends.
//!
//! Invariant: apart from waiting requests and timers, `replay` rebuilds the state that `step` had when it
//! wrote the records.

use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Now, Uuid};

use super::classic::{ClassicGroup, GroupState, StepContext};
use super::consumer::{ConsumerChange, ConsumerGroup, ConsumerGroupState};
use super::effects::{Action, Effects};
use super::events;
use super::expiry::{GroupRetention, expire_offsets};
use super::kind::{Group, GroupKind, Groups, Subscribed};
use super::mirrored::{self, LastCopies};
use super::offsets::{CommittedOffset, Committer, ConsumedTopic, Offsets};
use super::oversized::OversizedGroups;
use super::queries::describe_missing;
use super::rebalance_counters::RebalanceCounters;
use super::record::{GroupValue, OffsetValue, RecordError, group_record};
use super::record_key::RecordKey;
use super::reply::{
    DeletedGroup, DescribedGroup, FetchedTopic, GroupError, JoinReply, LeftMember, Reply, SyncReply,
};
use super::request::{
    DeleteOffsetsRequest, DeletedTopic, Event, FetchOffsetsRequest, HeartbeatRequest, Input,
    JoinRequest, LeaveRequest, ListGroupsRequest, OffsetCommitRequest, SyncRequest,
};
use super::settings::GroupSettings;
use super::share::{ShareChange, ShareGroup};
use super::streams::{StreamsChange, StreamsGroup, StreamsGroupState};
use super::timers::{TimerKey, TimerKind, Timers};
use crate::metadata::MetadataImage;
use crate::shard::{
    MemoryDemand, Producer, ReplayRecord, ReplyToken, Shard, TransactionMarker, TransactionResult,
};

/// The groups of one partition. See [`crate::shard`] for the runtime's guarantees.
#[derive(Clone, Debug)]
pub struct GroupShard {
    settings: GroupSettings,
    groups: Groups,
    /// The metadata image of the last event.
    image: Arc<MetadataImage>,
    offsets: Offsets,
    timers: Timers,
    /// `None` while records are replayed.
    next_cleanup: Option<MonoTime>,
    rebalances: Arc<RebalanceCounters>,
    oversized: OversizedGroups,
}

impl Shard for GroupShard {
    type Input = Event;
    type Reply = Reply;
    type Action = Action;
    type DecodeError = RecordError;

    fn replay(&mut self, record: ReplayRecord<'_>) -> Result<(), RecordError> {
        match (RecordKey::decode(record.key)?, record.value) {
            (RecordKey::Offset { group, topic, partition }, Some(value)) => {
                let value = OffsetValue::decode(value)?;
                self.ensure_group(&group);
                match record.transaction {
                    None => self.offsets.put(&group, &topic, partition, value),
                    Some(producer) => {
                        self.offsets.put_pending(producer.id, (&group, &topic, partition), value);
                    }
                }
            }
            (RecordKey::Offset { group, topic, partition }, None) => {
                self.offsets.remove(&group, &topic, partition);
            }
            (RecordKey::Group { group }, Some(value)) => {
                let value = GroupValue::decode(value)?;
                self.groups.insert(&group, ClassicGroup::from_value(Arc::clone(&group), value));
            }
            (RecordKey::Group { group }, None) => {
                self.groups.remove_kind::<ClassicGroup>(&group);
                self.ensure_group_for_offsets(&group);
            }
            (RecordKey::Consumer { group, key }, value) => {
                self.replay_consumer_change(&group, ConsumerChange::decode(key, value)?);
            }
            (RecordKey::Share { group, key }, value) => {
                self.replay_share_change(&group, ShareChange::decode(key, value)?);
            }
            (RecordKey::Streams { group, key }, value) => {
                self.replay_streams(&group, StreamsChange::decode(key, value)?);
            }
            (RecordKey::Other { key_type }, _) => {
                tracing::debug!(key_type, "skipped a record of another group protocol");
            }
        }
        Ok(())
    }

    fn replay_marker(&mut self, marker: TransactionMarker) {
        let producer = marker.producer.id;
        match marker.result {
            TransactionResult::Commit => self.offsets.commit_transaction(producer),
            TransactionResult::Abort => self.offsets.abort_transaction(producer),
        }
    }

    fn finish_load(&mut self, now: Now) -> Effects {
        let mut effects = Effects::default();
        self.next_cleanup = Some(now.mono.plus(self.settings.retention_check_interval));
        let Self { settings, image, groups, timers, rebalances, oversized, .. } = self;
        let effects_of = &mut effects;
        let mut ctx = StepContext {
            now,
            settings,
            image,
            timers,
            effects: effects_of,
            rebalances,
            oversized,
        };
        groups.iter_mut().for_each(|(_, group)| group.resume(&mut ctx));
        groups.measure(now.mono);
        effects
    }

    fn unload(mut self) -> Effects {
        let mut effects = Effects::default();
        for (_, group) in self.groups.iter_mut() {
            group.unload(&mut effects);
        }
        effects
    }

    fn deadline(&self) -> Option<MonoTime> {
        let cleanup = self.next_cleanup.filter(|_| !self.groups.is_empty());
        match (self.timers.next(), cleanup) {
            (Some(timer), Some(cleanup)) => Some(timer.min(cleanup)),
            (timer, cleanup) => timer.or(cleanup),
        }
    }

    fn step(&mut self, now: Now, event: Event) -> Effects {
        let input = self.unpack(event);
        let mut effects = Effects::default();
        self.fire_timers(now, &mut effects);
        match input {
            Input::Join(token, request) => self.on_join(now, token, &request, &mut effects),
            Input::Sync(token, request) => self.on_sync(now, token, &request, &mut effects),
            Input::Heartbeat(token, request) => {
                let result = self.on_heartbeat(now, &request, &mut effects);
                effects.reply(token, Reply::Heartbeat(result));
            }
            Input::Leave(token, request) => {
                let results = self.on_leave(now, &request, &mut effects);
                effects.reply(token, Reply::Leave(results));
            }
            Input::CommitOffsets(token, request) => {
                let result = self.on_commit(now, &request, &mut effects);
                effects.reply(token, Reply::CommitOffsets(result));
            }
            Input::CommitInTransaction(token, producer, request) => {
                let result = self.on_transactional_commit(now, producer, &request, &mut effects);
                effects.reply(token, Reply::CommitOffsets(result));
            }
            Input::RestoreOffsets(token, request) => {
                self.on_restore(now, token, request, &mut effects);
            }
            Input::MirrorOffsets(token, request, generations) => {
                let result = self.on_mirror(now, request, &generations, &mut effects);
                effects.reply(token, Reply::CommitOffsets(result));
            }
            Input::FetchOffsets(token, request) => {
                effects.reply(token, Reply::FetchOffsets(self.on_fetch(&request)));
            }
            Input::DeleteOffsets(token, request) => {
                let result = self.on_delete_offsets(&request, &mut effects);
                effects.reply(token, Reply::DeleteOffsets(result));
            }
            Input::ListGroups(token, request) => effects.reply(token, self.list(&request)),
            Input::DescribeGroups(token, ids) => {
                let described = ids.into_iter().map(|id| self.describe_classic(id)).collect();
                effects.reply(token, Reply::DescribeGroups(described));
            }
            Input::DeleteGroups(token, ids) => {
                let deleted =
                    ids.into_iter().map(|id| self.on_delete(now, id, &mut effects)).collect();
                effects.reply(token, Reply::DeleteGroups(deleted));
            }
            Input::ConsumerHeartbeat(token, request) => {
                let result = self.on_consumer_heartbeat(now, &request, &mut effects);
                effects.reply(token, Reply::ConsumerHeartbeat(result));
            }
            Input::DescribeConsumerGroups(token, ids) => {
                let described = ids.iter().map(|id| self.describe_consumers(id)).collect();
                effects.reply(token, Reply::DescribeConsumerGroups(described));
            }
            Input::Share(input) => self.on_share(now, input, &mut effects),
            Input::StreamsHeartbeat(token, request) => {
                let result = self.on_streams_heartbeat(now, &request, &mut effects);
                effects.reply(token, Reply::StreamsHeartbeat(result.map(Box::new)));
            }
            Input::DescribeStreamsGroups(token, ids) => {
                let described = ids.iter().map(|id| self.describe_streams(id)).collect();
                effects.reply(token, Reply::DescribeStreamsGroups(described));
            }
            Input::TopicsDeleted(topics) => self.on_topics_deleted(now, &topics, &mut effects),
        }
        self.groups.measure(now.mono);
        effects
    }

    fn tick(&mut self, now: Now) -> Effects {
        let mut effects = Effects::default();
        self.fire_timers(now, &mut effects);
        self.groups.measure(now.mono);
        effects
    }

    fn memory_bytes(&self) -> usize {
        self.groups.memory_bytes() + self.offsets.memory_bytes() + self.timers.memory_bytes()
    }

    fn memory_demand(&self, event: &Event) -> MemoryDemand {
        self.demand_of(&event.input)
    }

    // Stale offsets would make a consumer reprocess records.
    fn needs_leader_check(event: &Event) -> bool {
        matches!(event.input, Input::FetchOffsets(..))
    }
}

impl GroupShard {
    /// A shard without groups.
    #[must_use]
    pub fn new(settings: GroupSettings) -> Self {
        Self {
            settings,
            groups: Groups::default(),
            image: Arc::default(),
            offsets: Offsets::default(),
            timers: Timers::default(),
            next_cleanup: None,
            rebalances: Arc::default(),
            oversized: OversizedGroups::default(),
        }
    }

    /// Sets the counters for rebalances.
    #[must_use]
    pub fn with_counters(self, rebalances: Arc<RebalanceCounters>) -> Self {
        Self { rebalances, ..self }
    }

    /// Sets the initial metadata image, needed because sessions start before the first event.
    #[must_use]
    pub fn with_image(self, image: Arc<MetadataImage>) -> Self {
        Self { image, ..self }
    }

    /// Keeps the event's image and settings, which later timers use too, and counts a member's growth.
    fn unpack(&mut self, Event { image, settings, input }: Event) -> Input {
        self.image = image;
        if let Some(settings) = settings {
            self.settings.update(settings);
        }
        if let Some((id, bytes)) = self.member_growth(&input) {
            self.groups.expect_growth(id, bytes);
        }
        input
    }

    fn list(&self, request: &ListGroupsRequest) -> Reply {
        let all = self.groups.iter().map(|(_, group)| group.listed());
        Reply::ListGroups(all.filter(|group| request.matches(group)).collect())
    }

    fn describe_classic(&self, id: Arc<str>) -> DescribedGroup {
        match self.groups.get::<ClassicGroup>(&id) {
            Some(group) => group.describe(),
            None => {
                let is_other_kind = self.groups.contains(&id);
                describe_missing(id, is_other_kind)
            }
        }
    }

    /// Settings that changed apply from the next decision on.
    pub fn set_settings(&mut self, settings: GroupSettings) {
        self.settings = settings;
    }

    /// How many groups of the consumer protocol are in a state, for metrics.
    #[must_use]
    pub fn count_consumers_in(&self, state: ConsumerGroupState) -> usize {
        self.groups.of_kind::<ConsumerGroup>().filter(|group| group.state() == state).count()
    }

    /// How many streams groups are in a state, for metrics.
    #[must_use]
    pub fn count_streams_in(&self, state: StreamsGroupState) -> usize {
        self.groups.of_kind::<StreamsGroup>().filter(|group| group.state() == state).count()
    }

    /// How many classic groups are in a state, for metrics.
    #[must_use]
    pub fn count_in(&self, state: GroupState) -> usize {
        self.groups.of_kind::<ClassicGroup>().filter(|group| group.state == state).count()
    }

    /// Every group with how many members it has, for metrics.
    pub fn sizes(&self) -> impl Iterator<Item = (&str, usize)> {
        self.groups.iter().map(|(id, group)| (&**id, group.member_count()))
    }

    #[must_use]
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// The number of members of each group, and how many it may have.
    pub fn sizes_and_limits(&self) -> impl Iterator<Item = (usize, usize)> {
        self.groups.iter().map(|(_, group)| {
            let max = match group {
                Group::Classic(_) => self.settings.max_size,
                Group::Consumer(_) => self.settings.consumer.max_size,
                Group::Share(_) => self.settings.share.max_size,
                Group::Streams(_) => self.settings.streams.max_size,
            };
            (group.member_count(), max)
        })
    }

    /// Every committed offset.
    pub fn committed(&self) -> impl Iterator<Item = (&str, &str, i32, &CommittedOffset)> {
        self.offsets.groups().flat_map(|(group, topics)| {
            topics.iter().flat_map(move |(topic, partitions)| {
                partitions
                    .iter()
                    .map(move |(partition, offset)| (&**group, &**topic, *partition, &**offset))
            })
        })
    }

    /// Each group's topics, for metrics. Share groups commit no offsets, and are omitted.
    #[must_use]
    pub fn consumed_topics(&self) -> Vec<ConsumedTopic> {
        let mut all = Vec::new();
        for (id, group) in self.groups.iter() {
            let mut add =
                |topic, offsets| all.push(ConsumedTopic { group: Arc::clone(id), topic, offsets });
            let mut subscribed = match group.subscribed() {
                Subscribed::Topics(topics) if group.member_count() > 0 => topics,
                _ => std::collections::BTreeSet::new(),
            };
            for (topic, partitions) in self.offsets.for_group(id).into_iter().flatten() {
                subscribed.remove(&**topic);
                let offsets = partitions.iter().map(|(index, one)| (*index, one.value.offset));
                add(Arc::clone(topic), offsets.collect());
            }
            subscribed.into_iter().for_each(|topic| add(topic.into(), Box::default()));
        }
        all.shrink_to_fit();
        all
    }

    /// Checks the invariants. Scans all state, so use it only in tests and debug builds.
    ///
    /// # Errors
    /// A description of the violation, with the group id.
    pub fn validate(&self) -> Result<(), String> {
        for (_, group) in self.groups.iter() {
            group.validate(&self.timers)?;
        }
        if !self.offsets.is_counted() {
            return Err("the memory of the offsets is miscounted".to_owned());
        }
        match self.offsets.groups().find(|(id, _)| !self.groups.contains(id)) {
            Some((id, _)) => Err(format!("offsets of group {id}, which does not exist")),
            None => Ok(()),
        }
    }

    fn on_join(
        &mut self,
        now: Now,
        token: ReplyToken,
        request: &JoinRequest,
        effects: &mut Effects,
    ) {
        if let Err(error) = request.check(&self.settings) {
            let rejected = JoinReply::rejected(Arc::clone(&request.member_id), error);
            effects.reply(token, Reply::Join(rejected));
            return;
        }
        if self.classic_join(now, token, request, effects).is_some() {
            return;
        }
        if !self.groups.contains(&request.group_id) {
            if !request.member_id.is_empty() {
                let rejected = JoinReply::rejected(
                    Arc::clone(&request.member_id),
                    GroupError::UnknownMemberId,
                );
                effects.reply(token, Reply::Join(rejected));
                return;
            }
            let group = ClassicGroup::new(Arc::clone(&request.group_id), Some(now.wall));
            // Written at once, so that the empty group still exists after a restart (KAFKA-2720).
            effects.records.push(group_record(&group.id, &group.to_value()));
            self.groups.insert(&request.group_id, group);
        }
        match self.group_ctx::<ClassicGroup>(now, &request.group_id, effects) {
            Some((group, mut ctx)) => group.on_join(&mut ctx, token, request),
            None => {
                // A client with a member id belonged to an earlier group of this name.
                let group = self.groups.any(&request.group_id);
                let rejected = match group.is_some_and(|group| group.member_count() == 0) {
                    true => {
                        let member_id = Arc::clone(&request.member_id);
                        JoinReply::rejected(member_id, GroupError::UnknownMemberId)
                    }
                    false => JoinReply::rejected("".into(), GroupError::InconsistentGroupProtocol),
                };
                effects.reply(token, Reply::Join(rejected));
            }
        }
    }

    fn on_sync(
        &mut self,
        now: Now,
        token: ReplyToken,
        request: &SyncRequest,
        effects: &mut Effects,
    ) {
        if let Some(reply) = self.classic_sync(now, request, effects) {
            effects.reply(token, Reply::Sync(reply));
            return;
        }
        match self.group_ctx::<ClassicGroup>(now, &request.group_id, effects) {
            Some((group, mut ctx)) => group.on_sync(&mut ctx, token, request),
            None => {
                let rejected = SyncReply::rejected(GroupError::UnknownMemberId);
                effects.reply(token, Reply::Sync(rejected));
            }
        }
    }

    fn on_heartbeat(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
        effects: &mut Effects,
    ) -> Result<(), GroupError> {
        if let Some(result) = self.classic_heartbeat(now, request, effects) {
            return result;
        }
        let (group, mut ctx) = self
            .group_ctx::<ClassicGroup>(now, &request.group_id, effects)
            .ok_or(GroupError::UnknownMemberId)?;
        group.on_heartbeat(&mut ctx, request)
    }

    fn on_leave(
        &mut self,
        now: Now,
        request: &LeaveRequest,
        effects: &mut Effects,
    ) -> Vec<LeftMember> {
        if let Some(results) = self.classic_leave(now, request, effects) {
            return results;
        }
        if let Some((group, mut ctx)) =
            self.group_ctx::<ClassicGroup>(now, &request.group_id, effects)
        {
            return group.on_leave(&mut ctx, &request.members);
        }
        let unknown = |member: &super::request::LeavingMember| LeftMember {
            member_id: Arc::clone(&member.member_id),
            instance_id: member.instance_id.clone(),
            error: Some(GroupError::UnknownMemberId),
        };
        request.members.iter().map(unknown).collect()
    }

    fn on_commit(
        &mut self,
        now: Now,
        request: &OffsetCommitRequest,
        effects: &mut Effects,
    ) -> Result<Vec<super::reply::TopicOutcome>, GroupError> {
        match self.any_group_ctx(now, &request.group_id, effects) {
            Some((group, mut ctx)) => group.on_commit(&mut ctx, request)?,
            None => request.check_without_group()?,
        }
        let max = self.settings.offset_metadata_max;
        let outcomes = self.offsets.commit(
            now,
            max,
            Committer::Client(&self.image),
            request,
            &mut effects.records,
        );
        if self.offsets.for_group(&request.group_id).is_some() {
            self.ensure_group(&request.group_id);
        }
        Ok(outcomes)
    }

    fn on_restore(
        &mut self,
        now: Now,
        token: ReplyToken,
        mut request: OffsetCommitRequest,
        effects: &mut Effects,
    ) {
        let id = Arc::clone(&request.group_id);
        for topic in &mut request.topics {
            let name = &topic.topic;
            topic.partitions.retain(|entry| self.offsets.get(&id, name, entry.partition).is_none());
        }
        let max = self.settings.offset_metadata_max;
        let outcomes = self.offsets.commit(
            now,
            max,
            Committer::Client(&self.image),
            &request,
            &mut effects.records,
        );
        self.ensure_group_for_offsets(&id);
        effects.reply(token, Reply::CommitOffsets(Ok(outcomes)));
    }

    fn on_mirror(
        &mut self,
        now: Now,
        mut request: OffsetCommitRequest,
        generations: &[u64],
        effects: &mut Effects,
    ) -> Result<Vec<super::reply::TopicOutcome>, GroupError> {
        mirrored::retain_allowed(&mut request, generations, &self.image, &self.offsets)?;
        let mut is_complete = true;
        if let Some(group) = self.groups.any(&request.group_id) {
            // The offsets that an operator could delete are not in use.
            group.check_delete_offsets()?;
            if group.member_count() > 0 {
                let subscribed = group.subscribed();
                is_complete = mirrored::retain_unused(
                    &mut request,
                    |topic| subscribed.contains(topic),
                    &self.offsets,
                );
            }
        }
        let max = self.settings.offset_metadata_max;
        let outcomes =
            self.offsets.commit(now, max, Committer::Mirror, &request, &mut effects.records);
        self.ensure_group_for_offsets(&request.group_id);
        let has_error =
            outcomes.iter().flat_map(|topic| &topic.partitions).any(|one| one.error.is_some());
        if is_complete || has_error { Ok(outcomes) } else { Err(GroupError::NonEmptyGroup) }
    }

    fn on_transactional_commit(
        &mut self,
        now: Now,
        producer: Producer,
        request: &OffsetCommitRequest,
        effects: &mut Effects,
    ) -> Result<Vec<super::reply::TopicOutcome>, GroupError> {
        match self.groups.any(&request.group_id) {
            Some(group) => group.check_transactional_commit(request, &self.image)?,
            None => request.check_without_group()?,
        }
        let max = self.settings.offset_metadata_max;
        let producer = Committer::Transaction(&self.image, producer.id);
        let outcomes = self.offsets.commit(now, max, producer, request, &mut effects.records);
        if self.offsets.has_open_transaction(&request.group_id) {
            self.ensure_group(&request.group_id);
        }
        Ok(outcomes)
    }

    fn on_fetch(&self, request: &FetchOffsetsRequest) -> Result<Vec<FetchedTopic>, GroupError> {
        if let Some(group) = self.groups.any(&request.group_id) {
            group.check_fetch(request)?;
        }
        Ok(self.offsets.fetch(request))
    }

    fn on_delete_offsets(
        &mut self,
        request: &DeleteOffsetsRequest,
        effects: &mut Effects,
    ) -> Result<Vec<super::reply::TopicOutcome>, GroupError> {
        let (id, records) = (&request.group_id, &mut effects.records);
        let group = self.groups.any(id).ok_or(GroupError::GroupIdNotFound)?;
        group.check_delete_offsets()?;
        let subscribed = group.subscribed();
        let is_subscribed = |topic: &str| subscribed.contains(topic);
        Ok(self.offsets.delete(id, is_subscribed, &request.topics, records))
    }

    fn on_delete(&mut self, now: Now, group_id: Arc<str>, effects: &mut Effects) -> DeletedGroup {
        let group = self.groups.any(&group_id).ok_or(GroupError::GroupIdNotFound);
        let checked = group.and_then(|group| group.check_delete());
        if checked.is_ok() {
            for (topic, partition) in self.offsets.partitions(&group_id) {
                self.offsets.delete_offset(&group_id, &topic, partition, &mut effects.records);
            }
            self.drop_group(now, &group_id, effects);
            events::deleted(&group_id);
        }
        DeletedGroup { group_id, error: checked.err() }
    }

    fn on_topics_deleted(&mut self, now: Now, topics: &[DeletedTopic], effects: &mut Effects) {
        let ids: Vec<Uuid> = topics.iter().map(|topic| topic.id).collect();
        let Self { settings, image, timers, groups, rebalances, oversized, .. } = self;
        let mut ctx = StepContext { now, settings, image, timers, effects, rebalances, oversized };
        for group in groups.iter_mut().filter_map(|(_, group)| ShareGroup::downcast_mut(group)) {
            group.topics_deleted(&mut ctx, &ids);
        }
        for topic in topics {
            for group in self.offsets.groups_with(&topic.name) {
                for partition in self.offsets.partitions_of(&group, topic) {
                    self.offsets.delete_offset(
                        &group,
                        &topic.name,
                        partition,
                        &mut effects.records,
                    );
                }
            }
        }
    }

    fn fire_timers(&mut self, now: Now, effects: &mut Effects) {
        while let Some(TimerKey { group: id, kind }) = self.timers.pop_due(now.mono) {
            match self.groups.any(&id) {
                Some(Group::Classic(_)) => self.on_classic_deadline(now, &id, &kind, effects),
                Some(Group::Consumer(_)) => self.on_consumer_deadline(now, &id, &kind, effects),
                Some(Group::Share(_)) => self.on_share_deadline(now, &id, &kind, effects),
                Some(Group::Streams(_)) => self.on_streams_deadline(now, &id, &kind, effects),
                None => {}
            }
        }
        if self.next_cleanup.is_some_and(|at| at <= now.mono) {
            self.next_cleanup = Some(now.mono.plus(self.settings.retention_check_interval));
            self.expire(now, effects);
        }
    }

    fn on_classic_deadline(
        &mut self,
        now: Now,
        id: &Arc<str>,
        kind: &TimerKind,
        effects: &mut Effects,
    ) {
        let Some((group, mut ctx)) = self.group_ctx::<ClassicGroup>(now, id, effects) else {
            return;
        };
        match kind {
            TimerKind::Join => group.on_join_deadline(&mut ctx),
            TimerKind::Sync => group.on_sync_deadline(&mut ctx),
            TimerKind::Session(member) => group.on_session_deadline(&mut ctx, member),
            // Left over from the consumer group before a downgrade.
            TimerKind::Revocation(..) | TimerKind::ClassicJoin(_) | TimerKind::ClassicSync(_) => {}
        }
    }

    fn expire(&mut self, now: Now, effects: &mut Effects) {
        let retention = self.settings.offsets_retention;
        let copies = LastCopies::find(&self.image, &self.offsets);
        let mut expired = Vec::new();
        for (id, group) in self.groups.iter() {
            let owner = GroupRetention {
                id,
                since: group.retention_since(),
                subscribed: group.subscribed(),
                copies: &copies,
            };
            let (offsets, records) = (&mut self.offsets, &mut effects.records);
            let none_left = expire_offsets(&owner, offsets, now.wall, retention, records);
            if none_left && group.can_expire() {
                expired.push(Arc::clone(id));
            }
        }
        for group_id in expired {
            self.drop_group(now, &group_id, effects);
        }
    }

    /// Removes an empty group without offsets, with its records.
    fn drop_group(&mut self, now: Now, group_id: &Arc<str>, effects: &mut Effects) {
        if let Some((group, mut ctx)) = self.any_group_ctx(now, group_id, effects) {
            group.write_tombstones(&mut ctx);
        }
        self.groups.remove(group_id);
    }

    /// Creates a group that only holds offsets, for a consumer that commits without membership. Group records
    /// of any type that are replayed later replace it.
    fn ensure_group(&mut self, group_id: &Arc<str>) {
        if !self.groups.contains(group_id) {
            self.groups.insert(group_id, ClassicGroup::new(Arc::clone(group_id), None));
        }
    }

    /// Ensures that remaining offsets still have a group, after their group was removed or while it changes
    /// type.
    fn ensure_group_for_offsets(&mut self, id: &Arc<str>) {
        if self.offsets.for_group(id).is_some() {
            self.ensure_group(id);
        }
    }

    /// The group, if it is of this type, and the context for its step.
    fn group_ctx<'a, G: GroupKind>(
        &'a mut self,
        now: Now,
        group_id: &str,
        effects: &'a mut Effects,
    ) -> Option<(&'a mut G, StepContext<'a>)> {
        let (group, ctx) = self.any_group_ctx(now, group_id, effects)?;
        Some((G::downcast_mut(group)?, ctx))
    }

    fn any_group_ctx<'a>(
        &'a mut self,
        now: Now,
        group_id: &str,
        effects: &'a mut Effects,
    ) -> Option<(&'a mut Group, StepContext<'a>)> {
        let Self { settings, image, timers, groups, rebalances, oversized, .. } = self;
        let ctx = StepContext { now, settings, image, timers, effects, rebalances, oversized };
        Some((groups.any_mut(group_id)?, ctx))
    }
}

mod consumers;
mod demand;
mod shares;
mod streams;
#[cfg(test)]
mod tests;
