//! The `settled` control: waits until a group's members have their partitions and are reading them.
//!
//! Defines the conditions and grace periods for every kind of group. It never joins a group.
//! Invariant: when it returns without a warning, the group reads every record that is produced afterwards.

mod classic;
mod lag;
mod topics;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::groups::{self, GroupView};
use ottla_client::offsets::Partition;
use ottla_client::share_groups::{self, SHARE};
use ottla_faults::Faults;
use ottla_protocol::error_code::ErrorCode;

use self::classic::{CLASSIC, HiddenSubscriptions};
use crate::controls::{ControlError, POLL_INTERVAL, connect, rejected};

/// How long a member that has its partitions gets to fetch them. A test may pause its consumer on purpose, so
/// the control then returns with a warning, sooner than the 5 s after which Jest and Vitest end a test.
const FETCH_GRACE: Duration = Duration::from_secs(3);
/// The grace period for a stable group without any partition, which may get them with a later heartbeat.
const ASSIGNMENT_GRACE: Duration = Duration::from_secs(10);
/// Listing the other groups needs every broker. A killed or frozen one must not keep this group unsettled.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The expected state of a group.
#[derive(Clone, Debug, Default)]
pub struct Settled {
    pub group: String,
    /// The exact number of members. `None` means at least one, and 0 an empty group.
    pub members: Option<usize>,
    /// The maximum number of uncommitted records in each partition. 0 means that the group has read to the
    /// end.
    pub lag: Option<i64>,
}

/// A group that has the expected members and lag.
#[derive(Debug)]
pub struct Outcome {
    pub view: GroupView,
    /// Why the group may miss records that are produced next.
    pub warning: Option<String>,
}

/// The result of one check of a group.
enum Progress {
    /// State, members or lag are not as expected, for this reason.
    Unsettled(String),
    /// State, members and lag are as expected, but a consumer is not reading yet.
    NotReading {
        view: GroupView,
        reason: String,
        grace: Duration,
    },
    Settled(GroupView),
}

