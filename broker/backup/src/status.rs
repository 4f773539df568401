//! The state of one broker's backup and lease, for metrics, `cluster health` and `doctor`.
//!
//! Owns: [`Status`], when it is a problem, and its place in Kafka's protocol: a tagged field of
//! DescribeCluster, which every broker answers itself and other brokers ignore. Never: accesses the store.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use serde::{Deserialize, Serialize};

/// The field's number: "os". Kafka counts its own from 0.
const TAG: i32 = 0x6f73;

/// Offsets are saved every five minutes, so a backup of this age has missed two rounds.
pub const BACKUP_AGE_MAX: Duration = Duration::from_secs(900);

/// See the [module](self).
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Seconds since the store last had everything that this broker backs up, or since the broker started.
    pub backup_age_seconds: u64,
    /// Whether the broker may upload and delete.
    pub has_lease: bool,
    /// The cluster that was restored from this one.
    pub replaced_by: Option<String>,
    /// Why the last attempt to renew the lease or write the backup failed, and what to do.
    pub failure: Option<(String, String)>,
    /// The failure is that the broker sees another store than the cluster's.
    pub is_wrong_store: bool,
}

/// What is wrong, in words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// False for a failure that is recent and may pass.
    pub is_error: bool,
    pub cause: String,
    pub cure: String,
}

impl Status {
    /// The request that asks a broker for its status. The answer needs the permission to describe the
    /// cluster, which is checked together with the authorized operations.
    #[must_use]
    pub fn request() -> DescribeClusterRequest {
        DescribeClusterRequest::default()
            .with_include_cluster_authorized_operations(true)
            .with_unknown_tagged_field(TAG, Bytes::new())
    }

    #[must_use]
    pub fn is_requested(request: &DescribeClusterRequest) -> bool {
        request.include_cluster_authorized_operations
            && request.unknown_tagged_fields.contains_key(&TAG)
    }

    pub fn add_to(&self, response: &mut DescribeClusterResponse) {
        // Strings and numbers are always JSON.
        let text = serde_json::to_vec(self).unwrap_or_default();
        response.unknown_tagged_fields.insert(TAG, text.into());
    }

    /// `None` if the broker has no object store, does not know the field, or may not tell.
    #[must_use]
    pub fn of(response: &DescribeClusterResponse) -> Option<Self> {
        serde_json::from_slice(response.unknown_tagged_fields.get(&TAG)?).ok()
    }

    #[must_use]
    pub fn problem(&self) -> Option<Problem> {
        if let Some(by) = &self.replaced_by {
            let cause = format!(
                "this cluster was replaced: cluster {by} was restored from its object store, and nothing is \
                 uploaded or backed up here any more"
            );
            let cure = "move the clients to that cluster, and stop these brokers".to_owned();
            return Some(Problem { is_error: true, cause, cure });
        }
        let is_old = self.backup_age_seconds > BACKUP_AGE_MAX.as_secs();
        let (why, cure) = match &self.failure {
            Some((cause, cure)) => (cause.as_str(), cure.as_str()),
            None if is_old => ("the object store does not answer", "see the broker's log"),
            None => return None,
        };
        let (age, uploads) = (
            self.backup_age_seconds,
            if self.has_lease { "" } else { ", and nothing is uploaded" },
        );
        let cause = format!("the metadata backup is {age} s old{uploads}: {why}");
        Some(Problem { is_error: is_old || self.is_wrong_store, cause, cure: cure.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_failure_is_a_warning_and_an_old_backup_an_error() {
        let is_error = |status: &Status| status.problem().map(|problem| problem.is_error);
        let well = Status { backup_age_seconds: 300, has_lease: true, ..Status::default() };
        assert_eq!(is_error(&well), None);
        let failing = Status { failure: Some(("no".into(), "wait".into())), ..well.clone() };
        assert_eq!(is_error(&failing), Some(false));
        assert_eq!(is_error(&Status { is_wrong_store: true, ..failing }), Some(true));
        assert_eq!(is_error(&Status { backup_age_seconds: 901, ..well.clone() }), Some(true));
        assert_eq!(is_error(&Status { replaced_by: Some("b".into()), ..well }), Some(true));
    }
}
