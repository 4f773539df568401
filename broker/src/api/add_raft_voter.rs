//! AddRaftVoter (key 80), versions 0-1.
//!
//! Behaviour: promotes an observer of the metadata log to a voter (KIP-853). Version 1 can respond before the
//! change is committed (KIP-1186). The controller waits up to 10 s for a lagging node.
//! Differences from Apache Kafka: an empty listener list means the listeners that the node registered with.

use std::time::Duration;

use kafka_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_coordinator::metadata::VoterKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;
use crate::cluster::voters::{AckWhen, VoterAddition, VoterChangeError};

#[derive(Debug)]
pub(crate) struct AddRaftVoter;

impl ApiHandler for AddRaftVoter {
    type Request = AddRaftVoterRequest;
    const NAME: &'static str = "AddRaftVoter";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ROUTE: Route = Route::Controller;

    fn handle(ctx: &RequestContext, request: AddRaftVoterRequest) -> Reply<AddRaftVoterResponse> {
        let controller = ctx.controller();
        let millis = u64::try_from(request.timeout_ms).unwrap_or(0);
        let listeners = request.listeners.iter().map(|listener| {
            let host = &*listener.host;
            let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
            (listener.name.to_string(), format!("{host}:{}", listener.port))
        });
        let addition = VoterAddition {
            key: VoterKey { node: NodeId(request.voter_id), directory: request.voter_directory_id },
            cluster_id: request.cluster_id.as_deref().map(str::to_owned),
            listeners: listeners.collect(),
            timeout: Duration::from_millis(millis),
            ack: if request.ack_when_committed { AckWhen::Committed } else { AckWhen::Started },
        };
        Reply::staged(async move {
            let (code, message) = match controller.services() {
                Ok(services) => outcome(services.voters.add(addition).await),
                Err(code) => (code, None),
            };
            respond(code, message)
        })
    }
}

fn respond(code: ErrorCode, message: Option<String>) -> AddRaftVoterResponse {
    AddRaftVoterResponse::default()
        .with_error_code(code.code())
        .with_error_message(wire::message(message))
}

/// The error code and message of a voter change, for this API and RemoveRaftVoter.
pub(super) fn outcome(changed: Result<(), VoterChangeError>) -> (ErrorCode, Option<String>) {
    match changed {
        Ok(()) => (ErrorCode::None, None),
        Err(VoterChangeError::Rejected(error)) => (error.code(), Some(error.to_string())),
        Err(VoterChangeError::NotLeader) => (ErrorCode::NotLeaderOrFollower, None),
    }
}
