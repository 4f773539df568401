//! Compares two transcripts and reports which responses differ, in which fields, and whether that is
//! intended.
//!
//! `differences.json` lists the intended differences, each with a pattern and a reason. An entry that no
//! longer matches is reported as stale.
//! Invariant: array elements are matched by key, so a missing element does not shift the others.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::session::Entry;

/// A difference that was reviewed and is intended.
#[derive(Debug, Clone, Deserialize)]
pub struct IntendedDifference {
    /// `api/scenario/label/path`, with `*` for anything; `{a,b}` stands for two patterns.
    pub pattern: String,
    /// The value that the reference broker must return there. If absent, any value matches.
    #[serde(default)]
    pub kafka: Option<Value>,
    pub reason: String,
}

impl IntendedDifference {
    /// Expands `{a,b}` to one pattern per alternative, so that each can be reported as stale separately.
    #[must_use]
    pub fn alternatives(self) -> Vec<Self> {
        let braces = self.pattern.split_once('{').and_then(|(before, rest)| {
            let (inside, after) = rest.split_once('}')?;
            Some(inside.split(',').map(|one| format!("{before}{one}{after}")).collect::<Vec<_>>())
        });
        let Some(patterns) = braces else { return vec![self] };
        patterns
            .into_iter()
            .flat_map(|pattern| Self { pattern, ..self.clone() }.alternatives())
            .collect()
    }

    fn covers(&self, location: &str, reference: Option<&Value>) -> bool {
        let actual = reference.cloned().unwrap_or_else(|| "(absent)".into());
        let as_expected = match &self.kafka {
            // A JSON null would be read as `None`, so the list uses the string "null".
            Some(Value::String(text)) if text == "null" => actual.is_null(),
            Some(value) => *value == actual,
            None => true,
        };
        as_expected && matches(&self.pattern, location)
    }
}

/// A field in which the two responses differ.
#[derive(Debug, Clone)]
pub struct Difference {
    pub location: String,
    pub version: i16,
    pub a: Value,
    pub b: Value,
    pub reason: Option<String>,
}

#[derive(Debug, Default, Clone)]
pub struct ApiCounts {
    pub versions: BTreeSet<i16>,
    pub compared: usize,
    pub differ: usize,
    pub intended: usize,
}

#[derive(Debug, Default)]
pub struct Report {
    pub apis: BTreeMap<String, ApiCounts>,
    pub differences: Vec<Difference>,
    pub stale: Vec<String>,
}

/// Compares entry by entry; the scenarios must have taken the same steps.
#[must_use]
pub fn compare(a: &[Entry], b: &[Entry], intended: &[IntendedDifference]) -> Report {
    let mut report = Report::default();
    let mut used = BTreeSet::new();
    for (left, right) in pair_entries(a, b) {
        let entry = left.or(right).expect("a pair has at least one entry");
        let mut found = Vec::new();
        match (left, right) {
            (Some(l), Some(r)) => diff("", Some(&l.response), Some(&r.response), &mut found),
            _ => found.push((
                String::new(),
                left.map(|l| l.response.clone()),
                right.map(|r| r.response.clone()),
            )),
        }
        let count = report.apis.entry(entry.api.clone()).or_default();
        count.versions.insert(entry.version);
        count.compared += 1;
        let mut unintended = false;
        let any = !found.is_empty();
        for (path, x, y) in found {
            let location = format!("{}/{}/{}/{path}", entry.api, entry.scenario, entry.label);
            let hit = intended.iter().position(|i| i.covers(&location, x.as_ref()));
            used.extend(hit);
            unintended |= hit.is_none();
            report.differences.push(Difference {
                location,
                version: entry.version,
                a: x.unwrap_or_else(|| "(absent)".into()),
                b: y.unwrap_or_else(|| "(absent)".into()),
                reason: hit.map(|i| intended[i].reason.clone()),
            });
        }
        count.differ += usize::from(unintended);
        count.intended += usize::from(any && !unintended);
    }
    report.stale = (0..intended.len())
        .filter(|i| !used.contains(i))
        .map(|i| intended[i].pattern.clone())
        .collect();
    report
}

/// Pairs the entries that have the same scenario, label, API and version, in the order of `a`.
fn pair_entries<'a>(a: &'a [Entry], b: &'a [Entry]) -> Vec<(Option<&'a Entry>, Option<&'a Entry>)> {
    let mut seen: BTreeMap<(&str, &str, &str, i16), usize> = BTreeMap::new();
    let mut keyed = |entries: &'a [Entry]| {
        seen.clear();
        let mut keys = Vec::new();
        for e in entries {
            let key = (e.scenario.as_str(), e.label.as_str(), e.api.as_str(), e.version);
            let nth = seen.entry(key).or_insert(0);
            keys.push(((key, *nth), e));
            *nth += 1;
        }
        keys
    };
    let left = keyed(a);
    let mut right: BTreeMap<_, _> = keyed(b).into_iter().collect();
    let mut all: Vec<_> = left.into_iter().map(|(key, e)| (Some(e), right.remove(&key))).collect();
    all.extend(right.into_values().map(|e| (None, Some(e))));
    all
}

type Mismatches = Vec<(String, Option<Value>, Option<Value>)>;

