//! From one protocol to the other while consumers go on, and back.
//!
//! Owns: which groups may change their kind, and what the other kind is made of. Never: changes the table of
//! groups; the shard does. Members notice a rebalance and nothing else.

use std::sync::Arc;

use ottla_protocol::model::Timestamp;

use super::classic_members::{named, partitions_of};
use super::member::{ClassicSide, CurrentAssignment, MemberMetadata, MemberState};
use super::partitions::Partitions;
use super::policy::STREAMS_PROTOCOL;
use super::record::{Change, GroupEpoch, TargetEpoch};
use super::{ConsumerGroup, ConsumerMember, FIRST_EPOCH};
use crate::group::classic::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, GroupState, Member, Turn};
use crate::group::reply::{GroupError, JoinReply, Reply, SyncReply};
use crate::group::settings::GroupSettings;
use crate::group::subscription::{Assignment, Subscription, write_assignment};
use crate::metadata::MetadataImage;

/// Assignors that clients ship with. Their members need nothing but partitions, although an assignment may
/// have user data: librdkafka copies each member's own subscription data into it.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

impl ConsumerGroup {
    /// The group that a classic one becomes when the first consumer of the new protocol joins; `None` if it
    /// has to stay as it is. Who waits in the classic group is told to join again.
    pub(crate) fn from_classic(classic: &mut ClassicGroup, turn: &mut Turn<'_>) -> Option<Self> {
        let settings = &turn.settings.consumer;
        let protocol = classic.protocol_name.clone().or_else(|| classic.select_protocol())?;
        let may = settings.migration.upgrades()
            && classic.uses_consumer_protocol()
            && *protocol != *STREAMS_PROTOCOL
            && classic.members.len() <= settings.max_size;
        if !may {
            return None;
        }
        // With 0 members join.
        let epoch = classic.generation.max(FIRST_EPOCH);
        let members: Option<Vec<(Arc<str>, ConsumerMember)>> = classic
            .members
            .values()
            .map(|of| Some((Arc::clone(&of.id), upgraded(of, &protocol, epoch, turn.image)?)))
            .collect();
        let mut members = members?;
        let mut taken = Partitions::new();
        for (_, member) in &mut members {
            // A client's own strategy may have given one to two of them; the first keeps it.
            member.current.assigned.retain(|partition, _| taken.insert(*partition));
        }
        for member in classic.members.values_mut() {
            if let Some(token) = member.awaiting_join.take() {
                let id = Arc::clone(&member.id);
                let again = JoinReply::refused(id, GroupError::RebalanceInProgress);
                turn.effects.reply(token, Reply::Join(again));
            }
            if let Some(token) = member.awaiting_sync.take() {
                let again = SyncReply::refused(GroupError::RebalanceInProgress);
                turn.effects.reply(token, Reply::Sync(again));
            }
        }
        let mut group = Self::new(Arc::clone(&classic.id));
        for (id, of) in &members {
            group.change(turn, Change::Member(Arc::clone(id), Some(of.metadata.clone())));
        }
        group.change(turn, Change::Group(Some(GroupEpoch { epoch, metadata_hash: 0 })));
        for (id, of) in &members {
            let target: Partitions = of.current.assigned.keys().copied().collect();
            group.change(turn, Change::Target(Arc::clone(id), Some(target)));
        }
        let made = TargetEpoch { epoch, made_at: Timestamp(0) };
        group.change(turn, Change::TargetEpoch(Some(made)));
        for (id, of) in members {
            group.change(turn, Change::Current(id, Some(of.current)));
        }
        Some(group)
    }

    /// Whether everybody but these members speaks the classic protocol, and may go on in a classic group.
    pub(crate) fn is_classic_without(&self, ids: &[Arc<str>], of: &GroupSettings) -> bool {
        let mut rest = self.members.iter().filter(|(id, _)| !ids.contains(*id)).peekable();
        rest.peek().is_some()
            && self.members.len() - ids.len() <= of.max_size
            && of.consumer.migration.downgrades()
            && rest.all(|(_, member)| member.is_classic())
    }

    /// The classic group of everybody else. Its members have what they were to have.
    pub(crate) fn to_classic(&self, turn: &Turn<'_>, without: &[Arc<str>]) -> ClassicGroup {
        let mut group = ClassicGroup::new(Arc::clone(&self.id), Some(turn.now.wall));
        group.generation = self.epoch;
        group.protocol_type = Some(CONSUMER_PROTOCOL_TYPE.into());
        for (id, member) in self.members.iter().filter(|(id, _)| !without.contains(*id)) {
            let Some(classic) = &member.metadata.classic else { continue };
            let target = self.targets.get(id).into_iter().flatten().copied();
            let subscription =
                classic.protocols.first().and_then(|of| Subscription::read(&of.metadata));
            let version = subscription.map_or(0, |of| of.version);
            group.insert(Member {
                id: Arc::clone(id),
                instance_id: member.metadata.instance_id.clone(),
                client_id: Arc::clone(&member.metadata.client_id),
                client_host: Arc::clone(&member.metadata.client_host),
                rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                protocols: classic.protocols.clone(),
                assignment: write_assignment(version, &named(target, turn.image)),
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            });
        }
        group.state = GroupState::Stable;
        group.protocol_name = group.select_protocol();
        group.subscribed = group.compute_subscribed();
        group
    }

    /// Takes the whole group out of the records.
    pub(crate) fn bury(&mut self, turn: &mut Turn<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in &ids {
            self.remove(turn, id);
        }
        self.drop_unused_expressions(turn);
        self.change(turn, Change::TargetEpoch(None));
        self.change(turn, Change::Group(None));
        turn.timers.cancel_group(&self.id);
    }
}

/// `None` for a member that can only be served as it was: what an assignor of its own tells it would be lost.
fn upgraded(
    member: &Member,
    protocol: &str,
    epoch: i32,
    image: &MetadataImage,
) -> Option<ConsumerMember> {
    let subscription = Subscription::read(member.metadata(protocol)?)?;
    let assignment = Assignment::read(&member.assignment);
    if assignment.has_user_data && !STANDARD_ASSIGNORS.contains(&protocol) {
        return None;
    }
    let assigned = partitions_of(&assignment.partitions, image);
    Some(ConsumerMember {
        metadata: MemberMetadata {
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            topics: subscription.topics.into_iter().collect(),
            expression: "".into(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicSide {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            }),
        },
        current: CurrentAssignment {
            epoch,
            previous_epoch: epoch,
            state: MemberState::Stable,
            assigned: assigned.into_iter().map(|partition| (partition, epoch)).collect(),
            ..CurrentAssignment::default()
        },
    })
}
