//! WriteShareGroupState (key 85), versions 0-1.
//!
//! Behaviour: a partition's leader persists the delivery state of a share partition. From v1 on it includes
//! the number of completed records after the start offset (KIP-1226).
//! Differences from Apache Kafka: a write with a higher state epoch gets FENCED_STATE_EPOCH too, as does a
//! write to a state that no leader has read. Both come from the leader of a deleted group of the same name.
//! A write never lowers the start offset.

use kafka_protocol::messages::write_share_group_state_request::PartitionData;
use kafka_protocol::messages::write_share_group_state_response::{
    PartitionResult, WriteStateResult,
};
use kafka_protocol::messages::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};
use ottla_share::StateBatch;
use ottla_share::state::{Input, StateWrite};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_state::{self, StateOutcome};

#[derive(Debug)]
pub(crate) struct WriteShareGroupState;

impl ApiHandler for WriteShareGroupState {
    type Request = WriteShareGroupStateRequest;
    const NAME: &'static str = "WriteShareGroupState";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: WriteShareGroupStateRequest,
    ) -> Reply<WriteShareGroupStateResponse> {
        let to_input = |data: PartitionData| {
            let batches = data.state_batches.iter().map(|data| StateBatch {
                first: data.first_offset,
                last: data.last_offset,
                state: data.delivery_state,
                deliveries: data.delivery_count,
                due: StateBatch::due_in(&data.unknown_tagged_fields),
            });
            let write = StateWrite {
                state_epoch: data.state_epoch,
                leader_epoch: data.leader_epoch,
                start: data.start_offset,
                done: data.delivery_complete_count,
                batches: batches.collect(),
            };
            (data.partition, |token, key| Input::Write { token, key, write })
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
                WriteStateResult::default().with_topic_id(id).with_partitions(partitions)
            };
            let results = topics.into_iter().map(topic).collect();
            WriteShareGroupStateResponse::default().with_results(results)
        })
    }
}
