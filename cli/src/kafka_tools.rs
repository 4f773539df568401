//! Replacements for Kafka's command-line tools, as the container image offers them: `ottla kafka-topics
//! --list`.
//!
//! This file lists the tools and turns their failures into text and exit codes. Scripts parse the output, so
//! formats and exit codes are those of Kafka 4.4 and not those of other `ottla` commands.
//! Invariant: an option works as in Kafka or is rejected, unless it cannot change the result.

mod acls;
mod cluster;
mod configs;
mod consumer;
mod error;
mod groups;
mod log_dirs;
mod offsets;
mod options;
mod output;
mod producer;
mod topic_filter;
mod topics;

use std::ffi::OsString;
use std::process::ExitCode;

use futures_util::future::LocalBoxFuture;

use crate::signals::Interrupt;
use error::{ToolError, ToolResult};
use options::{Options, Spec};
use output::{err, out};

/// The release whose tools are imitated.
const KAFKA_VERSION: &str = "4.4.0";

struct Tool {
    name: &'static str,
    /// The arguments of the example in `--help`.
    example: &'static str,
    spec: Spec,
    run: for<'a> fn(&'a Options) -> LocalBoxFuture<'a, ToolResult>,
}

impl Tool {
    fn help(&self) -> String {
        format!("{}\n\nExample:\n  ottla {} {}", self.spec.help(), self.name, self.example)
    }

    fn may_change(&self, options: &Options) -> bool {
        const CHANGES: [&str; 7] =
            ["add", "alter", "create", "delete", "delete-offsets", "execute", "remove"];
        match self.name {
            "kafka-console-producer" => true,
            "kafka-console-consumer" => options.has("group"),
            _ => CHANGES.iter().any(|name| options.has(name)),
        }
    }
}

const TOOLS: &[Tool] = &[
    Tool {
        name: "kafka-acls",
        example: "--bootstrap-server localhost:9092 \
                  --add --allow-principal User:ann --producer --topic orders",
        spec: acls::SPEC,
        run: |o| Box::pin(until_signal(acls::run(o))),
    },
    Tool {
        name: "kafka-broker-api-versions",
        example: "--bootstrap-server localhost:9092",
        spec: cluster::API_VERSIONS,
        run: |o| Box::pin(until_signal(cluster::api_versions(o))),
    },
    Tool {
        name: "kafka-cluster",
        example: "cluster-id --bootstrap-server localhost:9092",
        spec: cluster::CLUSTER,
        run: |o| Box::pin(until_signal(cluster::cluster_id(o))),
    },
    Tool {
        name: "kafka-configs",
        example: "--bootstrap-server localhost:9092 \
                  --alter --topic orders --add-config retention.ms=86400000",
        spec: configs::SPEC,
        run: |o| Box::pin(until_signal(configs::run(o))),
    },
    Tool {
        name: "kafka-console-consumer",
        example: "--bootstrap-server localhost:9092 --topic orders --from-beginning",
        spec: consumer::SPEC,
        run: |o| Box::pin(consumer::run(o)),
    },
    Tool {
        name: "kafka-console-producer",
        example: "--bootstrap-server localhost:9092 --topic orders",
        spec: producer::SPEC,
        run: |o| Box::pin(producer::run(o)),
    },
    Tool {
        name: "kafka-consumer-groups",
        example: "--bootstrap-server localhost:9092 --describe --group billing",
        spec: groups::SPEC,
        run: |o| Box::pin(until_signal(groups::run(o))),
    },
    Tool {
        name: "kafka-get-offsets",
        example: "--bootstrap-server localhost:9092 --topic orders",
        spec: offsets::SPEC,
        run: |o| Box::pin(until_signal(offsets::run(o))),
    },
    Tool {
        name: "kafka-log-dirs",
        example: "--bootstrap-server localhost:9092 --describe --topic-list orders",
        spec: log_dirs::SPEC,
        run: |o| Box::pin(until_signal(log_dirs::run(o))),
    },
    Tool {
        name: "kafka-metadata-quorum",
        example: "--bootstrap-server localhost:9092 describe --status",
        spec: cluster::QUORUM,
        run: |o| Box::pin(until_signal(cluster::quorum(o))),
    },
    Tool {
        name: "kafka-topics",
        example: "--bootstrap-server localhost:9092 --create --topic orders --partitions 3",
        spec: topics::SPEC,
        run: |o| Box::pin(until_signal(topics::run(o))),
    },
];

/// Runs the tool that the first argument names; `None` if it names none.
pub(crate) fn main() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let name = arguments.next()?;
    let tool = TOOLS.iter().find(|tool| name == tool.name)?;
    Some(match run(tool, arguments) {
        Ok(()) if !output::has_failed() => ExitCode::SUCCESS,
        Ok(()) | Err(ToolError::Reported) => ExitCode::FAILURE,
        Err(ToolError::Interrupted) => crate::exit::Exit::Interrupted.into(),
        Err(ToolError::Usage(text) | ToolError::Failed(text)) => {
            err(format!("{}: {text}", tool.name));
            ExitCode::FAILURE
        }
    })
}

fn run(tool: &Tool, arguments: impl Iterator<Item = OsString>) -> ToolResult {
    let arguments: Result<Vec<String>, _> = arguments.map(OsString::into_string).collect();
    let arguments = arguments.map_err(|_| ToolError::usage("an argument is not UTF-8"))?;
    let mut options = Options::parse(&tool.spec, &arguments)?;
    options.may_change = tool.may_change(&options);
    if options.has("version") {
        out(KAFKA_VERSION);
        return Ok(());
    }
    if options.has("help") {
        return Err(ToolError::Usage(tool.help()));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ToolError::failed)?;
    let outcome = runtime.block_on((tool.run)(&options));
    // A thread that is blocked on stdin or stdout must not delay the exit.
    runtime.shutdown_background();
    outcome
}

/// Runs `work` until a signal arrives. PID 1 of a container ignores signals for which it has no handler.
async fn until_signal(work: impl Future<Output = ToolResult>) -> ToolResult {
    let interrupt = Interrupt::install()?;
    interrupt.until_signal(work).await.unwrap_or(Err(ToolError::Interrupted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_help_ends_with_an_example_that_the_tool_parses() {
        for tool in TOOLS {
            let Err(ToolError::Usage(help)) = run(tool, std::iter::once("--help".into())) else {
                panic!("{} has no help", tool.name);
            };
            let start = format!("Example:\n  ottla {} ", tool.name);
            let (_, example) = help.split_once(&start).expect(tool.name);
            let arguments: Vec<String> = example.split(' ').map(str::to_owned).collect();
            let options = Options::parse(&tool.spec, &arguments).expect(tool.name);
            assert!(options.has("bootstrap-server"), "{help}");
            assert_eq!(options.positionals.len(), usize::from(tool.spec.has_subcommands), "{help}");
        }
    }
}
