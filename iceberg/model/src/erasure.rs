//! Erasing rows from a table: the messages of `TABLE_ERASE`, the columns to search, and what stays.
//!
//! Invariant: the table never stores the value. An unfinished erasure has its salted hash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::columns::{Columns, KEY_FIELDS_COLUMN};
use crate::expiry::may_delete;
use crate::metadata::{MAIN_BRANCH, TableMetadata};
use crate::round::Progress;
use crate::schema::{Field, Primitive, Type};
use crate::status::Problem;

/// Starts an erasure, and is repeated to get its status.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EraseRequest {
    pub id: u64,
    pub topic: String,
    /// Paths such as `after.email`. Without any, the value is a key.
    pub columns: Vec<String>,
    pub value: Vec<u8>,
    pub is_dry_run: bool,
}

impl fmt::Debug for EraseRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EraseRequest")
            .field("id", &self.id)
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EraseResponse {
    Status(EraseStatus),
    Refused(Problem),
    Denied,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// For the table to catch up, or for another erasure.
    #[default]
    Waiting,
    Rewriting,
    /// The earlier snapshots have expired, and their files are being deleted.
    Deleting,
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EraseStatus {
    pub step: Step,
    pub table: String,
    pub columns: Vec<String>,
    pub rows: i64,
    /// The files that had such rows.
    pub files: i64,
    /// The rows that were searched so far, and all of the table's.
    pub searched: (i64, i64),
    /// Where the table itself may still have such rows.
    pub left: Vec<String>,
    /// Why there is no progress. The step is retried.
    pub problem: Option<Problem>,
}

/// The hashes of the value as bytes and as a number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hashes {
    pub salt: u64,
    pub bytes: Vec<u8>,
    pub number: Option<Vec<u8>>,
}

/// A table property, so that the next coordinator continues it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    pub id: u64,
    pub step: Step,
    /// The paths of the searched columns, by field id.
    pub columns: BTreeMap<i32, String>,
    /// Only while files are rewritten.
    pub hashes: Option<Hashes>,
    pub rows: i64,
    pub files: i64,
    /// The files that could not be read, with the causes.
    pub unreadable: BTreeMap<String, String>,
}

/// The one spelling of a number, which is Rust's.
#[must_use]
pub fn as_number(value: &[u8]) -> Option<String> {
    let text = str::from_utf8(value).ok()?;
    let integer = text.parse::<i128>().ok().map(|number| number.to_string());
    integer
        .or_else(|| Some(text.parse::<f64>().ok().filter(|number| number.is_finite())?.to_string()))
}

/// `None` for a column that cannot be searched, and otherwise whether it holds numbers.
fn holds_numbers(field: &Field) -> Option<bool> {
    use Primitive::{Binary, Decimal, Double, Float, Int, Long, String};
    match field.ty {
        Type::Primitive(String | Binary) => Some(false),
        Type::Primitive(Int | Long | Float | Double | Decimal { scale: 0, .. }) => Some(true),
        _ => None,
    }
}

/// The column with this path, and the others that hold the same field with another type.
fn find<'a>(columns: &Columns, fields: &'a [Field], path: &str) -> Vec<(&'a Field, String)> {
    let (name, rest) = path.split_once('.').map_or((path, None), |(name, rest)| (name, Some(rest)));
    let Some(named) = fields.iter().find(|field| field.name.eq_ignore_ascii_case(name)) else {
        return Vec::new();
    };
    let all = fields.iter().filter(|field| field.id == named.id || columns.are_split(named, field));
    let within = |field: &'a Field| match rest {
        None => vec![(field, field.name.clone())],
        Some(rest) => {
            let inner = find(columns, field.ty.fields().unwrap_or_default(), rest).into_iter();
            inner.map(|(inner, path)| (inner, format!("{}.{path}", field.name))).collect()
        }
    };
    all.flat_map(within).collect()
}

/// Debezium repeats a row's values in `before` when it is updated or deleted.
fn counterpart(path: &str) -> Option<String> {
    let (part, field) = path.split_once('.')?;
    match part.to_ascii_lowercase().as_str() {
        "after" => Some(format!("before.{field}")),
        "before" => Some(format!("after.{field}")),
        _ => None,
    }
}

/// The columns in which a row can have the request's value. A key is searched as bytes, and in its field if
/// it has only one.
///
/// # Errors
/// A column does not exist, or cannot have the value.
pub fn select_columns(
    columns: &Columns,
    request: &EraseRequest,
) -> Result<BTreeMap<i32, String>, Problem> {
    let (fields, is_number) = (&columns.schema.fields[..], as_number(&request.value).is_some());
    let fits = |(field, _): &(&Field, String)| {
        holds_numbers(field).is_some_and(|numbers| is_number || !numbers)
    };
    let mut found = Vec::new();
    if request.columns.is_empty() {
        found = find(columns, fields, "_kafka_key");
        if let Some(all @ [first, ..]) =
            columns.schema.field(KEY_FIELDS_COLUMN).and_then(|key| key.ty.fields())
            && all.iter().all(|other| columns.are_split(first, other))
        {
            found.extend(find(columns, fields, &format!("{KEY_FIELDS_COLUMN}.{}", first.name)));
        }
    }
    for path in &request.columns {
        let named = find(columns, fields, path);
        if named.is_empty() {
            return Err(Problem::new(
                format!("the table has no column {path}"),
                "write a nested one as after.email; those in lists and maps cannot be searched",
            ));
        }
        if !named.iter().any(fits) {
            return Err(Problem::new(
                format!("the column {path} cannot have this value"),
                "give a column of strings, bytes or numbers, and a value of its type",
            ));
        }
        found.extend(named);
        found.extend(counterpart(path).iter().flat_map(|path| find(columns, fields, path)));
    }
    Ok(found.into_iter().filter(fits).map(|(field, path)| (field.id, path)).collect())
}

