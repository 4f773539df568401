//! Parses `ottla.iceberg.partition.by`.
//!
//! Only the types of the `_kafka_*` columns are known here. The table checks the value's fields.

use std::fmt;

const TERMS_MAX: usize = 4;
const SYNTAX: &str = "write COLUMN, year(COLUMN), month(COLUMN), day(COLUMN), hour(COLUMN) or \
                      bucket(N, COLUMN), separated by commas, or none";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    Bucket(u32),
}

impl Transform {
    fn is_time(self) -> bool {
        matches!(self, Self::Year | Self::Month | Self::Day | Self::Hour)
    }

    fn repeats(self, other: Self) -> bool {
        let are_buckets = matches!((self, other), (Self::Bucket(_), Self::Bucket(_)));
        self == other || are_buckets || (self.is_time() && other.is_time())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionTerm {
    pub transform: Transform,
    pub column: String,
}

impl fmt::Display for PartitionTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column = &self.column;
        match self.transform {
            Transform::Identity => f.write_str(column),
            Transform::Year => write!(f, "year({column})"),
            Transform::Month => write!(f, "month({column})"),
            Transform::Day => write!(f, "day({column})"),
            Transform::Hour => write!(f, "hour({column})"),
            Transform::Bucket(count) => write!(f, "bucket({count}, {column})"),
        }
    }
}

pub(super) fn is_identifier(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

/// Whether a column's name can have this character.
pub fn is_column_character(c: char) -> bool {
    let is_lowercase = || c.to_lowercase().eq([c]);
    matches!(c, 'a'..='z' | '0'..='9' | '_')
        || (!c.is_ascii() && !c.is_whitespace() && !c.is_control() && is_lowercase())
}

/// Splits at the commas outside parentheses.
pub(super) fn split_terms(text: &str) -> impl Iterator<Item = &str> {
    let mut is_in_call = false;
    text.split(move |c: char| {
        is_in_call = c == '(' || (is_in_call && c != ')');
        c == ',' && !is_in_call
    })
}

/// The error is the reason why the text is invalid.
pub(super) fn parse(text: &str, has_value_fields: bool) -> Result<Vec<PartitionTerm>, String> {
    let mut terms: Vec<PartitionTerm> = Vec::new();
    if text.is_empty() || text == "none" {
        return Ok(terms);
    }
    for part in split_terms(text) {
        let term = parse_term(part.trim())?;
        check_column(&term, has_value_fields)?;
        let mut earlier = terms.iter().filter(|other| other.column == term.column);
        if let Some(other) = earlier.find(|other| other.transform.repeats(term.transform)) {
            return Err(format!("{other} and {term} are redundant: keep one of them"));
        }
        if terms.len() == TERMS_MAX {
            return Err(format!("a table has at most {TERMS_MAX} partition fields"));
        }
        terms.push(term);
    }
    Ok(terms)
}

fn parse_term(text: &str) -> Result<PartitionTerm, String> {
    let (function, arguments) = match text.split_once('(') {
        Some((function, rest)) => (function.trim(), rest.strip_suffix(')').ok_or(SYNTAX)?),
        None => ("identity", text),
    };
    let (transform, column) = match (function, arguments.split_once(',')) {
        ("identity", None) => (Transform::Identity, arguments),
        ("year", None) => (Transform::Year, arguments),
        ("month", None) => (Transform::Month, arguments),
        ("day", None) => (Transform::Day, arguments),
        ("hour", None) => (Transform::Hour, arguments),
        ("bucket", Some((count, column))) => match count.trim().parse::<i32>() {
            Ok(count @ 1..) => (Transform::Bucket(count.unsigned_abs()), column),
            _ => return Err(format!("N in bucket(N, COLUMN) is from 1 to {}", i32::MAX)),
        },
        _ => return Err(SYNTAX.to_owned()),
    };
    match column.trim() {
        "" => Err(SYNTAX.to_owned()),
        column if column.chars().all(is_column_character) => {
            Ok(PartitionTerm { transform, column: column.to_owned() })
        }
        column => {
            Err(format!("{column} is not a top-level column: use lowercase letters, digits and _"))
        }
    }
}

fn check_column(term: &PartitionTerm, has_value_fields: bool) -> Result<(), String> {
    let PartitionTerm { transform, column } = term;
    let reason = match (column.strip_prefix("_kafka_"), transform) {
        (None, _) if has_value_fields => return Ok(()),
        (None, _) => "does not exist in raw mode, which has only the _kafka_ columns",
        (Some("timestamp"), _) if transform.is_time() => return Ok(()),
        (Some("timestamp"), _) => "needs year, month, day or hour",
        (Some("key" | "value" | "offset"), Transform::Bucket(_)) => return Ok(()),
        (Some("key" | "value" | "offset"), _) => "needs bucket(N, COLUMN)",
        (Some("partition" | "epoch"), _) if !transform.is_time() => return Ok(()),
        (Some("partition" | "epoch"), _) => "is not a time: use it alone, or in bucket(N, COLUMN)",
        (Some(_), _) => {
            "cannot partition a table: use a field of the value, _kafka_timestamp, \
             _kafka_partition, _kafka_epoch, _kafka_offset, _kafka_key or _kafka_value"
        }
    };
    Err(format!("{column} {reason}"))
}
