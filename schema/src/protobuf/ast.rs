//! The syntax tree of a `.proto` file. Names and numbers are as they were written; comments are not kept.

use std::fmt;

use super::lexer;
use super::scalar::Scalar;

/// The highest field number, which `max` stands for in a range.
pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    pub syntax: Option<Syntax>,
    pub package: String,
    pub imports: Vec<String>,
    pub public_imports: Vec<String>,
    pub option_imports: Vec<String>,
    pub options: Vec<OptionEntry>,
    pub definitions: Definitions,
    pub services: Vec<Service>,
    /// Whether it is printed and normalized as in release 0.2.0, with a few spellings that `protoc` refuses.
    /// That serves only to find schemas that were stored in this way.
    pub has_legacy_spelling: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
    /// An edition, with its year.
    Edition(&'static str),
}

impl Syntax {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
            Self::Edition(_) => "editions",
        }
    }

    pub(super) fn edition(self) -> Option<&'static str> {
        if let Self::Edition(year) = self { Some(year) } else { None }
    }

    pub(super) fn from_edition(year: &str) -> Result<Self, String> {
        let known = ["2023", "2024"].into_iter().find(|known| *known == year).map(Self::Edition);
        known.ok_or_else(|| format!("edition \"{year:.20}\" is not supported: use 2023 or 2024"))
    }

    pub(super) fn from_name(name: &str) -> Result<Self, String> {
        let known = [Self::Proto2, Self::Proto3].into_iter().find(|syntax| syntax.name() == name);
        known.ok_or_else(|| format!("syntax \"{name:.20}\" is not supported: use proto2 or proto3"))
    }
}

/// The keywords that can precede a message or enum since edition 2024.
pub(super) const VISIBILITIES: [&str; 2] = ["export", "local"];

/// What both a file and a message can define.
#[derive(Clone, Debug, Default)]
pub(super) struct Definitions {
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extends: Vec<Block>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Message {
    pub visibility: Option<&'static str>,
    pub name: String,
    /// One list per statement, as in `extensions`.
    pub reserved: Vec<Vec<Reservation>>,
    pub options: Vec<OptionEntry>,
    pub fields: Vec<Field>,
    pub oneofs: Vec<Block>,
    /// Normalization drops empty oneofs, but their section's line break stays in the text.
    pub dropped_oneofs: bool,
    pub extensions: Vec<Vec<Reservation>>,
    pub definitions: Definitions,
}

impl Message {
    /// The key and value types, if this message spells out a map's entry.
    pub(super) fn as_map_entry(&self) -> Option<(Scalar, &Type)> {
        let marked = self.options.iter().any(|option| {
            option.name == "map_entry" && matches!(&option.value, Constant::Word(w) if w == "true")
        });
        let [key, value] = &self.fields[..] else { return None };
        let Type::Scalar(key_type) = key.ty else { return None };
        let well_formed = (key.number, value.number) == (1, 2)
            && key_type.is_map_key()
            && matches!(value.ty, Type::Scalar(_) | Type::Named(_))
            && self.fields.iter().all(|field| matches!(field.label, None | Some(Label::Optional)))
            && self.oneofs.is_empty()
            && self.definitions.messages.is_empty()
            && self.definitions.enums.is_empty();
        (marked && well_formed).then_some((key_type, &value.ty))
    }
}

/// A `oneof` or `extend` block.
#[derive(Clone, Debug, Default)]
pub(super) struct Block {
    pub name: String,
    pub options: Vec<OptionEntry>,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub label: Option<Label>,
    pub ty: Type,
    pub name: String,
    pub number: i32,
    pub options: Vec<OptionEntry>,
    pub default: Option<String>,
    /// Whether the default is printed as bytes, in quotes and with escapes.
    pub escapes_default: bool,
    pub json_name: Option<String>,
}

impl Field {
    pub(super) fn new(ty: Type, name: &str, number: i32) -> Self {
        let name = name.to_owned();
        Self {
            label: None,
            ty,
            name,
            number,
            options: Vec::new(),
            default: None,
            escapes_default: false,
            json_name: None,
        }
    }

    pub(super) fn map_entry(key: Scalar, value: &Type) -> [Self; 2] {
        [Self::new(Type::Scalar(key), "key", 1), Self::new(value.clone(), "value", 2)]
    }

    pub(super) fn is_group(&self) -> bool {
        matches!(self.ty, Type::Group(_))
    }

