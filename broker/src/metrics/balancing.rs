//! Metrics of risks, moves and broker states, from the balancer's latest report.
//!
//! Only the active controller or a standalone broker has one. Every kind has a series even at 0, so that
//! alerts resolve.

use ottla_balancer::{BrokerState, Mode, Report, RiskKind, Severity};

use super::exposition::{Exposition, Labels, MetricType};

const SEVERITIES: [(Severity, &str); 3] =
    [(Severity::Error, "error"), (Severity::Warning, "warning"), (Severity::Info, "info")];
const MODES: [(Mode, &str); 3] = [(Mode::On, "on"), (Mode::Repair, "repair"), (Mode::Off, "off")];
const STATES: [(BrokerState, &str); 3] = [
    (BrokerState::Active, "active"),
    (BrokerState::Maintenance, "maintenance"),
    (BrokerState::Leaving, "leaving"),
];

pub(super) fn encode(out: &mut Exposition, report: &Report) {
    let help =
        "Risks that `ottla cluster health` lists; a partition risk counts once per partition";
    let mut risks = out.family("ottla_cluster_risks", MetricType::Gauge, help);
    for kind in RiskKind::ALL {
        for (severity, name) in SEVERITIES {
            let found =
                report.risks.iter().filter(|risk| risk.kind == *kind && risk.severity == severity);
            let count: u64 = found.map(|risk| risk.partitions.max(1)).sum();
            risks.series(&Labels::new(&[("kind", &kind.name()), ("severity", &name)]), count);
        }
    }
    let mut states = out.family(
        "ottla_broker_state",
        MetricType::Gauge,
        "1, labelled with the broker's current state",
    );
    for broker in &report.brokers {
        for (state, name) in STATES {
            let labels = Labels::new(&[("broker", &broker.id), ("state", &name)]);
            states.series(&labels, u8::from(broker.state == state));
        }
    }
    let mut modes = out.family(
        "ottla_balance_mode",
        MetricType::Gauge,
        "1, labelled with the current balancing mode",
    );
    for (mode, name) in MODES {
        modes.series(&Labels::new(&[("mode", &name)]), u8::from(report.mode == mode));
    }
    out.gauge("ottla_balance_moves", "Reassignments under way", report.moves_total);
    out.gauge(
        "ottla_balance_moves_stalled",
        "Reassignments without progress",
        report.moves_stalled,
    );
    out.gauge(
        "ottla_balance_remaining_bytes",
        "Bytes that moves have yet to copy",
        report.bytes_left,
    );
    let unknown = if report.moves_total == 0 { 0.0 } else { f64::NAN };
    let seconds = report.time_left_ms.map_or(unknown, |millis| millis as f64 / 1_000.0);
    let help = "Estimated time for the running and queued moves; NaN if unknown";
    out.gauge("ottla_balance_remaining_seconds", help, seconds);
    let blocked = report.blockers.iter().any(|blocker| blocker.kind.needs_operator());
    out.gauge("ottla_balance_blocked", "1 while balancing needs an operator", u8::from(blocked));
}

#[cfg(test)]
mod tests {
    use ottla_balancer::{BrokerReport, Risk};

    use super::*;

    #[test]
    fn risks_are_summed_and_an_unknown_time_is_not_zero() {
        let risk = |partitions| Risk {
            kind: RiskKind::OneReplica,
            severity: Severity::Warning,
            partitions,
            ..Risk::default()
        };
        let broker = BrokerReport { id: 4, state: BrokerState::Leaving, ..BrokerReport::default() };
        let report = Report {
            risks: vec![risk(2), risk(3)],
            brokers: vec![broker],
            moves_total: 1,
            ..Report::default()
        };
        let mut out = Exposition::default();
        encode(&mut out, &report);
        for expected in [
            r#"ottla_cluster_risks{kind="one_replica",severity="warning"} 5"#,
            r#"ottla_cluster_risks{kind="offline",severity="error"} 0"#,
            r#"ottla_broker_state{broker="4",state="leaving"} 1"#,
            "ottla_balance_remaining_seconds NaN",
        ] {
            assert!(out.0.lines().any(|line| line == expected), "{expected}: {}", out.0);
        }
    }
}
