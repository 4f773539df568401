//! `ottla group`: consumer groups and share groups.
//!
//! Owns: the sub-command's arguments and dispatch, and the offsets of a group with their lag.
//! Never: joins a group. Invariant: lag counts to the end that a reader of all records sees.

mod delete;
mod describe;
mod lag;
mod list;
mod seek;

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Subcommand;
use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::groups::{self, Committed, GroupView, Pending};
use ottla_client::leaders::PartitionError;
use ottla_client::offsets::{self, Isolation, LATEST, Partition};
use ottla_client::shares::{self, SHARE, SharePlace, ShareWork};
use ottla_protocol::error_code::ErrorCode;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::{coordinators, select};

#[derive(Subcommand, Debug)]
pub(crate) enum GroupCommand {
    /// List groups
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show a group's members, partitions, offsets and lag
    #[command(visible_alias = "desc")]
    Describe(describe::DescribeArgs),
    /// Show how far groups are behind; with --max, exit code 3 when they are too far
    Lag(lag::LagArgs),
    /// Move a group's offsets; the group must have no members
    #[command(alias = "reset-offsets", alias = "reset")]
    Seek(seek::SeekArgs),
    /// Delete groups with their offsets
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Delete a group's offsets of some partitions
    DeleteOffsets(delete::DeleteOffsetsArgs),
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
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::List(_) => list::COLUMNS,
            Self::Describe(_) => describe::SUMMARY,
            Self::Lag(args) => lag::columns(args),
            Self::Seek(_) => seek::COLUMNS,
            Self::Delete(_) => delete::COLUMNS,
            Self::DeleteOffsets(_) => delete::OFFSET_COLUMNS,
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
        }
    }
}

/// A group with what it committed and where its partitions end.
#[derive(Clone, Debug)]
struct GroupOffsets {
    view: GroupView,
    committed: BTreeMap<Partition, Committed>,
    /// Ends of committed and assigned partitions; partitions that are gone have none.
    ends: BTreeMap<Partition, i64>,
    /// Partitions that exist and whose end is not known, with the reason.
    unavailable: BTreeMap<Partition, PartitionError>,
    /// What a share group has left; it may be done with records behind others.
    left: BTreeMap<Partition, i64>,
    /// What the members of a share group have.
    work: BTreeMap<Partition, ShareWork>,
}

impl GroupOffsets {
    /// Every partition that was committed or is assigned, in order.
    fn partitions(&self) -> Vec<Partition> {
        let mut partitions: Vec<Partition> = self.committed.keys().cloned().collect();
        partitions.extend(self.view.members.iter().flat_map(|m| m.partitions.iter().cloned()));
        partitions.sort();
        partitions.dedup();
        partitions
    }

    /// Records between the commit and the end; `None` without either.
    fn lag(&self, partition: &Partition) -> Option<i64> {
        if let Some(left) = self.left.get(partition) {
            return Some(*left);
        }
        let committed = self.committed.get(partition)?;
        self.ends.get(partition).map(|end| (end - committed.offset).max(0))
    }

    /// Why the lag of a partition with a committed offset is not known.
    fn gap(&self, partition: &Partition) -> Option<&PartitionError> {
        let is_missing = self.committed.contains_key(partition) && self.lag(partition).is_none();
        self.unavailable.get(partition).filter(|_| is_missing)
    }

    /// One failure for each partition whose lag is not known.
    fn gaps(&self) -> Vec<Failure> {
        let failure = |partition: &Partition| {
            let failure = Failure::partition(partition, self.gap(partition)?.clone());
            let message =
                format!("the lag of group {} is unknown: {}", self.view.id, failure.message);
            Some(Failure { message, ..failure })
        };
        self.unavailable.keys().filter_map(failure).collect()
    }

    /// The lag of all partitions; `None` when nothing was committed, or a part of it is not known.
    fn total_lag(&self) -> Option<i64> {
        let lags: Vec<i64> = self.partitions().iter().filter_map(|of| self.lag(of)).collect();
        (!lags.is_empty() && self.gaps().is_empty()).then(|| lags.iter().sum())
    }
}

/// Reads a group, its commits and the ends of their partitions.
async fn with_offsets(client: &Arc<Client>, group: &str) -> Result<GroupOffsets, Failure> {
    let view = existing(client, group).await?;
    let Places { committed, left, work } = places(client, &view).await?;
    let (ends, unavailable) = (BTreeMap::new(), BTreeMap::new());
    let mut offsets = GroupOffsets { view, committed, ends, unavailable, left, work };
    let questions = offsets.partitions().into_iter().map(|partition| (partition, LATEST));
    let answers =
        offsets::list_explained(client, &questions.collect(), Isolation::ReadUncommitted).await?;
    for (partition, answer) in answers {
        match answer {
            Ok(end) => {
                offsets.ends.insert(partition, end.offset);
            }
            Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => {}
            Err(error) => {
                offsets.unavailable.insert(partition, error);
            }
        }
    }
    Ok(offsets)
}

/// What a group has committed; of a share group also what is left, and what its members have.
#[derive(Default)]
struct Places {
    committed: BTreeMap<Partition, Committed>,
    left: BTreeMap<Partition, i64>,
    work: BTreeMap<Partition, ShareWork>,
}

async fn places(client: &Client, view: &GroupView) -> Result<Places, Failure> {
    if view.kind != SHARE {
        let committed = groups::committed(client, &view.id, Pending::Ignore).await?;
        return Ok(Places { committed, ..Places::default() });
    }
    let places = shares::places(client, &view.id).await?;
    let left = places.iter().filter_map(|(partition, of)| Some((partition.clone(), of.lag?)));
    let left = left.collect();
    let work = places.iter().filter_map(|(partition, of)| Some((partition.clone(), of.work?)));
    let work = work.collect();
    let start = |(partition, of): (Partition, SharePlace)| (partition, Committed::at(of.start));
    Ok(Places { committed: places.into_iter().map(start).collect(), left, work })
}

/// The group, or a failure with the nearest name.
async fn existing(client: &Client, group: &str) -> Result<GroupView, Failure> {
    coordinators::GROUPS.require_online(client, group).await?;
    match groups::describe(client, group).await {
        Ok(view) => Ok(view),
        Err(ClientError::Refused { code: ErrorCode::GroupIdNotFound, .. }) => {
            let known = groups::list(client).await?;
            Err(select::no_such_group(group, known.iter().map(|known| known.id.as_str())))
        }
        Err(error) => Err(select::item_failure(group, error)),
    }
}
