//! Finds or registers a request's schemas as its user, and encodes data as Confluent's serializers do.

use std::sync::Arc;

use ottla_registry::DEFAULT_CONTEXT;
use ottla_schema::wire::{self, FIRST_MESSAGE, SchemaId};
use ottla_schema::{Format, Json, Schema, Strictness};
use ottla_user_client::decoder::Part;
use ottla_user_client::registry::{self, RegistryFailure, SchemaRegistry, escape};
use ottla_user_client::schema_loader::authorize_and_parse;
use serde::Deserialize;
use serde_json::json;

use super::input::{Input, SchemaChoice, SchemaVersion, Source, Subject, missing_schema_code};
use crate::body::BODY_BYTES_MAX;
use crate::error::{Code, RestError};
use crate::kafka::{Kafka, compute};
use crate::media_type::DataFormat;

/// Encoding with a schema takes about this many times as long as copying JSON.
pub(super) const WORK_PER_BYTE: usize = 8;
/// The most memory for the parsed form of one byte of JSON.
const TREE_BYTES_PER_BYTE: usize = 24;
/// Avro fills in the defaults of missing fields, so data can grow.
const ENCODED_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;

#[derive(Debug)]
pub(super) struct LoadedSchema {
    pub(super) part: Part,
    pub(super) subject: String,
    pub(super) version: i32,
    pub(super) id: i32,
    pub(super) schema: Arc<Schema>,
}

#[derive(Deserialize)]
struct Registered {
    id: i32,
}

/// The schemas in the order of [`Input::schemas`].
pub(super) async fn load_all(
    kafka: Kafka<'_>,
    topic: &str,
    input: &Input<'_>,
) -> Result<Vec<LoadedSchema>, RestError> {
    let mut loaded = Vec::new();
    for (index, choice) in input.schemas.iter().enumerate() {
        let loading = async {
            let Some(registry) = kafka.session.registry() else {
                let message = "the cluster has no schema registry: send JSON or binary data, or set \
                               ottla.schema.registry.listener";
                return Err(RestError::new(missing_schema_code(choice.part), message));
            };
            load(&*registry, topic, choice).await
        };
        let result = kafka.clock.timeout(kafka.time_left(), loading).await;
        let result = result
            .unwrap_or_else(|| Err(RestError::unavailable("the schema registry does not respond")));
        loaded
            .push(result.map_err(|error| {
                error.at(choice.part.name()).in_record(first_use(input, index))
            })?);
    }
    Ok(loaded)
}

fn first_use(input: &Input<'_>, schema: usize) -> usize {
    let position = input.records.iter().position(|record| {
        let mut payloads = record.key.iter().chain(&record.value);
        payloads.any(|payload| matches!(payload.source, Source::Schema(own, _) if own == schema))
    });
    position.unwrap_or(0)
}

async fn load(
    registry: &dyn SchemaRegistry,
    topic: &str,
    choice: &SchemaChoice,
) -> Result<LoadedSchema, RestError> {
    let part = choice.part;
    let failed = |failure| to_error(part, failure);
    let subject = match &choice.subject {
        Subject::Named(name) => name.clone(),
        Subject::TopicName => format!("{topic}-{}", part.name()),
        Subject::RecordName => record_name(registry, choice).await?,
        Subject::TopicRecordName => format!("{topic}-{}", record_name(registry, choice).await?),
    };
    let by_version = async |number| {
        let (found, schema) = registry::load_version(registry, &subject, number).await?;
        Ok(LoadedSchema {
            part,
            subject: found.subject,
            version: found.version,
            id: found.id,
            schema,
        })
    };
    let loaded = match &choice.version {
        SchemaVersion::Latest if choice.format.is_none() => {
            by_version(None).await.map_err(|failure: RegistryFailure| {
                let hint = if failure.status == 404 {
                    " Data without a schema needs a type, such as JSON."
                } else {
                    ""
                };
                RegistryFailure { message: failure.message + hint, ..failure }
            })
        }
        SchemaVersion::Latest => by_version(None).await,
        SchemaVersion::Number(number) => by_version(Some(*number)).await,
        SchemaVersion::Id(id) => by_id(registry, part, &subject, *id).await,
        SchemaVersion::Text(text) => {
            let id = register(registry, &subject, choice.format.unwrap_or_default(), text).await;
            by_id(registry, part, &subject, id.map_err(failed)?).await
        }
    };
    let loaded = loaded.map_err(failed)?;
    let found = loaded.schema.format();
    if choice.format.is_some_and(|wanted| wanted != found) {
        let message =
            format!("schema {} has the type {}", loaded.id, DataFormat::Schema(found).name());
        return Err(RestError::new(Code::INVALID_SCHEMA, message));
    }
    Ok(loaded)
}

/// Looks the schema up first, which needs neither the registry's leader nor the permission to write.
async fn register(
    registry: &dyn SchemaRegistry,
    subject: &str,
    format: Format,
    text: &str,
) -> Result<i32, RegistryFailure> {
    let target = format!("/subjects/{}", escape(subject));
    let body = json!({ "schemaType": format.name(), "schema": text });
    let found = match registry::call::<Registered>(registry, "POST", &target, Some(&body)).await {
        Err(RegistryFailure { status: 404, .. }) => {
            registry::call(registry, "POST", &format!("{target}/versions"), Some(&body)).await
        }
        found => found,
    };
    Ok(found?.id)
}

