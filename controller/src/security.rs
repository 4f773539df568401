//! [`SecurityImage`]: the ACLs, credentials, quotas and delegation tokens in the metadata image.
//!
//! It applies and produces their records, and does not authorize requests.
//! Invariants: a clone costs four reference counts. A reader that caches derived data can detect a change of
//! a part by comparing pointers.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_security::acl::AclSet;
use ottla_security::quota::{QuotaEntity, QuotaValue, Quotas};
use ottla_security::sasl::scram::{ScramCredential, ScramHash};

use super::error::ApplyError;
use super::record::{DelegationToken, MetadataRecord};

type Credentials = BTreeMap<String, BTreeMap<ScramHash, ScramCredential>>;

/// ACLs, credentials, quotas and delegation tokens.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct SecurityImage {
    acls: Arc<AclSet>,
    credentials: Arc<Credentials>,
    quotas: Arc<Quotas>,
    tokens: Arc<BTreeMap<String, DelegationToken>>,
}

impl SecurityImage {
    #[must_use]
    pub const fn acls(&self) -> &Arc<AclSet> {
        &self.acls
    }

    #[must_use]
    pub const fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// Delegation tokens by id, including expired ones that are not removed yet.
    #[must_use]
    pub const fn tokens(&self) -> &Arc<BTreeMap<String, DelegationToken>> {
        &self.tokens
    }

    /// A user's stored SCRAM credential.
    #[must_use]
    pub fn credential(&self, user: &str, mechanism: ScramHash) -> Option<&ScramCredential> {
        self.credentials.get(user)?.get(&mechanism)
    }

    /// The users with their mechanisms and iteration counts.
    pub fn credentials(&self) -> impl Iterator<Item = (&str, Vec<(ScramHash, i32)>)> {
        self.credentials.iter().map(|(user, credentials)| {
            let known = credentials
                .iter()
                .map(|(mechanism, credential)| (*mechanism, credential.iterations));
            (user.as_str(), known.collect())
        })
    }

    /// The approximate number of records in a snapshot.
    pub(super) fn len(&self) -> usize {
        self.acls.len() + self.credentials.len() + self.quotas.len() + self.tokens.len()
    }

    /// Applies a security record, and ignores all others.
    pub(super) fn apply(&mut self, record: &MetadataRecord) -> Result<(), ApplyError> {
        match record {
            MetadataRecord::Acl(acl) => {
                Arc::make_mut(&mut self.acls).insert(acl.clone());
            }
            MetadataRecord::AclRemoved(acl) => {
                if !self.acls.contains(acl) {
                    return Err(ApplyError::NothingToRemove("an ACL"));
                }
                Arc::make_mut(&mut self.acls).remove(acl);
            }
            MetadataRecord::ScramCredential { user, mechanism, credential } => {
                let mechanisms =
                    Arc::make_mut(&mut self.credentials).entry(user.clone()).or_default();
                mechanisms.insert(*mechanism, credential.clone());
            }
            MetadataRecord::ScramCredentialRemoved { user, mechanism } => {
                if self.credential(user, *mechanism).is_none() {
                    return Err(ApplyError::NothingToRemove("a credential"));
                }
                remove(Arc::make_mut(&mut self.credentials), user, mechanism);
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                self.apply_quota(entity, key, *value);
            }
            MetadataRecord::DelegationToken(token) => {
                Arc::make_mut(&mut self.tokens).insert(token.token_id.clone(), token.clone());
            }
            MetadataRecord::DelegationTokenRemoved { token_id } => {
                if !self.tokens.contains_key(token_id) {
                    return Err(ApplyError::NothingToRemove("a delegation token"));
                }
                Arc::make_mut(&mut self.tokens).remove(token_id);
            }
            _ => {}
        }
        Ok(())
    }

    fn apply_quota(&mut self, entity: &QuotaEntity, key: &str, value: Option<QuotaValue>) {
        let quotas = Arc::make_mut(&mut self.quotas);
        match value {
            Some(value) => {
                quotas.entry(entity.clone()).or_default().insert(key.to_owned(), value);
            }
            None => remove(quotas, entity, key),
        }
    }

    /// The records that rebuild this image from an empty one.
    pub(super) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let acls = self.acls.iter().map(|acl| MetadataRecord::Acl(acl.clone()));
        let credentials = self.credentials.iter().flat_map(|(user, entries)| {
            entries.iter().map(|(mechanism, credential)| MetadataRecord::ScramCredential {
                user: user.clone(),
                mechanism: *mechanism,
                credential: credential.clone(),
            })
        });
        let quotas = self.quotas.iter().flat_map(|(entity, entries)| {
            entries.iter().map(|(key, value)| MetadataRecord::ClientQuota {
                entity: entity.clone(),
                key: key.clone(),
                value: Some(*value),
            })
        });
        let tokens = self.tokens.values().cloned().map(MetadataRecord::DelegationToken);
        acls.chain(credentials).chain(quotas).chain(tokens)
    }
}

/// Removes an entry from an inner map, and the inner map once it is empty.
fn remove<K, Q, L, M, V>(map: &mut BTreeMap<K, BTreeMap<L, V>>, outer: &Q, inner: &M)
where
    K: std::borrow::Borrow<Q> + Ord,
    L: std::borrow::Borrow<M> + Ord,
    Q: Ord + ?Sized,
    M: Ord + ?Sized,
{
    let Some(entries) = map.get_mut(outer) else { return };
    entries.remove(inner);
    if entries.is_empty() {
        map.remove(outer);
    }
}
