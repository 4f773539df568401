//! Serde adapters for the model's numbers and ids in the JSON of metadata records.
//!
//! Used as `#[serde(with = "text")]`. The adapters do not validate values.
//! Invariant: an id that is not in Kafka's text format is rejected, not replaced.

use std::fmt;

use ottla_protocol::model::{
    LeaderEpoch, NodeId, Offset, PartitionId, ProducerId, Timestamp, TopicName, Uuid,
    kafka_uuid_text, parse_kafka_uuid,
};
use ottla_security::Principal;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// A model type with a plain JSON form.
pub(super) trait JsonForm: Sized {
    type Form: Serialize + for<'de> Deserialize<'de>;

    fn to_form(&self) -> Self::Form;

    fn from_form(form: Self::Form) -> Result<Self, ParseError>;
}

/// A string that cannot be parsed as the expected type.
#[derive(Debug)]
pub(super) enum ParseError {
    /// The id is not 22 characters of URL-safe base64.
    Id(String),
    /// The principal has no type before a colon.
    Principal(String),
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(text) => write!(f, "'{text}' is not an id"),
            Self::Principal(text) => write!(f, "'{text}' is not a principal"),
        }
    }
}

macro_rules! plain_integer {
    ($($name:ident: $inner:ty),*) => {$(
        impl JsonForm for $name {
            type Form = $inner;

            fn to_form(&self) -> $inner {
                self.0
            }

            fn from_form(form: $inner) -> Result<Self, ParseError> {
                Ok(Self(form))
            }
        }
    )*};
}

plain_integer!(
    NodeId: i32, PartitionId: i32, LeaderEpoch: i32, Offset: i64, ProducerId: i64, Timestamp: i64
);

impl JsonForm for Uuid {
    type Form = String;

    fn to_form(&self) -> String {
        kafka_uuid_text(*self)
    }

    fn from_form(form: String) -> Result<Self, ParseError> {
        parse_kafka_uuid(&form).ok_or(ParseError::Id(form))
    }
}

/// For example `User:ann`. The name may contain any character.
impl JsonForm for Principal {
    type Form = String;

    fn to_form(&self) -> String {
        self.to_string()
    }

    fn from_form(form: String) -> Result<Self, ParseError> {
        match form.split_once(':') {
            Some((kind, name)) => Ok(Self::new(kind.to_owned(), name.to_owned())),
            None => Err(ParseError::Principal(form)),
        }
    }
}

impl<T: JsonForm> JsonForm for Vec<T> {
    type Form = Vec<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.iter().map(JsonForm::to_form).collect()
    }

    fn from_form(form: Self::Form) -> Result<Self, ParseError> {
        form.into_iter().map(T::from_form).collect()
    }
}

impl<T: JsonForm> JsonForm for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(JsonForm::to_form)
    }

    fn from_form(form: Self::Form) -> Result<Self, ParseError> {
        form.map(T::from_form).transpose()
    }
}

pub(super) fn serialize<T: JsonForm, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(serializer)
}

pub(super) fn deserialize<'de, T: JsonForm, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    T::from_form(T::Form::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// A topic's name as text.
pub(super) mod topic {
    use super::{Deserialize, Deserializer, Serializer, TopicName};

    pub(crate) fn serialize<S: Serializer>(
        name: &TopicName,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(name)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<TopicName, D::Error> {
        String::deserialize(deserializer).map(Into::into)
    }
}
