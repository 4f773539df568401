//! Writes the SQL for Debezium's change events: TRUNCATE, snapshots, and the checks of each key's last event.
//!
//! A topic can have the events of several source tables, so each of them has its own TRUNCATE and snapshot.

use super::dialect::Dialect;
use super::values;
use crate::changelog::{Envelope, SOURCE_FIELDS};
use crate::columns::{KEY_FIELDS_COLUMN, TOMBSTONE_COLUMN};

const IS_ROW_EVENT: &str = "_kafka_op IN ('c', 'r', 'u', 'd')";
/// Finds the names in a JSON key. DuckDB escapes the quotes when it casts bytes to a string.
const NAMES_PATTERN: &str = r#"[{,] ?(?:"|.x22)([A-Za-z0-9_]+)(?:"|.x22):"#;

fn coalesce(mut values: Vec<String>, ty: &str) -> String {
    match values.len() {
        0 => format!("CAST(NULL AS {ty})"),
        1 => values.remove(0),
        _ => format!("coalesce({})", values.join(", ")),
    }
}

impl Envelope {
    /// Whether a record leaves a row. One that cannot be decoded counts, so that a check finds it.
    pub(super) fn exists(&self, dialect: Dialect) -> String {
        let afters = self.afters.iter().map(|name| format!("{} IS NOT NULL", dialect.name(name)));
        let is_value = match self.has_tombstones {
            true => format!("NOT {TOMBSTONE_COLUMN}"),
            false => "_kafka_error IS NOT NULL".to_owned(),
        };
        format!(
            "({} OR _kafka_key IS NULL\n      \
               OR CAST(op AS STRING) IN ('c', 'r', 'u') OR op IS NULL AND {is_value})",
            Vec::from_iter(afters).join(" OR ")
        )
    }

