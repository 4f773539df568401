//! Pure authentication, authorization and quota logic.
//!
//! ```text
//!   certificate ──mapping──┐
//!   SASL exchange ─────────┴─> Principal ──Authorizer──> allowed or denied, and by which rule
//! ```
//!
//! Contains the client and server sides of the SASL mechanisms, certificate names, key stores, JAAS configs,
//! ACLs, quotas and delegation token secrets. The crate does no I/O, reads no clock and generates no random
//! numbers: callers pass these in.
//! Invariants: rules and messages match Kafka's, and no error contains a secret.

pub mod acl;
pub mod address;
pub mod calendar;
pub mod certificate;
pub mod cluster_secret;
pub mod delegation;
pub mod jaas;
pub mod principal;
pub mod principal_mapping;
pub mod quota;
pub mod sasl;
pub mod stores;

pub use principal::Principal;
