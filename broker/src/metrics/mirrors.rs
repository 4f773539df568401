//! Metrics of the mirrors, from the active controller's latest status. An unknown lag has no series.

use std::sync::Arc;

use ottla_mirroring_model::admin::{MirrorStatus, PartitionStatus, TopicStatus};

use super::exposition::{Exposition, Labels, MetricType};

/// A topic, with the name of its mirror.
type Topic<'a> = (&'a str, &'a TopicStatus);

pub(super) fn encode(out: &mut Exposition, mirrors: &[Arc<MirrorStatus>]) {
    let topics: Vec<Topic<'_>> = mirrors
        .iter()
        .flat_map(|mirror| mirror.dependent_topics().map(|topic| (&*mirror.name, topic)))
        .collect();
    if !topics.is_empty() {
        encode_lag(out, &topics);
        encode_failures(out, &topics);
    }
}

fn partitions<'a>(
    topics: &[Topic<'a>],
) -> impl Iterator<Item = (&'a str, &'a str, &'a PartitionStatus)> {
    topics.iter().flat_map(|&(mirror, topic)| {
        topic.partitions.iter().map(move |one| (mirror, &*topic.name, one))
    })
}

fn encode_lag(out: &mut Exposition, topics: &[Topic<'_>]) {
    let mut gauge = |name, help, value: fn(&PartitionStatus) -> Option<i128>| {
        let mut family = out.family(name, MetricType::Gauge, help);
        for (mirror, topic, one) in partitions(topics) {
            let Some(value) = value(one) else { continue };
            let labels = Labels::new(&[
                ("mirror", &mirror),
                ("topic", &topic),
                ("partition", &one.partition),
            ]);
            family.series(&labels, value);
        }
    };
    gauge("ottla_mirror_lag_records", "Offsets that are not copied yet", |one| {
        one.lag_records.map(i128::from)
    });
    gauge("ottla_mirror_lag_seconds", "Seconds since the copy was last complete", |one| {
        one.lag_seconds.map(i128::from)
    });
    let help = "Partitions of a mirror topic that lack a lag series";
    let mut unknown = out.family("ottla_mirror_lag_unknown_partitions", MetricType::Gauge, help);
    for (mirror, topic) in topics {
        let count = topic.partitions.iter().filter(|one| one.has_unknown_lag()).count();
        unknown.series(&Labels::new(&[("mirror", mirror), ("topic", &topic.name)]), count);
    }
}

/// A failure's text is stored, so it is stable and lacks the source's address. That of a problem which is
/// retried is neither, so `ottla_cluster_risks` only counts those.
fn encode_failures(out: &mut Exposition, topics: &[Topic<'_>]) {
    let help = "1 for a partition whose copy has stopped until an operator acts";
    let mut failed = out.family("ottla_mirror_partition_failed", MetricType::Gauge, help);
    for (mirror, topic, one) in partitions(topics) {
        let Some(problem) = one.problem.as_ref().filter(|_| one.is_failed) else { continue };
        let labels = Labels::new(&[
            ("mirror", &mirror),
            ("topic", &topic),
            ("partition", &one.partition),
            ("cause", &problem.cause),
            ("fix", &problem.fix),
        ]);
        failed.series(&labels, 1);
    }
}

#[cfg(test)]
mod tests {
    use ottla_mirroring_model::admin::{Phase, Problem};

    use super::*;

    #[test]
    fn an_unknown_lag_has_no_series_and_only_a_failure_has_its_cause() {
        let partition = |partition, lag_records, lag_seconds, is_failed| PartitionStatus {
            partition,
            lag_records,
            lag_seconds,
            is_failed,
            problem: Some(Problem::new("c", "f")),
            ..PartitionStatus::default()
        };
        let partitions =
            vec![partition(0, Some(7), Some(2), false), partition(1, None, None, true)];
        let topic = TopicStatus {
            name: "t".into(),
            phase: Phase::Mirroring,
            waiting_for: None,
            partitions,
        };
        let mut out = Exposition::default();
        encode_lag(&mut out, &[("m", &topic)]);
        encode_failures(&mut out, &[("m", &topic)]);
        let series: Vec<_> =
            out.0.lines().filter_map(|line| line.strip_prefix("ottla_mirror_")).collect();
        let expected = [
            r#"lag_records{mirror="m",topic="t",partition="0"} 7"#,
            r#"lag_seconds{mirror="m",topic="t",partition="0"} 2"#,
            r#"lag_unknown_partitions{mirror="m",topic="t"} 1"#,
            r#"partition_failed{mirror="m",topic="t",partition="1",cause="c",fix="f"} 1"#,
        ];
        assert_eq!(series, expected);
    }
}