    fn source_field(&self, name: &str, dialect: Dialect) -> Vec<String> {
        let values = self.sources.iter().filter_map(|(column, fields)| {
            let column = dialect.name(column);
            match fields {
                Some(fields) if fields.iter().any(|field| field == name) => {
                    Some(format!("{column}.{}", dialect.name(name)))
                }
                None if name != "lsn" => {
                    Some(format!(r#"regexp_extract({column}, '"{name}": ?"([^"]*)"', 1)"#))
                }
                _ => None,
            }
        });
        values.collect()
    }

    /// A text that differs between two keys of one source row, if its key columns or their encoding changed.
    fn key_form(&self, dialect: Dialect) -> String {
        let mut cases = String::new();
        if !self.key_fields.is_empty() {
            let nulls = self.key_fields.iter().map(|name| {
                format!("CAST({KEY_FIELDS_COLUMN}.{} IS NULL AS STRING)", dialect.name(name))
            });
            let nulls = Vec::from_iter(nulls).join(", ");
            cases += &format!("WHEN {KEY_FIELDS_COLUMN} IS NOT NULL THEN concat({nulls})\n      ");
        }
        if self.has_schema_ids {
            cases += "WHEN hex(_kafka_key) LIKE '00%' THEN substr(hex(_kafka_key), 1, 10)\n      ";
        }
        format!(
            "CASE {cases}WHEN _kafka_key IS NULL THEN ''\n      \
               ELSE CAST(regexp_extract_all(CAST(_kafka_key AS STRING), '{NAMES_PATTERN}', 1) AS STRING) END"
        )
    }

    /// The columns that [`Self::events`] needs in `changes`.
    pub(super) fn definitions(&self, dialect: Dialect) -> Vec<String> {
        let field = |name| self.source_field(name, dialect);
        let source = SOURCE_FIELDS[..4].iter().flat_map(|name| field(name));
        let source = Vec::from_iter(["'.'", "''"].map(str::to_owned).into_iter().chain(source));
        // Records of different partitions often have the same millisecond as their timestamp.
        let times = self.times.iter().map(|(name, unit)| {
            let factor = if *unit == 1 { String::new() } else { format!(" * {unit}") };
            format!("CAST({} AS BIGINT){factor}", dialect.name(name))
        });
        let times = times.chain([format!("{}(_kafka_timestamp)", dialect.micros)]);
        vec![
            "CAST(op AS STRING) AS _kafka_op".to_owned(),
            format!("concat_ws({}) AS _kafka_source", source.join(", ")),
            format!("{} AS _kafka_snapshot", coalesce(field("snapshot"), "STRING")),
            format!("{} AS _kafka_lsn", coalesce(field("lsn"), "BIGINT")),
            format!("{} AS _kafka_time", coalesce(times.collect(), "BIGINT")),
            format!("{} AS _kafka_key_form", self.key_form(dialect)),
        ]
    }

    /// Defines `events`: those of `changes` that follow the last TRUNCATE.
    ///
    /// A TRUNCATE is in only one partition. It locks the table, so PostgreSQL's LSN orders it too.
    /// A snapshot begins at its first row, and after all streamed events and earlier snapshots.
    /// `order` is the column that orders a partition's rows before their offsets do.
    pub(super) fn events(order: &str, dialect: Dialect) -> String {
        let Dialect { pack, inlined_as, .. } = dialect;
        let unordered = dialect.error(
            "a TRUNCATE has the same time as a record in another partition, so their order is unknown",
        );
        format!(
            "sources {inlined_as} (
  SELECT _kafka_source,
    max(CASE WHEN _kafka_op = 't' THEN
      {pack}(_kafka_time, _kafka_lsn, {order}, _kafka_offset, _kafka_partition) END) AS _kafka_truncate,
    max(CASE WHEN _kafka_snapshot LIKE 'last%' THEN _kafka_time END) AS _kafka_snapshot_end,
    max_by(_kafka_key_form, CASE WHEN {IS_ROW_EVENT} THEN _kafka_time END) AS _kafka_newest_key_form
  FROM changes GROUP BY _kafka_source),
snapshots AS (
  SELECT _kafka_source, max(CASE WHEN _kafka_snapshot LIKE 'first%' THEN _kafka_time
    WHEN _kafka_snapshot LIKE 'last%' OR _kafka_op <> 'r' THEN _kafka_time + 1 END) AS _kafka_snapshot_start
  FROM changes JOIN sources USING (_kafka_source)
  WHERE _kafka_time < _kafka_snapshot_end GROUP BY _kafka_source),
events AS (
  SELECT * FROM changes JOIN sources USING (_kafka_source) LEFT JOIN snapshots USING (_kafka_source)
  WHERE CASE WHEN _kafka_key IS NULL AND NOT coalesce({IS_ROW_EVENT}, false) THEN false
    WHEN _kafka_truncate IS NULL THEN true
    WHEN _kafka_partition = _kafka_truncate._kafka_partition THEN {order} > _kafka_truncate.{order}
      OR {order} = _kafka_truncate.{order} AND _kafka_offset > _kafka_truncate._kafka_offset
    WHEN _kafka_time <> _kafka_truncate._kafka_time THEN _kafka_time > _kafka_truncate._kafka_time
    WHEN _kafka_lsn <> _kafka_truncate._kafka_lsn THEN _kafka_lsn > _kafka_truncate._kafka_lsn
    ELSE {unordered} END)"
        )
    }

    /// The cases in which a key's last event fails the query, each on one line.
    pub(super) fn checks(&self, dialect: Dialect) -> Vec<String> {
        let row = dialect.name(&self.row);
        // With the row in JSON text, the query returns other records as they are.
        let is_event = if self.is_struct { "" } else { " AND _kafka_op IS NOT NULL" };
        let mut checks = vec![
            (
                "_kafka_time < _kafka_snapshot_start".to_owned(),
                "the last snapshot lacks a key. If it read the whole table, replace this error with false. \
                 If it had a filter, delete this line",
            ),
            (
                format!("_kafka_key IS NULL{is_event}"),
                "an event has no key: add a primary key or message.key.columns, and take a new snapshot",
            ),
            (
                format!("{row} IS NULL{is_event}"),
                "the last record of a key has no row, or one in another format: see _kafka_error, and take \
                 a new snapshot",
            ),
            (
                format!("_kafka_key_form <> _kafka_newest_key_form{is_event}"),
                "the fields or the encoding of the key have changed: take a new snapshot",
            ),
        ];
        checks.extend((!self.is_struct).then(|| {
            (
                values::has_placeholder(&row),
                "a row lacks a long value: set REPLICA IDENTITY FULL, and take a new snapshot",
            )
        }));
        let check =
            |(condition, message)| format!("WHEN {condition} THEN {}", dialect.error(message));
        checks.into_iter().map(check).collect()
    }
}
