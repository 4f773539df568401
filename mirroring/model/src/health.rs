//! Adds the mirrors' lag and risks to the cluster's health report.
//!
//! Invariant: a hidden topic is counted, but neither it nor a cause that could name it is shown.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_balancer::{MirrorReport, Report, Risk, RiskKind, Severity};
use ottla_controller::MetadataImage;
use ottla_protocol::model::PartitionId;

use crate::admin::{MirrorState, MirrorStatus, PartitionStatus, TopicStatus};
use crate::summary::{Lag, SharedProblem, shared_problems};

const CAUSES_MAX: usize = 10;
const NAMES_MAX: usize = 5;
/// A short log is always close to its start, so a brief lag is no sign of danger.
const RETENTION_LAG_SECONDS: u64 = 60;

/// `latest` lacks the mirrors whose status this node does not know. Without `visible`, no topic is hidden.
pub fn extend_report(
    report: &mut Report,
    image: &MetadataImage,
    latest: &[Arc<MirrorStatus>],
    visible: Option<&BTreeSet<String>>,
) {
    let mirrors = image.mirrors();
    let first_offset = |topic: &str, partition: i32| {
        Some(mirrors.topic(image.topic(topic)?.id)?.partition(PartitionId(partition))?.start.get())
    };
    for (name, definition) in mirrors.definitions() {
        let status = latest.iter().find(|status| status.name == *name);
        if let Some(status) = status {
            report.risks.extend(Checks { status, visible, first_offset: &first_offset }.risks());
        }
        if definition.state == MirrorState::CutOver
            && mirrors.topics_of(name).all(|(_, topic)| topic.phase.is_independent())
        {
            continue;
        }
        if status.is_none() {
            let message = "its status is unknown".to_owned();
            let advice = "wait until the active controller has collected it";
            report.risks.push(risk(RiskKind::MirrorLagUnknown, name, message, advice));
        }
        let Lag { records, seconds } = status.map(|status| status.lag()).unwrap_or_default();
        let name = name.clone();
        report.mirrors.push(MirrorReport { name, lag_records: records, lag_seconds: seconds });
    }
    report.risks.sort_by_key(|risk| (risk.severity, risk.kind));
}

fn risk(kind: RiskKind, mirror: &str, message: String, advice: &str) -> Risk {
    let verb = if kind == RiskKind::MirrorPaused { "resume" } else { "status" };
    let risk = Risk {
        kind,
        subject: format!("mirror {mirror}"),
        message,
        advice: advice.to_owned(),
        command: Some(format!("ottla mirror {verb} {mirror}")),
        ..Risk::default()
    };
    Risk { severity: if risk.is_failure() { Severity::Error } else { Severity::Warning }, ..risk }
}

/// Whether the copy is in the oldest quarter of the source's log. A first copy begins there, so the source
/// must also have deleted more than half of what was copied.
fn is_near_retention(partition: &PartitionStatus, first_offset: i64) -> bool {
    let PartitionStatus { end: Some(end), source_start: Some(start), .. } = *partition else {
        return false;
    };
    let margin = end.saturating_sub(start).max(0);
    margin < start.saturating_sub(first_offset)
        && partition.lag_records.is_some_and(|lag| margin.saturating_mul(3) < lag)
        && partition.lag_seconds.is_none_or(|seconds| seconds >= RETENTION_LAG_SECONDS)
}

/// The checks of one mirror.
struct Checks<'a> {
    status: &'a MirrorStatus,
    visible: Option<&'a BTreeSet<String>>,
    /// Where a partition's copy began.
    first_offset: &'a dyn Fn(&str, i32) -> Option<i64>,
}

