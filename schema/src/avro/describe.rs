//! Describes a schema's types. Each keeps its index in the model.

use std::sync::Arc;

use super::logical::Logical;
use super::model::{self, Kind, Model};
use crate::decimal::Decimal;
use crate::description::{Description, Field, RecordType, Type, TypeId};

pub(super) fn describe(model: &Model) -> Description {
    let map_key = TypeId(model.types.len());
    let types = model.types.iter().map(|ty| describe_type(model, ty, map_key));
    let names = model.types.iter().enumerate().filter_map(|(id, ty)| {
        let (_, name) = ty.properties.iter().find(|(key, _)| key == "connect.name")?;
        Some((TypeId(id), name.as_str()?.to_owned()))
    });
    Description { types: types.chain([Type::String]).collect(), connect_names: names.collect() }
}

/// An optional value has the type of its branch.
pub(super) fn type_id(model: &Model, id: model::TypeId) -> TypeId {
    match &model[id].kind {
        Kind::Union(branches) if model.is_optional(branches) => {
            let branch = branches.iter().find(|id| !matches!(model[**id].kind, Kind::Null));
            TypeId(branch.copied().unwrap_or(id))
        }
        _ => TypeId(id),
    }
}

fn describe_type(model: &Model, ty: &model::Type, key: TypeId) -> Type {
    match (ty.logical, &ty.kind) {
        (_, Kind::String) => Type::String,
        (Some(Logical::Decimal(Decimal { precision, scale })), _) => {
            Type::Decimal { precision, scale }
        }
        (Some(Logical::Uuid), _) => Type::Uuid,
        (Some(Logical::Date), _) => Type::Date,
        (Some(Logical::Time(unit)), _) => Type::Time(unit),
        (Some(Logical::Timestamp(unit)), _) => Type::Timestamp(unit),
        (Some(Logical::LocalTimestamp(unit)), _) => Type::LocalTimestamp(unit),
        (None, Kind::Union(branches)) if !model.is_optional(branches) => {
            Type::Union(branches.iter().copied().map(TypeId).collect())
        }
        (None, Kind::Null | Kind::Union(_)) => Type::Null,
        (None, Kind::Boolean) => Type::Bool,
        (None, Kind::Int) => Type::Int,
        (None, Kind::Long) => Type::Long,
        (None, Kind::Float) => Type::Float,
        (None, Kind::Double) => Type::Double,
        (None, Kind::Bytes) => Type::Bytes,
        (None, Kind::Fixed(size)) => Type::Fixed { name: ty.to_string(), size: *size },
        (None, Kind::Enum(enum_type)) => {
            Type::Enum { name: ty.to_string(), symbols: enum_type.symbols.clone() }
        }
        (None, Kind::Array(items)) => Type::Array(type_id(model, *items)),
        (None, Kind::Map(values)) => Type::Map { key, value: type_id(model, *values) },
        (None, Kind::Record(record)) => {
            let fields = record.fields.iter().map(|field| Field {
                aliases: field.aliases.clone(),
                ..Field::new(Arc::clone(&field.name), type_id(model, field.type_id))
            });
            Type::Record(RecordType::new(Some(ty.to_string()), fields.collect()))
        }
    }
}
