//! Finds the schema of a key or value: in the registry, or beside the payload in Kafka Connect's JSON.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::iceberg::Mode;
use ottla_iceberg_model::columns::{Part, RecordShape, Revision, Rules};
use ottla_iceberg_model::cursor::Row;
use ottla_schema::wire::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER};
use ottla_schema::{
    ConnectSchema, Description, Format, Json, PayloadError, Schema, Type, TypeId, Visitor,
};

use super::json_scanner::{self, Token};
use super::row::{self, Refusal};

/// The memory of a parsed schema for each byte of its text.
const SCHEMA_COPIES: usize = 8;

#[derive(Clone, Debug)]
pub struct Registered {
    pub schema: Arc<Schema>,
    pub id: i32,
    pub revision: Revision,
}

/// An error if the schema is unknown or invalid.
pub type Resolved = Result<Registered, Arc<str>>;

/// Returns `None` if the schema must be loaded first.
pub type Resolver<'a> = dyn FnMut(SchemaId, Part) -> Option<Resolved> + 'a;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PlanKey {
    /// A schema and, for Protobuf, one of its messages.
    Registered(Part, SchemaId, TypeId),
    Connect(Part, usize),
}

/// What a record's key or value is.
pub(super) enum Content<'a> {
    Tombstone,
    /// It gets no columns.
    Raw,
    Json(&'a [u8]),
    Typed(Payload<'a>),
}

pub(super) struct Payload<'a> {
    pub(super) key: PlanKey,
    pub(super) part: Part,
    root: TypeId,
    source: Source<'a>,
}

enum Source<'a> {
    Registered(Registered, Cow<'static, [u32]>, &'a [u8]),
    Connect(Arc<ConnectSchema>, Json),
}

pub(super) struct Payloads {
    mode: Mode,
    has_record_types: bool,
    /// By their text. `None` for JSON that is no schema.
    connect_schemas: BTreeMap<String, Option<(usize, Arc<ConnectSchema>)>>,
    pub(super) memory_bytes: usize,
}

impl Payloads {
    pub(super) const fn new(mode: Mode, rules: &Rules) -> Self {
        Self {
            mode,
            has_record_types: rules.has_record_types,
            connect_schemas: BTreeMap::new(),
            memory_bytes: 0,
        }
    }

    /// Whether decoding these bytes may build a tree or an index of them.
    pub(super) fn may_index(&self, bytes: &[u8]) -> bool {
        self.mode == Mode::Schema
            || self.mode == Mode::Json && self.has_record_types && may_be_envelope(bytes)
    }

    pub(super) fn value<'a>(
        &mut self,
        row: &Row<'a>,
        resolve: &mut Resolver<'_>,
    ) -> Result<Content<'a>, Refusal> {
        let Some(bytes) = row::value(row)? else { return Ok(Content::Tombstone) };
        self.read(row, bytes, Part::Value, resolve)
    }

    /// `None` for a key without a schema. Many are no text at all, so that is no error.
    pub(super) fn key<'a>(
        &mut self,
        row: &Row<'a>,
        resolve: &mut Resolver<'_>,
    ) -> Result<Option<Payload<'a>>, Refusal> {
        let Some(bytes) = row.key.filter(|key| self.has_record_types && self.may_index(key)) else {
            return Ok(None);
        };
        match self.read(row, bytes, Part::Key, resolve) {
            Ok(Content::Typed(payload)) if payload.validate().is_ok() => Ok(Some(payload)),
            Err(Refusal::NeedsSchema) => Err(Refusal::NeedsSchema),
            _ => Ok(None),
        }
    }

    fn read<'a>(
        &mut self,
        row: &Row<'a>,
        bytes: &'a [u8],
        part: Part,
        resolve: &mut Resolver<'_>,
    ) -> Result<Content<'a>, Refusal> {
        match self.mode {
            Mode::Raw => Ok(Content::Raw),
            // Connect's JsonConverter writes this for a delete that has a schema.
            Mode::Json if bytes.trim_ascii() == b"null" => Ok(Content::Tombstone),
            Mode::Json if self.may_index(bytes) => {
                Ok(self.unwrap(bytes, part)?.unwrap_or(Content::Json(bytes)))
            }
            Mode::Json => Ok(Content::Json(bytes)),
            Mode::Schema => Payload::resolve(row, bytes, part, resolve).map(Content::Typed),
        }
    }

    /// `None` unless the JSON has just a `schema` of Kafka Connect and a `payload`.
    fn unwrap<'a>(&mut self, bytes: &'a [u8], part: Part) -> Result<Option<Content<'a>>, Refusal> {
        let (mut schema, mut payload, mut count) = (None, None, 0);
        json_scanner::scan(bytes, |property| {
            count += 1;
            match property
                .text
                .split_once(':')
                .map(|(name, value)| (name.trim_end(), value.trim_start()))
            {
                Some(("\"schema\"", _)) => schema = Some(property.value),
                Some(("\"payload\"", value)) => payload = Some(value),
                _ => {}
            }
        })?;
        let (index, schema, payload) = match (schema, payload, count) {
            (Some(Token::Null), Some("null"), 2) => return Ok(Some(Content::Tombstone)),
            (Some(Token::Null), Some(payload), 2) if payload.starts_with('{') => {
                return Ok(Some(Content::Json(payload.as_bytes())));
            }
            (Some(Token::Nested(text)), Some(payload), 2) => match self.connect_schema(text) {
                Some(_) if payload == "null" => return Ok(Some(Content::Tombstone)),
                Some((index, schema)) => (index, schema, payload),
                None => return Ok(None),
            },
            _ => return Ok(None),
        };
        let payload = Json::parse_strict(payload)
            .map_err(|error| Refusal::Invalid(format!("its payload has {error}")))?;
        let (key, root) = (PlanKey::Connect(part, index), schema.root_type());
        Ok(Some(Content::Typed(Payload {
            key,
            part,
            root,
            source: Source::Connect(schema, payload),
        })))
    }

    fn connect_schema(&mut self, text: &str) -> Option<(usize, Arc<ConnectSchema>)> {
        if let Some(known) = self.connect_schemas.get(text) {
            return known.clone();
        }
        let schema = Json::parse(text).ok().as_ref().and_then(ConnectSchema::parse);
        let entry = schema.map(|schema| (self.connect_schemas.len(), Arc::new(schema)));
        self.memory_bytes += SCHEMA_COPIES * text.len();
        self.connect_schemas.insert(text.to_owned(), entry.clone());
        entry
    }
}

