//! Metrics of the Iceberg tables that this broker coordinates. An unknown value has no series.
//!
//! Every broker reports the state of a table without a coordinator, so that an alert can name it.

use ottla_iceberg_model::health::TableState;
use ottla_iceberg_model::status::{Contents, TableStatus};
use ottla_protocol::model::NodeId;

use super::exposition::MetricType::{Counter, Gauge};
use super::exposition::{Exposition, Labels};

pub(super) fn encode(out: &mut Exposition, me: NodeId, mut tables: Vec<TableStatus>) {
    tables.retain(|table| table.coordinator.is_none_or(|node| node == me.0));
    if tables.is_empty() {
        return;
    }
    let mut states = out.family("ottla_iceberg_state", Gauge, "1 for the table's current state");
    for table in &tables {
        let state = TableState::of(table).name();
        states.series(&Labels::new(&[("topic", &table.topic), ("state", &state)]), 1);
    }
    tables.retain(|table| table.coordinator.is_some());
    encode_lag(out, &tables);
    encode_contents(out, &tables);
}

fn encode_lag(out: &mut Exposition, tables: &[TableStatus]) {
    let mut gauge = |name, help, value: fn(&TableStatus) -> Option<f64>| {
        let mut family = out.family(name, Gauge, help);
        for table in tables {
            let Some(value) = value(table) else { continue };
            family.series(&Labels::new(&[("topic", &table.topic)]), value);
        }
    };
    gauge("ottla_iceberg_lag_records", "Committed offsets that the table lacks", |one| {
        Some(one.lag_records? as f64)
    });
    gauge("ottla_iceberg_lag_seconds", "Seconds since the table was last complete", |one| {
        Some(one.lag_ms? as f64 / 1e3)
    });
    gauge("ottla_iceberg_lag_target_seconds", "The topic's ottla.iceberg.lag.ms", |one| {
        Some(one.lag_target_ms as f64 / 1e3)
    });
}

fn encode_contents(out: &mut Exposition, tables: &[TableStatus]) {
    let mut add = |name, kind, help, value: fn(&Contents) -> i128| {
        let mut family = out.family(name, kind, help);
        for table in tables {
            let Some(contents) = &table.contents else { continue };
            family.series(&Labels::new(&[("topic", &table.topic)]), value(contents));
        }
    };
    add("ottla_iceberg_rows", Gauge, "Rows of the current snapshot", |one| one.rows.into());
    add("ottla_iceberg_files", Gauge, "Data files of the current snapshot", |one| one.files.into());
    add("ottla_iceberg_size_bytes", Gauge, "Size of the current data files", |one| {
        one.bytes.into()
    });
    add("ottla_iceberg_snapshots", Gauge, "Snapshots that have not expired", |one| {
        one.snapshots as i128
    });
    add("ottla_iceberg_error_rows", Counter, "Rows written with _kafka_error", |one| {
        one.error_rows.into()
    });
    let help = "Offsets that left the topic before the table had them";
    add("ottla_iceberg_missed_offsets", Counter, help, |one| one.missed_offsets.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scrape(table: TableStatus) -> String {
        let mut out = Exposition::default();
        encode(&mut out, NodeId(1), vec![TableStatus { topic: "t".into(), ..table }]);
        out.0
    }

    #[test]
    fn only_the_coordinator_exports_values_and_only_known_ones() {
        let table = |node| TableStatus {
            coordinator: Some(node),
            contents: Some(Contents { error_rows: 2, ..Contents::default() }),
            lag_records: Some(7),
            ..TableStatus::default()
        };
        assert_eq!(scrape(table(2)), "");
        let text = scrape(table(1));
        assert!(text.contains("lag_records{topic=\"t\"} 7\n"), "{text}");
        assert!(text.contains("error_rows_total{topic=\"t\"} 2\n"), "{text}");
        assert!(!text.contains("lag_seconds{"), "{text}");
    }

    #[test]
    fn a_table_without_a_coordinator_has_only_its_state() {
        let text = scrape(TableStatus::default());
        let series: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(series, [r#"ottla_iceberg_state{topic="t",state="unknown"} 1"#]);
    }
}
