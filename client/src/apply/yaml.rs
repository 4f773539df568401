//! Builds a tree with line numbers from the YAML parser's events, and reads typed values from it.
//!
//! Scalars stay text until a key asks for a number, so a topic may be named `no` or `007`. As in Helm, the
//! last value of a repeated key counts. Each format decides what [`Node::repeated_keys`] mean to it.
//! Invariant: aliases cannot make a tree larger than [`EXPANDED_BYTES_MAX`] or deeper than [`DEPTH_MAX`].

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::Display;
use std::iter::zip;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::str::FromStr;

use granit_parser::{Event, Parser, StrInput};
use ottla_config::spelling::nearest;

use super::Problem;

const EXPANDED_BYTES_MAX: usize = 128 << 20;
/// What a node counts towards that limit, apart from its text.
const NODE_BYTES: usize = 64;
const DEPTH_MAX: usize = 32;

#[derive(Clone)]
pub(super) struct Node {
    file: Rc<str>,
    line: usize,
    value: Value,
    /// Set for a key that its map has more than once.
    repetition: Option<Repetition>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Repetition {
    SameValue,
    OtherValue,
}

/// A key that occurs more than once in a map.
pub(super) struct RepeatedKey<'a> {
    /// The keys that lead to it, and its own name.
    pub(super) path: Vec<&'a str>,
    /// Its last occurrence.
    pub(super) key: &'a Node,
    pub(super) repetition: Repetition,
}

#[derive(Clone)]
enum Value {
    Null,
    Text(Rc<str>),
    List(Rc<[Node]>),
    Map(Rc<[(Node, Node)]>),
}

/// Parses the documents of a file, and leaves out the empty ones.
pub(super) fn parse(file: &str, text: &str) -> Result<Vec<Node>, Problem> {
    let mut builder = TreeBuilder {
        file: file.into(),
        parser: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        bytes: 0,
        deepest: 0,
    };
    let mut documents = Vec::new();
    while let Some(document) = builder.node(0)? {
        if !matches!(document.value, Value::Null) {
            documents.push(document);
        }
    }
    Ok(documents)
}

struct TreeBuilder<'a> {
    file: Rc<str>,
    parser: Parser<'a, StrInput<'a>>,
    /// Each anchored node, with its expanded size and its height.
    anchors: BTreeMap<usize, (Node, usize, usize)>,
    bytes: usize,
    /// The greatest depth within the node that is being built.
    deepest: usize,
}

