//! The interface between the REST API and its broker, which implements these traits.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_security::Principal;
use ottla_user_client::UserRequest;
use ottla_user_client::registry::SchemaRegistry;

pub trait Host: Send + Sync + fmt::Debug {
    /// Begins the session of one user on one HTTP connection.
    fn open_session(&self, principal: Principal, peer: SocketAddr) -> Box<dyn Session>;

    /// `None` if this broker does not know the topic. A producer needs no permission to read its config.
    fn topic_rules(&self, topic: &str) -> Option<TopicRules>;

    fn cluster_id(&self) -> String;

    /// Whether `auto.create.topics.enable` is on.
    fn creates_topics(&self) -> bool;
}

/// What a topic's leaders would refuse. It is checked before the first append.
#[derive(Clone, Copy, Debug)]
pub struct TopicRules {
    pub batch_bytes_max: usize,
    pub requires_key: bool,
}

pub trait Session: Send + Sync + fmt::Debug {
    /// When the user's quota throttle ends; `None` if there is none.
    fn throttled_until(&self) -> Option<MonoTime>;

    /// Handles a request as if a client of this user had sent it, and returns the whole response frame.
    ///
    /// # Errors
    /// The reason why there is no response.
    fn send(&self, request: UserRequest) -> BoxFuture<'_, Result<Bytes, String>>;

    /// The schema registry as this user sees it; `None` while it is off.
    fn registry(&self) -> Option<Arc<dyn SchemaRegistry>>;

    fn record(&self, usage: Usage);
}

/// An event for the client list.
#[derive(Clone, Copy, Debug)]
pub enum Usage {
    Request { bytes: usize },
    Response { bytes: usize },
    Write { topic: Uuid, records: usize, bytes: usize },
    Read { topic: Uuid, bytes: usize },
    Error { api_key: i16, code: ErrorCode },
}