/// All but the heads of the branches, and those with a tag.
#[must_use]
pub fn earlier_snapshots(table: &TableMetadata) -> BTreeSet<i64> {
    let named = table.refs.values().map(|named| named.snapshot_id).chain(table.current_snapshot_id);
    let all =
        table.snapshots.iter().map(|snapshot| snapshot.snapshot_id).filter(|_| may_delete(table));
    &all.collect::<BTreeSet<_>>() - &named.collect()
}

impl Erasure {
    /// Where the table may still have the rows after this erasure.
    #[must_use]
    pub fn left(&self, table: &TableMetadata, progress: &Progress) -> Vec<String> {
        let others = table.refs.iter().filter(|(name, _)| *name != MAIN_BRANCH);
        let mut left = Vec::from_iter(others.map(|(name, named)| {
            format!(
                "the {} {name} keeps the files of its snapshot; drop it, and erase again",
                named.kind
            )
        }));
        if !may_delete(table) {
            left.push("gc.enabled=false keeps the earlier snapshots and their files; delete them with the catalog's tools".to_owned());
        }
        left.extend(
            self.unreadable.iter().map(|(path, cause)| format!("{path} was not searched: {cause}")),
        );
        let is_by_key = self.columns.values().all(|path| path.starts_with("_kafka_"));
        if !is_by_key && progress.error_rows + progress.rest_rows > 0 {
            left.push("_kafka_value and _kafka_rest were not searched, and some rows have values there; erase those by key".to_owned());
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Timestamp;

    use super::*;
    use crate::columns::JsonKind;
    use crate::metadata::{Change, Properties, Reference};
    use crate::snapshot::Snapshot;

    fn select(paths: &[&str], value: &str) -> Result<Vec<String>, String> {
        let mut columns = Columns::initial();
        for (name, kind) in [
            ("user", JsonKind::Double),
            ("user", JsonKind::String),
            ("ok", JsonKind::Boolean),
            ("age", JsonKind::Long),
        ] {
            columns.add_json_columns(vec![(name.to_owned(), kind)]);
        }
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        let request = EraseRequest {
            id: 1,
            topic: "t".to_owned(),
            columns: paths,
            value: value.into(),
            is_dry_run: false,
        };
        select_columns(&columns, &request)
            .map(|found| found.into_values().collect())
            .map_err(|problem| problem.cause)
    }

    #[test]
    fn a_split_field_is_searched_in_every_column_that_can_have_the_value() {
        assert_eq!(select(&["user"], "7").unwrap(), ["user", "user_string"]);
        assert_eq!(select(&["User"], "ann").unwrap(), ["user_string"]);
        assert_eq!(select(&[], "ann").unwrap(), ["_kafka_key"]);
    }

    #[test]
    fn a_column_that_would_match_nothing_is_refused() {
        assert_eq!(select(&["user", "mail"], "7").unwrap_err(), "the table has no column mail");
        assert!(select(&["age"], "ann").unwrap_err().contains("cannot have this value"));
        assert!(select(&["ok"], "true").is_err() && select(&["_kafka_headers.key"], "a").is_err());
        assert_eq!(
            [b"007", b"7.0", b"nan"].map(|text| as_number(text)),
            [Some("7".to_owned()), Some("7".to_owned()), None]
        );
    }

    #[test]
    fn a_tag_keeps_its_snapshot_and_is_named() {
        let mut table =
            TableMetadata::new("u".to_owned(), "l".to_owned(), Properties::new(), Timestamp(0));
        for snapshot_id in 1..=4 {
            let snapshot = Some(Snapshot { snapshot_id, ..Snapshot::default() });
            table = table.with(Change { snapshot, ..Change::default() }, Timestamp(0));
        }
        table.refs.insert(
            "audit".to_owned(),
            Reference { snapshot_id: 2, kind: "tag".to_owned(), ..Reference::default() },
        );
        let left = |table: &TableMetadata| Erasure::default().left(table, &Progress::default());
        assert_eq!(earlier_snapshots(&table), [1, 3].into());
        assert!(matches!(&left(&table)[..], [only] if only.starts_with("the tag audit keeps")));
        table.properties.insert("gc.enabled".to_owned(), "false".to_owned());
        assert_eq!((earlier_snapshots(&table).len(), left(&table).len()), (0, 2));
    }
}
