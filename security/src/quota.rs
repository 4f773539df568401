//! Client quota entities, and the lookup of the quota that applies to a connection.
//!
//! Defines [`QuotaEntity`] and the precedence of entities, like Kafka's `DefaultQuotaCallback`. Rates are
//! computed in [`rate`]. This module does not persist quotas or throttle clients.
//! Invariants: the most specific entity that sets a quota wins. Clients that match a named entity share its
//! rate, while a default gives each name a separate rate.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::address;

pub mod rate;
pub mod tracker;

/// Every quota of a cluster.
pub type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, QuotaValue>>;

/// One component of a quota entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntityName {
    /// Applies to every name that has no quota of its own.
    Default,
    Named(String),
}

impl EntityName {
    /// Converts from the wire form, in which null means the default.
    #[must_use]
    pub fn from_wire(name: Option<String>) -> Self {
        name.map_or(Self::Default, Self::Named)
    }

    #[must_use]
    pub fn as_named(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

/// The target of a quota: a user, a client id, both, or an IP address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuotaEntity {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<EntityName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<EntityName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<EntityName>,
}

/// The type of an entity component, as Kafka names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityKind {
    User,
    ClientId,
    Ip,
}

impl EntityKind {
    pub const ALL: [Self; 3] = [Self::User, Self::ClientId, Self::Ip];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

impl QuotaEntity {
    #[must_use]
    pub fn part(&self, kind: EntityKind) -> Option<&EntityName> {
        match kind {
            EntityKind::User => self.user.as_ref(),
            EntityKind::ClientId => self.client_id.as_ref(),
            EntityKind::Ip => self.ip.as_ref(),
        }
    }

    pub fn set(&mut self, kind: EntityKind, name: EntityName) {
        *match kind {
            EntityKind::User => &mut self.user,
            EntityKind::ClientId => &mut self.client_id,
            EntityKind::Ip => &mut self.ip,
        } = Some(name);
    }

    /// The components that are set.
    pub fn parts(&self) -> impl Iterator<Item = (EntityKind, &EntityName)> {
        EntityKind::ALL.into_iter().filter_map(|kind| Some((kind, self.part(kind)?)))
    }
}

/// Matches the format in Kafka's messages.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientQuotaEntity(entries={")?;
        for (at, (kind, name)) in self.parts().enumerate() {
            let separator = if at == 0 { "" } else { ", " };
            write!(f, "{separator}{}={}", kind.name(), name.as_named().unwrap_or("null"))?;
        }
        f.write_str("})")
    }
}

/// A limit: a percentage, or bytes, mutations or connections per second.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for QuotaValue {}

impl From<QuotaValue> for String {
    fn from(value: QuotaValue) -> Self {
        value.0.to_string()
    }
}

impl TryFrom<String> for QuotaValue {
    type Error = std::num::ParseFloatError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

/// The resource that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKind {
    Produce,
    Fetch,
    /// Request processing time, as a percentage of one CPU.
    Request,
    ControllerMutation,
    /// New connections per IP address.
    Connection,
}

impl QuotaKind {
    pub const ALL: [Self; 5] =
        [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation, Self::Connection];

    /// The config key of this quota.
    #[must_use]
    pub const fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }
}

/// The quota that applies to a connection: the limit, and which clients share it.
#[derive(Clone, Debug, PartialEq)]
pub struct ResolvedQuota {
    pub limit: f64,
    /// `user` and `client_id` are each set only if the rate is tracked by them.
    pub user: Option<String>,
    pub client_id: Option<String>,
    /// The entity that sets the quota.
    pub entity: QuotaEntity,
}

/// Finds the quota for a user and client id. Returns `None` if they are unlimited.
#[must_use]
pub fn resolve(
    quotas: &Quotas,
    kind: QuotaKind,
    user: &str,
    client_id: &str,
) -> Option<ResolvedQuota> {
    let named = |name: &str| Some(EntityName::Named(name.to_owned()));
    let default = || Some(EntityName::Default);
    let order = [
        (named(user), named(client_id)),
        (named(user), default()),
        (named(user), None),
        (default(), named(client_id)),
        (default(), default()),
        (default(), None),
        (None, named(client_id)),
        (None, default()),
    ];
    order.into_iter().find_map(|(user_part, client_part)| {
        let entity = QuotaEntity { user: user_part, client_id: client_part, ip: None };
        let limit = quotas.get(&entity)?.get(kind.key())?.0;
        Some(ResolvedQuota {
            limit,
            user: entity.user.as_ref().map(|_| user.to_owned()),
            client_id: entity.client_id.as_ref().map(|_| client_id.to_owned()),
            entity,
        })
    })
}

