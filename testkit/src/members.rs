//! Test controls that trigger a rebalance or expire a client's group sessions.
//!
//! To trigger a rebalance, a temporary member joins the group in the group's protocol, receives the
//! partitions that the others revoke, and leaves. This module implements no broker logic.
//! Invariant: the rebalance has started when the control returns. It does not wait for the other members,
//! which may be blocked on the calling test.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{BufMut as _, BytesMut};
use kafka_protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::streams_group_heartbeat_request::Topology;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, LeaveGroupRequest,
    ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::{Encodable as _, StrBytes};
use ottla_client::configs::{self, Resource};
use ottla_client::error::ClientError;
use ottla_client::groups::{self, GroupMemberView, GroupView};
use ottla_client::{Client, ConnectionKind, text};
use ottla_faults::{Faults, RequestFilter};
use ottla_protocol::error_code::ErrorCode;

use crate::controls::{CONTROL_TIMEOUT, ControlError, POLL_INTERVAL, connect, rejected};
use crate::detached::spawn_detached;

/// The longest time that the temporary member stays in the group.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
const MEMBER_TIMEOUT_MS: i32 = 10_000;
/// The temporary member's id, in protocols where the client chooses it.
const TEMPORARY_MEMBER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
/// The member epochs that mean joining and leaving.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// Triggers a rebalance by making a temporary member join and leave the group.
///
/// # Errors
/// The group has no members, or no partitions that could move.
pub async fn rebalance(bootstrap: &str, faults: &Faults, group: &str) -> Result<(), ControlError> {
    let client = connect(bootstrap).await?;
    let view = groups::describe(&client, group).await?;
    if view.members.is_empty() {
        return Err(rejected(format!("group {group} has no members that could rebalance")));
    }
    let topology = match view.kind.as_str() {
        "share" => {
            let reason = "share their partitions, so there is no rebalance";
            return Err(rejected(format!("the members of share group {group} {reason}")));
        }
        "streams" => Some(recorded_topology(faults, group)?),
        "consumer" => None,
        _ => return join_and_leave(&client, &view).await,
    };
    TemporaryMember { bootstrap: bootstrap.to_owned(), view, topology, epoch: JOIN_EPOCH }
        .join(&client)
        .await
}

/// The topology that the group's members last sent. A member that joins a streams group must send the same
/// one.
fn recorded_topology(faults: &Faults, group: &str) -> Result<Arc<Topology>, ControlError> {
    let joins = RequestFilter { group: Some(group.to_owned()), ..RequestFilter::default() };
    let last = faults.latest(&joins, |seen| seen.topology.clone());
    last.ok_or_else(|| {
        rejected(format!(
            "the topology of streams group {group} is unknown: its members joined before this test \
         recorded requests"
        ))
    })
}

fn assigned_topics(view: &GroupView) -> Vec<TopicName> {
    let mut names: Vec<&String> =
        view.members.iter().flat_map(|member| &member.partitions).map(|(name, _)| name).collect();
    names.sort();
    names.dedup();
    names.into_iter().map(|name| TopicName(text(name))).collect()
}

