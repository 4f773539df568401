//! DescribeAcls (key 29), versions 1-3.
//!
//! Behaviour: returns the ACLs that match a filter, grouped by resource (KIP-140, KIP-290). Without an
//! authorizer the response is SECURITY_DISABLED. A filter with an unknown element closes the connection.
//! Differences from Apache Kafka: a request with Ottla's tag also gets the authorizer's settings.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::AuthorizerSettings;
use ottla_security::acl::Acl;

use super::handler::{ApiHandler, HandlerOutput, Reply, RequestContext};
use super::wire;

#[derive(Debug)]
pub(crate) struct DescribeAcls;

impl ApiHandler for DescribeAcls {
    type Request = DescribeAclsRequest;
    const NAME: &'static str = "DescribeAcls";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(ctx: &RequestContext, request: DescribeAclsRequest) -> Reply<DescribeAclsResponse> {
        let elements = [
            request.resource_type_filter,
            request.pattern_type_filter,
            request.operation,
            request.permission_type,
        ];
        if let Some(reason) = wire::unknown_acl_element(&elements) {
            return Reply::Done(HandlerOutput::Disconnect(reason));
        }
        let mut response = DescribeAclsResponse::default();
        let Some(authorizer) = ctx.services.access.authorizer() else {
            let message = "No Authorizer is configured on the broker";
            return Reply::message(
                response
                    .with_error_code(ErrorCode::SecurityDisabled.code())
                    .with_error_message(Some(wire::text(message))),
            );
        };
        if request.unknown_tagged_fields.contains_key(&AuthorizerSettings::TAG) {
            let users: Vec<String> =
                authorizer.super_users.iter().map(ToString::to_string).collect();
            let settings = AuthorizerSettings {
                allow_without_acl: authorizer.allow_without_acl,
                super_users: users.join(";"),
                has_groups: ctx.services.access.has_group_principals(),
            };
            settings.write(&mut response.unknown_tagged_fields);
        }
        let name = &request.resource_name_filter;
        let texts = [name, &request.principal_filter, &request.host_filter];
        let Some(filter) = wire::acl_filter(elements, texts) else {
            return Reply::message(response);
        };
        let image = ctx.services.metadata.image();
        let mut resources: BTreeMap<_, Vec<&Acl>> = BTreeMap::new();
        for acl in image.security().acls().iter().filter(|acl| filter.matches(acl)) {
            resources.entry((acl.resource, acl.pattern, &acl.name)).or_default().push(acl);
        }
        let resources = resources.into_iter().map(|((resource, pattern, name), acls)| {
            DescribeAclsResource::default()
                .with_resource_type(resource.id())
                .with_resource_name(wire::text(name))
                .with_pattern_type(pattern.id())
                .with_acls(acls.into_iter().map(description).collect())
        });
        Reply::message(response.with_resources(resources.collect()))
    }
}

fn description(acl: &Acl) -> AclDescription {
    AclDescription::default()
        .with_principal(wire::text(&acl.principal))
        .with_host(wire::text(&acl.host))
        .with_operation(acl.operation.id())
        .with_permission_type(acl.permission.id())
}
