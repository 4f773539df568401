//! Creates and deletes ACLs.
//!
//! [`CreateAcls`] and [`DeleteAcls`] follow Kafka's `AclApis` and `AclControlManager`. Authorization itself
//! is in `ottla_security::acl`.
//! Invariant: creating an existing ACL succeeds without a record.

use std::collections::BTreeSet;

use ottla_security::acl::{
    Acl, AclFilter, CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind,
};

use super::decide::{Command, DecideContext, Decision, RECORDS_PER_COMMAND_MAX};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::record::MetadataRecord;

/// An ACL from a request, with the wire protocol's numeric codes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclBinding {
    pub resource: i8,
    pub name: String,
    pub pattern: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

/// Adds ACLs (CreateAcls). Results are in the request's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateAcls(pub Vec<AclBinding>);

/// Deletes the ACLs that match the filters (DeleteAcls).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteAcls(pub Vec<AclFilter>);

/// The ACLs that each filter matched.
pub type DeleteAclsReply = Vec<Result<Vec<Acl>, ControllerError>>;

impl Command for CreateAcls {
    type Reply = Vec<Result<(), ControllerError>>;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let acls: Vec<Result<Acl, ControllerError>> =
            self.0.into_iter().map(AclBinding::check).collect();
        let known = image.security().acls();
        let new: BTreeSet<&Acl> =
            acls.iter().flatten().filter(|acl| !known.contains(acl)).collect();
        if new.len() > RECORDS_PER_COMMAND_MAX {
            let rejected = acls.iter().map(|_| Err(ControllerError::BatchTooLarge)).collect();
            return Decision::reply_only(rejected);
        }
        let records = new.into_iter().cloned().map(MetadataRecord::Acl).collect();
        Decision { records, reply: acls.into_iter().map(|acl| acl.map(|_| ())).collect() }
    }
}

impl AclBinding {
    fn check(self) -> Result<Acl, ControllerError> {
        let invalid = |message: String| ControllerError::InvalidRequest(message);
        let resource = ResourceKind::from_id(self.resource);
        if resource == Some(ResourceKind::Cluster) && self.name != CLUSTER_NAME {
            return Err(invalid(format!(
                "The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
            )));
        }
        if self.name.is_empty() {
            return Err(invalid("Invalid empty resource name".to_owned()));
        }
        let unusable =
            |what: &str, id: i8| invalid(format!("Invalid {what} {}", filter_only_name(id)));
        let acl = Acl {
            resource: resource.ok_or_else(|| unusable("resourceType", self.resource))?,
            pattern: PatternKind::from_id(self.pattern)
                .ok_or_else(|| unusable("patternType", self.pattern))?,
            operation: Operation::from_id(self.operation)
                .ok_or_else(|| unusable("operation", self.operation))?,
            permission: Permission::from_id(self.permission)
                .ok_or_else(|| unusable("permissionType", self.permission))?,
            name: self.name,
            principal: self.principal,
            host: self.host,
        };
        acl.validate().map_err(invalid)?;
        Ok(acl)
    }
}

/// Kafka's names for the codes that only filters may use.
const fn filter_only_name(id: i8) -> &'static str {
    match id {
        1 => "ANY",
        2 => "MATCH",
        _ => "UNKNOWN",
    }
}