impl TreeBuilder<'_> {
    fn error(&self, line: usize, message: impl Into<String>) -> Problem {
        Problem::invalid(&format!("{}:{line}", self.file), message)
    }

    fn count(&mut self, line: usize, bytes: usize, depth: usize) -> Result<(), Problem> {
        self.bytes += bytes;
        self.deepest = self.deepest.max(depth);
        if self.bytes > EXPANDED_BYTES_MAX {
            return Err(self.error(line, "the file is too large once its aliases are expanded"));
        }
        if depth > DEPTH_MAX {
            return Err(self.error(line, format!("more than {DEPTH_MAX} levels are nested")));
        }
        Ok(())
    }

    /// The next node; `None` at the end of a collection or of the file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Problem> {
        let (event, line) = loop {
            match self.parser.next() {
                None => return Ok(None),
                Some(Err(error)) => {
                    let message = format!("this is not valid YAML: {}", error.info());
                    return Err(self.error(error.marker().line(), message));
                }
                Some(Ok((Event::SequenceEnd { .. } | Event::MappingEnd { .. }, _))) => {
                    return Ok(None);
                }
                Some(Ok((event, span))) if event.is_node() => break (event, span.start.line()),
                Some(Ok(_)) => {}
            }
        };
        let (bytes_before, outer) = (self.bytes, std::mem::take(&mut self.deepest));
        self.count(line, NODE_BYTES, depth)?;
        let (value, anchor) = match event {
            Event::Scalar { value, style, anchor_id, tag: None, .. } => {
                self.count(line, value.len(), depth)?;
                let is_null = matches!(&*value, "" | "~" | "null" | "Null" | "NULL");
                let is_null = is_null && style.is_plain();
                (if is_null { Value::Null } else { Value::Text(Rc::from(&*value)) }, anchor_id)
            }
            Event::SequenceStart { anchor_id, tag: None, .. } => {
                let mut items = Vec::new();
                while let Some(item) = self.node(depth + 1)? {
                    items.push(item);
                }
                (Value::List(items.into()), anchor_id)
            }
            Event::MappingStart { anchor_id, tag: None, .. } => (self.map(depth + 1)?, anchor_id),
            Event::Alias { anchor_id, .. } => {
                let found = self.anchors.get(&anchor_id).cloned();
                let (node, bytes, height) =
                    found.ok_or_else(|| self.error(line, "an alias is inside its own anchor"))?;
                self.count(line, bytes, depth + height)?;
                (node.value, 0)
            }
            _ => return Err(self.error(line, "tags are not supported: quote a value with !")),
        };
        let node = Node { file: Rc::clone(&self.file), line, value, repetition: None };
        if anchor != 0 {
            let anchored = (node.clone(), self.bytes - bytes_before, self.deepest - depth);
            self.anchors.insert(anchor, anchored);
        }
        self.deepest = self.deepest.max(outer);
        Ok(Some(node))
    }

    fn map(&mut self, depth: usize) -> Result<Value, Problem> {
        let mut entries: Vec<(Node, Node)> = Vec::new();
        let mut positions: BTreeMap<String, usize> = BTreeMap::new();
        let mut merged = Vec::new();
        while let Some(mut key) = self.node(depth)? {
            let Some(mut value) = self.node(depth)? else { break };
            // The parser places a missing value at the next token.
            if matches!(value.value, Value::Null) {
                value.line = key.line;
            }
            let name = key.text()?.to_owned();
            if name == "<<" {
                merged.extend(value.one_or_many().iter().cloned());
            } else if let Some(earlier) = positions.get(&name).and_then(|at| entries.get_mut(*at)) {
                let (earlier_key, earlier_value): &(Node, Node) = earlier;
                let repetition = match earlier_value.is_same(&value) {
                    true => Repetition::SameValue,
                    false => Repetition::OtherValue,
                };
                key.repetition = earlier_key.repetition.max(Some(repetition));
                *earlier = (key, value);
            } else {
                positions.insert(name, entries.len());
                entries.push((key, value));
            }
        }
        for source in &merged {
            for (key, value) in source.entries()? {
                match positions.entry(key.text()?.to_owned()) {
                    Entry::Vacant(position) => {
                        position.insert(entries.len());
                        entries.push((key.clone(), value.clone()));
                    }
                    // The merged values are overridden, so they do not differ in effect.
                    Entry::Occupied(position) => {
                        let own = &mut entries[*position.get()].0.repetition;
                        *own = own.or(key.repetition.and(Some(Repetition::SameValue)));
                    }
                }
            }
        }
        Ok(Value::Map(entries.into()))
    }
}

impl Node {
    /// `FILE:LINE`.
    pub(super) fn at(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }

    pub(super) fn error(&self, message: impl Into<String>) -> Problem {
        Problem::invalid(&self.at(), message)
    }

    pub(super) fn text(&self) -> Result<&str, Problem> {
        match &self.value {
            Value::Text(text) => Ok(text),
            Value::Null => Err(self.error("a value is missing")),
            _ => Err(self.error("expected a single value, not a list or a map")),
        }
    }

    /// A text that is not empty, and fits a string of Kafka's protocol.
    pub(super) fn name(&self) -> Result<&str, Problem> {
        match self.text()? {
            "" => Err(self.error("the name is empty")),
            text if i16::try_from(text.len()).is_err() => Err(self.error("the name is too long")),
            text => Ok(text),
        }
    }

    pub(super) fn number<T: FromStr + PartialOrd + Display>(
        &self,
        range: RangeInclusive<T>,
    ) -> Result<T, Problem> {
        let (text, from, to) = (self.text()?, range.start(), range.end());
        let number = text.parse().ok().filter(|number| range.contains(number));
        number
            .ok_or_else(|| self.error(format!("{text} is not a whole number from {from} to {to}")))
    }

    /// One of `choices`, whatever its case, hyphens and underscores.
    pub(super) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, Problem> {
        let letters = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
        let text = self.text()?;
        let found = choices.iter().find(|(name, _)| letters(name) == letters(text));
        found.map(|(_, value)| *value).ok_or_else(|| {
            let names = Vec::from_iter(choices.iter().map(|(name, _)| spelling(name)));
            self.error(format!("{text} is not one of {}", names.join(", ")))
        })
    }

    pub(super) fn list(&self) -> Result<&[Self], Problem> {
        match &self.value {
            Value::List(items) => Ok(items),
            Value::Null => Ok(&[]),
            _ => Err(self.error("expected a list, whose items begin with -")),
        }
    }

