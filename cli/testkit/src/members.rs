//! Rebalances on demand, and members that are taken out of their groups.
//!
//! Owns: somebody who joins a group, gets what the others give up for it, and leaves again, in each protocol
//! of groups. Never: a rule of the broker. Invariant: when it returns, a rebalance has begun; nobody waits
//! here for members that may be waiting for this very test.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{BufMut as _, BytesMut};
use kafka_protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, LeaveGroupRequest,
    ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::{Encodable as _, StrBytes};
use ottla_client::configs::{self, Resource};
use ottla_client::error::ClientError;
use ottla_client::groups::{self, GroupMemberView, GroupView};
use ottla_client::{Client, Lane, text};
use ottla_faults::{Faults, Which};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsTopology};

use crate::aside::aside;
use crate::controls::{ControlError, LOOK_EVERY, PATIENCE, connect, refused};

/// How long the one who begins a rebalance stays at most.
const VISIT: Duration = Duration::from_secs(10);
const VISIT_MS: i32 = 10_000;
/// Its id where the client chooses one.
const VISITOR: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
/// Epochs by which a member joins and leaves.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;

/// Begins a rebalance: somebody joins the group, and leaves it again.
///
/// # Errors
/// The group has no members, or nothing that could move.
pub async fn rebalance(bootstrap: &str, faults: &Faults, group: &str) -> Result<(), ControlError> {
    let client = connect(bootstrap).await?;
    let view = groups::describe(&client, group).await?;
    if view.members.is_empty() {
        return Err(refused(format!("group {group} has no members that could rebalance")));
    }
    let topology = match view.kind.as_str() {
        "share" => {
            let why = "have partitions together: there is no rebalance";
            return Err(refused(format!("the members of share group {group} {why}")));
        }
        "streams" => Some(topology_of(faults, group)?),
        "consumer" => None,
        _ => return join_and_leave(&client, &view).await,
    };
    Visitor { bootstrap: bootstrap.to_owned(), view, topology, epoch: JOIN }.visit(&client).await
}

/// Whoever joins a streams group has to have the same topology, which its members once sent.
fn topology_of(faults: &Faults, group: &str) -> Result<Arc<StreamsTopology>, ControlError> {
    let joins = Which { group: Some(group.to_owned()), ..Which::default() };
    let last = faults.latest(&joins, |seen| seen.topology.clone());
    last.ok_or_else(|| refused(format!("streams group {group} was there before this test looked")))
}

fn topics_of(view: &GroupView) -> Vec<TopicName> {
    let mut names: Vec<&String> =
        view.members.iter().flat_map(|member| &member.partitions).map(|(name, _)| name).collect();
    names.sort();
    names.dedup();
    names.into_iter().map(|name| TopicName(text(name))).collect()
}