/// Waits until a group's members have their partitions and fetch them, and until any lag limit is met.
///
/// # Errors
/// The group has not settled within the timeout. The error describes its state.
pub async fn wait(
    bootstrap: &str,
    faults: &Faults,
    expected: &Settled,
    timeout: Duration,
) -> Result<Outcome, ControlError> {
    faults.start_recording();
    let client = connect(bootstrap).await?;
    let (group, deadline) = (&expected.group, Instant::now() + timeout);
    // The grace period starts again whenever the reason changes.
    let mut stalled: Option<(String, Instant)> = None;
    loop {
        let progress = match check(&client, faults, expected).await {
            Ok(progress) => progress,
            Err(ClientError::Rejected { code: ErrorCode::GroupIdNotFound, .. }) => {
                Progress::Unsettled("it does not exist".to_owned())
            }
            Err(error) if error.retriable() => Progress::Unsettled(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        let now = Instant::now();
        match progress {
            Progress::Settled(view) => return Ok(Outcome { view, warning: None }),
            Progress::Unsettled(reason) if now >= deadline => {
                return Err(rejected(format!("group {group} is not settled: {reason}")));
            }
            Progress::Unsettled(_) => stalled = None,
            Progress::NotReading { view, reason, grace } => {
                let same = stalled.take().filter(|(before, _)| *before == reason);
                let since = same.map_or(now, |(_, since)| since);
                if now >= deadline.min(since + grace) {
                    let warning = format!("group {group} may miss records sent now: {reason}");
                    return Ok(Outcome { view, warning: Some(warning) });
                }
                stalled = Some((reason, since));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check(
    client: &Arc<Client>,
    faults: &Faults,
    expected: &Settled,
) -> Result<Progress, ClientError> {
    let view = groups::describe(client, &expected.group).await?;
    let members = view.members.len();
    let state = if expected.members == Some(0) { "Empty" } else { "Stable" };
    if view.state != state || expected.members.map_or(members == 0, |expected| expected != members)
    {
        let hint = match (members, expected.members) {
            (0, None) => "; if its consumers have finished, ask for 0 members (`Empty` in Go)",
            _ => "",
        };
        return Ok(Progress::Unsettled(format!("{} with {members} members{hint}", view.state)));
    }
    let hidden = HiddenSubscriptions::infer(faults, &view);
    let partitions = topics::consumed_partitions(client, &view, &hidden).await?;
    let unassigned = describe_unassigned(&view, &partitions).filter(|_| members > 0);
    if let Some(max_lag) = expected.lag {
        if members == 0 && partitions.is_empty() {
            return Ok(Progress::Unsettled("it is empty and has committed nothing".to_owned()));
        }
        if let Some(lagging) = lag::find_lagging(client, &view, &partitions, max_lag).await? {
            let reasons: Vec<String> = [lagging].into_iter().chain(unassigned).collect();
            return Ok(Progress::Unsettled(reasons.join("; ")));
        }
    }
    if members == 0 {
        return Ok(Progress::Settled(view));
    }
    if assignments(&view).next().is_none() {
        let reason = "no member has a partition. Check that the subscribed topics exist".to_owned();
        return Ok(Progress::NotReading { view, reason, grace: ASSIGNMENT_GRACE });
    }
    let requested = topics::partitions_of(client, &hidden.likely).await?;
    if let Some(reason) = unassigned.or_else(|| describe_unassigned(&view, &requested)) {
        // A classic group may take minutes, or leave partitions unassigned on purpose.
        let grace = if view.kind == CLASSIC { FETCH_GRACE } else { ASSIGNMENT_GRACE };
        return Ok(Progress::NotReading { view, reason, grace });
    }
    if let Some(what) = find_unfetched(client, faults, &view).await? {
        let reason = format!("{what}. Is the consumer paused, or not being polled?");
        return Ok(Progress::NotReading { view, reason, grace: FETCH_GRACE });
    }
    Ok(match topics::find_unlisted(client, &hidden, &partitions).await? {
        Some(topic) => {
            let reason = format!(
                "a member seems to subscribe by pattern, and has not seen the new topic {topic}. \
                 Create topics before the consumer subscribes"
            );
            // The pattern may not match, and the next metadata refresh is usually minutes away.
            Progress::NotReading { view, reason, grace: Duration::ZERO }
        }
        None => Progress::Settled(view),
    })
}

/// Describes the first of these partitions that no member has.
fn describe_unassigned(view: &GroupView, partitions: &[Partition]) -> Option<String> {
    let assigned: BTreeSet<&Partition> =
        assignments(view).map(|(_, partition)| partition).collect();
    let (topic, index) = partitions.iter().find(|partition| !assigned.contains(partition))?;
    let advice =
        "Create topics before the consumer subscribes, or let it refresh its metadata sooner";
    Some(format!("no member has {topic}-{index}. {advice}"))
}

/// Each assigned partition, with the client id of its member.
fn assignments(view: &GroupView) -> impl Iterator<Item = (&str, &Partition)> {
    view.members.iter().flat_map(|member| {
        member.partitions.iter().map(|partition| (member.client_id.as_str(), partition))
    })
}

/// Names the first assigned partition for which the group has not chosen a start offset yet.
async fn find_unfetched(
    client: &Client,
    faults: &Faults,
    view: &GroupView,
) -> Result<Option<String>, ClientError> {
    let describe = |(id, (topic, index)): (&str, &Partition)| {
        format!("client {id} has not fetched {topic}-{index} since it was assigned")
    };
    if view.kind == SHARE {
        // The broker chooses the start offset at the first ShareFetch of any member.
        let started = share_groups::describe_offsets(client, &view.id).await?;
        return Ok(assignments(view)
            .find(|(_, partition)| !started.contains_key(*partition))
            .map(describe));
    }
    let readers = faults.readers(&view.id);
    let count = |(id, (topic, index)): (&str, &Partition)| readers.count(id, topic, *index);
    if let Some(unread) = assignments(view).find(|assigned| count(*assigned) == 0) {
        return Ok(Some(describe(unread)));
    }
    // Consumers of other groups often have the same client id, the default of their library.
    let others = tokio::time::timeout(LIST_TIMEOUT, other_groups(client, &view.id)).await;
    let others = others.ok().and_then(Result::ok).unwrap_or_default();
    Ok(assignments(view).find_map(|assigned| {
        let has_it = |other: &&GroupView| assignments(other).any(|entry| entry == assigned);
        let also: Vec<&str> = others.iter().filter(has_it).map(|group| group.id.as_str()).collect();
        let (id, (topic, index)) = assigned;
        (count(assigned) <= also.len()).then(|| {
            let also = also.join(", ");
            format!(
                "a consumer with client id {id}, here or in {also}, has not fetched {topic}-{index}"
            )
        })
    }))
}

/// The other groups whose members send Fetch requests.
async fn other_groups(client: &Client, group: &str) -> Result<Vec<GroupView>, ClientError> {
    let mut others = Vec::new();
    for listed in groups::list(client).await? {
        if listed.id == group || listed.kind == SHARE || listed.state == "Empty" {
            continue;
        }
        match groups::describe(client, &listed.id).await {
            Ok(view) => others.push(view),
            Err(ClientError::Rejected { code: ErrorCode::GroupIdNotFound, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(others)
}
