//! Infers from recorded requests the subscriptions that classic members leave out of JoinGroup.
//!
//! A classic consumer matches patterns itself, and librdkafka also omits topics that do not exist yet.
//! Invariant: an uncertain subscription causes only a warning.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::is_librdkafka;
use ottla_client::groups::GroupView;
use ottla_faults::{Faults, RequestFilter, Seen};
use ottla_protocol::error_code::ErrorCode;

use super::assignments;

pub(super) const CLASSIC: &str = "classic";
const JAVA: &str = "apache-kafka-java";

/// What the members' Metadata requests reveal.
#[derive(Debug, Default)]
pub(super) struct HiddenSubscriptions {
    /// Topics that a member subscribes to.
    pub(super) certain: BTreeSet<String>,
    /// Topics that a member has unsubscribed from or still wants, or that another client with its id wants.
    pub(super) likely: BTreeSet<String>,
    /// The topics that existed when a member last listed all of them, as it does to match a pattern.
    pub(super) listed: Option<Vec<String>>,
}

impl HiddenSubscriptions {
    pub(super) fn infer(faults: &Faults, view: &GroupView) -> Self {
        let mut found = Self::default();
        if view.kind != CLASSIC {
            return found;
        }
        let seen = |api: &str| {
            let filter = RequestFilter { api: Some(api.to_owned()), ..RequestFilter::default() };
            let mut requests = faults.seen(&filter).unwrap_or_default();
            requests.retain(|request| {
                view.members
                    .iter()
                    .any(|member| request.client.as_deref() == Some(&member.client_id))
            });
            requests
        };
        let of_group =
            |api| seen(api).into_iter().filter(|request| request.names.groups.contains(&view.id));
        let connection = |request: &Seen| (request.broker, request.client_port);
        let own: BTreeSet<_> = of_group("FindCoordinator")
            .chain(of_group("JoinGroup"))
            .map(|request| connection(&request))
            .collect();
        let software: BTreeMap<_, _> = seen("ApiVersions")
            .into_iter()
            .filter(|request| own.contains(&connection(request)))
            .filter_map(|request| Some((connection(&request), request.software?)))
            .collect();
        // A changed subscription looks like any other rebalance.
        let has_rebalanced = of_group("SyncGroup").count() > view.members.len();
        for request in seen("Metadata") {
            // Other libraries list all topics routinely, or produce on a consumer's connection.
            let software = software.get(&connection(&request)).map_or("", String::as_str);
            if request.lists_all && (is_librdkafka(software) || software == JAVA) {
                found.listed = request.listed.or(found.listed);
            } else if names_missing_topic(&request, view) {
                let is_certain = is_librdkafka(software) && !has_rebalanced;
                let topics = if is_certain { &mut found.certain } else { &mut found.likely };
                topics.extend(request.names.topics.into_iter().map(|topic| topic.name));
            }
        }
        found
    }
}

/// Whether the request names a missing topic together with all the topics that are assigned to its client.
fn names_missing_topic(request: &Seen, view: &GroupView) -> bool {
    let mut own =
        assignments(view).filter(|(id, _)| request.client.as_deref() == Some(*id)).peekable();
    request.error == Some(ErrorCode::UnknownTopicOrPartition)
        && own.peek().is_some()
        && own.all(|(_, (topic, _))| request.names.topics.iter().any(|named| named.name == *topic))
}
