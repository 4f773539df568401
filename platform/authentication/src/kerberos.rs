//! SASL/GSSAPI (RFC 4752) with Kerberos, for both sides of a connection.
//!
//! The system's MIT library has the cryptography, keytabs, ticket caches and the replay cache. It is loaded
//! when Kerberos is first configured. Its calls read files and wait for the KDC, so they run off the worker
//! threads. Neither side offers a security layer: TLS protects the connection.

mod client;
mod health;
mod library;
mod server;

pub(crate) use client::ClientExchange;
pub use client::{KerberosClient, KerberosLogin, TicketSource};
pub use library::KerberosError;
pub(crate) use server::{KerberosServer, ServerExchange};

/// The bit for "no security layer", and a maximum message size of 0.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

fn check_security_layers(message: &[u8]) -> Result<(), KerberosError> {
    match message {
        [layers, _, _, _, ..] if layers & NO_SECURITY_LAYER[0] != 0 => Ok(()),
        _ => Err(KerberosError::new("the peer requires a SASL security layer; use TLS instead")),
    }
}
