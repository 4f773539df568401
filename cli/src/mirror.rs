//! `ottla mirror`: copies another cluster with its offsets, and moves clients between the two.
//!
//! Invariant: the brokers do the work. A command only starts and watches it, so it can be interrupted and
//! repeated, and never connects to the source.

mod change;
mod create;
mod losses;
mod problems;
mod requests;
mod status;
mod verify;
mod wait;

use clap::{Args, Subcommand};
use ottla_mirroring_model::admin::Operation;

use crate::context::{ConfirmArgs, Context, DryRun};
use crate::failure::Failure;
use crate::output::{Column, Report};
use change::Change;
use requests::Selection;
pub(crate) use requests::{bad_response, call, with_retries};

#[derive(Subcommand, Debug)]
pub(crate) enum MirrorCommand {
    /// Show what a mirror would copy, and what would fail
    Check(create::MirrorArgs),
    /// Start copying another cluster, or change the given settings of a mirror
    Create {
        #[command(flatten)]
        args: create::MirrorArgs,
        #[command(flatten)]
        danger: ConfirmArgs,
    },
    /// Show the lag, and every problem with its fix
    #[command(alias = "list", alias = "ls")]
    Status(status::StatusArgs),
    /// Compare the copied records with the source's
    Verify(Selection),
    /// Stop copying; the topics stay read-only
    Pause {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Continue copying, retry failed partitions, or cancel an unfinished promotion
    Resume {
        #[command(flatten)]
        selection: Selection,
        /// Give up the records that the source deleted before they were copied
        #[arg(long)]
        skip_deleted: bool,
        #[command(flatten)]
        danger: ConfirmArgs,
    },
    /// Make the topics writable once the source is idle and everything is copied
    Promote {
        #[command(flatten)]
        selection: Selection,
        /// Deny writes to the topics on the source, with ACLs
        #[arg(long)]
        fence: bool,
        #[command(flatten)]
        wait: NoWait,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Make the topics writable now, and give up what is not copied
    Failover {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        wait: NoWait,
        #[command(flatten)]
        danger: ConfirmArgs,
    },
    /// Keep writing the new records and group offsets of promoted topics back to the source
    Reverse {
        #[command(flatten)]
        selection: Selection,
        /// Refuse producers, write the rest back, and mirror the source again
        #[arg(long)]
        finish: bool,
        #[command(flatten)]
        wait: NoWait,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Delete a mirror, or take topics out of it; promoted topics stay
    #[command(alias = "rm")]
    Delete {
        #[command(flatten)]
        selection: Selection,
        /// Also delete this cluster's copies of the topics that are not promoted
        #[arg(long)]
        delete_topics: bool,
        #[command(flatten)]
        danger: ConfirmArgs,
    },
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct NoWait {
    /// Only start the operation; otherwise wait for its end, or until --timeout
    #[arg(long)]
    no_wait: bool,
}

impl MirrorCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Check(_) => create::CHECK,
            Self::Create { .. } => create::CREATE,
            Self::Status(_) => status::NAME,
            Self::Verify(_) => verify::NAME,
            Self::Pause { .. } => "mirror pause",
            Self::Resume { .. } => "mirror resume",
            Self::Promote { .. } => "mirror promote",
            Self::Failover { .. } => losses::NAME,
            Self::Reverse { .. } => "mirror reverse",
            Self::Delete { .. } => "mirror delete",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::Check(_) | Self::Create { .. } => create::COLUMNS,
            Self::Status(args) => args.columns(),
            Self::Verify(_) => verify::COLUMNS,
            Self::Failover { .. } => losses::COLUMNS,
            _ => change::COLUMNS,
        }
    }

    /// What goes on after Ctrl-C or a timeout, and how to cancel it.
    pub(crate) fn continuation(&self) -> Option<String> {
        let (work, selection, cancel) = match self {
            Self::Status(args) if args.wait => {
                return Some(
                    "the cluster continues; `ottla mirror pause` stops copying".to_owned(),
                );
            }
            Self::Verify(_) => {
                return Some("the brokers finish the comparison, which changes nothing".to_owned());
            }
            Self::Promote { selection, dry_run, .. } if !dry_run.dry_run => {
                ("promotion", selection, Some("resume"))
            }
            Self::Reverse { selection, finish, dry_run, .. } if !dry_run.dry_run => match finish {
                true => ("failback", selection, Some("reverse")),
                false => ("reversal", selection, Some("promote")),
            },
            Self::Failover { selection, danger, .. } if !danger.dry_run => {
                ("failover", selection, None)
            }
            _ => return None,
        };
        let cancel = cancel.map_or_else(
            || "it cannot be cancelled".to_owned(),
            |verb| {
                // Without names, `promote` would also take the topics that are still mirrored.
                let names =
                    if verb == "promote" && selection.topics.is_empty() { " TOPIC..." } else { "" };
                format!("`ottla mirror {verb} {selection}{names}` cancels it")
            },
        );
        Some(format!(
            "the cluster continues a {work} that has started: repeat the command to wait for it; {cancel}"
        ))
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        Box::pin(self.dispatch(context)).await.map_err(|mut failure| {
            if failure.code == wait::TIMED_OUT {
                failure.fix = self.continuation().or(failure.fix);
            }
            failure
        })
    }

    async fn dispatch(&self, context: &Context) -> Result<Report, Failure> {
        let client = &*context.client().await?;
        let safe = |args: DryRun| ConfirmArgs { dry_run: args.dry_run, yes: false };
        let (selection, operation, danger, waits) = match *self {
            Self::Check(ref args) => return create::check(client, args).await,
            Self::Create { ref args, danger } => {
                return create::create(context, client, args, danger).await;
            }
            Self::Status(ref args) => return status::run(context, client, args).await,
            Self::Verify(ref selection) => return verify::run(context, client, selection).await,
            Self::Pause { ref selection, dry_run } => {
                (selection, Operation::Pause, safe(dry_run), false)
            }
            Self::Resume { ref selection, skip_deleted, danger } => {
                (selection, Operation::Resume { skip_deleted }, danger, false)
            }
            Self::Promote { ref selection, fence, wait, dry_run } => {
                (selection, Operation::Promote { fence }, safe(dry_run), !wait.no_wait)
            }
            Self::Failover { ref selection, wait, danger } => {
                (selection, Operation::Failover, danger, !wait.no_wait)
            }
            Self::Reverse { ref selection, finish, wait, dry_run } => {
                (selection, Operation::Reverse { finish }, safe(dry_run), !wait.no_wait)
            }
            Self::Delete { ref selection, delete_topics, danger } => {
                (selection, Operation::Delete { delete_topics }, danger, false)
            }
        };
        let change = Change { command: self.name(), context, client, selection, operation };
        change.run(danger, waits).await
    }
}
