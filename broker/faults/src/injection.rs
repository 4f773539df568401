//! Injects any error code into any request.
//!
//! `ottla_authorization` builds the response for a denied request, and this module replaces the error code.
//! Rejected items never reach a handler, so they have no effect.

use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::{ResourceKind, WILDCARD};

use crate::error_fields::{Remainder, remove_denied};
use crate::fault::RequestFilter;
use crate::raw_request::RawRequest;
use crate::responses::{Injection, error_response, patch_with_error, serve_remainder, with_error};
use crate::{fetch, metadata, names, produce};

/// Fails the parts of a request that the filter matches.
#[must_use]
pub fn inject_error(raw: &RawRequest<'_>, filter: &RequestFilter, code: ErrorCode) -> Injection {
    match raw.key {
        produce::KEY => produce::inject_error(raw, filter, code),
        fetch::KEY => fetch::inject_error(raw, filter, code),
        key if metadata::requests_all_topics(raw) => {
            // The request names no topic to remove, and serving it changes nothing.
            let version = raw.version;
            let complete = move |frame| with_error(key, version, frame, code);
            Injection::Partial(raw.body.clone(), Box::new(complete))
        }
        _ => inject_via_denial(raw, filter, code),
    }
}

/// The path for most APIs: denies the fault's resource, then replaces the error code.
fn inject_via_denial(raw: &RawRequest<'_>, filter: &RequestFilter, code: ErrorCode) -> Injection {
    let named = [
        (ResourceKind::Topic, &filter.topic),
        (ResourceKind::Group, &filter.group),
        (ResourceKind::TransactionalId, &filter.transaction),
    ];
    let named = named.into_iter().find_map(|(kind, name)| Some((kind, name.as_deref()?)));
    let permissions = match named {
        None => names::permissions_except(None, None),
        Some(named) => {
            names::permissions_except(Some(&[named, (ResourceKind::Cluster, WILDCARD)]), None)
        }
    };
    match remove_denied(raw, &permissions) {
        Remainder::All => error_response(raw, None, code),
        Remainder::Nothing(patch) => error_response(raw, Some(patch), code),
        // Metadata is still served, because clients need its broker list despite the error.
        Remainder::Part(_, patch) if named.is_none() && raw.key != metadata::KEY => {
            error_response(raw, Some(patch), code)
        }
        Remainder::Part(rest, patch) => serve_remainder(raw, rest, patch_with_error(patch, code)),
        Remainder::Closed => Injection::Closed,
    }
}
