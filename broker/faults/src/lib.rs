//! Fault injection and request recording for tests.
//!
//! ```text
//!   request ──intercept──> action: wait, then fail, disconnect, never respond, or serve normally
//!                └──> request history, with the response's error once it is known
//! ```
//!
//! Matches requests against each [`Fault`], counts hits, records requests, and builds a response with any
//! error code for any API. This crate uses no socket or clock and does not execute requests.
//! Invariants: a rejected request has no effect, because no handler sees it. A broker that is not under test
//! uses only the table of error fields, to find the errors that it sends.

mod control_socket;
mod error_fields;
mod fault;
mod fetch;
mod frame;
mod history;
mod injection;
mod inspection;
mod metadata;
mod names;
mod produce;
mod raw_request;
mod readers;
mod registry;
mod responses;

pub use control_socket::{ControlSocket, Privilege, control_principal, privilege_of};
pub use error_fields::{FirstError, supported_api_keys};
pub use fault::{End, Fault, InvalidFault, RequestFilter, on};
pub use fetch::without_session;
pub use history::{Batch, Seen};
pub use injection::inject_error;
pub use names::{Names, TopicNames};
pub use raw_request::RawRequest;
pub use readers::Readers;
pub use registry::{FaultAction, FaultHandle, Faults, Hold, Intercepted};
pub use responses::{Injection, first_error, with_error};

/// The client id of the test controls. Its requests hit no fault and are not recorded.
pub const TESTKIT_CLIENT_ID: &str = "ottla-testkit";
