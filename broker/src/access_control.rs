//! Sets up authentication and authorization: one authenticator per listener, the authorizer and the audit
//! log.
//!
//! Connects them to the users and ACLs in the cluster metadata. The rules are in `ottla_authentication` and
//! `ottla_authorization`; `connections::authentication` authenticates each connection.
//! Invariants: without a configured authorizer, no request is denied. Permissions always follow the current
//! ACLs.

mod delegation_tokens;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_authentication::{AuthSetupError, Authenticator, Credentials, HostEnv, PeerSecurity};
use ottla_authorization::{Audit, Permissions};
use ottla_config::BrokerConfig;
use ottla_config::listener::ListenerRole;
use ottla_config::security::{AuthorizerConfig, HTTP, ListenerSecurity};
use ottla_coordinator::metadata::StoredFormat;
use ottla_protocol::model::{NodeId, Timestamp};
use ottla_security::Principal;
use ottla_security::acl::{AclSet, Authorizer, misspelled_group_warning, unmatched_groups_warning};
use ottla_security::sasl::TokenCredential;
use ottla_security::sasl::scram::{ScramCredential, ScramHash};
use parking_lot::Mutex;

use self::delegation_tokens::TokenCredentials;
use crate::audit::{AuditError, AuditLog, AuditWriter, DecisionLogger};
use crate::client_session::ClientSession;
use crate::metadata::service::MetadataService;
use crate::platform::failures::{RoundFailures, Subject};

/// From this version of a node's defaults on, an OAuth token with an audience is rejected if no audience is
/// expected.
const AUDIENCE_CHECK_FROM: u32 = 1;

/// Why authentication, authorization or the audit log cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Authenticator(#[from] AuthSetupError),
    #[error(
        "invalid entry {0:?} in super.users: write principals such as User:ann, separated by \
         semicolons"
    )]
    SuperUsers(String),
    #[error(transparent)]
    Audit(#[from] AuditError),
}

/// A broker's authenticators, authorizer and audit log.
#[derive(Debug)]
pub(crate) struct AccessControl {
    authenticators: BTreeMap<String, Arc<Authenticator>>,
    /// The client side of the connections to other brokers.
    peer_client: OnceLock<Arc<PeerSecurity>>,
    authorizer: Option<Arc<Authorizer>>,
    /// Allows everything. Used when no authorizer is configured, so that the audit log still records each
    /// access.
    allow_all: Option<(Arc<Authorizer>, Arc<AclSet>)>,
    audit_log: Option<Arc<AuditLog>>,
    /// Logs the authorizer's decisions.
    decision_log: Arc<dyn Audit>,
    /// Held until startup takes and spawns it.
    audit_writer: Mutex<Option<AuditWriter>>,
    users: Arc<UserStore>,
    has_groups_claim: bool,
}

/// A snapshot of a user's SCRAM credentials.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UserCredentials([Option<ScramCredential>; 2]);

/// The users in the cluster's metadata, and their delegation tokens.
#[derive(Debug, Default)]
struct UserStore {
    /// Set once the metadata is loaded.
    metadata: OnceLock<Arc<MetadataService>>,
    /// Whether the node's defaults predate the audience check, so that it accepts tokens for any audience.
    takes_any_token: AtomicBool,
    delegated: Option<TokenCredentials>,
}

impl Credentials for UserStore {
    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramCredential> {
        self.metadata.get()?.image().security().credential(user, hash).cloned()
    }

    fn delegated(&self, hash: ScramHash, token_id: &str) -> Option<TokenCredential> {
        let image = self.metadata.get()?.image();
        self.delegated.as_ref()?.find(image.security().tokens(), hash, token_id)
    }

    fn accepts_any_audience(&self) -> bool {
        self.takes_any_token.load(Ordering::Relaxed)
    }

