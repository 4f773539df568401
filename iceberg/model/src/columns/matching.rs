//! Decides which of a struct's columns each field of a schema fills, and whether it renames that column.
//!
//! Invariants: a schema in a column's history always fills that column. A value is under its field's name,
//! or under one that a newer schema of the same record gave that field by number or alias. In doubt a field
//! gets a new column.

use super::origin::{Declaration, HISTORY_MAX, Origin, Origins, Revision};
use super::shape::{Member, Shape};
use crate::schema::{Field, Nested, Primitive, Type};

/// Why a column belongs to a field, strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    /// The history has exactly this schema.
    Recorded,
    /// The history has a range of schemas with this one.
    InRange,
    NumberAndName,
    Number,
    Alias,
    /// The alias is also the name of another field, which is then the new one.
    ReusedAlias,
    Name,
    FormerName,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Unchanged,
    Widened,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Choice {
    /// Among the struct's columns.
    pub(super) index: usize,
    pub(super) renames: bool,
}

pub(super) struct Matcher<'a> {
    pub(super) fields: &'a [Field],
    pub(super) origins: &'a Origins,
    pub(super) members: &'a [Member],
    /// `None` for JSON without a schema.
    pub(super) revision: Option<Revision>,
}

impl Matcher<'_> {
    /// Each member's column. No two members share one.
    pub(super) fn assign(&self) -> Vec<Option<Choice>> {
        let mut candidates = Vec::new();
        for (index, origin) in self.columns() {
            candidates.extend(self.members.iter().enumerate().filter_map(|(position, member)| {
                let (reason, renames) = self.find_match(origin, &member.field)?;
                Some((reason, self.fit(index, member)?, position, Choice { index, renames }))
            }));
        }
        candidates.sort_unstable();
        loop {
            let mut assigned = vec![None; self.members.len()];
            let mut taken = vec![None; self.fields.len()];
            for &(_, _, position, choice) in &candidates {
                if assigned[position].is_none() && taken[choice.index].is_none() {
                    (assigned[position], taken[choice.index]) =
                        (Some(choice), Some(choice.renames));
                }
            }
            // A column that keeps the name gets the field's values, so no other is renamed for it.
            let is_name_kept = |member: &Member| {
                self.columns().any(|(index, origin)| {
                    origin.name == member.field.name
                        && taken[index] != Some(true)
                        && self.fit(index, member).is_some()
                })
            };
            let before = candidates.len();
            candidates.retain(|&(_, _, position, choice)| {
                !(choice.renames
                    && assigned[position] == Some(choice)
                    && is_name_kept(&self.members[position]))
            });
            if candidates.len() == before {
                return assigned;
            }
        }
    }

    fn columns(&self) -> impl Iterator<Item = (usize, &Origin)> {
        let all = self.fields.iter().enumerate();
        all.filter_map(|(index, field)| Some((index, self.origins.get(&field.id)?)))
    }

    fn has_column(&self, name: &str) -> bool {
        self.columns()
            .any(|(_, origin)| origin.name == name || origin.had_name_before_history(name))
    }

    fn has_member(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.field.name == name)
    }

    fn fit(&self, index: usize, member: &Member) -> Option<Fit> {
        let (column, shape) = (&self.fields[index], member.shape.as_ref()?);
        fit(&column.ty, shape).filter(|_| shape.encoding() == self.origins[&column.id].encoding)
    }

    /// Also returns whether the field renames the column.
    fn find_match(&self, origin: &Origin, field: &Declaration) -> Option<(Match, bool)> {
        let has_number = field.field_number().is_some_and(|one| origin.numbers.contains(&one));
        let has_name = origin.name == field.name;
        if !has_number && !origin.has_name(&field.name) && !field.aliases.contains(&origin.name) {
            return None;
        }
        let Some(revision) = self.revision else {
            return Some((if has_name { Match::Name } else { Match::FormerName }, false));
        };
        let recorded =
            origin.history.iter().filter(|usage| usage.overlaps(field, revision, revision));
        let recorded = recorded
            .map(|usage| if usage.first == usage.last { Match::Recorded } else { Match::InRange });
        if let Some(reason) = recorded.min() {
            return Some((reason, false));
        }
        match (has_number, has_name) {
            (true, true) => Some((Match::NumberAndName, false)),
            (true, false) => match_number(origin, field, revision),
            (false, true) => Some((Match::Name, false)),
            // With another number, a former name belongs to another field.
            _ if field.number.is_some() => None,
            _ => self.match_alias(origin, field, revision),
        }
    }

    fn match_alias(
        &self,
        origin: &Origin,
        field: &Declaration,
        revision: Revision,
    ) -> Option<(Match, bool)> {
        let alias = |is_reused| if is_reused { Match::ReusedAlias } else { Match::Alias };
        if field.aliases.contains(&origin.name)
            && may_rename(origin, field, revision)
            && !self.has_column(&field.name)
        {
            return Some((alias(self.has_member(&origin.name)), true));
        }
        let own = || origin.history.iter().filter(|usage| usage.field.record == field.record);
        let next = own().filter(|usage| usage.last > revision).min_by_key(|usage| usage.first);
        // An older schema had already renamed the column, so the name was free for another field.
        let is_reused = own().any(|usage| {
            usage.first <= revision
                && (usage.field.name == origin.name || usage.field.aliases.contains(&field.name))
        });
        let is_foreign = !origin.history.is_empty() && own().next().is_none();
        if is_reused || is_foreign || !origin.has_name(&field.name) {
            return None;
        }
        let is_renamed_later = next.is_some_and(|next| {
            next.field.name == field.name
                || (next.field.aliases.contains(&field.name) && !self.has_member(&next.field.name))
        });
        Some((
            if is_renamed_later { alias(self.has_column(&field.name)) } else { Match::FormerName },
            false,
        ))
    }
}

