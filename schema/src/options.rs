//! The arguments for parsing and comparing schemas: format, references, strictness and policy.

/// A schema language.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Format {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl Format {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// The registry's `schemaType`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }
}

/// A referenced schema.
#[derive(Clone, Copy, Debug)]
pub struct Import<'a> {
    /// An Avro type name, a Protobuf import path or a JSON Schema `$ref`.
    pub name: &'a str,
    pub text: &'a str,
}

/// How strictly a schema is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// A schema that is being registered.
    New,
    /// A schema that a registry has already accepted, possibly under older rules. Faults that do not affect
    /// decoding, such as a bad default, are tolerated.
    Stored,
}

/// The registry's `compatibilityPolicy`. Only JSON Schema uses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    #[default]
    Strict,
    /// Optional properties may be added and removed, even in an open content model.
    Lenient,
}
