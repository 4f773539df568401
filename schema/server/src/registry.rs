//! [`Registry`]: the handle for REST requests, schema lookups, backups and calls from other brokers.
//!
//! It decides where a request runs: on the local state, after catching up, or on the leader of `_schemas`.
//! Every future may be dropped at any point.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_config::schema_registry::Takeover;
use ottla_platform::failures::TaskReporter;
use ottla_platform::log_limiter::LogLimiter;
use ottla_platform::memory::Purpose;
use ottla_protocol::model::MonoTime;
use ottla_registry::{Record, Request, RequestKind, SchemaRef, State, TOPIC};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use crate::blocking::BlockingPool;
use crate::cache::{CacheKey, Parsed, SchemaCache};
use crate::error::RegistryError;
use crate::evaluator::Evaluator;
use crate::follower::{Follower, Snapshot};
use crate::leader_log::{LONG_POLL, LeaderLog};
use crate::message::{self, Caller, LeaderCall, RestRequest, RestResponse};
use crate::parts::{REQUEST_TIMEOUT, RegistryParts};
use crate::topic::{self, SchemasTopic};
use crate::writer::Writer;

const RESTORE_TIMEOUT: Duration = Duration::from_secs(120);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
const IMPLICIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How many requests parse or compare schemas at once, besides the writer's.
const REQUEST_THREADS: usize = 2;
/// The operation in the metrics for a request that was refused before it was routed.
pub(crate) const UNROUTED: &str = "None";
/// The operation that adds a version.
const REGISTER: &str = "RegisterSchema";

/// One broker's part of the cluster's schema registry.
#[derive(Debug)]
pub struct Registry {
    pub(crate) parts: Arc<RegistryParts>,
    follower: Arc<Follower>,
    writer: Writer,
    evaluator: Evaluator,
    cache: Arc<SchemaCache>,
    /// Fills the cache. REST requests cannot delay it.
    parser: BlockingPool,
    responses: Mutex<BTreeMap<(&'static str, u16), u64>>,
    /// By operation.
    failures: LogLimiter<&'static str>,
    pub(crate) connections: AtomicUsize,
    /// Validation does not ask the leader about an unknown id before this time.
    pub(crate) next_lookup: Mutex<MonoTime>,
    pub(crate) invalid_batches: AtomicU64,
    pub(crate) unchecked_batches: AtomicU64,
}

impl ottla_broker_metadata::service::SchemasOwner for Registry {
    fn owns_schemas(&self) -> bool {
        self.protects(TOPIC)
    }
}

impl Registry {
    #[must_use]
    pub fn new(parts: RegistryParts) -> Self {
        let parts = Arc::new(parts);
        let follower = Arc::new(Follower::new(&parts));
        Self {
            writer: Writer::new(&parts, &follower),
            evaluator: Evaluator::new(&parts, REQUEST_THREADS),
            cache: Arc::new(SchemaCache::new(parts.memory.pool(Purpose::SchemaCache))),
            parser: BlockingPool::new(&parts.host, 1),
            responses: Mutex::default(),
            failures: LogLimiter::default(),
            connections: AtomicUsize::new(0),
            next_lookup: Mutex::default(),
            invalid_batches: AtomicU64::new(0),
            unchecked_batches: AtomicU64::new(0),
            follower,
            parts,
        }
    }

    /// Gives back the memory of parsed schemas that other pools now need.
    pub fn shrink_cache(&self) {
        self.cache.shrink();
    }

    /// Follows `_schemas` until the broker stops.
    pub async fn run(self: Arc<Self>, failures: TaskReporter) {
        let mut stopping = self.parts.stopping.clone();
        tokio::select! {
            biased;
            () = stopping.stopped() => {}
            () = self.follower.follow(&failures) => {}
        }
    }

    /// Whether any broker of the cluster has a registry listener.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        topic::takeover(&self.parts).is_some()
    }

