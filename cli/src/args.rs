//! The command-line definition: global options, the command tree, aliases, help texts and dispatch.
//!
//! The commands are implemented elsewhere.
//! Invariant: command nouns are singular and have plural aliases; `ls`, `rm` and `desc` are aliases of list,
//! delete and describe.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser, Subcommand, ValueEnum};
use futures_util::future::LocalBoxFuture;

use crate::acl::AclCommand;
use crate::apply::{self, ApplyArgs, ExportArgs};
use crate::bench::BenchCommand;
use crate::broker::BrokerCommand;
use crate::cert::CertCommand;
use crate::client::{self, ClientCommand};
use crate::cluster::ClusterCommand;
use crate::completion::CompletionArgs;
use crate::config::ConfigCommand;
use crate::consume::ConsumeArgs;
use crate::context::Context;
use crate::doctor::DoctorArgs;
use crate::failure::Failure;
use crate::group::GroupCommand;
use crate::log::LogCommand;
use crate::mirror::MirrorCommand;
use crate::output::{Column, Format, Report};
use crate::partition::PartitionCommand;
use crate::produce::ProduceArgs;
use crate::profile::ProfileCommand;
use crate::quota::QuotaCommand;
use crate::schema::SchemaCommand;
use crate::server::{DevArgs, ServeArgs};
use crate::settings::{SettingSources, Settings};
use crate::topic::TopicCommand;
use crate::txn::TxnCommand;
use crate::user::UserCommand;
use crate::values::parsers::parse_duration;
use crate::{bench, consume, doctor, produce};

#[derive(Parser, Debug)]
#[command(
    name = "ottla",
    version,
    about = "A Kafka-compatible log broker and its tools",
    after_help = "The topic setting ottla.iceberg.mode keeps an Iceberg table of a topic, for SQL.",
    disable_help_subcommand = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Common options")]
pub(crate) struct GlobalArgs {
    /// Bootstrap brokers, HOST:PORT,... [default: localhost:9092]
    #[arg(
        short,
        long,
        global = true,
        value_name = "HOST:PORT",
        visible_alias = "brokers",
        alias = "bootstrap-servers"
    )]
    pub(crate) bootstrap_server: Option<String>,
    /// A client setting by its Java or librdkafka name; `ottla help settings` lists them
    #[arg(short = 'X', global = true, value_name = "KEY=VALUE")]
    pub(crate) options: Vec<String>,
    /// Client settings in a Java .properties file [env: OTTLA_COMMAND_CONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) command_config: Option<PathBuf>,
    /// A cluster that `ottla profile create` has saved [env: OTTLA_PROFILE]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) profile: Option<String>,
    /// Timeout of an operation, such as 30s
    #[arg(long, global = true, value_name = "SPAN", value_parser = parse_duration)]
    pub(crate) timeout: Option<Duration>,
    /// Output format
    #[arg(long, global = true, value_enum, env = "OTTLA_FORMAT")]
    pub(crate) format: Option<Format>,
    /// Print plain numbers instead of units
    #[arg(long, global = true)]
    pub(crate) raw: bool,
    #[arg(long, global = true, value_enum, default_value_t, hide_possible_values = true)]
    /// When to use color: auto, always or never
    pub(crate) color: Color,
    /// Print the TSV column names, in order, without connecting
    #[arg(long, global = true)]
    pub(crate) columns: bool,
    /// Repeat a read-only command at this interval, 2s by default
    #[arg(
        long,
        global = true,
        value_name = "SPAN",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "2s",
        value_parser = parse_duration
    )]
    pub(crate) watch: Option<Duration>,
    /// Print each client setting and its source
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
}

