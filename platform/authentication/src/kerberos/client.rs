//! Logs in to a broker with a Kerberos ticket, from a ticket cache or from a keytab.
//!
//! With a keytab, the library logs in to the KDC again once half of a ticket's lifetime has passed.
//! Invariant: tickets from a keytab stay in memory, so a user's own ticket cache is never replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_platform::host::Host;
use tokio::sync::Mutex;

use super::library::{Credential, KerberosError, Library, Name, SecurityContext, Usage};
use super::{NO_SECURITY_LAYER, check_security_layers};

/// A client's Kerberos settings.
#[derive(Debug, PartialEq, Eq)]
pub struct KerberosLogin {
    /// The first component of the brokers' principals.
    pub service: String,
    /// By default that of the ticket cache, or the first in the keytab.
    pub principal: Option<String>,
    pub tickets: TicketSource,
}

#[derive(Debug, PartialEq, Eq)]
pub enum TicketSource {
    /// `None` is the cache that `kinit` fills.
    Cache(Option<String>),
    Keytab(String),
}

#[derive(Debug)]
pub struct KerberosClient {
    library: &'static Library,
    login: KerberosLogin,
    memory_cache: String,
    /// The tickets in memory are useless, because they have expired or a broker has rejected one.
    is_stale: AtomicBool,
    /// While the KDC does not respond, only one thread waits for it.
    requesting: Arc<Mutex<()>>,
    host: Host,
}

/// One login in progress.
pub(crate) struct ClientExchange {
    context: SecurityContext,
    awaiting: Awaiting,
}

enum Awaiting {
    Proof(Credential, Name),
    Offer,
    Result,
}

impl KerberosClient {
    /// # Errors
    /// The system's library cannot be loaded.
    pub fn new(login: KerberosLogin, host: Host) -> Result<Self, KerberosError> {
        static CACHES: AtomicU64 = AtomicU64::new(0);
        let memory_cache = format!("MEMORY:ottla-{}", CACHES.fetch_add(1, Ordering::Relaxed));
        let (is_stale, requesting) = Default::default();
        Ok(Self { library: Library::load()?, login, memory_cache, is_stale, requesting, host })
    }

    pub(crate) const fn login(&self) -> &KerberosLogin {
        &self.login
    }

    /// Whether a login waits for the KDC now.
    #[must_use]
    pub fn is_waiting_for_kdc(&self) -> bool {
        self.requesting.try_lock().is_err()
    }

    pub(crate) fn discard_tickets(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Gets a ticket for `SERVICE/broker`, and returns the first message.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        broker: &str,
    ) -> Result<(ClientExchange, Vec<u8>), KerberosError> {
        if broker.contains(['/', '@', '\\']) {
            return Err(KerberosError::new("the broker's host name is invalid"));
        }
        let guard = Arc::clone(&self.requesting).lock_owned().await;
        let (client, broker) = (Arc::clone(self), broker.trim_end_matches('.').to_lowercase());
        let requesting = self.host.run_blocking(move || {
            let _guard = guard;
            match client.request_ticket(&broker) {
                Err(error) if error.is_expiry() => {
                    client.discard_tickets();
                    client.request_ticket(&broker)
                }
                result => result,
            }
        });
        requesting.await?
    }

    fn request_ticket(&self, broker: &str) -> Result<(ClientExchange, Vec<u8>), KerberosError> {
        let Self { library, login, memory_cache, .. } = self;
        if self.is_stale.swap(false, Ordering::Relaxed) {
            library.destroy_cache(memory_cache);
        }
        let store = match &login.tickets {
            TicketSource::Cache(name) => {
                Vec::from_iter(name.as_deref().map(|name| (c"ccache", name)))
            }
            TicketSource::Keytab(path) => {
                // The library would only report an empty ticket cache.
                library.credential(
                    Usage::Accept,
                    login.principal.as_deref(),
                    &[(c"keytab", path)],
                )?;
                vec![(c"client_keytab", &**path), (c"ccache", &**memory_cache)]
            }
        };
        let credential = library.credential(Usage::Initiate, login.principal.as_deref(), &store)?;
        // A host-based name would let a DNS response choose the service.
        let realm = library.host_realm(broker).unwrap_or_default();
        let service = library.name(&format!("{}/{broker}@{realm}", login.service))?;
        let (context, token) = SecurityContext::initiate(&credential, &service)?;
        Ok((ClientExchange { context, awaiting: Awaiting::Proof(credential, service) }, token))
    }
}

impl Drop for KerberosClient {
    fn drop(&mut self) {
        self.library.destroy_cache(&self.memory_cache);
    }
}

impl ClientExchange {
    /// Processes the server's response and returns the next message, if any.
    pub(crate) fn step(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, KerberosError> {
        match &self.awaiting {
            Awaiting::Proof(credential, service) => {
                self.context.complete(credential, service, response)?;
                self.awaiting = Awaiting::Offer;
                Ok(Some(Vec::new()))
            }
            Awaiting::Offer => {
                check_security_layers(&self.context.unwrap_message(response)?)?;
                self.awaiting = Awaiting::Result;
                self.context.wrap_message(&NO_SECURITY_LAYER).map(Some)
            }
            Awaiting::Result => Ok(None),
        }
    }
}
