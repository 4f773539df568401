//! The web console: a page that shows what is in the broker, and what it needs of it.
//!
//! ```text
//!   browser ──HTTP──> Console::answer ──> the page's files (files)
//!                          │                 who asks (manners, sessions)
//!                          └──> one file per subject ──Kafka requests of the user──> Caller
//! ```
//!
//! Owns: the page, its JSON answers, who is signed in. Never: opens a socket, reads a log, or knows a right:
//! whatever is read or changed is a Kafka request of whoever looks, which the broker answers as it answers
//! any client. Lists are looked up once for everybody, and each viewer gets what the ACLs let it describe.
//! Invariants: without a viewer nothing runs; text of users leaves as JSON strings and becomes text nodes.
//!
//! Between two questions the broker keeps neither how far a search is, which stands in what the page sends
//! back, nor a group's last hour, which stands in `__consumer_offsets`.

mod access;
mod accounts;
mod again;
mod ask;
mod asking;
mod brokers;
mod crowd;
mod export;
mod files;
mod find;
mod frame;
mod grants;
mod groups;
mod history;
mod host;
mod limits;
mod live;
mod manners;
mod members;
mod merge;
mod offsets;
mod overview;
mod partitioner;
mod position;
#[cfg(test)]
mod pretended;
mod problem;
mod produce;
mod questions;
mod reader;
mod record_json;
mod records;
mod reset;
mod room;
mod route;
mod sample;
mod sampler;
mod sessions;
mod share_groups;
mod shown;
mod sieve;
mod sign_in_delay;
mod span;
mod standing;
mod told;
mod topics;
mod transactions;
mod turns;
mod why;

pub use host::{Caller, Entry, Facts, Host, Question, Sight, Terms};
pub use offsets::RETURNS;
pub use route::{Body, Console, Reached};
pub use sieve::Sieve;