impl GlobalArgs {
    pub(crate) fn setting_sources(&self) -> SettingSources<'_> {
        SettingSources {
            bootstrap: self.bootstrap_server.as_deref(),
            options: &self.options,
            file: self.command_config.as_deref(),
            profile: self.profile.as_deref(),
            timeout: self.timeout,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(crate) enum Color {
    #[default]
    Auto,
    Always,
    Never,
}

/// [`Cli`] with only the commands that start a broker. The full command tree takes half a megabyte of code
/// and as much heap, which would stay in the broker's memory.
#[derive(Parser, Debug)]
#[command(name = "ottla", version, disable_help_subcommand = true, max_term_width = 100)]
struct ServerCli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: ServerCommand,
}

impl Cli {
    /// Parses the arguments of this process.
    ///
    /// # Errors
    /// Clap's error for invalid arguments. Clap also returns a request for help as an error.
    pub(crate) fn from_process_args() -> Result<Self, clap::Error> {
        let first = std::env::args_os().nth(1);
        match first.as_ref().and_then(|word| word.to_str()) {
            Some("dev" | "serve" | "start") => {
                ServerCli::try_parse().map(|ServerCli { global, command }| Self {
                    global,
                    command: Command::Server(command),
                })
            }
            _ => Self::try_parse(),
        }
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum ServerCommand {
    /// Run a development broker: no setup, in memory unless --data is given
    ///
    /// `--brokers 3` runs a cluster of three brokers in this process.
    Dev(DevArgs),
    /// Run a production broker
    #[command(alias = "start")]
    Serve(ServeArgs),
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    #[command(flatten)]
    Server(ServerCommand),
    /// Topics: list, describe, create, delete, set, unset, grow, trim, compact, offsets, drop-table,
    /// erase-rows
    #[command(subcommand, alias = "topics")]
    Topic(TopicCommand),
    /// Write the lines of stdin to a topic: `seq 3 | ottla produce orders`
    Produce(ProduceArgs),
    /// Print the records of topics: `ottla consume orders -o start`
    Consume(ConsumeArgs),
    /// Schemas: list, show, register, check, diff, delete, compatibility, mode, import
    #[command(subcommand, alias = "schemas")]
    Schema(SchemaCommand),
    /// Benchmark a cluster: produce, consume, e2e, transactions
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Consumer groups: list, describe, lag, seek, delete, delete-offsets, remove-members
    #[command(subcommand, alias = "groups")]
    Group(GroupCommand),
    /// Connected applications: list
    #[command(subcommand, alias = "clients")]
    Client(ClientCommand),
    /// Transactions: list, describe, producers, hanging, abort
    #[command(subcommand, alias = "txns", alias = "transaction", alias = "transactions")]
    Txn(TxnCommand),
    /// Settings of topics, brokers and groups: get, set, unset, list, explain, show, check
    #[command(subcommand, alias = "configs")]
    Config(ConfigCommand),
    /// The cluster: info, health, quorum, recover, accept-loss, backup, restore, scrub, finalize-upgrade,
    /// secret
    #[command(subcommand, alias = "clusters")]
    Cluster(ClusterCommand),
    /// Partitions: list, dirs, move, rebalance, elect, moves, cancel, unpin, verify, accept-loss
    #[command(subcommand, alias = "partitions")]
    Partition(PartitionCommand),
    /// Brokers: list, may-stop, maintain, drain, resume, remove, apis
    #[command(subcommand, alias = "brokers")]
    Broker(BrokerCommand),
    /// Copies of other clusters: check, create, status, verify, pause, resume, promote, failover, reverse,
    /// delete
    #[command(subcommand, alias = "mirrors")]
    Mirror(MirrorCommand),
    /// Logs on disk, without a broker: dump, stat, verify, find, export, replay
    #[command(subcommand, alias = "logs")]
    Log(LogCommand),
    /// SCRAM users: list, set, delete, import
    #[command(subcommand, alias = "users")]
    User(UserCommand),
    /// ACLs: list, grant, revoke, check
    #[command(subcommand, alias = "acls")]
    Acl(AclCommand),
    /// Client quotas: list, set, unset, resolve
    #[command(subcommand, alias = "quotas")]
    Quota(QuotaCommand),
    /// Make the cluster match YAML files of topics, users, ACLs, quotas and schemas
    Apply(ApplyArgs),
    /// Print the cluster as a file for `ottla apply`, without passwords
    Export(ExportArgs),
    /// TLS certificates for a local broker and its clients: dev
    #[command(subcommand, alias = "certs")]
    Cert(CertCommand),
    /// Named clusters for the other commands: create, use, list, delete
    #[command(subcommand, alias = "profiles")]
    Profile(ProfileCommand),
    /// Diagnose connection problems: DNS, TCP, TLS, SASL and advertised addresses
    Doctor(DoctorArgs),
    /// Generate shell completions, which include the names of topics and groups
    Completion(CompletionArgs),
    /// Show help for a command; --json prints the whole command tree
    Help(HelpArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct HelpArgs {
    /// The command, `settings` or `units`
    pub(crate) command: Vec<String>,
    /// Every command with its options, as one JSON document
    #[arg(long)]
    pub(crate) json: bool,
}

impl Command {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Server(ServerCommand::Dev(_)) => "dev",
            Self::Server(ServerCommand::Serve(_)) => "serve",
            Self::Topic(command) => command.name(),
            Self::Produce(_) => "produce",
            Self::Consume(_) => "consume",
            Self::Bench(command) => command.name(),
            Self::Schema(command) => command.name(),
            Self::Group(command) => command.name(),
            Self::Client(_) => client::NAME,
            Self::Txn(command) => command.name(),
            Self::Config(command) => command.name(),
            Self::Cluster(command) => command.name(),
            Self::Partition(command) => command.name(),
            Self::Broker(command) => command.name(),
            Self::Mirror(command) => command.name(),
            Self::Log(command) => command.name(),
            Self::User(command) => command.name(),
            Self::Acl(command) => command.name(),
            Self::Quota(command) => command.name(),
            Self::Cert(command) => command.name(),
            Self::Profile(command) => command.name(),
            Self::Apply(_) => "apply",
            Self::Export(_) => "export",
            Self::Doctor(_) => "doctor",
            Self::Completion(_) => "completion",
            Self::Help(_) => "help",
        }
    }

    /// The columns of the command's TSV.
    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::Topic(command) => command.columns(),
            Self::Produce(_) => produce::COLUMNS,
            Self::Consume(_) => consume::COLUMNS,
            Self::Bench(_) => bench::COLUMNS,
            Self::Schema(command) => command.columns(),
            Self::Group(command) => command.columns(),
            Self::Client(_) => client::COLUMNS,
            Self::Txn(command) => command.columns(),
            Self::Config(command) => command.columns(),
            Self::Cluster(command) => command.columns(),
            Self::Partition(command) => command.columns(),
            Self::Broker(command) => command.columns(),
            Self::Mirror(command) => command.columns(),
            Self::Log(command) => command.columns(),
            Self::User(command) => command.columns(),
            Self::Acl(command) => command.columns(),
            Self::Quota(command) => command.columns(),
            Self::Cert(command) => command.columns(),
            Self::Profile(_) => ProfileCommand::columns(),
            Self::Doctor(_) => doctor::COLUMNS,
            Self::Apply(_) => apply::COLUMNS,
            Self::Completion(_) | Self::Export(_) | Self::Help(_) | Self::Server(_) => &[],
        }
    }

