//! `ottla acl`: lists, grants, revokes and checks ACLs.
//!
//! Also defines the command-line syntax of resources. The authorization rules are in `ottla_security::acl`,
//! which the broker uses too.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use ottla_client::configs::{self, Resource};
use ottla_client::{Client, acls};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::AuthorizerSettings;
use ottla_security::Principal;
use ottla_security::acl::{
    AccessDecision, AccessRequest, Acl, AclSet, Authorizer, CLUSTER_NAME, Operation, PatternKind,
    Permission, ResourceKind, Rule, WILDCARD, misspelled_group_warning, unmatchable_warning,
    unmatched_groups_warning,
};
use serde_json::{Value, json};

use crate::context::{Context, DryRun, warn};
use crate::escape::bash_quote;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::{suggest, units};

const SUPER_USERS: &str = "super.users";
const ALLOW_WITHOUT_ACL: &str = "allow.everyone.if.no.acl.found";

#[derive(Subcommand, Debug)]
pub(crate) enum AclCommand {
    /// List ACLs
    List(ListArgs),
    /// Add ACLs for a user: `acl grant ann --produce orders`, `acl grant ann read group:app`
    Grant(RuleArgs),
    /// Remove the ACLs that `grant` adds with the same arguments, or all ACLs of a user
    Revoke(RevokeArgs),
    /// Check whether a user is authorized, and show the deciding ACL: `acl check ann read orders`
    Check(CheckArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Only ACLs of this user
    user: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct RuleArgs {
    /// A user's name, a principal such as `User:ann` or `Group:ops`, or `*`
    user: String,
    /// The operation, such as read, write, describe, create, delete, alter or all
    #[arg(requires = "resource")]
    operation: Option<String>,
    /// TOPIC, group:NAME, txn:NAME, user:NAME, token:ID or cluster; `orders-*` matches a prefix
    resource: Option<String>,
    /// The permissions to produce to this topic: write, describe and create
    #[arg(long, value_name = "TOPIC")]
    produce: Vec<String>,
    /// The permissions to consume this topic: read and describe; see also --group
    #[arg(long, value_name = "TOPIC")]
    consume: Vec<String>,
    /// The permission to join this consumer group: read
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// The permissions to use this transactional id: write and describe
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The permissions to monitor the cluster: describe everything, but read no records
    #[arg(long)]
    monitor: bool,
    /// Only for clients that connect from this address
    #[arg(long, default_value = WILDCARD)]
    host: String,
    /// Deny instead of allow; a deny ACL overrides every allow ACL
    #[arg(long)]
    deny: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Args, Debug)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    rule: RuleArgs,
    /// Remove every ACL that names this user, deny ACLs included
    #[arg(long, conflicts_with_all = [
        "operation", "resource", "produce", "consume", "group", "transactional_id", "host", "deny",
        "monitor",
    ])]
    all: bool,
}

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    user: String,
    operation: String,
    /// TOPIC, group:NAME, txn:NAME, user:NAME, token:ID or cluster
    resource: String,
    /// The client address to check
    #[arg(long, default_value = "127.0.0.1")]
    host: String,
    /// A group in the user's OAuth token; repeat it for several
    #[arg(long, value_name = "GROUP")]
    member_of: Vec<String>,
}

const COLUMNS: &[Column] = &[
    Column::text("USER", "user"),
    Column::text("PERMISSION", "permission"),
    Column::text("OPERATION", "operation"),
    Column::text("RESOURCE", "resource"),
    Column::text("HOST", "host"),
];

const CHECK_COLUMNS: &[Column] = &[
    Column::text("USER", "user"),
    Column::text("OPERATION", "operation"),
    Column::text("RESOURCE", "resource"),
    Column::text("ALLOWED", "allowed"),
    Column::text("BECAUSE", "because"),
];

impl AclCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List(_) => "acl list",
            Self::Grant(_) => "acl grant",
            Self::Revoke(_) => "acl revoke",
            Self::Check(_) => "acl check",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::Check(_) => CHECK_COLUMNS,
            _ => COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List(args) => {
                let client = context.client().await?;
                let wanted = args.user.as_deref().map(principal);
                let (all, _) = describe_acls(&client).await?;
                let matching = all.iter().filter(|acl| {
                    wanted.as_ref().is_none_or(|principal| *principal == acl.principal)
                });
                let mut report = Report::table(self.name(), COLUMNS, matching.map(row).collect());
                if report.items.is_empty() {
                    report
                        .notes
                        .extend(args.user.as_deref().and_then(|user| principal_hint(&all, user)));
                }
                Ok(report)
            }
            Self::Grant(args) => grant(context, args).await,
            Self::Revoke(args) => revoke(context, args).await,
            Self::Check(args) => check(context, args).await,
        }
    }
}

