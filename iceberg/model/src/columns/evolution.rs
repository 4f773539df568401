//! Matches a record's fields with a table's columns, and adds, widens and renames columns for them.

use std::sync::Arc;

use super::naming::{self, KAFKA_PREFIX};
use super::origin::{Encoding, Origin, Origins};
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
    Leaf(Encoding),
    Struct(Vec<BoundMember>),
    List(Box<Self>),
    Map(Box<Self>),
}

/// Why a column belongs to a field, strongest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    NumberAndName,
    Number,
    Name,
    FormerName,
    Alias,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Unchanged,
    Widened,
}

pub(super) struct Evolution<'a> {
    pub(super) last_id: &'a mut i32,
    pub(super) origins: &'a mut Origins,
    pub(super) leaves_left: usize,
    pub(super) schema_id: Option<i32>,
    pub(super) has_changed: bool,
}

impl Evolution<'_> {
    /// A column that this call adds is bound only by the next one.
    pub(super) fn members(
        &mut self,
        fields: &mut Vec<Field>,
        members: &[Member],
    ) -> Vec<BoundMember> {
        let assigned = self.assign(fields, members);
        let mut bound = Vec::with_capacity(members.len());
        for (member, index) in members.iter().zip(&assigned) {
            let column = index.zip(member.shape.as_ref()).and_then(|(index, shape)| {
                self.update_origin(fields, index, member);
                Some((fields[index].id, self.bind(&mut fields[index].ty, shape)?))
            });
            bound.push(BoundMember { name: Arc::clone(&member.name), column });
        }
        // After the renames, which can free a name.
        for (member, _) in members.iter().zip(assigned).filter(|(_, index)| index.is_none()) {
            self.add(fields, member);
        }
        bound
    }

    /// The index of each member's column. No two members share one.
    fn assign(&self, fields: &[Field], members: &[Member]) -> Vec<Option<usize>> {
        let mut candidates = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            let Some(origin) = self.origins.get(&field.id) else { continue };
            candidates.extend(members.iter().enumerate().filter_map(|(position, member)| {
                let reason = find_match(origin, member)?;
                let shape =
                    member.shape.as_ref().filter(|shape| shape.encoding() == origin.encoding)?;
                Some((reason, fit(&field.ty, shape)?, position, index))
            }));
        }
        candidates.sort_unstable();
        let (mut assigned, mut is_taken) = (vec![None; members.len()], vec![false; fields.len()]);
        for (_, _, position, index) in candidates {
            if assigned[position].is_none() && !is_taken[index] {
                (assigned[position], is_taken[index]) = (Some(index), true);
            }
        }
        assigned
    }

    fn update_origin(&mut self, fields: &mut [Field], index: usize, member: &Member) {
        let id = fields[index].id;
        let mut origin = self.origins[&id].clone();
        let schema_id = member.number.and(self.schema_id);
        let is_older = schema_id.is_some() && schema_id < origin.schema_id;
        if !origin.has_name(&member.name) && !is_older {
            origin.aliases.push(std::mem::replace(&mut origin.name, member.name.to_string()));
            origin.schema_id = schema_id;
            naming::rename(fields, index, &origin, self.origins);
        }
        for alias in &member.aliases {
            if !origin.has_name(alias) {
                origin.aliases.push(alias.clone());
            }
        }
        origin.numbers.extend(member.number.filter(|number| !origin.numbers.contains(number)));
        self.has_changed |= origin != self.origins[&id];
        self.origins.insert(id, origin);
    }

    fn bind(&mut self, ty: &mut Type, shape: &Shape) -> Option<Binding> {
        Some(match (ty, shape) {
            (Type::Primitive(column), Shape::Leaf(wanted, encoding)) => {
                if widens(column, wanted) {
                    (*column, self.has_changed) = (wanted.clone(), true);
                }
                Binding::Leaf(*encoding)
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

    fn add(&mut self, fields: &mut Vec<Field>, member: &Member) {
        let Some(shape) = member.shape.as_ref().filter(|_| self.leaves_left > 0) else { return };
        let id = self.next_id();
        let origin = Origin {
            name: member.name.to_string(),
            aliases: member.aliases.clone(),
            numbers: Vec::from_iter(member.number),
            schema_id: member.number.and(self.schema_id),
            encoding: shape.encoding(),
        };
        let is_kafka = |field: &Field| {
            field.name.starts_with(KAFKA_PREFIX) && !self.origins.contains_key(&field.id)
        };
        let index = fields.iter().position(is_kafka).unwrap_or(fields.len());
        fields.insert(index, optional(id, "", self.new_type(shape)));
        naming::rename(fields, index, &origin, self.origins);
        self.origins.insert(id, origin);
        self.has_changed = true;
    }

    /// Needs one free leaf. A map's key is counted after its value, so that no struct stays empty.
    fn new_type(&mut self, shape: &Shape) -> Type {
        let nested = match shape {
            Shape::Leaf(primitive, _) => return self.new_leaf(primitive),
            Shape::Struct(members) => {
                let mut fields = Vec::new();
                members.iter().for_each(|member| self.add(&mut fields, member));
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

fn find_match(origin: &Origin, member: &Member) -> Option<Match> {
    let has_number = member.number.is_some_and(|number| origin.numbers.contains(&number));
    match (has_number, origin.name == *member.name) {
        (true, true) => Some(Match::NumberAndName),
        (true, false) => Some(Match::Number),
        (false, true) => Some(Match::Name),
        // With another number, a former name belongs to another field.
        _ if member.number.is_some() => None,
        _ if origin.has_name(&member.name) => Some(Match::FormerName),
        _ => member.aliases.iter().any(|alias| origin.has_name(alias)).then_some(Match::Alias),
    }
}

fn fit(ty: &Type, shape: &Shape) -> Option<Fit> {
    match (ty, shape) {
        (Type::Primitive(column), Shape::Leaf(wanted, _)) if widens(column, wanted) => {
            Some(Fit::Widened)
        }
        (Type::Primitive(column), Shape::Leaf(wanted, _)) => {
            (column == wanted || widens(wanted, column)).then_some(Fit::Unchanged)
        }
        (Type::Primitive(_), _) => None,
        (Type::Nested(nested), _) => match (&**nested, shape) {
            (Nested::Struct { .. }, Shape::Struct(_)) => Some(Fit::Unchanged),
            (Nested::List { element, .. }, Shape::List(inner)) => fit(element, inner),
            (Nested::Map { key: Type::Primitive(key), value, .. }, Shape::Map(wanted, inner)) => {
                fit(value, inner).filter(|_| key == wanted)
            }
            _ => None,
        },
    }
}

/// Iceberg's type promotions.
fn widens(from: &Primitive, to: &Primitive) -> bool {
    use Primitive::{Decimal, Double, Float, Int, Long};
    match (from, to) {
        (Int, Long) | (Float, Double) => true,
        (Decimal { precision, scale }, Decimal { precision: wider, scale: same }) => {
            precision < wider && scale == same
        }
        _ => false,
    }
}
