//! Sends mirror requests to the cluster, and turns its refusals into failures.

use std::fmt;

use bytes::Bytes;
use clap::Args;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::Client;
use ottla_client::backoff::Deadline;
use ottla_client::error::ClientError;
use ottla_mirroring_model::admin::{MirrorStatus, Refusal, Request, Response, TAG};
use ottla_protocol::error_code::ErrorCode;

use crate::exit::Exit;
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(crate) struct Selection {
    /// The mirror
    #[arg(value_name = "NAME")]
    pub(super) mirror: String,
    /// Only these topics: names, not patterns
    #[arg(value_name = "TOPIC")]
    pub(super) topics: Vec<String>,
}

/// As on the command line.
impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.mirror)?;
        self.topics.iter().try_for_each(|topic| write!(f, " {topic}"))
    }
}

/// Sends a request to any broker. A refusal is a failure, and so is a broker without mirroring, with the
/// code `UNSUPPORTED`.
pub(crate) async fn call(client: &Client, request: &Request) -> Result<Response, Failure> {
    let body = serde_json::to_vec(request).map_err(|error| Failure::usage(error.to_string()))?;
    let request =
        DescribeClusterRequest::default().with_unknown_tagged_field(TAG, Bytes::from(body));
    let send = async || {
        let body = match client.send_any::<DescribeClusterRequest>(|_| request.clone()).await {
            Err(ClientError::Unsupported { .. }) => None,
            result => result?.unknown_tagged_fields.remove(&TAG),
        };
        serde_json::from_slice(&body.ok_or_else(unsupported)?).map_err(|_| bad_response())
    };
    Box::pin(with_retries(client.deadline(), send)).await
}

/// Repeats `send` while it is refused for a temporary cause, such as a controller election.
pub(crate) async fn with_retries(
    mut deadline: Deadline,
    send: impl AsyncFn() -> Result<Response, Failure>,
) -> Result<Response, Failure> {
    loop {
        let (code, problem) = match send().await? {
            Response::Refused(Refusal { code, problem }) => (ErrorCode::from_code(code), problem),
            response => return Ok(response),
        };
        if code.retriable() && deadline.pause().await {
            continue;
        }
        let exit = if code.retriable() { Exit::Unreachable } else { Exit::ItemFailed };
        // A denial gets the same fix as in every other command.
        let fix = (code != ErrorCode::ClusterAuthorizationFailed).then_some(problem.fix);
        return Err(Failure { fix, ..Failure::new(code.name(), problem.cause, exit) });
    }
}

pub(super) async fn statuses(
    client: &Client,
    request: &Request,
) -> Result<Vec<MirrorStatus>, Failure> {
    match call(client, request).await? {
        Response::Status(mirrors) => Ok(mirrors),
        _ => Err(bad_response()),
    }
}

/// The status of the one mirror that `request` names.
pub(super) async fn status(client: &Client, request: &Request) -> Result<MirrorStatus, Failure> {
    statuses(client, request).await?.pop().ok_or_else(bad_response)
}

fn unsupported() -> Failure {
    let message = "this broker has no mirrors: it is Apache Kafka or an earlier Ottla release";
    Failure::new("UNSUPPORTED", message, Exit::ItemFailed)
        .fix("give -b the address of the Ottla cluster that receives the copy, or upgrade it")
}

pub(crate) fn bad_response() -> Failure {
    Failure::new("BAD_RESPONSE", "cannot read the response about mirrors", Exit::ItemFailed)
        .fix("use the `ottla` binary of the brokers' release")
}