fn may_be_envelope(bytes: &[u8]) -> bool {
    let first = bytes.trim_ascii_start().strip_prefix(b"{").unwrap_or_default().trim_ascii_start();
    first.starts_with(b"\"schema\"") || first.starts_with(b"\"payload\"")
}

impl<'a> Payload<'a> {
    fn resolve(
        row: &Row<'a>,
        bytes: &'a [u8],
        part: Part,
        resolve: &mut Resolver<'_>,
    ) -> Result<Self, Refusal> {
        let name = if part == Part::Key { KEY_HEADER } else { VALUE_HEADER };
        let header = row::headers(row).filter(|(key, _)| *key == name.as_bytes()).last();
        let framed = Framed::parse(bytes, header.and_then(|(_, value)| value))?;
        let found = resolve(framed.id, part).ok_or(Refusal::NeedsSchema)?;
        let found = found.map_err(|error| Refusal::Invalid(error.to_string()))?;
        let (message, bytes) = framed.split(found.schema.format())?;
        let root = found.schema.root_type(&message, bytes)?;
        let key = PlanKey::Registered(part, framed.id, root);
        Ok(Self { key, part, root, source: Source::Registered(found, message, bytes) })
    }

    fn registered(&self) -> Option<&Registered> {
        if let Source::Registered(found, ..) = &self.source { Some(found) } else { None }
    }

    pub(super) fn schema_id(&self) -> Option<i32> {
        self.registered().map(|found| found.id)
    }

    /// Only an Avro map can.
    pub(super) fn can_repeat_keys(&self) -> bool {
        self.registered().is_some_and(|found| found.schema.format() == Format::Avro)
    }

    pub(super) fn types(&self) -> &Description {
        match &self.source {
            Source::Registered(found, ..) => found.schema.description(),
            Source::Connect(schema, _) => schema.description(),
        }
    }

    pub(super) fn type_name(&self) -> Option<String> {
        match (&self.types()[self.root], &self.source) {
            (Type::Record(record), _) if record.name.is_some() => record.name.clone(),
            (_, Source::Registered(found, message, _)) => found.schema.record_name(message),
            (_, Source::Connect(..)) => self.types().connect_name(self.root).map(str::to_owned),
        }
    }

    pub(super) fn shape(&self, rules: &Rules) -> RecordShape {
        let revision = self.registered().map(|found| found.revision);
        RecordShape::of_schema(revision, (self.types(), self.root), self.part, rules)
    }

    /// Bytes that only happen to start with a schema's id must not add its columns.
    pub(super) fn validate(&self) -> Result<(), PayloadError> {
        match &self.source {
            Source::Registered(found, message, bytes) => found.schema.validate(message, bytes),
            Source::Connect(..) => Ok(()),
        }
    }

    pub(super) fn visit(&self, visitor: &mut impl Visitor) -> Result<(), PayloadError> {
        match &self.source {
            Source::Registered(found, message, bytes) => {
                found.schema.visit(message, bytes, visitor)
            }
            Source::Connect(schema, payload) => schema.visit(payload, visitor),
        }
    }
}
