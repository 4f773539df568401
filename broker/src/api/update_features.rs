//! UpdateFeatures (key 57), versions 0-2.
//!
//! Behaviour: finalizes feature levels, all or none (KIP-584, KIP-778). Versions 0 and 1 return a result per
//! feature, version 2 one for the request (KIP-1022). With an Ottla tagged field, the request restores a lost
//! cluster instead ([`ottla_protocol::extensions::RESTORE`]).
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_coordinator::metadata::{
    FeatureUpdate, UpdateFeatures as UpdateFeaturesCommand, UpgradeType, Validation,
};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ActiveController, ApiHandler, Reply, RequestContext, Route};
use super::wire;
use crate::backup::{RestoreRequest, RestoreResponse};

/// From this version on downgrades come in two kinds.
const UPGRADE_TYPE_FROM: i16 = 1;
/// From this version on there are no results by feature.
const NO_RESULTS_FROM: i16 = 2;

#[derive(Debug)]
pub(crate) struct UpdateFeatures;

impl ApiHandler for UpdateFeatures {
    type Request = UpdateFeaturesRequest;
    const NAME: &'static str = "UpdateFeatures";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: UpdateFeaturesRequest,
    ) -> Reply<UpdateFeaturesResponse> {
        let (controller, version) = (ctx.controller(), ctx.version);
        if let Some(query) = RestoreRequest::from_request(&request) {
            return Reply::message(restore(&controller, query));
        }
        let command = UpdateFeaturesCommand {
            updates: request.feature_updates.iter().map(|key| update(key, version)).collect(),
            validation: Validation::from_validate_only(request.validate_only),
        };
        Reply::staged(async move {
            let response = UpdateFeaturesResponse::default();
            match controller.submit(command).await {
                Ok(Ok(updated)) if version < NO_RESULTS_FROM => {
                    let none = ErrorCode::None.name();
                    let results = updated.iter().map(|feature| {
                        UpdatableFeatureResult::default()
                            .with_feature(wire::text(feature))
                            .with_error_message(Some(wire::text(none)))
                    });
                    response.with_error_message(None).with_results(results.collect())
                }
                Ok(Ok(_)) => response.with_error_message(None),
                Ok(Err(error)) => response
                    .with_error_code(error.code().code())
                    .with_error_message(wire::message(error.message())),
                Err(code) => response.with_error_code(code.code()),
            }
        })
    }
}

/// Starts restoring a lost cluster, or reports the progress.
fn restore(
    controller: &ActiveController,
    query: Result<RestoreRequest, serde_json::Error>,
) -> UpdateFeaturesResponse {
    let services = match controller.services() {
        Ok(services) => services,
        Err(code) => return UpdateFeaturesResponse::default().with_error_code(code.code()),
    };
    let outcome = match (query, &services.restorer) {
        (Err(error), _) => {
            let cause = format!("cannot parse the restore request: {error}");
            RestoreResponse::rejected(
                cause,
                "use an ottla binary of the same release as the brokers",
            )
        }
        (Ok(query), Some(restorer)) => restorer.start_or_poll(query),
        (Ok(_), None) => RestoreResponse::NoStore,
    };
    outcome.to_response()
}

fn update(key: &FeatureUpdateKey, version: i16) -> FeatureUpdate {
    // Version 0's flag has no effect in Kafka 4: it only upgrades.
    let upgrade = if version >= UPGRADE_TYPE_FROM {
        UpgradeType::from(key.upgrade_type)
    } else {
        UpgradeType::Upgrade
    };
    FeatureUpdate { feature: key.feature.to_string(), level: key.max_version_level, upgrade }
}
