//! [`Layout`]: the columns that are written, as a flat list of nodes with their Arrow fields.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow_schema::{DataType, Field as ArrowField, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use ottla_iceberg_model::columns::{Columns, KAFKA_COLUMNS, Origins, RECORD_TYPE_COLUMNS};
use ottla_iceberg_model::schema::{Field, Nested, Primitive, Type};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;

use crate::FileError;

/// A value's validity, Parquet levels and dictionary index, as a share of one copy of its batch.
const VALUE_OVERHEAD: usize = 6;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) field: FieldRef,
    /// A struct's fields, or a list's element. A map is a list of structs.
    pub(super) children: Vec<usize>,
    pub(super) storage: Storage,
    /// What one value costs, even if it is null.
    pub(super) cost: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Storage {
    Fixed(usize),
    Bytes,
    List,
    Struct,
}

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) nodes: Vec<Node>,
    pub(super) by_id: BTreeMap<i32, usize>,
    /// The struct of a whole row.
    pub(super) root: usize,
    pub(super) kafka: [usize; KAFKA_COLUMNS.len()],
    /// Those of [`RECORD_TYPE_COLUMNS`] that the table has.
    pub(super) record_types: [Option<usize>; RECORD_TYPE_COLUMNS.len()],
    pub(super) schema: SchemaRef,
}

impl Layout {
    pub(super) fn new(columns: &Columns) -> Result<Self, FileError> {
        let (mut builder, has_types) = (Builder::default(), columns.rules.has_record_types);
        let (mut children, mut kafka) = (Vec::new(), [0; KAFKA_COLUMNS.len()]);
        for field in &columns.schema.fields {
            let name = field.name.as_str();
            let is_kafka =
                KAFKA_COLUMNS.contains(&name) || has_types && RECORD_TYPE_COLUMNS.contains(&name);
            children.extend(builder.field(field, (!is_kafka).then_some(&columns.origins))?);
        }
        for (node, expected) in kafka.iter_mut().zip(Columns::initial().schema.fields) {
            let found = columns.schema.field(&expected.name).filter(|field| {
                holds(&field.ty, &expected.ty) && !columns.origins.contains_key(&field.id)
            });
            *node = *found.and_then(|field| builder.by_id.get(&field.id)).ok_or_else(|| {
                FileError::Unsupported(format!(
                    "another program has changed the column {}; rename or drop it, and it is added again",
                    expected.name
                ))
            })?;
        }
        let schema = Arc::new(Schema::new(builder.fields(&children)));
        let root = builder.required_struct("row", children);
        let record_types = RECORD_TYPE_COLUMNS.map(|name| {
            builder.by_id.get(&columns.schema.field(name).filter(|_| has_types)?.id).copied()
        });
        Ok(Self { nodes: builder.nodes, by_id: builder.by_id, root, kafka, record_types, schema })
    }

    /// The element of a list, or the entry of a map.
    pub(super) fn element(&self, list: usize) -> usize {
        self.nodes[list].children[0]
    }

    /// The key and value of a map or of the headers.
    pub(super) fn entry(&self, list: usize) -> [usize; 2] {
        let children = &self.nodes[self.element(list)].children;
        [children[0], children[1]]
    }
}

/// Whether a Kafka column still takes its values.
fn holds(actual: &Type, expected: &Type) -> bool {
    let (Type::Nested(actual), Type::Nested(expected)) = (actual, expected) else {
        let widened = (&Type::Primitive(Primitive::Long), &Type::Primitive(Primitive::Int));
        return actual == expected || (actual, expected) == widened;
    };
    match (&**actual, &**expected) {
        (Nested::List { element, .. }, Nested::List { element: expected, .. }) => {
            holds(element, expected)
        }
        (Nested::Struct { fields }, Nested::Struct { fields: expected }) => {
            fields.len() >= expected.len() && fields.iter().zip(expected).all(|(a, b)| a.ty == b.ty)
        }
        _ => false,
    }
}

#[derive(Default)]
struct Builder {
    nodes: Vec<Node>,
    by_id: BTreeMap<i32, usize>,
}

/// `None` for a column that is not written.
type Added = Result<Option<usize>, FileError>;

