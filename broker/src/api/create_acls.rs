//! CreateAcls (key 30), versions 1-3.
//!
//! Behaviour: adds each ACL independently; an existing ACL is not an error. Without an authorizer each gets
//! SECURITY_DISABLED. An ACL with an unknown element closes the connection.
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use ottla_coordinator::metadata::{AclBinding, CreateAcls as CreateAclsCommand};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, HandlerOutput, Reply, RequestContext, Route};
use super::wire;

#[derive(Debug)]
pub(crate) struct CreateAcls;

impl ApiHandler for CreateAcls {
    type Request = CreateAclsRequest;
    const NAME: &'static str = "CreateAcls";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const ROUTE: Route = Route::Controller;

    fn handle(ctx: &RequestContext, request: CreateAclsRequest) -> Reply<CreateAclsResponse> {
        let unknown = request.creations.iter().find_map(|creation| {
            wire::unknown_acl_element(&[
                creation.resource_type,
                creation.resource_pattern_type,
                creation.operation,
                creation.permission_type,
            ])
        });
        if let Some(reason) = unknown {
            return Reply::Done(HandlerOutput::Disconnect(reason));
        }
        let count = request.creations.len();
        let result = |(code, message)| {
            AclCreationResult::default().with_error_code(code).with_error_message(message)
        };
        let response = CreateAclsResponse::default();
        if ctx.services.access.authorizer().is_none() {
            let message = Some(wire::text("No Authorizer is configured."));
            let rejected = result((ErrorCode::SecurityDisabled.code(), message));
            return Reply::message(response.with_results(vec![rejected; count]));
        }
        ctx.services.access.warn_of_group_acls(request.creations.iter().map(|acl| &*acl.principal));
        let controller = ctx.controller();
        let command = CreateAclsCommand(request.creations.iter().map(binding).collect());
        Reply::staged(async move {
            response.with_results(match controller.submit(command).await {
                Ok(reply) => reply
                    .into_iter()
                    .map(|created| match wire::outcome(created) {
                        // Kafka sends an empty message on success.
                        (code, None) => result((code, Some(wire::text("")))),
                        rejected => result(rejected),
                    })
                    .collect(),
                Err(code) => vec![result((code.code(), None)); count],
            })
        })
    }
}

fn binding(creation: &AclCreation) -> AclBinding {
    AclBinding {
        resource: creation.resource_type,
        name: creation.resource_name.to_string(),
        pattern: creation.resource_pattern_type,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: creation.operation,
        permission: creation.permission_type,
    }
}
