//! The requests with which operators manage mirrors, and their responses.
//!
//! They travel as JSON in a tagged field of DescribeCluster. Every request can be repeated, and none waits
//! for long work: the caller polls [`Request::Status`]. An unknown value is `None`.

pub use ottla_controller::{
    FailoverLoss, Mirror, MirrorPhase as Phase, MirrorProblem as Problem, MirrorState,
    SkippedOffsets,
};
use ottla_protocol::check::Check;
use ottla_protocol::error_code::ErrorCode;
use serde::{Deserialize, Serialize};

pub const TAG: i32 = ottla_protocol::extensions::MIRROR_QUERY.tag();

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// One mirror or all. With `is_fresh` the brokers and the source are asked now, which can take seconds.
    Status { mirror: Option<String>, is_fresh: bool },
    /// What a mirror with these settings would copy, and what would fail. Changes nothing.
    Check { mirror: String, settings: Settings },
    /// Creates a mirror or changes its settings.
    Create { mirror: String, settings: Settings, dry_run: bool },
    /// Without topic names, applies to the whole mirror.
    Change { mirror: String, topics: Vec<String>, operation: Operation, dry_run: bool },
    /// What would keep a promotion or a reversal from finishing. Starts neither.
    Preview { mirror: String, topics: Vec<String>, operation: Operation },
    /// Starts comparing each partition that has no [`Verification`] with this id, and returns the status.
    Verify { mirror: String, topics: Vec<String>, id: u64 },
}

/// A setting that is `None` keeps its value. A new mirror copies everything, without a throttle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub topics: Option<Vec<String>>,
    pub exclude_topics: Option<Vec<String>>,
    pub groups: Option<Vec<String>>,
    pub exclude_groups: Option<Vec<String>>,
    pub throttle: Option<Throttle>,
    pub replication_factor: Option<i16>,
    pub copies_acls: Option<bool>,
    pub copies_quotas: Option<bool>,
    /// Whether a partition continues when the source deletes records before they are copied.
    pub skips_deleted: Option<bool>,
    /// Existing topics become read-only and continue from the source, if their last records match.
    pub adopt: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Throttle {
    Unlimited,
    BytesPerSecond(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    Pause,
    /// Also cancels an unfinished promotion, and retries failed partitions. With `skip_deleted`, those that
    /// the source's retention overtook continue at its log start offset.
    Resume {
        skip_deleted: bool,
    },
    /// Done when the topics are [`Phase::Promoted`]. `fence` denies writes on the source with ACLs.
    /// Also ends a reversal.
    Promote {
        fence: bool,
    },
    /// Done when the topics are [`Phase::Promoted`].
    Failover,
    /// Writes new records and group offsets back to the source. With `finish`, the topics refuse producers,
    /// and it is done when they are [`Phase::Mirroring`].
    Reverse {
        finish: bool,
    },
    /// Promoted topics stay. Read-only ones are deleted with `delete_topics`, and refuse otherwise.
    Delete {
        delete_topics: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Response {
    /// For `Status` and `Verify`.
    Status(Vec<MirrorStatus>),
    /// For `Check` and `Create`.
    Plan(Box<Plan>),
    /// For `Change`: every topic that the operation covers, also if it needed no change.
    Changed(Vec<TopicChange>),
    Preview(Findings),
    Refused(Refusal),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// A Kafka error code, which tells whether a retry may succeed.
    pub code: i16,
    pub problem: Problem,
}

impl Refusal {
    pub fn new(code: ErrorCode, cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { code: code.code(), problem: Problem::new(cause, fix) }
    }
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        Self { code: ErrorCode::InvalidRequest.code(), problem }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.message(), "check `ottla cluster health`, and run the command again")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicChange {
    pub topic: String,
    pub from: Phase,
    /// `None` if the topic is deleted.
    pub to: Option<Phase>,
}

/// What is not copied, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Failures. They make the cluster unhealthy, and a promotion of the whole mirror is refused.
    pub problems: Vec<Problem>,
    /// Omissions and advice.
    pub notes: Vec<String>,
    /// The checks that could not be made, each with its cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
}

impl Findings {
    pub fn extend(&mut self, other: Self) {
        self.problems.extend(other.problems);
        self.notes.extend(other.notes);
        self.not_checked.extend(other.not_checked);
    }

    #[must_use]
    pub fn not_checked(what: &str, cause: impl std::fmt::Display) -> Self {
        Self { not_checked: vec![format!("{what}: {cause}")], ..Self::default() }
    }

    pub fn result(&self) -> Check<Vec<&String>> {
        let failed = self.problems.iter().map(|problem| Check::Failed(&problem.cause));
        failed.chain(self.not_checked.iter().map(Check::NotChecked)).collect()
    }
}

impl From<Problem> for Findings {
    fn from(problem: Problem) -> Self {
        Self { problems: vec![problem], ..Self::default() }
    }
}

/// What a mirror copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub definition: Mirror,
    pub topics: Vec<PlannedTopic>,
    pub groups: Option<usize>,
    pub acls: Option<usize>,
    pub quotas: Option<usize>,
    /// SCRAM users of the source that this cluster lacks.
    pub missing_users: Option<Vec<String>>,
    #[serde(flatten)]
    pub findings: Findings,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTopic {
    pub name: String,
    pub partitions: usize,
    /// The number of offsets; a compacted topic has fewer records.
    pub records: Option<i64>,
    /// Of one replica, without tiered storage.
    pub bytes: Option<u64>,
    /// The replication factor in this cluster.
    pub replicas: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    pub name: String,
    pub definition: Mirror,
    /// The bootstrap servers at which the source last responded to this controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_bootstrap: Option<String>,
    /// The groups with offsets in the mirror's topics, as of the last copy from the source.
    pub groups: Option<usize>,
    #[serde(default)]
    pub skips_deleted: bool,
    pub topics: Vec<TopicStatus>,
    /// Those that concern no single partition.
    #[serde(flatten)]
    pub findings: Findings,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    pub name: String,
    pub phase: Phase,
    /// Why a promotion, failover or failback is not finished.
    pub waiting_for: Option<String>,
    pub partitions: Vec<PartitionStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub partition: i32,
    /// This cluster's high watermark.
    pub end: Option<i64>,
    pub source_start: Option<i64>,
    pub source_end: Option<i64>,
    /// The offsets that are not copied: from the source, or to it during a reversal. After a cutover, those
    /// that only the source has.
    pub lag_records: Option<i64>,
    /// The time since the copy was last complete.
    pub lag_seconds: Option<u64>,
    pub cutover: Option<i64>,
    /// What a failover gave up, or would give up now.
    pub failover: Option<FailoverLoss>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_written_back: Option<SkippedOffsets>,
    /// What the source deleted before it was copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<SkippedOffsets>,
    pub problem: Option<Problem>,
    /// Copying has stopped until an operator acts. Other problems are retried.
    pub is_failed: bool,
    pub verification: Option<Verification>,
}

/// A comparison of a partition with its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub id: u64,
    /// Offsets compared so far, and in all.
    pub compared: i64,
    pub total: i64,
    /// The source's offsets before this cluster's log start, and the copied ones after an open transaction.
    pub not_compared: Option<i64>,
    /// `None` while it runs.
    pub result: Option<Verdict>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Same,
    Differs(String),
    /// Some offsets could not be compared.
    Unknown(String),
}

impl Verdict {
    pub fn result(&self) -> Check<&str> {
        match self {
            Self::Same => Check::Passed,
            Self::Differs(cause) => Check::Failed(cause),
            Self::Unknown(cause) => Check::NotChecked(cause),
        }
    }
}
