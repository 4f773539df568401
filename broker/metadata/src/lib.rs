//! What the cluster has decided, and what of it is on this node.
//!
//! Owns: the metadata log and its image, the topics that this broker serves. Never: a rule of a command
//! (`coordinator::metadata`), or what the rest of the broker does about an image
//! ([`service::Audience`]).

mod change_log;
pub mod replay;
pub mod service;
pub mod topics;
