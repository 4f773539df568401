//! `ottla schema delete`: deletes a subject or one version, softly or permanently, after confirmation.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;

use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::registry::version::parse_number;
use crate::registry::{NOT_FOUND, RegistryArgs, encode};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("SUBJECT", "subject"),
    Column::number("VERSION", "version"),
    Column::text("STATE", "state"),
];

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// The subject, such as orders-value
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// Delete only this version: a number, or latest
    #[arg(long, value_parser = parse_number)]
    version: Option<i32>,
    /// Remove the schemas too, so that their records can no longer be decoded
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    danger: ConfirmArgs,
    #[command(flatten)]
    connection: RegistryArgs,
}

pub(super) async fn run(context: &Context, args: &DeleteArgs) -> Result<Report, Failure> {
    let (registry, subject) = (args.connection.connect(context).await?, &args.subject);
    let mut numbers = registry.with_suggestion(subject, registry.numbers(subject).await).await?;
    let mut path = format!("/subjects/{}", encode(subject));
    if let Some(wanted) = args.version {
        // By number, because the latest version can change during the prompt.
        let wanted = registry.version(subject, wanted).await?.version;
        numbers.retain(|(number, _)| *number == wanted);
        path += &format!("/versions/{wanted}");
    }
    numbers.retain(|(_, deleted)| args.permanent || !deleted);
    if numbers.is_empty() {
        return Err(Failure::item(subject, NOT_FOUND, "already soft-deleted")
            .fix("delete it permanently with --permanent"));
    }
    let report = |state: &str| {
        let items = numbers
            .iter()
            .map(|(number, _)| json!({"subject": subject, "version": number, "state": state}));
        Report::table("schema delete", COLUMNS, items.collect())
    };
    let (state, effect) = if args.permanent {
        ("deleted", "records with these schemas cannot be decoded unless another subject has them")
    } else {
        ("soft-deleted", "records with these schemas can still be decoded")
    };
    let plan = report(&format!("would be {state}")).note(effect);
    let count = numbers.len();
    let prompt = format!("Delete {count} {}", if count == 1 { "version" } else { "versions" });
    if let Confirmation::Stop(preview) = context.confirm(plan, args.danger, &prompt) {
        return Ok(*preview);
    }
    if numbers.iter().any(|(_, deleted)| !deleted) {
        registry.delete(&path).await?;
    }
    if args.permanent
        && let Err(failure) = registry.delete(&format!("{path}?permanent=true")).await
    {
        return Ok(report("soft-deleted").with_errors(vec![failure]));
    }
    let done = report(state);
    Ok(if args.permanent { done.note(format!("permanently deleted: {effect}")) } else { done })
}
