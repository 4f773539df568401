//! [`ConnectSchema`]: the schema that Kafka Connect's JsonConverter puts beside each payload.
//!
//! Its types are described as those that Connect's Avro converter would register for the same data.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use crate::description::{Description, Field, RecordType, Type, TypeId};
use crate::error::PayloadError;
use crate::json::Json;
use crate::value::TimeUnit;
use crate::visitor::{Event, Primitive, Visitor};

/// What the Avro converter assumes for a decimal without a precision.
const DEFAULT_PRECISION: usize = 64;
const DECIMAL_BYTES_MAX: usize = 500;
const SCALE_MAX: usize = 1_000;

#[derive(Debug)]
pub struct ConnectSchema {
    types: Description,
    root: TypeId,
}

impl ConnectSchema {
    /// `None` if the JSON is something else.
    #[must_use]
    pub fn parse(schema: &Json) -> Option<Self> {
        let mut types = Description::new(Vec::new());
        let root = add_type(&mut types, schema)?;
        Some(Self { types, root })
    }

    #[must_use]
    pub const fn description(&self) -> &Description {
        &self.types
    }

    #[must_use]
    pub const fn root_type(&self) -> TypeId {
        self.root
    }

    /// A value that does not have its type is visited as any JSON. A decimal can be a `Number`, and can
    /// exceed its precision.
    pub fn visit(&self, payload: &Json, visitor: &mut impl Visitor) -> Result<(), PayloadError> {
        self.visit_as(self.root, payload, visitor)
    }

    fn visit_as(
        &self,
        id: TypeId,
        value: &Json,
        visitor: &mut dyn Visitor,
    ) -> Result<(), PayloadError> {
        match (&self.types[id], value) {
            (Type::Record(record), Json::Object(members)) => {
                self.visit_struct(record, members, visitor)?
            }
            // The entry of a map whose keys are no strings.
            (Type::Record(entry), Json::Array(pair))
                if entry.name.as_deref() == Some(MAP_ENTRY) && pair.len() == 2 =>
            {
                visitor.visit(Event::Record)?;
                for (position, (field, value)) in entry.fields.iter().zip(pair).enumerate() {
                    visitor.visit(Event::Field { position, name: &field.name })?;
                    self.visit_as(field.type_id, value, visitor)?;
                }
            }
            (Type::Array(item), Json::Array(items)) => {
                visitor.visit(Event::Array)?;
                items.iter().try_for_each(|one| self.visit_as(*item, one, visitor))?;
            }
            (Type::Map { value: item, .. }, Json::Object(members)) => {
                visitor.visit(Event::Map)?;
                for (key, one) in members {
                    visitor.visit(Event::Key(Primitive::String(key)))?;
                    self.visit_as(*item, one, visitor)?;
                }
            }
            (ty, _) => {
                let mut bytes = Vec::new();
                return match primitive(ty, value, &mut bytes) {
                    Some(primitive) => visitor.visit(Event::Primitive(primitive)),
                    None => visit_any(value, visitor),
                };
            }
        }
        visitor.visit(Event::End)
    }

    /// In the schema's order, as for Avro.
    fn visit_struct(
        &self,
        record: &RecordType,
        members: &[(String, Json)],
        visitor: &mut dyn Visitor,
    ) -> Result<(), PayloadError> {
        visitor.visit(Event::Record)?;
        let mut members = Vec::from_iter(
            members.iter().map(|(name, value)| (record.position(name), name, value)),
        );
        members.sort_by_key(|(position, ..)| position.unwrap_or(usize::MAX));
        for (position, name, value) in members {
            if let Some(position) = position {
                let field = &record.fields[position];
                visitor.visit(Event::Field { position, name: &field.name })?;
                self.visit_as(field.type_id, value, visitor)?;
            } else {
                visitor.visit(Event::Key(Primitive::String(name)))?;
                visit_any(value, visitor)?;
            }
        }
        Ok(())
    }
}

const MAP_ENTRY: &str = "io.confluent.connect.avro.MapEntry";

