//! UnregisterController (key 94), version 0.
//!
//! Behaviour: removes a permanently stopped controller from the cluster. Here a controller is a metadata
//! voter and has no other registration, so nothing is left to remove after RemoveRaftVoter.
//! Differences from Apache Kafka: the request is rejected for a current voter; in Kafka that controller
//! registers again.

use kafka_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;
use crate::services::Services;

#[derive(Debug)]
pub(crate) struct UnregisterController;

impl ApiHandler for UnregisterController {
    type Request = UnregisterControllerRequest;
    const NAME: &'static str = "UnregisterController";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: UnregisterControllerRequest,
    ) -> Reply<UnregisterControllerResponse> {
        let id = NodeId(request.controller_id);
        Reply::message(match ctx.controller().services() {
            Err(code) => respond(code, None),
            Ok(services) if is_voter(services, id) => {
                let text = format!(
                    "Controller {id} is a metadata voter: remove it with `ottla cluster quorum \
                     remove` or RemoveRaftVoter instead"
                );
                respond(ErrorCode::InvalidRequest, Some(text))
            }
            // The node may have been a controller. Its broker registration stays.
            Ok(services) if services.metadata.image().broker(id).is_some() => {
                respond(ErrorCode::None, None)
            }
            Ok(_) => {
                let text = format!("Controller ID {id} is not currently registered.");
                respond(ErrorCode::ControllerIdNotRegistered, Some(text))
            }
        })
    }
}

fn is_voter(services: &Services, id: NodeId) -> bool {
    match services.cluster() {
        Some(cluster) => cluster.metadata.membership().voter_ids().any(|voter| voter.node == id),
        None => services.node_id == id,
    }
}

fn respond(code: ErrorCode, message: Option<String>) -> UnregisterControllerResponse {
    UnregisterControllerResponse::default()
        .with_error_code(code.code())
        .with_error_message(wire::message(message))
}
