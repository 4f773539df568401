//! A table's `metadata.json` in format version 2, and the changes that a commit makes to it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::columns::{Columns, Rules};
use crate::partitioning::PartitionSpec;
use crate::schema::Schema;
use crate::snapshot::Snapshot;
use crate::status::Problem;

pub const FORMAT_VERSION: u8 = 2;
pub const MAIN_BRANCH: &str = "main";

/// The table properties that say where the rows come from.
pub const TOPIC_PROPERTY: &str = "ottla.topic";
pub const TOPIC_ID_PROPERTY: &str = "ottla.topic-id";
pub const CLUSTER_ID_PROPERTY: &str = "ottla.cluster-id";
/// [`Progress`](crate::round::Progress), as JSON.
pub const PROGRESS_PROPERTY: &str = "ottla.progress";
/// The sequence number of the snapshot that last changed the progress. 0.2.0 does not write it.
pub const PROGRESS_SEQUENCE_PROPERTY: &str = "ottla.progress-sequence";
/// The manifest lists of expired snapshots that a sweep has yet to read, as a JSON list. It is optional.
pub const EXPIRED_LISTS_PROPERTY: &str = "ottla.expired-lists";
/// [`Columns::origins`], as JSON.
pub const COLUMNS_PROPERTY: &str = "ottla.columns";
/// Present if the table has [`Rules::has_connect_types`].
pub const CONNECT_TYPES_PROPERTY: &str = "ottla.connect-types";
/// Present if the table has [`Rules::has_record_types`].
pub const RECORD_TYPES_PROPERTY: &str = "ottla.record-types";
/// The latest [`Erasure`](crate::erasure::Erasure), as JSON. It is optional.
pub const ERASURE_PROPERTY: &str = "ottla.erasure";
/// The data files that were found missing or damaged, as a JSON list. It is optional.
pub const UNREADABLE_PROPERTY: &str = "ottla.unreadable-files";
/// Set once the table's retention has dropped rows.
pub const EXPIRED_ROWS_PROPERTY: &str = "ottla.expired-rows";

/// Begins the last member of a metadata file: the CRC-32C of the bytes before it. Readers ignore it.
const CHECKSUM_MEMBER: &str = r#","ottla-checksum":"#;

/// Partition field ids start above this.
const NO_PARTITION_FIELD: i32 = 999;

pub type Properties = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TableMetadata {
    pub format_version: u8,
    pub table_uuid: String,
    pub location: String,
    #[serde(default)]
    pub last_sequence_number: i64,
    pub last_updated_ms: i64,
    pub last_column_id: i32,
    pub current_schema_id: i32,
    pub schemas: Vec<Schema>,
    pub default_spec_id: i32,
    pub partition_specs: Vec<PartitionSpec>,
    pub last_partition_id: i32,
    pub default_sort_order_id: i32,
    pub sort_orders: Value,
    #[serde(default)]
    pub properties: Properties,
    /// Java writes -1 for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_snapshot_id: Option<i64>,
    #[serde(default)]
    pub refs: BTreeMap<String, Reference>,
    #[serde(default)]
    pub snapshots: Vec<Snapshot>,
    #[serde(default)]
    pub snapshot_log: Vec<HistoryEntry>,
}

/// A branch or tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Reference {
    pub snapshot_id: i64,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_snapshots_to_keep: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_snapshot_age_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ref_age_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct HistoryEntry {
    pub snapshot_id: i64,
    pub timestamp_ms: i64,
}

/// One atomic change. It is valid only for the metadata that it was made for, and is never applied to later
/// metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The new current schema and the highest field id. The catalog assigns the schema id.
    pub schema: Option<(Schema, i32)>,
    /// The new default spec. The catalog assigns its id.
    pub spec: Option<PartitionSpec>,
    /// The new head of the main branch.
    pub snapshot: Option<Snapshot>,
    pub expired: BTreeSet<i64>,
    pub expired_refs: BTreeSet<String>,
    pub properties: Properties,
}

/// A property whose value is JSON.
pub fn json_property(name: &str, value: &impl Serialize) -> (String, String) {
    (name.to_owned(), serde_json::to_string(value).unwrap_or_default())
}

impl TableMetadata {
    /// An empty, unpartitioned table with Kafka's columns.
    #[must_use]
    pub fn new(
        table_uuid: String,
        location: String,
        mut properties: Properties,
        now: Timestamp,
    ) -> Self {
        let columns = Columns::initial();
        properties.extend([json_property(COLUMNS_PROPERTY, &columns.origins)]);
        Self {
            format_version: FORMAT_VERSION,
            table_uuid,
            location,
            last_sequence_number: 0,
            last_updated_ms: now.0,
            last_column_id: columns.last_id,
            current_schema_id: columns.schema.schema_id,
            schemas: vec![columns.schema],
            default_spec_id: 0,
            partition_specs: vec![PartitionSpec::default()],
            last_partition_id: NO_PARTITION_FIELD,
            default_sort_order_id: 0,
            sort_orders: json!([{"order-id": 0, "fields": []}]),
            properties,
            current_snapshot_id: None,
            refs: BTreeMap::new(),
            snapshots: Vec::new(),
            snapshot_log: Vec::new(),
        }
    }