impl Checks<'_> {
    fn risks(&self) -> Vec<Risk> {
        let unknown = self.check(
            RiskKind::MirrorLagUnknown,
            "progress is unknown",
            "check that the partitions have leaders that reach the source",
            |topic, one| topic.is_copying() && one.lag_records.is_none(),
        );
        let retention = self.check(
            RiskKind::MirrorNearRetention,
            "the source may soon delete records that are not copied",
            "raise the source's retention, and resume the mirror or raise its throttle",
            |topic, one| {
                (topic.phase.follows_source() || topic.is_paused())
                    && (self.first_offset)(&topic.name, one.partition)
                        .is_some_and(|first| is_near_retention(one, first))
            },
        );
        let lagging = self.check(
            RiskKind::MirrorLagging,
            "the copy is behind",
            "if the lag does not fall, check the throttle and the link to the source",
            |topic, one| topic.is_copying() && one.has_long_lag(),
        );
        let others = [unknown, retention, lagging, self.paused()].into_iter().flatten();
        self.mirror_problems().into_iter().chain(self.partition_problems()).chain(others).collect()
    }

    fn paused(&self) -> Option<Risk> {
        let (kind, advice) =
            (RiskKind::MirrorPaused, "resume it before the source deletes records");
        self.check(kind, "paused", advice, |topic, _| topic.is_paused()).or_else(|| {
            (self.status.definition.state == MirrorState::Paused)
                .then(|| risk(kind, &self.status.name, "paused".to_owned(), advice))
        })
    }

    /// Skips the partitions with a problem, which explains their lag.
    fn check(
        &self,
        kind: RiskKind,
        what: &str,
        advice: &str,
        applies: impl Fn(&TopicStatus, &PartitionStatus) -> bool,
    ) -> Option<Risk> {
        let topics = self.status.topics.iter();
        let (names, found): (Vec<_>, Vec<_>) = topics
            .flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
            .filter(|(topic, one)| one.problem.is_none() && applies(topic, one))
            .map(|(topic, one)| ((&*topic.name, one.partition), one))
            .unzip();
        self.partition_risk(kind, &names, &format!("{what} (lag {})", Lag::of(found)), advice)
    }

    fn mirror_problems(&self) -> Vec<Risk> {
        let MirrorStatus { name, findings, .. } = self.status;
        let error = |message, advice: &str| risk(RiskKind::MirrorError, name, message, advice);
        let listed = if self.visible.is_some() { 0 } else { CAUSES_MAX };
        let problems = findings.problems.iter().take(listed);
        let mut risks: Vec<Risk> =
            problems.map(|one| error(one.cause.clone(), &advice_for(&one.fix))).collect();
        if let others @ 1.. = findings.problems.len() - risks.len() {
            let message = format!("problems that are not listed here: {others}");
            risks.push(error(message, "see them as an administrator"));
        }
        risks
    }

    fn partition_problems(&self) -> Vec<Risk> {
        let (shown, hidden): (Vec<_>, Vec<_>) =
            self.status.topics.iter().partition(|topic| self.is_visible(&topic.name));
        let mut listed = shared_problems(shown);
        let mut others = listed.split_off(listed.len().min(CAUSES_MAX));
        others.extend(shared_problems(hidden));
        let mut risks = Vec::new();
        for (is_failed, kind, state) in
            [(true, RiskKind::MirrorFailed, "stopped"), (false, RiskKind::MirrorError, "error")]
        {
            let is_of_kind = |one: &&SharedProblem<'_>| one.is_failed == is_failed;
            for SharedProblem { problem, partitions, .. } in listed.iter().filter(is_of_kind) {
                let what = format!("{state}: {}", problem.cause);
                let advice = advice_for(&problem.fix);
                risks.extend(self.partition_risk(kind, partitions, &what, &advice));
            }
            let rest = others.iter().filter(is_of_kind).flat_map(|one| &one.partitions);
            let rest: Vec<_> = rest.copied().collect();
            risks.extend(self.partition_risk(kind, &rest, state, "see the causes and fixes"));
        }
        risks
    }

    fn partition_risk(
        &self,
        kind: RiskKind,
        partitions: &[(&str, i32)],
        what: &str,
        advice: &str,
    ) -> Option<Risk> {
        let shown = || partitions.iter().filter(|(topic, _)| self.is_visible(topic));
        let names: Vec<_> =
            shown().take(NAMES_MAX).map(|(topic, index)| format!("{topic}-{index}")).collect();
        let names = match (names.len(), partitions.len() - names.len()) {
            (0, 0) => return None,
            (0, 1) => "1 partition".to_owned(),
            (0, others) => format!("{others} partitions"),
            (_, 0) => names.join(", "),
            (_, others) => format!("{} and {others} more", names.join(", ")),
        };
        let topics: BTreeSet<&str> = shown().map(|(topic, _)| *topic).collect();
        Some(Risk {
            partitions: partitions.len() as u64,
            other_topics: topics.into_iter().map(str::to_owned).collect(),
            ..risk(kind, &self.status.name, format!("{names}: {what}"), advice)
        })
    }

    fn is_visible(&self, topic: &str) -> bool {
        self.visible.is_none_or(|topics| topics.contains(topic))
    }
}

/// A fix has its own commands, so the risk's command only shows the outcome.
fn advice_for(fix: &str) -> String {
    format!("{fix}; then check")
}

#[cfg(test)]
mod tests {
    use RiskKind::*;

    use super::*;
    use crate::admin::{Findings, Mirror, Phase, Problem};

    const FIRST_OFFSET: i64 = 1_000;

