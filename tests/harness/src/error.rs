//! The harness's error type. It preserves the broker's own error messages.

use ottla_broker::StartError;
use ottla_config::loader::LoadError;
use ottla_protocol::ErrorCode;
use ottla_testkit::NodeError;
use ottla_testkit::controls::ControlError;

/// Why an operation on a test cluster failed, such as a start, a restart or topic creation.
#[derive(Debug, thiserror::Error)]
pub enum HarnessError {
    /// A setting given to [`crate::Builder::config`] is unknown or out of bounds.
    #[error("a setting was rejected: {0}")]
    Config(#[from] LoadError),
    #[error("the broker did not start: {0}")]
    Start(#[from] StartError),
    /// A topic given to the builder was rejected.
    #[error("topic {name} was not created: {code} ({message})")]
    Topic { name: String, code: ErrorCode, message: String },
    /// The broker returned an error to a helper such as `produce`.
    #[error("{request} for topic {topic} was rejected: {code}")]
    Refused { request: &'static str, topic: String, code: ErrorCode },
    #[error("the connection to the broker failed: {0}")]
    Connection(#[from] std::io::Error),
    /// The broker's thread exited, which is a broker bug. Its panic message is on stderr.
    #[error("the broker's thread ended unexpectedly")]
    Gone,
    /// A control had no effect.
    #[error(transparent)]
    Control(#[from] ControlError),
}

impl From<NodeError> for HarnessError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Start(error) => Self::Start(error),
            NodeError::Thread(error) => Self::Connection(error),
            NodeError::ThreadExited => Self::Gone,
        }
    }
}
