//! A mock cluster and a mock host for tests.
//!
//! The cluster has no topics, counts Metadata requests, and can fail or hold back its responses. It contains
//! no console logic.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{
    DescribeQuorumRequest, MetadataRequest, MetadataResponse, ResponseHeader,
};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request as _};
use ottla_platform::clock::Clock;
use ottla_platform::memory::Pool;
use ottla_platform::metrics::ConsoleMetrics;
use ottla_protocol::model::NodeId;
use ottla_security::Principal;
use ottla_security::acl::Authorizer;
use tokio::sync::watch;

use crate::host::{Caller, ConsoleRequest, ConsoleSettings, Host, HostInfo, LoginMode, Visibility};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Mode {
    #[default]
    Respond,
    Fail,
    Hold,
}

/// A mock cluster that treats every caller as the user ann.
#[derive(Debug, Default)]
pub(crate) struct MockCluster {
    metadata_requests: AtomicUsize,
    mode: watch::Sender<Mode>,
}

impl MockCluster {
    /// The number of Metadata requests received.
    pub(crate) fn metadata_requests(&self) -> usize {
        self.metadata_requests.load(Ordering::Relaxed)
    }

    pub(crate) fn set_failing(&self, is_failing: bool) {
        self.mode.send_replace(if is_failing { Mode::Fail } else { Mode::Respond });
    }

    /// While set, responses are held back.
    pub(crate) fn hold_responses(&self, holds: bool) {
        self.mode.send_replace(if holds { Mode::Hold } else { Mode::Respond });
    }
}

/// Encodes a response as a wire frame.
pub(crate) fn response_frame<R: Encodable + HeaderVersion>(response: &R, version: i16) -> Bytes {
    crate::frame::encode(&ResponseHeader::default(), response, version).unwrap()
}

impl Caller for MockCluster {
    fn principal(&self) -> Principal {
        Principal::user("ann")
    }

    fn address(&self) -> IpAddr {
        [127, 0, 0, 1].into()
    }

    fn is_authenticated(&self) -> bool {
        true
    }

    fn visibility(&self) -> Option<Visibility> {
        None
    }

    fn call(&self, request: ConsoleRequest) -> BoxFuture<'static, Result<Bytes, String>> {
        if request.api_key == DescribeQuorumRequest::KEY {
            // There is no controller to forward it to.
            return Box::pin(std::future::pending());
        }
        if request.api_key != MetadataRequest::KEY {
            return Box::pin(std::future::ready(Err("the mock only supports Metadata".to_owned())));
        }
        self.metadata_requests.fetch_add(1, Ordering::Relaxed);
        let mut mode = self.mode.subscribe();
        Box::pin(async move {
            let mode = mode.wait_for(|mode| *mode != Mode::Hold).await;
            if mode.is_ok_and(|mode| *mode == Mode::Fail) {
                return Err("the mock cluster is unavailable".to_owned());
            }
            Ok(response_frame(&MetadataResponse::default(), request.api_version))
        })
    }
}

/// A broker of the mock cluster, without authentication.
#[derive(Debug)]
pub(crate) struct MockHost {
    pub(crate) clock: Clock,
    pub(crate) cluster: Arc<MockCluster>,
    pub(crate) metrics: ConsoleMetrics,
}

impl Host for MockHost {
    fn clock(&self) -> &Clock {
        &self.clock
    }

    fn metrics(&self) -> ConsoleMetrics {
        self.metrics.clone()
    }

    fn info(&self, _: SocketAddr) -> HostInfo {
        let (bootstrap, cluster_id) = (Vec::new(), String::new());
        HostInfo { bootstrap, node_id: NodeId(1), version: "", cluster_id, has_mirrors: false }
    }

    fn settings(&self) -> ConsoleSettings {
        ConsoleSettings {
            may_change: true,
            cluster_name: None,
            url: None,
            trusted_proxies: Vec::new(),
            oidc: None,
        }
    }

    fn record_memory(&self) -> Pool {
        Pool::unlimited()
    }

    fn login_mode(&self) -> LoginMode {
        LoginMode::Open
    }

    fn authorizer(&self) -> Option<Arc<Authorizer>> {
        None
    }

    fn anonymous_caller(&self, _: SocketAddr) -> Arc<dyn Caller> {
        self.cluster.clone()
    }

    fn internal_caller(&self) -> Arc<dyn Caller> {
        self.cluster.clone()
    }

    fn call_provider(
        &self,
        _: hyper::Request<Bytes>,
    ) -> BoxFuture<'_, Result<(hyper::StatusCode, Bytes), String>> {
        Box::pin(std::future::ready(Err("there is no provider".to_owned())))
    }

    fn authenticate(
        &self,
        _: SocketAddr,
        _: String,
        _: String,
    ) -> BoxFuture<'static, Result<Arc<dyn Caller>, String>> {
        Box::pin(std::future::ready(Err("there are no users".to_owned())))
    }

    fn admit(
        &self,
        _: SocketAddr,
        _: ottla_security::sasl::Identity,
        _: ottla_protocol::model::MonoTime,
    ) -> Result<Arc<dyn Caller>, String> {
        Err("there are no users".to_owned())
    }
}