async fn by_id(
    registry: &dyn SchemaRegistry,
    part: Part,
    subject: &str,
    id: i32,
) -> Result<LoadedSchema, RegistryFailure> {
    let mut state = registry.state();
    if state.schema_in_subject(subject, SchemaId::Number(id)).is_none() {
        state = registry
            .current_state()
            .await
            .map_err(|message| RegistryFailure { status: 503, message })?;
    }
    let Some(schema) = state.schema_in_subject(subject, SchemaId::Number(id)) else {
        // A user who may not read the subject does not learn what it has.
        registry::read::<serde_json::Value>(
            registry,
            &format!("/subjects/{}/versions", escape(subject)),
        )
        .await?;
        return Err(RegistryFailure {
            status: 404,
            message: format!("subject {subject} has no schema with id {id}"),
        });
    };
    let (link, schema) = authorize_and_parse(registry, schema, subject).await?;
    Ok(LoadedSchema { part, subject: subject.to_owned(), version: link.version, id, schema })
}

async fn record_name(
    registry: &dyn SchemaRegistry,
    choice: &SchemaChoice,
) -> Result<String, RestError> {
    let invalid = |message: String| RestError::new(Code::INVALID_SCHEMA, message);
    let schema = match (&choice.version, choice.format) {
        (SchemaVersion::Text(text), Some(format)) => {
            let parse = || Schema::parse(format, text, &[], Strictness::Stored);
            Arc::new(
                compute(text.len() * WORK_PER_BYTE, parse)
                    .await
                    .map_err(|error| invalid(error.to_string()))?,
            )
        }
        (SchemaVersion::Id(id), _) => {
            let state = registry.current_state().await.map_err(RestError::unavailable)?;
            let found = state.schema(DEFAULT_CONTEXT, SchemaId::Number(*id));
            let Some((schema, subject)) =
                found.and_then(|schema| Some((schema, schema.subjects().next()?)))
            else {
                return Err(RestError::new(
                    missing_schema_code(choice.part),
                    format!("there is no schema with id {id}"),
                ));
            };
            authorize_and_parse(registry, schema, subject)
                .await
                .map_err(|failure| to_error(choice.part, failure))?
                .1
        }
        _ => {
            return Err(RestError::invalid(
                "this subject_name_strategy needs a schema or a schema_id",
            ));
        }
    };
    schema
        .record_name(FIRST_MESSAGE)
        .ok_or_else(|| invalid("the schema has no name for a subject".to_owned()))
}

fn to_error(part: Part, RegistryFailure { status, message }: RegistryFailure) -> RestError {
    let code = match status {
        401 | 403 => Code::DENIED,
        404 => missing_schema_code(part),
        413 => Code::TOO_LARGE,
        408 | 429 | 500.. => Code::UNAVAILABLE,
        _ => Code::INVALID_SCHEMA,
    };
    RestError::new(code, message)
}

/// Encodes every key and value that has a schema. `reserve` gets the memory that this needs beyond the
/// estimate for plain data.
pub(super) fn encode(
    input: &mut Input<'_>,
    schemas: &[LoadedSchema],
    reserve: &mut dyn FnMut(usize) -> Result<(), RestError>,
) -> Result<(), RestError> {
    let Input { records, bytes, .. } = input;
    let estimate = bytes.capacity();
    let mut reserved = 0;
    for (index, record) in records.iter_mut().enumerate() {
        for payload in record.key.iter_mut().chain(&mut record.value) {
            let Source::Schema(schema, data) = payload.source else { continue };
            let needed =
                data.get().len() * TREE_BYTES_PER_BYTE + 3 * bytes.len().saturating_sub(estimate);
            if needed > reserved {
                reserved = needed.next_multiple_of(4_096);
                reserve(reserved)?;
            }
            let loaded = &schemas[schema];
            let start = bytes.len();
            bytes.extend(
                loaded
                    .frame(data.get())
                    .map_err(|error| error.at(loaded.part.name()).in_record(index))?,
            );
            payload.bytes = start..bytes.len();
        }
        if bytes.len() > ENCODED_BYTES_MAX {
            let message =
                format!("the encoded records exceed the limit of {ENCODED_BYTES_MAX} bytes");
            return Err(RestError::new(Code::TOO_LARGE, message).in_record(index));
        }
    }
    Ok(())
}

impl LoadedSchema {
    fn frame(&self, data: &str) -> Result<Vec<u8>, RestError> {
        let Self { subject, version, id, schema, .. } = self;
        let json = Json::parse_strict(data).map_err(|error| error.to_string());
        let payload = json.and_then(|json| {
            schema.encode_avro_json(FIRST_MESSAGE, &json).map_err(|error| error.to_string())
        });
        let payload = payload.map_err(|reason| {
            RestError::new(
                Code::SCHEMA_MISMATCH,
                format!("it does not fit version {version} of {subject}: {reason}"),
            )
        })?;
        Ok(wire::frame(*id, schema.format(), FIRST_MESSAGE, &payload))
    }
}
