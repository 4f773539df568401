//! Why nothing is restored, and what to do about it.
//!
//! Owns: the sentences, each with its cure. Never: decides.

use ottla_objects::StoreError;

/// Why nothing is restored.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("there is no backup of a cluster in this store")]
    Nothing,
    #[error("there is no backup of cluster {wanted} in this store, but of {others}")]
    Unknown { wanted: String, others: String },
    #[error("there are backups of several clusters in this store: {0}")]
    Several(String),
    #[error("no backup is as old as --as-of asks; the store has {0}")]
    NoneSoOld(String),
    #[error("the store has the backup of a lost cluster with this one's id, {0}")]
    SameId(String),
    #[error("cluster {of} was restored as cluster {by} already, which has gone on since")]
    Succeeded { of: String, by: String },
    #[error("cluster {0} still writes to this store")]
    Alive(String),
    #[error("cluster {by} has taken the place of this one")]
    Replaced { by: String },
    #[error("somebody wrote {name} to this store {seconds} s ago: a Kafka still uses it")]
    InUse { name: String, seconds: u64 },
}

impl Refusal {
    /// What to do about it.
    #[must_use]
    pub(crate) fn cure(&self) -> String {
        match self {
            Self::Nothing => {
                "check ottla.remote.store: bucket and prefix have to be those of the lost cluster".to_owned()
            }
            Self::Unknown { .. } | Self::Several(_) => "name one of them with --cluster".to_owned(),
            Self::NoneSoOld(_) => "give a later time, or none".to_owned(),
            Self::SameId(_) => {
                "an earlier release formed this cluster: start the brokers again with empty folders; if you \
                 have only just deleted this cluster's topics, say this again in a minute"
                    .to_owned()
            }
            Self::Succeeded { by, .. } => format!("restore that one: --cluster {by}"),
            Self::Alive(_) => {
                "two clusters would delete each other's records: stop its brokers first, or use them".to_owned()
            }
            Self::Replaced { by } => {
                format!("use cluster {by}; if it is lost, too, restore it into brokers with empty folders")
            }
            Self::InUse { .. } => "stop its brokers first, and try again ten minutes later".to_owned(),
        }
    }
}

/// Why it ended early.
#[derive(Debug)]
pub(crate) struct Stopped {
    pub(crate) cause: String,
    pub(crate) cure: String,
}

impl Stopped {
    pub(crate) fn new(cause: impl Into<String>, cure: impl Into<String>) -> Self {
        Self { cause: cause.into(), cure: cure.into() }
    }
}

impl From<StoreError> for Stopped {
    fn from(error: StoreError) -> Self {
        Self::new(format!("the object store: {}", error.cause), error.cure)
    }
}

impl From<Refusal> for Stopped {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.to_string(), refusal.cure())
    }
}
