//! The errors of a restore, each with a message and a hint for the operator. Other modules decide when they
//! apply.

use ottla_object_store::StoreError;

/// Why a restore is rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum RestoreRejection {
    #[error("there is no backup of a cluster in this store")]
    NoBackup,
    #[error("there is no backup of cluster {wanted} in this store, only of {others}")]
    UnknownCluster { wanted: String, others: String },
    #[error("there are backups of several clusters in this store: {0}")]
    Ambiguous(String),
    #[error("no backup exists at or before --as-of; the store has {0}")]
    NoBackupAsOf(String),
    #[error("the store has the backup of a lost cluster with the same id as this cluster, {0}")]
    SameId(String),
    #[error("cluster {cluster} was already restored as cluster {by}, which has been in use since")]
    AlreadyRestored { cluster: String, by: String },
    #[error("cluster {0} still writes to this store")]
    Alive(String),
    #[error("cluster {by} has replaced this cluster")]
    Replaced { by: String },
    #[error(
        "{name} was written to this store {seconds} s ago: a Kafka cluster is still writing to it"
    )]
    InUse { name: String, seconds: u64 },
}

impl RestoreRejection {
    /// What the operator can do about the rejection.
    #[must_use]
    pub(crate) fn hint(&self) -> String {
        match self {
            Self::NoBackup => {
                "check ottla.remote.store: bucket and prefix have to be those of the lost cluster"
                    .to_owned()
            }
            Self::UnknownCluster { .. } | Self::Ambiguous(_) => {
                "name one of them with --cluster".to_owned()
            }
            Self::NoBackupAsOf(_) => "give a later time, or omit --as-of".to_owned(),
            Self::SameId(_) => {
                "an earlier release formed this cluster: restart the brokers with empty log \
                 directories; if you have just deleted this cluster's topics, retry in a minute"
                    .to_owned()
            }
            Self::AlreadyRestored { by, .. } => format!("restore that one: --cluster {by}"),
            Self::Alive(_) => {
                "two clusters would delete each other's records: stop its brokers first, or keep \
                 using that cluster"
                    .to_owned()
            }
            Self::Replaced { by } => {
                format!(
                    "use cluster {by}; if it is also lost, restore it into brokers with empty \
                     log directories"
                )
            }
            Self::InUse { .. } => {
                "stop its brokers first, and try again ten minutes later".to_owned()
            }
        }
    }
}

/// Why a restore failed.
#[derive(Debug)]
pub(crate) struct RestoreError {
    pub(crate) cause: String,
    pub(crate) hint: String,
}

impl RestoreError {
    pub(crate) fn new(cause: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { cause: cause.into(), hint: hint.into() }
    }
}

impl From<StoreError> for RestoreError {
    fn from(error: StoreError) -> Self {
        Self::new(format!("the object store: {}", error.cause), error.hint)
    }
}

impl From<RestoreRejection> for RestoreError {
    fn from(rejection: RestoreRejection) -> Self {
        Self::new(rejection.to_string(), rejection.hint())
    }
}
