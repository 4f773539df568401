//! Finds a record's schema, and builds the [`Plan`] that leads each of the schema's fields to its column.

use std::borrow::Cow;
use std::sync::Arc;

use ottla_iceberg_model::columns::{
    Binding, BoundMember, Cast, Columns, Encoding, RecordShape, Revision, Rules,
};
use ottla_iceberg_model::cursor::Row;
use ottla_schema::wire::{Framed, SchemaId, VALUE_HEADER};
use ottla_schema::{PayloadError, Schema, TypeId, Visitor};

use super::layout::Layout;
use super::row::{self, Refusal};

/// An error if the schema is unknown or invalid.
pub type Resolved = Result<(Arc<Schema>, Revision), Arc<str>>;

/// Returns `None` if the schema must be loaded first.
pub type Resolver<'a> = dyn FnMut(SchemaId) -> Option<Resolved> + 'a;

/// A schema and, for Protobuf, one of its messages.
pub(super) type PlanKey = (SchemaId, TypeId);

pub(super) struct Payload<'a> {
    pub(super) key: PlanKey,
    pub(super) schema: Arc<Schema>,
    revision: Revision,
    message: Cow<'static, [u32]>,
    bytes: &'a [u8],
}

impl<'a> Payload<'a> {
    pub(super) fn resolve(
        row: &Row<'a>,
        value: &'a [u8],
        resolve: &mut Resolver<'_>,
    ) -> Result<Self, Refusal> {
        let header = row::headers(row).filter(|(key, _)| *key == VALUE_HEADER.as_bytes()).last();
        let framed = Framed::parse(value, header.and_then(|(_, value)| value))?;
        let schema = resolve(framed.id).ok_or(Refusal::NeedsSchema)?;
        let (schema, revision) = schema.map_err(|error| Refusal::Invalid(error.to_string()))?;
        let (message, bytes) = framed.split(schema.format())?;
        Ok(Self {
            key: (framed.id, schema.root_type(&message, bytes)?),
            schema,
            revision,
            message,
            bytes,
        })
    }

    pub(super) fn shape(&self, rules: &Rules) -> RecordShape {
        RecordShape::of_schema(self.revision, self.schema.description(), self.key.1, rules)
    }

    /// Bytes that only happen to start with a schema's id must not add its columns.
    pub(super) fn validate(&self) -> Result<(), PayloadError> {
        self.schema.validate(&self.message, self.bytes)
    }

    pub(super) fn visit(&self, visitor: &mut impl Visitor) -> Result<(), PayloadError> {
        self.schema.visit(&self.message, self.bytes, visitor)
    }
}

/// Where a value goes.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) node: usize,
    pub(super) kind: Kind,
}

/// The numbers are indexes into [`Plan::members`] for a struct, and otherwise into [`Plan::items`].
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Leaf,
    Cast(Cast),
    Json,
    Struct(usize),
    List(usize),
    Map(usize),
}

/// A field or union branch. Without a target it goes to `_kafka_rest`.
pub(super) type Member = (Arc<str>, Option<Target>);

#[derive(Default)]
pub(super) struct Plan {
    pub(super) root: Option<Target>,
    pub(super) members: Vec<Vec<Member>>,
    pub(super) items: Vec<Target>,
}

impl Plan {
    /// `None` if the columns must change first.
    pub(super) fn new(shape: &RecordShape, columns: &Columns, layout: &Layout) -> Option<Self> {
        let (mut evolved, mut plan) = (columns.clone(), Self::default());
        let members = evolved.evolve(shape);
        if evolved != *columns {
            return None;
        }
        let index = plan.add_members(members, layout);
        plan.root = if shape.is_wrapped {
            plan.members[index][0].1
        } else {
            Some(Target { node: layout.root, kind: Kind::Struct(index) })
        };
        Some(plan)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let members: usize = self.members.iter().map(|members| 1 + members.capacity()).sum();
        (members + self.items.capacity()) * size_of::<Member>()
    }

    fn add_members(&mut self, members: Vec<BoundMember>, layout: &Layout) -> usize {
        let members = members.into_iter().map(|BoundMember { name, column }| {
            (
                name,
                column.and_then(|(id, binding)| {
                    Some(self.target(*layout.by_id.get(&id)?, binding, layout))
                }),
            )
        });
        let members = members.collect();
        self.members.push(members);
        self.members.len() - 1
    }

    fn add_item(&mut self, node: usize, binding: Binding, layout: &Layout) -> usize {
        let target = self.target(node, binding, layout);
        self.items.push(target);
        self.items.len() - 1
    }

    fn target(&mut self, node: usize, binding: Binding, layout: &Layout) -> Target {
        let kind = match binding {
            Binding::Leaf(Encoding::Json, _) => Kind::Json,
            Binding::Leaf(_, cast) => cast.map_or(Kind::Leaf, Kind::Cast),
            Binding::Struct(members) => Kind::Struct(self.add_members(members, layout)),
            Binding::List(item) => Kind::List(self.add_item(layout.element(node), *item, layout)),
            Binding::Map(item) => Kind::Map(self.add_item(layout.entry(node)[1], *item, layout)),
        };
        Target { node, kind }
    }
}
