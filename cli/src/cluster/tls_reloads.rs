//! The findings of `cluster health` about listeners that cannot reload their certificates.

use kafka_protocol::messages::DescribeLogDirsResponse;
use ottla_protocol::messages::FailedTlsReloads;

use super::Finding;

/// Apache Kafka and earlier releases report none.
pub(super) fn findings(response: &DescribeLogDirsResponse, broker: i32) -> Vec<Finding> {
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
