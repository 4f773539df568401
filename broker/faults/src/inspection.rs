//! Extracts the details of a request that are recorded and matched against faults.
//!
//! Chooses the decoder by API key, and keeps no state.

use std::sync::Arc;

use kafka_protocol::messages::{
    ApiVersionsRequest, JoinGroupRequest, StreamsGroupHeartbeatRequest,
};
use kafka_protocol::protocol::Decodable as _;
use ottla_security::acl::{ResourceKind, WILDCARD};

use crate::error_fields::remove_denied;
use crate::history::RequestDetails;
use crate::names::{NameCollector, Names, permissions_except};
use crate::raw_request::RawRequest;
use crate::{fetch, produce};

const JOIN_GROUP: i16 = 11;
const API_VERSIONS: i16 = 18;
const STREAMS_GROUP_HEARTBEAT: i16 = 88;

pub(crate) fn inspect(raw: &RawRequest<'_>) -> RequestDetails {
    match raw.key {
        produce::KEY => produce::inspect(raw),
        fetch::KEY => fetch::inspect(raw),
        API_VERSIONS => {
            let request = ApiVersionsRequest::decode(&mut raw.body.clone(), raw.version).ok();
            let software = request.map(|request| request.client_software_name.to_string());
            RequestDetails { software, ..RequestDetails::default() }
        }
        JOIN_GROUP => {
            let request = JoinGroupRequest::decode(&mut raw.body.clone(), raw.version).ok();
            let session_ms = request.map(|request| request.session_timeout_ms);
            RequestDetails { names: resource_names(raw), session_ms, ..RequestDetails::default() }
        }
        STREAMS_GROUP_HEARTBEAT => {
            let body = &mut raw.body.clone();
            let request = StreamsGroupHeartbeatRequest::decode(body, raw.version).ok();
            let topology = request.and_then(|request| request.topology).map(Arc::new);
            RequestDetails { names: resource_names(raw), topology, ..RequestDetails::default() }
        }
        _ => RequestDetails { names: resource_names(raw), ..RequestDetails::default() },
    }
}

/// The resource names in a request, found by running the authorization rules.
fn resource_names(raw: &RawRequest<'_>) -> Names {
    let recorder = Arc::new(NameCollector::default());
    // Deny the cluster resource: with cluster-wide permission the rules skip the topic checks.
    let permissions =
        permissions_except(Some(&[(ResourceKind::Cluster, WILDCARD)]), Some(recorder.clone()));
    // Only the checks matter, not their result.
    drop(remove_denied(raw, &permissions));
    recorder.take()
}
