//! ReadShareGroupStateSummary (key 87), versions 0-1.
//!
//! Behaviour: returns the start offsets of share partitions for admin tools, without fencing any leader. From
//! v1 on it adds the number of completed records after the start offset (KIP-1226).
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::read_share_group_state_summary_request::PartitionData;
use ottla_protocol::messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, StateSummary,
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
            StateSummary {
                partition: outcome.partition,
                error_code: outcome.code,
                error_message: outcome.message,
                state_epoch: state.map_or(0, |state| state.state_epoch),
                leader_epoch: state.map_or(0, |state| state.leader_epoch.max(0)),
                start_offset: state.map_or(-1, |state| state.start),
                delivery_complete_count: state.map_or(-1, |state| state.done),
            }
        };
        let request = request.0;
        let topics = request.topics.into_iter().map(|data| (data.topic_id, data.partitions));
        share_state::handle(ctx, &request.group_id, topics, to_input, write, |results| {
            ReadShareGroupStateSummaryResponse { results }
        })
    }
}
