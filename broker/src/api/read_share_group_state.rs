//! ReadShareGroupState (key 84), version 0.
//!
//! Behaviour: a partition's leader loads the persisted state of a share partition. This fences writes from
//! leaders of earlier epochs. Without stored state, the start offset is -1.
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::read_share_group_state_request::PartitionData;
use kafka_protocol::messages::read_share_group_state_response::{
    PartitionResult, ReadStateResult, StateBatch,
};
use kafka_protocol::messages::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};
use ottla_share::state::{Input, StoredState};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_state::{self, StateOutcome};

#[derive(Debug)]
pub(crate) struct ReadShareGroupState;

impl ApiHandler for ReadShareGroupState {
    type Request = ReadShareGroupStateRequest;
    const NAME: &'static str = "ReadShareGroupState";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        request: ReadShareGroupStateRequest,
    ) -> Reply<ReadShareGroupStateResponse> {
        let to_input = |data: PartitionData| {
            let leader_epoch = data.leader_epoch;
            (data.partition, move |token, key| Input::Read { token, key, leader_epoch })
        };
        let write = |outcome: StateOutcome| {
            let result = PartitionResult::default()
                .with_partition(outcome.partition)
                .with_error_code(outcome.code)
                .with_error_message(outcome.message);
            with_state(result, outcome.state)
        };
        let topics = request.topics.into_iter().map(|data| (data.topic_id, data.partitions));
        share_state::handle(ctx, &request.group_id, topics, to_input, write, |topics| {
            let topic = |(id, partitions)| {
                ReadStateResult::default().with_topic_id(id).with_partitions(partitions)
            };
            let results = topics.into_iter().map(topic).collect();
            ReadShareGroupStateResponse::default().with_results(results)
        })
    }
}

fn with_state(result: PartitionResult, state: Option<StoredState>) -> PartitionResult {
    let Some(state) = state else { return result.with_start_offset(-1) };
    let batches = state.batches().into_iter().map(|batch| {
        StateBatch::default()
            .with_first_offset(batch.first)
            .with_last_offset(batch.last)
            .with_delivery_state(batch.state)
            .with_delivery_count(batch.deliveries)
            .with_unknown_tagged_fields(batch.tagged_fields())
    });
    result
        .with_state_epoch(state.state_epoch)
        .with_start_offset(state.start)
        .with_state_batches(batches.collect())
}
