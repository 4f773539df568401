//! UnregisterBroker (key 64), version 0.
//!
//! Behaviour: removes a permanently stopped broker from the cluster (KIP-631).
//! Differences from Apache Kafka: the request is rejected for a live broker; in Kafka that broker registers
//! again.

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_coordinator::metadata::UnregisterBroker as UnregisterBrokerCommand;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;

#[derive(Debug)]
pub(crate) struct UnregisterBroker;

impl ApiHandler for UnregisterBroker {
    type Request = UnregisterBrokerRequest;
    const NAME: &'static str = "UnregisterBroker";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: UnregisterBrokerRequest,
    ) -> Reply<UnregisterBrokerResponse> {
        let id = NodeId(request.broker_id.0);
        if ctx.services.metadata.image().is_active(id) {
            let text = format!("Broker {id} is alive: stop it before unregistering it");
            return Reply::message(error_response(ErrorCode::InvalidRequest, Some(text)));
        }
        let (controller, services) = (ctx.controller(), ctx.services.clone());
        Reply::staged(async move {
            let command = UnregisterBrokerCommand { id };
            let unregistered = controller.submit(command).await;
            // Also if it was not registered: a repeated request completes an interrupted one.
            if unregistered.is_ok() {
                services.voters.remove_observer(id).await;
            }
            match unregistered {
                Ok(Ok(())) => UnregisterBrokerResponse::default().with_error_message(None),
                Ok(Err(error)) => error_response(error.code(), error.message()),
                Err(code) => error_response(code, None),
            }
        })
    }
}

fn error_response(code: ErrorCode, message: Option<String>) -> UnregisterBrokerResponse {
    UnregisterBrokerResponse::default()
        .with_error_code(code.code())
        .with_error_message(wire::message(message))
}