/// The depth of the recursion is that of the JSON, which its parser has limited.
fn add_type(types: &mut Description, schema: &Json) -> Option<TypeId> {
    let name = schema.get("name").and_then(Json::as_str);
    let logical = name.and_then(|name| name.strip_prefix("org.apache.kafka.connect.data."));
    let ty = match (schema.get("type")?.as_str()?, logical) {
        ("int32", Some("Date")) => Type::Date,
        ("int32", Some("Time")) => Type::Time(TimeUnit::Millis),
        ("int64", Some("Timestamp")) => Type::Timestamp(TimeUnit::Millis),
        ("bytes", Some("Decimal")) => decimal(schema).unwrap_or(Type::Bytes),
        ("boolean", _) => Type::Bool,
        ("int8" | "int16" | "int32", _) => Type::Int,
        ("int64", _) => Type::Long,
        ("float" | "float32", _) => Type::Float,
        ("double" | "float64", _) => Type::Double,
        ("string", _) => Type::String,
        ("bytes", _) => Type::Bytes,
        ("array", _) => Type::Array(add_type(types, schema.get("items")?)?),
        ("map", _) => {
            let (key, value) =
                (add_type(types, schema.get("keys")?)?, add_type(types, schema.get("values")?)?);
            if types[key] == Type::String {
                Type::Map { key, value }
            } else {
                let fields = vec![Field::new("key".into(), key), Field::new("value".into(), value)];
                Type::Array(
                    types.add(Type::Record(RecordType::new(Some(MAP_ENTRY.to_owned()), fields))),
                )
            }
        }
        ("struct", _) => {
            let (mut fields, mut names) = (Vec::new(), BTreeSet::new());
            for field in schema.get("fields")?.as_array()? {
                let name = field.get("field")?.as_str().filter(|name| names.insert(*name))?;
                fields.push(Field::new(name.into(), add_type(types, field)?));
            }
            Type::Record(RecordType::new(name.map(str::to_owned), fields))
        }
        _ => return None,
    };
    let id = types.add(ty);
    types.connect_names.extend(name.map(|name| (id, name.to_owned())));
    Some(id)
}

fn decimal(schema: &Json) -> Option<Type> {
    let parameter = |name| schema.get("parameters")?.get(name)?.as_str()?.parse::<usize>().ok();
    let scale = parameter("scale").filter(|scale| *scale <= SCALE_MAX)?;
    let precision = parameter("connect.decimal.precision").unwrap_or(DEFAULT_PRECISION);
    Some(Type::Decimal { precision: precision.max(scale).max(1), scale })
}

fn primitive<'a>(ty: &Type, value: &'a Json, bytes: &'a mut Vec<u8>) -> Option<Primitive<'a>> {
    // Jackson quotes NaN and the infinities.
    let float = || match value {
        Json::Number(text) => Some(text.as_str()),
        _ => value.as_str().filter(|text| matches!(*text, "NaN" | "Infinity" | "-Infinity")),
    };
    Some(match (ty, value) {
        (Type::Int, _) => Primitive::Int(value.as_number()?),
        (Type::Long, _) => Primitive::Long(value.as_number()?),
        (Type::Float, _) => Primitive::Float(float()?.parse().ok()?),
        (Type::Double, _) => Primitive::Double(float()?.parse().ok()?),
        (Type::Date, _) => Primitive::Date(value.as_number()?),
        (Type::Time(unit), _) => Primitive::Time(value.as_number()?, *unit),
        (Type::Timestamp(unit), _) => Primitive::Timestamp(value.as_number::<i64>()?.into(), *unit),
        (Type::Bytes, Json::String(text)) => {
            BASE64_STANDARD.decode_vec(text, bytes).ok()?;
            Primitive::Bytes(bytes)
        }
        (Type::Decimal { scale, .. }, Json::String(text)) => {
            BASE64_STANDARD.decode_vec(text, bytes).ok()?;
            let unscaled =
                Some(&bytes[..]).filter(|all| (1..=DECIMAL_BYTES_MAX).contains(&all.len()))?;
            Primitive::Decimal { unscaled, scale: *scale }
        }
        _ => return None,
    })
}

fn visit_any(value: &Json, visitor: &mut dyn Visitor) -> Result<(), PayloadError> {
    let primitive = match value {
        Json::Null => Primitive::Null,
        Json::Bool(flag) => Primitive::Bool(*flag),
        Json::Number(text) => Primitive::Number(text),
        Json::String(text) => Primitive::String(text),
        Json::Array(items) => {
            visitor.visit(Event::Array)?;
            items.iter().try_for_each(|item| visit_any(item, visitor))?;
            return visitor.visit(Event::End);
        }
        Json::Object(members) => {
            visitor.visit(Event::Map)?;
            for (name, member) in members {
                visitor.visit(Event::Key(Primitive::String(name)))?;
                visit_any(member, visitor)?;
            }
            return visitor.visit(Event::End);
        }
    };
    visitor.visit(Event::Primitive(primitive))
}
