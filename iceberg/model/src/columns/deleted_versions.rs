//! Undoes the renames of schema versions that were deleted from the registry, as after a wrong release.

use std::collections::BTreeMap;

use super::naming;
use super::origin::{Origin, Origins, Revision};
use crate::schema::{Field, Nested, Type};

/// For the last schema id of every usage, the versions of its subjects that are not deleted.
type LiveVersions = BTreeMap<i32, Vec<Revision>>;

pub(super) fn follow(fields: &mut [Field], origins: &mut Origins, live: &LiveVersions) {
    let mut renames = Vec::new();
    for (index, field) in fields.iter_mut().enumerate() {
        let name = origins.get_mut(&field.id).and_then(|origin| update_history(origin, live));
        renames.extend(name.map(|name| (index, name)));
        if let Some(fields) = struct_fields(&mut field.ty) {
            follow(fields, origins, live);
        }
    }
    let is_taken = |name: &str, renames: &[(usize, String)]| {
        fields.iter().enumerate().any(|(index, field)| {
            origins.get(&field.id).is_some_and(|origin| origin.name == name)
                && renames.iter().all(|(renamed, _)| *renamed != index)
        })
    };
    while let Some(at) = renames.iter().position(|(_, name)| is_taken(name, &renames)) {
        renames.remove(at);
    }
    naming::rename(fields, origins, renames);
}

/// Marks the usages of deleted versions, and returns the column's new name if it needs one.
fn update_history(origin: &mut Origin, live: &LiveVersions) -> Option<String> {
    let mut is_affected = false;
    for usage in &mut origin.history {
        let versions = &live[&usage.last.0];
        is_affected |= usage.is_deleted;
        if versions.iter().any(|version| (usage.first..=usage.last).contains(version)) {
            usage.is_deleted = false;
        } else if versions.iter().any(|version| *version < usage.first) {
            // Deleting the oldest versions or a whole subject is no rollback.
            (usage.is_deleted, is_affected) = (true, true);
        }
    }
    let newest = origin.newest_field()?;
    let is_one_field = origin
        .history
        .iter()
        .all(|usage| (usage.field.record, usage.field.number) == (newest.record, newest.number));
    (is_affected && is_one_field && newest.name != origin.name).then(|| newest.name.clone())
}

fn struct_fields(ty: &mut Type) -> Option<&mut [Field]> {
    let Type::Nested(nested) = ty else { return None };
    match &mut **nested {
        Nested::Struct { fields } => Some(fields),
        Nested::List { element: inner, .. } | Nested::Map { value: inner, .. } => {
            struct_fields(inner)
        }
    }
}
