//! Who has an account at a listener.
//!
//! Owns: the accounts of JAAS lines, and the order in which a credential is looked for: the cluster's first.
//! Never: keeps a password that only has to be proven. Invariant: whether a name is known does not show in
//! the time that a check takes.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_config::Secret;
use ottla_protocol::model::MonoTime;
use ottla_security::jaas::LoginModule;
use ottla_security::sasl::oauth::TokenRules;
use ottla_security::sasl::scram::{ITERATIONS_MIN, SALT_LEN, ScramCredential, ScramHash};
use ottla_security::sasl::{Accounts, Delegated, Mechanism, is_same_secret};

use super::{MechanismRules, SaslRules, SaslSetupError, random};

/// The users, and their delegation tokens, that the cluster keeps in its metadata.
pub trait Credentials: Send + Sync {
    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramCredential>;

    fn delegated(&self, hash: ScramHash, token_id: &str) -> Option<Delegated>;

    /// Whether tokens for others are taken where no audience is expected: brokers go on that began before
    /// this was refused.
    fn takes_any_token(&self) -> bool {
        false
    }
}

/// The users that the settings name.
pub(super) enum Known {
    Passwords(BTreeMap<String, Secret>),
    Scram(BTreeMap<String, ScramCredential>),
    None,
}

impl Known {
    /// `user_NAME="PASSWORD"`; with SCRAM the module's own `username` as well, by which brokers know each
    /// other before there is any metadata.
    pub(super) fn of(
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
            Mechanism::OAuthBearer => return Ok(Self::None),
        };
        let option = |key: &str| module.options.get(key).map(String::as_str);
        let own = option("username").zip(option("password"));
        let mut users = BTreeMap::new();
        for (user, password) in own.into_iter().chain(module.users()) {
            // A template with unset variables leaves `username="" password=""`, which is no account.
            if user.is_empty() {
                continue;
            }
            if password.is_empty() {
                let (key, user) = (jaas_key.to_owned(), user.to_owned());
                return Err(SaslSetupError::EmptyPassword { key, user });
            }
            let (salt, iterations) = (random::<SALT_LEN>()?.to_vec(), ITERATIONS_MIN);
            let count = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
            let salted = hash.salted(password, &salt, count);
            let credential = ScramCredential::of_salted(hash, &salted, salt, iterations);
            users.insert(user.to_owned(), credential);
        }
        Ok(Self::Scram(users))
    }
}

/// The accounts that count for one mechanism now.
pub(super) struct Present<'a> {
    rules: &'a SaslRules,
    of: &'a MechanismRules,
    tokens: Option<Arc<TokenRules>>,
}

impl<'a> Present<'a> {
    pub(super) fn at(rules: &'a SaslRules, of: &'a MechanismRules, now: MonoTime) -> Self {
        let mut tokens = rules.tokens.current(now);
        if let Some(asked) = &mut tokens
            && asked.audiences.is_empty()
            && rules.credentials.takes_any_token()
        {
            Arc::make_mut(asked).any_audience = true;
        }
        Self { rules, of, tokens }
    }
}

impl Accounts for Present<'_> {
    fn is_password(&self, user: &str, password: &str) -> bool {
        let Known::Passwords(known) = &self.of.known else { return false };
        let expected = known.get(user);
        // A name that nobody has is compared as well.
        let other = Secret::default();
        let is_same =
            is_same_secret(expected.unwrap_or(&other).expose().as_bytes(), password.as_bytes());
        is_same && expected.is_some()
    }

    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramCredential> {
        self.rules.credentials.scram(hash, user).or_else(|| match &self.of.known {
            Known::Scram(users) => users.get(user).cloned(),
            _ => None,
        })
    }

    fn delegated(&self, hash: ScramHash, token_id: &str) -> Option<Delegated> {
        self.rules.credentials.delegated(hash, token_id)
    }

    fn tokens(&self) -> Option<&TokenRules> {
        self.tokens.as_deref()
    }

    fn secret(&self) -> &[u8] {
        &self.rules.secret
    }
}
