//! `ottla group`: arguments and dispatch for consumer groups and share groups, and their offsets and lag.
//!
//! These commands never join a group.
//! Invariant: lag is measured against the end offset that a `read_uncommitted` consumer sees.

mod delete;
mod describe;
mod fetch;
mod lag;
mod list;
mod remove_members;
mod retention;
mod seek;
mod time_lag;

use std::collections::{BTreeMap, BTreeSet};

use clap::Subcommand;
use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::groups::{self, Committed, GroupView, PendingOffsets};
use ottla_client::leaders::PartitionError;
use ottla_client::offsets::Partition;
use ottla_client::share_groups::{self, SHARE, ShareDeliveryStats, ShareOffset};
use ottla_protocol::error_code::ErrorCode;

use self::fetch::{FetchedGroups, fetch_offsets};
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::{coordinators, select};

/// How many topics or partitions a message names.
const MAX_NAMES: usize = 5;

#[derive(Subcommand, Debug)]
pub(crate) enum GroupCommand {
    /// List groups
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show a group's members, partitions, offsets and lag
    #[command(visible_alias = "desc")]
    Describe(describe::DescribeArgs),
    /// Show consumer lag; with --max, exit code 3 when it is too high
    Lag(lag::LagArgs),
    /// Reset a group's offsets; the group must have no members
    #[command(alias = "reset-offsets", alias = "reset")]
    Seek(seek::SeekArgs),
    /// Delete groups with their offsets
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Delete a group's offsets for some partitions
    DeleteOffsets(delete::DeleteOffsetsArgs),
    /// Evict members by instance id or member id, without waiting for their sessions to time out
    RemoveMembers(remove_members::RemoveMembersArgs),
}

impl GroupCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List(_) => "group list",
            Self::Describe(_) => "group describe",
            Self::Lag(_) => "group lag",
            Self::Seek(_) => "group seek",
            Self::Delete(_) => "group delete",
            Self::DeleteOffsets(_) => "group delete-offsets",
            Self::RemoveMembers(_) => "group remove-members",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::List(_) => list::COLUMNS,
            Self::Describe(_) => describe::SUMMARY_COLUMNS,
            Self::Lag(args) => lag::columns(args),
            Self::Seek(_) => seek::COLUMNS,
            Self::Delete(_) => delete::COLUMNS,
            Self::DeleteOffsets(_) => delete::OFFSET_COLUMNS,
            Self::RemoveMembers(_) => remove_members::COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List(args) => list::run(context, args).await,
            Self::Describe(args) => describe::run(context, args).await,
            Self::Lag(args) => lag::run(context, args).await,
            Self::Seek(args) => seek::run(context, args).await,
            Self::Delete(args) => delete::run(context, args).await,
            Self::DeleteOffsets(args) => delete::run_offsets(context, args).await,
            Self::RemoveMembers(args) => remove_members::run(context, args).await,
        }
    }
}

/// A group with its committed offsets and the end offsets of its partitions.
#[derive(Clone, Debug)]
struct GroupOffsets {
    view: GroupView,
    committed: BTreeMap<Partition, Committed>,
    /// Partitions of the consumed topics that have no commit and are not known to be empty.
    uncommitted: BTreeSet<Partition>,
    /// Start offsets of the uncommitted partitions, where they are known.
    starts: BTreeMap<Partition, i64>,
    /// End offsets of the consumed topics' partitions. Deleted partitions have none.
    ends: BTreeMap<Partition, i64>,
    /// Existing partitions whose end offset is unknown, with the reason.
    unavailable: BTreeMap<Partition, PartitionError>,
    /// The lag of a share group. It does not follow from the offsets, because records complete out of order.
    share_lag: BTreeMap<Partition, i64>,
    /// The in-flight records of a share group.
    share_stats: BTreeMap<Partition, ShareDeliveryStats>,
}

impl GroupOffsets {
    /// Every partition that has a committed offset, is assigned or may have unread records, sorted.
    fn partitions(&self) -> Vec<Partition> {
        let mut partitions: Vec<Partition> = self.committed.keys().cloned().collect();
        partitions.extend(self.view.members.iter().flat_map(|m| m.partitions.iter().cloned()));
        partitions.extend(self.uncommitted.iter().cloned());
        partitions.sort();
        partitions.dedup();
        partitions
    }

