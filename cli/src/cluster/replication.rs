//! Warnings of `cluster health` for topics whose replication factor does not survive the loss of a broker.
//!
//! Each warning includes the command that fixes it. The functions are pure. These warnings never make a
//! cluster unhealthy, because it works as configured.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ottla_client::metadata::{BrokerView, ClusterView, TopicView};

/// The smallest Raft group that has a majority without one of its members.
const MIN_SAFE_REPLICAS: usize = 3;

/// Partitions of one topic that have the same, too small, replication factor.
#[derive(Debug)]
pub(super) struct Risk<'a> {
    pub(super) topic: &'a TopicView,
    factor: usize,
    pub(super) partitions: Vec<i32>,
    /// The suggested brokers; fewer than three if fewer are running.
    targets: Vec<i32>,
}

pub(super) fn risks(view: &ClusterView) -> Vec<Risk<'_>> {
    let partitions = view.topics.iter().flat_map(|topic| &topic.partitions);
    let mut brokers: BTreeSet<i32> = view.brokers.iter().map(|broker| broker.id).collect();
    brokers.extend(partitions.flat_map(|partition| &partition.replicas));
    let mut risks = Vec::new();
    for topic in view.topics.iter().filter(|_| brokers.len() > 1) {
        for factor in 1..MIN_SAFE_REPLICAS {
            let partitions =
                topic.partitions.iter().filter(|candidate| candidate.replicas.len() == factor);
            let partitions: Vec<i32> = partitions.map(|partition| partition.index).collect();
            if !partitions.is_empty() {
                risks.push(Risk { topic, factor, partitions, targets: targets(view, topic) });
            }
        }
    }
    risks
}

/// Picks three brokers, preferring different racks, then brokers that already hold most of the topic.
fn targets(view: &ClusterView, topic: &TopicView) -> Vec<i32> {
    let replica_count = |id: i32| {
        topic.partitions.iter().filter(|partition| partition.replicas.contains(&id)).count()
    };
    let mut chosen: Vec<&BrokerView> = Vec::new();
    for _ in 0..MIN_SAFE_REPLICAS {
        let others =
            view.brokers.iter().filter(|other| chosen.iter().all(|taken| taken.id != other.id));
        let best = others.min_by_key(|broker| {
            let shares_rack =
                broker.rack.is_some() && chosen.iter().any(|other| other.rack == broker.rack);
            (shares_rack, Reverse(replica_count(broker.id)), broker.id)
        });
        chosen.extend(best);
    }
    chosen.iter().map(|broker| broker.id).collect()
}

impl Risk<'_> {
    /// The warning; `selector` names the partitions as `ottla partition move` takes them.
    pub(super) fn text(&self, selector: &str) -> String {
        let effect = match self.factor {
            1 => "a partition is offline while its broker is down",
            _ => "on Ottla, losing either broker stops writes unless witnesses are on",
        };
        let (condition, targets) = if self.targets.len() == MIN_SAFE_REPLICAS {
            ("", self.targets.iter().map(i32::to_string).collect::<Vec<_>>().join(","))
        } else {
            ("with three brokers running, ", "A,B,C".to_owned())
        };
        format!(
            "replication factor {}: {effect}; {condition}`ottla partition move {selector} --to {targets} \
             --wait` raises it to {MIN_SAFE_REPLICAS}",
            self.factor
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::metadata::PartitionView;

    fn warnings(racks: &[&str], replicas: &[&[i32]]) -> Vec<String> {
        let broker = |(rack, id): (&&str, i32)| {
            let rack = Some((*rack).to_owned());
            BrokerView { id, host: "h".to_owned(), port: id, rack }
        };
        let partition = |(replicas, index): (&&[i32], i32)| PartitionView {
            index,
            replicas: replicas.to_vec(),
            ..PartitionView::default()
        };
        let partitions = replicas.iter().zip(0..).map(partition).collect();
        let view = ClusterView {
            brokers: racks.iter().zip(1..).map(broker).collect(),
            topics: vec![TopicView { partitions, ..TopicView::default() }],
            ..ClusterView::default()
        };
        risks(&view).iter().map(|risk| risk.text("t")).collect()
    }

    #[test]
    fn one_or_two_replicas_are_a_warning_on_several_brokers() {
        assert!(warnings(&["a"], &[&[1]]).is_empty());
        assert!(warnings(&["a", "b", "c"], &[&[1, 2, 3]]).is_empty());
        let [one, two] = &warnings(&["a", "a", "b", "c"], &[&[2], &[2, 1]])[..] else { panic!() };
        assert!(one.starts_with("replication factor 1: "), "{one}");
        assert!(
            two.starts_with("replication factor 2: ") && two.contains("t --to 2,3,4 "),
            "{two}"
        );
        assert!(warnings(&["a"], &[&[2]])[0].contains("with three brokers running"));
    }
}
