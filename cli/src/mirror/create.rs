//! `ottla mirror check` and `create`: a mirror's settings, and the plan of what it copies.

use clap::{Args, ValueEnum};
use ottla_client::Client;
use ottla_mirroring_model::admin::{MirrorState, Plan, Request, Response, Settings, Throttle};

use super::problems;
use super::requests::{bad_response, call};
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report, escape_line};
use crate::{rows, units};

pub(super) const CHECK: &str = "mirror check";
pub(super) const CREATE: &str = "mirror create";
pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "name"),
    Column::number("PARTITIONS", "partitions"),
    Column::number("RECORDS", "records"),
    Column::new("SIZE", "bytes", CellKind::Bytes),
    Column::number("REPLICAS", "replicas"),
];

#[derive(Args, Debug)]
pub(crate) struct MirrorArgs {
    /// The mirror; brokers read NAME.properties in ottla.mirror.config.dir to reach its source
    #[arg(value_name = "NAME")]
    mirror: String,
    /// Copy the topics whose whole name matches; may be repeated [default: all]
    #[arg(long, value_name = "REGEX")]
    topics: Option<Vec<String>>,
    /// Leave these topics out; '' clears the list
    #[arg(long, value_name = "REGEX")]
    exclude_topics: Option<Vec<String>>,
    /// Copy the offsets of the groups whose whole name matches; may be repeated [default: all]
    #[arg(long, value_name = "REGEX")]
    groups: Option<Vec<String>>,
    /// Leave these groups out; '' clears the list
    #[arg(long, value_name = "REGEX")]
    exclude_groups: Option<Vec<String>>,
    /// Bytes per second for all brokers together, such as 50MiB, or off
    #[arg(long, value_name = "RATE", value_parser = parse_throttle)]
    throttle: Option<Throttle>,
    /// Replicas of new topics [default: this cluster's]
    #[arg(long, alias = "replicas", value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Do not copy ACLs
    #[arg(long)]
    no_acls: bool,
    /// Copy ACLs again after --no-acls
    #[arg(long, conflicts_with = "no_acls")]
    acls: bool,
    /// Do not copy quotas
    #[arg(long)]
    no_quotas: bool,
    /// Copy quotas again after --no-quotas
    #[arg(long, conflicts_with = "no_quotas")]
    quotas: bool,
    /// When the source deletes records before they are copied [default: skip]
    #[arg(long, value_name = "ACTION")]
    on_deleted: Option<OnDeleted>,
    /// Make existing topics read-only copies, which continue if their last records match the source's
    #[arg(long)]
    adopt: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum OnDeleted {
    Skip,
    Stop,
}

impl MirrorArgs {
    fn settings(&self) -> Settings {
        let exclusions = |given: &Option<Vec<String>>| {
            Some(given.as_ref()?.iter().filter(|pattern| !pattern.is_empty()).cloned().collect())
        };
        Settings {
            topics: self.topics.clone(),
            exclude_topics: exclusions(&self.exclude_topics),
            groups: self.groups.clone(),
            exclude_groups: exclusions(&self.exclude_groups),
            throttle: self.throttle,
            replication_factor: self.replication_factor,
            copies_acls: (self.acls || self.no_acls).then_some(self.acls),
            copies_quotas: (self.quotas || self.no_quotas).then_some(self.quotas),
            skips_deleted: self.on_deleted.map(|action| action == OnDeleted::Skip),
            adopt: self.adopt,
        }
    }
}

fn parse_throttle(text: &str) -> Result<Throttle, &'static str> {
    if text == "off" {
        return Ok(Throttle::Unlimited);
    }
    let rate = units::parse_bytes(text.strip_suffix("/s").unwrap_or(text));
    match rate.and_then(|rate| u64::try_from(rate).ok()) {
        Some(0) => Err("write off for no limit, or stop copying with `ottla mirror pause`"),
        Some(rate) => Ok(Throttle::BytesPerSecond(rate)),
        None => Err("write bytes per second, such as 50MiB, or off"),
    }
}

pub(super) async fn check(client: &Client, args: &MirrorArgs) -> Result<Report, Failure> {
    let request = Request::Check { mirror: args.mirror.clone(), settings: args.settings() };
    let plan = plan(client, &request).await?;
    Ok(problems::conclusion(&plan.findings)
        .into_iter()
        .fold(report(CHECK, &args.mirror, &plan), Report::note))
}

pub(super) async fn create(
    context: &Context,
    client: &Client,
    args: &MirrorArgs,
    danger: ConfirmArgs,
) -> Result<Report, Failure> {
    let name = &args.mirror;
    let request =
        |dry_run| Request::Create { mirror: name.clone(), settings: args.settings(), dry_run };
    if danger.dry_run || (args.adopt && !danger.yes) {
        let mut preview = report(CREATE, name, &*plan(client, &request(true)).await?);
        if !danger.dry_run {
            // A prompt shows only notes.
            preview.notes.extend(preview.errors.drain(..).map(|one| problems::warning(&one)));
        }
        let prompt =
            "Make the existing topics read-only, and delete the records that the source deletes";
        if let Confirmation::Stop(report) = context.confirm(preview, danger, prompt) {
            return Ok(*report);
        }
    }
    let plan = plan(client, &request(false)).await?;
    let state = match plan.definition.state {
        MirrorState::Active if plan.findings.problems.is_empty() => "is running",
        MirrorState::Active => "is running, despite these problems",
        MirrorState::Paused => "stays paused",
        MirrorState::CutOver => "stays promoted, and adds no topics",
    };
    let note = format!("mirror {name} {state}; see `ottla mirror status {name}`");
    Ok(report(CREATE, name, &plan).note(note))
}

async fn plan(client: &Client, request: &Request) -> Result<Box<Plan>, Failure> {
    match call(client, request).await? {
        Response::Plan(plan) => Ok(plan),
        _ => Err(bad_response()),
    }
}

fn report(command: &'static str, name: &str, plan: &Plan) -> Report {
    let mut report = Report::table(command, COLUMNS, rows::from_items(&plan.topics));
    report.items = vec![rows::from_item(plan)];
    report.notes.push(summary(plan));
    report.notes.extend(problems::notes(&plan.findings));
    if let Some(users) = plan.missing_users.as_ref().filter(|users| !users.is_empty()) {
        let users = problems::some_names(users);
        report.notes.push(format!("note: `ottla user import` can add the missing users: {users}"));
    }
    report.with_errors(problems::of_findings(name, &plan.findings))
}

fn summary(plan: &Plan) -> String {
    let count = |number: Option<usize>, noun: &str, is_copied: bool| match number {
        _ if !is_copied => format!("{noun}s not copied"),
        Some(number) => units::count(number, noun),
        None => format!("{noun}s unknown"),
    };
    let bytes = plan.topics.iter().try_fold(0_i64, |sum, one| sum.checked_add_unsigned(one.bytes?));
    format!(
        "source cluster {}: {} ({}), {}, {}, {}",
        escape_line(&plan.definition.source_cluster),
        units::count(plan.topics.len(), "topic"),
        bytes.map_or_else(|| "size unknown".to_owned(), units::bytes),
        count(plan.groups, "group", true),
        count(plan.acls, "ACL", plan.definition.copies_acls),
        count(plan.quotas, "quota", plan.definition.copies_quotas),
    )
}
