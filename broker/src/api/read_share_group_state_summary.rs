//! ReadShareGroupStateSummary (key 87), versions 0-1.
//!
//! Behaviour: where a group is in partitions, for people who ask; nobody is fenced by it. From v1 on with how
//! many records behind the start are done (KIP-1226).
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::read_share_group_state_summary_request::PartitionData;
use ottla_protocol::messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, StateSummary,
};
use ottla_share::state::Input;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_state::{self, Told};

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
        let ask = |of: PartitionData| (of.partition, |token, key| Input::Summarize { token, key });
        let write = |told: Told| {
            let kept = told.kept.as_ref();
            StateSummary {
                partition: told.partition,
                error_code: told.code,
                error_message: told.message,
                state_epoch: kept.map_or(0, |kept| kept.state_epoch),
                leader_epoch: kept.map_or(0, |kept| kept.leader_epoch.max(0)),
                start_offset: kept.map_or(-1, |kept| kept.start),
                delivery_complete_count: kept.map_or(-1, |kept| kept.done),
            }
        };
        let request = request.0;
        let topics = request.topics.into_iter().map(|of| (of.topic_id, of.partitions));
        share_state::answer(ctx, &request.group_id, topics, ask, write, |results| {
            ReadShareGroupStateSummaryResponse { results }
        })
    }
}