    /// In doubt the groups count, so that an early login cannot escape their deny ACLs.
    fn supports_groups(&self) -> bool {
        let loaded = self.metadata.get().filter(|metadata| metadata.is_loaded());
        loaded.is_none_or(|metadata| {
            metadata.image().require_format(StoredFormat::GroupPrincipals).is_ok()
        })
    }
}

impl AccessControl {
    /// # Errors
    /// A security setting, or a file that it names, is invalid.
    pub(crate) fn new(config: &BrokerConfig, host_env: &HostEnv) -> Result<Self, AccessError> {
        let delegated = config.security.delegation.as_ref().map(TokenCredentials::new);
        let users = Arc::new(UserStore { delegated, ..UserStore::default() });
        let mut authenticators = BTreeMap::new();
        for (name, security) in config.security.listeners() {
            let create = |security: &ListenerSecurity| {
                let credentials: Arc<dyn Credentials> = Arc::<UserStore>::clone(&users);
                Authenticator::new(name, security, credentials, host_env.clone())
            };
            let has_secret =
                config.security.peers.secret.is_some() && config.listeners.is_controller(name);
            let authenticator = match create(security) {
                // Brokers use the secret, so only `--bootstrap-controller` is affected.
                Err(error @ AuthSetupError::Sasl { .. }) if has_secret => {
                    tracing::warn!(%error, "clients cannot log in to the controller listener");
                    create(&ListenerSecurity { tls: security.tls.clone(), sasl: None })?
                }
                created => created?,
            };
            authenticators.insert(name.to_owned(), Arc::new(authenticator));
        }
        let authorizer = config.security.authorizer.as_ref().map(authorizer).transpose()?;
        let node = NodeId(config.node.node_id);
        let audit = config
            .security
            .audit
            .as_ref()
            .map(|audit| AuditLog::open(audit, node, &host_env.clock));
        let (audit_log, writer) = audit.transpose()?.unzip();
        let audit_log = audit_log.map(Arc::new);
        let is_audit_only =
            authorizer.is_none() && audit_log.as_deref().is_some_and(AuditLog::logs_allowed);
        let everything = || Authorizer { allow_without_acl: true, ..Authorizer::default() };
        Ok(Self {
            authenticators,
            peer_client: OnceLock::new(),
            authorizer,
            allow_all: is_audit_only.then(|| (Arc::new(everything()), Arc::default())),
            decision_log: Arc::new(DecisionLogger(audit_log.clone())),
            audit_log,
            audit_writer: Mutex::new(writer),
            users,
            has_groups_claim: config.security.has_groups_claim,
        })
    }

    /// A user's SCRAM credentials in the cluster metadata. They change when the password does.
    pub(crate) fn user_credentials(&self, user: &str) -> UserCredentials {
        UserCredentials(
            [ScramHash::Sha256, ScramHash::Sha512].map(|hash| self.users.scram(hash, user)),
        )
    }

