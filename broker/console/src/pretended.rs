//! A cluster and a broker for tests.
//!
//! Owns: answers of a cluster without topics, how often it was looked at, and one that holds its answers
//! back. Never: a rule of the console.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, ResponseHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request as _};
use ottla_platform::clock::Clock;
use ottla_platform::metrics::ConsoleMetrics;
use ottla_protocol::model::NodeId;
use ottla_security::Principal;
use ottla_security::acl::Authorizer;
use tokio::sync::watch;

use crate::host::{Caller, Entry, Facts, Host, Question, Sight, Terms};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Mood {
    #[default]
    Answers,
    Silent,
    Waits,
}

/// Everybody who asks is ann.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    looks: AtomicUsize,
    mood: watch::Sender<Mood>,
}

impl Cluster {
    /// How often it was asked for everything there is.
    pub(crate) fn looks(&self) -> usize {
        self.looks.load(Ordering::Relaxed)
    }

    pub(crate) fn fall_silent(&self, is_silent: bool) {
        self.mood.send_replace(if is_silent { Mood::Silent } else { Mood::Answers });
    }

    /// Whether answers wait until this is over.
    pub(crate) fn hold(&self, holds: bool) {
        self.mood.send_replace(if holds { Mood::Waits } else { Mood::Answers });
    }
}

/// An answer as it comes from a socket.
pub(crate) fn framed<R: Encodable + HeaderVersion>(answer: &R, version: i16) -> Bytes {
    crate::frame::closed(&ResponseHeader::default(), answer, version).unwrap()
}

impl Caller for Cluster {
    fn principal(&self) -> Principal {
        Principal::user("ann")
    }

    fn address(&self) -> IpAddr {
        [127, 0, 0, 1].into()
    }

    fn is_known(&self) -> bool {
        true
    }

    fn sight(&self) -> Option<Sight> {
        None
    }

    fn call(&self, asked: Question) -> BoxFuture<'static, Result<Bytes, String>> {
        if asked.api_key != MetadataRequest::KEY {
            return Box::pin(std::future::ready(Err("that is not there".to_owned())));
        }
        self.looks.fetch_add(1, Ordering::Relaxed);
        let mut mood = self.mood.subscribe();
        Box::pin(async move {
            let mood = mood.wait_for(|mood| *mood != Mood::Waits).await;
            if mood.is_ok_and(|mood| *mood == Mood::Silent) {
                return Err("nobody is there".to_owned());
            }
            Ok(framed(&MetadataResponse::default(), asked.api_version))
        })
    }
}

/// A broker of that cluster, where everybody may come in.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) clock: Clock,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) metrics: ConsoleMetrics,
}

impl Host for Broker {
    fn clock(&self) -> &Clock {
        &self.clock
    }

    fn metrics(&self) -> ConsoleMetrics {
        self.metrics.clone()
    }

    fn facts(&self) -> Facts {
        let (bootstrap, cluster_id) = (String::new(), String::new());
        Facts { bootstrap, node_id: NodeId(1), version: "", cluster_id }
    }

    fn terms(&self) -> Terms {
        Terms { may_change: true, url: None, proxies: Vec::new() }
    }

    fn entry(&self) -> Entry {
        Entry::Open
    }

    fn authorizer(&self) -> Option<Arc<Authorizer>> {
        None
    }

    fn guest(&self, _: SocketAddr) -> Arc<dyn Caller> {
        self.cluster.clone()
    }

    fn itself(&self) -> Arc<dyn Caller> {
        self.cluster.clone()
    }

    fn sign_in(
        &self,
        _: SocketAddr,
        _: String,
        _: String,
    ) -> BoxFuture<'static, Result<Arc<dyn Caller>, String>> {
        Box::pin(std::future::ready(Err("there are no users".to_owned())))
    }
}
