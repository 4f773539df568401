//! Authorization rules for describing and altering configs. Each resource is checked separately.

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs_response,
    incremental_alter_configs_response,
};
use ottla_security::acl::Operation;

use super::{CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED, allow_rest, default_message, take_denied};
use crate::{Authorization, Authorize, AuthzContext, Permissions};

/// `ConfigResource.Type`
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

fn may(permissions: &Permissions, operation: Operation, kind: i8, name: &str) -> bool {
    match kind {
        TOPIC => permissions.may_topic(operation, name),
        GROUP => permissions.may_group(operation, name),
        _ => permissions.may_cluster(operation),
    }
}

const fn denial(kind: i8) -> i16 {
    match kind {
        TOPIC => TOPIC_DENIED,
        GROUP => GROUP_DENIED,
        _ => CLUSTER_DENIED,
    }
}

impl Authorize for DescribeConfigsRequest {
    fn authorize(&mut self, authz: &AuthzContext<'_>) -> Authorization<DescribeConfigsResponse> {
        let denied = take_denied(&mut self.resources, |resource| {
            may(
                authz.permissions,
                Operation::DescribeConfigs,
                resource.resource_type,
                &resource.resource_name,
            )
        });
        allow_rest(denied, |denied, response: &mut DescribeConfigsResponse| {
            response.results.extend(denied.into_iter().map(|resource| {
                let code = denial(resource.resource_type);
                DescribeConfigsResult::default()
                    .with_error_code(code)
                    .with_error_message(default_message(code))
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
            }));
        })
    }
}

macro_rules! altering {
    ($request:ident, $response:ident, $module:ident) => {
        impl Authorize for $request {
            fn authorize(&mut self, asking: &AuthzContext<'_>) -> Authorization<$response> {
                let denied = take_denied(&mut self.resources, |resource| {
                    may(
                        asking.permissions,
                        Operation::AlterConfigs,
                        resource.resource_type,
                        &resource.resource_name,
                    )
                });
                allow_rest(denied, |denied, response: &mut $response| {
                    response.responses.extend(denied.into_iter().map(|resource| {
                        let code = denial(resource.resource_type);
                        $module::AlterConfigsResourceResponse::default()
                            .with_error_code(code)
                            // For broker resources Kafka returns the code without a message.
                            .with_error_message(
                                default_message(code).filter(|_| resource.resource_type != BROKER),
                            )
                            .with_resource_type(resource.resource_type)
                            .with_resource_name(resource.resource_name)
                    }));
                })
            }
        }
    };
}

altering!(AlterConfigsRequest, AlterConfigsResponse, alter_configs_response);
altering!(
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
    incremental_alter_configs_response
);