fn principal(user: &str) -> String {
    if user.contains(':') { user.to_owned() } else { format!("User:{user}") }
}

/// Suggests `User:svc:a` for `svc:a`, which `acl list` prints but which parses as a principal of type `svc`.
fn principal_hint(all: &AclSet, user: &str) -> Option<String> {
    let full = format!("User:{user}");
    all.iter()
        .any(|acl| acl.principal == full)
        .then(|| format!("did you mean `{}`?", bash_quote(&full)))
}

fn parse_operation(name: &str) -> Result<Operation, Failure> {
    let wanted = name.to_uppercase().replace('-', "_");
    let found = Operation::ALL.iter().copied().find(|operation| operation.name() == wanted);
    found.ok_or_else(|| {
        let names = Operation::ALL.iter().map(|operation| operation.name());
        let failure = Failure::usage(format!("there is no operation {name}"));
        match suggest::did_you_mean(&wanted, names.clone()) {
            Some(hint) => failure.fix(hint.to_lowercase()),
            None => failure.fix(names.collect::<Vec<_>>().join(", ").to_lowercase()),
        }
    })
}

/// Parses `TOPIC`, `cluster` or `KIND:NAME`; the inverse of [`resource_text`].
fn parse_resource(text: &str) -> Result<(ResourceKind, String), Failure> {
    // Topic names cannot contain a colon.
    let (kind, name) = match text.split_once(':') {
        None if text == "cluster" => (ResourceKind::Cluster, CLUSTER_NAME),
        None => (ResourceKind::Topic, text),
        Some(("topic", name)) => (ResourceKind::Topic, name),
        Some(("group", name)) => (ResourceKind::Group, name),
        Some(("txn", name)) => (ResourceKind::TransactionalId, name),
        Some(("token", name)) => (ResourceKind::DelegationToken, name),
        // ACLs identify a user resource by its principal.
        Some(("user", name)) if name != WILDCARD => {
            return Ok((ResourceKind::User, principal(name)));
        }
        Some(("user", name)) => (ResourceKind::User, name),
        Some((other, _)) => {
            let failure = Failure::usage(format!("{text}: unknown resource type {other}"));
            return Err(
                failure.fix("a TOPIC, cluster, group:NAME, txn:NAME, user:NAME or token:ID")
            );
        }
    };
    Ok((kind, name.to_owned()))
}

fn resource_text(acl: &Acl) -> String {
    let kind = match acl.resource {
        ResourceKind::Topic => "topic",
        ResourceKind::Group => "group",
        ResourceKind::Cluster => return "cluster".to_owned(),
        ResourceKind::TransactionalId => "txn",
        ResourceKind::DelegationToken => "token",
        ResourceKind::User => "user",
    };
    let suffix = if acl.pattern == PatternKind::Prefixed { "*" } else { "" };
    let user_name = acl.name.strip_prefix("User:").filter(|_| acl.resource == ResourceKind::User);
    format!("{kind}:{}{suffix}", user_name.unwrap_or(&acl.name))
}

fn row(acl: &Acl) -> Value {
    json!({
        "user": acl.principal.strip_prefix("User:").unwrap_or(&acl.principal),
        "permission": acl.permission.name().to_lowercase(),
        "operation": acl.operation.name().to_lowercase(),
        "resource": resource_text(acl),
        "host": acl.host,
    })
}

impl RuleArgs {
    /// The ACLs that these arguments describe.
    fn acls(&self) -> Result<Vec<Acl>, Failure> {
        use Operation::{Create, Describe, DescribeConfigs, Read, Write};
        let mut all: Vec<(ResourceKind, String, Operation)> = Vec::new();
        for (kind, names, operations) in [
            (ResourceKind::Topic, &self.produce, &[Write, Describe, Create][..]),
            (ResourceKind::Topic, &self.consume, &[Read, Describe]),
            (ResourceKind::Group, &self.group, &[Read]),
            (ResourceKind::TransactionalId, &self.transactional_id, &[Write, Describe]),
        ] {
            for name in names {
                all.extend(operations.iter().map(|operation| (kind, name.clone(), *operation)));
            }
        }
        if self.monitor {
            for resource in ["*", "group:*", "cluster"] {
                let (kind, name) = parse_resource(resource)?;
                all.extend(
                    [Describe, DescribeConfigs].map(|operation| (kind, name.clone(), operation)),
                );
            }
            all.push((ResourceKind::TransactionalId, WILDCARD.to_owned(), Describe));
        }
        if let (Some(operation), Some(at)) = (&self.operation, &self.resource) {
            let (kind, name) = parse_resource(at)?;
            all.push((kind, name, parse_operation(operation)?));
        }
        if all.is_empty() {
            return Err(Failure::usage("no permission is specified").fix(
                "add --produce TOPIC, --consume TOPIC --group GROUP, or an operation such \
                     as `read TOPIC`",
            ));
        }
        let acls = all.into_iter().map(|(kind, name, operation)| self.acl(kind, &name, operation));
        // Arguments can overlap: `--produce` and `--consume` both include describe.
        let mut seen = BTreeSet::new();
        Ok(acls.filter(|acl| seen.insert(acl.clone())).collect())
    }

