//! `ottla apply` and `ottla export`: the arguments, the consent and the reports.
//!
//! `ottla_client::apply` reads the files, plans and makes the changes.
//! Invariant: nothing is changed before the whole plan is validated and, if it needs that, confirmed.

use std::path::PathBuf;

use clap::Args;
use futures_util::future::BoxFuture;
use ottla_client::apply::{
    self, ApplyError, Cluster, INVALID_FILE, Options, Outcome, Plan, Problem, SECTIONS, Summary,
};
use serde_json::{Value, json};

use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::escape;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report, yaml};
use crate::registry::{NOT_FOUND, Registry, RegistryArgs};

pub(crate) const COLUMNS: &[Column] = &[
    Column::text("ACTION", "action"),
    Column::text("KIND", "kind"),
    Column::text("NAME", "name"),
    Column::text("STATE", "state"),
    Column::text("CHANGE", "change"),
    Column::text("RISK", "risk").wide(),
    Column::text("SOURCE", "source").wide(),
];

const PERMISSIONS: &str = "reading needs Describe and DescribeConfigs on the topics or the cluster; \
                           changes need Create, Alter or AlterConfigs";

#[derive(Args, Debug)]
pub(crate) struct ApplyArgs {
    /// YAML files in Ottla's or Strimzi's format, directories of them, or - for stdin
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Change nothing, and exit with 3 if the cluster differs from the files
    #[arg(long, conflicts_with_all = ["dry_run", "yes", "update_passwords"])]
    check: bool,
    /// Remove the undeclared configs, ACLs and quotas of the topics and principals in the files
    #[arg(long)]
    prune: bool,
    /// Set the passwords of existing users too
    #[arg(long)]
    update_passwords: bool,
    /// Leave existing topics as they are
    #[arg(long)]
    keep_topics: bool,
    #[command(flatten)]
    consent: ConfirmArgs,
    #[command(flatten)]
    connection: RegistryArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Export only these kinds, separated by commas
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = SECTIONS)]
    only: Vec<String>,
    #[command(flatten)]
    connection: RegistryArgs,
}

impl apply::Registry for Registry {
    fn is_built_in(&self) -> bool {
        Self::is_built_in(self)
    }

    fn call<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        body: &'a Value,
    ) -> BoxFuture<'a, Result<Option<Value>, Problem>> {
        Box::pin(async move {
            let result = match method {
                "POST" => self.post(target, body).await,
                "PUT" => self.put(target, body).await,
                _ => self.get(target).await,
            };
            match result {
                Ok(body) => Ok(Some(body)),
                Err(failure) if failure.code == NOT_FOUND => Ok(None),
                Err(Failure { target, code, message, fix, .. }) => {
                    let fix = fix.map(|fix| format!("; {fix}")).unwrap_or_default();
                    Err(Problem::new(&target, &code, message + &fix))
                }
            }
        })
    }
}

pub(crate) fn failures(error: ApplyError) -> Vec<Failure> {
    let failure = |Problem { at, code, message }| {
        let exit = match code.as_str() {
            INVALID_FILE | "CONSENT_NEEDED" => Exit::Usage,
            "REGISTRY_UNAVAILABLE" => Exit::Unreachable,
            _ => Exit::ItemFailed,
        };
        Failure::new(&code, message, exit).with_target(at)
    };
    let mut failures: Vec<Failure> = match error {
        ApplyError::Client(error) => vec![error.into()],
        ApplyError::Problems(problems) => problems.into_iter().map(failure).collect(),
    };
    // The usual hint names one operation, and a plan needs several.
    for denied in failures.iter_mut().filter(|one| one.code.ends_with("_AUTHORIZATION_FAILED")) {
        denied.fix = Some(PERMISSIONS.to_owned());
    }
    failures
}

fn failed(command: &'static str, error: ApplyError) -> Report {
    Report { command, errors: failures(error), ..Report::default() }
}

fn warning_notes(warnings: &[String]) -> Vec<String> {
    warnings.iter().map(|warning| format!("warning: {warning}")).collect()
}

