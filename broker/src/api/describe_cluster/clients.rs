//! Lists this broker's client connections, for a request in a tagged field of DescribeCluster.
//!
//! It needs Describe on the cluster, and names only topics and groups that the client may describe.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_authorization::Permissions;
use ottla_client::clients::Query;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::CLIENT_LIST;
use ottla_protocol::model::Uuid;
use ottla_replication::workers;
use ottla_security::acl::{Operation, ResourceKind};

use crate::api::handler::{Reply, RequestContext};
use crate::net::client_state::activity::Visibility;
use crate::services::Services;

/// `None` if the request is not for the client list.
pub(super) fn respond(
    ctx: &RequestContext,
    request: &DescribeClusterRequest,
) -> Option<Reply<DescribeClusterResponse>> {
    let field = request.unknown_tagged_fields.get(&CLIENT_LIST.tag())?;
    let response = DescribeClusterResponse::default();
    let refuse =
        |code: ErrorCode| Some(Reply::message(response.clone().with_error_code(code.code())));
    if !ctx.may_use(&CLIENT_LIST) {
        return refuse(ErrorCode::ClusterAuthorizationFailed);
    }
    let Ok(query) = serde_json::from_slice::<Query>(field) else {
        return refuse(ErrorCode::InvalidRequest);
    };
    let (services, permissions) = (Arc::clone(&ctx.services), ctx.permissions());
    // Held, so that a connection has one such request in progress.
    Some(Reply::Held(Box::pin(async move {
        let (topic, names) = (query.topic.clone(), BTreeMap::new());
        let selection = services.clients.select(query, services.clock.mono());
        let _memory = services.limits.responses.reserve_to_build(selection.response_bytes()).await;
        let mut viewer = Viewer { services: &services, permissions, topic, names };
        let field = workers::blocking(|| {
            let list = selection.list(&mut viewer, services.clock.mono());
            serde_json::to_vec(&list).unwrap_or_default()
        });
        Reply::message(response.with_unknown_tagged_field(CLIENT_LIST.tag(), field.into()))
    })))
}

struct Viewer<'a> {
    services: &'a Services,
    permissions: Option<Arc<Permissions>>,
    /// The only topic that the viewer asks for.
    topic: Option<String>,
    /// The decisions so far.
    names: BTreeMap<Uuid, Option<String>>,
}

impl Viewer<'_> {
    fn may_describe(&self, kind: ResourceKind, name: &str) -> bool {
        let describe = 1 << Operation::Describe.id();
        let allows = |viewer: &Permissions| viewer.authorized_operations(describe, kind, name) != 0;
        self.permissions.as_deref().is_none_or(allows)
    }
}

impl Visibility for Viewer<'_> {
    fn topic_name(&mut self, id: Uuid) -> Option<String> {
        if let Some(name) = self.names.get(&id) {
            return name.clone();
        }
        let name = self.services.topics.by_id(id).map(|topic| topic.name.to_string());
        let name = name.filter(|name| {
            self.topic.as_ref().is_none_or(|wanted| wanted == name)
                && self.may_describe(ResourceKind::Topic, name)
        });
        self.names.insert(id, name.clone());
        name
    }

    fn shows_group(&mut self, group: &str) -> bool {
        self.may_describe(ResourceKind::Group, group)
    }
}