/// Rebalances a classic group, where one join makes every member rejoin.
async fn join_and_leave(client: &Arc<Client>, view: &GroupView) -> Result<(), ControlError> {
    let topics = assigned_topics(view).into_iter().map(|name| name.0).collect();
    let mut metadata = BytesMut::new();
    metadata.put_i16(0);
    let subscription = ConsumerProtocolSubscription::default().with_topics(topics);
    subscription.encode(&mut metadata, 0).map_err(|error| rejected(error.to_string()))?;
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text(&view.assignor))
        .with_metadata(metadata.freeze());
    let join = async |member: String| {
        let build = |_| {
            JoinGroupRequest::default()
                .with_group_id(GroupId(text(&view.id)))
                .with_session_timeout_ms(MEMBER_TIMEOUT_MS)
                .with_rebalance_timeout_ms(MEMBER_TIMEOUT_MS)
                .with_member_id(text(&member))
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![protocol.clone()])
        };
        client.send_on(ConnectionKind::Group, view.coordinator, build, CONTROL_TIMEOUT).await
    };
    let response = join(String::new()).await?;
    let code = ErrorCode::from_code(response.error_code);
    if !matches!(code, ErrorCode::MemberIdRequired | ErrorCode::None) {
        return Err(ClientError::rejected(format!("group {}", view.id), code).into());
    }
    let member = response.member_id.to_string();
    // The response arrives only after the other members have rejoined, which may take long.
    let rebalancing = async {
        loop {
            let now = groups::describe(client, &view.id).await?;
            if now.state != "Stable" || now.members.iter().any(|other| other.member_id == member) {
                return Ok::<_, ControlError>(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if code == ErrorCode::MemberIdRequired {
        tokio::select! {
            joined = join(member.clone()) => drop(joined?),
            rebalancing = rebalancing => rebalancing?,
        }
    }
    remove_member(client, view, &member).await
}

/// A temporary member of a consumer or streams group, where assignments arrive in heartbeat responses.
struct TemporaryMember {
    bootstrap: String,
    view: GroupView,
    /// Set for a streams group.
    topology: Option<Arc<Topology>>,
    epoch: i32,
}

impl TemporaryMember {
    /// Joins the group, and stays in the background until the other members have revoked this member's
    /// partitions. They learn of that in their next heartbeats, and may make progress only while the test
    /// continues.
    async fn join(mut self, client: &Client) -> Result<(), ControlError> {
        if self.poll_assignment(client).await? {
            return remove_member(client, &self.view, TEMPORARY_MEMBER_ID).await;
        }
        let spawned = spawn_detached(async move || {
            if let Err(error) = self.wait_and_leave().await {
                tracing::debug!(%error, "the temporary member cannot leave its group");
            }
        });
        spawned
            .map(drop)
            .map_err(|error| rejected(format!("cannot start a thread for the rebalance: {error}")))
    }

    async fn wait_and_leave(mut self) -> Result<(), ControlError> {
        let client = connect(&self.bootstrap).await?;
        let deadline = Instant::now() + MEMBER_TIMEOUT;
        while Instant::now() < deadline && matches!(self.poll_assignment(&client).await, Ok(false))
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        remove_member(&client, &self.view, TEMPORARY_MEMBER_ID).await
    }

    /// Sends one heartbeat. Returns true if the member has an assignment, or the group is stable without one.
    async fn poll_assignment(&mut self, client: &Client) -> Result<bool, ControlError> {
        let (epoch, is_assigned) = match &self.topology {
            None => consumer_heartbeat(client, &self.view, TEMPORARY_MEMBER_ID, self.epoch).await?,
            Some(topology) => {
                streams_heartbeat(
                    client,
                    &self.view,
                    TEMPORARY_MEMBER_ID,
                    (self.epoch, Some(topology)),
                )
                .await?
            }
        };
        self.epoch = epoch;
        Ok(is_assigned || groups::describe(client, &self.view.id).await?.state == "Stable")
    }
}

/// Expires a client's sessions as if it had been silent for the given time, removing its members from their
/// groups.
///
/// # Errors
/// The client has no session, or one with a longer timeout. It then keeps all its sessions.
pub async fn expire_client(
    bootstrap: &str,
    faults: &Faults,
    id: &str,
    elapsed: Duration,
) -> Result<(), ControlError> {
    let client = connect(bootstrap).await?;
    let mut expired = Vec::new();
    for listed in groups::list(&client).await? {
        let view = match groups::describe(&client, &listed.id).await {
            Err(ClientError::Rejected { code, .. }) if has_left(code) => continue,
            described => described?,
        };
        let of_client = |member: &&GroupMemberView| member.client_id == id;
        let members: Vec<String> =
            view.members.iter().filter(of_client).map(|member| member.member_id.clone()).collect();
        if members.is_empty() {
            continue;
        }
        let session = session_timeout(&client, faults, &view, id).await?;
        if session > elapsed {
            let sentence = format!("the session of client {id} in group {} lasts", view.id);
            return Err(rejected(format!("{sentence} {session:?}, longer than {elapsed:?}")));
        }
        expired.push((view, members));
    }
    if expired.is_empty() {
        return Err(rejected(format!("client {id} is in no group")));
    }
    for (view, members) in &expired {
        for member in members {
            match remove_member(&client, view, member).await {
                Err(ControlError::Client(ClientError::Rejected { code, .. })) if has_left(code) => {
                }
                other => other?,
            }
        }
    }
    Ok(())
}

/// Whether the error means that the member has already left the group.
const fn has_left(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound)
}

/// A client's session timeout: from its recorded JoinGroup in a classic group, otherwise from the group's
/// config.
async fn session_timeout(
    client: &Client,
    faults: &Faults,
    view: &GroupView,
    id: &str,
) -> Result<Duration, ControlError> {
    let millis = if view.kind == "classic" {
        let (group, client) = (Some(view.id.clone()), Some(id.to_owned()));
        let joins = RequestFilter { group, client, ..RequestFilter::default() };
        faults.latest(&joins, |seen| seen.session_ms).map(i64::from)
    } else {
        let settings = configs::describe(client, &Resource::Group(view.id.clone())).await?;
        let key = format!("{}.session.timeout.ms", view.kind);
        let found = settings.into_iter().find(|entry| entry.name == key);
        found.and_then(|entry| entry.value?.parse().ok())
    };
    Ok(Duration::from_millis(u64::try_from(millis.unwrap_or(0)).unwrap_or(0)))
}

/// Removes a member from a group, as a session timeout would.
async fn remove_member(
    client: &Client,
    view: &GroupView,
    member: &str,
) -> Result<(), ControlError> {
    match view.kind.as_str() {
        "consumer" => return consumer_heartbeat(client, view, member, LEAVE_EPOCH).await.map(drop),
        "streams" => {
            return streams_heartbeat(client, view, member, (LEAVE_EPOCH, None)).await.map(drop);
        }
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
    let response = client.send_to::<LeaveGroupRequest>(view.coordinator, build).await?;
    check_error(response.error_code, None, view)
}

fn check_error(code: i16, words: Option<StrBytes>, view: &GroupView) -> Result<(), ControlError> {
    let (what, code) = (format!("group {}", view.id), ErrorCode::from_code(code));
    if code.is_none() {
        return Ok(());
    }
    let message = words.map(|words| words.to_string());
    Err(ClientError::Rejected { what, code, message }.into())
}

/// Sends a ConsumerGroupHeartbeat. Returns the member epoch, and whether partitions were assigned.
async fn consumer_heartbeat(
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
        if epoch != JOIN_EPOCH {
            return request;
        }
        request
            .with_rebalance_timeout_ms(MEMBER_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(assigned_topics(view)))
            .with_topic_partitions(Some(Vec::new()))
    };
    let response = client.send_to::<ConsumerGroupHeartbeatRequest>(view.coordinator, build).await?;
    check_error(response.error_code, response.error_message, view)?;
    let is_assigned =
        response.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty());
    Ok((response.member_epoch, is_assigned))
}

/// Sends a StreamsGroupHeartbeat. Returns the member epoch, and whether active tasks were assigned.
async fn streams_heartbeat(
    client: &Client,
    view: &GroupView,
    member: &str,
    (epoch, topology): (i32, Option<&Arc<Topology>>),
) -> Result<(i32, bool), ControlError> {
    let build = |_| {
        let request = StreamsGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&view.id)))
            .with_member_id(text(member))
            .with_member_epoch(epoch);
        if epoch != JOIN_EPOCH {
            return request;
        }
        request
            .with_rebalance_timeout_ms(MEMBER_TIMEOUT_MS)
            .with_topology(topology.map(|topology| (**topology).clone()))
            .with_active_tasks(Some(Vec::new()))
            .with_standby_tasks(Some(Vec::new()))
            .with_warmup_tasks(Some(Vec::new()))
            .with_process_id(Some(text(TEMPORARY_MEMBER_ID)))
            .with_client_tags(Some(Vec::new()))
    };
    let response = client.send_to::<StreamsGroupHeartbeatRequest>(view.coordinator, build).await?;
    check_error(response.error_code, response.error_message, view)?;
    Ok((response.member_epoch, response.active_tasks.is_some_and(|tasks| !tasks.is_empty())))
}

async fn leave_share(client: &Client, view: &GroupView, member: &str) -> Result<(), ControlError> {
    let build = |_| {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&view.id)))
            .with_member_id(text(member))
            .with_member_epoch(LEAVE_EPOCH)
    };
    let response = client.send_to::<ShareGroupHeartbeatRequest>(view.coordinator, build).await?;
    check_error(response.error_code, response.error_message, view)
}
