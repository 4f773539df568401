//! [`Table`]: runs jobs and adopts their columns as the coordinator does, and shows rows as JSON.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow_array::cast::AsArray as _;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type,
    TimestampMicrosecondType,
};
use arrow_array::{Array, RecordBatchReader as _, StructArray};
use arrow_schema::DataType;
use ottla_config::iceberg::Mode;
use ottla_iceberg_files::NewFile;
use ottla_iceberg_files::convert::{Converter, Push, Registered, Settings};
use ottla_iceberg_model::columns::{Columns, KAFKA_COLUMNS, Revision, Rules};
use ottla_iceberg_model::cursor::Row;
use ottla_iceberg_model::partitioning::{PartitionField, PartitionSpec};
use ottla_iceberg_model::schema::{Field, Nested, Type};
use ottla_schema::wire::{self, FIRST_MESSAGE, SchemaId};
use ottla_schema::{Format, Json, Schema, Strictness};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use serde_json::{Value, json};

pub(crate) const DAY_MS: i64 = 86_400_000;

/// The allocator counts the whole process, so tables take turns.
static RUNNING: Mutex<()> = Mutex::new(());

pub(crate) struct Table {
    pub(crate) settings: Settings,
    pub(crate) changes: usize,
    pub(crate) error_rows: u64,
    schemas: Vec<Arc<Schema>>,
    _running: MutexGuard<'static, ()>,
}

impl Table {
    pub(crate) fn new(mode: Mode) -> Self {
        let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let settings = Settings {
            mode,
            columns: new_columns(),
            spec: PartitionSpec::default(),
            memory_bytes: 40 << 20,
        };
        Self { settings, changes: 0, error_rows: 0, schemas: Vec::new(), _running }
    }

    pub(crate) fn id(&self, column: &str) -> i32 {
        self.settings.columns.schema.field(column).unwrap().id
    }

    pub(crate) fn partition_by(&mut self, transform: &str, column: &str) {
        let (source_id, name) = (self.id(column), format!("{column}_part"));
        let field = PartitionField {
            source_id,
            field_id: 1000 + source_id,
            name,
            transform: transform.to_owned(),
        };
        self.settings.spec.fields.push(field);
    }

    /// Registers a schema, and encodes a value of it.
    pub(crate) fn encode(&mut self, format: Format, schema: &str, value: &str) -> Vec<u8> {
        let schema = Schema::parse(format, schema, &[], Strictness::New).unwrap();
        let payload = schema.encode(FIRST_MESSAGE, &Json::parse(value).unwrap()).unwrap();
        self.schemas.push(Arc::new(schema));
        wire::frame(self.schemas.len() as i32 - 1, format, FIRST_MESSAGE, &payload)
    }

    pub(crate) fn avro(&mut self, fields: Value, value: Value) -> Vec<u8> {
        self.encode(Format::Avro, &record("Root", fields).to_string(), &value.to_string())
    }

    pub(crate) fn protobuf(&mut self, file: &str, value: Value) -> Vec<u8> {
        self.encode(Format::Protobuf, &format!("syntax = \"proto3\"; {file}"), &value.to_string())
    }

