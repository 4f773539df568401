//! DeleteShareGroupState (key 86), version 0.
//!
//! Behaviour: deletes the persisted state of share partitions.
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::delete_share_group_state_request::PartitionData;
use kafka_protocol::messages::delete_share_group_state_response::{
    DeleteStateResult, PartitionResult,
};
use kafka_protocol::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};
use ottla_share::state::Input;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_state::{self, StateOutcome};

#[derive(Debug)]
pub(crate) struct DeleteShareGroupState;

impl ApiHandler for DeleteShareGroupState {
    type Request = DeleteShareGroupStateRequest;
    const NAME: &'static str = "DeleteShareGroupState";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        request: DeleteShareGroupStateRequest,
    ) -> Reply<DeleteShareGroupStateResponse> {
        let to_input =
            |data: PartitionData| (data.partition, |token, key| Input::Delete { token, key });
        let write = |outcome: StateOutcome| {
            PartitionResult::default()
                .with_partition(outcome.partition)
                .with_error_code(outcome.code)
                .with_error_message(outcome.message)
        };
        let topics = request.topics.into_iter().map(|data| (data.topic_id, data.partitions));
        share_state::handle(ctx, &request.group_id, topics, to_input, write, |topics| {
            let topic = |(id, partitions)| {
                DeleteStateResult::default().with_topic_id(id).with_partitions(partitions)
            };
            let results = topics.into_iter().map(topic).collect();
            DeleteShareGroupStateResponse::default().with_results(results)
        })
    }
}