fn diff(path: &str, a: Option<&Value>, b: Option<&Value>, found: &mut Mismatches) {
    let join =
        |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match (a, b) {
        (Some(Value::Object(x)), Some(Value::Object(y))) => {
            let names: BTreeSet<&String> = x.keys().chain(y.keys()).collect();
            names.into_iter().for_each(|n| diff(&join(n), x.get(n), y.get(n), found));
        }
        (Some(Value::Array(x)), Some(Value::Array(y))) => {
            let (x, y) = (keyed_elements(x), keyed_elements(y));
            let names: BTreeSet<&String> = x.keys().chain(y.keys()).collect();
            for n in names {
                diff(&format!("{path}[{n}]"), x.get(n).copied(), y.get(n).copied(), found);
            }
        }
        _ if a == b => {}
        _ => found.push((path.to_owned(), a.cloned(), b.cloned())),
    }
}

/// The fields that identify an array element, in order of preference.
const KEY_FIELDS: [&str; 20] = [
    "Name",
    "TopicName",
    "Topic",
    "TopicId",
    "ResourceName",
    "GroupId",
    "GroupInstanceId",
    "MemberId",
    "Key",
    "ApiKey",
    "NodeId",
    "BrokerId",
    "ConfigName",
    "PartitionIndex",
    "Partition",
    "Index",
    "PartitionId",
    "Entity",
    "EntityType",
    "User",
];

/// Indexes elements by key. Scalars and elements without a key are indexed by position after sorting, because
/// Kafka returns them in hash order.
fn keyed_elements(items: &[Value]) -> BTreeMap<String, &Value> {
    let mut sorted: Vec<(String, &Value)> = items
        .iter()
        .map(|v| {
            let name = KEY_FIELDS.iter().find_map(|k| match v.get(*k)? {
                Value::Null => None,
                Value::String(s) => Some(s.clone()),
                other => Some(other.to_string()),
            });
            (name.unwrap_or_default(), v)
        })
        .collect();
    sorted.sort_by_cached_key(|(name, v)| (name.clone(), v.to_string()));
    let mut out = BTreeMap::new();
    for (name, value) in sorted {
        let nth = (0..).find(|n| !out.contains_key(&element_key(&name, *n))).unwrap_or(0);
        out.insert(element_key(&name, nth), value);
    }
    out
}

fn element_key(name: &str, nth: usize) -> String {
    match (name, nth) {
        ("", nth) => format!("#{nth:03}"),
        (name, 0) => name.to_owned(),
        (name, nth) => format!("{name}#{nth}"),
    }
}

/// Whether a pattern with `*` wildcards matches the whole text.
#[must_use]
pub fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let mut last = None;
    for part in parts {
        last = Some(part);
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    match last {
        None => rest.is_empty(),
        Some(part) => {
            part.is_empty() || text.len() >= first.len() + part.len() && text.ends_with(part)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn entry(label: &str, response: Value) -> Entry {
        Entry {
            scenario: "s".into(),
            label: label.into(),
            api: "Metadata".into(),
            version: 1,
            response,
        }
    }

    #[test]
    fn order_does_not_matter_and_a_missing_element_is_named() {
        let a = [entry("l", json!({"Topics": [{"Name": "x", "E": 0}, {"Name": "y", "E": 1}]}))];
        let b = [entry("l", json!({"Topics": [{"Name": "y", "E": 1}]}))];
        let report = compare(&a, &b, &[]);
        assert_eq!(report.differences.len(), 1);
        assert_eq!(report.differences[0].location, "Metadata/s/l/Topics[x]");
        assert_eq!(compare(&a, &a, &[]).differences.len(), 0);
    }

    #[test]
    fn intended_differences_are_counted_and_stale_ones_reported() {
        let (a, b) = ([entry("l", json!({"E": 0}))], [entry("l", json!({"E": 1}))]);
        let intended =
            |p: &str| IntendedDifference { pattern: p.into(), kafka: None, reason: "meant".into() };
        let report = compare(&a, &b, &[intended("Metadata/*/E"), intended("Fetch/*")]);
        assert_eq!((report.apis["Metadata"].differ, report.apis["Metadata"].intended), (0, 1));
        assert_eq!(report.stale, ["Fetch/*"]);
    }

    #[test]
    fn each_alternative_can_turn_out_stale() {
        let (a, b) = ([entry("l", json!({"E": 0}))], [entry("l", json!({"E": 1}))]);
        let both = IntendedDifference {
            pattern: "{Metadata,Fetch}/*/{E,F}".into(),
            kafka: None,
            reason: "meant".into(),
        };
        let report = compare(&a, &b, &both.alternatives());
        assert_eq!(report.apis["Metadata"].differ, 0);
        assert_eq!(report.stale, ["Metadata/*/F", "Fetch/*/E", "Fetch/*/F"]);
    }

    #[test]
    fn patterns_match_whole_locations() {
        assert!(
            matches("a/*/c", "a/b/c")
                && matches("*", "x")
                && matches("a*", "abc")
                && matches("abc", "abc")
        );
        assert!(!matches("a/*/c", "a/b/cd") && !matches("b*", "abc") && !matches("ab", "abc"));
    }

    #[test]
    fn a_response_from_only_one_broker_is_a_difference() {
        assert_eq!(compare(&[entry("l", json!(1))], &[], &[]).apis["Metadata"].differ, 1);
    }
}
