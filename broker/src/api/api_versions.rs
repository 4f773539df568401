//! ApiVersions (key 18), versions 0-5.
//!
//! Behaviour: lists every API with its supported versions, and from version 3 on the features (KIP-584). An
//! unknown version gets a version 0 response with UNSUPPORTED_VERSION and only this API's range, so that a
//! newer client can downgrade (KIP-511); the request body is not read. From version 3 on the client's
//! software name and version must be well formed. Below version 4, features with a minimum level of 0 are
//! omitted, because Java clients before 3.9 throw on them (KAFKA-17011). From version 5 on a client can name
//! the cluster and broker that it expects, and must bootstrap again on a mismatch (KIP-1242).
//! Differences from Apache Kafka: only supported APIs and features are listed.

use std::ops::RangeInclusive;

use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::Request;
use ottla_coordinator::metadata::{SUPPORTED_FEATURES, SupportedFeature};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::services::SupportedApi;

/// From this version on the client names its software.
const SOFTWARE_FROM: i16 = 3;
/// From this version on clients accept features with a minimum level of 0.
const MIN_LEVEL_ZERO_FROM: i16 = 4;
/// The node id sent by a client that expects no particular broker.
const NO_NODE: i32 = -1;
/// Limits the logged software name and version, which a client sends before it authenticates.
const LOGGED_BYTES_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct ApiVersions;

impl ApiHandler for ApiVersions {
    type Request = ApiVersionsRequest;
    const NAME: &'static str = "ApiVersions";
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(ctx: &RequestContext, request: ApiVersionsRequest) -> Reply<ApiVersionsResponse> {
        let well_formed = ctx.version < SOFTWARE_FROM
            || (is_software_text(&request.client_software_name)
                && is_software_text(&request.client_software_version));
        if well_formed && ctx.version >= SOFTWARE_FROM {
            let (name, version) = (&request.client_software_name, &request.client_software_version);
            ctx.connection.client.set_librdkafka(is_librdkafka(name));
            ctx.connection.client.activity.set_software(name, version);
            log_software(ctx, name, version);
        }
        let image = ctx.services.metadata.image();
        let local = (image.cluster_id(), ctx.services.node_id.get());
        let code =
            if well_formed { check_target(&request, local) } else { ErrorCode::InvalidRequest };
        Reply::message(match code {
            ErrorCode::None => supported_versions(ctx),
            code => ApiVersionsResponse::default().with_error_code(code.code()),
        })
    }
}

/// Whether a software name is that of librdkafka or one of its bindings.
#[must_use]
pub fn is_librdkafka(name: &str) -> bool {
    name.contains("rdkafka") || name.starts_with("confluent-kafka-")
}

/// Logs the client's software to `kafka.request.logger`. `name` and `version` must be ASCII.
fn log_software(ctx: &RequestContext, name: &str, version: &str) {
    tracing::debug!(
        target: "request",
        client_software_name = name.get(..LOGGED_BYTES_MAX).unwrap_or(name),
        client_software_version = version.get(..LOGGED_BYTES_MAX).unwrap_or(version),
        client_id = ctx.client_id.as_deref(),
        peer = %ctx.connection.peer,
        listener = &*ctx.connection.listener,
        "client reported its software"
    );
}

/// Checks that the client reached the cluster and broker that it expects. It must name both or neither.
fn check_target(request: &ApiVersionsRequest, local: (&str, i32)) -> ErrorCode {
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, NO_NODE) => ErrorCode::None,
        (None, _) | (_, NO_NODE) => ErrorCode::InvalidRequest,
        (Some(cluster), node) if (cluster, node) == local => ErrorCode::None,
        _ => ErrorCode::RebootstrapRequired,
    }
}

/// The response to an unknown version. It must be encoded as version 0.
pub(crate) fn unsupported_version() -> ApiVersionsResponse {
    let own = range(ApiVersionsRequest::KEY, &ApiVersions::VERSIONS);
    let code = ErrorCode::UnsupportedVersion.code();
    ApiVersionsResponse::default().with_error_code(code).with_api_keys(vec![own])
}