    /// Whether the command is read-only, so that `--watch` can repeat it.
    pub(crate) fn is_read_only(&self) -> bool {
        is_read_only(self.name())
    }

    /// Whether the command may change the cluster. A new command counts until it is listed here.
    pub(crate) fn may_change(&self, settings: &Settings) -> bool {
        const READS: [&str; 7] = ["check", "diff", "doctor", "explain", "export", "show", "verify"];
        if let Self::Consume(args) = self {
            return args.group(settings).is_some();
        }
        let verb = self.name().rsplit(' ').next().unwrap_or_default();
        !self.is_read_only() && !READS.contains(&verb)
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::Topic(command) => command.run(context).await,
            Self::Produce(args) => produce::run(context, args).await,
            Self::Consume(args) => consume::run(context, args).await,
            Self::Bench(command) => command.run(context).await,
            Self::Schema(command) => command.run(context).await,
            Self::Group(command) => command.run(context).await,
            Self::Client(command) => client::run(context, command).await,
            Self::Txn(command) => command.run(context).await,
            Self::Config(command) => command.run(context).await,
            Self::Cluster(command) => command.run(context).await,
            Self::Partition(command) => command.run(context).await,
            Self::Broker(command) => command.run(context).await,
            Self::Mirror(command) => command.run(context).await,
            Self::Log(command) => command.run(context),
            Self::User(command) => command.run(context).await,
            Self::Acl(command) => command.run(context).await,
            Self::Quota(command) => command.run(context).await,
            Self::Apply(args) => apply::run(context, args).await,
            Self::Export(args) => apply::export(context, args).await,
            Self::Cert(command) => command.run(),
            Self::Profile(command) => command.run(context),
            Self::Doctor(args) => doctor::run(context, args, run_words).await,
            // These are not client commands: `main` runs them.
            Self::Completion(_) | Self::Help(_) | Self::Server(_) => Ok(Report::default()),
        }
    }
}