/// In a classic group everybody joins again once somebody does.
async fn join_and_leave(client: &Arc<Client>, view: &GroupView) -> Result<(), ControlError> {
    let topics = topics_of(view).into_iter().map(|name| name.0).collect();
    let mut metadata = BytesMut::new();
    metadata.put_i16(0);
    let subscription = ConsumerProtocolSubscription::default().with_topics(topics);
    subscription.encode(&mut metadata, 0).map_err(|error| refused(error.to_string()))?;
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text(&view.assignor))
        .with_metadata(metadata.freeze());
    let join = async |member: String| {
        let build = |_| {
            JoinGroupRequest::default()
                .with_group_id(GroupId(text(&view.id)))
                .with_session_timeout_ms(VISIT_MS)
                .with_rebalance_timeout_ms(VISIT_MS)
                .with_member_id(text(&member))
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![protocol.clone()])
        };
        client.broker_in(Lane::Group, view.coordinator, build, PATIENCE).await
    };
    let named = join(String::new()).await?;
    let code = ErrorCode::from_code(named.error_code);
    if !matches!(code, ErrorCode::MemberIdRequired | ErrorCode::None) {
        return Err(ClientError::refused(format!("group {}", view.id), code).into());
    }
    let member = named.member_id.to_string();
    // The answer comes when the others have joined again, who may take their time.
    let noticed = async {
        loop {
            let now = groups::describe(client, &view.id).await?;
            if now.state != "Stable" || now.members.iter().any(|of| of.member_id == member) {
                return Ok::<_, ControlError>(());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    if code == ErrorCode::MemberIdRequired {
        tokio::select! {
            joined = join(member.clone()) => drop(joined?),
            noticed = noticed => noticed?,
        }
    }
    remove(client, view, &member).await
}

/// Somebody in a group whose coordinator hands out partitions by heartbeats.
struct Visitor {
    bootstrap: String,
    view: GroupView,
    /// Of a streams group.
    topology: Option<Arc<StreamsTopology>>,
    epoch: i32,
}

impl Visitor {
    /// Joins, and stays in the background until the others have given up what it is to get: they hear of that
    /// with their next heartbeats, and go on only while the test does.
    async fn visit(mut self, client: &Client) -> Result<(), ControlError> {
        if self.is_done(client).await? {
            return remove(client, &self.view, VISITOR).await;
        }
        let begun = aside(async move || {
            if let Err(error) = self.stay().await {
                tracing::debug!(%error, "the group is gone before its visitor");
            }
        });
        begun.map(drop).map_err(|error| refused(format!("no thread for a rebalance: {error}")))
    }

    async fn stay(mut self) -> Result<(), ControlError> {
        let client = connect(&self.bootstrap).await?;
        let end = Instant::now() + VISIT;
        while Instant::now() < end && matches!(self.is_done(&client).await, Ok(false)) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        remove(&client, &self.view, VISITOR).await
    }

    /// Speaks once; true when it has got something, or when there is nothing to get.
    async fn is_done(&mut self, client: &Client) -> Result<bool, ControlError> {
        let (epoch, has_some) = match &self.topology {
            None => beat(client, &self.view, VISITOR, self.epoch).await?,
            Some(of) => beat_streams(client, &self.view, VISITOR, (self.epoch, Some(of))).await?,
        };
        self.epoch = epoch;
        Ok(has_some || groups::describe(client, &self.view.id).await?.state == "Stable")
    }
}

/// Ends the sessions of a client that would be silent for so long: its members leave their groups.
///
/// # Errors
/// It has no session, or a longer one; then it keeps all of them.
pub async fn expire_client(
    bootstrap: &str,
    faults: &Faults,
    id: &str,
    by: Duration,
) -> Result<(), ControlError> {
    let client = connect(bootstrap).await?;
    let mut due = Vec::new();
    for listed in groups::list(&client).await? {
        let view = match groups::describe(&client, &listed.id).await {
            Err(ClientError::Refused { code, .. }) if is_gone(code) => continue,
            described => described?,
        };
        let of_client = |member: &&GroupMemberView| member.client_id == id;
        let members: Vec<String> =
            view.members.iter().filter(of_client).map(|member| member.member_id.clone()).collect();
        if members.is_empty() {
            continue;
        }
        let session = session_of(&client, faults, &view, id).await?;
        if session > by {
            let sentence = format!("the session of client {id} in group {} lasts", view.id);
            return Err(refused(format!("{sentence} {session:?}, longer than {by:?}")));
        }
        due.push((view, members));
    }
    if due.is_empty() {
        return Err(refused(format!("client {id} is in no group")));
    }
    for (view, members) in &due {
        for member in members {
            match remove(&client, view, member).await {
                Err(ControlError::Client(ClientError::Refused { code, .. })) if is_gone(code) => {}
                other => other?,
            }
        }
    }
    Ok(())
}

/// Whether a member that was there has left by itself meanwhile.
const fn is_gone(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound)
}

/// For how long a client may be silent in a group: the group says so, or else its members did as they joined.
async fn session_of(
    client: &Client,
    faults: &Faults,
    view: &GroupView,
    id: &str,
) -> Result<Duration, ControlError> {
    let millis = if view.kind == "classic" {
        let (group, client) = (Some(view.id.clone()), Some(id.to_owned()));
        let joins = Which { group, client, ..Which::default() };
        faults.latest(&joins, |seen| seen.session_ms).map(i64::from)
    } else {
        let settings = configs::describe(client, &Resource::Group(view.id.clone())).await?;
        let key = format!("{}.session.timeout.ms", view.kind);
        let found = settings.into_iter().find(|entry| entry.name == key);
        found.and_then(|entry| entry.value?.parse().ok())
    };
    Ok(Duration::from_millis(u64::try_from(millis.unwrap_or(0)).unwrap_or(0)))
}

/// Takes a member out of a group, as the end of its session does.
async fn remove(client: &Client, view: &GroupView, member: &str) -> Result<(), ControlError> {
    match view.kind.as_str() {
        "consumer" => return beat(client, view, member, LEAVE).await.map(drop),
        "streams" => return beat_streams(client, view, member, (LEAVE, None)).await.map(drop),
        "share" => return leave_share(client, view, member).await,
        _ => {}
    }
    let build = |version: i16| {
        let request = LeaveGroupRequest::default().with_group_id(GroupId(text(&view.id)));
        if version >= 3 {
            let identity = MemberIdentity::default().with_member_id(text(member));
            request.with_members(vec![identity])
        } else {
            request.with_member_id(text(member))
        }
    };
    let left = client.broker::<LeaveGroupRequest>(view.coordinator, build).await?;
    checked(left.error_code, None, view)
}

fn checked(code: i16, words: Option<StrBytes>, view: &GroupView) -> Result<(), ControlError> {
    let (what, code) = (format!("group {}", view.id), ErrorCode::from_code(code));
    if code.is_none() {
        return Ok(());
    }
    let message = words.map(|words| words.to_string());
    Err(ClientError::Refused { what, code, message }.into())
}

/// A heartbeat of the consumer protocol: the member's epoch, and whether it was given partitions.
async fn beat(
    client: &Client,
    view: &GroupView,
    member: &str,
    epoch: i32,
) -> Result<(i32, bool), ControlError> {
    let build = |_| {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&view.id)))
            .with_member_id(text(member))
            .with_member_epoch(epoch);
        if epoch != JOIN {
            return request;
        }
        request
            .with_rebalance_timeout_ms(VISIT_MS)
            .with_subscribed_topic_names(Some(topics_of(view)))
            .with_topic_partitions(Some(Vec::new()))
    };
    let answer = client.broker::<ConsumerGroupHeartbeatRequest>(view.coordinator, build).await?;
    checked(answer.error_code, answer.error_message, view)?;
    let has_some = answer.assignment.is_some_and(|of| !of.topic_partitions.is_empty());
    Ok((answer.member_epoch, has_some))
}

