//! Writes the SQL that gives the latest row of each key, without the keys that were deleted.
//!
//! Invariant: where the records do not determine the state, the query fails or a warning says so. What no
//! record can show is stated in the query's first lines.

mod dialect;
mod envelope;
mod source;
#[cfg(test)]
mod tests;
mod values;

use self::dialect::Dialect;
use self::source::Source;
use self::values::ColumnSql;
use crate::changelog::{Changelog, DELETED_FIELD, Deletes, Envelope, Layout};
use crate::columns::{KEY_FIELDS_COLUMN, TOMBSTONE_COLUMN};
use crate::queries::{ALIAS, Engine, Query, quote};
use crate::status::{Contents, EpochOrder, TableStatus};
use crate::truncations::Truncations;

const ASSUMPTIONS: &str = "\
-- Assumes that the topic has every change, and that timestamps order a key across partitions.
-- Get this query again when the table gets new columns.
";
const DEBEZIUM_ASSUMPTIONS: &str = "\
-- Debezium sends TRUNCATE only with skipped.operations=none, and no rows for ALTER TABLE.
";
const UNKNOWN_COLUMNS: &str = "a broker of 0.4.0 described the table, so TRUNCATE, long values and split fields are not handled";
const EXPIRY: &str = "ottla.iceberg.retention.ms drops or has dropped old rows, so a key that has not changed \
    within that retention is missing";
const LOST_RECORDS: &str =
    "the table keeps records that the topic has lost, and one counts until its key changes again";
const REPEATED_EPOCHS: &str = "a restore has repeated offsets and leader epochs, so only timestamps order the records at those offsets";
const UNKNOWN_EPOCHS: &str =
    "offsets repeat, and if a restore of the disks caused that, a lost value can hide a newer one";

impl Changelog {
    fn key(&self) -> String {
        match self.has_key_fields {
            true => format!(
                "{KEY_FIELDS_COLUMN}, CASE WHEN {KEY_FIELDS_COLUMN} IS NULL THEN _kafka_key END"
            ),
            false => "_kafka_key".to_owned(),
        }
    }

    fn exists(&self, envelope: Option<&Envelope>, dialect: Dialect) -> String {
        let after = dialect.name("after");
        let exists = match (envelope, &self.deletes) {
            (Some(envelope), _) => envelope.exists(dialect),
            (None, Deletes::Envelope { keeps_others: true, .. }) => {
                format!("({after} IS NOT NULL OR op IS NULL AND NOT {TOMBSTONE_COLUMN})")
            }
            (None, Deletes::Envelope { .. }) => format!("{after} IS NOT NULL"),
            (None, Deletes::TombstoneColumn) => format!("NOT {TOMBSTONE_COLUMN}"),
            (None, Deletes::NullColumns(names)) => {
                let each = names.iter().map(|name| format!("{} IS NOT NULL", dialect.name(name)));
                format!("({})", Vec::from_iter(each).join(" OR "))
            }
        };
        match self.has_deleted_field {
            true => format!("{exists} AND CAST({DELETED_FIELD} AS STRING) IS DISTINCT FROM 'true'"),
            false => exists,
        }
    }

    fn sql(&self, source: &Source, engine: Engine) -> String {
        let needs_history = |layout: &&Layout| {
            layout.envelope.is_some()
                || layout.columns.iter().any(|one| one.placeholder.is_some() || one.split.is_some())
        };
        match self.layout.as_ref().filter(needs_history) {
            Some(layout) => self.rows_from_history(layout, source, Dialect::of(engine)),
            None => self.last_rows(source, Dialect::of(engine)),
        }
    }

