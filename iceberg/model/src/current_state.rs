//! Writes the SQL that gives the latest row of each key, without the keys that were deleted.

use crate::changelog::{Changelog, DELETED_FIELD, Deletes};
use crate::columns::{KEY_FIELDS_COLUMN, TOMBSTONE_COLUMN};
use crate::queries::{ALIAS, Engine, Query, quote};
use crate::status::TableStatus;

impl Changelog {
    /// Offsets order a key's rows within a partition. Only timestamps do after the topic has grown.
    fn sql(&self, table: &str, engine: Engine) -> String {
        let (mark, without) =
            if engine == Engine::Spark { ('`', "EXCEPT") } else { ('"', "EXCLUDE") };
        let key = match self.has_key_fields {
            true => format!(
                "{KEY_FIELDS_COLUMN}, CASE WHEN {KEY_FIELDS_COLUMN} IS NULL THEN _kafka_key END"
            ),
            false => "_kafka_key".to_owned(),
        };
        let after = quote("after", mark);
        let columns = match self.deletes {
            Deletes::Envelope { is_struct: true, .. } => format!("{after}.*"),
            _ => format!("* {without} (_kafka_in_partition, _kafka_in_topic)"),
        };
        let mut exists = match &self.deletes {
            Deletes::Envelope { keeps_others: true, .. } => {
                format!("({after} IS NOT NULL OR op IS NULL AND NOT {TOMBSTONE_COLUMN})")
            }
            Deletes::Envelope { .. } => format!("{after} IS NOT NULL"),
            Deletes::TombstoneColumn => format!("NOT {TOMBSTONE_COLUMN}"),
            Deletes::NullColumns(names) => {
                let each = names.iter().map(|name| format!("{} IS NOT NULL", quote(name, mark)));
                format!("({})", Vec::from_iter(each).join(" OR "))
            }
        };
        if self.has_deleted_field {
            exists += &format!(" AND CAST({DELETED_FIELD} AS STRING) IS DISTINCT FROM 'true'");
        }
        format!(
            "SELECT {columns} FROM (\n  \
               SELECT *, row_number() OVER (PARTITION BY {key}\n    \
                 ORDER BY _kafka_timestamp DESC, _kafka_partition DESC) AS _kafka_in_topic\n  \
               FROM (\n    \
                 SELECT *, row_number() OVER (PARTITION BY _kafka_partition, {key}\n      \
                   ORDER BY _kafka_epoch DESC, _kafka_offset DESC) AS _kafka_in_partition\n    \
                 FROM {table} WHERE _kafka_key IS NOT NULL)\n  \
               WHERE _kafka_in_partition = 1)\n\
             WHERE _kafka_in_topic = 1 AND {exists};"
        )
    }
}

/// For DuckDB, and for Spark if there is a catalog.
#[must_use]
pub fn queries(table: &TableStatus, has_catalog: bool) -> Vec<Query> {
    let Some(contents) = &table.contents else { return Vec::new() };
    let name =
        |mark| format!("{ALIAS}.{}.{}", quote(&table.namespace, mark), quote(&table.name, mark));
    let names = match has_catalog {
        true => vec![(Engine::DuckDb, name('"')), (Engine::Spark, name('`'))],
        false => {
            vec![(Engine::DuckDb, format!("iceberg_scan({})", quote(&contents.location, '\'')))]
        }
    };
    let query = |(engine, name): (Engine, String)| {
        Some(Query { engine, text: contents.changelog.as_ref()?.sql(&name, engine) })
    };
    names.into_iter().filter_map(query).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::columns::{Columns, JsonKind};

    fn sql(names: &[&str], has_record_types: bool, is_compacted: bool) -> Option<String> {
        let mut columns = Columns::initial();
        columns.rules.has_record_types = has_record_types;
        columns = columns.with_kafka_columns();
        columns.add_json_columns(
            names.iter().map(|name| ((*name).to_owned(), JsonKind::String)).collect(),
        );
        Some(Changelog::of(&columns, is_compacted, false)?.sql("t", Engine::Spark))
    }

    #[test]
    fn the_query_knows_how_each_kind_of_table_shows_a_delete() {
        assert_eq!(sql(&["item"], true, false), None);
        assert!(sql(&["item"], true, true).unwrap().ends_with("AND NOT _kafka_tombstone;"));
        let old =
            "AND (`item` IS NOT NULL OR `_kafka_value` IS NOT NULL OR `_kafka_rest` IS NOT NULL);";
        assert!(sql(&["item"], false, true).unwrap().ends_with(old));
        assert!(
            sql(&["after", "op", "source"], false, false)
                .unwrap()
                .ends_with("AND `after` IS NOT NULL;")
        );
        let mixed = sql(&["after", "op", "before", "item"], true, true).unwrap();
        assert!(mixed.ends_with("(`after` IS NOT NULL OR op IS NULL AND NOT _kafka_tombstone);"));
        assert!(sql(&["__deleted"], true, false).unwrap().ends_with("IS DISTINCT FROM 'true';"));
    }
}