impl Command for DeleteAcls {
    type Reply = DeleteAclsReply;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<DeleteAclsReply> {
        let mut removed = BTreeSet::new();
        let mut reply = Vec::with_capacity(self.0.len());
        for filter in &self.0 {
            let found: Vec<&Acl> =
                image.security().acls().iter().filter(|acl| filter.matches(acl)).collect();
            let more = found.iter().filter(|acl| !removed.contains(*acl)).count();
            if removed.len() + more > RECORDS_PER_COMMAND_MAX {
                reply.push(Err(ControllerError::InvalidRequest(format!(
                    "Cannot remove more than {RECORDS_PER_COMMAND_MAX} acls in a single delete operation."
                ))));
                continue;
            }
            removed.extend(found.iter().copied());
            reply.push(Ok(found.into_iter().cloned().collect()));
        }
        let records = removed.into_iter().cloned().map(MetadataRecord::AclRemoved).collect();
        Decision { records, reply }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;
    use ottla_security::acl::PatternFilter;

    use super::super::testing::{Cluster, code_and_message};
    use super::*;

    fn binding(name: &str, operation: i8) -> AclBinding {
        AclBinding {
            resource: ResourceKind::Topic.id(),
            name: name.to_owned(),
            pattern: PatternKind::Literal.id(),
            principal: "User:ann".to_owned(),
            host: "*".to_owned(),
            operation,
            permission: Permission::Allow.id(),
        }
    }

    fn filter(name: Option<&str>) -> AclFilter {
        AclFilter {
            resource: None,
            name: name.map(str::to_owned),
            pattern: PatternFilter::Any,
            principal: None,
            host: None,
            operation: None,
            permission: None,
        }
    }

    #[test]
    fn acls_are_created_once_and_deleted_by_filters() {
        let mut cluster = Cluster::new(1);
        let (read, write) = (Operation::Read.id(), Operation::Write.id());
        let create = CreateAcls(vec![binding("a", read), binding("a", write), binding("a", read)]);
        assert_eq!(cluster.run(create.clone()), [Ok(()), Ok(()), Ok(())]);
        assert!(cluster.delta.security);
        cluster.run(create);
        assert_eq!(cluster.delta.records, 0, "the ACLs already exist");
        cluster.run(CreateAcls(vec![binding("b", read)]));
        cluster.check_replay();
        let deleted = cluster.run(DeleteAcls(vec![filter(Some("a")), filter(None)]));
        let counts: Vec<usize> = deleted.into_iter().map(|result| result.unwrap().len()).collect();
        assert_eq!((counts, cluster.delta.records), (vec![2, 3], 3));
        assert!(cluster.image.security().acls().is_empty());
        cluster.check_replay();
    }

    #[test]
    fn an_invalid_acl_is_rejected_individually() {
        let mut cluster = Cluster::new(1);
        let read = Operation::Read.id();
        let cluster_acl = AclBinding { resource: 4, ..binding("x", read) };
        let any_resource = AclBinding { resource: 1, ..binding("x", read) };
        let matching = AclBinding { pattern: 2, ..binding("x", read) };
        let of_host = |host: &str| AclBinding { host: host.to_owned(), ..binding("x", read) };
        let wrong = [
            (cluster_acl, "The only valid name for the CLUSTER resource is kafka-cluster"),
            (binding("", read), "Invalid empty resource name"),
            (any_resource, "Invalid resourceType ANY"),
            (matching, "Invalid patternType MATCH"),
            (binding("x", 1), "Invalid operation ANY"),
            (AclBinding { permission: 1, ..binding("x", read) }, "Invalid permissionType ANY"),
            (
                AclBinding { principal: "bob".to_owned(), ..binding("x", read) },
                "Could not parse principal from `bob` (no colon is present separating the principal \
                 type from the principal name)",
            ),
            (of_host(""), "Host pattern cannot be null or empty"),
            (
                of_host("10.0.0.0/99"),
                "Invalid CIDR notation '10.0.0.0/99': the prefix is longer than the address",
            ),
        ];
        let mut asked: Vec<AclBinding> = wrong.iter().map(|(binding, _)| binding.clone()).collect();
        asked.extend([binding("x", read), of_host("localhost"), of_host("10.0.0.0/8")]);
        let mut reply = cluster.run(CreateAcls(asked));
        assert_eq!(reply.split_off(wrong.len()), [Ok(()), Ok(()), Ok(())]);
        for (result, (_, message)) in reply.into_iter().zip(wrong) {
            assert_eq!(code_and_message(result), (ErrorCode::InvalidRequest, message.to_owned()));
        }
        assert_eq!(cluster.image.security().acls().len(), 3);
    }
}
