//! Decides where metadata voters, replicas and leaders belong, and describes a cluster's risks.
//!
//! Every function is pure: a [`Cluster`] snapshot, [`Settings`] and the time go in. The caller carries out
//! the steps and remembers the few timestamps that the snapshot asks for.
//!
//! | function | answers |
//! |---|---|
//! | [`plan()`] | what to start now, and what is waiting or blocked |
//! | [`preview()`] | every step until the cluster is balanced |
//! | [`may_stop()`] | whether a broker can stop without an outage |
//! | [`check_removal`] | whether removing brokers can finish |
//! | [`report()`] | brokers, risks and moves, for `cluster health`, the console and metrics |
//!
//! The output types are serialized between releases: readers ignore unknown fields, default missing ones and
//! read unknown kinds as `Unknown`.

pub mod admin;
mod admission;
mod busy_links;
mod cluster;
mod health;
mod integrity;
mod leaderless;
mod manual_drains;
mod may_stop;
mod plan;
mod planner;
mod preview;
mod quorum;
mod racks;
mod reason;
mod removal;
mod report;
mod settings;
mod text;

pub use admission::retain_startable;
pub use cluster::{
    Backup, Broker, BrokerId, BrokerState, Cluster, Disk, DiskFault, DrainExtent, FailingTask,
    Fitness, Liveness, ManualDrain, Millis, Partition, Reassignment, SaturatedDisk, SetAsideLog,
    Topic,
};
pub use health::report;
pub use integrity::{AffectedTransaction, DamagedRange, RepairStatus, ScrubStatus};
pub use leaderless::add_leaderless_names;
pub use may_stop::{AffectedPartitions, StopVerdict, may_stop};
pub use plan::{Action, Blocker, BlockerKind, Plan, Step};
pub use planner::plan;
pub use preview::preview;
pub use quorum::{Availability, Quorum, Voter, VoterProblem, Witness};
pub use reason::{Reason, ReasonKind};
pub use removal::{RemovalError, check_removal};
pub use report::{BrokerReport, MirrorReport, MoveReport, Report, Risk, RiskKind, Severity};
pub use settings::{MOVE_RATE_MIN, Mode, Settings};
pub use text::quote_last_argument;