    /// The items of a list, or else this node alone.
    pub(super) fn one_or_many(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    pub(super) fn entries(&self) -> Result<&[(Self, Self)], Problem> {
        match &self.value {
            Value::Map(entries) => Ok(entries),
            Value::Null => Ok(&[]),
            _ => Err(self.error("expected a map of KEY: VALUE")),
        }
    }

    /// Checks that this is a map with no other keys. Keys that begin with `x-` are free for anchors.
    pub(super) fn with_keys(&self, known: &[&str]) -> Result<&Self, Problem> {
        for (key, _) in self.entries()? {
            let name = key.text()?;
            if !known.contains(&name) && !name.starts_with("x-") {
                let hint = match nearest(name, known.iter().copied()) {
                    Some(near) => format!("did you mean {near}?"),
                    None => format!("the keys here are {}", known.join(", ")),
                };
                // Without a blank after the colon, the key includes the value, which may be a password.
                let shown = name.split_inclusive([':', '=']).next().unwrap_or_default();
                return Err(key.error(format!("unknown key {shown}; {hint}")));
            }
        }
        Ok(self)
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let mut entries = self.entries().ok()?.iter();
        entries.find(|(name, _)| name.text().is_ok_and(|name| name == key)).map(|(_, value)| value)
    }

    pub(super) fn require(&self, key: &str) -> Result<&Self, Problem> {
        self.get(key).ok_or_else(|| self.error(format!("the key {key} is missing")))
    }

    /// Reads the value of a key that may be absent.
    pub(super) fn optional<'a, T>(
        &'a self,
        key: &str,
        read: impl FnOnce(&'a Self) -> Result<T, Problem>,
    ) -> Result<Option<T>, Problem> {
        self.get(key).map(read).transpose()
    }
}

/// What differs between the strict reading of Ottla's format and that of Kubernetes' tools.
impl Node {
    fn is_same(&self, other: &Self) -> bool {
        match (&self.value, &other.value) {
            (Value::Null, Value::Null) => true,
            (Value::Text(one), Value::Text(other)) => one == other,
            (Value::List(one), Value::List(other)) => {
                one.len() == other.len() && zip(&**one, &**other).all(|(a, b)| a.is_same(b))
            }
            (Value::Map(one), Value::Map(other)) => {
                one.len() == other.len()
                    && zip(&**one, &**other).all(|(a, b)| a.0.is_same(&b.0) && a.1.is_same(&b.1))
            }
            _ => false,
        }
    }

    /// The repeated keys at any depth.
    pub(super) fn repeated_keys(&self) -> Vec<RepeatedKey<'_>> {
        if let Value::List(items) = &self.value {
            return items.iter().flat_map(Self::repeated_keys).collect();
        }
        let mut found = Vec::new();
        for (key, value) in self.entries().unwrap_or_default() {
            let own =
                key.repetition.map(|repetition| RepeatedKey { path: vec![], key, repetition });
            for mut repeated in own.into_iter().chain(value.repeated_keys()) {
                repeated.path.insert(0, key.text().unwrap_or_default());
                found.push(repeated);
            }
        }
        found
    }

    /// A copy that lacks the keys without a value, at any depth.
    pub(super) fn without_empty_fields(&self) -> Self {
        let value = match &self.value {
            Value::List(items) => {
                Value::List(items.iter().map(Self::without_empty_fields).collect())
            }
            Value::Map(entries) => {
                let kept = entries.iter().filter(|(_, value)| !matches!(value.value, Value::Null));
                let copy =
                    |(key, value): &(Self, Self)| (key.clone(), value.without_empty_fields());
                Value::Map(kept.map(copy).collect())
            }
            scalar => scalar.clone(),
        };
        Self { value, ..self.clone() }
    }

    /// A copy of nested maps in which a whole number such as `1.2096e+09` is written in digits.
    pub(super) fn without_exponents(&self) -> Self {
        let value = match &self.value {
            Value::Text(text) => {
                Value::Text(in_digits(text).map_or_else(|| Rc::clone(text), Rc::from))
            }
            Value::Map(entries) => {
                let copy = |(key, value): &(Self, Self)| (key.clone(), value.without_exponents());
                Value::Map(entries.iter().map(copy).collect())
            }
            other => other.clone(),
        };
        Self { value, ..self.clone() }
    }
}

/// `None` unless `text` is a whole number of 64 bits with an exponent.
fn in_digits(text: &str) -> Option<String> {
    let number: f64 = text.parse().ok().filter(|_| text.contains(['e', 'E']))?;
    // A tiny fraction is parsed as 0.
    let is_whole = number.fract() == 0.0 && number != 0.0;
    let whole: i128 = format!("{number:.0}").parse().ok().filter(|_| is_whole)?;
    // Helm holds all numbers as floats, which round the largest one up.
    let whole = if whole == 1 << 63 { i64::MAX } else { i64::try_from(whole).ok()? };
    Some(whole.to_string())
}

/// How files and plans spell one of Kafka's constants: `describe-configs`.
pub(super) fn spelling(constant: &str) -> String {
    constant.to_ascii_lowercase().replace('_', "-")
}
