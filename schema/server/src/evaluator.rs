//! Evaluates a REST request against a state, with the caller's ACLs. It commits nothing.

use std::sync::Arc;

use ottla_coordinator::metadata::StoredFormat;
use ottla_registry::{
    Environment, Operation, Outcome, Permission, Request, Resource, State, TOPIC,
};
use ottla_security::acl::{self, AccessRequest, CLUSTER_NAME, ResourceKind};

use crate::blocking::BlockingPool;
use crate::error::RegistryError;
use crate::message::{Caller, RestResponse};
use crate::parts::RegistryParts;
use crate::{topic, unchecked};

/// Room for the headers of a batch and of its records.
const BATCH_OVERHEAD: usize = 4 << 10;

#[derive(Debug)]
pub(crate) struct Evaluator {
    parts: Arc<RegistryParts>,
    pool: BlockingPool,
}

impl Evaluator {
    pub(crate) fn new(parts: &Arc<RegistryParts>, threads: usize) -> Self {
        Self { parts: Arc::clone(parts), pool: BlockingPool::new(&parts.host, threads) }
    }

    pub(crate) async fn evaluate(
        &self,
        state: Arc<State>,
        caller: &Caller,
        request: &Arc<Request>,
    ) -> Result<Outcome, RegistryError> {
        if !request.is_slow() {
            return Ok(evaluate(&self.parts, &state, caller, request));
        }
        let (parts, caller, request) =
            (Arc::clone(&self.parts), caller.clone(), Arc::clone(request));
        self.pool.run(move || evaluate(&parts, &state, &caller, &request)).await
    }

    /// Adds the rules that validation skips to the response for a new version of `subject`.
    pub(crate) async fn add_unchecked(
        &self,
        state: Arc<State>,
        subject: String,
        response: &mut RestResponse,
    ) {
        let body = response.body.clone();
        let rules = self.pool.run(move || unchecked::report(&state, &subject, &body)).await;
        response.unchecked = rules.unwrap_or_default();
    }

    /// Audits an outcome that changes nothing, and returns its response.
    pub(crate) fn respond(&self, caller: &Caller, outcome: Outcome) -> RestResponse {
        if let Some(event) = &outcome.audit {
            self.parts.audit.record_request(caller, event);
        }
        outcome.response.into()
    }
}

fn evaluate(parts: &RegistryParts, state: &State, caller: &Caller, request: &Request) -> Outcome {
    let (image, host) = (parts.metadata.image(), caller.address.to_canonical().to_string());
    let deciding_group = std::cell::Cell::new(None);
    let authorizer = |permission: Permission<'_>| {
        let Some(authorizer) = &parts.authorizer else { return true };
        let operation = match permission.operation {
            Operation::Describe => acl::Operation::Describe,
            Operation::Write => acl::Operation::Write,
            Operation::Delete => acl::Operation::Delete,
            Operation::AlterConfigs => acl::Operation::AlterConfigs,
        };
        let (resource, name) = match permission.resource {
            Resource::Cluster => (ResourceKind::Cluster, CLUSTER_NAME),
            Resource::Topic(name) => (ResourceKind::Topic, name),
        };
        let query =
            AccessRequest { principal: &caller.principal, host: &host, operation, resource, name };
        let decision = authorizer.authorize(image.security().acls(), query);
        deciding_group.set(decision.rule.group().map(str::to_owned));
        decision.allowed
    };
    // Without a topic there is no limit yet; the leader evaluates the request again.
    let topic = parts.topics.by_name(TOPIC);
    let limit = topic.map_or(usize::MAX, |topic| topic.config.max_message_bytes.to_usize());
    let edition_refusal =
        image.require_format(StoredFormat::ProtobufEdition).err().map(|error| error.to_string());
    let environment = Environment {
        now_ms: parts.clock.now().wall.0,
        cluster_id: image.cluster_id(),
        batch_bytes_max: limit.saturating_sub(BATCH_OVERHEAD),
        unclean_elections: image.unclean_schema_elections(),
        failover_offset: topic::failover_offset(&image),
        earlier_losses: image.earlier_schema_losses(),
        edition_refusal: edition_refusal.as_deref(),
        authorizer: &authorizer,
    };
    let mut outcome = ottla_registry::handle(state, request, &environment);
    if let Some((event, group)) = outcome.audit.as_mut().zip(deciding_group.take()) {
        event.detail = format!("{} (as Group:{group})", event.detail).trim_start().to_owned();
    }
    outcome
}
