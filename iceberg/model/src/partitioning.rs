//! How a table's rows are divided among files: Iceberg's partition specs and transforms.

use ottla_config::iceberg::{COLUMN_TYPES, PartitionTerm, Transform};
use serde::{Deserialize, Serialize};

use crate::schema::{Field, Primitive, Schema, Type};

/// Manifests and manifest lists hold partition values whole, so a longer one makes an error row.
pub const VALUE_BYTES_MAX: usize = 1_024;
const HOUR_MICROS: i64 = 3_600_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionSpec {
    pub spec_id: i32,
    pub fields: Vec<PartitionField>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionField {
    pub source_id: i32,
    pub field_id: i32,
    pub name: String,
    pub transform: String,
}

/// The value of one partition field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PartitionValue {
    Null,
    Boolean(bool),
    /// An int, long or date.
    Number(i64),
    String(String),
    /// A value in a spec without [`PartitionSpec::value_types`]. It cannot be written.
    Other,
}

/// A row's value in a partition field's source column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceValue<'a> {
    Null,
    Boolean(bool),
    /// An int, a long, a date's days or a timestamp's microseconds.
    Number(i64),
    /// A string or binary.
    Bytes(&'a [u8]),
}

impl PartitionSpec {
    /// The type of each field's values. `None` if Ottla cannot write this spec.
    #[must_use]
    pub fn value_types(&self, schema: &Schema) -> Option<Vec<Primitive>> {
        let types = self.fields.iter().map(|field| {
            let source = schema.fields.iter().find(|column| column.id == field.source_id)?;
            value_type(field.parsed_transform()?, &source.ty)
        });
        types.collect()
    }
}

impl PartitionField {
    /// `None` for a transform that only other engines have.
    #[must_use]
    pub fn parsed_transform(&self) -> Option<Transform> {
        Some(match self.transform.as_str() {
            "identity" => Transform::Identity,
            "year" => Transform::Year,
            "month" => Transform::Month,
            "day" => Transform::Day,
            "hour" => Transform::Hour,
            other => {
                let count = other.strip_prefix("bucket[")?.strip_suffix(']')?;
                Transform::Bucket(count.parse().ok().filter(|count| *count > 0)?)
            }
        })
    }
}

fn transform_name(transform: Transform) -> String {
    let name = match transform {
        Transform::Identity => "identity",
        Transform::Year => "year",
        Transform::Month => "month",
        Transform::Day => "day",
        Transform::Hour => "hour",
        Transform::Bucket(count) => return format!("bucket[{count}]"),
    };
    name.to_owned()
}

fn value_type(transform: Transform, source: &Type) -> Option<Primitive> {
    use Primitive::{Binary, Boolean, Date, Int, Long, String, Timestamp, Timestamptz};
    let Type::Primitive(source) = source else { return None };
    match (transform, source) {
        (Transform::Identity, Boolean | Int | Long | Date | String) => Some(source.clone()),
        (Transform::Day, Date | Timestamp | Timestamptz) => Some(Date),
        (Transform::Year | Transform::Month, Date | Timestamp | Timestamptz)
        | (Transform::Hour, Timestamp | Timestamptz)
        | (Transform::Bucket(_), Int | Long | Date | Timestamp | Timestamptz | String | Binary) => {
            Some(Int)
        }
        _ => None,
    }
}

/// The spec for a topic's terms, given the table's specs and last partition field id, with a note for each
/// term that it leaves out.
#[must_use]
pub fn resolve(
    terms: &[PartitionTerm],
    schema: &Schema,
    (specs, mut last_id): (&[PartitionSpec], i32),
) -> (PartitionSpec, Vec<String>) {
    let (mut fields, mut notes) = (Vec::new(), Vec::new());
    let known = || specs.iter().rev().flat_map(|spec| &spec.fields);
    for term in terms {
        let source_id = match source_column(term, schema, &fields) {
            Ok(column) => column.id,
            Err(reason) => {
                notes.push(format!("the table is not partitioned by {term}: {reason}"));
                continue;
            }
        };
        let transform = transform_name(term.transform);
        if let Some(field) =
            known().find(|field| field.source_id == source_id && field.transform == transform)
        {
            fields.push(field.clone());
            continue;
        }
        last_id += 1;
        let name = field_name(term, last_id, |name| {
            known().any(|field| field.name == name)
                || fields.iter().any(|field| field.name == name)
                || schema.field(name).is_some_and(|column| column.id != source_id)
        });
        fields.push(PartitionField { source_id, field_id: last_id, name, transform });
    }
    let same = specs.iter().find(|spec| spec.fields == fields).map(|spec| spec.spec_id);
    let next = specs.iter().map(|spec| spec.spec_id + 1).max();
    (PartitionSpec { spec_id: same.or(next).unwrap_or_default(), fields }, notes)
}

