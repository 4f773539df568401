//! Looks up the credentials of a listener's users: in the cluster metadata first, then in the JAAS config.
//!
//! SCRAM passwords are not kept, only the credentials derived from them.
//! Invariant: the duration of a check does not reveal whether a user exists.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_config::Secret;
use ottla_protocol::model::MonoTime;
use ottla_security::jaas::LoginModule;
use ottla_security::sasl::oauth::TokenRules;
use ottla_security::sasl::scram::{ITERATIONS_MIN, SALT_LEN, ScramCredential, ScramHash};
use ottla_security::sasl::{CredentialStore, Mechanism, TokenCredential, constant_time_eq};
use ring::digest::{Digest, SHA256, digest};

use super::{EnabledMechanism, SaslServer, SaslSetupError, random_bytes};

/// The SCRAM credentials and delegation tokens in the cluster metadata.
pub trait Credentials: Send + Sync {
    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramCredential>;

    fn delegated(&self, hash: ScramHash, token_id: &str) -> Option<TokenCredential>;

    /// Whether OAuth tokens for any audience are accepted when no audience is configured. True on brokers
    /// first started with a release that accepted them.
    fn accepts_any_audience(&self) -> bool {
        false
    }

    /// Whether every node understands a principal's groups, so that forwarded requests keep them.
    fn supports_groups(&self) -> bool {
        true
    }
}

/// For an authenticator that accepts only the accounts in its JAAS config.
pub(crate) struct NoCredentials;

impl Credentials for NoCredentials {
    fn scram(&self, _hash: ScramHash, _user: &str) -> Option<ScramCredential> {
        None
    }

    fn delegated(&self, _hash: ScramHash, _token_id: &str) -> Option<TokenCredential> {
        None
    }
}

/// The users defined in a JAAS config.
pub(super) enum JaasUsers {
    Passwords(BTreeMap<String, Secret>),
    Scram(BTreeMap<String, ScramCredential>),
    None,
}

impl JaasUsers {
    /// Reads the `user_NAME="PASSWORD"` options. SCRAM also includes the module's `username`, with which
    /// brokers authenticate to each other before any metadata exists.
    pub(super) fn from_module(
        mechanism: Mechanism,
        module: Option<&LoginModule>,
        jaas_key: &str,
    ) -> Result<Self, SaslSetupError> {
        let Some(module) = module else { return Ok(Self::None) };
        let hash = match mechanism {
            Mechanism::Plain => {
                let users = module.users();
                let users = users.map(|(user, word)| (user.to_owned(), Secret::new(word)));
                return Ok(Self::Passwords(users.collect()));
            }
            Mechanism::Scram(hash) => hash,
            Mechanism::OAuthBearer | Mechanism::Gssapi => return Ok(Self::None),
        };
        let mut users = BTreeMap::new();
        for (user, password) in logins(module) {
            // A template with unset variables leaves `username="" password=""`, which is no account.
            if user.is_empty() {
                continue;
            }
            if password.is_empty() {
                let (key, user) = (jaas_key.to_owned(), user.to_owned());
                return Err(SaslSetupError::EmptyPassword { key, user });
            }
            let (salt, iterations) = (random_bytes::<SALT_LEN>()?.to_vec(), ITERATIONS_MIN);
            let count = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
            let salted = hash.salted_password(password, &salt, count);
            let credential = ScramCredential::from_salted_password(hash, &salted, salt, iterations);
            users.insert(user.to_owned(), credential);
        }
        Ok(Self::Scram(users))
    }

    pub(super) fn password_digests(
        &self,
        module: Option<&LoginModule>,
    ) -> BTreeMap<String, Digest> {
        let known = module.into_iter().flat_map(logins).filter(|(user, _)| self.contains(user));
        known.map(|(user, word)| (user.to_owned(), digest(&SHA256, word.as_bytes()))).collect()
    }

    pub(super) fn contains(&self, user: &str) -> bool {
        match self {
            Self::Passwords(users) => users.contains_key(user),
            Self::Scram(users) => users.contains_key(user),
            Self::None => false,
        }
    }
}

/// The module's own name and password, and then its users'.
fn logins(module: &LoginModule) -> impl Iterator<Item = (&str, &str)> {
    let option = |key: &str| module.options.get(key).map(String::as_str);
    option("username").zip(option("password")).into_iter().chain(module.users())
}

/// The accounts that are currently valid for one mechanism.
pub(super) struct CurrentAccounts<'a> {
    rules: &'a SaslServer,
    mechanism: &'a EnabledMechanism,
    tokens: Option<Arc<TokenRules>>,
}

impl<'a> CurrentAccounts<'a> {
    pub(super) fn new(
        rules: &'a SaslServer,
        mechanism: &'a EnabledMechanism,
        now: MonoTime,
    ) -> Self {
        let mut tokens = rules.tokens.current(now);
        if let Some(token_rules) = &mut tokens
            && token_rules.audiences.is_empty()
            && rules.credentials.accepts_any_audience()
        {
            Arc::make_mut(token_rules).any_audience = true;
        }
        if let Some(token_rules) = &mut tokens
            && token_rules.groups_claim.is_some()
            && !rules.credentials.supports_groups()
        {
            Arc::make_mut(token_rules).groups_claim = None;
        }
        Self { rules, mechanism, tokens }
    }
}

impl CredentialStore for CurrentAccounts<'_> {
    fn verify_password(&self, user: &str, password: &str) -> bool {
        let JaasUsers::Passwords(passwords) = &self.mechanism.users else { return false };
        let expected = passwords.get(user);
        // Compare for an unknown user too, so that the check takes the same time.
        let dummy = Secret::default();
        let is_same =
            constant_time_eq(expected.unwrap_or(&dummy).expose().as_bytes(), password.as_bytes());
        is_same && expected.is_some()
    }

    fn scram_credential(&self, hash: ScramHash, user: &str) -> Option<ScramCredential> {
        self.rules.credentials.scram(hash, user).or_else(|| match &self.mechanism.users {
            JaasUsers::Scram(users) => users.get(user).cloned(),
            _ => None,
        })
    }

    fn delegation_token(&self, hash: ScramHash, token_id: &str) -> Option<TokenCredential> {
        self.rules.credentials.delegated(hash, token_id)
    }

    fn oauth_rules(&self) -> Option<&TokenRules> {
        self.tokens.as_deref()
    }

    fn dummy_salt_key(&self) -> &[u8] {
        &self.rules.secret
    }
}
