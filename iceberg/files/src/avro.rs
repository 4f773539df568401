//! Avro container files as Iceberg needs them, and access to their records.
//!
//! The library encodes and decodes all values. Its own header would rewrite the schema, which some engines
//! accept only in Java's form, and its own reader would parse that schema again for each file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Codec, DeflateSettings, Schema, Writer};
use bytes::Bytes;

use crate::FileError;

const MAGIC: &[u8] = b"Obj\x01";
/// Nothing splits a manifest at its markers, so they need not be random.
const MARKER: [u8; 16] = 0x9c1e_57d3_08b6_4fa2_e5c7_316a_d49b_70f8_u128.to_be_bytes();
const BLOCK_BYTES: usize = 64_000;
const METADATA_SCHEMA: &str = r#"{"type":"map","values":"bytes"}"#;
const PARSED_SCHEMAS_MAX: usize = 32;

pub(crate) fn invalid(cause: impl Display) -> FileError {
    FileError::Unsupported(format!("a manifest or manifest list cannot be used: {cause}"))
}

/// Parsing a schema takes longer than all else in a small manifest.
fn parse(json: &str) -> Result<Arc<Schema>, FileError> {
    static PARSED: Mutex<BTreeMap<String, Arc<Schema>>> = Mutex::new(BTreeMap::new());
    let mut parsed = PARSED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(schema) = parsed.get(json) {
        return Ok(Arc::clone(schema));
    }
    if parsed.len() >= PARSED_SCHEMAS_MAX {
        parsed.clear();
    }
    let schema = Arc::new(Schema::parse_str(json)?);
    parsed.insert(json.to_owned(), Arc::clone(&schema));
    Ok(schema)
}

pub(crate) fn write(
    schema: &str,
    metadata: &[(&str, &str)],
    records: impl Iterator<Item = Result<Value, FileError>>,
) -> Result<Bytes, FileError> {
    let metadata = [&[("avro.schema", schema), ("avro.codec", "deflate")], metadata].concat();
    let long = GenericDatumWriter::builder(&Schema::Long).build()?;
    let string = GenericDatumWriter::builder(&Schema::String).build()?;
    // A `Value::Map` has a random order.
    let mut header = MAGIC.to_vec();
    long.write_value(&mut header, metadata.len() as i64)?;
    for (key, value) in metadata {
        string.write_value(&mut header, key)?;
        string.write_value(&mut header, value)?;
    }
    long.write_value(&mut header, 0_i64)?;
    header.extend(MARKER);
    let schema = parse(schema)?;
    let mut writer = Writer::builder()
        .schema(&schema)
        .writer(header)
        .has_header(true)
        .marker(MARKER)
        .codec(Codec::Deflate(DeflateSettings::default()))
        .block_size(BLOCK_BYTES)
        .build()?;
    for record in records {
        writer.unvalidated_append_value_ref(&record?)?;
    }
    Ok(writer.into_inner()?.into())
}

/// Returns the file's metadata, and the bytes after it.
pub(crate) fn header(file: &[u8]) -> Result<(Record, &[u8]), FileError> {
    let mut rest = file.strip_prefix(MAGIC).ok_or_else(|| invalid("it is not Avro"))?;
    Ok((next(&*parse(METADATA_SCHEMA)?, &mut rest)?, rest))
}

pub(crate) fn read<T>(
    file: &[u8],
    convert: impl Fn(Record) -> Result<T, FileError>,
) -> Result<Vec<T>, FileError> {
    let (mut metadata, mut rest) = header(file)?;
    let marker = rest.split_off(..MARKER.len()).ok_or_else(|| invalid("it is truncated"))?;
    let schema = parse(&metadata.required::<String>("avro.schema")?)?;
    let codec = metadata.optional::<String>("avro.codec")?.map_or(Ok(Codec::Null), |name| {
        name.parse().map_err(|_| {
            invalid(format!(
                "it is compressed with {name}, so write.avro.compression-codec is not gzip"
            ))
        })
    })?;
    let (reader, mut all) = (GenericDatumReader::builder(&schema).build()?, Vec::new());
    while !rest.is_empty() {
        let count: i64 = next(&Schema::Long, &mut rest)?;
        let mut block: Vec<u8> = next(&Schema::Bytes, &mut rest)?;
        rest = rest.strip_prefix(marker).ok_or_else(|| invalid("a block lacks its marker"))?;
        codec.decompress(&mut block)?;
        let mut records = &block[..];
        for _ in 0..count {
            all.push(convert(typed(reader.read_value(&mut records)?, "an entry")?)?);
        }
        if !records.is_empty() {
            return Err(invalid("a block has more entries than it states"));
        }
    }
    Ok(all)
}

