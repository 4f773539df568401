//! The findings of `cluster health` about listeners that cannot reload their certificates.

use bytes::Bytes;
use kafka_protocol::messages::DescribeLogDirsRequest;
use ottla_client::Client;
use ottla_protocol::messages::FailedTlsReloads;

use super::Finding;

/// Apache Kafka and earlier releases report none. The caller reports unreachable brokers.
pub(super) async fn findings(client: &Client, broker: i32) -> Vec<Finding> {
    let request = |_| {
        DescribeLogDirsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_unknown_tagged_field(FailedTlsReloads::TAG, Bytes::new())
    };
    let Ok(response) = client.send_to(broker, request).await else { return Vec::new() };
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
