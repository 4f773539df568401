//! Parses the request and response schemas from `schemas.txt`. See `codec` for encoding and decoding.
//!
//! `make-schemas` generates the file. A line that does not parse is a bug and panics at first use.

use std::collections::BTreeMap;
use std::sync::OnceLock;

/// A range of versions, both ends included; empty for "none".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    pub first: i16,
    pub last: i16,
}

impl Versions {
    const NONE: Versions = Versions { first: 1, last: 0 };

    #[must_use]
    pub fn contains(self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }

    #[must_use]
    pub fn iter(self) -> std::ops::RangeInclusive<i16> {
        self.first..=self.last
    }

    fn parse(text: &str) -> Versions {
        let number = |t: &str| t.parse().expect("a version in schemas.txt");
        match text {
            "none" => Versions::NONE,
            _ => match (text.strip_suffix('+'), text.split_once('-')) {
                (Some(first), _) => Versions { first: number(first), last: i16::MAX },
                (None, Some((first, last))) => {
                    Versions { first: number(first), last: number(last) }
                }
                (None, None) => Versions { first: number(text), last: number(text) },
            },
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldType {
    Bool,
    Int8,
    Int16,
    Uint16,
    Int32,
    Int64,
    Float64,
    String,
    Uuid,
    Bytes,
    Struct,
}

#[derive(Debug, Clone)]
pub struct Field {
    pub name: String,
    pub kind: FieldType,
    pub array: bool,
    pub versions: Versions,
    pub nullable: Versions,
    /// The tag's number and the versions in which the field is tagged.
    pub tag: Option<(u32, Versions)>,
    /// The field never uses the compact encoding, even in flexible versions (the request header's client id).
    pub never_compact: bool,
    pub default: Option<String>,
    pub fields: Vec<Field>,
}

#[derive(Debug, Clone)]
pub struct Message {
    pub key: i16,
    pub name: String,
    pub versions: Versions,
    pub flexible: Versions,
    pub fields: Vec<Field>,
}

impl Message {
    #[must_use]
    pub fn is_flexible(&self, version: i16) -> bool {
        self.flexible.contains(version)
    }
}

#[derive(Debug, Default)]
pub struct Schemas {
    requests: BTreeMap<i16, Message>,
    responses: BTreeMap<i16, Message>,
}

impl Schemas {
    /// The table, parsed once.
    pub fn get() -> &'static Schemas {
        static TABLE: OnceLock<Schemas> = OnceLock::new();
        TABLE.get_or_init(|| parse(include_str!("../schemas.txt")))
    }

    /// # Panics
    /// When Kafka has no such API.
    #[must_use]
    pub fn request(&self, key: i16) -> &Message {
        self.requests.get(&key).expect("an API key of schemas.txt")
    }

    /// # Panics
    /// When Kafka has no such API.
    #[must_use]
    pub fn response(&self, key: i16) -> &Message {
        self.responses.get(&key).expect("an API key of schemas.txt")
    }

    /// # Panics
    /// When Kafka has no such API.
    #[must_use]
    pub fn request_by_name(&self, name: &str) -> &Message {
        self.requests
            .values()
            .find(|m| m.name == name)
            .unwrap_or_else(|| panic!("no API {name} in schemas.txt"))
    }

    pub fn requests(&self) -> impl Iterator<Item = &Message> {
        self.requests.values()
    }
}

fn parse(text: &str) -> Schemas {
    let mut schemas = Schemas::default();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let words: Vec<&str> = line.split(' ').collect();
        let message = Message {
            key: words[1].parse().expect("an API key"),
            name: words[2].to_owned(),
            versions: Versions::parse(words[3]),
            flexible: Versions::parse(words[4]),
            fields: parse_fields(&mut lines, 1),
        };
        match words[0] {
            "request" => schemas.requests.insert(message.key, message),
            "response" => schemas.responses.insert(message.key, message),
            other => panic!("schemas.txt: {other}"),
        };
    }
    schemas
}

fn parse_fields<'a>(
    lines: &mut std::iter::Peekable<impl Iterator<Item = &'a str>>,
    depth: usize,
) -> Vec<Field> {
    let mut fields = Vec::new();
    while let Some(line) = lines.peek() {
        let text = line.trim_start();
        if line.len() - text.len() != depth * 2 {
            break;
        }
        let mut field = parse_field(text);
        lines.next();
        field.fields = parse_fields(lines, depth + 1);
        fields.push(field);
    }
    fields
}

fn parse_field(text: &str) -> Field {
    let (text, default) = match text.split_once(" default=") {
        Some((text, default)) => (text, Some(default.trim_matches('"').to_owned())),
        None => (text, None),
    };
    let mut words = text.split(' ');
    let mut word = || words.next().expect("the line in schemas.txt has another word");
    let (name, kind, versions) = (word().to_owned(), word(), Versions::parse(word()));
    let mut field = Field {
        name,
        kind: parse_kind(kind.trim_start_matches("[]")),
        array: kind.starts_with("[]"),
        versions,
        nullable: Versions::NONE,
        tag: None,
        never_compact: false,
        default,
        fields: Vec::new(),
    };
    for word in words {
        if let Some(versions) = word.strip_prefix("null=") {
            field.nullable = Versions::parse(versions);
        } else if let Some(tag) = word.strip_prefix("tag=") {
            let (number, versions) = tag.split_once(':').expect("tag=N:versions");
            field.tag = Some((number.parse().expect("a tag"), Versions::parse(versions)));
        } else {
            field.never_compact = word == "plain";
        }
    }
    field
}

fn parse_kind(text: &str) -> FieldType {
    match text {
        "bool" => FieldType::Bool,
        "int8" => FieldType::Int8,
        "int16" => FieldType::Int16,
        "uint16" => FieldType::Uint16,
        "int32" => FieldType::Int32,
        "int64" => FieldType::Int64,
        "float64" => FieldType::Float64,
        "string" => FieldType::String,
        "uuid" => FieldType::Uuid,
        "bytes" | "records" => FieldType::Bytes,
        "struct" => FieldType::Struct,
        other => panic!("schemas.txt: type {other}"),
    }
}
