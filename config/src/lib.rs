//! Configuration: every key that the broker knows, declared once.
//!
//! ```text
//!  file (.toml, .properties)  KAFKA_*  OTTLA_*  --set        topic, broker and default overrides
//!            \                   |        |      /                        |
//!             `----------> loader::load (origins) -> ConfigLayers <-------'
//!                                                      |      |      \
//!                                             BrokerConfig TopicConfig describe (DescribeConfigs)
//! ```
//!
//! Owns: the catalog of keys ([`catalog`]), parsing and checking of values, the layers a value can
//! come from and their order, the typed structs that the other crates receive, and the sentences of
//! configuration errors.
//!
//! Never: reads the environment, files, clocks or the network (all of it is passed in), keeps
//! global mutable state, or depends on a crate of the workspace other than `expressions`.
//!
//! Invariants: a key is declared exactly once per scope; a typed struct is only made from checked
//! values; no input makes this crate panic.

pub mod alter;
pub mod audit;
pub mod broker;
pub mod catalog;
pub mod console;
pub mod describe;
pub mod error;
pub mod explain;
pub mod ignored;
pub mod key;
pub mod layers;
pub mod listener;
pub mod loader;
pub mod nearest;
pub mod properties;
pub mod providers;
pub mod quorum;
pub mod reference;
pub mod remote;
pub mod secret;
pub mod security;
pub mod sharing;
pub mod text;
pub mod topic;
mod typed;
pub mod units;
mod validate;
pub mod value;

pub use broker::{BrokerConfig, ReplicaSelector};
pub use console::{ConsoleConfig, ConsoleMode};
pub use error::ConfigError;
pub use layers::ConfigLayers;
pub use remote::RemoteConfig;
pub use secret::Secret;
pub use topic::TopicConfig;
pub use units::ByteSize;
