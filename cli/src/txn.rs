//! `ottla txn`: inspects and aborts transactions.
//!
//! This file has the arguments, dispatch, and the lookup of a transactional id. Writing in a transaction is
//! done by `ottla produce`.

mod abort;
mod describe;
mod hanging;
mod list;
mod producers;

use std::sync::Arc;

use clap::Subcommand;
use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::transactions::{self, TransactionView};
use ottla_protocol::error_code::ErrorCode;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::{select, suggest};

#[derive(Subcommand, Debug)]
pub(crate) enum TxnCommand {
    /// List transactional ids and their open transactions
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show a transactional id with its partitions
    #[command(visible_alias = "desc")]
    Describe(describe::DescribeArgs),
    /// Show the active producers of partitions, and the first offset of each open transaction
    Producers(producers::ProducersArgs),
    /// Find open transactions that no coordinator will end; exit code 3 when there are any
    Hanging(hanging::HangingArgs),
    /// Abort open transactions and fence their producers
    Abort(abort::AbortArgs),
}

impl TxnCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List(_) => "txn list",
            Self::Describe(_) => "txn describe",
            Self::Producers(_) => "txn producers",
            Self::Hanging(_) => "txn hanging",
            Self::Abort(_) => "txn abort",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::List(_) => list::COLUMNS,
            Self::Describe(_) => describe::COLUMNS,
            Self::Producers(_) => producers::COLUMNS,
            Self::Hanging(_) => hanging::COLUMNS,
            Self::Abort(_) => abort::COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List(args) => list::run(context, args).await,
            Self::Describe(args) => describe::run(context, args).await,
            Self::Producers(args) => producers::run(context, args).await,
            Self::Hanging(args) => hanging::run(context, args).await,
            Self::Abort(args) => abort::run(context, args).await,
        }
    }
}

/// Describes the transactional id. If it does not exist, the failure suggests the most similar id.
async fn find_transaction(client: &Arc<Client>, id: &str) -> Result<TransactionView, Failure> {
    crate::coordinators::TRANSACTIONS.require_online(client, id).await?;
    match transactions::describe(client, id).await {
        Ok(view) => Ok(view),
        Err(ClientError::Rejected { code: ErrorCode::TransactionalIdNotFound, .. }) => {
            let known = transactions::list(client, &[]).await?;
            let failure = Failure::item(
                id,
                "TRANSACTIONAL_ID_NOT_FOUND",
                "there is no such transactional id",
            );
            Err(match suggest::did_you_mean(id, known.iter().map(|known| known.id.as_str())) {
                Some(hint) => failure.fix(hint),
                None => failure.fix("`ottla txn list` shows the existing ids"),
            })
        }
        Err(error) => Err(select::item_failure(id, error)),
    }
}
