//! Parses the text table with the schemas of internal topic records.
//!
//! The text is part of this crate, never external input. Malformed lines are skipped, and a test counts the
//! lines to detect that.

/// An inclusive range of versions. Empty if `first` is above `last`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Versions {
    first: i16,
    last: i16,
}

impl Versions {
    pub(super) const fn contains(self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }

    fn parse(text: &str) -> Option<Self> {
        if text == "none" {
            return Some(Self { first: 1, last: 0 });
        }
        if let Some(first) = text.strip_suffix('+') {
            return Some(Self { first: first.parse().ok()?, last: i16::MAX });
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(Self { first: first.parse().ok()?, last: last.parse().ok()? })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Part {
    Key,
    Value,
}

#[derive(Clone, Debug)]
pub(super) struct RecordSchema {
    pub(super) topic: char,
    /// The record type id at the start of the key.
    pub(super) kind: i16,
    pub(super) part: Part,
    pub(super) name: String,
    pub(super) versions: Versions,
    pub(super) shape: StructSchema,
}

#[derive(Clone, Debug)]
pub(super) struct StructSchema {
    pub(super) flexible: Versions,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) kind: FieldType,
    /// The array nesting depth, or 0 if the field is not an array.
    pub(super) array_depth: u8,
    pub(super) versions: Versions,
    pub(super) tag: Option<u32>,
}

#[derive(Clone, Debug)]
pub(super) enum FieldType {
    Bool,
    /// A signed integer of this many bytes.
    Int(u8),
    /// An unsigned 16-bit integer.
    Uint16,
    Text,
    Bytes,
    Id,
    Struct {
        shape: StructSchema,
        nullable: bool,
    },
}

struct Line<'a> {
    depth: usize,
    words: Vec<&'a str>,
}

pub(super) fn parse(text: &str) -> Vec<RecordSchema> {
    let lines: Vec<Line<'_>> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| Line {
            depth: line.bytes().take_while(|byte| *byte == b' ').count() / 2,
            words: line.split_whitespace().collect(),
        })
        .collect();
    let starts = lines.iter().enumerate().filter(|(_, line)| line.depth == 0);
    starts.filter_map(|(index, _)| parse_record(&lines[index..])).collect()
}

fn parse_record(lines: &[Line<'_>]) -> Option<RecordSchema> {
    let (head, below) = lines.split_first()?;
    let &[topic, kind, part, name, versions, flexible] = &head.words[..] else { return None };
    let flexible = Versions::parse(flexible)?;
    Some(RecordSchema {
        topic: topic.chars().next()?,
        kind: kind.parse().ok()?,
        part: if part == "key" { Part::Key } else { Part::Value },
        name: name.to_owned(),
        versions: Versions::parse(versions)?,
        shape: shape(below, 1, flexible)?,
    })
}

/// Parses the fields at this indentation depth, up to the first line that is indented less.
fn shape(lines: &[Line<'_>], depth: usize, flexible: Versions) -> Option<StructSchema> {
    let end = lines.iter().position(|line| line.depth < depth).unwrap_or(lines.len());
    let within = &lines[..end];
    let mut fields = Vec::new();
    for (index, line) in within.iter().enumerate().filter(|(_, line)| line.depth == depth) {
        fields.push(parse_field(line, &within[index + 1..], flexible)?);
    }
    Some(StructSchema { flexible, fields })
}

fn parse_field(line: &Line<'_>, below: &[Line<'_>], flexible: Versions) -> Option<Field> {
    let (name, kind, versions) = match line.words[..] {
        [name, kind, versions] | [name, kind, versions, _] => (name, kind, versions),
        _ => return None,
    };
    let tag = match line.words.get(3) {
        Some(tag) => Some(tag.strip_prefix('#')?.parse().ok()?),
        None => None,
    };
    let bare = kind.trim_start_matches('[');
    let array_depth = u8::try_from(kind.len() - bare.len()).ok()?;
    let nullable = bare.ends_with('?');
    let kind = match bare.trim_end_matches('?') {
        "b" => FieldType::Bool,
        "w" => FieldType::Uint16,
        "s" => FieldType::Text,
        "y" => FieldType::Bytes,
        "u" => FieldType::Id,
        // For an array of structs, `?` makes the array nullable, not its elements.
        "{" => FieldType::Struct {
            shape: shape(below, line.depth + 1, flexible)?,
            nullable: nullable && array_depth == 0,
        },
        digit => FieldType::Int(digit.parse().ok()?),
    };
    Some(Field {
        name: name.to_owned(),
        kind,
        array_depth,
        versions: Versions::parse(versions)?,
        tag,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_schema_table_parses() {
        let text = include_str!("../internal_schema.txt");
        let heads = text.lines().filter(|line| !line.starts_with([' ', '#'])).count();
        assert_eq!(parse(text).len(), heads);
        let fields = text.lines().filter(|line| line.starts_with(' ')).count();
        fn count(shape: &StructSchema) -> usize {
            shape
                .fields
                .iter()
                .map(|field| match &field.kind {
                    FieldType::Struct { shape, .. } => 1 + count(shape),
                    _ => 1,
                })
                .sum()
        }
        let understood: usize = parse(text).iter().map(|record| count(&record.shape)).sum();
        assert_eq!(understood, fields);
    }
}