fn source_column<'a>(
    term: &PartitionTerm,
    schema: &'a Schema,
    earlier: &[PartitionField],
) -> Result<&'a Field, String> {
    let column = schema.field(&term.column).ok_or("it has no such column yet")?;
    if value_type(term.transform, &column.ty).is_none() {
        return Err(match &column.ty {
            Type::Primitive(ty) => {
                format!("that does not work on a column of type {ty}; see {COLUMN_TYPES}")
            }
            Type::Nested(_) => "that does not work on a struct, list or map".to_owned(),
        });
    }
    // Java refuses two units of time for one column.
    let is_time = |transform| !matches!(transform, Transform::Identity | Transform::Bucket(_));
    let is_redundant = earlier
        .iter()
        .filter(|field| field.source_id == column.id)
        .filter_map(PartitionField::parsed_transform)
        .any(|other| other == term.transform || is_time(other) && is_time(term.transform));
    if is_redundant { Err("an earlier term covers that column".to_owned()) } else { Ok(column) }
}

/// Java cannot load a table in which a partition field has the name of another column than its source.
/// A rename frees the name of a value's column, so even its identity field gets the reserved prefix.
fn field_name(term: &PartitionTerm, id: i32, is_taken: impl Fn(&str) -> bool) -> String {
    if term.transform == Transform::Identity
        && term.column.starts_with("_kafka_")
        && !is_taken(&term.column)
    {
        return term.column.clone();
    }
    let suffix = transform_name(term.transform).replace('[', "_").replace(']', "");
    let mut name = format!("_kafka_{}_{suffix}", term.column.trim_start_matches("_kafka_"));
    while is_taken(&name) {
        name = format!("{name}_{id}");
    }
    name
}

/// A row's value for a field of a spec that has [`PartitionSpec::value_types`].
#[must_use]
pub fn apply(transform: Transform, source: &Primitive, value: SourceValue<'_>) -> PartitionValue {
    use SourceValue::{Boolean, Bytes, Null, Number};
    let days = |time: i64| match source {
        Primitive::Date => time,
        _ => time.div_euclid(24 * HOUR_MICROS),
    };
    PartitionValue::Number(match (transform, value) {
        (_, Null) => return PartitionValue::Null,
        (Transform::Identity, Boolean(value)) => return PartitionValue::Boolean(value),
        (Transform::Identity, Bytes(text)) => {
            return PartitionValue::String(String::from_utf8_lossy(text).into_owned());
        }
        (Transform::Identity, Number(number)) => number,
        (Transform::Year, Number(time)) => months(days(time)).div_euclid(12),
        (Transform::Month, Number(time)) => months(days(time)),
        (Transform::Day, Number(time)) => days(time),
        // The hours of the farthest timestamps exceed an int. Clamping keeps their order.
        (Transform::Hour, Number(time)) => {
            time.div_euclid(HOUR_MICROS).clamp(i32::MIN.into(), i32::MAX.into())
        }
        (Transform::Bucket(count), Number(number)) => bucket(&number.to_le_bytes(), count),
        (Transform::Bucket(count), Bytes(bytes)) => bucket(bytes, count),
        _ => return PartitionValue::Other,
    })
}

/// Days to months since 1970, by Howard Hinnant's `civil_from_days`. Its years begin in March.
const fn months(days: i64) -> i64 {
    let (era, day) = ((days + 719_468).div_euclid(146_097), (days + 719_468).rem_euclid(146_097));
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day_of_year = day - (365 * year + year / 4 - year / 100);
    (era * 400 + year - 1_970) * 12 + (5 * day_of_year + 2) / 153 + 2
}

fn bucket(bytes: &[u8], count: u32) -> i64 {
    ((murmur3(bytes) & 0x7fff_ffff) % count.max(1)).into()
}

/// The 32-bit x86 variant with seed 0.
fn murmur3(bytes: &[u8]) -> u32 {
    let mix = |word: u32| word.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, tail) = bytes.as_chunks();
    let mut hash = words.iter().fold(0, |hash: u32, word| {
        (hash ^ mix(u32::from_le_bytes(*word)))
            .rotate_left(13)
            .wrapping_mul(5)
            .wrapping_add(0xe654_6b64)
    });
    hash ^=
        mix(tail.iter().rfold(0, |word, byte| word << 8 | u32::from(*byte))) ^ bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}
