//! The findings of `cluster health` about log directories that have failed, hang or are very slow.

use kafka_protocol::messages::DescribeLogDirsRequest;
use ottla_client::Client;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DirectoryStall;

use super::Finding;

/// The caller reports unreachable brokers.
pub(super) async fn findings(client: &Client, broker: i32) -> Vec<Finding> {
    let mut found = Vec::new();
    let request = |_| DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    let Ok(response) = client.send_to(broker, request).await else { return found };
    for directory in response.results {
        let has_failed = directory.error_code == ErrorCode::KafkaStorageError.code();
        let (severity, state) = match DirectoryStall::read(&directory.unknown_tagged_fields) {
            _ if has_failed => ("error", "has failed"),
            Some(DirectoryStall::Hanging) => ("error", "hangs"),
            Some(DirectoryStall::Slow) => ("warning", "is very slow"),
            None => continue,
        };
        let finding = format!("log directory {} {state}; check its disk", &*directory.log_dir);
        found.push(Finding { severity, subject: format!("broker {broker}"), finding });
    }
    found
}