    fn acl(&self, resource: ResourceKind, name: &str, operation: Operation) -> Acl {
        let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
        Acl {
            resource,
            name: prefix.unwrap_or(name).to_owned(),
            pattern: if prefix.is_some() { PatternKind::Prefixed } else { PatternKind::Literal },
            principal: principal(&self.user),
            host: self.host.clone(),
            operation,
            permission: if self.deny { Permission::Deny } else { Permission::Allow },
        }
    }
}

async fn grant(context: &Context, args: &RuleArgs) -> Result<Report, Failure> {
    let acls = args.acls()?;
    if args.user.is_empty() || acls.iter().any(|acl| acl.name.is_empty()) {
        return Err(Failure::usage("the name of the user or of a resource is empty"));
    }
    let warnings: BTreeSet<String> = acls.iter().filter_map(unmatchable_warning).collect();
    warnings.iter().for_each(|warning| warn(warning));
    if args.dry_run.dry_run {
        let report = Report::table("acl grant", COLUMNS, acls.iter().map(row).collect());
        return Ok(Report { dry_run: true, ..report });
    }
    let client = context.client().await?;
    let results = acls::create(&client, &acls).await?;
    require_authorizer(results.iter().map(|result| result.code))?;
    if let Some(warning) = misspelled_group_warning([args.user.as_str()]) {
        warn(&warning);
    } else if let Some(warning) = unmatched_groups_warning([args.user.as_str()])
        && let Ok((_, Some(AuthorizerSettings { has_groups: false, .. }))) =
            describe_acls(&client).await
    {
        warn(&warning);
    }
    let granted = acls.iter().zip(&results).filter(|(_, result)| result.code.is_none());
    let report = Report::table("acl grant", COLUMNS, granted.map(|(acl, _)| row(acl)).collect());
    let failed = acls.iter().zip(&results).filter(|(_, result)| !result.code.is_none());
    let errors = failed.map(|(acl, result)| {
        Failure::rejected(resource_text(acl), result.code, result.message.as_deref())
    });
    Ok(with_summary(report, "added", &args.user).with_errors(errors.collect()))
}

/// Says what happened to the report's ACLs, because the table alone looks like that of `acl list`.
fn with_summary(report: Report, verb: &str, user: &str) -> Report {
    let count = report.items.len();
    if count == 0 {
        return report;
    }
    report.note(format!("{verb} {} for {user}", units::count(count, "ACL")))
}

/// One note for each of these deleted users that still has ACLs. Empty if the ACLs cannot be listed.
pub(crate) async fn remaining_notes(client: &Client, users: &[&str]) -> Vec<String> {
    let Ok((acls, _)) = describe_acls(client).await else { return Vec::new() };
    let notes = users.iter().filter_map(|user| {
        let owner = format!("User:{user}");
        let count = acls.iter().filter(|acl| acl.principal == owner).count();
        let argument = bash_quote(if user.contains(':') { &owner } else { user });
        (count > 0).then(|| {
            let count = units::count(count, "ACL");
            format!("{user} still has {count}: remove with `ottla acl revoke {argument} --all`")
        })
    });
    notes.collect()
}

/// Fails with a single error, instead of one per ACL, if the cluster has no authorizer.
fn require_authorizer(mut codes: impl Iterator<Item = ErrorCode>) -> Result<(), Failure> {
    let code = ErrorCode::SecurityDisabled;
    if !codes.any(|found| found == code) {
        return Ok(());
    }
    Err(Failure::rejected("", code, Some("the cluster has no authorizer, so it has no ACLs")).fix(
        "set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on every node",
    ))
}

