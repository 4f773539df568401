//! `ottla topic`: arguments and dispatch. Each subcommand is implemented in its own submodule.

mod compact;
mod create;
mod delete;
mod describe;
mod drop_table;
mod erase_rows;
mod grow;
mod list;
mod offsets;
mod set;
mod trim;

use clap::Subcommand;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Report};

#[derive(Subcommand, Debug)]
pub(crate) enum TopicCommand {
    /// List topics; SIZE counts one replica of each partition
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show a topic's partitions, offsets, sizes and settings
    #[command(visible_alias = "desc")]
    Describe(describe::DescribeArgs),
    /// Create topics
    Create(create::CreateArgs),
    /// Delete topics with their records
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Change settings of topics
    Set(set::SetArgs),
    /// Reset settings of topics to their defaults
    Unset(set::UnsetArgs),
    /// Add partitions to a topic
    Grow(grow::GrowArgs),
    /// Delete the records before an offset or a time
    Trim(trim::TrimArgs),
    /// Compact a topic now on every replica, and wait until that is done
    Compact(compact::CompactArgs),
    /// Show the offsets of partitions, now or at a time
    Offsets(offsets::OffsetsArgs),
    /// Remove an Iceberg table from the built-in catalog; its files stay
    DropTable(drop_table::DropTableArgs),
    /// Remove the rows with a key or a value from a topic's Iceberg table, and from its history
    EraseRows(erase_rows::EraseRowsArgs),
}

impl TopicCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List(_) => "topic list",
            Self::Describe(_) => "topic describe",
            Self::Create(_) => "topic create",
            Self::Delete(_) => "topic delete",
            Self::Set(_) => "topic set",
            Self::Unset(_) => "topic unset",
            Self::Grow(_) => "topic grow",
            Self::Trim(_) => "topic trim",
            Self::Compact(_) => "topic compact",
            Self::Offsets(_) => "topic offsets",
            Self::DropTable(_) => "topic drop-table",
            Self::EraseRows(_) => "topic erase-rows",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::List(_) => list::COLUMNS,
            Self::Describe(_) => describe::SUMMARY_COLUMNS,
            Self::Create(_) => create::COLUMNS,
            Self::Delete(_) => delete::COLUMNS,
            Self::Set(_) | Self::Unset(_) => crate::config::CHANGE_COLUMNS,
            Self::Grow(_) => grow::COLUMNS,
            Self::Trim(_) => trim::COLUMNS,
            Self::Compact(_) => compact::COLUMNS,
            Self::Offsets(_) => offsets::COLUMNS,
            Self::DropTable(_) => drop_table::COLUMNS,
            Self::EraseRows(_) => erase_rows::COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List(args) => list::run(context, args).await,
            Self::Describe(args) => describe::run(context, args).await,
            Self::Create(args) => create::run(context, args).await,
            Self::Delete(args) => delete::run(context, args).await,
            Self::Set(args) => set::run(context, args).await,
            Self::Unset(args) => set::run_unset(context, args).await,
            Self::Grow(args) => grow::run(context, args).await,
            Self::Trim(args) => trim::run(context, args).await,
            Self::Compact(args) => compact::run(context, args).await,
            Self::Offsets(args) => offsets::run(context, args).await,
            Self::DropTable(args) => drop_table::run(context, args).await,
            Self::EraseRows(args) => erase_rows::run(context, args).await,
        }
    }
}
