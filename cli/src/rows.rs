//! Converts the items that a command prints, such as topics or groups, to one JSON value per row.
//!
//! The conversion cannot fail: an item that cannot be serialized becomes null, which never happens with our
//! types.

use serde::Serialize;
use serde_json::Value;

pub(crate) fn from_item(item: &impl Serialize) -> Value {
    serde_json::to_value(item).unwrap_or(Value::Null)
}

pub(crate) fn from_items(items: &[impl Serialize]) -> Vec<Value> {
    items.iter().map(from_item).collect()
}