fn next<T: FromAvro>(schema: &Schema, input: &mut &[u8]) -> Result<T, FileError> {
    typed(GenericDatumReader::builder(schema).build()?.read_value(input)?, "a header")
}

fn typed<T: FromAvro>(value: Value, name: &str) -> Result<T, FileError> {
    T::from_avro(value).ok_or_else(|| invalid(format!("{name} has the wrong type")))
}

pub(crate) fn record<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Record(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// A value of the type `["null", T]`.
pub(crate) fn nullable(value: Option<Value>) -> Value {
    Value::Union(value.is_some().into(), Box::new(value.unwrap_or(Value::Null)))
}

pub(crate) fn without_union(value: Value) -> Value {
    match value {
        Value::Union(_, branch) => *branch,
        value => value,
    }
}

/// A decoded record. Each field can be taken once.
pub(crate) struct Record(pub(crate) Vec<(String, Value)>);

impl Record {
    /// `None` if the field is null, or the writer's schema lacks it.
    pub(crate) fn optional<T: FromAvro>(&mut self, name: &str) -> Result<Option<T>, FileError> {
        let Some(index) = self.0.iter().position(|field| field.0 == name) else { return Ok(None) };
        match without_union(self.0.remove(index).1) {
            Value::Null => Ok(None),
            value => typed(value, name).map(Some),
        }
    }

    /// A copy of the entry would lose its key.
    pub(crate) fn refuse_encryption(&mut self) -> Result<(), FileError> {
        let key: Vec<u8> = self.optional("key_metadata")?.unwrap_or_default();
        if key.is_empty() { Ok(()) } else { Err(invalid("it lists an encrypted file")) }
    }

    pub(crate) fn required<T: FromAvro>(&mut self, name: &str) -> Result<T, FileError> {
        self.optional(name)?.ok_or_else(|| invalid(format!("it lacks {name}")))
    }
}

pub(crate) trait FromAvro: Sized {
    fn from_avro(value: Value) -> Option<Self>;
}

impl FromAvro for bool {
    fn from_avro(value: Value) -> Option<Self> {
        if let Value::Boolean(value) = value { Some(value) } else { None }
    }
}

impl FromAvro for i64 {
    fn from_avro(value: Value) -> Option<Self> {
        match value {
            Value::Int(number) | Value::Date(number) => Some(number.into()),
            Value::Long(number) => Some(number),
            _ => None,
        }
    }
}

impl FromAvro for i32 {
    fn from_avro(value: Value) -> Option<Self> {
        i64::from_avro(value)?.try_into().ok()
    }
}

impl FromAvro for Vec<u8> {
    fn from_avro(value: Value) -> Option<Self> {
        if let Value::Bytes(bytes) = value { Some(bytes) } else { None }
    }
}

impl FromAvro for String {
    fn from_avro(value: Value) -> Option<Self> {
        match value {
            Value::String(text) => Some(text),
            Value::Bytes(bytes) => Self::from_utf8(bytes).ok(),
            _ => None,
        }
    }
}

impl FromAvro for Record {
    fn from_avro(value: Value) -> Option<Self> {
        match value {
            Value::Record(fields) => Some(Self(fields)),
            Value::Map(entries) => Some(Self(entries.into_iter().collect())),
            _ => None,
        }
    }
}

impl<T: FromAvro> FromAvro for Vec<T> {
    fn from_avro(value: Value) -> Option<Self> {
        let Value::Array(items) = value else { return None };
        items.into_iter().map(T::from_avro).collect()
    }
}
