//! Decodes a payload into a [`Value`], with logical types applied.

use std::sync::Arc;

use super::binary::{Reader, child_depth};
use super::budget::{BYTES_PER_STEP, Budget};
use super::logical::Logical;
use super::model::{Kind, Model, Record, Type, TypeId};
use crate::error::PayloadError;
use crate::limits::DECODED_VALUES;
use crate::value::Value;

pub(super) fn decode(model: &Model, payload: &[u8]) -> Result<Value, PayloadError> {
    let mut reader = Reader::new(payload);
    let mut decoder = Decoder { model, values: Budget::new(DECODED_VALUES, "decoded values") };
    let value = decoder.value(&mut reader, model.root, 0)?;
    reader.finish()?;
    Ok(value)
}

struct Decoder<'a> {
    model: &'a Model,
    /// Long names and decimals count as several values, because they take far more space in JSON than in the
    /// payload.
    values: Budget,
}

impl Decoder<'_> {
    fn value(
        &mut self,
        reader: &mut Reader<'_>,
        id: TypeId,
        depth: usize,
    ) -> Result<Value, PayloadError> {
        let ty = &self.model[id];
        let value = match &ty.kind {
            Kind::Union(branches) => {
                let branch = *reader.choice(branches, "union index")?;
                return self.value(reader, branch, depth);
            }
            Kind::Null => Ok(Value::Null),
            Kind::Boolean => reader.boolean().map(Value::Bool),
            Kind::Int => reader.int().map(|number| from_integer(ty, number.into())),
            Kind::Long => reader.long().map(|number| from_integer(ty, number)),
            Kind::Float => reader.chunk().map(f32::from_le_bytes).map(Value::Float),
            Kind::Double => reader.chunk().map(f64::from_le_bytes).map(Value::Double),
            Kind::Bytes => reader.bytes().map(|bytes| from_bytes(ty, bytes)),
            Kind::String => reader.string().map(|text| Value::String(text.to_owned())),
            Kind::Fixed(size) => reader.take(*size).map(|bytes| from_bytes(ty, bytes)),
            Kind::Enum(enum_type) => {
                reader.choice(&enum_type.symbols, "enum index").cloned().map(Value::Enum)
            }
            Kind::Array(items) => self.array(reader, *items, child_depth(depth)?),
            Kind::Map(values) => self.map(reader, *values, child_depth(depth)?),
            Kind::Record(record_type) => self.record(reader, record_type, child_depth(depth)?),
        }?;
        let text_bytes = match &value {
            Value::Enum(symbol) => symbol.len(),
            Value::Decimal(text) => text.len(),
            _ => 0,
        };
        self.values.spend(1 + text_bytes / BYTES_PER_STEP)?;
        Ok(value)
    }

    fn record(
        &mut self,
        reader: &mut Reader<'_>,
        record_type: &Record,
        depth: usize,
    ) -> Result<Value, PayloadError> {
        reader.budget.spend(record_type.fields.len())?;
        let mut fields = Vec::with_capacity(record_type.fields.len());
        for field in &record_type.fields {
            self.values.spend(field.name.len() / BYTES_PER_STEP)?;
            let value = self
                .value(reader, field.type_id, depth)
                .map_err(|error| error.in_field(&field.name))?;
            fields.push((Arc::clone(&field.name), value));
        }
        Ok(Value::Record(fields))
    }

    fn array(
        &mut self,
        reader: &mut Reader<'_>,
        id: TypeId,
        depth: usize,
    ) -> Result<Value, PayloadError> {
        let mut items = Vec::new();
        reader.blocks(|reader, index| {
            items.push(self.value(reader, id, depth).map_err(|error| error.at_index(index))?);
            Ok(())
        })?;
        Ok(Value::Array(items))
    }

    fn map(
        &mut self,
        reader: &mut Reader<'_>,
        id: TypeId,
        depth: usize,
    ) -> Result<Value, PayloadError> {
        let mut entries = Vec::new();
        reader.blocks(|reader, _| {
            let key = reader.string()?;
            let value = self.value(reader, id, depth).map_err(|error| error.in_field(key))?;
            entries.push((key.to_owned(), value));
            Ok(())
        })?;
        Ok(Value::Map(entries))
    }
}

/// The value of an int or long.
pub(super) fn from_integer(ty: &Type, number: i64) -> Value {
    match ty.logical {
        Some(Logical::Date) => Value::Date(number as i32),
        Some(Logical::Time(unit)) => Value::Time(number, unit),
        Some(Logical::Timestamp(unit)) => Value::Timestamp(number, unit),
        Some(Logical::LocalTimestamp(unit)) => Value::LocalTimestamp(number, unit),
        _ if matches!(ty.kind, Kind::Int) => Value::Int(number as i32),
        _ => Value::Long(number),
    }
}

/// The value of a bytes or fixed type.
pub(super) fn from_bytes(ty: &Type, bytes: &[u8]) -> Value {
    let typed = match ty.logical {
        Some(Logical::Decimal(decimal)) => decimal.format(bytes).map(Value::Decimal),
        Some(Logical::Uuid) => bytes.try_into().ok().map(format_uuid).map(Value::String),
        _ => None,
    };
    typed.unwrap_or_else(|| Value::Bytes(bytes.to_vec()))
}

fn format_uuid(bytes: [u8; 16]) -> String {
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
