//! The interface between the console and the broker that hosts it.
//!
//! Declares the traits through which the console sends requests and gets its settings. The broker implements
//! them.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::{Request, StatusCode};
use ottla_config::OidcConfig;
use ottla_platform::background::BackgroundThread;
use ottla_platform::clock::Clock;
use ottla_platform::memory::Pool;
use ottla_platform::metrics::ConsoleMetrics;
use ottla_protocol::model::{MonoTime, NodeId};
use ottla_security::Principal;
use ottla_security::acl::{Authorizer, ResourceKind};
use ottla_security::address::Network;
use ottla_security::sasl::Identity;

use crate::filter::SearchFilter;
use crate::registry::SchemaRegistry;

/// A Kafka request from the console to an API handler.
#[derive(Clone, Debug)]
pub struct ConsoleRequest {
    /// The broker that must handle the request; `None` for any broker.
    pub node: Option<NodeId>,
    pub api_key: i16,
    pub api_version: i16,
    pub body: Bytes,
    /// The background thread that reads the records of a large response. With `None` they are read where
    /// other blocking disk I/O runs.
    pub thread: Option<BackgroundThread>,
    /// Set for a search: another broker may respond with only the matches of [`SearchFilter::filter_frame`].
    pub filter: Option<SearchFilter>,
}

/// Returns whether the current ACLs allow a user to describe a resource.
pub type Visibility = Box<dyn Fn(ResourceKind, &str) -> bool + Send + Sync>;

/// An identity that can send requests: an authenticated user, or the broker itself.
pub trait Caller: Send + Sync + fmt::Debug {
    fn principal(&self) -> Principal;

    /// The client's address. ACLs can be restricted to specific addresses.
    fn address(&self) -> IpAddr;

    /// Whether the caller's credentials are still valid. Its session ends when they are not.
    fn is_authenticated(&self) -> bool;

    /// The filter for data that was fetched once for all viewers; `None` if the caller may describe
    /// everything.
    fn visibility(&self) -> Option<Visibility>;

    /// The schema registry as this caller sees it; `None` while it is off.
    fn schema_registry(&self) -> Option<Arc<dyn SchemaRegistry>> {
        None
    }

    /// Handles a request as if a client of this user had sent it, and returns the whole response frame.
    ///
    /// # Errors
    /// The reason why there is no response.
    fn call(&self, request: ConsoleRequest) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// How viewers authenticate to the console.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginMode {
    /// There are no users, so viewers are anonymous.
    Open,
    /// With a user name and a password, or with a token.
    Users,
    /// Login is impossible, because clients authenticate with certificates.
    Closed,
}

/// Information about the broker that the console shows without sending a request.
#[derive(Clone, Debug)]
pub struct HostInfo {
    /// The advertised hosts and ports. An unspecified host stands for any address of this broker.
    pub bootstrap: Vec<(String, u16)>,
    pub node_id: NodeId,
    pub version: &'static str,
    pub cluster_id: String,
    pub has_mirrors: bool,
}

/// Whether the console may make changes, and how users reach it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsoleSettings {
    pub may_change: bool,
    /// `None` if the cluster is known only by its id.
    pub cluster_name: Option<String>,
    /// The console's public URL, if it is behind a proxy.
    pub url: Option<String>,
    /// Proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<Network>,
    /// `None` without single sign-on.
    pub oidc: Option<OidcConfig>,
}

/// The broker that a console belongs to.
pub trait Host: Send + Sync + fmt::Debug {
    fn clock(&self) -> &Clock;
    /// Counters for the load that viewers cause.
    fn metrics(&self) -> ConsoleMetrics;
    fn info(&self, peer: SocketAddr) -> HostInfo;
    fn settings(&self) -> ConsoleSettings;
    fn login_mode(&self) -> LoginMode;
    /// The pool for records that viewers download or produce.
    fn record_memory(&self) -> Pool;
    /// The broker's authorizer, used to explain its decisions; `None` if authorization is off.
    fn authorizer(&self) -> Option<Arc<Authorizer>>;
    /// A caller for an anonymous viewer.
    fn anonymous_caller(&self, peer: SocketAddr) -> Arc<dyn Caller>;
    /// The broker's own identity, for data that no user permission covers: commit times and record ages.
    fn internal_caller(&self) -> Arc<dyn Caller>;
    /// Sends a request to the OpenID Connect provider, and returns the response's status and body.
    ///
    /// # Errors
    /// The reason why there is no response.
    fn call_provider(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<(StatusCode, Bytes), String>>;
    /// Authenticates a user as a listener would. An empty name means that the secret is a token.
    ///
    /// # Errors
    /// The message to show to the user.
    fn authenticate(
        &self,
        peer: SocketAddr,
        name: String,
        secret: String,
    ) -> BoxFuture<'static, Result<Arc<dyn Caller>, String>>;
    /// A caller for the user of an ID token that the console has validated. No listener sees the token.
    ///
    /// # Errors
    /// The message to show to the user.
    fn admit(
        &self,
        peer: SocketAddr,
        identity: Identity,
        expires: MonoTime,
    ) -> Result<Arc<dyn Caller>, String>;
}
