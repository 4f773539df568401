//! The inline executor, which runs a record's tasks on the calling thread to avoid thread wake-ups.
//!
//! This module has inline scopes, task groups, the broker's runtime, and primitives on which requests wait
//! without a task of their own. It knows nothing of logs, peers or partitions.

pub mod inline_flush;
pub mod inline_scope;
pub mod lock;
pub mod movable;
pub mod task_group;
pub mod thread_state;
pub mod wait;
mod watchdog;
pub mod workers;
