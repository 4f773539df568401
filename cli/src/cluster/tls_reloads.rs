//! The findings of `cluster health` about listeners that cannot reload their certificates.
//!
//! They stand in for the failing task `tls_reload`, which has the cause, where the controller's report lacks
//! it: for brokers of earlier releases, and without a controller.

use kafka_protocol::messages::DescribeLogDirsResponse;
use ottla_balancer::Risk;
use ottla_protocol::messages::FailedTlsReloads;

use super::Finding;

/// Apache Kafka and earlier releases report none.
pub(super) fn findings(
    response: &DescribeLogDirsResponse,
    broker: i32,
    risks: &[Risk],
) -> Vec<Finding> {
    if risks
        .iter()
        .any(|one| one.broker == Some(broker) && one.task.as_deref() == Some("tls_reload"))
    {
        return Vec::new();
    }
    let failed = FailedTlsReloads::read(&response.unknown_tagged_fields);
    let finding = |listener: String| Finding {
        severity: "warning",
        subject: format!("broker {broker}"),
        finding: format!(
            "listener {listener} cannot reload its certificates and keeps the old ones, so a \
             restart may fail; find the cause in the broker's log, or on its machine: `ottla \
             config check server.properties`"
        ),
    };
    failed.into_iter().flat_map(|failed| failed.0).map(finding).collect()
}
