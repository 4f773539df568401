//! Adds, widens and renames a table's columns for a record's fields, and records which fields fill them.

use std::sync::Arc;

use super::matching::{Choice, Matcher, widens};
use super::naming::{self, KAFKA_PREFIX};
use super::origin::{Declaration, Encoding, HISTORY_MAX, Origin, Origins, Revision, Usage};
use super::rules::Cast;
use super::shape::{Member, Shape};
use crate::schema::{Field, Nested, Primitive, Type};

/// Where the field or union branch at the same position goes.
#[derive(Debug)]
pub struct BoundMember {
    pub name: Arc<str>,
    /// The field id of its column, if it has one.
    pub column: Option<(i32, Binding)>,
}

/// How a value is written to its column.
#[derive(Debug)]
pub enum Binding {
    Leaf(Encoding, Option<Cast>),
    Struct(Vec<BoundMember>),
    List(Box<Self>),
    Map(Box<Self>),
}

pub(super) struct Evolution<'a> {
    pub(super) last_id: &'a mut i32,
    pub(super) origins: &'a mut Origins,
    pub(super) leaves_left: usize,
    pub(super) revision: Option<Revision>,
    pub(super) keeps_history: bool,
    pub(super) has_changed: bool,
}

impl Evolution<'_> {
    /// A column that this call adds is bound only by the next one.
    pub(super) fn members(
        &mut self,
        fields: &mut Vec<Field>,
        members: &[Member],
    ) -> Vec<BoundMember> {
        let assigned =
            Matcher { fields, origins: self.origins, members, revision: self.revision }.assign();
        self.rename(fields, members, &assigned);
        let mut bound = Vec::with_capacity(members.len());
        for (member, choice) in members.iter().zip(&assigned) {
            let column =
                choice.zip(member.shape.as_ref()).and_then(|(Choice { index, .. }, shape)| {
                    self.record_usage(fields, index, &member.field);
                    Some((fields[index].id, self.bind(&mut fields[index].ty, shape)?))
                });
            bound.push(BoundMember { name: member.field.name.as_str().into(), column });
        }
        // After the renames, which can free a name.
        let missing = members.iter().zip(assigned).filter(|(_, choice)| choice.is_none());
        self.add_all(fields, missing.map(|(member, _)| member).collect());
        bound
    }

    fn rename(&mut self, fields: &mut [Field], members: &[Member], assigned: &[Option<Choice>]) {
        let mut renames = Vec::new();
        for (Member { field, .. }, choice) in members.iter().zip(assigned) {
            let Some(Choice { index, renames: true }) = *choice else { continue };
            let schema_id = self.schema_id(field);
            self.origins.entry(fields[index].id).and_modify(|one| one.schema_id = schema_id);
            renames.push((index, field.name.clone()));
        }
        self.has_changed |= !renames.is_empty();
        naming::rename(fields, self.origins, renames);
    }

    fn schema_id(&self, field: &Declaration) -> Option<i32> {
        field.number.and(self.revision).map(|revision| revision.0)
    }

    fn record_usage(&mut self, fields: &[Field], index: usize, field: &Declaration) {
        let id = fields[index].id;
        let mut origin = self.origins[&id].clone();
        for alias in &field.aliases {
            if !origin.has_name(alias) {
                origin.aliases.push(alias.clone());
            }
        }
        origin
            .numbers
            .extend(field.field_number().filter(|number| !origin.numbers.contains(number)));
        if let Some(at) = self.revision.filter(|_| self.keeps_history)
            && !origin.history.iter().any(|usage| usage.overlaps(field, at, at))
        {
            // A range must not grow over a schema whose field is in another column.
            let is_free = |usage: &Usage| {
                let others = fields.iter().filter(|other| other.id != id);
                let mut usages = others
                    .filter_map(|other| self.origins.get(&other.id))
                    .flat_map(|other| &other.history);
                !usages.any(|other| other.overlaps(field, usage.first.min(at), usage.last.max(at)))
            };
            let has_space = origin.history.len() < HISTORY_MAX;
            match origin.history.iter_mut().find(|usage| usage.field == *field && is_free(usage)) {
                Some(usage) => {
                    usage.is_deleted = false;
                    (usage.first, usage.last) = (usage.first.min(at), usage.last.max(at))
                }
                None if has_space => origin.history.push(Usage {
                    field: field.clone(),
                    first: at,
                    last: at,
                    is_deleted: false,
                }),
                None => {}
            }
        }
        self.has_changed |= origin != self.origins[&id];
        self.origins.insert(id, origin);
    }

    fn bind(&mut self, ty: &mut Type, shape: &Shape) -> Option<Binding> {
        Some(match (ty, shape) {
            (Type::Primitive(column), Shape::Leaf(wanted, encoding, cast)) => {
                if widens(column, wanted) {
                    (*column, self.has_changed) = (wanted.clone(), true);
                }
                Binding::Leaf(*encoding, *cast)
            }
            (Type::Primitive(_), _) => return None,
            (Type::Nested(nested), _) => match (&mut **nested, shape) {
                (Nested::Struct { fields }, Shape::Struct(members)) => {
                    Binding::Struct(self.members(fields, members))
                }
                (Nested::List { element, .. }, Shape::List(inner)) => {
                    Binding::List(self.bind(element, inner)?.into())
                }
                (Nested::Map { value, .. }, Shape::Map(_, inner)) => {
                    Binding::Map(self.bind(value, inner)?.into())
                }
                _ => return None,
            },
        })
    }

    fn add_all(&mut self, fields: &mut Vec<Field>, mut members: Vec<&Member>) {
        naming::sort_by_claim(&mut members, |member| &member.field.name);
        members.into_iter().for_each(|member| self.add(fields, member));
    }

    fn add(&mut self, fields: &mut Vec<Field>, member: &Member) {
        let Some(shape) = member.shape.as_ref().filter(|_| self.leaves_left > 0) else { return };
        let id = self.next_id();
        let origin = Origin {
            name: member.field.name.clone(),
            schema_id: self.schema_id(&member.field),
            encoding: shape.encoding(),
            ..Origin::default()
        };
        let is_kafka = |field: &Field| {
            field.name.starts_with(KAFKA_PREFIX) && !self.origins.contains_key(&field.id)
        };
        let index = fields.iter().position(is_kafka).unwrap_or(fields.len());
        fields.insert(index, optional(id, "", self.new_type(shape)));
        self.origins.insert(id, origin);
        naming::assign(fields, index, self.origins);
        self.record_usage(fields, index, &member.field);
        self.has_changed = true;
    }

    /// Needs one free leaf. A map's key is counted after its value, so that no struct stays empty.
    fn new_type(&mut self, shape: &Shape) -> Type {
        let nested = match shape {
            Shape::Leaf(primitive, ..) => return self.new_leaf(primitive),
            Shape::Struct(members) => {
                let mut fields = Vec::new();
                self.add_all(&mut fields, members.iter().collect());
                Nested::Struct { fields }
            }
            Shape::List(inner) => Nested::List {
                element_id: self.next_id(),
                element_required: false,
                element: self.new_type(inner),
            },
            Shape::Map(key, inner) => Nested::Map {
                key_id: self.next_id(),
                value_id: self.next_id(),
                value_required: false,
                value: self.new_type(inner),
                key: self.new_leaf(key),
            },
        };
        Type::Nested(nested.into())
    }

    fn new_leaf(&mut self, primitive: &Primitive) -> Type {
        self.leaves_left = self.leaves_left.saturating_sub(1);
        Type::Primitive(primitive.clone())
    }

    fn next_id(&mut self) -> i32 {
        *self.last_id += 1;
        *self.last_id
    }
}

pub(super) fn optional(id: i32, name: &str, ty: Type) -> Field {
    Field { id, name: name.to_owned(), required: false, ty, doc: None }
}