    /// The options as they are printed, with `default` and `json_name`.
    pub(super) fn all_options(&self) -> Vec<OptionEntry> {
        let mut options = self.options.clone();
        if let Some(text) = self.default.clone() {
            let quoted = matches!(self.ty, Type::Scalar(Scalar::String)) || !lexer::is_word(&text);
            let value = if self.escapes_default {
                Constant::Word(format!("\"{}\"", lexer::escape_bytes(&text)))
            } else if quoted {
                Constant::String(text)
            } else {
                Constant::Word(text)
            };
            options.push(OptionEntry::new("default", value));
        }
        if let Some(name) = self.json_name.clone() {
            options.push(OptionEntry::new("json_name", Constant::String(name)));
        }
        options
    }

    /// The name in camelCase.
    pub(super) fn default_json_name(&self) -> String {
        let mut words = self.name.split('_');
        let first = words.next().unwrap_or_default().to_owned();
        words.fold(first, |name, word| name + &capitalize(word))
    }
}

pub(super) fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Label {
    Optional,
    Required,
    Repeated,
}

impl Label {
    pub(super) const ALL: [Self; 3] = [Self::Optional, Self::Required, Self::Repeated];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Type {
    Scalar(Scalar),
    Named(String),
    Map(Scalar, Box<Type>),
    Group(Box<Message>),
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(scalar) => f.write_str(scalar.name()),
            Self::Named(name) => f.write_str(name),
            Self::Map(key, value) => write!(f, "map<{}, {value}>", key.name()),
            Self::Group(_) => f.write_str("group"),
        }
    }
}

/// An item of a `reserved` or `extensions` statement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reservation {
    /// A number, or the first and last of a range.
    Numbers(i32, Option<i32>),
    Name(String),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Enum {
    pub visibility: Option<&'static str>,
    pub name: String,
    pub reserved: Vec<Vec<Reservation>>,
    pub options: Vec<OptionEntry>,
    pub values: Vec<EnumValue>,
}

#[derive(Clone, Debug)]
pub(super) struct EnumValue {
    pub name: String,
    pub number: i32,
    pub options: Vec<OptionEntry>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Service {
    pub name: String,
    pub options: Vec<OptionEntry>,
    pub methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub(super) struct Method {
    pub name: String,
    pub input: MethodType,
    pub output: MethodType,
    pub options: Vec<OptionEntry>,
}

#[derive(Clone, Debug)]
pub(super) struct MethodType {
    pub name: String,
    pub streaming: bool,
}

/// One option, such as `(rules).string.min_len = 1`.
#[derive(Clone, Debug)]
pub(super) struct OptionEntry {
    /// The first part of the name. An extension keeps its parentheses, here and in `path`.
    pub name: String,
    pub path: Vec<String>,
    pub value: Constant,
}

impl OptionEntry {
    pub(super) fn new(name: &str, value: Constant) -> Self {
        Self { name: name.to_owned(), path: Vec::new(), value }
    }

    pub(super) fn extension_name(&self) -> Option<&str> {
        self.name.strip_prefix('(')?.strip_suffix(')')
    }
}

#[derive(Clone, Debug)]
pub(super) enum Constant {
    /// A number, boolean or enum value.
    Word(String),
    String(String),
    List(Vec<Constant>),
    Message(Vec<(String, Constant)>),
}

impl Constant {
    /// Combines the assignments to one option: `(a).b = 1, (a).b = 2, (a).c = 3` gives `{ b: [1, 2], c: 3 }`.
    pub(super) fn merge(parts: Vec<OptionEntry>) -> Self {
        let has_paths = parts.iter().any(|part| !part.path.is_empty());
        let (mut values, mut members) = (Vec::new(), Vec::new());
        for OptionEntry { mut path, value, .. } in parts {
            match value {
                value if !path.is_empty() => {
                    let name = path.remove(0).replace('(', "[").replace(')', "]");
                    members.push(OptionEntry { name, path, value });
                }
                Self::Message(inner) if has_paths => {
                    members.extend(inner.into_iter().map(|(key, v)| OptionEntry::new(&key, v)));
                }
                value => values.extend(value.into_items()),
            }
        }
        if has_paths {
            let groups = group_by_key(members.into_iter().map(|part| (part.name.clone(), part)));
            let merged = groups.into_iter().map(|(key, parts)| (key, Self::merge(parts)));
            values.push(Self::Message(merged.collect()));
        }
        if values.len() == 1 { values.remove(0) } else { Self::List(values) }
    }

    pub(super) fn into_items(self) -> Vec<Self> {
        if let Self::List(items) = self { items } else { vec![self] }
    }
}

/// Collects the values of each key, with the keys in the order of their first occurrence.
pub(super) fn group_by_key<T>(
    pairs: impl IntoIterator<Item = (String, T)>,
) -> Vec<(String, Vec<T>)> {
    let mut groups: Vec<(String, Vec<T>)> = Vec::new();
    let mut positions = std::collections::BTreeMap::new();
    for (key, value) in pairs {
        let position = *positions.entry(key.clone()).or_insert(groups.len());
        match groups.get_mut(position) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}
