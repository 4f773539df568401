//! Derives and caches the SCRAM credentials of delegation tokens.
//!
//! A credential is derived from the token id and the brokers' secret key. This module does not create tokens
//! or decide their lifetime.
//! Invariant: the expensive derivation runs once per token and mechanism.

use std::collections::BTreeMap;

use ottla_config::security::DelegationConfig;
use ottla_coordinator::metadata::DelegationToken;
use ottla_security::delegation::TokenKey;
use ottla_security::sasl::TokenCredential;
use ottla_security::sasl::scram::{ScramCredential, ScramHash};
use parking_lot::Mutex;

#[derive(Debug)]
pub(super) struct TokenCredentials {
    key: TokenKey,
    cache: Mutex<BTreeMap<(String, ScramHash), ScramCredential>>,
}

impl TokenCredentials {
    pub(super) fn new(config: &DelegationConfig) -> Self {
        Self { key: TokenKey::new(config.secret_key.expose()), cache: Mutex::default() }
    }

    /// The owner, expiry and credential of a token, if it is in `tokens`.
    pub(super) fn find(
        &self,
        tokens: &BTreeMap<String, DelegationToken>,
        hash: ScramHash,
        token_id: &str,
    ) -> Option<TokenCredential> {
        let token = tokens.get(token_id)?;
        let cache_key = (token_id.to_owned(), hash);
        let cached = self.cache.lock().get(&cache_key).cloned();
        let credential = cached.unwrap_or_else(|| {
            // This takes thousands of hashes, so it runs without the lock.
            let credential = self.key.credential(hash, token_id);
            let mut cache = self.cache.lock();
            cache.retain(|(id, _), _| tokens.contains_key(id));
            cache.insert(cache_key, credential.clone());
            credential
        });
        let (owner, expires_ms) = (token.owner.name.clone(), token.expiration_timestamp.get());
        Some(TokenCredential { owner, expires_ms, credential })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_config::Secret;
    use ottla_protocol::model::Timestamp;
    use ottla_security::Principal;

    use super::*;

    #[test]
    fn a_credential_is_cached_as_long_as_its_token_exists() {
        let (lifetime_max, renewal, check_interval) = (Duration::MAX, Duration::MAX, Duration::MAX);
        let secret_key = Secret::new("geheim");
        let config = DelegationConfig { secret_key, lifetime_max, renewal, check_interval };
        let accounts = TokenCredentials::new(&config);
        let tokens = |ids: &[&str]| -> BTreeMap<String, DelegationToken> {
            let token = |id: &&str| DelegationToken {
                token_id: (*id).to_owned(),
                owner: Principal::user("ann"),
                requester: Principal::user("bob"),
                renewers: Vec::new(),
                issue_timestamp: Timestamp(0),
                max_timestamp: Timestamp(9),
                expiration_timestamp: Timestamp(5),
            };
            ids.iter().map(|id| ((*id).to_owned(), token(id))).collect()
        };
        let (both, last) = (tokens(&["a", "b"]), tokens(&["b"]));
        let first = accounts.find(&both, ScramHash::Sha256, "a").unwrap();
        assert_eq!((first.owner.as_str(), first.expires_ms), ("ann", 5));
        assert!(accounts.find(&both, ScramHash::Sha256, "a") == Some(first));
        assert_eq!(accounts.find(&both, ScramHash::Sha256, "c"), None);
        assert_eq!(accounts.cache.lock().len(), 1);
        assert_eq!(accounts.find(&last, ScramHash::Sha256, "a"), None, "the token was removed");
        accounts.find(&last, ScramHash::Sha512, "b").unwrap();
        let kept: Vec<_> = accounts.cache.lock().keys().cloned().collect();
        assert_eq!(kept, [("b".to_owned(), ScramHash::Sha512)]);
    }
}
