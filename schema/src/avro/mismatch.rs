//! [`Mismatch`]: the ways in which a reader's type can fail to read a writer's, each with its message and
//! fixes.

use super::model::{Enum, Field, Type};
use super::name::listed;
use crate::error::Incompatibility;

#[derive(Clone, Copy)]
pub(super) enum Mismatch<'a> {
    Type,
    Name,
    Branch,
    Size { reader: usize, writer: usize },
    Symbols { reader: &'a Enum, writer: &'a Enum },
    MissingDefault(&'a Field),
    AmbiguousAlias(&'a Field),
}

impl Mismatch<'_> {
    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Type => "TYPE_MISMATCH",
            Self::Name => "NAME_MISMATCH",
            Self::Branch => "MISSING_UNION_BRANCH",
            Self::Size { .. } => "FIXED_SIZE_MISMATCH",
            Self::Symbols { .. } => "MISSING_ENUM_SYMBOLS",
            Self::MissingDefault(_) => "READER_FIELD_MISSING_DEFAULT_VALUE",
            // Java has no error type for this: it throws an exception.
            Self::AmbiguousAlias(_) => "AMBIGUOUS_FIELD_ALIAS",
        }
    }

    /// `path` leads to the two types.
    pub(super) fn describe(self, path: &str, reader: &Type, writer: &Type) -> Incompatibility {
        let path = match self {
            Self::MissingDefault(field) | Self::AmbiguousAlias(field) => {
                format!("{path}.{}", field.name)
            }
            _ => path.to_owned(),
        };
        let [message, reader_fix, writer_fix] = self.message_and_fixes(reader, writer);
        Incompatibility { kind: self.kind(), path, message, reader_fix, writer_fix }
    }

    fn message_and_fixes(self, reader: &Type, writer: &Type) -> [String; 3] {
        let [read, written] = [reader, writer].map(|ty| match ty.name() {
            Some(name) => format!("{} {name}", ty.kind.keyword()),
            None => ty.to_string(),
        });
        match self {
            Self::Type => [
                format!("the reader's {read} cannot read the writer's {written}"),
                format!("keep the old type, or use a union that includes {written}"),
                format!("keep the type {read}, and add a new field for the {written} values"),
            ],
            Self::Name => [
                format!("the reader's type is named {reader} and the writer's is named {writer}"),
                format!("keep the name {writer}, or add it to the type's \"aliases\""),
                format!("keep the name {reader}"),
            ],
            Self::Branch => [
                format!("the reader's union has no branch for the writer's {written}"),
                format!("add {written} to the union"),
                format!("use only the old union's types, and add a new field for {written}"),
            ],
            Self::Size { reader, writer } => [
                format!("the reader's {read} has {reader} bytes and the writer's has {writer}"),
                format!("keep the size {writer}"),
                format!("keep the size {reader}"),
            ],
            Self::Symbols { reader, writer } => {
                let missing =
                    listed(writer.symbols.iter().filter(|s| !reader.positions.contains_key(*s)));
                [
                    format!("the reader's {read} lacks the writer's symbols {missing}"),
                    format!("keep {missing}, or give the enum a \"default\" symbol"),
                    format!("remove {missing}, or first register the enum with a \"default\""),
                ]
            }
            Self::MissingDefault(Field { name, .. }) => [
                format!("the reader's field {name} has no default, and the writer lacks it"),
                format!("give {name} a \"default\", or add its former name to its \"aliases\""),
                format!("keep {name}, or first register a version that gives it a \"default\""),
            ],
            Self::AmbiguousAlias(Field { name, .. }) => [
                format!("the reader's field {name} matches several of the writer's fields"),
                format!("remove the \"aliases\" of {name} that name other fields"),
                format!("do not use an alias of {name} as the name of another field"),
            ],
        }
    }
}
