//! Audit log configuration.
//!
//! Parses the destination in `ottla.audit.log`. It does not open the file or look up the topic.

use std::path::PathBuf;

use crate::error::ConfigError;
use crate::typed::TypedValues;

const KEY: &str = "ottla.audit.log";
/// Kafka's maximum topic name length.
const TOPIC_LEN_MAX: usize = 249;

/// The settings of an enabled audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditConfig {
    pub destination: AuditDestination,
    /// Whether only denied operations are logged.
    pub only_denied: bool,
}

/// Where audit events are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditDestination {
    Stderr,
    File(PathBuf),
    Topic(String),
}

impl AuditConfig {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        let text = typed.text(KEY)?;
        let destination = match text.split_once(':') {
            None if text.is_empty() => return Ok(None),
            None if text == "stderr" => AuditDestination::Stderr,
            Some(("file", path)) if !path.is_empty() => {
                AuditDestination::File(PathBuf::from(path.strip_prefix("//").unwrap_or(path)))
            }
            Some(("topic", name)) if is_valid_topic_name(name) => {
                AuditDestination::Topic(name.to_owned())
            }
            _ => {
                let reason = "write stderr, file:/PATH or topic:NAME";
                return Err(ConfigError::invalid(KEY, text, reason));
            }
        };
        let only_denied = typed.text("ottla.audit.events")? == "denied";
        Ok(Some(Self { destination, only_denied }))
    }
}

/// Whether `name` is a legal topic name.
fn is_valid_topic_name(name: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    (1..=TOPIC_LEN_MAX).contains(&name.len())
        && name != "."
        && name != ".."
        && name.chars().all(is_legal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Scope;
    use crate::layers::Values;

    #[test]
    fn the_destination_is_stderr_a_file_or_a_topic() {
        let read = |text: &str| {
            let values = Values::from([(KEY.to_owned(), text.to_owned())]);
            let read = AuditConfig::from_typed(TypedValues::new(Scope::Broker, &values));
            read.map(|config| config.map(|config| config.destination))
                .map_err(|error| error.to_string())
        };
        assert_eq!(read(""), Ok(None));
        assert_eq!(read("stderr"), Ok(Some(AuditDestination::Stderr)));
        for text in ["file:/a/b", "file:///a/b"] {
            assert_eq!(read(text), Ok(Some(AuditDestination::File("/a/b".into()))));
        }
        assert_eq!(read("topic:audit"), Ok(Some(AuditDestination::Topic("audit".to_owned()))));
        for wrong in ["audit.log", "file:", "topic:", "topic:a b", "topic:..", "http://x"] {
            assert!(read(wrong).unwrap_err().contains("topic:NAME"), "{wrong}");
        }
    }
}