    /// The contents of a metadata file.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut json = serde_json::to_string(self).unwrap_or_default();
        json.pop();
        format!("{json}{CHECKSUM_MEMBER}{}}}", crc32c::crc32c(json.as_bytes()))
    }

    /// # Errors
    /// The file is not what [`Self::encode`] wrote. One wrong digit in an offset would lose rows.
    pub fn decode(file: &[u8]) -> Result<Self, String> {
        let parts = str::from_utf8(file)
            .ok()
            .and_then(|text| text.strip_suffix('}')?.rsplit_once(CHECKSUM_MEMBER));
        if !parts
            .is_some_and(|(json, checksum)| checksum.parse() == Ok(crc32c::crc32c(json.as_bytes())))
        {
            return Err("its checksum is wrong, or another program wrote it".to_owned());
        }
        serde_json::from_slice(file).map_err(|error| error.to_string())
    }

    #[must_use]
    pub fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshots
            .iter()
            .rfind(|snapshot| Some(snapshot.snapshot_id) == self.current_snapshot_id)
    }

    /// A snapshot and its ancestors, newest first.
    #[must_use]
    pub fn ancestors(&self, head: Option<i64>) -> Vec<&Snapshot> {
        let mut by_id: BTreeMap<_, _> =
            self.snapshots.iter().map(|one| (one.snapshot_id, one)).collect();
        let head = head.and_then(|id| by_id.remove(&id));
        std::iter::successors(head, |child| by_id.remove(&child.parent_snapshot_id?)).collect()
    }

    /// The main branch with a new head, and the retention that it has.
    #[must_use]
    pub fn main_at(&self, snapshot_id: i64) -> Reference {
        let before = self.refs.get(MAIN_BRANCH).cloned().unwrap_or_default();
        Reference { snapshot_id, kind: "branch".to_owned(), ..before }
    }

    /// Whether another engine has taken the main branch back to before the snapshot that the progress
    /// describes. A rollback leaves properties as they are.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        let sequence = self.parse_property(PROGRESS_SEQUENCE_PROPERTY).unwrap_or_else(|_| {
            let appends = self
                .snapshots
                .iter()
                .filter(|one| one.is_own_append() && one.summary.added_records.0 > 0);
            appends.map(|one| one.sequence_number).max().unwrap_or_default()
        });
        let history = self.ancestors(self.current_snapshot_id);
        let reached = history.iter().find(|one| one.sequence_number <= sequence);
        reached.is_some_and(|one| one.sequence_number < sequence)
    }

    #[must_use]
    pub fn expired_lists(&self) -> BTreeSet<String> {
        self.parse_property(EXPIRED_LISTS_PROPERTY).unwrap_or_default()
    }

    /// # Errors
    /// There is no such spec.
    pub fn spec(&self, id: i32) -> Result<&PartitionSpec, Problem> {
        let found = self.partition_specs.iter().find(|spec| spec.spec_id == id);
        found.ok_or_else(|| Problem::unusable_table(format!("the table lacks partition spec {id}")))
    }

    /// # Errors
    /// The current schema or its property is missing.
    pub fn columns(&self) -> Result<Columns, Problem> {
        let schema = self.schemas.iter().find(|schema| schema.schema_id == self.current_schema_id);
        let schema =
            schema.ok_or_else(|| Problem::unusable_table("the table has no current schema"))?;
        Ok(Columns {
            schema: schema.clone(),
            last_id: self.last_column_id,
            origins: self.parse_property(COLUMNS_PROPERTY)?,
            rules: Rules::default(),
        })
    }

    /// # Errors
    /// The property is missing or malformed. To assume a default would duplicate rows.
    pub fn parse_property<T: DeserializeOwned>(&self, name: &str) -> Result<T, Problem> {
        serde_json::from_str(self.properties.get(name).map_or("", String::as_str)).map_err(
            |error| {
                Problem::unusable_table(format!(
                    "the table's property {name} is missing or invalid: {error}"
                ))
            },
        )
    }

    /// The time of the next change. Readers reject a history that goes back in time.
    #[must_use]
    pub fn next_timestamp(&self, now: Timestamp) -> i64 {
        now.0.max(self.last_updated_ms + 1)
    }

    /// Does what an external catalog does for a commit.
    #[must_use]
    pub fn with(mut self, change: Change, now: Timestamp) -> Self {
        self.last_updated_ms = self.next_timestamp(now);
        if let Some((schema, last_column_id)) = change.schema {
            self.current_schema_id += 1;
            self.last_column_id = last_column_id;
            self.schemas.push(Schema { schema_id: self.current_schema_id, ..schema });
        }
        if let Some(spec) = change.spec {
            self.set_default_spec(spec);
        }
        if let Some(snapshot) = change.snapshot {
            let Snapshot { snapshot_id, timestamp_ms, .. } = snapshot;
            self.last_updated_ms = timestamp_ms;
            self.last_sequence_number = snapshot.sequence_number;
            self.current_snapshot_id = Some(snapshot_id);
            self.refs.insert(MAIN_BRANCH.to_owned(), self.main_at(snapshot_id));
            self.snapshot_log.push(HistoryEntry { snapshot_id, timestamp_ms });
            self.snapshots.push(snapshot);
        }
        self.refs.retain(|name, _| !change.expired_refs.contains(name));
        self.snapshots.retain(|snapshot| !change.expired.contains(&snapshot.snapshot_id));
        self.snapshot_log.retain(|entry| !change.expired.contains(&entry.snapshot_id));
        let oldest_schema = self.snapshots.first().and_then(|snapshot| snapshot.schema_id);
        self.schemas.retain(|schema| Some(schema.schema_id) >= oldest_schema);
        self.properties.extend(change.properties);
        self
    }

    fn set_default_spec(&mut self, spec: PartitionSpec) {
        if let Some(known) = self.partition_specs.iter().find(|known| known.fields == spec.fields) {
            self.default_spec_id = known.spec_id;
            return;
        }
        self.default_spec_id = self.partition_specs.last().map_or(0, |last| last.spec_id + 1);
        self.last_partition_id =
            spec.fields.iter().map(|field| field.field_id).fold(self.last_partition_id, i32::max);
        self.partition_specs.push(PartitionSpec { spec_id: self.default_spec_id, ..spec });
    }
}
