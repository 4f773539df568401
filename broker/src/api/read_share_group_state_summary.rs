//! ReadShareGroupStateSummary (key 87), versions 0-1.
//!
//! Behaviour: returns the start offsets of share partitions for admin tools, without fencing any leader. From
//! v1 on it adds the number of completed records after the start offset (KIP-1226).
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::read_share_group_state_summary_request::PartitionData;
use kafka_protocol::messages::read_share_group_state_summary_response::{
    PartitionResult, ReadStateSummaryResult,
};
use kafka_protocol::messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
};
use ottla_share::state::Input;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_state::{self, StateOutcome};

#[derive(Debug)]
pub(crate) struct ReadShareGroupStateSummary;

impl ApiHandler for ReadShareGroupStateSummary {
    type Request = ReadShareGroupStateSummaryRequest;
    const NAME: &'static str = "ReadShareGroupStateSummary";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: ReadShareGroupStateSummaryRequest,
    ) -> Reply<ReadShareGroupStateSummaryResponse> {
        let to_input =
            |data: PartitionData| (data.partition, |token, key| Input::ReadSummary { token, key });
        let write = |outcome: StateOutcome| {
            let state = outcome.state.as_ref();
            PartitionResult::default()
                .with_partition(outcome.partition)
                .with_error_code(outcome.code)
                .with_error_message(outcome.message)
                .with_state_epoch(state.map_or(0, |state| state.state_epoch))
                .with_leader_epoch(state.map_or(0, |state| state.leader_epoch.max(0)))
                .with_start_offset(state.map_or(-1, |state| state.start))
                .with_delivery_complete_count(state.map_or(-1, |state| state.done))
        };
        let topics = request.topics.into_iter().map(|data| (data.topic_id, data.partitions));
        share_state::handle(ctx, &request.group_id, topics, to_input, write, |topics| {
            let topic = |(id, partitions)| {
                ReadStateSummaryResult::default().with_topic_id(id).with_partitions(partitions)
            };
            let results = topics.into_iter().map(topic).collect();
            ReadShareGroupStateSummaryResponse::default().with_results(results)
        })
    }
}