/// How many connections an address may open in a second.
#[must_use]
pub fn resolve_address(quotas: &Quotas, ip: &str) -> Option<f64> {
    let limit =
        |limits: &BTreeMap<String, QuotaValue>| Some(limits.get(QuotaKind::Connection.key())?.0);
    let named = |name| quotas.get(&QuotaEntity { ip: Some(name), ..QuotaEntity::default() });
    let exact = named(EntityName::Named(ip.to_owned())).and_then(limit);
    exact.or_else(|| equivalent_ipv6_quotas(quotas, ip).find_map(limit)).or_else(|| {
        let default = named(EntityName::Default)?;
        limit(default)
    })
}

/// The quotas set for the same IPv6 address in any notation. Kafka's tools write addresses uncompressed.
fn equivalent_ipv6_quotas<'a>(
    quotas: &'a Quotas,
    ip: &str,
) -> impl Iterator<Item = &'a BTreeMap<String, QuotaValue>> {
    let wanted = address::parse(ip).filter(IpAddr::is_ipv6);
    let all = wanted.into_iter().flat_map(move |wanted| {
        quotas.iter().filter(move |(entity, _)| {
            let name = entity.ip.as_ref().and_then(EntityName::as_named);
            name.and_then(address::parse) == Some(wanted)
        })
    });
    all.map(|(_, limits)| limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity(user: Option<&str>, client: Option<&str>) -> QuotaEntity {
        let part = |name: &str| match name {
            "<default>" => EntityName::Default,
            name => EntityName::Named(name.to_owned()),
        };
        QuotaEntity { user: user.map(part), client_id: client.map(part), ip: None }
    }

    /// The entities are listed in the order of precedence of KIP-55 and KIP-599.
    #[test]
    fn the_most_specific_entity_wins() {
        let order = [
            entity(Some("ann"), Some("app")),
            entity(Some("ann"), Some("<default>")),
            entity(Some("ann"), None),
            entity(Some("<default>"), Some("app")),
            entity(Some("<default>"), Some("<default>")),
            entity(Some("<default>"), None),
            entity(None, Some("app")),
            entity(None, Some("<default>")),
        ];
        let key = QuotaKind::Produce.key().to_owned();
        let mut quotas = Quotas::new();
        for (limit, entity) in (1..).zip(order.iter().rev()) {
            let limit = f64::from(limit);
            quotas.insert(entity.clone(), [(key.clone(), QuotaValue(limit))].into());
            let share = resolve(&quotas, QuotaKind::Produce, "ann", "app").unwrap();
            assert_eq!((share.limit, &share.entity), (limit, entity));
            assert_eq!(share.user.is_some(), entity.user.is_some());
        }
        assert_eq!(resolve(&quotas, QuotaKind::Fetch, "ann", "app"), None);
        let other = resolve(&quotas, QuotaKind::Produce, "bob", "x").unwrap();
        assert_eq!((other.user.as_deref(), other.client_id.as_deref()), (Some("bob"), Some("x")));
    }

    #[test]
    fn addresses_have_quotas_of_their_own() {
        let limits = |limit| [(QuotaKind::Connection.key().to_owned(), QuotaValue(limit))].into();
        let ip = |name| QuotaEntity { ip: Some(name), ..QuotaEntity::default() };
        let mut quotas = Quotas::new();
        assert_eq!(resolve_address(&quotas, "::1"), None);
        quotas.insert(ip(EntityName::Default), limits(5.0));
        quotas.insert(ip(EntityName::Named("::1".to_owned())), limits(7.0));
        assert_eq!(resolve_address(&quotas, "::1"), Some(7.0));
        assert_eq!(resolve_address(&quotas, "::2"), Some(5.0));
        quotas.insert(ip(EntityName::Named("0:0:0:0:0:0:0:2".to_owned())), limits(9.0));
        assert_eq!(resolve_address(&quotas, "::2"), Some(9.0), "as Java writes it");
    }

    #[test]
    fn values_and_entities_round_trip_through_json() {
        for value in [0.1, 1_048_576.0, 1e300, f64::INFINITY, 1.0 / 3.0] {
            let text = serde_json::to_string(&QuotaValue(value)).unwrap();
            assert_eq!(serde_json::from_str::<QuotaValue>(&text).unwrap(), QuotaValue(value));
        }
        let entity = entity(Some("ann"), Some("<default>"));
        let text = serde_json::to_string(&entity).unwrap();
        assert_eq!(text, r#"{"user":{"named":"ann"},"client_id":"default"}"#);
        assert_eq!(serde_json::from_str::<QuotaEntity>(&text).unwrap(), entity);
        assert_eq!(entity.to_string(), "ClientQuotaEntity(entries={user=ann, client-id=null})");
    }
}
