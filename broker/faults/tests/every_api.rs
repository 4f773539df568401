//! Every API in every version can be answered with an error by force.
//!
//! Owns: requests made from the protocol's own table, and what their refusals tell. Never: a broker.

#![allow(clippy::unwrap_used, reason = "tests stop at the first surprise")]

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ottla_faults::{Asked, Faults, Refusal, Which, known, on, refuse};
use ottla_protocol::ErrorCode;
use ottla_protocol::guard::{self, sample};
use ottla_protocol::model::Uuid;
use ottla_rights::Topics;

struct NoTopics;

impl Topics for NoTopics {
    fn name_of(&self, _id: Uuid) -> Option<String> {
        Some("orders".to_owned())
    }

    fn exists(&self, _name: &str) -> bool {
        true
    }

    fn is_missing(&self, _name: &str) -> bool {
        false
    }
}

/// What a client is told: a request that is served in part tells it in the answer to that.
fn told(asked: &Asked<'_>, code: ErrorCode) -> Option<Option<ErrorCode>> {
    let faults = Arc::new(Faults::default());
    faults.begin();
    let met = faults.meet(asked);
    let Refusal::Answer(frame) = refuse(asked, &Which::default(), code) else { return None };
    faults.answered(met.number, (asked.key, asked.version), Some(frame));
    let api = on(asked.api);
    Some(faults.seen(&api.which).unwrap().last().unwrap().error)
}

#[test]
fn every_version_of_every_api_tells_the_error() {
    let topics: Arc<dyn Topics> = Arc::new(NoTopics);
    let mut state = 7_u64;
    let mut random = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state >> 33
    };
    let mut silent = Vec::new();
    for key in known() {
        let shape = guard::shape(key).unwrap();
        // What kafka-protocol reads; of messages that it does not know, all.
        let read = ApiKey::try_from(key).map(|key| key.valid_versions());
        let (from, to) = read.map_or_else(|_| shape.versions(), |read| (read.min, read.max));
        for version in from..=to {
            let mut refused = 0;
            for _ in 0..30 {
                let body = Bytes::from(sample::body(key, version, &mut random).unwrap());
                let asked = Asked {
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
                match told(&asked, ErrorCode::NotController) {
                    Some(Some(ErrorCode::NotController)) => refused += 1,
                    // Nothing was asked for, or the connection ends, or the rest is served.
                    Some(None) | None => {}
                    other => panic!("{} v{version}: {other:?}", shape.name()),
                }
            }
            if refused == 0 {
                silent.push((shape.name(), version));
            }
        }
    }
    // Metadata is served, and the error put into its answer.
    silent.retain(|(api, _)| *api != "Metadata");
    // Of the first, kafka-protocol reads the answer alone; the others have no place for an error.
    let known = [("InitProducerId", 6), ("DescribeLogDirs", 1), ("DescribeLogDirs", 2)];
    assert_eq!(silent, known, "these tell no error");
}