    /// Removes the rows that it takes.
    pub(crate) fn job(&mut self, rows: &mut &[Row<'_>]) -> Vec<NewFile> {
        let mut resolve = |id, _| {
            let SchemaId::Number(id) = id else { return Some(Err("no such schema".into())) };
            let found = self.schemas.get(id as usize).map(|schema| Registered {
                schema: Arc::clone(schema),
                id,
                revision: Revision::new([], id),
            });
            Some(found.ok_or_else(|| "no such schema".into()))
        };
        let mut converter = Converter::new(self.settings.clone()).unwrap();
        while let Some(row) = rows.first() {
            match converter.push(row, &mut resolve).unwrap() {
                Push::Taken => *rows = &rows[1..],
                Push::NeedsColumns => {
                    rows.iter().take(5).for_each(|row| converter.propose(row, &mut resolve));
                    break;
                }
                Push::Full | Push::NeedsSchema => break,
            }
        }
        let output = converter.finish().unwrap();
        self.error_rows += output.error_rows;
        if let Some(columns) = output.columns {
            self.settings.columns = serde_json::from_str(&json!(columns).to_string()).unwrap();
            assert_eq!(self.settings.columns, columns);
            self.changes += 1;
        }
        output.files
    }

    pub(crate) fn write(&mut self, mut rows: &[Row<'_>]) -> Vec<NewFile> {
        let (mut files, mut has_adopted) = (Vec::new(), false);
        while !rows.is_empty() {
            let (left, changes) = (rows.len(), self.changes);
            files.extend(self.job(&mut rows));
            assert!(
                rows.len() < left || (self.changes > changes && !has_adopted),
                "stalled at {:?}",
                rows[0]
            );
            has_adopted = self.changes > changes;
        }
        files
    }

    /// The rows without their positions and timestamps.
    pub(crate) fn convert(&mut self, values: &[impl AsRef<[u8]>]) -> Value {
        let mut rows: Vec<_> = self.write(&rows(values)).iter().flat_map(read).collect();
        for row in &mut rows {
            row.as_object_mut()
                .unwrap()
                .retain(|name, _| !KAFKA_COLUMNS[..4].contains(&name.as_str()));
        }
        rows.into()
    }

    /// The values' top-level fields as an engine finds them: by id, under their current names.
    pub(crate) fn query(&self, files: &[NewFile]) -> Vec<Value> {
        let (mut rows, columns) = (Vec::new(), &self.settings.columns.schema.fields);
        for file in files {
            let stored = ParquetRecordBatchReader::try_new(file.bytes.clone(), 1).unwrap().schema();
            let current = |name: &str| {
                let id = &stored.field_with_name(name).unwrap().metadata()["PARQUET:field_id"];
                &columns.iter().find(|column| column.id.to_string() == *id).unwrap().name
            };
            for row in read(file) {
                let cells = row
                    .as_object()
                    .unwrap()
                    .iter()
                    .filter(|(name, _)| !KAFKA_COLUMNS[..4].contains(&name.as_str()));
                rows.push(cells.map(|(name, value)| (current(name), value.clone())).collect());
            }
        }
        rows
    }

    /// The columns before Kafka's.
    pub(crate) fn describe(&self) -> String {
        let fields = &self.settings.columns.schema.fields;
        describe_fields(&fields[..fields.len() - KAFKA_COLUMNS.len()])
    }
}

pub(crate) fn new_columns() -> Columns {
    let rules = Rules { keeps_history: true, has_connect_types: true, ..Rules::default() };
    Columns { rules, ..Columns::initial() }
}

pub(crate) fn record(name: &str, fields: Value) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

pub(crate) fn field(name: &str, ty: impl Into<Value>) -> Value {
    json!({"name": name, "type": ty.into()})
}

pub(crate) fn rows(values: &[impl AsRef<[u8]>]) -> Vec<Row<'_>> {
    let rows = values.iter().zip(0..).map(|(value, offset)| Row {
        offset,
        value: Some(value.as_ref()),
        ..Row::default()
    });
    rows.collect()
}

fn describe_fields(fields: &[Field]) -> String {
    let fields = fields.iter().map(|field| format!("{} {}", field.name, describe_type(&field.ty)));
    fields.collect::<Vec<_>>().join(", ")
}

fn describe_type(ty: &Type) -> String {
    match ty {
        Type::Primitive(primitive) => primitive.to_string(),
        Type::Nested(nested) => match &**nested {
            Nested::Struct { fields } => format!("({})", describe_fields(fields)),
            Nested::List { element, .. } => format!("[{}]", describe_type(element)),
            Nested::Map { key, value, .. } => {
                format!("<{} {}>", describe_type(key), describe_type(value))
            }
        },
    }
}

/// Null fields are left out.
pub(crate) fn read(file: &NewFile) -> Vec<Value> {
    let batches = ParquetRecordBatchReader::try_new(file.bytes.clone(), 1024).unwrap();
    batches.flat_map(|batch| values(&StructArray::from(batch.unwrap()))).collect()
}

fn values(array: &dyn Array) -> Vec<Value> {
    (0..array.len()).map(|index| value(array, index)).collect()
}

fn value(array: &dyn Array, index: usize) -> Value {
    match array.data_type() {
        _ if array.is_null(index) => Value::Null,
        DataType::Boolean => array.as_boolean().value(index).into(),
        DataType::Int32 => array.as_primitive::<Int32Type>().value(index).into(),
        DataType::Int64 => array.as_primitive::<Int64Type>().value(index).into(),
        DataType::Float32 => array.as_primitive::<Float32Type>().value(index).into(),
        DataType::Float64 => array.as_primitive::<Float64Type>().value(index).into(),
        DataType::Date32 => array.as_primitive::<Date32Type>().value(index).into(),
        DataType::Timestamp(..) => {
            array.as_primitive::<TimestampMicrosecondType>().value(index).into()
        }
        DataType::Decimal128(..) => {
            array.as_primitive::<Decimal128Type>().value_as_string(index).into()
        }
        DataType::Utf8 => array.as_string::<i32>().value(index).into(),
        DataType::Binary => String::from_utf8_lossy(array.as_binary::<i32>().value(index)).into(),
        DataType::List(_) => values(&array.as_list::<i32>().value(index)).into(),
        DataType::Map(..) => values(&array.as_map().value(index)).into(),
        DataType::Struct(fields) => {
            let members = fields.iter().zip(array.as_struct().columns());
            let members = members.map(|(field, column)| (field.name(), value(column, index)));
            members.filter(|(_, value)| !value.is_null()).collect()
        }
        other => panic!("a column has the type {other}"),
    }
}