/// For a column that has held the field's number, and has another name.
fn match_number(origin: &Origin, field: &Declaration, revision: Revision) -> Option<(Match, bool)> {
    let is_newer =
        Some(revision.0) >= origin.schema_id && !origin.had_name_before_history(&field.name);
    let has_successor = origin
        .history
        .iter()
        .any(|usage| usage.last > revision && usage.field.field_number() == field.field_number());
    if has_successor || !is_newer {
        // A column that this field had only by its name says nothing about older schemas.
        let is_own = has_successor
            || origin.history.is_empty()
            || origin.numbers.len() == 1
            || origin.has_name(&field.name);
        return is_own.then_some((Match::Number, false));
    }
    may_rename(origin, field, revision).then_some((Match::Number, true))
}

/// A rename also applies to the old rows, so they must all be from older versions of this field.
fn may_rename(origin: &Origin, field: &Declaration, revision: Revision) -> bool {
    // The number of a field that only deleted versions had is free for another field.
    (origin.history.is_empty() || origin.newest_field().is_some())
        && origin.history.len() < HISTORY_MAX
        && origin.numbers.iter().all(|number| Some(*number) == field.field_number())
        && origin
            .history
            .iter()
            .all(|usage| usage.last < revision && usage.field.record == field.record)
}

fn fit(ty: &Type, shape: &Shape) -> Option<Fit> {
    match (ty, shape) {
        (Type::Primitive(column), Shape::Leaf(wanted, ..)) if widens(column, wanted) => {
            Some(Fit::Widened)
        }
        (Type::Primitive(column), Shape::Leaf(wanted, ..)) => {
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
pub(super) fn widens(from: &Primitive, to: &Primitive) -> bool {
    use Primitive::{Decimal, Double, Float, Int, Long};
    match (from, to) {
        (Int, Long) | (Float, Double) => true,
        (Decimal { precision, scale }, Decimal { precision: wider, scale: same }) => {
            precision < wider && scale == same
        }
        _ => false,
    }
}
