//! Request authorization: checks the ACLs that each API requires, and removes denied items from a request.
//!
//! ```text
//!   request ──authorize──> Allowed             served unchanged
//!                          Partial(complete)   allowed items are served, denied ones get errors
//!                          Denied(response)    not served
//! ```
//!
//! Holds each client's [`Permissions`], and for every API the same checks and error codes as Kafka
//! (`KafkaApis`, `ControllerApis`). This crate does not serve requests, and the broker skips it if no
//! authorizer is configured.
//! Invariants: only super users may use an API without a rule. No response reveals a name that the client may
//! not see.
//!
//! The Fetch handler does its own checks, because fetch sessions contain partitions that requests no longer
//! name.

use std::any::Any;
use std::sync::Arc;

use kafka_protocol::protocol::Request;
use ottla_protocol::model::Uuid;

mod permissions;
mod rules;

pub use permissions::{Audit, AuditEvent, Permissions};

/// The topic metadata that the rules need.
pub trait TopicLookup: Send + Sync {
    fn name_of(&self, id: Uuid) -> Option<String>;
    fn exists(&self, name: &str) -> bool;
    /// Whether a Metadata request would auto-create the topic.
    fn would_auto_create(&self, name: &str) -> bool;
}

/// The inputs of a rule: the client's permissions, the API version and the topic metadata.
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "topics need not be Debug")]
pub struct AuthzContext<'a> {
    pub permissions: &'a Arc<Permissions>,
    pub version: i16,
    pub topics: &'a Arc<dyn TopicLookup>,
}

/// Updates a response to reflect the denied items.
pub type Completion<R> = Box<dyn FnOnce(&mut R) + Send>;

/// The result of authorizing a request.
#[allow(missing_debug_implementations, reason = "holds a closure")]
pub enum Authorization<R> {
    Allowed,
    Partial(Completion<R>),
    Denied(R),
    /// No response can report the denial: close the connection with this reason.
    Closed(&'static str),
}

/// The authorization rule of one API.
pub(crate) trait Authorize: Request + Sized {
    /// Removes the denied items from the request.
    fn authorize(&mut self, authz: &AuthzContext<'_>) -> Authorization<Self::Response>;
}

/// A type-erased rule.
struct Rule {
    key: i16,
    authorize: fn(&mut dyn Any, &AuthzContext<'_>) -> Erased,
}

type ErasedCompletion = Box<dyn FnOnce(&mut dyn Any) + Send>;

enum Erased {
    Allowed,
    Partial(ErasedCompletion),
    Denied(Box<dyn Any>),
    Closed(&'static str),
}

impl Rule {
    const fn of<R>() -> Self
    where
        R: Authorize + 'static,
        R::Response: 'static,
    {
        Self { key: R::KEY, authorize: authorize_erased::<R> }
    }
}

fn authorize_erased<R>(request: &mut dyn Any, authz: &AuthzContext<'_>) -> Erased
where
    R: Authorize + 'static,
    R::Response: 'static,
{
    let Some(request) = request.downcast_mut::<R>() else { return Erased::Closed(TYPE_MISMATCH) };
    match request.authorize(authz) {
        Authorization::Allowed => Erased::Allowed,
        Authorization::Partial(complete) => {
            Erased::Partial(Box::new(move |response: &mut dyn Any| {
                if let Some(response) = response.downcast_mut::<R::Response>() {
                    complete(response);
                }
            }))
        }
        Authorization::Denied(response) => Erased::Denied(Box::new(response)),
        Authorization::Closed(reason) => Erased::Closed(reason),
    }
}

/// A rule written for another Rust type of the same API denies every request.
const TYPE_MISMATCH: &str = "the API's authorization rule is for another message type";
const NO_RULE: &str = "the API has no authorization rule: only super users may send it";

/// Checks every permission that a request needs, and removes the denied items from it.
pub fn authorize<R>(request: &mut R, authz: &AuthzContext<'_>) -> Authorization<R::Response>
where
    R: Request + 'static,
    R::Response: 'static,
{
    if authz.permissions.skips_checks() {
        return Authorization::Allowed;
    }
    authz.permissions.begin_request();
    let Ok(at) = rules::ALL.binary_search_by_key(&R::KEY, |rule| rule.key) else {
        let is_allowed = authz.permissions.is_super_user();
        return if is_allowed { Authorization::Allowed } else { Authorization::Closed(NO_RULE) };
    };
    match (rules::ALL[at].authorize)(request, authz) {
        Erased::Allowed => Authorization::Allowed,
        Erased::Partial(complete) => {
            Authorization::Partial(Box::new(move |response: &mut R::Response| complete(response)))
        }
        Erased::Denied(response) => match response.downcast() {
            Ok(response) => Authorization::Denied(*response),
            Err(_) => Authorization::Closed(TYPE_MISMATCH),
        },
        Erased::Closed(reason) => Authorization::Closed(reason),
    }
}

/// The keys of the APIs that have a rule.
pub fn api_keys() -> impl Iterator<Item = i16> {
    rules::ALL.iter().map(|rule| rule.key)
}
