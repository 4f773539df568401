//! What the console needs of its broker.
//!
//! Owns: the traits by which it asks, and what it is told before it asks anything. Never: how that is done.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_platform::clock::Clock;
use ottla_platform::lane::Lane;
use ottla_platform::metrics::ConsoleMetrics;
use ottla_protocol::model::NodeId;
use ottla_security::Principal;
use ottla_security::acl::{Authorizer, ResourceKind};
use ottla_security::address::Network;

use crate::sieve::Sieve;

/// A Kafka request on its way to a handler.
#[derive(Clone, Debug)]
pub struct Question {
    /// Who is to answer; `None` where any broker may.
    pub node: Option<NodeId>,
    pub api_key: i16,
    pub api_version: i16,
    pub body: Bytes,
    /// Where the records of a long answer are read; without one, where other work waits for a disk.
    pub lane: Option<Lane>,
    /// Of a search: another broker may answer with what [`Sieve::sift`] leaves.
    pub sieve: Option<Sieve>,
}

/// Whether somebody may describe a resource, by the ACLs as they are now.
pub type Sight = Box<dyn Fn(ResourceKind, &str) -> bool + Send + Sync>;

/// Somebody who may ask: a signed-in user, or the broker itself.
pub trait Caller: Send + Sync + fmt::Debug {
    fn principal(&self) -> Principal;

    /// Where it asks from: ACLs may be for some addresses alone.
    fn address(&self) -> IpAddr;

    /// Whether the proof of who it is still holds: a session ends with it.
    fn is_known(&self) -> bool;

    /// What it may describe, of what was looked up for everybody at once; `None` for everything.
    fn sight(&self) -> Option<Sight>;

    /// Has a request carried out as if a client of this user had sent it, and gives the whole answer's frame.
    ///
    /// # Errors
    /// Why there is no answer.
    fn call(&self, question: Question) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// Who comes in without a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry {
    /// Everybody: there are no users.
    Open,
    /// Those with a name and a password, or a token.
    Users,
    /// Nobody: clients prove who they are by certificates.
    Closed,
}

/// What a console shows of the broker before it asks anything.
#[derive(Clone, Debug)]
pub struct Facts {
    /// What clients are given as their bootstrap address.
    pub bootstrap: String,
    pub node_id: NodeId,
    pub version: &'static str,
    pub cluster_id: String,
}

/// Whether the console changes anything, and how people reach it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Terms {
    pub may_change: bool,
    /// The page's address where a proxy stands before it.
    pub url: Option<String>,
    /// Proxies that are believed when they say for whom they speak.
    pub proxies: Vec<Network>,
}

/// The broker that a console belongs to.
pub trait Host: Send + Sync + fmt::Debug {
    fn clock(&self) -> &Clock;
    /// Where it counts what its viewers cost.
    fn metrics(&self) -> ConsoleMetrics;
    fn facts(&self) -> Facts;
    fn terms(&self) -> Terms;
    fn entry(&self) -> Entry;
    /// Who decides about rights, to explain what it would say; `None` where nobody is asked.
    fn authorizer(&self) -> Option<Arc<Authorizer>>;
    /// Somebody without a name.
    fn guest(&self, peer: SocketAddr) -> Arc<dyn Caller>;
    /// The broker itself, for what no user's right is about: when a group committed, how old a record is.
    fn itself(&self) -> Arc<dyn Caller>;
    /// Lets somebody in as a listener would; an empty name means that the secret is a token.
    ///
    /// # Errors
    /// The sentence that the user is told.
    fn sign_in(
        &self,
        peer: SocketAddr,
        name: String,
        secret: String,
    ) -> BoxFuture<'static, Result<Arc<dyn Caller>, String>>;
}
