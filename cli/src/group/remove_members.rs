//! `ottla group remove-members`: evicts members of a consumer group with LeaveGroup, after confirmation.

use clap::Args;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{GroupId, LeaveGroupRequest, LeaveGroupResponse};
use ottla_client::error::ClientError;
use ottla_client::groups::{GroupMemberView, GroupView};
use ottla_client::{Client, CoordinatorKey, text};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::find_group;
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::escape::bash_quote;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::{rows, units};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::text("INSTANCE", "instance"),
    Column::text("MEMBER", "member"),
    Column::text("HOST", "host"),
    Column::number("PARTITIONS", "partitions"),
    Column::text("STATE", "state"),
];

#[derive(Args, Debug)]
pub(crate) struct RemoveMembersArgs {
    group: String,
    /// The group.instance.id or member id of each member to remove
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// Remove every member, static or not
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Serialize, Debug)]
struct Item {
    group: String,
    instance: Option<String>,
    member: String,
    host: String,
    partitions: usize,
    state: &'static str,
}

pub(super) async fn run(context: &Context, args: &RemoveMembersArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = find_group(&client, &args.group).await?;
    if !matches!(view.kind.as_str(), "classic" | "consumer") {
        let message = format!("the members of a {} group cannot be removed", view.kind);
        let failure = Failure::item(&args.group, "INCONSISTENT_GROUP_PROTOCOL", message);
        return Err(failure.fix("stop them, and wait until their sessions time out"));
    }
    let (items, mut failures) = plan(args, &view);
    let report =
        |items: &[Item]| Report::table("group remove-members", COLUMNS, rows::from_items(items));
    if items.is_empty() {
        let empty = report(&items).with_errors(failures);
        return Ok(if args.all {
            empty.note("the group has no members; nothing to do")
        } else {
            empty
        });
    }
    let prompt = format!("Remove {} of group {}", units::count(items.len(), "member"), args.group);
    let undo = Some("by restarting the consumers");
    let answer = context.confirm_with_undo(report(&items), args.danger, &prompt, undo);
    if let Confirmation::Stop(preview) = answer {
        return Ok(preview.with_errors(failures));
    }
    let response = leave(&client, &args.group, &items).await?;
    let mut done = Vec::new();
    for item in items {
        match error_code(&response, &item) {
            ErrorCode::None => done.push(Item { state: "removed", ..item }),
            code => {
                failures.push(Failure::rejected(item.instance.unwrap_or(item.member), code, None))
            }
        }
    }
    let removed = report(&done).with_errors(failures);
    Ok(if done.is_empty() {
        removed
    } else {
        removed.note("a consumer that still runs joins again")
    })
}

/// An id selects at most one member. An instance id takes precedence over an equal member id.
fn find_member<'a>(view: &'a GroupView, id: &str) -> Option<&'a GroupMemberView> {
    let by_instance = view.members.iter().find(|member| member.instance_id.as_deref() == Some(id));
    by_instance.or_else(|| view.members.iter().find(|member| member.member_id == id))
}

fn plan(args: &RemoveMembersArgs, view: &GroupView) -> (Vec<Item>, Vec<Failure>) {
    let named: Vec<&GroupMemberView> =
        args.ids.iter().filter_map(|id| find_member(view, id)).collect();
    let selected = view
        .members
        .iter()
        .filter(|member| args.all || named.iter().any(|found| found.member_id == member.member_id));
    let items = selected.map(|member| Item {
        group: view.id.clone(),
        instance: member.instance_id.clone(),
        member: member.member_id.clone(),
        host: member.host.clone(),
        partitions: member.partitions.len(),
        state: "would be removed",
    });
    let missing = args.ids.iter().filter(|id| find_member(view, id).is_none());
    let failures = missing.map(|id| {
        let message =
            format!("group {} has no member with this group.instance.id or member id", view.id);
        let group = bash_quote(&view.id);
        Failure::item(id, ErrorCode::UnknownMemberId.name(), message)
            .fix(format!("`ottla group remove-members {group} --all --dry-run` lists them"))
    });
    (items.collect(), failures.collect())
}

async fn leave(
    client: &Client,
    group: &str,
    items: &[Item],
) -> Result<LeaveGroupResponse, ClientError> {
    let members = items.iter().map(|item| match &item.instance {
        Some(id) => MemberIdentity::default().with_group_instance_id(Some(text(id))),
        None => MemberIdentity::default().with_member_id(text(&item.member)),
    });
    let request = LeaveGroupRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_members(members.collect());
    let send = async |node| -> Result<LeaveGroupResponse, ClientError> {
        let response = client.send_to::<LeaveGroupRequest>(node, |_| request.clone()).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(response),
            code => Err(ClientError::rejected(format!("group {group}"), code)),
        }
    };
    client.with_coordinator(CoordinatorKey::Group(group), send).await
}

/// A member that is missing from the response counts as failed.
fn error_code(response: &LeaveGroupResponse, item: &Item) -> ErrorCode {
    let found = response.members.iter().find(|member| match item.instance.as_deref() {
        Some(id) => member.group_instance_id.as_deref() == Some(id),
        None => member.member_id.as_str() == item.member,
    });
    found.map_or(ErrorCode::UnknownServerError, |member| ErrorCode::from_code(member.error_code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_selects_one_member() {
        let members =
            [("a", None), ("b", None), ("c", Some("b"))].map(|(id, instance)| GroupMemberView {
                member_id: id.to_owned(),
                instance_id: instance.map(str::to_owned),
                ..GroupMemberView::default()
            });
        let view = GroupView { members: members.into(), ..GroupView::default() };
        for (ids, expected, missing) in
            [("a", "a", 0), ("b", "c", 0), ("b c", "c", 0), ("a x", "a", 1)]
        {
            let args = RemoveMembersArgs {
                group: "g".to_owned(),
                ids: ids.split(' ').map(str::to_owned).collect(),
                all: false,
                danger: ConfirmArgs::default(),
            };
            let (items, failures) = plan(&args, &view);
            let selected: Vec<&str> = items.iter().map(|item| item.member.as_str()).collect();
            assert_eq!((selected, failures.len()), (vec![expected], missing), "{ids}");
        }
    }
}
