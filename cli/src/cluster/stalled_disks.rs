//! The findings of `cluster health` about log directories that have failed, hang or are very slow.

use kafka_protocol::messages::DescribeLogDirsResponse;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{DirectoryFailure, DirectoryStall};

use super::Finding;

pub(super) fn findings(response: &DescribeLogDirsResponse, broker: i32) -> Vec<Finding> {
    let mut found = Vec::new();
    for directory in &response.results {
        let has_failed = directory.error_code == ErrorCode::KafkaStorageError.code();
        let (severity, state) = match DirectoryStall::read(&directory.unknown_tagged_fields) {
            _ if has_failed => ("error", "has failed"),
            Some(DirectoryStall::Hanging) => ("error", "hangs"),
            Some(DirectoryStall::Slow) => ("warning", "is very slow"),
            None => continue,
        };
        let detail = match DirectoryFailure::read(&directory.unknown_tagged_fields) {
            Some(DirectoryFailure(cause)) => format!(": {cause}; fix that and restart the broker"),
            None => "; check its disk".to_owned(),
        };
        let finding = format!("log directory {} {state}{detail}", &*directory.log_dir);
        found.push(Finding { severity, subject: format!("broker {broker}"), finding });
    }
    found
}
