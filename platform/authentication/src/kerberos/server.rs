//! Checks a client's Kerberos ticket against the listener's keytab. The server never contacts the KDC.
//!
//! Invariants: the keytab is read for every login, so new keys need no restart. The user comes from the
//! ticket, never from the authorization id that the client requests.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_security::jaas::LoginModule;
use ottla_security::principal_mapping::KerberosRules;
use ottla_security::sasl::{Identity, Step};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Semaphore;

use super::health::LoginHealth;
use super::library::{Accepted, Credential, KerberosError, Library, SecurityContext, Usage};
use super::{NO_SECURITY_LAYER, check_security_layers};
use crate::HostEnv;
use crate::file_stamps::FileStamps;

const RULES: &str = "sasl.kerberos.principal.to.local.rules";
/// Bounds the threads that unauthenticated clients can occupy.
const THREADS_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct KerberosServer {
    library: &'static Library,
    /// `None` accepts tickets for every principal in the keytab.
    principal: Option<String>,
    keytab: String,
    rules: KerberosRules,
    default_realm: String,
    host_env: HostEnv,
    threads: Arc<Semaphore>,
    /// With the state of the keytab that it describes.
    health: Mutex<(FileStamps, LoginHealth)>,
}

/// What the server has learned from one client so far.
#[derive(Debug, Default)]
pub(crate) struct ServerExchange(Option<Verified>);

#[derive(Debug)]
struct Verified {
    context: SecurityContext,
    user: String,
    has_offered_layers: bool,
}

impl KerberosServer {
    pub(crate) fn new(
        module: Option<&LoginModule>,
        rules: &[String],
        host_env: &HostEnv,
    ) -> Result<Self, KerberosError> {
        let option = |name: &str| module?.options.get(name).filter(|value| !value.is_empty());
        let (Some(principal), Some(keytab)) = (option("principal"), option("keyTab")) else {
            return Err(KerberosError::new(
                "Krb5LoginModule needs keyTab=\"FILE\" and principal=\"kafka/HOST@REALM\"",
            ));
        };
        let rules = KerberosRules::parse(rules)
            .map_err(|error| KerberosError::new(format!("{RULES}: {error}")))?;
        let library = Library::load()?;
        let own_realm = || Some(principal.split_once('@')?.1.to_owned());
        let server = Self {
            library,
            principal: (principal != "*").then(|| principal.clone()),
            keytab: keytab.strip_prefix("file:").unwrap_or(keytab).to_owned(),
            rules,
            default_realm: library.default_realm().or_else(own_realm).unwrap_or_default(),
            host_env: host_env.clone(),
            health: Mutex::default(),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
        };
        server.check_keytab()?;
        Ok(server)
    }

    /// Why logins fail, as far as the files and the recent logins show. It may wait for a disk.
    pub(crate) fn problem(&self) -> Option<String> {
        match self.check_keytab() {
            Ok(()) => self.health().failure(self.host_env.clock.mono()).map(str::to_owned),
            Err(error) if error.is_bad_config() => Some(error.to_string()),
            Err(error) => {
                Some(format!("{error}; restore the file with a key of the broker's principal"))
            }
        }
    }

    /// Earlier logins say nothing about a changed keytab.
    fn health(&self) -> MappedMutexGuard<'_, LoginHealth> {
        let path = self.keytab.strip_prefix("FILE:").unwrap_or(&self.keytab);
        let stamps = FileStamps::new([PathBuf::from(path)]);
        let mut state = self.health.lock();
        if state.0 != stamps {
            *state = (stamps, LoginHealth::default());
        }
        MutexGuard::map(state, |(_, health)| health)
    }

    /// Malformed tokens, expired tickets and tickets for other services say nothing about the broker.
    fn record(&self, result: &Result<Accepted, KerberosError>) {
        let (now, keytab) = (self.host_env.clock.mono(), &self.keytab);
        match result {
            Ok(_) => self.health().record_accepted(now),
            Err(error) if error.is_wrong_key() => {
                let cause = format!(
                    "no key in the keytab {keytab} fits a client's ticket ({error}), and no login has \
                     succeeded since; export the principal's current keys from the KDC again, unless only \
                     that client's ticket is outdated"
                );
                self.health().record_wrong_key(cause, now);
            }
            // The keytab was just read, and the replay cache is the only other file.
            Err(error) if error.is_file_error() => {
                let cause = format!(
                    "cannot write the replay cache: {error}; KRB5RCACHEDIR, or else /var/tmp, must be a \
                     directory that the broker can write to"
                );
                self.health().record_own_fault(cause, now);
            }
            Err(_) => {}
        }
    }

    /// Fails if the keytab has no key of the configured principal.
    fn check_keytab(&self) -> Result<(), KerberosError> {
        self.credential(self.principal.as_deref()).map(drop)
    }

    fn credential(&self, principal: Option<&str>) -> Result<Credential, KerberosError> {
        let keytab = &self.keytab;
        let credential = self.library.credential(Usage::Accept, principal, &[(c"keytab", keytab)]);
        credential.map_err(|error| {
            if error.is_bad_config() {
                return error;
            }
            KerberosError::new(format!("cannot use the keytab {keytab}: {error}"))
        })
    }

    /// Java ignores a key's version number if no key has the ticket's, and keytabs for Active Directory rely
    /// on that. MIT's library tries the other versions only if it may use every principal.
    fn accept(&self, token: &[u8]) -> Result<Accepted, KerberosError> {
        let principal = self.principal.as_deref();
        match (SecurityContext::accept(&self.credential(principal)?, token), principal) {
            (Err(error), Some(principal)) if error.is_missing_key() => {
                let accepted = SecurityContext::accept(&self.credential(None)?, token)?;
                accepted.context.is_for_service(principal)?.then_some(accepted).ok_or(error)
            }
            (result, _) => result,
        }
    }

    /// Processes the client's next message.
    pub(crate) async fn step(
        self: &Arc<Self>,
        exchange: &mut ServerExchange,
        message: &[u8],
    ) -> Result<Step, KerberosError> {
        let (mut client, mut reply) = match exchange.0.take() {
            Some(client) => (client, Vec::new()),
            None => self.verify(message).await?,
        };
        if client.has_offered_layers {
            check_security_layers(&client.context.unwrap_message(message)?)?;
            // As in Kafka, a session may outlast its ticket.
            return Ok(Step::Done(Vec::new(), Identity::without_expiry(client.user)));
        }
        // With mutual authentication, the offer follows the client's empty response to the reply.
        if reply.is_empty() {
            reply = client.context.wrap_message(&NO_SECURITY_LAYER)?;
            client.has_offered_layers = true;
        }
        exchange.0 = Some(client);
        Ok(Step::Continue(reply))
    }

    async fn verify(self: &Arc<Self>, token: &[u8]) -> Result<(Verified, Vec<u8>), KerberosError> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let (server, token) = (Arc::clone(self), token.to_vec());
        let accepting = self.host_env.host.run_blocking(move || {
            let _permit = permit;
            let result = server.accept(&token);
            server.record(&result);
            result
        });
        let Accepted { context, principal, reply } = accepting.await??;
        let user = self.rules.apply(&principal, &self.default_realm).map_err(|error| {
            KerberosError::new(format!("{RULES} gives no user for {principal:?}: {error}"))
        })?;
        Ok((Verified { context, user, has_offered_layers: false }, reply))
    }
}