    /// Whether this broker leads `_schemas`.
    #[must_use]
    pub fn is_writer(&self) -> bool {
        self.parts.topics.by_name(TOPIC).is_some_and(|topic| topic.leader_partition(0).is_ok())
    }

    /// Whether Kafka clients must not change this topic. One that the registry cannot use stays open, so
    /// that it can be repaired or deleted. A read-only copy has its mirror's protection instead.
    #[must_use]
    #[inline]
    pub fn protects(&self, topic: &str) -> bool {
        topic == TOPIC
            && self.owns_topic()
            && topic::check_writable(&self.parts.metadata.image()).is_ok()
    }

    #[cold]
    fn owns_topic(&self) -> bool {
        let is_taken_over = match topic::takeover(&self.parts) {
            None => false,
            Some(Takeover::FirstWrite) => self.follower.snapshot().has_own_records,
            Some(Takeover::Start) => true,
        };
        is_taken_over && SchemasTopic::find(&self.parts).is_ok()
    }

    /// The local state. It may lag, so a miss does not show that a schema is unknown.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.follower.snapshot().state
    }

    /// A state with every change that was acknowledged before this call.
    ///
    /// # Errors
    /// The registry is off, or this broker cannot catch up in time.
    pub async fn current_state(&self) -> Result<Arc<State>, RegistryError> {
        self.current_state_within(REQUEST_TIMEOUT).await
    }

    /// Like [`Self::current_state`], with another timeout.
    ///
    /// # Errors
    /// The registry is off, or this broker cannot catch up in time.
    pub async fn current_state_within(
        &self,
        timeout: Duration,
    ) -> Result<Arc<State>, RegistryError> {
        if !self.is_enabled() {
            return Err(RegistryError::Disabled);
        }
        Ok(self.parts.retry(timeout, || self.follower.catch_up()).await?.state)
    }

    /// Notifies of every change of the local state.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Snapshot> {
        self.follower.published.subscribe()
    }

    /// The parsed schema, if it is in the cache.
    #[must_use]
    pub fn cached(&self, schema: &SchemaRef<'_>) -> Option<Parsed> {
        self.cache.get(&CacheKey::of(schema))
    }

    /// Returns the cached schema, or parses it on a blocking thread.
    ///
    /// # Errors
    /// That thread failed.
    pub async fn parse(&self, schema: &SchemaRef<'_>) -> Result<Parsed, RegistryError> {
        if let Some(parsed) = self.cached(schema) {
            return Ok(parsed);
        }
        let (key, cache) = (CacheKey::of(schema), Arc::clone(&self.cache));
        match schema.source() {
            Ok(source) => self.parser.run(move || cache.get_or_parse(key, &source)).await,
            // Not cached, because a missing reference may still be imported.
            Err(error) => Ok(Err(error.to_string().into())),
        }
    }

    /// Runs a REST request with the caller's ACLs, and audits it.
    pub async fn execute(&self, caller: &Caller, request: RestRequest) -> RestResponse {
        if !self.is_enabled() {
            return RegistryError::Disabled.response();
        }
        let routed = match request.route() {
            Ok(routed) => Arc::new(routed),
            Err(response) => return self.count_response(UNROUTED, response),
        };
        // A consumer that waits through an election decodes its records afterwards.
        let may_wait = !request.is_implicit
            || routed.kind() == RequestKind::Immutable && self.follower.snapshot().has_own_records;
        let result = if may_wait || request.method != "GET" {
            self.parts.retry(REQUEST_TIMEOUT, || self.attempt(caller, &request, &routed)).await
        } else {
            Box::pin(self.look_up_once(caller, &routed)).await
        };
        let operation = routed.name();
        if let Err(error) = &result
            && *error != RegistryError::Disabled
            && let Some(suppressed) = self.failures.record(operation, self.parts.clock.now().mono)
        {
            tracing::warn!(operation, %error, suppressed, "a schema registry request failed");
        }
        let response = match result {
            Ok(response) => response,
            // The timeout may have ended an attempt after its append.
            Err(RegistryError::Unavailable(cause)) if request.method == "DELETE" => {
                RegistryError::Uncertain(cause).response()
            }
            Err(error) => error.response(),
        };
        self.count_response(operation, response)
    }

    /// Answers an implicit lookup without retries, so that topics without schemas do not wait for the
    /// registry. While `_schemas` is another program's, the registry counts as off.
    async fn look_up_once(
        &self,
        caller: &Caller,
        routed: &Arc<Request>,
    ) -> Result<RestResponse, RegistryError> {
        let caught_up = self.parts.clock.timeout(IMPLICIT_TIMEOUT, self.follower.catch_up()).await;
        let failure = match caught_up {
            Some(result) => result.err(),
            None => Some(RegistryError::unavailable("reading _schemas timed out")),
        };
        // Without the topic the answer is 404: the first schema may come while a consumer runs.
        let is_copy = topic::mirror(&self.parts.metadata.image()).is_some();
        if self.parts.topics.by_name(TOPIC).is_some() && !self.owns_topic() && !is_copy {
            return Err(failure
                .filter(|error| matches!(error, RegistryError::Unavailable(_)))
                .unwrap_or(RegistryError::Disabled));
        }
        let outcome = self.evaluator.evaluate(self.state(), caller, routed).await?;
        match failure {
            Some(error) if outcome.response.status == 404 => Err(error),
            _ => Ok(self.evaluator.respond(caller, outcome)),
        }
    }

    async fn attempt(
        &self,
        caller: &Caller,
        request: &RestRequest,
        routed: &Arc<Request>,
    ) -> Result<RestResponse, RegistryError> {
        if routed.kind() == RequestKind::Immutable {
            let mut outcome = self.evaluator.evaluate(self.state(), caller, routed).await?;
            if outcome.provisional {
                self.refresh().await;
                outcome = self.evaluator.evaluate(self.state(), caller, routed).await?;
            }
            if outcome.response.status == 200 {
                return Ok(self.evaluator.respond(caller, outcome));
            }
        }
        // Most writes register a schema that exists. Those, and invalid or denied ones, end here: they do
        // not wait for the writer or create the topic.
        let state = self.follower.catch_up().await?.state;
        let outcome = self.evaluator.evaluate(state, caller, routed).await?;
        if outcome.records.is_empty() {
            return Ok(self.evaluator.respond(caller, outcome));
        }
        let registration = outcome.audit.as_ref().filter(|audit| audit.action == REGISTER);
        let subject = registration.and_then(|audit| audit.subject.clone());
        drop(outcome);
        match self.write(caller, request, routed).await {
            Ok(mut response) => {
                // Lets lookups on this broker see the change at once. It is committed even if this fails.
                self.refresh().await;
                if let Some(subject) = subject {
                    self.evaluator.add_unchecked(self.state(), subject, &mut response).await;
                }
                Ok(response)
            }
            // Registering twice is harmless; deleting the latest version twice is not.
            Err(error) if request.method == "POST" => Err(error.into_retriable()),
            Err(error) => Err(error),
        }
    }

    /// Tries to catch up, for a request that can succeed without it.
    async fn refresh(&self) {
        self.parts.clock.timeout(REFRESH_TIMEOUT, self.follower.catch_up()).await;
    }

    async fn write(
        &self,
        caller: &Caller,
        request: &RestRequest,
        routed: &Arc<Request>,
    ) -> Result<RestResponse, RegistryError> {
        let leader = SchemasTopic::get_or_create(&self.parts).await?.leader()?;
        if leader == self.parts.me {
            return self.writer.write(caller, routed).await;
        }
        let call = LeaderCall::Write { caller: Box::new(caller.clone()), request: request.clone() };
        let reply =
            self.parts.call::<RestResponse>(leader, &call, &request.body, REQUEST_TIMEOUT).await;
        reply.map(|(response, body)| RestResponse { body, ..response })
    }

    /// Writes an export to `_schemas`, and makes new ids skip `id_gap` numbers. It works while the registry
    /// is off, and continues an interrupted restore with the same arguments.
    ///
    /// # Errors
    /// The registry has other schemas, or the topic is unavailable.
    pub async fn restore(&self, export: Vec<Record>, id_gap: i32) -> Result<(), RegistryError> {
        let encoded = message::encode_records(&export);
        drop(export);
        self.parts.retry(RESTORE_TIMEOUT, || self.attempt_restore(encoded.clone(), id_gap)).await
    }

    async fn attempt_restore(&self, export: Bytes, id_gap: i32) -> Result<(), RegistryError> {
        let leader = SchemasTopic::get_or_create(&self.parts).await?.leader()?;
        let result = if leader == self.parts.me {
            self.writer.restore(export, id_gap).await
        } else {
            let call = LeaderCall::Restore { id_gap };
            self.parts.call::<()>(leader, &call, &export, RESTORE_TIMEOUT).await.map(drop)
        };
        result.map_err(RegistryError::into_retriable)
    }

    /// Handles another broker's call to the leader of `_schemas`. Returns `None` for an unknown call.
    pub async fn serve_peer(&self, call: Bytes) -> Option<Bytes> {
        let (call, payload) = message::decode::<LeaderCall>(call)?;
        let timeout = match call {
            LeaderCall::Read { .. } | LeaderCall::Write { .. } => REQUEST_TIMEOUT,
            LeaderCall::Wait { .. } => LONG_POLL + REQUEST_TIMEOUT,
            LeaderCall::Restore { .. } => RESTORE_TIMEOUT,
        };
        let mut stopping = self.parts.stopping.clone();
        let result = tokio::select! {
            biased;
            () = stopping.stopped() => None,
            result = self.parts.clock.timeout(timeout, self.serve_call(call, payload)) => result,
        };
        let error = match result {
            Some(Ok(reply)) => return Some(reply),
            Some(Err(error)) => error,
            None => {
                RegistryError::Uncertain("the leader of _schemas timed out or stopped".to_owned())
            }
        };
        Some(message::encode(&Err::<(), _>(error), &[]))
    }

    async fn serve_call(&self, call: LeaderCall, payload: Bytes) -> Result<Bytes, RegistryError> {
        let log = LeaderLog::open(&self.parts)?;
        match call {
            LeaderCall::Read { from } => {
                let chunk = log.read(&self.parts, from).await?;
                Ok(reply(&chunk, &chunk.batches))
            }
            LeaderCall::Wait { from } => {
                self.parts.clock.timeout(LONG_POLL, log.wait_for(from)).await;
                Ok(reply(&(), &[]))
            }
            LeaderCall::Write { caller, request } => {
                let routed = RestRequest { body: payload, ..request }.route();
                let response = match routed {
                    Ok(routed) => self.writer.write(&caller, &Arc::new(routed)).await?,
                    Err(response) => response,
                };
                Ok(reply(&response, &response.body))
            }
            LeaderCall::Restore { id_gap } => {
                self.writer.restore(payload, id_gap).await?;
                Ok(reply(&(), &[]))
            }
        }
    }

    pub(crate) fn count_response(
        &self,
        operation: &'static str,
        response: RestResponse,
    ) -> RestResponse {
        *self.responses.lock().entry((operation, response.status)).or_default() += 1;
        response
    }

    /// The number of responses by operation and HTTP status.
    #[must_use]
    pub fn response_counts(&self) -> BTreeMap<(&'static str, u16), u64> {
        self.responses.lock().clone()
    }

    /// The number of batches that schema validation refused, by reason.
    #[must_use]
    pub fn refused_batches(&self) -> [(&'static str, u64); 2] {
        [("invalid", &self.invalid_batches), ("unavailable", &self.unchecked_batches)]
            .map(|(reason, count)| (reason, count.load(Ordering::Relaxed)))
    }

    #[must_use]
    pub fn open_connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

fn reply(header: &impl Serialize, payload: &[u8]) -> Bytes {
    message::encode(&Ok::<_, RegistryError>(header), payload)
}
