//! Alters and filters client quotas (KIP-546).
//!
//! [`AlterClientQuotas`] follows Kafka's `ClientQuotaControlManager`, and [`QuotaFilter`] selects entities.
//! Quota accounting is elsewhere.
//! Invariant: all keys of an entity change, or none.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ottla_security::quota::{EntityKind, EntityName, QuotaEntity, QuotaKind, QuotaValue, Quotas};

use super::decide::{Command, DecideContext, Decision, Validation};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::record::MetadataRecord;

/// Sets and removes quotas.
#[derive(Clone, Debug, PartialEq)]
pub struct AlterClientQuotas {
    pub alterations: Vec<QuotaAlteration>,
    pub validation: Validation,
}

/// The changes of one entity.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaAlteration {
    /// Entity types and names from the request. `None` names the default entity.
    pub entity: Vec<(String, Option<String>)>,
    /// `None` removes the key.
    pub changes: Vec<(String, Option<f64>)>,
}

/// Results in the order of the request, each entity once.
pub type AlterClientQuotasReply = Vec<(Vec<(String, Option<String>)>, Result<(), ControllerError>)>;

impl Command for AlterClientQuotas {
    type Reply = AlterClientQuotasReply;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<AlterClientQuotasReply> {
        let quotas = image.security().quotas();
        let mut records = Vec::new();
        let mut reply = AlterClientQuotasReply::new();
        for alteration in self.alterations {
            let known = reply.iter().position(|(entity, _)| *entity == alteration.entity);
            let keys: BTreeSet<&String> = alteration.changes.iter().map(|(key, _)| key).collect();
            if known.is_some() || keys.len() < alteration.changes.len() {
                let text = format_entity(&alteration.entity);
                let duplicate = invalid(format!("Ignoring duplicate entity {text}"));
                match known {
                    Some(at) => reply[at].1 = duplicate,
                    None => reply.push((alteration.entity, duplicate)),
                }
                continue;
            }
            let decided = decide_entity(quotas, &alteration);
            let result = decided.map(|changes| records.extend(changes));
            reply.push((alteration.entity, result));
        }
        Decision { records, reply }.validated(self.validation)
    }
}

fn invalid<T>(message: impl Into<String>) -> Result<T, ControllerError> {
    Err(ControllerError::InvalidRequest(message.into()))
}

fn format_entity(entity: &[(String, Option<String>)]) -> String {
    let parts: Vec<String> = entity
        .iter()
        .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("null")))
        .collect();
    format!("ClientQuotaEntity(entries={{{}}})", parts.join(", "))
}

fn decide_entity(
    quotas: &Quotas,
    alteration: &QuotaAlteration,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let entity = check_entity(&alteration.entity)?;
    let none = BTreeMap::new();
    let current = quotas.get(&entity).unwrap_or(&none);
    let mut records = Vec::new();
    for (key, value) in &alteration.changes {
        if let Some(value) = value {
            check_value(&entity, key, *value)?;
        }
        let value = value.map(QuotaValue);
        if current.get(key) != value.as_ref() {
            let (entity, key) = (entity.clone(), key.clone());
            records.push(MetadataRecord::ClientQuota { entity, key, value });
        }
    }
    Ok(records)
}

fn check_entity(parts: &[(String, Option<String>)]) -> Result<QuotaEntity, ControllerError> {
    let mut entity = QuotaEntity::default();
    for (kind, name) in parts {
        let Some(known) = EntityKind::from_name(kind) else {
            return invalid(format!("Unhandled client quota entity type: {kind}"));
        };
        if entity.part(known).is_some() {
            return invalid(format!("Invalid client quota entity, duplicate entity entry {kind}"));
        }
        if name.as_deref() == Some("") {
            return invalid(format!("Empty {kind} not supported"));
        }
        entity.set(known, EntityName::from_wire(name.clone()));
    }
    match (&entity.ip, entity.user.is_some() || entity.client_id.is_some()) {
        (None, false) => invalid("Invalid empty client quota entity"),
        (Some(_), true) => invalid(
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId",
        ),
        // Kafka also resolves host names. Here no decision depends on an external service.
        (Some(EntityName::Named(ip)), false) if ip.parse::<IpAddr>().is_err() => {
            invalid(format!("{ip} is not a valid IP or resolvable host."))
        }
        _ => Ok(entity),
    }
}

fn check_value(entity: &QuotaEntity, key: &str, value: f64) -> Result<(), ControllerError> {
    let kind = QuotaKind::ALL.into_iter().find(|kind| kind.key() == key);
    let is_for_addresses = entity.ip.is_some();
    let Some(kind) = kind.filter(|kind| (*kind == QuotaKind::Connection) == is_for_addresses)
    else {
        return invalid(format!("Invalid configuration key {key}"));
    };
    // NaN is not greater than 0 either.
    if value.is_nan() || value <= 0.0 {
        return invalid(format!("Quota {key} must be greater than 0"));
    }
    let (max, name) = match kind {
        QuotaKind::Request | QuotaKind::ControllerMutation => return Ok(()),
        QuotaKind::Connection => (f64::from(i32::MAX), "an INT"),
        QuotaKind::Produce | QuotaKind::Fetch => (i64::MAX as f64, "a LONG"),
    };
    if value > max {
        return invalid(format!("Proposed value for {key} is too large for {name}."));
    }
    if value % 1.0 > 1e-6 {
        return invalid(format!("{key} cannot be a fractional value."));
    }
    Ok(())
}

