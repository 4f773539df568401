//! InitializeShareGroupState (key 83), version 0.
//!
//! Behaviour: the share coordinator stores a share partition's start offset. A higher state epoch replaces
//! the stored state. Group coordinators send this request.
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::initialize_share_group_state_request::PartitionData;
use kafka_protocol::messages::initialize_share_group_state_response::{
    InitializeStateResult, PartitionResult,
};
use kafka_protocol::messages::{
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use ottla_share::state::Input;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_state::{self, StateOutcome};

#[derive(Debug)]
pub(crate) struct InitializeShareGroupState;

impl ApiHandler for InitializeShareGroupState {
    type Request = InitializeShareGroupStateRequest;
    const NAME: &'static str = "InitializeShareGroupState";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        request: InitializeShareGroupStateRequest,
    ) -> Reply<InitializeShareGroupStateResponse> {
        let to_input = |data: PartitionData| {
            let to_input = move |token, key| Input::Initialize {
                token,
                key,
                state_epoch: data.state_epoch,
                start: data.start_offset,
            };
            (data.partition, to_input)
        };
        let write = |outcome: StateOutcome| {
            PartitionResult::default()
                .with_partition(outcome.partition)
                .with_error_code(outcome.code)
                .with_error_message(outcome.message)
        };
        let topics = request.topics.into_iter().map(|data| (data.topic_id, data.partitions));
        share_state::handle(ctx, &request.group_id, topics, to_input, write, |topics| {
            let topic = |(id, partitions)| {
                InitializeStateResult::default().with_topic_id(id).with_partitions(partitions)
            };
            let results = topics.into_iter().map(topic).collect();
            InitializeShareGroupStateResponse::default().with_results(results)
        })
    }
}
