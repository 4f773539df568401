//! Orders the table of `cluster health`: causes first, then their effects on topics, the worst first.

use super::Finding;

/// Parts of the findings about partitions that refuse writes.
const REFUSED_WRITES: [&str; 2] = ["no majority of replicas", "writes are refused"];

pub(super) fn sorted(found: &[Finding]) -> Vec<Finding> {
    let mut sorted = found.to_vec();
    sorted.sort_by_key(|one| (rank(one), one.severity != "error"));
    sorted
}

fn rank(one: &Finding) -> u8 {
    match one.subject.split(' ').next() {
        Some("controller") => 0,
        Some("broker" | "node") => 1,
        _ if one.finding.starts_with("no leader") => 2,
        _ if one.severity == "error"
            && REFUSED_WRITES.iter().any(|text| one.finding.contains(text)) =>
        {
            3
        }
        _ => 4,
    }
}

#[cfg(test)]
mod tests {
    use super::super::health_report::{HealthArgs, build};
    use super::*;
    use crate::output::TableStyle;

    #[test]
    fn causes_come_first_in_the_table_and_json_keeps_its_order() {
        let found = vec![
            Finding::error("topic a", "replicas behind in partitions 0"),
            Finding::error("topic b", "acks=all writes are refused"),
            Finding::error("topic c", "no leader for partitions 0"),
            Finding { severity: "warning", ..Finding::error("broker 3", "down") },
            Finding::error("controller", "there is no active controller"),
        ];
        let report = build(found.clone(), None, HealthArgs::default(), TableStyle::default());
        assert_eq!(report.items[0]["findings"][0]["subject"], "topic a");
        let text = report.text.unwrap();
        assert!(
            found.iter().rev().map(|one| text.find(&one.subject).unwrap()).is_sorted(),
            "{text}"
        );
    }
}
