//! Reads the values of keywords that hold no subschema. An error is worded to follow the keyword's name.

use std::collections::BTreeSet;

use crate::json::Json;
use crate::json_schema::decimal::Decimal;
use crate::json_schema::document::Document;
use crate::json_schema::graph::{Number, Type, Values};
use crate::json_schema::text::{excerpt, excerpts};
use crate::limits::PAYLOAD_DEPTH;
use crate::options::Strictness;

fn expected(what: &str, found: &Json) -> String {
    format!("needs {what}, not {}", excerpt(&found.to_string()))
}

fn wrong_kind(what: &str, found: &Json) -> String {
    format!("needs {what}, not {}", found.kind())
}

pub(super) fn string(json: &Json) -> Result<&str, String> {
    json.as_str().ok_or_else(|| wrong_kind("a string", json))
}

pub(super) fn boolean(json: &Json) -> Result<bool, String> {
    json.as_bool().ok_or_else(|| wrong_kind("a boolean", json))
}

pub(super) fn array(json: &Json) -> Result<&[Json], String> {
    json.as_array().ok_or_else(|| wrong_kind("an array", json))
}

/// The members of an object. An absent keyword has none.
pub(super) fn members(json: Option<&Json>) -> Result<&[(String, Json)], String> {
    json.map_or(Ok(&[]), |json| json.as_object().ok_or_else(|| wrong_kind("an object", json)))
}

pub(super) fn names(json: &Json) -> Result<BTreeSet<String>, String> {
    array(json)?.iter().map(|name| string(name).map(str::to_owned)).collect()
}

pub(super) fn number(json: &Json) -> Result<Box<Number>, String> {
    let Json::Number(text) = json else { return Err(wrong_kind("a number", json)) };
    Ok(Box::new(Number { value: Decimal::new(text).into_owned(), text: text.clone() }))
}

pub(super) fn divisor(json: &Json) -> Result<Box<Number>, String> {
    Some(number(json)?)
        .filter(|number| number.value.as_divisor().is_some())
        .ok_or_else(|| expected("a number other than 0, with at most 37 significant digits", json))
}

/// Confluent's registry takes any Java `int` and nothing else. Other registries have stored more.
pub(super) fn count(json: &Json, strictness: Strictness) -> Result<usize, String> {
    let text = number(json)?.text;
    let count = match strictness {
        Strictness::New => text.parse::<i32>().ok().map(f64::from),
        Strictness::Stored => text.parse().ok(),
    };
    count.map(|count| count as usize).ok_or_else(|| expected("an integer up to 2147483647", json))
}

pub(super) fn types(json: &Json) -> Result<Vec<Type>, String> {
    let mut types = Vec::new();
    for item in json.as_array().unwrap_or_else(|| std::slice::from_ref(json)) {
        let name = string(item)?;
        let Some(found) = Type::ALL.into_iter().find(|known| known.name() == name) else {
            let known = excerpts(Type::ALL.map(Type::name).into_iter());
            return Err(expected(&format!("one of {known}"), item));
        };
        if !types.contains(&found) {
            types.push(found);
        }
    }
    Ok(types)
}

pub(super) fn values(items: &[Json]) -> Result<Values, String> {
    items.iter().map(Json::to_string).map(|text| Ok((canonical(&text)?, text))).collect()
}

pub(super) fn canonical(text: &str) -> Result<Vec<u8>, String> {
    let document = Document::parse(text.as_bytes())
        .map_err(|_| format!("has a value that is nested more than {PAYLOAD_DEPTH} levels deep"))?;
    let mut bytes = Vec::new();
    document.root().write_canonical(&mut bytes);
    Ok(bytes)
}