/// The same of the streams protocol, with tasks.
async fn beat_streams(
    client: &Client,
    view: &GroupView,
    member: &str,
    (epoch, topology): (i32, Option<&Arc<StreamsTopology>>),
) -> Result<(i32, bool), ControlError> {
    let build = |_| {
        let request = StreamsGroupHeartbeatRequest {
            group_id: text(&view.id),
            member_id: text(member),
            member_epoch: epoch,
            rebalance_timeout_ms: -1,
            ..StreamsGroupHeartbeatRequest::default()
        };
        if epoch != JOIN {
            return request;
        }
        StreamsGroupHeartbeatRequest {
            rebalance_timeout_ms: VISIT_MS,
            topology: topology.map(|of| (**of).clone()),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            process_id: Some(text(VISITOR)),
            client_tags: Some(Vec::new()),
            ..request
        }
    };
    let answer = client.broker::<StreamsGroupHeartbeatRequest>(view.coordinator, build).await?;
    checked(answer.error_code, answer.error_message, view)?;
    Ok((answer.member_epoch, answer.active_tasks.is_some_and(|tasks| !tasks.is_empty())))
}

async fn leave_share(client: &Client, view: &GroupView, member: &str) -> Result<(), ControlError> {
    let build = |_| {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&view.id)))
            .with_member_id(text(member))
            .with_member_epoch(LEAVE)
    };
    let answer = client.broker::<ShareGroupHeartbeatRequest>(view.coordinator, build).await?;
    checked(answer.error_code, answer.error_message, view)
}