    /// The number of records between the committed offset and the end offset; `None` if either is unknown.
    fn lag(&self, partition: &Partition) -> Option<i64> {
        if let Some(lag) = self.share_lag.get(partition) {
            return Some(*lag);
        }
        let committed = self.committed.get(partition)?;
        self.ends.get(partition).map(|end| (end - committed.offset).max(0))
    }

    /// Why the lag of a partition with a committed offset is not known.
    fn lag_error(&self, partition: &Partition) -> Option<&PartitionError> {
        let is_missing = self.committed.contains_key(partition) && self.lag(partition).is_none();
        self.unavailable.get(partition).filter(|_| is_missing)
    }

    /// One failure for each partition whose lag is not known.
    fn lag_failures(&self) -> Vec<Failure> {
        let failure = |partition: &Partition| {
            let failure = Failure::partition(partition, self.lag_error(partition)?.clone());
            let message =
                format!("the lag of group {} is unknown: {}", self.view.id, failure.message);
            Some(Failure { message, ..failure })
        };
        self.unavailable.keys().filter_map(failure).collect()
    }

    fn uncommitted_names(&self) -> Vec<String> {
        self.uncommitted.iter().map(|(topic, index)| format!("{topic}-{index}")).collect()
    }

    /// A consumer without a commit may have started at the end, or be stuck on the first record.
    fn uncommitted_warning(&self) -> Option<String> {
        let (group, names) = (&self.view.id, summarize(&self.uncommitted_names()));
        (!self.uncommitted.is_empty()).then(|| {
            format!("{group}: the lag omits the records of {names}, where nothing is committed")
        })
    }

    /// The total lag of the committed offsets; `None` if there are none or one's lag is unknown.
    fn total_lag(&self) -> Option<i64> {
        let lags: Vec<i64> =
            self.partitions().iter().filter_map(|partition| self.lag(partition)).collect();
        (!lags.is_empty() && self.lag_failures().is_empty()).then(|| lags.iter().sum())
    }
}

fn summarize<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter();
    let named: Vec<&str> = names.by_ref().take(MAX_NAMES).map(String::as_str).collect();
    match names.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// A group's committed offsets. For a share group, also its lag and its in-flight records.
#[derive(Default)]
struct GroupPositions {
    committed: BTreeMap<Partition, Committed>,
    share_lag: BTreeMap<Partition, i64>,
    share_stats: BTreeMap<Partition, ShareDeliveryStats>,
}

impl GroupPositions {
    fn of_share_group(offsets: BTreeMap<Partition, ShareOffset>) -> Self {
        let mut all = Self::default();
        for (partition, offset) in offsets {
            all.share_lag.extend(offset.lag.map(|lag| (partition.clone(), lag)));
            all.share_stats.extend(offset.in_flight.map(|stats| (partition.clone(), stats)));
            all.committed.insert(partition, Committed::at(offset.start));
        }
        all
    }
}

async fn fetch_positions(client: &Client, view: &GroupView) -> Result<GroupPositions, Failure> {
    if view.kind != SHARE {
        let committed = groups::committed(client, &view.id, PendingOffsets::Ignore).await?;
        return Ok(GroupPositions { committed, ..GroupPositions::default() });
    }
    Ok(GroupPositions::of_share_group(share_groups::describe_offsets(client, &view.id).await?))
}

/// Describes the group. If it does not exist, the failure suggests the most similar name.
async fn find_group(client: &Client, group: &str) -> Result<GroupView, Failure> {
    coordinators::GROUPS.require_online(client, group).await?;
    match groups::describe(client, group).await {
        Ok(view) => Ok(view),
        Err(ClientError::Rejected { code: ErrorCode::GroupIdNotFound, .. }) => {
            let known = groups::list(client).await?;
            Err(select::no_such_group(group, known.iter().map(|known| known.id.as_str())))
        }
        Err(error) => Err(select::item_failure(group, error)),
    }
}
