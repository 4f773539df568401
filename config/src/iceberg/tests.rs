//! Tests of the topic settings and broker settings of tables.

use super::*;
use crate::layers::Values;
use crate::{BrokerConfig, ConfigLayers, TopicConfig};

const PARTITION_BY: &str = "ottla.iceberg.partition.by";

fn values(pairs: &[(&str, &str)]) -> Values {
    pairs.iter().map(|&(key, text)| (key.to_owned(), text.to_owned())).collect()
}

fn table(topic: &str, pairs: &[(&str, &str)]) -> Result<Option<TableConfig>, String> {
    TopicConfig::resolve_over(&values(pairs), &Values::new()).map_err(|error| error.to_string())?;
    Ok(TableConfig::from_overrides(topic, &values(pairs)))
}

#[test]
fn a_mode_is_enough() {
    let day = PartitionTerm { transform: Transform::Day, column: "_kafka_timestamp".to_owned() };
    let expected = TableConfig {
        mode: Mode::Json,
        name: "shop_orders_v2".to_owned(),
        lag: Duration::from_secs(60),
        partition_by: vec![day],
        column_types: [].into(),
        retention: None,
    };
    assert_eq!(table("Shop.Orders-v2", &[(MODE, "json")]), Ok(Some(expected)));
    assert_eq!(table("t", &[(MODE, "off"), (TABLE_NAME, "a")]), Ok(None));
}

#[test]
fn a_name_is_valid_for_a_directory() {
    assert!(is_table_name(&table(&"a".repeat(249), &[(MODE, "raw")]).unwrap().unwrap().name));
    for wrong in ["A", "a.b", "../a", &"a".repeat(201)] {
        assert!(table("t", &[(TABLE_NAME, wrong)]).unwrap_err().contains(TABLE_NAME));
    }
}

#[test]
fn partition_terms_are_parsed() {
    let terms = |text| -> Vec<String> {
        let table = table("t", &[(MODE, "json"), (PARTITION_BY, text)]).unwrap().unwrap();
        table.partition_by.iter().map(ToString::to_string).collect()
    };
    assert_eq!(
        terms("identity(a), bucket( 8,_kafka_key ),hour (at),b"),
        ["a", "bucket(8, _kafka_key)", "hour(at)", "b"]
    );
    assert!(terms("none").is_empty() && terms("").is_empty());
}

#[test]
fn wrong_partition_terms_are_explained() {
    for (text, reason) in [
        ("day(a", "write COLUMN"),
        ("week(a)", "write COLUMN"),
        ("a,", "write COLUMN"),
        ("bucket(0, a)", "from 1 to"),
        ("bucket(2147483648, a)", "from 1 to"),
        ("a.b", "top-level"),
        ("a,b,c,d,e", "at most 4"),
        ("a,identity(a)", "redundant"),
        ("day(a),hour(a)", "redundant"),
        ("day(_kafka_partition)", "not a time"),
        ("_kafka_timestamp", "needs year"),
        ("_kafka_key", "needs bucket"),
        ("_kafka_time", "cannot partition"),
    ] {
        let error = table("t", &[(PARTITION_BY, text)]).unwrap_err();
        assert!(error.contains(PARTITION_BY) && error.contains(reason), "{error}");
    }
    assert!(table("t", &[(MODE, "raw"), (PARTITION_BY, "a")]).unwrap_err().contains("raw mode"));
}

#[test]
fn a_wrong_broker_setting_names_its_key_and_no_password() {
    for wrong in [
        (STORE, "bucket"),
        (STORE, "s3://key:geheim@bucket"),
        (NAMESPACE, "a.b"),
        (MEMORY, "1000"),
        ("ottla.iceberg.catalog.listener", ":0"),
    ] {
        let layers = ConfigLayers::from_static(values(&[wrong]));
        let error = BrokerConfig::from_layers(&layers).unwrap_err().to_string();
        assert!(error.contains(wrong.0) && !error.contains("geheim"), "{error}");
    }
}

#[test]
fn column_types_are_parsed_or_explained() {
    let parse = |text| table("t", &[(MODE, "json"), (COLUMN_TYPES, text)]);
    let types = parse("Net Price: Decimal(10, 2), dc:date:date").unwrap().unwrap().column_types;
    assert_eq!(types, values(&[("Net Price", "decimal(10, 2)"), ("dc:date", "date")]));
    for (text, reason) in [
        ("a long", "FIELD:TYPE"),
        (":long", "FIELD:TYPE"),
        ("a:money", "not one of"),
        ("a:decimal(39,0)", "not one of"),
        ("a:decimal(2,3)", "not one of"),
        ("a:long,a:date", "twice"),
    ] {
        assert!(parse(text).unwrap_err().contains(reason), "{text}");
    }
}