fn run_words<'a>(
    context: &'a Context,
    words: Vec<&'a str>,
) -> LocalBoxFuture<'a, Result<Report, Failure>> {
    Box::pin(async move {
        let cli = Cli::try_parse_from(["ottla"].into_iter().chain(words));
        cli.map_err(|error| Failure::usage(error.to_string()))?.command.run(context).await
    })
}

/// Whether the command with this full name works without connecting to a broker.
pub(crate) fn is_offline(name: &str) -> bool {
    name.starts_with("log ")
        || matches!(
            name,
            "cert dev"
                | "cluster accept-loss"
                | "cluster recover"
                | "cluster secret"
                | "config check"
                | "config show"
                | "profile delete"
                | "profile list"
                | "profile use"
        )
}

/// Whether the command with this full name, such as `topic list`, is read-only.
pub(crate) fn is_read_only(name: &str) -> bool {
    let verb = name.rsplit(' ').next().unwrap_or_default();
    [
        "list",
        "describe",
        "offsets",
        "lag",
        "get",
        "info",
        "health",
        "may-stop",
        "quorum",
        "moves",
        "dirs",
        "apis",
        "producers",
        "hanging",
        "resolve",
        "status",
    ]
    .contains(&verb)
        || name == "export"
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_tree_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn each_summary_lists_all_subcommands() {
        for command in Cli::command().get_subcommands() {
            let summary = command.get_about().expect("a summary").to_string();
            for name in command.get_subcommands().map(clap::Command::get_name) {
                assert!(summary.split([' ', ',']).any(|word| word == name), "{summary}: no {name}");
            }
        }
    }

    #[test]
    fn server_cli_matches_the_full_command_tree() {
        ServerCli::command().debug_assert();
        let mut whole = Cli::command();
        for mut small in ServerCli::command().get_subcommands().cloned() {
            let large = whole.find_subcommand_mut(small.get_name()).expect("the same command");
            assert_eq!(small.render_long_help().to_string(), large.render_long_help().to_string());
        }
        for line in
            ["ottla dev --port 0 --print json", "ottla start --set a=b", "ottla serve --hlep"]
        {
            let small = ServerCli::try_parse_from(line.split(' '))
                .map(|cli| format!("{:?} {:?}", cli.global, cli.command));
            let large = Cli::try_parse_from(line.split(' ')).map(|cli| match cli.command {
                Command::Server(command) => format!("{:?} {command:?}", cli.global),
                other => panic!("{line}: {other:?}"),
            });
            assert_eq!(
                small.map_err(|e| e.to_string()),
                large.map_err(|e| e.to_string()),
                "{line}"
            );
        }
    }

    #[test]
    fn plurals_and_short_verbs_work() {
        for line in [
            "ottla topics ls --format json",
            "ottla topic rm a b --yes",
            "ottla -b h:1 topic desc a",
            "ottla topic describe a --brokers h:1",
            "ottla consume t -o -5 -f %v",
            "ottla topic trim t:0 --before -5",
            "ottla topic list --watch",
            "ottla config list",
            "ottla config list --broker 1",
        ] {
            let parsed = Cli::try_parse_from(line.split(' '));
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }
}