/// The plan, with the outcome of each change if it was executed.
fn report(plan: &Plan, outcomes: &[Outcome]) -> Report {
    let (mut rows, mut notes) = (Vec::new(), warning_notes(&plan.warnings));
    for (index, change) in plan.changes.iter().enumerate() {
        let Summary { action, kind, name, detail } = change.summary();
        let state = match outcomes.get(index) {
            None => "planned",
            Some(Outcome::Done) => "done",
            Some(Outcome::Failed) => "failed",
            Some(Outcome::Unfinished) => "unfinished",
        };
        if let Some(risk) = change.risk.filter(|_| outcomes.is_empty()) {
            notes.push(format!("needs consent: {kind} {name}: {detail} ({risk})"));
        }
        rows.push(json!({
            "action": action, "kind": kind, "name": name, "state": state, "change": detail,
            "risk": change.risk, "source": change.at,
        }));
    }
    // Unlike the notes, the items are in every format.
    let mut report = Report { notes, ..Report::table("apply", COLUMNS, rows) };
    let warnings = plan.warnings.iter().map(|text| json!({"action": "warning", "change": text}));
    report.items.extend(warnings);
    if plan.changes.is_empty() {
        report.text = Some("nothing to change\n".to_owned());
    }
    report
}

pub(crate) async fn run(context: &Context, args: &ApplyArgs) -> Result<Report, Failure> {
    let declared = match apply::load(&args.files) {
        Ok(declared) => declared,
        Err(error) => return Ok(failed("apply", error)),
    };
    let client = context.client().await?;
    let registry = args.connection.open(context, &client)?;
    let cluster = Cluster { client: &client, registry: &registry };
    let ApplyArgs { prune, update_passwords, keep_topics, .. } = *args;
    let options = Options { prune, update_passwords, keep_topics, is_development: false };
    let mut plan = match cluster.plan(&declared, options).await {
        Ok(plan) => plan,
        Err(error) => return Ok(failed("apply", error)),
    };
    if args.check {
        let condition_failed = !plan.changes.is_empty() || plan.has_skipped_user;
        return Ok(Report { condition_failed, ..report(&plan, &[]) });
    }
    if let Err(error) = cluster.validate(&plan).await {
        let notes = warning_notes(&plan.warnings);
        return Ok(Report { notes, ..failed("apply", error) }.note("nothing was changed"));
    }
    let risky = plan.changes.iter().filter(|change| change.risk.is_some()).count();
    let consent = ConfirmArgs { yes: args.consent.yes || risky == 0, ..args.consent };
    let prompt = format!(
        "Apply this plan, in which {risky} of the changes can lose records, move keys or change access"
    );
    if let Confirmation::Stop(report) = context.confirm(report(&plan, &[]), consent, &prompt) {
        return Ok(*report);
    }
    let (outcomes, result) = cluster.execute(&plan).await;
    if let Err(error) = result {
        let report = report(&plan, &outcomes).with_errors(failures(error));
        return Ok(report.note("to finish, correct the cause and run the same command again"));
    }
    if !plan.changes.is_empty() {
        match cluster.await_match(&declared, options).await {
            Ok(warning) => plan.warnings.extend(warning),
            Err(problem) => {
                return Ok(report(&plan, &outcomes).with_errors(failures(problem.into())));
            }
        }
    }
    Ok(report(&plan, &outcomes))
}

pub(crate) async fn export(context: &Context, args: &ExportArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let registry = args.connection.open(context, &client)?;
    let all = SECTIONS.map(str::to_owned);
    let sections = if args.only.is_empty() { &all[..] } else { &args.only[..] };
    let cluster = Cluster { client: &client, registry: &registry };
    let export = match cluster.export(sections).await {
        Ok(export) => export,
        Err(error) => return Ok(failed("export", error)),
    };
    let document = Value::Object(export.document);
    Ok(Report {
        command: "export",
        text: Some(escape::json(&yaml::render(&document)).into_owned()),
        items: vec![document],
        notes: warning_notes(&export.warnings),
        ..Report::default()
    })
}
