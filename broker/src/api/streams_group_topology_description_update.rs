//! StreamsGroupTopologyDescriptionUpdate (key 93), version 0.
//!
//! Behaviour: as in Kafka's default, which has no topology description plugin (KIP-1331). The request is
//! rejected, and no member is ever asked to send it.

use kafka_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::streams_group_heartbeat::is_supported;
use super::wire;

const NO_PLUGIN: &str = "The broker has no streams group topology description plugin configured.";

#[derive(Debug)]
pub(crate) struct StreamsGroupTopologyDescriptionUpdate;

impl ApiHandler for StreamsGroupTopologyDescriptionUpdate {
    type Request = StreamsGroupTopologyDescriptionUpdateRequest;
    const NAME: &'static str = "StreamsGroupTopologyDescriptionUpdate";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        _request: StreamsGroupTopologyDescriptionUpdateRequest,
    ) -> Reply<StreamsGroupTopologyDescriptionUpdateResponse> {
        let code = ErrorCode::UnsupportedVersion;
        let error_message = if is_supported(ctx) {
            Some(wire::text(NO_PLUGIN))
        } else {
            wire::default_message(code)
        };
        Reply::message(
            StreamsGroupTopologyDescriptionUpdateResponse::default()
                .with_error_code(code.code())
                .with_error_message(error_message),
        )
    }
}