    fn status(phase: Phase, partitions: Vec<PartitionStatus>) -> MirrorStatus {
        let definition = Mirror {
            source_cluster: String::new(),
            state: MirrorState::Active,
            topics: Vec::new(),
            exclude_topics: Vec::new(),
            groups: Vec::new(),
            exclude_groups: Vec::new(),
            bytes_per_second: None,
            replication_factor: None,
            copies_acls: true,
            copies_quotas: true,
        };
        let topics =
            vec![TopicStatus { name: "orders".into(), phase, waiting_for: None, partitions }];
        let findings = Findings::default();
        MirrorStatus {
            name: "old".into(),
            definition,
            source_bootstrap: None,
            groups: None,
            skips_deleted: false,
            topics,
            findings,
        }
    }

    fn risks(status: &MirrorStatus, visible: Option<&BTreeSet<String>>) -> Vec<Risk> {
        Checks { status, visible, first_offset: &|_, _| Some(FIRST_OFFSET) }.risks()
    }

    fn copied(source_start: i64, end: i64, seconds: u64) -> PartitionStatus {
        PartitionStatus {
            end: Some(end),
            source_start: Some(source_start),
            lag_records: Some(9_000 - end),
            lag_seconds: Some(seconds),
            ..PartitionStatus::default()
        }
    }

    fn failed(partition: i32, cause: &str) -> PartitionStatus {
        let problem = Some(Problem::new(cause, "copy it again"));
        PartitionStatus { partition, problem, is_failed: true, ..PartitionStatus::default() }
    }

    #[test]
    fn problems_and_unknown_lag_fail_and_the_other_risks_warn() {
        let unknown = PartitionStatus::default;
        let retried = PartitionStatus { is_failed: false, ..failed(0, "timeout") };
        let waiting = PartitionStatus { lag_seconds: None, ..copied(1_000, 1_000, 0) };
        for (phase, partition, expected) in [
            (Phase::Mirroring, copied(9_000, 9_000, 0), vec![]),
            (Phase::Mirroring, failed(0, "truncated"), vec![(MirrorFailed, true)]),
            (Phase::Promoted, retried, vec![(MirrorError, true)]),
            (Phase::Mirroring, unknown(), vec![(MirrorLagUnknown, true)]),
            (Phase::Mirroring, waiting, vec![(MirrorLagging, false)]),
            (Phase::Reversing, unknown(), vec![(MirrorLagUnknown, true)]),
            (Phase::Promoted, unknown(), vec![]),
            (Phase::Paused, unknown(), vec![(MirrorPaused, false)]),
            (Phase::Mirroring, copied(5_000, 8_000, 300), vec![(MirrorLagging, false)]),
            (Phase::Mirroring, copied(5_000, 5_900, 60), vec![(MirrorNearRetention, false)]),
        ] {
            let found = risks(&status(phase, vec![partition]), None);
            let kinds: Vec<_> = found.iter().map(|risk| (risk.kind, risk.is_failure())).collect();
            assert_eq!(kinds, expected, "{phase}");
        }
    }

    #[test]
    fn a_first_copy_is_near_retention_only_if_the_source_gains_on_it() {
        for (source_start, end, expected) in
            [(1_000, 0, false), (1_000, 1_000, false), (1_100, 1_500, false), (1_400, 1_500, true)]
        {
            assert_eq!(is_near_retention(&copied(source_start, end, 600), FIRST_OFFSET), expected);
        }
    }

    #[test]
    fn partitions_share_a_cause_and_all_are_counted() {
        let partitions = (0..30).map(|index| failed(index, &format!("cause {}", index.max(10))));
        let found = risks(&status(Phase::Mirroring, partitions.collect()), None);
        assert!(found[0].message.ends_with("orders-4 and 6 more: stopped: cause 10"), "{found:?}");
        assert!(found[0].advice.starts_with("copy it again"));
        assert_eq!(found.len(), CAUSES_MAX + 1);
        assert_eq!(found.iter().map(|risk| risk.partitions).sum::<u64>(), 30);
    }

    #[test]
    fn a_hidden_topic_is_counted_but_not_named() {
        let partitions = vec![failed(0, "orders was recreated"), PartitionStatus::default()];
        let mut status = status(Phase::Mirroring, partitions);
        status.findings = Problem::new("orders has a bad config", "change orders").into();
        let found = risks(&status, Some(&BTreeSet::new()));
        assert_eq!(found.iter().filter(|risk| risk.is_failure()).count(), 3);
        assert!(!format!("{found:?}").contains("orders"), "{found:?}");
        assert_eq!(risks(&status, None)[0].message, "orders has a bad config");
    }
}
