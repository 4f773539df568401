//! Declares, parses and validates every configuration key of the broker.
//!
//! ```text
//!  file (.toml, .properties)  KAFKA_*  OTTLA_*  --set        topic, broker and default overrides
//!            \                   |        |      /                        |
//!             `----------> loader::load (origins) -> ConfigLayers <-------'
//!                                                      |      |      \
//!                                             BrokerConfig TopicConfig describe (DescribeConfigs)
//! ```
//!
//! This crate contains the [`catalog`] of keys, the config layers and their precedence, the typed structs
//! that other crates receive, and the messages of configuration errors.
//!
//! It does not read the environment, files, clocks or the network; the caller passes all input in. It has no
//! global mutable state, and depends on no workspace crate except `expressions`.
//!
//! Invariants: a key is declared exactly once per scope; typed structs are built only from validated values;
//! no input makes this crate panic.

pub mod alter;
pub mod audit;
pub mod balance;
pub mod broker;
pub mod catalog;
pub mod console;
pub mod describe;
pub mod encoding;
pub mod error;
pub mod explain;
mod groups_claim;
mod http_listener;
pub mod http_service;
pub mod iceberg;
pub mod ignored;
pub mod key;
pub mod layers;
pub mod listener;
pub mod loader;
pub mod mirror;
pub mod properties;
pub mod providers;
pub mod quorum;
pub mod reference;
pub mod schema_registry;
pub mod secret;
pub mod security;
pub mod service_listener;
pub mod shadowed;
pub mod share_groups;
pub mod spelling;
pub mod tiered_storage;
pub mod topic;
pub mod topic_policy;
mod typed;
pub mod units;
pub mod value;

pub use broker::{BrokerConfig, ReplicaSelector};
pub use console::{ConsoleConfig, ConsoleMode, IdTokenClaims, OidcConfig};
pub use error::ConfigError;
pub use layers::ConfigLayers;
pub use secret::Secret;
pub use tiered_storage::RemoteConfig;
pub use topic::TopicConfig;
pub use units::ByteSize;
