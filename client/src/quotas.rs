//! Describes and alters client quotas. `ottla_security::quota` decides which one applies to a client.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use crate::error::ClientError;
use crate::text;
use crate::transport::{Route, Transport};

/// An entity type such as `user`, and a name. No name means the default entity.
pub type EntityPart = (String, Option<String>);

/// The quotas of one entity, by key.
#[derive(Clone, Debug)]
pub struct EntityQuotas {
    pub entity: Vec<EntityPart>,
    pub values: Vec<(String, f64)>,
}

pub async fn describe<T: Transport>(client: &T) -> Result<Vec<EntityQuotas>, T::Error> {
    let response = client.send(Route::Any, |_| DescribeClientQuotasRequest::default()).await?;
    ClientError::check("quotas", response.error_code, response.error_message.as_deref())?;
    let entries = response.entries.into_iter().flatten().map(|entry| {
        let entity = entry.entity.iter().map(|part| {
            (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned))
        });
        let values = entry.values.iter().map(|quota| (quota.key.to_string(), quota.value));
        EntityQuotas { entity: entity.collect(), values: values.collect() }
    });
    Ok(entries.collect())
}

/// Sets quotas by key. `None` removes one.
pub async fn alter<T: Transport>(
    client: &T,
    entity: &[EntityPart],
    changes: &[(&str, Option<f64>)],
) -> Result<(), T::Error> {
    let build = |_| {
        let entity = entity.iter().map(|(kind, name)| {
            let name = name.as_deref().map(text);
            EntityData::default().with_entity_type(text(kind)).with_entity_name(name)
        });
        let changes = changes.iter().map(|(key, limit)| {
            let change = OpData::default().with_key(text(key)).with_remove(limit.is_none());
            change.with_value(limit.unwrap_or_default())
        });
        let entry = EntryData::default().with_entity(entity.collect()).with_ops(changes.collect());
        AlterClientQuotasRequest::default().with_entries(vec![entry])
    };
    for result in client.send(Route::Any, build).await?.entries {
        ClientError::check("quota", result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}