impl Builder {
    /// With `origins`, only the fields that have one are written.
    fn field(&mut self, field: &Field, origins: Option<&Origins>) -> Added {
        let is_never_null = KAFKA_COLUMNS[..3].contains(&field.name.as_str());
        if field.required && !is_never_null {
            return Err(FileError::Unsupported(format!(
                "another program has made the column {} required; make it optional",
                field.name
            )));
        }
        if origins.is_some_and(|origins| !origins.contains_key(&field.id)) {
            return Ok(None);
        }
        self.node((field.id, &field.name), &field.ty, origins)
    }

    fn node(&mut self, (id, name): (i32, &str), ty: &Type, origins: Option<&Origins>) -> Added {
        let parts = match ty {
            Type::Primitive(primitive) => data_type(primitive).map(|ty| (ty, Vec::new())),
            Type::Nested(nested) => self.nested(nested, origins)?,
        };
        let Some((data_type, children)) = parts else { return Ok(None) };
        let metadata = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string())]);
        let node =
            self.push(ArrowField::new(name, data_type, true).with_metadata(metadata), children);
        self.by_id.insert(id, node);
        Ok(Some(node))
    }

    fn nested(
        &mut self,
        nested: &Nested,
        origins: Option<&Origins>,
    ) -> Result<Option<(DataType, Vec<usize>)>, FileError> {
        Ok(match nested {
            Nested::Struct { fields } => {
                let children =
                    fields.iter().filter_map(|field| self.field(field, origins).transpose());
                let children = children.collect::<Result<Vec<_>, _>>()?;
                (!children.is_empty()).then(|| (DataType::Struct(self.fields(&children)), children))
            }
            Nested::List { element_id, element, .. } => self
                .node((*element_id, "element"), element, origins)?
                .map(|node| (DataType::List(Arc::clone(&self.nodes[node].field)), vec![node])),
            Nested::Map { key_id, key, value_id, value, .. } => {
                let key = self.node((*key_id, "key"), key, origins)?;
                key.zip(self.node((*value_id, "value"), value, origins)?).map(|(key, value)| {
                    Arc::make_mut(&mut self.nodes[key].field).set_nullable(false);
                    let entry = self.required_struct("key_value", vec![key, value]);
                    (DataType::Map(Arc::clone(&self.nodes[entry].field), false), vec![entry])
                })
            }
        })
    }

    fn fields(&self, nodes: &[usize]) -> Fields {
        nodes.iter().map(|node| Arc::clone(&self.nodes[*node].field)).collect()
    }

    fn required_struct(&mut self, name: &str, children: Vec<usize>) -> usize {
        self.push(ArrowField::new_struct(name, self.fields(&children), false), children)
    }

    fn push(&mut self, field: ArrowField, children: Vec<usize>) -> usize {
        // A null list has no elements, but Parquet has a level for each leaf below it.
        let below: usize = children.iter().map(|child| self.nodes[*child].cost).sum();
        let (storage, cost) = match field.data_type() {
            DataType::Struct(_) => (Storage::Struct, 1 + below),
            DataType::List(_) | DataType::Map(..) => (Storage::List, 5 + below),
            DataType::Utf8 | DataType::Binary => (Storage::Bytes, 4 + VALUE_OVERHEAD),
            other => {
                let width = other.primitive_width().unwrap_or(1);
                (Storage::Fixed(width), width + VALUE_OVERHEAD)
            }
        };
        self.nodes.push(Node { field: Arc::new(field), children, storage, cost });
        self.nodes.len() - 1
    }
}

fn data_type(primitive: &Primitive) -> Option<DataType> {
    Some(match primitive {
        Primitive::Boolean => DataType::Boolean,
        Primitive::Int => DataType::Int32,
        Primitive::Long => DataType::Int64,
        Primitive::Float => DataType::Float32,
        Primitive::Double => DataType::Float64,
        Primitive::Decimal { precision, scale } => DataType::Decimal128(*precision, *scale as i8),
        Primitive::Date => DataType::Date32,
        Primitive::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
        Primitive::Timestamptz => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        Primitive::String => DataType::Utf8,
        Primitive::Binary => DataType::Binary,
        Primitive::Other(_) => return None,
    })
}
