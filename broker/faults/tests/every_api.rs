//! Tests that an error can be injected into every version of every API.
//!
//! The requests are generated from the protocol's schema table. No broker is started.

#![allow(clippy::unwrap_used, reason = "tests panic on unexpected results")]

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ottla_authorization::TopicLookup;
use ottla_faults::{
    Faults, Injection, RawRequest, RequestFilter, inject_error, on, supported_api_keys,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::guard::{self, sample};
use ottla_protocol::model::Uuid;

struct MockTopics;

impl TopicLookup for MockTopics {
    fn name_of(&self, _id: Uuid) -> Option<String> {
        Some("orders".to_owned())
    }

    fn exists(&self, _name: &str) -> bool {
        true
    }

    fn would_auto_create(&self, _name: &str) -> bool {
        false
    }
}

/// The error in the injected response. The outer `None` means that the request is partly served or the
/// connection is closed.
fn injected_error(raw: &RawRequest<'_>, code: ErrorCode) -> Option<Option<ErrorCode>> {
    let faults = Arc::new(Faults::default());
    faults.start_recording();
    let intercepted = faults.intercept(raw);
    let Injection::Response(frame) = inject_error(raw, &RequestFilter::default(), code) else {
        return None;
    };
    faults.record_response(intercepted.number, (raw.key, raw.version), Some(frame));
    let api = on(raw.api);
    Some(faults.seen(&api.which).unwrap().last().unwrap().error)
}

#[test]
fn every_version_of_every_api_returns_the_injected_error() {
    let topics: Arc<dyn TopicLookup> = Arc::new(MockTopics);
    let mut state = 7_u64;
    let mut random = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state >> 33
    };
    let mut silent = Vec::new();
    for key in supported_api_keys() {
        let shape = guard::shape(key).unwrap();
        let versions = ApiKey::try_from(key).unwrap().valid_versions();
        for version in versions.min..=versions.max {
            let mut rejected = 0;
            for _ in 0..30 {
                let body = Bytes::from(sample::body(key, version, &mut random).unwrap());
                let raw = RawRequest {
                    key,
                    api: shape.name(),
                    version,
                    correlation_id: 5,
                    broker: 1,
                    client: None,
                    client_port: 0,
                    body: &body,
                    topics: &topics,
                    at_ms: 0,
                };
                match injected_error(&raw, ErrorCode::NotController) {
                    Some(Some(ErrorCode::NotController)) => rejected += 1,
                    // The request was empty, the connection is closed, or the rest is served.
                    Some(None) | None => {}
                    other => panic!("{} v{version}: {other:?}", shape.name()),
                }
            }
            if rejected == 0 {
                silent.push((shape.name(), version));
            }
        }
    }
    // Metadata is served, and the error is then written into its response.
    silent.retain(|(api, _)| *api != "Metadata");
    // kafka-protocol decodes only the response of the first. The others have no field for the error.
    let known = [("InitProducerId", 6), ("DescribeLogDirs", 1), ("DescribeLogDirs", 2)];
    assert_eq!(silent, known, "these responses have no error code");
}
