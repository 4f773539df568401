//! Fault tolerance checks of `cluster health`: too few voters, a majority in one rack, and low disk space.
//!
//! Each finding includes its fix. The caller reports unreachable brokers.

use std::collections::BTreeSet;

use kafka_protocol::messages::DescribeLogDirsResponse;
use ottla_broker::SPACE_LEVEL_TAG;
use ottla_client::metadata::ClusterView;
use ottla_quorum::QuorumRule;
use ottla_storage::log_dir::SpaceLevel;

use super::{Finding, format_ranges};
use crate::units;

/// The minimum number of voters or racks that tolerates one failure.
const MIN_FAULT_TOLERANT: usize = 3;

fn warning(subject: impl Into<String>, finding: String) -> Finding {
    Finding { severity: "warning", subject: subject.into(), finding }
}

fn racks(view: &ClusterView) -> BTreeSet<&str> {
    view.brokers.iter().filter_map(|broker| broker.rack.as_deref()).collect()
}

/// The rack without which these nodes have no majority. Smaller groups have a warning of their own.
fn critical_rack<'a>(view: &'a ClusterView, nodes: &[i32]) -> Option<&'a str> {
    let racks =
        Some(racks(view)).filter(|racks| racks.len() > 1 && nodes.len() >= MIN_FAULT_TOLERANT)?;
    racks.into_iter().find(|rack| {
        let in_rack = view.brokers.iter().filter(|broker| broker.rack.as_deref() == Some(rack));
        in_rack.filter(|broker| nodes.contains(&broker.id)).count()
            > QuorumRule::majority_of(nodes.len()).tolerated_failures()
    })
}

fn rack_fix(view: &ClusterView, command: &str) -> String {
    let first = if racks(view).len() < MIN_FAULT_TOLERANT {
        "add a broker in a third rack, then "
    } else {
        ""
    };
    format!("{first}spread them with {command}")
}

pub(super) fn check_voters(view: &ClusterView, voters: &[i32]) -> Option<Finding> {
    if voters.len() < MIN_FAULT_TOLERANT && view.brokers.len() > 1 {
        let nodes: Vec<String> = voters.iter().map(|id| format!("node {id}")).collect();
        let text = format!(
            "the metadata has only {}: without {} the cluster has no controller; `ottla cluster quorum add ID` \
             adds one, and {MIN_FAULT_TOLERANT} survive a failure",
            units::count(voters.len(), "voter"),
            nodes.join(" or ")
        );
        return Some(warning("controller", text));
    }
    let (rack, fix) =
        (critical_rack(view, voters)?, rack_fix(view, "`ottla cluster quorum add` and `remove`"));
    Some(warning(
        "controller",
        format!("the metadata voters have no majority without rack {rack}; {fix}"),
    ))
}

pub(super) fn check_racks(view: &ClusterView) -> Vec<Finding> {
    let (mut found, fix) = (Vec::new(), rack_fix(view, "`ottla partition move`"));
    for topic in &view.topics {
        for rack in racks(view) {
            let at_risk = topic
                .partitions
                .iter()
                .filter(|partition| critical_rack(view, &partition.replicas) == Some(rack));
            let list = format_ranges(&at_risk.map(|partition| partition.index).collect::<Vec<_>>());
            if !list.is_empty() {
                let text = format!(
                    "the replicas of partitions {list} have no majority without rack {rack}; {fix}"
                );
                found.push(warning(format!("topic {}", topic.name), text));
            }
        }
    }
    found
}

pub(super) fn check_free_space(response: &DescribeLogDirsResponse, broker: i32) -> Vec<Finding> {
    let mut found = Vec::new();
    for dir in &response.results {
        let code = dir.unknown_tagged_fields.get(&SPACE_LEVEL_TAG).and_then(|tag| tag.first());
        let (severity, state) = match code.copied().map(SpaceLevel::from_code) {
            Some(SpaceLevel::Low) => ("warning", "nearly full"),
            Some(SpaceLevel::Full) => ("error", "full and refuses producers"),
            _ => continue,
        };
        let finding = format!(
            "the disk of {} is {state} ({} free); delete topics, lower retention or enlarge it",
            &*dir.log_dir,
            units::bytes(dir.usable_bytes)
        );
        found.push(Finding { severity, subject: format!("broker {broker}"), finding });
    }
    found
}

#[cfg(test)]
mod tests {
    use ottla_client::metadata::{BrokerView, PartitionView, TopicView};

    use super::*;

    #[test]
    fn a_majority_in_one_rack_is_named() {
        let broker = |(id, rack): (i32, &str)| BrokerView {
            id,
            rack: Some(rack.to_owned()),
            host: String::new(),
            port: 0,
        };
        let partition = |index, replicas: [i32; 3]| PartitionView {
            index,
            replicas: replicas.into(),
            ..PartitionView::default()
        };
        let partitions = vec![partition(0, [1, 3, 4]), partition(1, [1, 2, 3])];
        let mut view = ClusterView {
            brokers: (1..).zip(["a", "a", "b", "c"]).map(broker).collect(),
            topics: vec![TopicView { partitions, ..TopicView::default() }],
            ..ClusterView::default()
        };
        let found = check_racks(&view);
        assert!(
            matches!(&found[..], [one] if one.finding.contains("partitions 1 have no majority without rack a")),
            "{found:?}"
        );
        assert!(check_voters(&view, &[1, 2, 4]).unwrap().finding.contains("rack a"));
        assert_eq!(check_voters(&view, &[1, 3, 4]), None);
        view.brokers = (1..).zip(["a"; 4]).map(broker).collect();
        assert_eq!(check_racks(&view), [], "there is no other rack");
    }
}