/// How a filter matches one component of an entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    Is(EntityName),
    /// The entity has this component, with any name.
    Any,
}

/// The filter of a DescribeClientQuotas request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaFilter {
    pub parts: Vec<(EntityKind, QuotaMatch)>,
    /// Matches only entities without other components.
    pub strict: bool,
}

impl QuotaFilter {
    #[must_use]
    pub fn matches(&self, entity: &QuotaEntity) -> bool {
        let is_met = |(kind, wanted): &(EntityKind, QuotaMatch)| match (entity.part(*kind), wanted)
        {
            (Some(name), QuotaMatch::Is(wanted)) => name == wanted,
            (found, QuotaMatch::Any) => found.is_some(),
            (None, QuotaMatch::Is(_)) => false,
        };
        (!self.strict || entity.parts().count() == self.parts.len())
            && self.parts.iter().all(is_met)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;

    use super::super::testing::{Cluster, code_and_message};
    use super::*;

    fn alteration(
        entity: &[(&str, Option<&str>)],
        changes: &[(&str, Option<f64>)],
    ) -> QuotaAlteration {
        let entity = entity.iter().map(|(k, name)| ((*k).to_owned(), name.map(str::to_owned)));
        let changes = changes.iter().map(|(key, value)| ((*key).to_owned(), *value));
        QuotaAlteration { entity: entity.collect(), changes: changes.collect() }
    }

    fn run(cluster: &mut Cluster, alterations: Vec<QuotaAlteration>) -> Vec<(ErrorCode, String)> {
        let validation = Validation::AndApply;
        let reply = cluster.run(AlterClientQuotas { alterations, validation });
        reply.into_iter().map(|(_, result)| code_and_message(result)).collect()
    }

    #[test]
    fn quotas_are_set_changed_and_removed() {
        let mut cluster = Cluster::new(1);
        let ann = [("user", Some("ann")), ("client-id", None)];
        let set = alteration(&ann, &[("producer_byte_rate", Some(1024.0))]);
        run(&mut cluster, vec![set.clone()]);
        assert_eq!(cluster.delta.records, 1);
        run(&mut cluster, vec![set]);
        assert_eq!(cluster.delta.records, 0, "an unchanged quota writes no record");
        cluster.check_replay();
        let (entity, keys) = cluster.image.security().quotas().first_key_value().unwrap();
        assert_eq!(entity.user, Some(EntityName::Named("ann".to_owned())));
        assert_eq!(keys["producer_byte_rate"], QuotaValue(1024.0));
        let gone = [("producer_byte_rate", None), ("consumer_byte_rate", None)];
        run(&mut cluster, vec![alteration(&ann, &gone)]);
        assert!(cluster.image.security().quotas().is_empty());
        cluster.check_replay();
    }

    #[test]
    fn rejections_match_kafka() {
        let mut cluster = Cluster::new(1);
        let (ann, rate) = ([("user", Some("ann"))], "producer_byte_rate");
        let ip = [("ip", Some("10.0.0.1"))];
        for (entity, changes, message) in [
            (&[][..], &[][..], "Invalid empty client quota entity"),
            (&[("group", Some("x"))], &[], "Unhandled client quota entity type: group"),
            (&[("user", Some(""))], &[], "Empty user not supported"),
            (&[("ip", Some("x"))], &[], "x is not a valid IP or resolvable host."),
            (&ann, &[("nope", Some(1.0))], "Invalid configuration key nope"),
            (&ip, &[(rate, Some(1.0))], "Invalid configuration key producer_byte_rate"),
            (&ann, &[(rate, Some(0.0))], "Quota producer_byte_rate must be greater than 0"),
            (&ann, &[(rate, Some(1.5))], "producer_byte_rate cannot be a fractional value."),
            (
                &ip,
                &[("connection_creation_rate", Some(3e9))],
                "Proposed value for connection_creation_rate is too large for an INT.",
            ),
        ] {
            let results = run(&mut cluster, vec![alteration(entity, changes)]);
            assert_eq!(results, [(ErrorCode::InvalidRequest, message.to_owned())]);
        }
        let duplicate = vec![alteration(&ann, &[(rate, Some(1.0))]), alteration(&ann, &[])];
        let message = "Ignoring duplicate entity ClientQuotaEntity(entries={user=ann})".to_owned();
        assert_eq!(run(&mut cluster, duplicate), [(ErrorCode::InvalidRequest, message)]);
    }

    #[test]
    fn filters_match_entities_by_their_components() {
        let named = |name: &str| Some(EntityName::Named(name.to_owned()));
        let ann = QuotaEntity { user: named("ann"), ..QuotaEntity::default() };
        let both = QuotaEntity { client_id: Some(EntityName::Default), ..ann.clone() };
        let user = (EntityKind::User, QuotaMatch::Is(EntityName::Named("ann".to_owned())));
        for (parts, strict, taken) in [
            (vec![], false, (true, true)),
            (vec![user.clone()], false, (true, true)),
            (vec![user.clone()], true, (true, false)),
            (vec![(EntityKind::ClientId, QuotaMatch::Any)], false, (false, true)),
            (
                vec![user, (EntityKind::ClientId, QuotaMatch::Is(EntityName::Default))],
                true,
                (false, true),
            ),
            (vec![(EntityKind::User, QuotaMatch::Is(EntityName::Default))], false, (false, false)),
        ] {
            let filter = QuotaFilter { parts, strict };
            assert_eq!((filter.matches(&ann), filter.matches(&both)), taken, "{filter:?}");
        }
    }
}
