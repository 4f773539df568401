//! WriteShareGroupState (key 85), versions 0-1.
//!
//! Behaviour: the leader of a partition has written what members of a group did with its records. From v1 on
//! it says how many behind the start are done (KIP-1226). Differences from Apache Kafka: a write with
//! a higher state epoch gets FENCED_STATE_EPOCH too, as does one to a state that no leader has read: both
//! come from the leader of a deleted group of the same name.

use kafka_protocol::messages::WriteShareGroupStateResponse as Fields;
use kafka_protocol::messages::write_share_group_state_response::{
    PartitionResult, WriteStateResult,
};
use ottla_protocol::messages::{
    WriteShareGroupStateRequest, WriteShareGroupStateResponse, WrittenState,
};
use ottla_share::StateBatch;
use ottla_share::state::{Input, Write};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_state::{self, Told};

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
        let ask = |of: WrittenState| {
            let batches = of.batches.iter().map(|of| StateBatch {
                first: of.first_offset,
                last: of.last_offset,
                state: of.delivery_state,
                deliveries: of.delivery_count,
            });
            let write = Write {
                state_epoch: of.state_epoch,
                leader_epoch: of.leader_epoch,
                start: of.start_offset,
                done: of.delivery_complete_count,
                batches: batches.collect(),
            };
            (of.partition, |token, key| Input::Write { token, key, write })
        };
        let write = |told: Told| {
            PartitionResult::default()
                .with_partition(told.partition)
                .with_error_code(told.code)
                .with_error_message(told.message)
        };
        share_state::answer(ctx, &request.group_id, request.topics, ask, write, |topics| {
            let topic = |(id, partitions)| {
                WriteStateResult::default().with_topic_id(id).with_partitions(partitions)
            };
            let results = topics.into_iter().map(topic).collect();
            WriteShareGroupStateResponse(Fields::default().with_results(results))
        })
    }
}