    /// Offsets order a key's rows within a partition. Only timestamps do after the topic has grown.
    fn last_rows(&self, source: &Source, dialect: Dialect) -> String {
        let Source { rows, order, added_columns } = source;
        let (key, exists) = (self.key(), self.exists(None, dialect));
        let columns = match self.deletes {
            Deletes::Envelope { is_struct: true, .. } => format!("{}.*", dialect.name("after")),
            _ => format!(
                "* {} (_kafka_in_partition, _kafka_in_topic{added_columns})",
                dialect.except
            ),
        };
        format!(
            "SELECT {columns} FROM (
  SELECT *, row_number() OVER (PARTITION BY {key}
    ORDER BY _kafka_timestamp DESC, _kafka_partition DESC) AS _kafka_in_topic
  FROM (
    SELECT *, row_number() OVER (PARTITION BY _kafka_partition, {key}
      ORDER BY {order} DESC, _kafka_offset DESC) AS _kafka_in_partition
    FROM {rows} WHERE _kafka_key IS NOT NULL)
  WHERE _kafka_in_partition = 1)
WHERE _kafka_in_topic = 1 AND {exists};"
        )
    }

    /// Chooses the same rows as [`Self::last_rows`], but orders all rows of a key since its last delete.
    /// A row counts as no later than those that follow it in its partition.
    ///
    /// An engine may reorder filters, so each error is in a CASE with all of its conditions. The
    /// returned columns are outside the WITH, so that DuckDB skips the errors of those that are not used.
    fn rows_from_history(&self, layout: &Layout, source: &Source, dialect: Dialect) -> String {
        let Source { rows, order, .. } = source;
        let (envelope, key) = (layout.envelope.as_ref(), self.key());
        let row = envelope.filter(|envelope| envelope.is_struct);
        let prefix = row.map(|envelope| dialect.name(&envelope.row) + ".").unwrap_or_default();
        let mut definitions = envelope.map(|one| one.definitions(dialect)).unwrap_or_default();
        definitions
            .push(format!("coalesce({}, false) AS _kafka_exists", self.exists(envelope, dialect)));
        let (mut lasts, mut values) = (vec!["*".to_owned()], Vec::new());
        for (column, position) in layout.columns.iter().zip(1..) {
            let ColumnSql { flag, last, value } =
                ColumnSql::new(column, position, &prefix, dialect);
            definitions.extend(flag);
            lasts.extend(last);
            values.push(value);
        }
        let events = match envelope {
            Some(_) => Envelope::events(order, dialect),
            None => "events AS (SELECT * FROM changes WHERE _kafka_key IS NOT NULL)".to_owned(),
        };
        let mut cases = vec!["WHEN _kafka_age > 1 OR NOT _kafka_is_live THEN false".to_owned()];
        cases.extend(envelope.into_iter().flat_map(|envelope| envelope.checks(dialect)));
        let (definitions, cases) = (definitions.join(",\n    "), cases.join("\n    "));
        let [lasts, values] = [lasts, values].map(|all| all.join(",\n  "));
        let Dialect { micros, inlined_as, .. } = dialect;
        format!(
            "SELECT
  {values}
FROM (WITH changes {inlined_as} (
  SELECT *,
    {definitions}
  FROM {rows}),
{events},
ordered AS (
  SELECT *, min(coalesce({micros}(_kafka_timestamp), -1)) OVER (PARTITION BY _kafka_partition,
    {key}
    ORDER BY {order} DESC, _kafka_offset DESC) AS _kafka_order
  FROM events),
ranked AS (
  SELECT *, row_number() OVER newest AS _kafka_age, min(_kafka_exists) OVER newest AS _kafka_is_live
  FROM ordered
  WINDOW newest AS (PARTITION BY {key}
    ORDER BY _kafka_order DESC, _kafka_partition DESC, {order} DESC, _kafka_offset DESC)),
checked AS (
  SELECT *, CASE {cases}
    ELSE true END AS _kafka_is_current
  FROM ranked WHERE _kafka_is_live)
SELECT {lasts}
FROM checked WINDOW history AS (PARTITION BY {key}))
WHERE _kafka_is_current;"
        )
    }
}

/// A coordinator of 0.5.0 reports only the gaps.
fn truncations(contents: &Contents, changelog: &Changelog) -> Truncations {
    let mut truncations = changelog.truncations.clone();
    truncations.add(&contents.gaps);
    truncations
}

/// The warnings that are both a note of the table and a comment of the query.
fn shared_warnings(contents: &Contents, changelog: &Changelog) -> Vec<&'static str> {
    let truncations = truncations(contents, changelog);
    let all = [
        (changelog.has_expiry, EXPIRY),
        (!truncations.is_empty(), LOST_RECORDS),
        (!truncations.ranges(EpochOrder::Repeated).is_empty(), REPEATED_EPOCHS),
        (!truncations.ranges(EpochOrder::Unknown).is_empty(), UNKNOWN_EPOCHS),
    ];
    let warnings = all.into_iter().filter_map(|(applies, text)| applies.then_some(text));
    changelog.observations.warnings().chain(warnings).collect()
}

/// Why the current state may differ from the source, besides what the table's status shows anyway.
pub fn notes(contents: &Contents) -> impl Iterator<Item = String> {
    let warnings =
        contents.changelog.iter().flat_map(|changelog| shared_warnings(contents, changelog));
    warnings.map(|warning| format!("the current state may differ from the source: {warning}"))
}

/// The comment above a query.
fn header(contents: &Contents, changelog: &Changelog) -> String {
    let layout = changelog.layout.as_ref();
    let all = [
        (layout.is_none(), UNKNOWN_COLUMNS),
        (!contents.gaps.is_empty(), "the table has gaps, so a key may lack its last change"),
        (contents.error_rows > 0, "records that could not be decoded have no columns"),
        (contents.rest_rows > 0, "a value in _kafka_rest is null or rounded in its column"),
        (
            layout.is_some_and(|layout| layout.has_nested_splits),
            "a nested field is split between two columns, which this query does not join",
        ),
    ];
    let warnings = all.into_iter().filter_map(|(applies, text)| applies.then_some(text));
    let warnings = shared_warnings(contents, changelog).into_iter().chain(warnings);
    let is_debezium = matches!(changelog.deletes, Deletes::Envelope { .. });
    let assumptions = [ASSUMPTIONS, if is_debezium { DEBEZIUM_ASSUMPTIONS } else { "" }].concat();
    warnings.fold(assumptions, |text, warning| format!("{text}-- Warning: {warning}.\n"))
}

/// For DuckDB, and for Spark if there is a catalog.
#[must_use]
pub fn queries(table: &TableStatus, has_catalog: bool) -> Vec<Query> {
    let Some(contents) = &table.contents else { return Vec::new() };
    let Some(changelog) = &contents.changelog else { return Vec::new() };
    let name =
        |mark| format!("{ALIAS}.{}.{}", quote(&table.namespace, mark), quote(&table.name, mark));
    let names = match has_catalog {
        true => vec![(Engine::DuckDb, name('"')), (Engine::Spark, name('`'))],
        false => {
            vec![(Engine::DuckDb, format!("iceberg_scan({})", quote(&contents.location, '\'')))]
        }
    };
    let truncations = truncations(contents, changelog);
    let query = |(engine, name): (Engine, String)| Query {
        engine,
        text: header(contents, changelog)
            + &changelog.sql(&Source::new(&name, &truncations), engine),
    };
    names.into_iter().map(query).collect()
}