    /// The audit log, if one is configured.
    pub(crate) const fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.audit_log.as_ref()
    }

    /// Takes the audit log's writer. Only the first caller gets it, and must run it.
    pub(crate) fn take_audit_writer(&self) -> Option<AuditWriter> {
        self.audit_writer.lock().take()
    }

    /// A client's permissions under the current ACLs; `None` if requests need no authorization.
    pub(crate) fn permissions(
        &self,
        client: &ClientSession,
        acls: &Arc<AclSet>,
        host: IpAddr,
    ) -> Option<Arc<Permissions>> {
        let (authorizer, acls) = match (&self.authorizer, &self.allow_all) {
            (Some(authorizer), _) => (authorizer, acls),
            (None, Some((authorizer, none))) => (authorizer, none),
            (None, None) => return None,
        };
        Some(client.permissions((authorizer, acls), host, &self.decision_log))
    }

    /// Starts looking up users in the metadata too. `defaults` is the version of the defaults that the node
    /// was created with.
    pub(crate) fn set_metadata(&self, metadata: &Arc<MetadataService>, defaults: u32) {
        self.users.takes_any_token.store(defaults < AUDIENCE_CHECK_FROM, Ordering::Relaxed);
        // Only the first call has an effect, and there is no second one.
        let _first = self.users.metadata.set(Arc::clone(metadata));
    }

    /// Logs a warning if stored ACLs can match no client.
    pub(crate) fn warn_of_invalid_acls(&self, acls: &AclSet) {
        if let Some(note) = self.authorizer.as_ref().and_then(|_| invalid_acl_warning(acls)) {
            tracing::warn!("{note}");
        }
        self.warn_of_group_acls(acls.iter().map(|acl| acl.principal.as_str()));
    }

    /// Whether clients get the groups in their OAuth tokens.
    pub(crate) fn has_group_principals(&self) -> bool {
        self.has_groups_claim && self.users.supports_groups()
    }

    /// Logs a warning if ACLs with these principals name groups, and no client has any.
    pub(crate) fn warn_of_group_acls<'a>(&self, principals: impl Iterator<Item = &'a str>) {
        let principals = Vec::from_iter(principals);
        if let Some(note) = misspelled_group_warning(principals.iter().copied()) {
            tracing::warn!("{note}");
        }
        if self.authorizer.is_some()
            && !self.has_group_principals()
            && let Some(note) = unmatched_groups_warning(principals)
        {
            tracing::warn!("{note}");
        }
    }

    /// The authenticator of the named listener.
    pub(crate) fn authenticator(&self, listener: &str) -> Option<Arc<Authenticator>> {
        self.authenticators.get(listener).cloned()
    }

    /// Every authenticator, by listener name.
    pub(crate) fn authenticators(&self) -> BTreeMap<String, Arc<Authenticator>> {
        self.authenticators.clone()
    }

    /// Lets the controls of a test broker do everything.
    pub(crate) fn trust_test_controls(&mut self) {
        if let Some(authorizer) = &mut self.authorizer {
            Arc::make_mut(authorizer).super_users.insert(ottla_faults::control_principal());
        }
    }

    pub(crate) const fn authorizer(&self) -> Option<&Arc<Authorizer>> {
        self.authorizer.as_ref()
    }

    /// Includes the first client's files in [`Self::refresh_certificates`]. The others have the same or none.
    pub(crate) fn set_peer_clients(&self, clients: &[Arc<PeerSecurity>]) {
        if let Some(first) = clients.first() {
            self.peer_client.get_or_init(|| Arc::clone(first));
        }
    }

    /// The open listeners that cannot reload their certificates.
    pub(crate) fn failed_tls_reloads(&self) -> Vec<String> {
        let failed = self
            .authenticators
            .iter()
            .filter(|(_, one)| one.has_failed_tls_reload() && one.closed_because().is_none());
        failed.map(|(name, _)| name.clone()).collect()
    }

    /// Loads the certificates that each listener's next connection would get, and returns what failed. It may
    /// wait for a disk.
    pub(crate) fn refresh_certificates(&self, config: &BrokerConfig) -> RoundFailures {
        let mut failed = Vec::new();
        for (name, authenticator) in &self.authenticators {
            authenticator.refresh_certificates(dynamic_security(config, name));
            let error = authenticator.tls_reload_error();
            let error = error.filter(|_| authenticator.closed_because().is_none());
            failed.extend(error.map(|cause| (Subject::listener(name), cause)));
        }
        if let Some(cause) = self.peer_client.get().and_then(|client| client.refresh()) {
            failed.push((Subject::Other("outgoing inter-broker connections".to_owned()), cause));
        }
        failed
    }

    /// The listeners that admit nobody. It may wait for a disk.
    pub(crate) fn closed_listeners(&self, config: &BrokerConfig) -> RoundFailures {
        let closed = self.authenticators.iter().filter_map(|(name, authenticator)| {
            authenticator.refresh_certificates(dynamic_security(config, name));
            let ignored = config.security.closed_because(name).map(str::to_owned);
            Some((Subject::listener(name), ignored.or_else(|| authenticator.closed_because())?))
        });
        closed.collect()
    }

    /// The listeners that do not offer one of their SASL mechanisms. It may wait for a disk.
    pub(crate) fn missing_mechanisms(&self, config: &BrokerConfig) -> RoundFailures {
        let missing = self.authenticators.iter().filter_map(|(name, authenticator)| {
            authenticator.refresh_sasl(dynamic_security(config, name)?.sasl.as_ref()?);
            Some((Subject::listener(name), authenticator.sasl_error()?))
        });
        missing.collect()
    }

    /// Why clients could not authenticate under this configuration. It may wait for a disk.
    pub(crate) fn unusable_settings(&self, config: &BrokerConfig, now: Timestamp) -> Vec<String> {
        let problems = self.authenticators.iter().filter_map(|(name, authenticator)| {
            Some(authenticator.problems(dynamic_security(config, name)?, now))
        });
        problems.flatten().collect()
    }

    /// When each listener's certificate expires, in seconds since 1970.
    pub(crate) fn certificate_expiries(&self) -> impl Iterator<Item = (&str, i64)> {
        let expiry = |authenticator: &Arc<Authenticator>| authenticator.certificate_expiry();
        self.authenticators
            .iter()
            .filter_map(move |(name, authenticator)| Some((name.as_str(), expiry(authenticator)?)))
    }
}

