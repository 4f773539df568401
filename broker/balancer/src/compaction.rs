//! Passes an operator's compaction request to this node's cleaner, and reports its progress.

use ottla_balancer::admin::{Compaction, CompactionState, Response};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, TopicPartition};
use ottla_replication::replicas::CompactionProgress;

use crate::BalancerParts;

pub(crate) fn start(parts: &BalancerParts, wanted: &Compaction) -> Response {
    let refuse = |code: ErrorCode, message: &str| Response::Refused {
        code: code.code(),
        message: message.to_owned(),
    };
    let topic = parts.topics.by_name(&wanted.topic);
    let Some(topic) =
        topic.filter(|topic| wanted.ends.iter().all(|(index, _)| topic.has_partition(*index)))
    else {
        return refuse(ErrorCode::UnknownTopicOrPartition, "there is no such partition");
    };
    if !topic.config.cleanup_policy.compact {
        return refuse(ErrorCode::PolicyViolation, "its cleanup.policy does not include compact");
    }
    if !parts.config.get().broker.log.cleaner.enabled {
        return refuse(ErrorCode::InvalidConfig, "the broker has log.cleaner.enable=false");
    }
    for (index, end) in &wanted.ends {
        let name = TopicPartition::new(wanted.topic.as_str(), *index);
        parts.replicas.compaction_requests().add(
            wanted.id,
            name,
            Offset(*end),
            parts.clock.now().mono,
        );
    }
    progress(parts, wanted)
}

pub(crate) fn progress(parts: &BalancerParts, wanted: &Compaction) -> Response {
    let (requests, now) = (parts.replicas.compaction_requests(), parts.clock.now().mono);
    let states = wanted.ends.iter().map(|(index, _)| {
        match requests.progress(wanted.id, TopicPartition::new(wanted.topic.as_str(), *index), now)
        {
            None => CompactionState::Unknown,
            Some(CompactionProgress::Waiting(awaited)) => {
                CompactionState::Waiting { awaited: awaited.to_owned() }
            }
            Some(CompactionProgress::Done { bytes_before, bytes_after }) => {
                CompactionState::Done { bytes_before, bytes_after }
            }
            Some(CompactionProgress::Failed(cause)) => CompactionState::Failed { cause },
        }
    });
    Response::Compaction { states: states.collect() }
}
