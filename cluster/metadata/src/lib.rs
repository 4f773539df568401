//! The cluster metadata on this node: the metadata log, its image, and the topics that this broker serves.
//!
//! The rules of commands are in `coordinator::metadata`. The rest of the broker reacts to a new image through
//! [`service::MetadataListener`].

mod change_log;
pub mod replay;
pub mod service;
pub mod topics;