async fn revoke(context: &Context, args: &RevokeArgs) -> Result<Report, Failure> {
    let user = &args.rule.user;
    let acls = if args.all { acls_of(context, user).await? } else { args.rule.acls()? };
    let report = if args.rule.dry_run.dry_run {
        let report = Report::table("acl revoke", COLUMNS, acls.iter().map(row).collect());
        Report { dry_run: true, ..report }
    } else {
        with_summary(delete_acls(context, &acls).await?, "removed", user)
    };
    if args.all && report.items.iter().any(|item| item["permission"] == "deny") {
        return Ok(report.note("warning: this includes deny ACLs, so the user may gain access"));
    }
    Ok(report)
}

/// The ACLs that name a user. Fails if there is none, because the name is then probably mistyped.
async fn acls_of(context: &Context, user: &str) -> Result<Vec<Acl>, Failure> {
    let client = context.client().await?;
    let (all, _) = describe_acls(&client).await?;
    let owner = principal(user);
    let acls: Vec<Acl> = all.iter().filter(|acl| acl.principal == owner).cloned().collect();
    if acls.is_empty() {
        let failure = Failure::item(user, "RESOURCE_NOT_FOUND", "this user has no ACLs");
        return Err(Failure { fix: principal_hint(&all, user), ..failure });
    }
    Ok(acls)
}

async fn delete_acls(context: &Context, acls: &[Acl]) -> Result<Report, Failure> {
    let filters: Vec<_> = acls.iter().map(acls::exactly).collect();
    let results = acls::delete(&context.client().await?, &filters).await?;
    require_authorizer(results.iter().map(|(result, _)| result.code))?;
    // If nothing matches, a name is probably mistyped and the user still has the access.
    let has_match = results.iter().any(|(_, matches)| *matches > 0);
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (acl, (result, matches)) in acls.iter().zip(results) {
        if !result.code.is_none() {
            let message = result.message.as_deref();
            errors.push(Failure::rejected(resource_text(acl), result.code, message));
        } else if matches == 0 {
            let message = format!(
                "no matching ACL for the operation {}",
                acl.operation.name().to_lowercase()
            );
            if has_match {
                warn(&format!("{}: {message}", resource_text(acl)));
            } else {
                let failure = Failure::item(resource_text(acl), "RESOURCE_NOT_FOUND", message);
                errors.push(failure.fix(
                    "`ottla acl list` shows the existing ACLs; --deny and --host must match too",
                ));
            }
        } else {
            deleted.push(row(acl));
        }
    }
    Ok(Report::table("acl revoke", COLUMNS, deleted).with_errors(errors))
}

async fn describe_acls(client: &Client) -> Result<(AclSet, Option<AuthorizerSettings>), Failure> {
    let (all, settings) = acls::describe(client, &acls::ALL).await.map_err(Failure::targeted)?;
    let mut set = AclSet::default();
    for acl in all {
        set.insert(acl);
    }
    Ok((set, settings))
}

async fn check(context: &Context, args: &CheckArgs) -> Result<Report, Failure> {
    let operation = parse_operation(&args.operation)?;
    let (resource, name) = parse_resource(&args.resource)?;
    let client = context.client().await?;
    let (acls, settings) = describe_acls(&client).await?;
    let (settings, withheld) = match settings {
        Some(settings) => (settings, Vec::new()),
        None => settings_from_configs(&client).await?,
    };
    let users = Principal::parse_all(&settings.super_users).unwrap_or_default();
    let authorizer = Authorizer {
        super_users: users.into_iter().collect(),
        allow_without_acl: settings.allow_without_acl,
    };
    let user = principal(&args.user);
    let (kind, user_name) = user.split_once(':').unwrap_or(("User", &args.user));
    let mut requester = Principal::new(kind, user_name);
    if settings.has_groups {
        requester = requester.with_groups(args.member_of.clone());
        if args.member_of.is_empty()
            && kind == "User"
            && acls.iter().any(|acl| acl.group().is_some())
        {
            warn("ACLs for groups were not checked: name the user's groups with --member-of");
        }
    } else if let Some(warning) = unmatched_groups_warning(acls.iter().map(|acl| &*acl.principal)) {
        warn(&warning);
    }
    let query =
        AccessRequest { principal: &requester, host: &args.host, operation, resource, name: &name };
    let decision = authorizer.authorize(&acls, query);
    let reason = match decision.rule {
        Rule::SuperUser => "super.users has it".to_owned(),
        Rule::SuperGroup(group) => format!("super.users has Group:{group}"),
        Rule::Acl(acl) => {
            let verb = acl.permission.name().to_lowercase();
            let operation = acl.operation.name().to_lowercase();
            format!("{verb} {} {operation} {} from {}", acl.principal, resource_text(acl), acl.host)
        }
        Rule::NoMatch => "no ACL of this resource matches".to_owned(),
        Rule::NoAcl => "the resource has no ACLs".to_owned(),
    };
    let (allowed, reason) = verdict(decision, reason, withheld);
    let row = json!({
        "user": args.user,
        "operation": operation.name().to_lowercase(),
        "resource": args.resource,
        "allowed": allowed,
        "because": reason,
    });
    let report = Report::table("acl check", CHECK_COLUMNS, vec![row]);
    Ok(Report { condition_failed: !decision.allowed, ..report })
}

