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
mod offsets;
mod options;
mod output;
mod producer;
mod topic_filter;
mod topics;

use std::ffi::OsString;
use std::process::ExitCode;

use futures_util::future::LocalBoxFuture;

use crate::signals::shutdown_signal;
use error::{ToolError, ToolResult};
use options::{Options, Spec};
use output::{err, out};

/// The release whose tools are imitated.
const KAFKA_VERSION: &str = "4.4.0";

struct Tool {
    name: &'static str,
    spec: Spec,
    run: for<'a> fn(&'a Options) -> LocalBoxFuture<'a, ToolResult>,
}

const TOOLS: &[Tool] = &[
    Tool { name: "kafka-acls", spec: acls::SPEC, run: |o| Box::pin(until_signal(acls::run(o))) },
    Tool {
        name: "kafka-broker-api-versions",
        spec: cluster::API_VERSIONS,
        run: |o| Box::pin(until_signal(cluster::api_versions(o))),
    },
    Tool {
        name: "kafka-cluster",
        spec: cluster::CLUSTER,
        run: |o| Box::pin(until_signal(cluster::cluster_id(o))),
    },
    Tool {
        name: "kafka-configs",
        spec: configs::SPEC,
        run: |o| Box::pin(until_signal(configs::run(o))),
    },
    Tool {
        name: "kafka-console-consumer",
        spec: consumer::SPEC,
        run: |o| Box::pin(consumer::run(o)),
    },
    Tool {
        name: "kafka-console-producer",
        spec: producer::SPEC,
        run: |o| Box::pin(producer::run(o)),
    },
    Tool {
        name: "kafka-consumer-groups",
        spec: groups::SPEC,
        run: |o| Box::pin(until_signal(groups::run(o))),
    },
    Tool {
        name: "kafka-get-offsets",
        spec: offsets::SPEC,
        run: |o| Box::pin(until_signal(offsets::run(o))),
    },
    Tool {
        name: "kafka-metadata-quorum",
        spec: cluster::QUORUM,
        run: |o| Box::pin(until_signal(cluster::quorum(o))),
    },
    Tool {
        name: "kafka-topics",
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
    let options = Options::parse(&tool.spec, &arguments)?;
    if options.has("version") {
        out(KAFKA_VERSION);
        return Ok(());
    }
    if options.has("help") {
        return Err(ToolError::Usage(tool.spec.help()));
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
    tokio::select! {
        outcome = Box::pin(work) => outcome,
        () = shutdown_signal() => Err(ToolError::Interrupted),
    }
}
