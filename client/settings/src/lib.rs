//! Client settings in the dialects of Java and librdkafka, and the TLS and SASL logins that they select.
//!
//! The CLI and a broker's mirrors share this crate. Each collects the values from its own sources.
//! Invariant: no error and no `Debug` output contains the value of a secret key.

mod connector;
pub mod dialects;
pub mod keys;
pub mod msk_iam;
mod oauth;
mod sasl;
pub mod strimzi;
pub mod tls;
mod values;

pub use connector::Connector;
pub use oauth::TokenSource;
pub use values::{SYSTEM_LOOKUP, SettingsError, Values, canonical_addresses, parse_bootstrap};