/// The answer and its reason. A denial is uncertain if a withheld setting could override it.
fn verdict(
    decision: AccessDecision<'_>,
    reason: String,
    mut withheld: Vec<&str>,
) -> (&'static str, String) {
    if decision.allowed {
        return ("yes", reason);
    }
    withheld.retain(|key| *key == SUPER_USERS || decision.rule == Rule::NoAcl);
    if withheld.is_empty() {
        return ("no", reason);
    }
    let keys = withheld.join(" or ");
    ("unknown", format!("{reason}, but {keys}, which this broker hides, may allow it"))
}

/// The settings of a broker that does not send them with the ACLs, and the keys that are set but withheld.
async fn settings_from_configs(
    client: &Client,
) -> Result<(AuthorizerSettings, Vec<&'static str>), Failure> {
    let view = client.metadata(Some(&[])).await?;
    let broker = view.brokers.first().map(|broker| broker.id);
    let entries = configs::describe(client, &Resource::Broker(broker)).await?;
    let value = |name: &str| {
        let entry = entries.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.value.clone()).unwrap_or_default()
    };
    if value("authorizer.class.name").is_empty() {
        let failure = Failure::item(
            "cluster",
            "SECURITY_DISABLED",
            "no authorizer is configured, so every operation is allowed",
        );
        return Err(failure.fix("set authorizer.class.name; see docs/authorization.md"));
    }
    let mut withheld = vec![SUPER_USERS, ALLOW_WITHOUT_ACL];
    withheld.retain(|key| entries.iter().any(|entry| entry.name == *key && entry.value.is_none()));
    let allow_without_acl = value(ALLOW_WITHOUT_ACL).eq_ignore_ascii_case("true");
    // Kafka may have a plugin for groups.
    Ok((
        AuthorizerSettings { allow_without_acl, super_users: value(SUPER_USERS), has_groups: true },
        withheld,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_read_as_they_are_written() {
        for (text, kind, name) in [
            ("orders", ResourceKind::Topic, "orders"),
            ("topic:cluster", ResourceKind::Topic, "cluster"),
            ("group:app", ResourceKind::Group, "app"),
            ("txn:t:1", ResourceKind::TransactionalId, "t:1"),
            ("cluster", ResourceKind::Cluster, CLUSTER_NAME),
            ("user:ann", ResourceKind::User, "User:ann"),
            ("user:*", ResourceKind::User, "*"),
            ("token:x", ResourceKind::DelegationToken, "x"),
        ] {
            assert_eq!(parse_resource(text).unwrap(), (kind, name.to_owned()));
            let acl = Acl {
                resource: kind,
                name: name.to_owned(),
                pattern: PatternKind::Literal,
                principal: "User:ann".to_owned(),
                host: WILDCARD.to_owned(),
                operation: Operation::All,
                permission: Permission::Allow,
            };
            assert!(resource_text(&acl).ends_with(text), "the resource round-trips: {text}");
        }
        assert!(parse_resource("users:ann").unwrap_err().message.contains("users"));
        assert_eq!(parse_operation("describe-configs").unwrap(), Operation::DescribeConfigs);
        assert!(parse_operation("reed").unwrap_err().fix.is_some());
    }

    #[test]
    fn a_denial_is_unknown_if_a_withheld_setting_could_override_it() {
        for (allowed, rule, withheld, expected) in [
            (false, Rule::NoMatch, SUPER_USERS, "unknown"),
            (false, Rule::NoAcl, ALLOW_WITHOUT_ACL, "unknown"),
            (false, Rule::NoMatch, ALLOW_WITHOUT_ACL, "no"),
            (true, Rule::NoAcl, SUPER_USERS, "yes"),
        ] {
            let decision = AccessDecision { allowed, rule };
            assert_eq!(verdict(decision, String::new(), vec![withheld]).0, expected, "{rule:?}");
        }
    }
}
