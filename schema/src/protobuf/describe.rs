//! Describes a schema's types. Messages keep their indexes, and the enums follow them.

use std::sync::Arc;

use super::scalar::Scalar;
use super::symbols::MessageId;
use super::tables::{self, Kind, Tables};
use super::well_known::WellKnown;
use crate::description::{Description, Field, RecordType, Type, TypeId};
use crate::value::TimeUnit;

pub(super) fn describe(tables: &Tables) -> Description {
    let mut types = Description::new(vec![Type::Any; tables.messages.len()]);
    for table in &tables.enums {
        let symbols = table.names.values().cloned().collect();
        types.add(Type::Enum { name: tables.symbols.full_name(table.symbol), symbols });
    }
    for id in 0..tables.messages.len() {
        types.types[id] = message_type(tables, id, &mut types);
    }
    types
}

fn message_type(tables: &Tables, id: MessageId, types: &mut Description) -> Type {
    let message = &tables.messages[id];
    match message.well_known {
        Some(WellKnown::Timestamp) => Type::Timestamp(TimeUnit::Nanos),
        Some(WellKnown::Duration) => Type::Duration,
        Some(WellKnown::Decimal) => Type::VariableDecimal,
        Some(WellKnown::Value) => Type::Any,
        Some(WellKnown::Wrapper(name)) => message.field_named(name).map_or(Type::Any, |field| {
            let inner = field_type(tables, field, types);
            types[inner].clone()
        }),
        None => {
            let fields = message.fields.iter().map(|field| Field {
                number: Some(field.number),
                ..Field::new(Arc::clone(&field.name), field_type(tables, field, types))
            });
            Type::Record(RecordType::new(Some(tables.name(id)), fields.collect()))
        }
    }
}

fn field_type(tables: &Tables, field: &tables::Field, types: &mut Description) -> TypeId {
    if let Some(entry) = tables.map_entry(field) {
        let [key, value] = entry.each_ref().map(|field| item_type(tables, field.kind, types));
        return types.add(Type::Map { key, value });
    }
    let item = item_type(tables, field.kind, types);
    if field.is_repeated() { types.add(Type::Array(item)) } else { item }
}

fn item_type(tables: &Tables, kind: Kind, types: &mut Description) -> TypeId {
    match kind {
        Kind::Message(id) => TypeId(id),
        Kind::Enum(id) => TypeId(tables.messages.len() + id),
        // Its data is among the unknown fields.
        Kind::Unresolved => types.add(Type::Null),
        Kind::Scalar(scalar) => types.add(match scalar {
            Scalar::Double => Type::Double,
            Scalar::Float => Type::Float,
            Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32 => Type::Int,
            Scalar::Int64
            | Scalar::Sint64
            | Scalar::Sfixed64
            | Scalar::Uint32
            | Scalar::Fixed32 => Type::Long,
            Scalar::Uint64 | Scalar::Fixed64 => Type::UnsignedLong,
            Scalar::Bool => Type::Bool,
            Scalar::String => Type::String,
            Scalar::Bytes => Type::Bytes,
        }),
    }
}