/// `None` for the controller and HTTP listeners, which keep the settings that they started with.
fn dynamic_security<'a>(config: &'a BrokerConfig, name: &str) -> Option<&'a ListenerSecurity> {
    let listener = config.listeners.listeners.iter().find(|one| one.name == name);
    let is_dynamic = listener.map_or(name != HTTP, |one| one.role != ListenerRole::Controller);
    config.security.listener(name).filter(|_| is_dynamic)
}

/// Describes the ACLs that can match no client. Earlier releases accepted them, and an operator who relies on
/// one to deny access must be warned.
fn invalid_acl_warning(acls: &AclSet) -> Option<String> {
    let mut invalid = acls.iter().filter_map(|acl| Some((acl, acl.validate().err()?)));
    let (acl, reason) = invalid.next()?;
    let others = invalid.count();
    Some(format!(
        "{} ACLs match no client and have no effect; one is for {} from {:?} on {} {}: \
         {reason}. Delete them and add corrected ones",
        others + 1,
        acl.principal,
        acl.host,
        acl.resource,
        acl.name
    ))
}

fn authorizer(config: &AuthorizerConfig) -> Result<Arc<Authorizer>, AccessError> {
    let users = Principal::parse_all(&config.super_users).map_err(AccessError::SuperUsers)?;
    let allow_without_acl = config.allow_without_acl;
    Ok(Arc::new(Authorizer { super_users: users.into_iter().collect(), allow_without_acl }))
}

#[cfg(test)]
mod tests {
    use ottla_security::acl::{Acl, Operation, PatternKind, Permission, ResourceKind};

    use super::*;

    #[test]
    fn acls_that_match_no_client_are_reported() {
        let acl = |principal: &str, host: &str| Acl {
            resource: ResourceKind::Topic,
            name: "orders".to_owned(),
            pattern: PatternKind::Literal,
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: Operation::Read,
            permission: Permission::Deny,
        };
        let mut acls = AclSet::default();
        acls.insert(acl("User:ann", "10.0.0.0/8"));
        assert_eq!(invalid_acl_warning(&acls), None);
        acls.insert(acl("User:ann", "10.0.0.0/99"));
        acls.insert(acl("bob", "*"));
        let note = invalid_acl_warning(&acls).unwrap();
        assert!(
            note.starts_with("2 ACLs match no client") && note.contains("10.0.0.0/99"),
            "{note}"
        );
    }
}
