//! Partition specs for a topic's terms, and the values of the transforms.

use ottla_config::iceberg::PartitionTerm;
use ottla_config::iceberg::Transform::{self, Bucket, Day, Hour, Identity, Month, Year};
use ottla_iceberg_model::partitioning::SourceValue::{Bytes, Null, Number};
use ottla_iceberg_model::partitioning::{PartitionSpec, PartitionValue, apply, resolve};
use ottla_iceberg_model::schema::Primitive::{self, Date, Int, Timestamptz};
use ottla_iceberg_model::schema::{Field, Schema, Type};

fn schema() -> Schema {
    let columns = [("_kafka_timestamp", Timestamptz), ("timestamp", Date), ("id", Int)];
    let fields = (1..).zip(columns).map(|(id, (name, ty))| Field {
        id,
        name: name.to_owned(),
        required: false,
        ty: Type::Primitive(ty),
        doc: None,
    });
    Schema { schema_id: 0, fields: fields.collect() }
}

fn spec(terms: &[(Transform, &str)], known: &[PartitionSpec]) -> (PartitionSpec, Vec<String>) {
    let terms =
        terms.iter().map(|&(transform, name)| PartitionTerm { transform, column: name.to_owned() });
    let last_id =
        known.iter().flat_map(|spec| &spec.fields).map(|field| field.field_id).fold(999, i32::max);
    resolve(&Vec::from_iter(terms), &schema(), (known, last_id))
}

#[test]
fn buckets_match_the_vectors_of_the_specification() {
    for (ty, value, hash) in [
        (Int, Number(34), 2_017_239_379),
        (Date, Number(17_486), -653_330_422),
        (Timestamptz, Number(1_510_871_468_000_000), -2_047_944_441),
        (Primitive::String, Bytes(b"iceberg"), 1_210_000_089),
        (Primitive::Binary, Bytes(&[0, 1, 2, 3]), -188_683_207),
    ] {
        assert_eq!(
            apply(Bucket(0x7fff_ffff), &ty, value),
            PartitionValue::Number(hash & 0x7fff_ffff)
        );
        assert_eq!(apply(Bucket(7), &ty, Null), PartitionValue::Null);
    }
}

#[test]
fn times_round_down_before_1970_too() {
    for unit in [Year, Month, Day, Hour] {
        let found = [-1, 0].map(|micros| apply(unit, &Timestamptz, Number(micros)));
        assert_eq!(found, [-1, 0].map(PartitionValue::Number));
    }
    // The ends of 1968, of February 1900 and of February 2000.
    for (last_day, month) in [(-366, -13), (-25_509, -839), (11_016, 361)] {
        let found = [last_day, last_day + 1].map(|day| apply(Month, &Date, Number(day)));
        assert_eq!(found, [month, month + 1].map(PartitionValue::Number));
    }
    assert_eq!(
        apply(Hour, &Timestamptz, Number(i64::MAX)),
        PartitionValue::Number(i32::MAX.into())
    );
}

#[test]
fn fields_have_reserved_names_and_keep_their_ids() {
    let terms =
        [(Day, "_kafka_timestamp"), (Day, "timestamp"), (Identity, "id"), (Bucket(4), "id")];
    let known = [spec(&terms, &[]).0];
    let names: Vec<_> = known[0].fields.iter().map(|field| &field.name).collect();
    assert_eq!(
        names,
        [
            "_kafka_timestamp_day",
            "_kafka_timestamp_day_1001",
            "_kafka_id_identity",
            "_kafka_id_bucket_4"
        ]
    );
    assert_eq!(known[0].value_types(&schema()), Some(vec![Date, Date, Int, Int]));
    assert_eq!(spec(&terms, &known), (known[0].clone(), vec![]));
    let next = spec(&[(Bucket(8), "id"), terms[1]], &known).0;
    assert_eq!(
        (next.spec_id, next.fields[0].field_id, &next.fields[1]),
        (1, 1_004, &known[0].fields[1])
    );
}

#[test]
fn what_cannot_be_written_is_left_out() {
    let (mut spec, notes) =
        spec(&[(Day, "absent"), (Hour, "timestamp"), (Day, "timestamp"), (Year, "timestamp")], &[]);
    assert_eq!((spec.fields.len(), notes.len()), (1, 3), "{notes:?}");
    for foreign in ["void", "truncate[4]", "bucket[0]"] {
        spec.fields[0].transform = foreign.to_owned();
        assert_eq!(spec.value_types(&schema()), None);
    }
}
