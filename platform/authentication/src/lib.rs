//! Connection authentication: TLS, then SASL, before the first request.
//!
//! ```text
//!   accepted stream ──authenticate──> stream and session, or an error
//!                     TLS handshake   the session holds the principal and its expiry
//!                     SASL exchange
//! ```
//!
//! Covers the server and client sides: per-listener settings, reloading certificates when their files change,
//! the messages before authentication, and re-authentication (KIP-368). This crate does not serve requests.
//! Invariants: an unauthenticated connection is limited in bytes and time. A client gets a session only after
//! it has passed every check of the listener.

use ottla_platform::clock::Clock;
use ottla_platform::host::Host;

mod authenticator;
mod client;
mod diagnosis;
mod file_stamps;
pub mod http_client;
pub mod kerberos;
pub mod sasl;
mod session;
#[cfg(test)]
mod testing;
pub mod tls;

pub use authenticator::{
    ApiVersionsFn, AuthError, AuthSetupError, Authenticated, Authenticator, Opened,
};
pub use client::{ClientLogin, ClientSecurity, PeerSecurity, probe_mechanisms};
pub use diagnosis::SecurityProblem;
pub use ottla_platform::stream::Stream;
pub use sasl::accounts::Credentials;
pub use session::AuthSession;

/// The clock and the network access that a listener needs, the latter to reach a JWKS endpoint.
#[derive(Clone, Debug)]
pub struct HostEnv {
    pub clock: Clock,
    pub host: Host,
}
