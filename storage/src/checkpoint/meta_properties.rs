//! Reads and writes `meta.properties`, which holds a log directory's cluster, node and directory ids (Kafka's
//! `MetaProperties`, version 1, KIP-858).
//!
//! Supports the subset of Java's properties syntax that the file needs. Callers validate the ids.

use std::fmt::Write as _;
use std::path::Path;

use ottla_protocol::model::{NodeId, Uuid, kafka_uuid_text, parse_kafka_uuid};

use super::{CheckpointError, CopiedFile, TextError};
use crate::fs::FileSystem;

/// The file's name.
pub use crate::file_name::META_PROPERTIES_FILE;

/// The newest and strictest version of the configuration defaults. A release increments it when it tightens a
/// default that users rely on. Brokers keep the version that their directories were created with.
pub const DEFAULTS_VERSION: u32 = 1;

/// An Ottla extension. Kafka ignores unknown keys.
const DEFAULTS_KEY: &str = "ottla.defaults";

/// Identity of a log directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetaProperties {
    pub cluster_id: String,
    pub node_id: NodeId,
    /// Absent in files from before KIP-858.
    pub directory_id: Option<Uuid>,
    /// The [`DEFAULTS_VERSION`] of the release that created the directory, or 0 if that release had none.
    pub defaults: u32,
}

impl MetaProperties {
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = String::from("#\n");
        let _ = writeln!(text, "node.id={}", self.node_id);
        if let Some(id) = self.directory_id {
            let _ = writeln!(text, "directory.id={}", kafka_uuid_text(id));
        }
        if self.defaults > 0 {
            let _ = writeln!(text, "{DEFAULTS_KEY}={}", self.defaults);
        }
        let _ = writeln!(text, "version=1\ncluster.id={}", escape(&self.cluster_id));
        text
    }

    /// Parses the file's text.
    ///
    /// # Errors
    /// The text is damaged or has an unsupported version.
    pub fn parse(text: &str) -> Result<Self, TextError> {
        let fail = |line, reason| Err(TextError::Malformed { line, reason });
        let (mut version, mut cluster_id, mut node_id, mut directory_id) = (None, None, None, None);
        let mut defaults = 0;
        for (index, line) in text.lines().enumerate() {
            let line = line.trim_start();
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            let Some((key, value)) = line.split_once('=') else {
                return fail(index + 1, "expected key=value");
            };
            let value = unescape(value.trim());
            match key.trim() {
                "version" => version = Some(value),
                "cluster.id" => cluster_id = Some(value),
                "node.id" => match value.parse() {
                    Ok(id) => node_id = Some(NodeId(id)),
                    Err(_) => return fail(index + 1, "node.id is not a number"),
                },
                "directory.id" => match parse_kafka_uuid(&value) {
                    Some(id) => directory_id = Some(id),
                    None => return fail(index + 1, "directory.id is not a Kafka uuid"),
                },
                DEFAULTS_KEY => match value.parse() {
                    Ok(number) => defaults = number,
                    Err(_) => return fail(index + 1, "ottla.defaults is not a number"),
                },
                _ => {}
            }
        }
        match version.as_deref() {
            Some("1") => {}
            Some(found) => {
                return Err(TextError::Version { found: found.to_owned(), known: 1 });
            }
            None => return fail(1, "version is missing"),
        }
        // Require these fields, because a truncated file lacks the last ones.
        let Some(cluster_id) = cluster_id else { return fail(1, "cluster.id is missing") };
        let Some(node_id) = node_id else { return fail(1, "node.id is missing") };
        if !text.ends_with('\n') {
            return fail(text.lines().count(), "the last line is truncated");
        }
        Ok(Self { cluster_id, node_id, directory_id, defaults })
    }

    /// Reads the file from a log directory. Returns `None` if it is missing.
    ///
    /// # Errors
    /// An I/O error, or the file is damaged.
    pub fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Self>, CheckpointError> {
        let path = dir.join(META_PROPERTIES_FILE);
        let read = Self::file(fs, &path).read();
        let bytes = read.map_err(|source| CheckpointError::Io { path: path.clone(), source })?;
        bytes.map(|bytes| Self::decode(&bytes).map_err(|error| error.with_path(&path))).transpose()
    }

    /// Repairs the file or its second copy. The caller holds the directory's lock.
    pub(crate) fn repair(fs: &dyn FileSystem, dir: &Path) {
        Self::file(fs, &dir.join(META_PROPERTIES_FILE)).repair();
    }

    fn file<'a>(fs: &'a dyn FileSystem, path: &'a Path) -> CopiedFile<'a> {
        CopiedFile { fs, path, is_valid: |bytes| Self::decode(bytes).is_ok() }
    }

    fn decode(bytes: &[u8]) -> Result<Self, TextError> {
        let not_text = |_| TextError::Malformed { line: 1, reason: "the file is not valid UTF-8" };
        Self::parse(str::from_utf8(bytes).map_err(not_text)?)
    }

    /// Writes the file durably.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&self, fs: &dyn FileSystem, dir: &Path) -> Result<(), CheckpointError> {
        let path = dir.join(META_PROPERTIES_FILE);
        Self::file(fs, &path)
            .write(self.to_text().as_bytes())
            .map_err(|source| CheckpointError::Io { path, source })
    }
}

/// Escapes a value as `java.util.Properties` does.
fn escape(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for c in value.chars() {
        if matches!(c, '\\' | ':' | '=' | '#' | '!') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

fn unescape(value: &str) -> String {
    let mut chars = value.chars();
    let mut plain = String::with_capacity(value.len());
    while let Some(c) = chars.next() {
        plain.push(if c == '\\' { chars.next().unwrap_or('\\') } else { c });
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_a_real_kafka_wrote() {
        let fs = crate::fs::OsFileSystem::new();
        let dir = crate::kafka_samples_dir().join("data-directory");
        let found = MetaProperties::read(&fs, &dir).unwrap().unwrap();
        assert_eq!(found.node_id, NodeId(0));
        assert_eq!(found.cluster_id, "7y5emp0fRoqbzX9AJLtOUw");
        assert_eq!(found.directory_id, parse_kafka_uuid("EXSRSMX0TymHB5ZhTJvCUg"));
        assert_eq!(found.defaults, 0, "the file predates ottla.defaults");
        assert_eq!(MetaProperties::parse(&found.to_text()), Ok(found));
    }

    #[test]
    fn escaped_ids_round_trip_and_truncation_is_detected() {
        let meta = MetaProperties {
            cluster_id: "a:b=c\\d#e!".to_owned(),
            node_id: NodeId(7),
            directory_id: None,
            defaults: DEFAULTS_VERSION,
        };
        let text = meta.to_text();
        assert_eq!(MetaProperties::parse(&text), Ok(meta));
        for cut in 0..text.len() {
            assert!(MetaProperties::parse(&text[..cut]).is_err(), "cut at {cut}");
        }
        let old = "version=0\nbroker.id=1\n";
        let expected = TextError::Version { found: "0".into(), known: 1 };
        assert_eq!(MetaProperties::parse(old), Err(expected));
    }
}
