//! Reads the format of keys and values from `Content-Type` and `Accept`. This module is pure.

use ottla_schema::Format;

use crate::error::{Code, RestError};

pub(crate) const V2: &str = "application/vnd.kafka.v2+json";
pub(crate) const V3: &str = "application/json";
const V2_BINARY: &str = "application/vnd.kafka.binary.v2+json";
const V2_JSON: &str = "application/vnd.kafka.json.v2+json";

/// How a key or value in a request becomes bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataFormat {
    /// Base64.
    Binary,
    Json,
    String,
    Schema(Format),
}

impl DataFormat {
    const ALL: [Self; 6] = [
        Self::Binary,
        Self::Json,
        Self::String,
        Self::Schema(Format::Avro),
        Self::Schema(Format::Json),
        Self::Schema(Format::Protobuf),
    ];

    /// The `type` of version 3.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Binary => "BINARY",
            Self::Json => "JSON",
            Self::String => "STRING",
            Self::Schema(Format::Avro) => "AVRO",
            Self::Schema(Format::Json) => "JSONSCHEMA",
            Self::Schema(Format::Protobuf) => "PROTOBUF",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }

    /// The format of a version 2 request.
    pub(crate) fn of_content_type(header: &str) -> Result<Self, RestError> {
        let media_type = essence(header);
        let name = media_type.strip_prefix("application/vnd.kafka.");
        let named = name.and_then(|name| Self::from_name(name.strip_suffix(".v2+json")?));
        let format = if media_type == V2 { Some(Self::Binary) } else { named };
        format.filter(|format| *format != Self::String).ok_or_else(|| {
            let message = format!(
                "send Content-Type: {V2_JSON}, or the same with binary, avro, jsonschema or \
                 protobuf in place of the first json"
            );
            RestError::new(Code::UNKNOWN_MEDIA_TYPE, message)
        })
    }
}

/// How a fetch returns keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchFormat {
    Binary,
    Json,
}

impl FetchFormat {
    /// A named format wins over a wildcard.
    pub(crate) fn of_accept(header: &str) -> Result<Self, RestError> {
        let named = accepted(header).find_map(|media_type| match media_type.as_str() {
            V2_JSON | V3 => Some(Self::Json),
            V2_BINARY | V2 => Some(Self::Binary),
            _ => None,
        });
        named.or_else(|| accepts_any(header).then_some(Self::Binary)).ok_or_else(|| {
            RestError::new(Code::NOT_ACCEPTABLE, format!("send Accept: {V2_JSON} or {V2_BINARY}"))
        })
    }

    pub(crate) const fn media_type(self) -> &'static str {
        match self {
            Self::Binary => V2_BINARY,
            Self::Json => V2_JSON,
        }
    }
}

pub(crate) fn check_v3_content_type(header: &str) -> Result<(), RestError> {
    if essence(header) == V3 {
        return Ok(());
    }
    Err(RestError::new(Code::UNKNOWN_MEDIA_TYPE, format!("send Content-Type: {V3}")))
}

/// Every response but that of a fetch has one form, so any JSON type will do.
pub(crate) fn check_accepts_json(header: &str) -> Result<(), RestError> {
    if accepts_any(header) || accepted(header).any(|media_type| media_type.ends_with("json")) {
        return Ok(());
    }
    Err(RestError::new(Code::NOT_ACCEPTABLE, format!("responses are JSON: send Accept: {V3}")))
}

/// The `charset` parameter, in lower case.
pub(crate) fn charset(content_type: &str) -> Option<String> {
    let mut parameters = content_type.split(';').filter_map(|one| one.split_once('='));
    let (_, value) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    Some(value.trim().trim_matches('"').to_ascii_lowercase())
}

/// The type without its parameters, in lower case.
fn essence(media_type: &str) -> String {
    media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

fn accepted(header: &str) -> impl Iterator<Item = String> {
    header.split(',').map(essence)
}

fn accepts_any(header: &str) -> bool {
    accepted(header).any(|media_type| ["", "*/*", "application/*"].contains(&media_type.as_str()))
}
