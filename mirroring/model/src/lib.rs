//! The decisions of cluster mirroring, without I/O. `ottla_mirroring` carries them out.

pub mod admin;
pub mod batches;
pub mod comparison;
pub mod cursor;
pub mod cutover;
pub mod entries;
pub mod health;
pub mod link_report;
pub mod long_link;
pub mod operations;
pub mod patterns;
pub mod progress;
pub mod retention;
pub mod share_groups;
pub mod summary;
pub mod throttle;
pub mod tombstones;
pub mod write_back;
pub mod write_limits;
