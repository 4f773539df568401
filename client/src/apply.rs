//! Makes a cluster match YAML files of topics, users, ACLs, quotas and schemas, and exports such a file.
//!
//! ```text
//!   files ──> Declaration ──┐
//!                           ├──> Plan ──> validate ──> execute
//!   cluster ──> state ──────┘
//! ```
//!
//! Parsing and planning do no I/O. The caller prints the plan and asks for consent.
//! Invariants: no topic or schema is deleted, and no password but a KafkaUser's earlier one. A plan follows
//! from the files and the cluster alone, so an interrupted run can be repeated. No message contains a
//! password.

mod access;
mod configs;
mod declaration;
mod execute;
mod export;
mod files;
mod native;
mod plan;
mod schemas;
mod state;
mod strimzi;
mod yaml;

use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use serde_json::Value;

use crate::Client;
use crate::backoff::Deadline;
use crate::error::ClientError;
pub use declaration::Declaration;
pub use execute::Outcome;
pub use export::Export;
pub use files::load;
pub use plan::{Change, Options, Plan, Summary};
pub use schemas::{concurrently, list_versions};

/// How long a broker may take to learn of the changes that the controller has made.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The top-level keys of a file.
pub const SECTIONS: [&str; 5] = ["topics", "users", "acls", "quotas", "schemas"];
/// The code of a mistake in a file.
pub const INVALID_FILE: &str = "INVALID_FILE";
/// The code with which a [`Registry`] reports that the cluster has none.
pub const NO_REGISTRY: &str = "NO_SCHEMA_REGISTRY";

/// Why one entry of a file cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// `FILE:LINE`, if it concerns an entry.
    pub at: String,
    /// Kafka's error name, or one in the same style.
    pub code: String,
    pub message: String,
}

impl Problem {
    pub fn new(at: &str, code: &str, message: impl Into<String>) -> Self {
        Self { at: at.to_owned(), code: code.to_owned(), message: message.into() }
    }

    fn invalid(at: &str, message: impl Into<String>) -> Self {
        Self::new(at, INVALID_FILE, message)
    }

    fn rejected(at: &str, what: &str, code: ErrorCode, message: Option<&str>) -> Self {
        let message = message.filter(|text| !text.is_empty()).unwrap_or_else(|| code.message());
        Self::new(at, code.name(), format!("{what}: {message}"))
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.at.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.at, self.message)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Problems(Vec<Problem>),
}

impl From<Problem> for ApplyError {
    fn from(problem: Problem) -> Self {
        Self::Problems(vec![problem])
    }
}

fn require_none(problems: Vec<Problem>) -> Result<(), ApplyError> {
    if problems.is_empty() { Ok(()) } else { Err(ApplyError::Problems(problems)) }
}

/// A schema registry's REST API.
pub trait Registry: Sync + fmt::Debug {
    /// Returns the response's body, or `None` for status 404. A null `body` sends none.
    fn call<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        body: &'a Value,
    ) -> BoxFuture<'a, Result<Option<Value>, Problem>>;

    /// Whether this is the cluster's registry, which lists complete versions and takes pipelined requests.
    fn is_built_in(&self) -> bool {
        false
    }
}

/// The cluster to change or to export. Its futures are boxed, so that only this crate compiles them.
#[derive(Clone, Copy, Debug)]
pub struct Cluster<'a> {
    pub client: &'a Client,
    pub registry: &'a dyn Registry,
}

impl<'a> Cluster<'a> {
    /// Reads what the files name, and compares it with them.
    pub fn plan(
        self,
        declared: &'a Declaration,
        options: Options,
    ) -> BoxFuture<'a, Result<Plan, ApplyError>> {
        Box::pin(async move {
            let state = state::read(self.client, declared, options).await?;
            let mut plan = plan::compare(declared, &state, options);
            let changes = schemas::plan(self.registry, &declared.schemas).await?;
            plan.add_schemas(changes);
            Ok(plan)
        })
    }

    /// Has the cluster check every change that it can check without making it.
    pub fn validate(self, plan: &'a Plan) -> BoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(execute::validate(self, plan))
    }

    /// Makes the changes, one kind after the other, and stops after the first kind with a failure.
    pub fn execute(self, plan: &'a Plan) -> BoxFuture<'a, (Vec<Outcome>, Result<(), ApplyError>)> {
        Box::pin(execute::execute(self, plan))
    }

    /// Waits until the client's broker shows the applied files. Returns a warning if it cannot be asked.
    ///
    /// # Errors
    /// A difference remains, as when another run has created the same topic.
    pub fn await_match(
        self,
        declared: &'a Declaration,
        options: Options,
    ) -> BoxFuture<'a, Result<Option<String>, Problem>> {
        Box::pin(async move {
            let options = Options { update_passwords: false, ..options };
            let mut deadline = Deadline::with_short_backoff(PROPAGATION_TIMEOUT);
            loop {
                let state = match state::read(self.client, declared, options).await {
                    Ok(state) => state,
                    Err(error) => {
                        return Ok(Some(format!("the result cannot be checked: {error}")));
                    }
                };
                let plan = plan::compare(declared, &state, options);
                let Some(change) = plan.changes.first() else { return Ok(None) };
                if !deadline.pause().await {
                    return Err(change.problem("CONFLICT", "it still differs from the files"));
                }
            }
        })
    }

    /// Reads these [`SECTIONS`] of the cluster.
    pub fn export(self, sections: &'a [String]) -> BoxFuture<'a, Result<Export, ApplyError>> {
        Box::pin(export::read(self, sections))
    }
}
