//! Finds the fields whose values a query of the column with their name would miss.

use super::naming::sanitize;
use super::origin::{Origin, Origins};
use crate::schema::{Field, Nested, Type};

/// Adds a note for each such column, at any depth. `path` is empty, or ends in a dot.
pub(super) fn find(fields: &[Field], origins: &Origins, path: &str, notes: &mut Vec<String>) {
    let columns: Vec<_> =
        fields.iter().filter_map(|field| Some((field, origins.get(&field.id)?))).collect();
    for (at, (column, origin)) in columns.iter().enumerate() {
        let (name, field, plain) = (&column.name, &origin.name, sanitize(&origin.name));
        if let Some((first, _)) = columns[..at].iter().find(|(_, old)| is_same_field(old, origin)) {
            let first = &first.name;
            notes.push(format!(
                "the field {field} is split between the columns {path}{first} and {path}{name}"
            ));
        } else if *name != plain
            && let Some((_, other)) = columns.iter().find(|(other, _)| other.name == plain)
        {
            let other = &other.name;
            notes.push(format!(
                "the field {field} is in the column {path}{name}; {path}{plain} has {other}"
            ));
        }
        let newest = origin.newest_field().map(|field| &field.name);
        if let Some(former) = newest.filter(|newest| *newest != field) {
            notes.push(format!("the field {former} is in the column {path}{name}"));
        }
        if let Some(fields) = struct_fields(&column.ty) {
            find(fields, origins, &format!("{path}{name}."), notes);
        }
    }
}

pub(super) fn is_same_field(old: &Origin, new: &Origin) -> bool {
    let follows = |earlier: &Origin, later: &Origin| {
        later.history.iter().any(|usage| {
            usage.field.aliases.contains(&earlier.name)
                && earlier.history.iter().any(|other| other.first < usage.first)
        })
    };
    old.name == new.name
        || old.numbers.iter().any(|number| new.numbers.contains(number))
        || follows(old, new)
        || follows(new, old)
}

fn struct_fields(ty: &Type) -> Option<&[Field]> {
    let Type::Nested(nested) = ty else { return None };
    match &**nested {
        Nested::Struct { fields } => Some(fields),
        Nested::List { element: inner, .. } | Nested::Map { value: inner, .. } => {
            struct_fields(inner)
        }
    }
}
