//! `ottla acl`: who may do what.
//!
//! Owns: `acl list`, `acl grant`, `acl revoke` and `acl check`, and how a resource is written. Never: the
//! rules (`ottla_security::acl` has them, for the broker as well).

use clap::{Args, Subcommand};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use ottla_client::configs::{self, Resource};
use ottla_client::{Client, text};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::Principal;
use ottla_security::acl::{
    ANY, Acl, AclSet, Authorizer, CLUSTER_NAME, Operation, PatternKind, Permission, Question,
    ResourceKind, Rule,
};
use serde_json::{Value, json};

use crate::context::{Context, DryRun};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::suggest;

/// Kafka's number for "all" in a filter.
const EVERY: i8 = 1;

#[derive(Subcommand, Debug)]
pub(crate) enum AclCommand {
    /// List the rules
    List(ListArgs),
    /// Allow a user something: `acl grant ann --produce orders`, `acl grant ann read group:app`
    Grant(RuleArgs),
    /// Take away what `grant` gave with the same words
    Revoke(RuleArgs),
    /// Say whether a user may do something, and which rule decides: `acl check ann read orders`
    Check(CheckArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Only rules of this user
    user: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct RuleArgs {
    /// A user's name, a principal such as `User:ann`, or `*`
    user: String,
    /// Such as read, write, describe, create, delete, alter or all
    #[arg(requires = "resource")]
    operation: Option<String>,
    /// TOPIC, group:NAME, txn:NAME, user:NAME, token:ID or cluster; `orders-*` is every name that begins so
    resource: Option<String>,
    /// Everything that a producer needs for a topic
    #[arg(long, value_name = "TOPIC")]
    produce: Vec<String>,
    /// Everything that a consumer needs for a topic, beside its group
    #[arg(long, value_name = "TOPIC")]
    consume: Vec<String>,
    /// A consumer's group
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// A producer's transactions
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// Only from this address
    #[arg(long, default_value = ANY)]
    host: String,
    /// Forbid it: this wins over whatever allows it
    #[arg(long)]
    deny: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    user: String,
    operation: String,
    /// TOPIC, group:NAME, txn:NAME, user:NAME, token:ID or cluster
    resource: String,
    /// As from this address
    #[arg(long, default_value = "127.0.0.1")]
    host: String,
}

const COLUMNS: &[Column] = &[
    Column::text("USER", "user"),
    Column::text("PERMISSION", "permission"),
    Column::text("OPERATION", "operation"),
    Column::text("RESOURCE", "resource"),
    Column::text("HOST", "host"),
];

const ANSWER: &[Column] = &[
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
            Self::Check(_) => ANSWER,
            _ => COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List(args) => {
                let client = context.client().await?;
                let wanted = args.user.as_deref().map(principal);
                let all = all(&client).await?;
                let of =
                    all.iter().filter(|acl| wanted.as_ref().is_none_or(|of| *of == acl.principal));
                Ok(Report::table(self.name(), COLUMNS, of.map(row).collect()))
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

fn operation(name: &str) -> Result<Operation, Failure> {
    let wanted = name.to_uppercase().replace('-', "_");
    let found = Operation::ALL.iter().copied().find(|operation| operation.name() == wanted);
    found.ok_or_else(|| {
        let names = Operation::ALL.iter().map(|operation| operation.name());
        let failure = Failure::usage(format!("there is no operation {name}"));
        match suggest::sentence(&wanted, names.clone()) {
            Some(hint) => failure.fix(hint.to_lowercase()),
            None => failure.fix(names.collect::<Vec<_>>().join(", ").to_lowercase()),
        }
    })
}

/// What `TOPIC`, `cluster` and `KIND:NAME` mean, as [`written`] writes them.
fn resource(text: &str) -> Result<(ResourceKind, String), Failure> {
    // No topic's name has a colon.
    let (kind, name) = match text.split_once(':') {
        None if text == "cluster" => (ResourceKind::Cluster, CLUSTER_NAME),
        None => (ResourceKind::Topic, text),
        Some(("topic", name)) => (ResourceKind::Topic, name),
        Some(("group", name)) => (ResourceKind::Group, name),
        Some(("txn", name)) => (ResourceKind::TransactionalId, name),
        Some(("token", name)) => (ResourceKind::DelegationToken, name),
        // Of a user the rules have the principal.
        Some(("user", name)) if name != ANY => return Ok((ResourceKind::User, principal(name))),
        Some(("user", name)) => (ResourceKind::User, name),
        Some((other, _)) => {
            let failure = Failure::usage(format!("{text}: there is no kind of resource {other}"));
            return Err(
                failure.fix("a TOPIC, cluster, group:NAME, txn:NAME, user:NAME or token:ID")
            );
        }
    };
    Ok((kind, name.to_owned()))
}

fn written(acl: &Acl) -> String {
    let kind = match acl.resource {
        ResourceKind::Topic => "topic",
        ResourceKind::Group => "group",
        ResourceKind::Cluster => return "cluster".to_owned(),
        ResourceKind::TransactionalId => "txn",
        ResourceKind::DelegationToken => "token",
        ResourceKind::User => "user",
    };
    let rest = if acl.pattern == PatternKind::Prefixed { "*" } else { "" };
    let own = acl.name.strip_prefix("User:").filter(|_| acl.resource == ResourceKind::User);
    format!("{kind}:{}{rest}", own.unwrap_or(&acl.name))
}

fn row(acl: &Acl) -> Value {
    json!({
        "user": acl.principal.strip_prefix("User:").unwrap_or(&acl.principal),
        "permission": acl.permission.name().to_lowercase(),
        "operation": acl.operation.name().to_lowercase(),
        "resource": written(acl),
        "host": acl.host,
    })
}

impl RuleArgs {
    /// The rules that these words stand for.
    fn acls(&self) -> Result<Vec<Acl>, Failure> {
        use Operation::{Create, Describe, Read, Write};
        let mut all: Vec<(ResourceKind, String, Operation)> = Vec::new();
        for (kind, names, operations) in [
            (ResourceKind::Topic, &self.produce, &[Write, Describe, Create][..]),
            (ResourceKind::Topic, &self.consume, &[Read, Describe]),
            (ResourceKind::Group, &self.group, &[Read]),
            (ResourceKind::TransactionalId, &self.transactional_id, &[Write, Describe]),
        ] {
            for name in names {
                all.extend(operations.iter().map(|of| (kind, name.clone(), *of)));
            }
        }
        if let (Some(of), Some(at)) = (&self.operation, &self.resource) {
            let (kind, name) = resource(at)?;
            all.push((kind, name, operation(of)?));
        }
        if all.is_empty() {
            return Err(Failure::usage("nothing is named that the user may do")
                .fix("such as --produce TOPIC, --consume TOPIC --group GROUP, or `read TOPIC`"));
        }
        Ok(all
            .into_iter()
            .map(|(kind, name, operation)| self.acl(kind, &name, operation))
            .collect())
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
    if args.dry_run.dry_run {
        let report = Report::table("acl grant", COLUMNS, acls.iter().map(row).collect());
        return Ok(Report { dry_run: true, ..report });
    }
    let creations = acls.iter().map(|acl| {
        AclCreation::default()
            .with_resource_type(acl.resource.id())
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(acl.pattern.id())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.id())
            .with_permission_type(acl.permission.id())
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let answer = context.client().await?.any(|_| request.clone()).await?;
    require_authorizer(answer.results.iter().map(|of| of.error_code))?;
    let granted = acls.iter().zip(&answer.results).filter(|(_, of)| of.error_code == 0);
    let report = Report::table("acl grant", COLUMNS, granted.map(|(acl, _)| row(acl)).collect());
    let failed = acls.iter().zip(&answer.results).filter(|(_, of)| of.error_code != 0);
    let errors = failed.map(|(acl, of)| {
        Failure::refused(
            written(acl),
            ErrorCode::from_code(of.error_code),
            of.error_message.as_deref(),
        )
    });
    Ok(report.with_errors(errors.collect()))
}

/// One error instead of one for each rule where the cluster has no authorizer.
fn require_authorizer(mut codes: impl Iterator<Item = i16>) -> Result<(), Failure> {
    let code = ErrorCode::SecurityDisabled;
    if !codes.any(|found| found == code.code()) {
        return Ok(());
    }
    Err(Failure::refused("", code, Some("the cluster has no authorizer, so it has no ACLs")).fix(
        "set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on every node",
    ))
}

async fn revoke(context: &Context, args: &RuleArgs) -> Result<Report, Failure> {
    let acls = args.acls()?;
    if args.dry_run.dry_run {
        let report = Report::table("acl revoke", COLUMNS, acls.iter().map(row).collect());
        return Ok(Report { dry_run: true, ..report });
    }
    let filters = acls.iter().map(|acl| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(acl.resource.id())
            .with_resource_name_filter(Some(text(&acl.name)))
            .with_pattern_type_filter(acl.pattern.id())
            .with_principal_filter(Some(text(&acl.principal)))
            .with_host_filter(Some(text(&acl.host)))
            .with_operation(acl.operation.id())
            .with_permission_type(acl.permission.id())
    });
    let request = DeleteAclsRequest::default().with_filters(filters.collect());
    let answer = context.client().await?.any(|_| request.clone()).await?;
    require_authorizer(answer.filter_results.iter().map(|of| of.error_code))?;
    let (mut gone, mut errors) = (Vec::new(), Vec::new());
    for (acl, of) in acls.iter().zip(&answer.filter_results) {
        if of.error_code != 0 {
            let code = ErrorCode::from_code(of.error_code);
            errors.push(Failure::refused(written(acl), code, of.error_message.as_deref()));
        } else if of.matching_acls.is_empty() {
            let sentence =
                format!("there was no such rule for {}", acl.operation.name().to_lowercase());
            errors.push(Failure::item(written(acl), "RESOURCE_NOT_FOUND", sentence));
        } else {
            gone.push(row(acl));
        }
    }
    Ok(Report::table("acl revoke", COLUMNS, gone).with_errors(errors))
}

async fn all(client: &Client) -> Result<AclSet, Failure> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(EVERY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(EVERY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(EVERY)
        .with_permission_type(EVERY);
    let answer = client.any(|_| request.clone()).await?;
    if answer.error_code != 0 {
        let code = ErrorCode::from_code(answer.error_code);
        return Err(Failure::refused("acls", code, answer.error_message.as_deref()));
    }
    let mut all = AclSet::default();
    for of in &answer.resources {
        for acl in &of.acls {
            // Kinds that are newer than this program decide nothing that it is asked.
            let known = ResourceKind::from_id(of.resource_type)
                .zip(PatternKind::from_id(of.pattern_type))
                .zip(
                    Operation::from_id(acl.operation).zip(Permission::from_id(acl.permission_type)),
                );
            let Some(((resource, pattern), (operation, permission))) = known else { continue };
            all.insert(Acl {
                resource,
                name: of.resource_name.to_string(),
                pattern,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation,
                permission,
            });
        }
    }
    Ok(all)
}

async fn check(context: &Context, args: &CheckArgs) -> Result<Report, Failure> {
    let operation = operation(&args.operation)?;
    let (resource, name) = resource(&args.resource)?;
    let client = context.client().await?;
    let acls = all(&client).await?;
    let authorizer = authorizer(&client).await?;
    let user = principal(&args.user);
    let (kind, user_name) = user.split_once(':').unwrap_or(("User", &args.user));
    let who = Principal { kind: kind.to_owned(), name: user_name.to_owned() };
    let question = Question { principal: &who, host: &args.host, operation, resource, name: &name };
    let verdict = authorizer.decide(&acls, question);
    let because = match verdict.rule {
        Rule::SuperUser => "super.users has it".to_owned(),
        Rule::Acl(acl) => {
            let verb = acl.permission.name().to_lowercase();
            let operation = acl.operation.name().to_lowercase();
            format!("{verb} {} {operation} {} from {}", acl.principal, written(acl), acl.host)
        }
        Rule::NoMatch => "no rule of this resource is for it".to_owned(),
        Rule::NoAcl => "the resource has no rule".to_owned(),
    };
    let row = json!({
        "user": args.user,
        "operation": operation.name().to_lowercase(),
        "resource": args.resource,
        "allowed": if verdict.allowed { "yes" } else { "no" },
        "because": because,
    });
    let report = Report::table("acl check", ANSWER, vec![row]);
    Ok(Report { condition_failed: !verdict.allowed, ..report })
}

/// What the settings of a broker say beside the rules.
async fn authorizer(client: &Client) -> Result<Authorizer, Failure> {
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
            "no authorizer is configured: everybody may do everything",
        );
        return Err(failure.fix("set authorizer.class.name, as docs/security.md says"));
    }
    let users = Principal::parse_all(&value("super.users")).unwrap_or_default();
    let allow_without_acl = value("allow.everyone.if.no.acl.found").eq_ignore_ascii_case("true");
    Ok(Authorizer { super_users: users.into_iter().collect(), allow_without_acl })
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
            assert_eq!(resource(text).unwrap(), (kind, name.to_owned()));
            let acl = Acl {
                resource: kind,
                name: name.to_owned(),
                pattern: PatternKind::Literal,
                principal: "User:ann".to_owned(),
                host: ANY.to_owned(),
                operation: Operation::All,
                permission: Permission::Allow,
            };
            assert!(written(&acl).ends_with(text), "read as it is written: {text}");
        }
        assert!(resource("users:ann").unwrap_err().message.contains("users"));
        assert_eq!(operation("describe-configs").unwrap(), Operation::DescribeConfigs);
        assert!(operation("reed").unwrap_err().fix.is_some());
    }
}
