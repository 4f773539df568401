//! Shared authorization for describing consumer, share and streams groups.
//!
//! Replaces the groups that the client may not see with errors. It is generic over the message types.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use ottla_security::acl::{Operation, ResourceKind};

use super::{GROUP_DENIED, TOPIC_DENIED, take_denied};
use crate::{Authorization, AuthzContext};

/// A group in a describe response.
pub(super) trait DescribedGroupEntry: Sized + 'static {
    /// The error message if the client may not describe one of the group's topics.
    const HIDDEN_TOPICS: &'static str =
        "The group has described topic(s) that the client is not authorized to describe.";

    fn id(&self) -> &StrBytes;

    /// The topics that the description reveals.
    fn topics(&self) -> BTreeSet<&str>;

    /// The group's authorized operations (KIP-430).
    fn operations(&mut self) -> &mut i32;

    fn denied(id: StrBytes, code: i16, message: Option<StrBytes>) -> Self;
}

/// Lets the handler describe only the allowed groups, and returns errors for the others.
pub(super) fn authorize<I: Send + 'static, G: DescribedGroupEntry, R: 'static>(
    authz: &AuthzContext<'_>,
    requested: &mut Vec<I>,
    name: fn(&I) -> &StrBytes,
    with_operations: bool,
    groups: fn(&mut R) -> &mut Vec<G>,
) -> Authorization<R> {
    let may = |group: &I| authz.permissions.may_group(Operation::Describe, name(group));
    let denied = take_denied(requested, may);
    let permissions = Arc::clone(authz.permissions);
    Authorization::Partial(Box::new(move |response: &mut R| {
        let groups = groups(response);
        for group in groups.iter_mut() {
            let may_see = |name: &&str| permissions.may_topic(Operation::Describe, name);
            if !group.topics().iter().all(may_see) {
                let message = StrBytes::from_static_str(G::HIDDEN_TOPICS);
                *group = G::denied(group.id().clone(), TOPIC_DENIED, Some(message));
            } else if with_operations {
                let all = *group.operations();
                *group.operations() =
                    permissions.authorized_operations(all, ResourceKind::Group, group.id());
            }
        }
        let deny = |group: &I| G::denied(name(group).clone(), GROUP_DENIED, None);
        groups.extend(denied.iter().map(deny));
    }))
}