/// A controller listener's response before authentication. It tells nothing about the cluster.
pub(crate) fn of_controller(all: &[SupportedApi]) -> ApiVersionsResponse {
    let served = all.iter().filter(|api| api.on_controller_listener);
    let keys = served.map(|api| range(api.key, &api.versions)).collect();
    ApiVersionsResponse::default().with_api_keys(keys)
}

fn range(key: i16, versions: &RangeInclusive<i16>) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(key)
        .with_min_version(*versions.start())
        .with_max_version(*versions.end())
}

/// The response that lists this broker's APIs and features.
fn supported_versions(ctx: &RequestContext) -> ApiVersionsResponse {
    let is_limited = ctx.connection.client.has_controller_apis_only();
    let served = ctx.services.supported_apis.iter();
    let served = served.filter(|api| api.on_controller_listener || !is_limited);
    let keys = served.map(|api| range(api.key, &api.versions)).collect();
    let image = ctx.services.metadata.image();
    let supported = readable_features(ctx.version)
        .map(|feature| {
            SupportedFeatureKey::default()
                .with_name(wire::text(feature.name))
                .with_min_version(feature.min_level)
                .with_max_version(feature.max_level)
        })
        .collect();
    let finalized = image
        .features()
        .iter()
        .filter(|(name, level)| **level > 0 && is_supported(name))
        .map(|(name, level)| {
            FinalizedFeatureKey::default()
                .with_name(wire::text(name))
                .with_min_version_level(*level)
                .with_max_version_level(*level)
        })
        .collect();
    ApiVersionsResponse::default()
        .with_api_keys(keys)
        .with_supported_features(supported)
        .with_finalized_features(finalized)
        .with_finalized_features_epoch(image.end().get())
}

/// The features that a client of this version can read.
fn readable_features(version: i16) -> impl Iterator<Item = &'static SupportedFeature> {
    SUPPORTED_FEATURES
        .iter()
        .filter(move |feature| version >= MIN_LEVEL_ZERO_FROM || feature.min_level > 0)
}

/// A cluster formed by an earlier release may have finalized a feature that this release does not support.
fn is_supported(feature: &str) -> bool {
    SUPPORTED_FEATURES.iter().any(|supported| supported.name == feature)
}

/// KIP-511: letters, digits, and `-._` inside.
fn is_software_text(text: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(edge)
        && text.ends_with(edge)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    #[test]
    fn older_clients_see_no_feature_that_begins_at_zero() {
        assert!(SUPPORTED_FEATURES.iter().any(|feature| feature.min_level == 0));
        assert!(readable_features(3).all(|feature| feature.min_level > 0));
        assert!(readable_features(3).any(|feature| feature.name == "metadata.version"));
        assert_eq!(readable_features(4).count(), SUPPORTED_FEATURES.len());
    }

    #[test]
    fn a_client_that_expects_another_broker_bootstraps_again() {
        let check = |cluster: Option<&'static str>, node_id| {
            let cluster_id = cluster.map(StrBytes::from_static_str);
            let request =
                ApiVersionsRequest::default().with_cluster_id(cluster_id).with_node_id(node_id);
            check_target(&request, ("c", 1))
        };
        assert_eq!([check(None, NO_NODE), check(Some("c"), 1)], [ErrorCode::None; 2]);
        let elsewhere = [check(Some("d"), 1), check(Some("c"), 2)];
        assert_eq!(elsewhere, [ErrorCode::RebootstrapRequired; 2]);
        let halves = [check(None, 1), check(Some("c"), NO_NODE)];
        assert_eq!(halves, [ErrorCode::InvalidRequest; 2]);
    }

    #[test]
    fn librdkafka_and_its_bindings_are_recognized() {
        for name in ["librdkafka", "rust-rdkafka", "confluent-kafka-python"] {
            assert!(is_librdkafka(name), "{name}");
        }
        assert!(!is_librdkafka("apache-kafka-java"));
    }

    #[test]
    fn software_names_are_checked() {
        for good in ["librdkafka", "apache-kafka-java", "1.2.3", "a"] {
            assert!(is_software_text(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "\u{e9}"] {
            assert!(!is_software_text(bad), "{bad}");
        }
    }
}
