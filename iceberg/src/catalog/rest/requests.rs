//! The bodies of the requests that create a table and commit to it.

use ottla_iceberg_model::metadata::{
    COLUMNS_PROPERTY, Change, FORMAT_VERSION, MAIN_BRANCH, TableMetadata,
};
use ottla_iceberg_model::partitioning::PartitionSpec;
use ottla_iceberg_model::schema::Schema;
use serde_json::{Value, json};

/// The id of the schema or spec that the same commit adds.
const LAST_ADDED: i32 = -1;

pub(super) fn create(name: &str, empty: &TableMetadata, location: Option<&str>) -> Value {
    let mut properties = json!(empty.properties);
    properties["format-version"] = FORMAT_VERSION.to_string().into();
    properties["write.metadata.delete-after-commit.enabled"] = "true".into();
    properties["write.metadata.previous-versions-max"] = "20".into();
    let mut body = json!({
        "name": name,
        "schema": empty.schemas.first(),
        "partition-spec": empty.partition_specs.first(),
        "stage-create": false,
        "properties": properties,
    });
    if let Some(location) = location {
        body["location"] = location.into();
    }
    body
}

pub(super) fn commit(base: &TableMetadata, change: Change) -> Value {
    let (requirements, mut updates) = (requirements(base, &change), Vec::new());
    if let Some((schema, last_column_id)) = change.schema {
        set_schema(&mut updates, base, schema, last_column_id);
    }
    if let Some(spec) = change.spec {
        set_spec(&mut updates, base, spec);
    }
    if let Some(snapshot) = change.snapshot {
        updates.push(json!({"action": "add-snapshot", "snapshot": snapshot}));
        let mut update = json!(base.main_at(snapshot.snapshot_id));
        update["action"] = "set-snapshot-ref".into();
        update["ref-name"] = MAIN_BRANCH.into();
        updates.push(update);
    }
    for name in change.expired_refs {
        updates.push(json!({"action": "remove-snapshot-ref", "ref-name": name}));
    }
    // Catalogs on older releases of Iceberg accept only one id in an update.
    for id in change.expired {
        updates.push(json!({"action": "remove-snapshots", "snapshot-ids": [id]}));
    }
    if !change.properties.is_empty() {
        updates.push(json!({"action": "set-properties", "updates": change.properties}));
    }
    json!({"requirements": requirements, "updates": updates})
}

fn requirements(base: &TableMetadata, change: &Change) -> Vec<Value> {
    let head = base.current_snapshot().map(|snapshot| snapshot.snapshot_id);
    let mut all = vec![
        json!({"type": "assert-table-uuid", "uuid": base.table_uuid}),
        json!({"type": "assert-ref-snapshot-id", "ref": MAIN_BRANCH, "snapshot-id": head}),
    ];
    // What expires depends on where the other branches and tags are.
    if !change.expired.is_empty() || !change.expired_refs.is_empty() {
        all.extend(base.refs.iter().filter(|(name, _)| *name != MAIN_BRANCH).map(|(name, named)| {
            json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": named.snapshot_id})
        }));
    }
    let mut require =
        |name: &str, id: i32| all.push(json!({"type": format!("assert-{name}"), name: id}));
    // A spec and the columns' origins refer to the schema's fields.
    if change.schema.is_some()
        || change.spec.is_some()
        || change.properties.contains_key(COLUMNS_PROPERTY)
    {
        require("current-schema-id", base.current_schema_id);
        require("last-assigned-field-id", base.last_column_id);
    }
    if change.spec.is_some() {
        require("default-spec-id", base.default_spec_id);
        require("last-assigned-partition-id", base.last_partition_id);
    }
    all
}

/// A catalog does not add a schema that the table once had, and then refuses [`LAST_ADDED`].
fn set_schema(updates: &mut Vec<Value>, base: &TableMetadata, mut schema: Schema, last_id: i32) {
    let known = base.schemas.iter().find(|known| known.fields == schema.fields);
    if known.is_none() {
        schema.schema_id =
            base.schemas.iter().map(|old| old.schema_id.saturating_add(1)).fold(0, i32::max);
        updates.push(json!({"action": "add-schema", "schema": schema, "last-column-id": last_id}));
    }
    let id = known.map_or(LAST_ADDED, |known| known.schema_id);
    updates.push(json!({"action": "set-current-schema", "schema-id": id}));
}

fn set_spec(updates: &mut Vec<Value>, base: &TableMetadata, mut spec: PartitionSpec) {
    let known = base.partition_specs.iter().find(|known| known.fields == spec.fields);
    if known.is_none() {
        spec.spec_id =
            base.partition_specs.iter().map(|old| old.spec_id.saturating_add(1)).fold(0, i32::max);
        updates.push(json!({"action": "add-spec", "spec": spec}));
    }
    let id = known.map_or(LAST_ADDED, |known| known.spec_id);
    updates.push(json!({"action": "set-default-spec", "spec-id": id}));
}
