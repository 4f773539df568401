//! Describes, creates and deletes ACLs. `ottla_security::acl` evaluates them.

use bytes::Bytes;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use ottla_protocol::messages::AuthorizerSettings;
use ottla_security::acl::{
    Acl, AclFilter, Operation, PatternFilter, PatternKind, Permission, ResourceKind,
};

use crate::admin::AdminResult;
use crate::error::ClientError;
use crate::text;
use crate::transport::{Route, Transport};

/// Kafka's filter codes: any value, and every pattern that applies to a name.
pub const FILTER_ANY: i8 = 1;
pub const FILTER_MATCH: i8 = 2;

/// The filter that matches every ACL.
pub const ALL: AclFilter = AclFilter {
    resource: None,
    name: None,
    pattern: PatternFilter::Any,
    principal: None,
    host: None,
    operation: None,
    permission: None,
};

/// The filter that matches this ACL, and no similar one.
pub fn exactly(acl: &Acl) -> AclFilter {
    AclFilter {
        resource: Some(acl.resource),
        name: Some(acl.name.clone()),
        pattern: PatternFilter::Only(acl.pattern),
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    }
}

/// DescribeAcls and DeleteAcls have the same filter fields, in different types.
macro_rules! encode_filter {
    ($message:ty, $filter:expr) => {
        <$message>::default()
            .with_resource_type_filter($filter.resource.map_or(FILTER_ANY, ResourceKind::id))
            .with_resource_name_filter($filter.name.as_deref().map(text))
            .with_pattern_type_filter(match $filter.pattern {
                PatternFilter::Any => FILTER_ANY,
                PatternFilter::Match => FILTER_MATCH,
                PatternFilter::Only(kind) => kind.id(),
            })
            .with_principal_filter($filter.principal.as_deref().map(text))
            .with_host_filter($filter.host.as_deref().map(text))
            .with_operation($filter.operation.map_or(FILTER_ANY, Operation::id))
            .with_permission_type($filter.permission.map_or(FILTER_ANY, Permission::id))
    };
}

/// The matching ACLs, and the authorizer's settings if the broker reports them. ACL types that are newer than
/// this program are skipped: they cannot affect a check that it can express.
pub async fn describe<T: Transport>(
    client: &T,
    filter: &AclFilter,
) -> Result<(Vec<Acl>, Option<AuthorizerSettings>), T::Error> {
    let build = |version| {
        let tag = (version >= 2).then_some((AuthorizerSettings::TAG, Bytes::new()));
        encode_filter!(DescribeAclsRequest, filter)
            .with_unknown_tagged_fields(tag.into_iter().collect())
    };
    let response = client.send(Route::Any, build).await?;
    ClientError::check("acls", response.error_code, response.error_message.as_deref())?;
    let acls = response.resources.iter().flat_map(|found| {
        found.acls.iter().filter_map(|acl| {
            Some(Acl {
                resource: ResourceKind::from_id(found.resource_type)?,
                name: found.resource_name.to_string(),
                pattern: PatternKind::from_id(found.pattern_type)?,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: Operation::from_id(acl.operation)?,
                permission: Permission::from_id(acl.permission_type)?,
            })
        })
    });
    Ok((acls.collect(), AuthorizerSettings::read(&response.unknown_tagged_fields)))
}

/// Returns each ACL's result, in order.
pub async fn create<T: Transport>(client: &T, acls: &[Acl]) -> Result<Vec<AdminResult>, T::Error> {
    let creation = |acl: &Acl| {
        AclCreation::default()
            .with_resource_type(acl.resource.id())
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(acl.pattern.id())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.id())
            .with_permission_type(acl.permission.id())
    };
    let request = CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect());
    let response = client.send(Route::Any, |_| request.clone()).await?;
    let results = response.results.iter().map(|found| {
        let message = found.error_message.as_deref();
        AdminResult::new("acl", found.error_code, message, response.throttle_time_ms)
    });
    Ok(results.collect())
}

/// Returns each filter's result and the number of ACLs that it matched, in order.
pub async fn delete<T: Transport>(
    client: &T,
    filters: &[AclFilter],
) -> Result<Vec<(AdminResult, usize)>, T::Error> {
    let filters = filters.iter().map(|filter| encode_filter!(DeleteAclsFilter, filter)).collect();
    let request = DeleteAclsRequest::default().with_filters(filters);
    let response = client.send(Route::Any, |_| request.clone()).await?;
    let results = response.filter_results.iter().map(|found| {
        let (message, matches) = (found.error_message.as_deref(), found.matching_acls.len());
        (AdminResult::new("acl", found.error_code, message, response.throttle_time_ms), matches)
    });
    Ok(results.collect())
}
