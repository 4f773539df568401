//! `kafka-log-dirs`: prints the brokers' log directories and replica sizes as JSON.

use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use ottla_client::admin;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::error::{ToolError, ToolResult};
use super::options::{Options, Spec, number};
use super::output::{joined, out};

pub(super) const SPEC: Spec =
    Spec { values: "broker-list topic-list", flags: "describe", ..Spec::NONE };

// Scripts search the text, so the fields have the order of Kafka's output.
#[derive(Serialize)]
struct Document {
    brokers: Vec<Broker>,
    version: u8,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Broker {
    broker: i32,
    log_dirs: Vec<Directory>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    partitions: Vec<Replica>,
    error: Option<String>,
    log_dir: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Replica {
    partition: String,
    size: i64,
    offset_lag: i64,
    is_future: bool,
}

pub(super) async fn run(options: &Options) -> ToolResult {
    options.one_of("describe")?;
    let list = |name| -> ToolResult<Vec<&str>> {
        let items = options.value(name)?.unwrap_or_default().split(',');
        Ok(items.filter(|item| !item.is_empty()).collect())
    };
    let topics = list("topic-list")?;
    let wanted = list("broker-list")?.into_iter().map(|id| number::<i32>("broker-list", id));
    let mut wanted = wanted.collect::<ToolResult<Vec<_>>>()?;
    let client = options.client().await?;
    let view = client.metadata(Some(&[])).await?;
    let existing: Vec<i32> = view.brokers.iter().map(|broker| broker.id).collect();
    let missing: Vec<_> = wanted.iter().filter(|id| !existing.contains(id)).collect();
    if !missing.is_empty() {
        return Err(ToolError::failed(format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            joined(missing, ","),
            joined(&existing, ",")
        )));
    }
    if wanted.is_empty() {
        wanted = existing;
    }
    wanted.sort_unstable();
    wanted.dedup();
    out("Querying brokers for log directories information");
    let mut brokers = Vec::new();
    for broker in wanted.iter().copied() {
        let results = admin::log_dirs(&client, broker).await?.results;
        let log_dirs = results.iter().map(|result| directory(result, &topics)).collect();
        brokers.push(Broker { broker, log_dirs });
    }
    out(format!("Received log directory information from brokers {}", joined(wanted, ",")));
    out(serde_json::to_string(&Document { brokers, version: 1 }).map_err(ToolError::failed)?);
    Ok(())
}

fn directory(result: &DescribeLogDirsResult, topics: &[&str]) -> Directory {
    let chosen =
        result.topics.iter().filter(|topic| topics.is_empty() || topics.contains(&&**topic.name));
    let partitions = chosen.flat_map(|topic| {
        topic.partitions.iter().map(|replica| Replica {
            partition: format!("{}-{}", &**topic.name, replica.partition_index),
            size: replica.partition_size,
            offset_lag: replica.offset_lag,
            is_future: replica.is_future_key,
        })
    });
    let error = match ErrorCode::from_code(result.error_code) {
        ErrorCode::None => None,
        ErrorCode::KafkaStorageError => {
            Some("org.apache.kafka.common.errors.KafkaStorageException")
        }
        other => Some(other.name()),
    };
    Directory {
        partitions: partitions.collect(),
        error: error.map(str::to_owned),
        log_dir: result.log_dir.to_string(),
    }
}
