//! `ottla user import`: copies SCRAM credentials from another cluster's files, since no API exports them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use ottla_client::Client;
use ottla_client::users::{self, CredentialChange};
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use super::metadata_log::{self, DIRECTORY};
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::progress::Progress;

pub(super) const NAME: &str = "user import";
pub(super) const COLUMNS: &[Column] = &[
    Column::text("USER", "user"),
    Column::text("MECHANISM", "mechanism"),
    Column::text("STATE", "state"),
];

#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// The other cluster's __cluster_metadata-0, or the data directory that contains it
    path: PathBuf,
    /// Also replace the passwords of users who exist here
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    danger: ConfirmArgs,
}

pub(super) async fn run(
    context: &Context,
    client: &Client,
    args: &ImportArgs,
) -> Result<Report, Failure> {
    let credentials = metadata_log::read(&args.path).map_err(|error| {
        Failure::item(args.path.display().to_string(), "FILE", error.to_string())
            .fix(format!("give a complete {DIRECTORY} directory, from any node that is up to date"))
    })?;
    let existing = users::describe(client, None).await.map_err(Failure::targeted)?;
    let existing: BTreeSet<String> = existing.into_iter().map(|user| user.name).collect();
    // By user, not by mechanism: an old password must not become valid beside a new one.
    let is_kept = |user: &String| !args.overwrite && existing.contains(user);
    let has_conflict = credentials.keys().any(|(user, _)| existing.contains(user));
    let row = |user: &String, mechanism: &str, tense: &str| {
        let state = match existing.contains(user) {
            true if is_kept(user) => "kept",
            true => "replaced",
            false => "imported",
        };
        json!({"user": user, "mechanism": mechanism, "state": format!("{tense}{state}")})
    };
    let report = |rows| {
        let report = Report::table(NAME, COLUMNS, rows);
        if credentials.is_empty() {
            report.note("the metadata log has no SCRAM users")
        } else if has_conflict && !args.overwrite {
            report.note("users who exist here are unchanged; --overwrite replaces their passwords")
        } else {
            report
        }
    };
    let plan = credentials.keys().map(|(user, hash)| row(user, hash.mechanism(), "would be "));
    let yes = args.danger.yes || !(has_conflict && args.overwrite);
    let (danger, prompt) = (ConfirmArgs { yes, ..args.danger }, "Replace existing passwords");
    if let Confirmation::Stop(report) = context.confirm(report(plan.collect()), danger, prompt) {
        return Ok(*report);
    }
    let mut progress = Progress::of_items("imported", credentials.len(), "credentials");
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for ((user, hash), credential) in &credentials {
        let change = CredentialChange::import(user, *hash, credential);
        let result = if is_kept(user) { Ok(()) } else { users::alter(client, &change).await };
        match Failure::rejection(result)? {
            None => rows.push(row(user, hash.mechanism(), "")),
            Some(failure) if failure.code == ErrorCode::UnacceptableCredential.name() => {
                failures.push(failure);
            }
            // Any other rejection would repeat for every user.
            Some(failure) => {
                failures.push(explain_unsupported(failure));
                break;
            }
        }
        progress.add(1, 0);
    }
    Ok(report(rows).with_errors(failures))
}

fn explain_unsupported(failure: Failure) -> Failure {
    if failure.code != ErrorCode::UnsupportedSaslMechanism.name() {
        return failure;
    }
    let message = "Apache Kafka and earlier Ottla releases cannot import users";
    Failure::new("UNSUPPORTED", message, Exit::ItemFailed)
        .fix("give -b the address of the new Ottla cluster, or upgrade all its nodes")
}
